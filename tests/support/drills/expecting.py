"""How a drill reports a wrong result. Its nodes are not in the history, so the first broker stands for them."""

from __future__ import annotations

from typing import NoReturn

from tautolog.sim.guarantees import CheckFailed, Guarantee

_LONGEST_VALUE = 300


class DrillFailed(Exception):  # noqa: N818  # it is a result of the run, not an error of the caller
    """A node of a drill has stopped because of a bug."""


def fail(text: str, guarantee: Guarantee) -> NoReturn:
    """Report a broken guarantee."""
    raise CheckFailed(1, text, guarantee)


def expect(what: str, found: object, expected: object, guarantee: Guarantee) -> None:
    """Report a result that differs from the one that the drill has computed."""
    if found != expected:
        fail(f"{what} is {repr(found)[:_LONGEST_VALUE]}, and not {repr(expected)[:_LONGEST_VALUE]}", guarantee)


def expect_near(what: str, found: float, expected: float, guarantee: Guarantee) -> None:
    """The same for a number that is rounded."""
    if abs(found - expected) > 1.001:
        fail(f"{what} is {found}, and not {expected:.0f}", guarantee)
