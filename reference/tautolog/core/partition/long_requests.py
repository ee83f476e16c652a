"""Runs expensive requests in slices, one request at a time.

A request of a few kilobytes can cost seconds: a compressed batch with millions of records, or a search by timestamp in many
partitions. Such requests wait in one queue, so that only one of them holds decompressed records. Connections are served
round-robin, so a client waits for at most one request of each other client. Most requests are cheap, and never join the queue.

While a request waits for the disk, its connection is skipped.
"""

from __future__ import annotations

from collections import Counter, OrderedDict, deque
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from tautolog.common.steps import FILE, Steps
from tautolog.core.errors import require
from tautolog.core.runtime.disk_reads import Pause
from tautolog.core.runtime.node import Disconnect, Peer
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Job, Work
from tautolog.core.runtime.timers import Action


class _LongRequest(NamedTuple):
    peer: Peer
    work: Work
    then: Action | None


def _until_pause(work: Work) -> Steps[Pause | None]:
    for cost in work:
        if type(cost) is Pause:
            return cost
        yield cost
    return None


class LongRequests:
    """The queue of one broker. `waiting` counts the unfinished requests of each connection."""

    def __init__(self, runtime: Runtime) -> None:
        self.waiting: Counter[int] = Counter()
        self._runtime = runtime
        self._queue: OrderedDict[int, deque[_LongRequest]] = OrderedDict()
        """The requests of each connection. The first one of the first connection runs."""
        self._paused: dict[int, deque[_LongRequest]] = {}
        self._done: deque[tuple[Peer, Action | None]] = deque()
        """The finished requests. Each timer completes the oldest, because timers keep no order: those set by a timer run 1 ms later."""
        self._job: Job | None = None

    def now_or_later(self, peer: Peer, begin: Callable[[], Work], then: Action | None) -> bool:
        """Do the work of `begin()` now if it is short, and return True. Otherwise return False, and call `then` when it is done.

        A request never overtakes an earlier one of its connection. `begin` may be called twice; then it starts from scratch.
        """
        work, short = begin(), self._runtime.limits.short_request_cost
        if peer.connection not in self.waiting:
            spent = 0
            for cost in work:
                spent += cost
                if spent > short or type(cost) is Pause:
                    break
            else:
                return True
            # Start the work over. It would hold its memory while it waits, and after a pause it would assume that its
            # disk read has ended.
            if self._queue or type(cost) is Pause:
                work.close()
                work = begin()
        self.waiting[peer.connection] += 1
        requests = self._paused.get(peer.connection) or self._queue.setdefault(peer.connection, deque())
        requests.append(_LongRequest(peer, work, then))
        self._serve_soon()
        return False

    def _serve_soon(self) -> None:
        if self._job is None or not self._job.running:
            self._job = self._runtime.slices.start("long requests", self._serve())

    def _resume(self, connection: int) -> None:
        self._queue[connection] = self._paused.pop(connection)
        self._serve_soon()

    def _serve(self) -> Work:
        # This step has done enough, and the caller must first copy the request out of the receive buffer.
        yield self._runtime.limits.short_request_cost
        while self._queue:
            requests = next(iter(self._queue.values()))
            peer, work, then = requests[0]
            try:
                if (pause := (yield from _until_pause(work))) is not None:
                    self._paused[peer.connection] = self._queue.pop(peer.connection)
                    self._runtime.disk_reads.after(pause, partial(self._resume, peer.connection), peer.connection)
                    continue
            except Exception as error:  # noqa: BLE001  # a failure ends only this request
                then = partial(self._failed, peer, error)
            requests.popleft()
            if requests:
                self._queue.move_to_end(peer.connection)
            else:
                del self._queue[peer.connection]
            self._done.append((peer, then))
            self._runtime.after(0, self._end)  # outside of this job, so that it may begin others
            yield FILE

    def _end(self) -> None:
        peer, then = self._done.popleft()
        self.waiting[peer.connection] -= 1
        if not self.waiting[peer.connection]:
            del self.waiting[peer.connection]
        try:
            if then is not None:
                then()
        except Exception as error:  # noqa: BLE001  # a failure ends only this request
            self._failed(peer, error)

    def _failed(self, peer: Peer, error: Exception) -> None:
        self._runtime.outbox.append(Disconnect(peer, ""))
        self._runtime.recover("a long request", error)

    def check_invariants(self) -> None:
        """A wrong count would let a request overtake an earlier one of its connection."""
        counts = Counter(peer.connection for peer, _ in self._done)
        counts.update(
            request.peer.connection for queue in (*self._queue.values(), *self._paused.values()) for request in queue
        )
        require(counts == self.waiting, "each unfinished long request is counted", counts, self.waiting)
        require(self._queue.keys().isdisjoint(self._paused), "a connection that waits for the disk takes no turn")
