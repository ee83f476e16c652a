"""What the check by ids and the comparison have in common: the ways in which they fail, and the rules for their arguments."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable
from pathlib import Path
from typing import Any, Final

from tautolog.testing.application.story import Story

ALLOWED: Final = ("loss", "duplicates", "reordering")
LATE_START: Final = "late-start"
RECOVERY: Final = "recovery"
NO_RECOVERY: Final = "no-recovery"
BLIND_SPOTS: Final = "blind-spots"
IDLE_INSTANCES: Final = "idle-instances"
UNTESTED_SERVERS: Final = "untested-servers"
EXCUSES: Final = (BLIND_SPOTS, IDLE_INSTANCES, UNTESTED_SERVERS)
"""The entries of `allow` that accept a doubt of `coverage`."""
MISTAKES: Final = (NameError, TypeError, AttributeError, ImportError)
"""The errors of the function for the results that waiting cannot mend. After others, a table may be locked or not yet there."""
ROUNDS: Final = 5
"""A record circles if it has come so often, and still comes."""


class NotProcessed(AssertionError):  # noqa: N818  # named after what happened
    """The check has failed. The subclasses let the simulator tell failures apart when it shrinks the faults."""

    def __init__(self, text: str, story: Story | None = None) -> None:
        super().__init__(text)
        self.story = story
        self.history_path: Path | None = None
        """The file with the history, if the test has saved it."""


class Lost(NotProcessed):
    """A record has no result, and will get none."""


class Duplicated(NotProcessed):
    """A record has several results."""


class Reordered(NotProcessed):
    """Two records of a key have their results in the wrong order."""


class Unexpected(NotProcessed):
    """A result belongs to no record."""


class Circling(NotProcessed):
    """A record comes again and again, and never gets a result."""


class Blocked(Circling):
    """The application fetches one offset again and again, so its partition does not get on."""


class NotRecovered(NotProcessed):
    """After a fault, the application hangs or gives up healthy inputs."""

    def __init__(self, text: str, story: Story | None = None, killed: str = "") -> None:
        super().__init__(text, story)
        self._killed = killed
        """The process that the test had to kill."""


class Different(NotProcessed):
    """The results with faults are not those without faults."""


class InvariantBroken(NotProcessed):
    """The user's own invariant does not hold after a run."""


class Unfinished(NotProcessed):
    """The application has stopped working before a verdict was possible."""


class Interrupted(Unfinished):
    """The runner cannot go on, as when the program does not start. Its history gets the message as `GaveUp`."""


def chosen(given: str | Iterable[str], known: Collection[str], name: str) -> list[str]:
    """Return the names in an argument that takes one name or several."""
    __tracebackhide__ = True
    names = [given] if isinstance(given, str) else list(given)
    for choice in names:
        if choice not in known:
            raise ValueError(f"{name}: there is no {choice!r}; choose from {', '.join(known)}")
    return names


def require_seconds(name: str, seconds: float) -> None:
    """Refuse a time that would end a wait at once, or never."""
    __tracebackhide__ = True
    if not 0 < seconds < math.inf:
        raise ValueError(f"{name}={seconds!r}: expected a number of seconds above 0")


def require_function(results: object) -> Callable[[], Any]:
    """The check reads the results many times, so a list that was made once would never change."""
    __tracebackhide__ = True
    if not callable(results):
        raise TypeError(f"results: expected a function that returns the processed ids, not {type(results).__name__}")
    return results
