"""Runs the long part of requests in slices, one request after another.

A few kilobytes of a request can cost seconds: a compressed batch with millions of records, or a search by time in many partitions. Such
requests wait in one line, so that only one of them holds decompressed records. The connections take turns, so a client waits for
one request of each other client, and not for all of them. Most requests are short and never join the line.

While a request waits for the disk, its connection is out of the line.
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


class _Turn(NamedTuple):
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
    """The line of one broker. `waiting` counts the requests of each connection in it."""

    def __init__(self, runtime: Runtime) -> None:
        self.waiting: Counter[int] = Counter()
        self._runtime = runtime
        self._line: OrderedDict[int, deque[_Turn]] = OrderedDict()
        """The requests of each connection. The first one of the first connection runs."""
        self._paused: dict[int, deque[_Turn]] = {}
        self._done: deque[tuple[Peer, Action | None]] = deque()
        """Each has a timer, which ends the oldest. Timers alone keep no order: one that a timer has set waits a millisecond longer."""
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
            # The work begins anew, because it would keep its memory while it waits, and because after a pause it would
            # take its next turn for the end of the read.
            if self._line or type(cost) is Pause:
                work.close()
                work = begin()
        self.waiting[peer.connection] += 1
        requests = self._paused.get(peer.connection) or self._line.setdefault(peer.connection, deque())
        requests.append(_Turn(peer, work, then))
        self._serve_soon()
        return False

    def _serve_soon(self) -> None:
        if self._job is None or not self._job.running:
            self._job = self._runtime.slices.start("long requests", self._serve())

    def _resume(self, connection: int) -> None:
        self._line[connection] = self._paused.pop(connection)
        self._serve_soon()

    def _serve(self) -> Work:
        # This step has done enough, and the caller must first copy what it has borrowed.
        yield self._runtime.limits.short_request_cost
        while self._line:
            requests = next(iter(self._line.values()))
            peer, work, then = requests[0]
            try:
                if (pause := (yield from _until_pause(work))) is not None:
                    self._paused[peer.connection] = self._line.pop(peer.connection)
                    self._runtime.disk_reads.after(pause, partial(self._resume, peer.connection), peer.connection)
                    continue
            except Exception as error:  # noqa: BLE001  # a failure ends only this request
                then = partial(self._failed, peer, error)
            requests.popleft()
            if requests:
                self._line.move_to_end(peer.connection)
            else:
                del self._line[peer.connection]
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
            request.peer.connection for queue in (*self._line.values(), *self._paused.values()) for request in queue
        )
        require(counts == self.waiting, "each unfinished long request is counted", counts, self.waiting)
        require(self._line.keys().isdisjoint(self._paused), "a connection that waits for the disk takes no turn")
