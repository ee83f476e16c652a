"""Limits the data that a start after a crash must scan, in all logs of a node.

Each log counts this data. When there is too much, some logs write a checkpoint. So the broker is ready within a second
after `kill -9`, however much was written before.
"""

from __future__ import annotations

from collections.abc import Callable
from heapq import nlargest
from typing import Final, Protocol

from tautolog.core.slices import Work
from tautolog.core.steps import finish

BATCH_COST: Final = 8192
"""The additional cost of scanning one batch, in bytes."""

LIMIT: Final = 128 << 20
"""After this much more data, some logs get a checkpoint."""

CHECKPOINTS_AT_ONCE: Final = 32


class Recoverable(Protocol):
    """A log. `unscanned` is the data that its recovery would have to scan."""

    unscanned: int

    def checkpoint(self) -> None:
        """Begin a checkpoint, which reduces `unscanned`."""


class RecoveryWork:
    """The logs of a node. Each has its own count, `unscanned`. `added` is the increase since the last checkpoints."""

    __slots__ = ("added", "exceeded", "logs", "start")

    def __init__(self) -> None:
        self.logs: dict[Recoverable, None] = {}
        self.added = 0
        self.exceeded: Callable[[], None] = self._reduce
        """Called when `added` is above the limit. It begins the checkpoints of `most_unscanned`."""
        self.start: Callable[[str, Work], object] = lambda _, work: finish(work)
        """Runs long work of a log. A broker does this in slices."""

    def most_unscanned(self) -> list[Recoverable]:
        """Return the logs that need a checkpoint most, and count from 0 again."""
        self.added = 0
        return [log for log in nlargest(CHECKPOINTS_AT_ONCE, self.logs, key=lambda log: log.unscanned) if log.unscanned]

    def _reduce(self) -> None:
        for log in self.most_unscanned():
            log.checkpoint()
