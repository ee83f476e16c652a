"""Tells a leader with `--fsync always` which of its records are on its disk, so that fewer responses wait for syncs.

With `--fsync always`, a response usually waits for a sync of all earlier writes of its node. That *barrier* is simple,
and transactions rely on it for the order of their logs. But if each response passed it, a replicated record would need
three waits in a row, and the reader of an idle topic would wait for the writers of a busy one. So three responses
skip it:

* That to a follower. Its sync then runs at the same time as the leader's. To other logs, such a copy of an unsynced
  record is the same as a power cut that keeps the end of one file. In return, a leader with followers commits only the
  records below its `DurableEnd`.
* That to a producer whose records such a leader has committed.
* That to a consumer, if the high watermark of each of its partitions is on this disk.

A sole replica commits each record at once, as in the other modes, so its producers and its coordinators need no
second step. Its consumers pass the barrier only until the sync of that record has ended. So does a follower that it
gets just then, which would otherwise serve a record that the leader can still lose.
"""

from __future__ import annotations

from functools import partial

from tautolog.core.runtime.node import Durable
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.timers import Action


class DurableEnd:
    """The records of a leader's log below `offset` are durable. `advanced` is called when that offset has grown.

    It is valid for one leader epoch, in which the log only grows.
    """

    __slots__ = ("_advanced", "_end_offset", "_requested_offset", "_runtime", "offset")

    def __init__(self, runtime: Runtime, end_offset: int, advanced: Action) -> None:
        self.offset = 0  # an earlier process, or this one as a follower, may have left any record unsynced
        self._runtime = runtime
        self._advanced = advanced
        self._end_offset = end_offset
        self._requested_offset = 0
        if end_offset:
            self._request()

    def appended(self, end_offset: int, *, is_awaited: bool) -> None:
        """The log has a new end. Unless a commit `is_awaited`, one request at a time is enough, and costs less."""
        self._end_offset = end_offset
        if is_awaited or self._requested_offset == self.offset:
            self._request()

    def close(self) -> None:
        """The leader epoch has ended."""
        self._advanced = lambda: None
        self._end_offset = 0

    def _request(self) -> None:
        self._requested_offset = self._end_offset
        self._runtime.when_durable(partial(self._synced, self._end_offset), Durable.DATA)

    def _synced(self, offset: int) -> None:
        self.offset = offset
        if self._requested_offset == offset < self._end_offset:
            self._request()
        self._advanced()
