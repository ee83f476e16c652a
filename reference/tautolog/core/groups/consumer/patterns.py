"""Regular expressions of clients, in the syntax of RE2 as in Kafka.

RE2 needs a time that is linear in the length of a name, and limited memory. So no expression of a client can stop the broker, as
one can with Python's `re`. Many names are compared in slices. The library is optional: without it, the broker refuses expressions.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable
from functools import lru_cache
from typing import Any, Final

from tautolog.common.steps import RECORD, finish
from tautolog.core.runtime.reloading import Part

RELOAD_AFTER_EXCEPTION = Part.GROUPS

try:
    import re2
except ImportError:
    re2 = None

AVAILABLE: Final = re2 is not None
"""Whether the library is installed."""

MOST_INSTRUCTIONS: Final = 20_000
"""The largest compiled expression. The time for each character of a name grows with this size."""
MOST_UNICODE_CLASSES: Final = 64
"""RE2 needs long to parse each of them, before it looks at the size."""
MOST_STEPS: Final = 10_000_000
"""The limit for the instructions times the bytes of one name, which cannot be compared in slices. No topic name reaches it."""
_STEPS_IN_A_UNIT: Final = 100


class BadPattern(ValueError):  # noqa: N818  # what the client sent, not a mistake of the caller
    """The text is not a regular expression."""


@lru_cache(maxsize=256)
def _compiled(pattern: str) -> Any:
    options = re2.Options()
    options.log_errors = False
    options.max_mem = 1 << 20
    options.never_capture = True
    if pattern.lower().count("\\p") > MOST_UNICODE_CLASSES:
        raise re2.error("too many Unicode classes")
    compiled = re2.compile(pattern, options)
    if compiled.programsize > MOST_INSTRUCTIONS:
        raise re2.error("pattern too large")
    return compiled


def check(pattern: str) -> None:
    """Raise `BadPattern` if RE2 does not accept the text, or is not installed."""
    if not AVAILABLE:
        raise BadPattern("Regular expressions need the package google-re2 on the broker.")
    try:
        _compiled(pattern)
    except re2.error as error:
        raise BadPattern(f"Invalid regular expression: {_text(error)}.") from None


def matching(pattern: str, names: Iterable[str]) -> tuple[str, ...]:
    """Return the names that match as a whole, sorted. An expression that only another broker has accepted matches nothing."""
    return finish(searching(pattern, names))


def searching(pattern: str, names: Iterable[str]) -> Generator[int, None, tuple[str, ...]]:
    """Return the names that match as `matching` does, but in slices.

    Raises `BadPattern` if a name is too long for this expression.
    """
    if not AVAILABLE:
        return ()
    try:
        compiled = _compiled(pattern)
    except re2.error:
        return ()
    found, size = [], compiled.programsize
    for name in list(names):
        steps = size * len(name.encode())
        if steps > MOST_STEPS:
            raise BadPattern("The regular expression is too large for such long names.")
        if compiled.fullmatch(name):
            found.append(name)
        yield RECORD // 2 + steps // _STEPS_IN_A_UNIT
    return tuple(sorted(found))


def _text(error: Exception) -> str:
    reason = error.args[0] if error.args else ""
    return reason.decode(errors="replace") if isinstance(reason, bytes) else str(reason)
