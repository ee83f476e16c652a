"""Runs the long part of requests in slices, one request after another.

A few kilobytes of a request can cost seconds: a compressed batch with millions of records, or a search by time in many partitions. Such
requests wait in one line, so that only one of them holds decompressed records. The connections take turns, so a client waits for
one request of each other client, and not for all of them. Most requests are short and never join the line.
"""

from __future__ import annotations

from collections import Counter, OrderedDict, deque
from collections.abc import Callable
from functools import partial
from itertools import accumulate
from typing import NamedTuple

from tautolog.common.steps import FILE
from tautolog.core.runtime.node import Disconnect, Peer
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Job, Work
from tautolog.core.runtime.timers import Action


class _Turn(NamedTuple):
    peer: Peer
    work: Work
    then: Action | None


class Turns:
    """The line of one broker. `waiting` counts the requests of each connection in it."""

    def __init__(self, runtime: Runtime) -> None:
        self.waiting: Counter[int] = Counter()
        self._runtime = runtime
        self._line: OrderedDict[int, deque[_Turn]] = OrderedDict()
        """The requests of each connection. The first one of the first connection runs."""
        self._job: Job | None = None

    def now_or_later(self, peer: Peer, begin: Callable[[], Work], then: Action | None) -> bool:
        """Do the work of `begin()` now if it is short, and return True. Otherwise return False, and call `then` when it is done.

        A request never overtakes an earlier one of its connection. `begin` may be called twice; then it starts from scratch.
        """
        work, short = begin(), self._runtime.limits.short_request_cost
        if peer.connection not in self.waiting:
            if not any(spent > short for spent in accumulate(work)):
                return True
            if self._line:
                work.close()  # it would keep its memory while it waits
                work = begin()
        self.waiting[peer.connection] += 1
        self._line.setdefault(peer.connection, deque()).append(_Turn(peer, work, then))
        if self._job is None or not self._job.running:
            self._job = self._runtime.slices.start("long requests", self._serve())
        return False

    def _serve(self) -> Work:
        # This step has done enough, and the caller must first copy what it has borrowed.
        yield self._runtime.limits.short_request_cost
        while self._line:
            requests = next(iter(self._line.values()))
            peer, work, then = requests[0]
            try:
                yield from work
            except Exception as error:  # noqa: BLE001  # a failure ends only this request
                then = partial(self._failed, peer, error)
            requests.popleft()
            if requests:
                self._line.move_to_end(peer.connection)
            else:
                del self._line[peer.connection]
            self._runtime.after(0, partial(self._end, peer, then))  # outside of this job, so that it may begin others
            yield FILE

    def _end(self, peer: Peer, then: Action | None) -> None:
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
