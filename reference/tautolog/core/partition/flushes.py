"""Syncs the log of a partition as often as `flush.messages` and `flush.ms` demand, whatever `--fsync` says.

Kafka syncs inside the append that reaches `flush.messages`, so nobody learns of this batch before it is durable. A step cannot wait for
the disk, so here the batch is *held* until the sync has ended: the high watermark stays below it, its producer gets no answer, and a
follower does not tell its leader that it has the batch. `flush.ms` holds nothing. It only limits how long a record stays unsynced.
"""

from __future__ import annotations

from collections import deque
from functools import partial
from typing import Final

from tautolog.core.log.config import LogConfig
from tautolog.core.runtime.node import Durable
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.timers import Action, Timer

NEVER: Final = 2**63 - 1
"""The default of both configs."""


def wants_flushes(config: LogConfig) -> bool:
    """Whether a topic sets one of the two configs."""
    return config.flush_messages != NEVER or config.flush_ms != NEVER


class Flushes:
    """The syncs of one log, which is durable below `durable_to`. `released` is called when held records have become durable."""

    __slots__ = ("_covered_to", "_end_offset", "_released", "_runtime", "_timer", "held")

    def __init__(self, runtime: Runtime, durable_to: int, released: Action) -> None:
        self.held: deque[int] = deque()
        """The first offset of each append that waits for its sync."""
        self._runtime = runtime
        self._released = released
        self._covered_to = self._end_offset = durable_to  # the syncs that have been requested cover all records below
        self._timer: Timer | None = None

    def appended(self, first_offset: int, end_offset: int, config: LogConfig) -> None:
        """The log has new records between these offsets."""
        self._covered_to = min(self._covered_to, first_offset)  # it is lower after a truncation
        self._end_offset = end_offset
        if end_offset - self._covered_to >= config.flush_messages:
            self.held.append(first_offset)
            self._sync(self._release)
        elif end_offset > self._covered_to and config.flush_ms != NEVER:
            deadline_ms = self._runtime.now.monotonic_ms + max(config.flush_ms, 0)
            if self._timer is None or deadline_ms < self._timer.deadline_ms:  # earlier after a change of the config
                self._cancel()
                self._timer = self._runtime.timers.at(deadline_ms, partial(self._sync, lambda: None))

    def _sync(self, then: Action) -> None:
        self._cancel()
        self._covered_to = self._end_offset
        self._runtime.when_durable(then, Durable.DATA)

    def _cancel(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _release(self) -> None:
        self.held.popleft()
        self._released()
