"""Keeps passwords out of the reports of failures.

pytest prints the arguments of the functions in a traceback, also into its JUnit report, and error trackers collect all local variables.
So an error that leaves a function with a login keeps its traceback, but loses the variables of those frames.
"""

from __future__ import annotations

import sys
import traceback
from collections.abc import Callable
from functools import wraps
from typing import ParamSpec, TypeVar

P = ParamSpec("P")
T = TypeVar("T")


def forget_variables(error: BaseException, handled: BaseException | None = None) -> None:
    """Clear the finished frames of an error and of its causes, up to an earlier error that the caller has `handled`."""
    seen: set[BaseException | None] = {None, handled}
    errors: list[BaseException | None] = [error]
    while errors:
        if (current := errors.pop()) is not None and current not in seen:
            seen.add(current)
            traceback.clear_frames(current.__traceback__)
            errors += [current.__cause__, current.__context__]


def takes_passwords(function: Callable[P, T]) -> Callable[P, T]:
    """Let no traceback show the arguments of a function, or what it has made of them."""

    @wraps(function)
    def guarded(*args: P.args, **kwargs: P.kwargs) -> T:
        __tracebackhide__ = True
        handled = sys.exception()
        try:
            return function(*args, **kwargs)
        except BaseException as error:
            del args, kwargs
            forget_variables(error, handled)
            raise

    return guarded
