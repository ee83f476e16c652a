"""Where in its source a handler makes a call. Only this tells the loops of `handling/ambiguous_records.py` apart."""

from __future__ import annotations

import inspect
from types import CodeType
from typing import NamedTuple


class Position(NamedTuple):
    """A place in a function. A frame would keep the function's variables alive, such as an open session."""

    code: CodeType
    line: int
    instruction: int


CallSite = list[Position]
"""The stack of a call, from its outermost function."""


def call_site() -> CallSite:
    """The stack of the caller."""
    site = []
    frame = inspect.currentframe()
    while frame is not None:
        site.append(Position(frame.f_code, frame.f_lineno, frame.f_lasti))
        frame = frame.f_back
    return site[::-1]


def is_same(first: CallSite, second: CallSite) -> bool:
    """Whether the same lines have made both calls."""
    return _parting(first, second) is None


def begins_iteration(earlier: CallSite, later: CallSite) -> bool:
    """Whether a function has gone back in its source between the two calls, as a loop does.

    The end of a `with` block has an earlier line, and the code after an `except` block an earlier instruction.
    """
    if (parting := _parting(earlier, later)) is None:
        return False
    before, after = parting
    return before.code is after.code and after.line < before.line and after.instruction < before.instruction


def _parting(first: CallSite, second: CallSite) -> tuple[Position, Position] | None:
    """The outermost positions in which two stacks differ."""
    pairs = zip(first, second, strict=False)
    return next(
        ((left, right) for left, right in pairs if left.code is not right.code or left.line != right.line), None
    )
