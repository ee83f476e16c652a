"""Writes of a coordinator that no client waits for, such as the tombstones for a deleted topic.

If the write of a client fails, the client tries again. If one of these fails, nobody would notice, and the deleted state would be back
after the next load. So a backlog repeats each of them until it succeeds.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Generator, Iterable
from typing import Final, Generic, TypeAlias, TypeVar

from tautolog.common.steps import ENTRY
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.timers import Action, TimerName
from tautolog.protocol.errors import ErrorCode

RETRY_MS: Final = 1000
"""The pause before a write to the log is repeated."""

K = TypeVar("K")

Attempt: TypeAlias = Generator[int, None, ErrorCode]
"""Work in slices that ends with an error code."""


class Backlog(Generic[K]):
    """Runs `attempt` for each key, in slices, until it returns no error. `failed` runs after an exception.

    An attempt must look at the current state, because it may run much later. NOT_COORDINATOR ends the attempts: the next
    coordinator finds the same work when it loads the partition.
    """

    def __init__(self, runtime: Runtime, what: str, attempt: Callable[[K], Attempt], failed: Action) -> None:
        self._runtime = runtime
        self._what = what
        self._attempt = attempt
        self._failed = failed
        self._due: OrderedDict[K, None] = OrderedDict()
        self._later: dict[K, None] = {}
        self._running = False

    def add(self, keys: Iterable[K]) -> None:
        """Make the first attempts now, as far as the budget of this step allows."""
        self._due.update(dict.fromkeys(keys))
        if self._due and not self._running:
            self._running = True
            self._runtime.slices.start(self._what, self._work(), self._interrupted)

    def add_later(self, key: K) -> None:
        """Make an attempt after a pause."""
        if not self._later:
            self._runtime.after(RETRY_MS, self._again, TimerName.BACKLOG, self)
        self._later[key] = None

    def _again(self) -> None:
        keys, self._later = self._later, {}
        self.add(keys)

    def _work(self) -> Work:
        while self._due:
            key, _ = self._due.popitem(last=False)
            error = yield from self._attempt(key)
            if error and error is not ErrorCode.NOT_COORDINATOR:
                self.add_later(key)
            yield ENTRY
        self._running = False

    def _interrupted(self) -> None:
        self._due.clear()
        self._running = False
        self._failed()
