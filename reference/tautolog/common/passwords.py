"""Keeps passwords out of logs, and out of the reports of failures.

pytest prints the arguments of the functions in a traceback, also into its JUnit report, and error trackers collect all local variables.
So an error that leaves a function with a login keeps its traceback, but loses the variables of those frames.
"""

from __future__ import annotations

import logging
import re
import sys
import traceback
from collections.abc import Callable
from functools import wraps
from typing import ParamSpec, TypeVar

P = ParamSpec("P")
T = TypeVar("T")

_NAME = re.compile(r"[a-z]+(?:\.[a-z0-9_]+)+(?=$|[\s:])")


def has_value(name: str) -> bool:
    """Whether a value follows the name of a config after a colon or a space, as a properties file would allow.

    >>> has_value("sasl.password:d29yZA"), has_value("sasl.password word"), has_value("num.partitions ")
    (True, True, False)
    """
    return _NAME.match(name) is not None and _NAME.fullmatch(name.strip()) is None


def only_name(text: str) -> str:
    """Return what an error may show of a text that should be NAME=VALUE, but is not. The rest may be a password.

    >>> only_name("num.partitions"), only_name("sasl.password:word"), only_name("word")
    ('num.partitions', 'sasl.password…', '…')
    """
    name = _NAME.match(text)
    shown = name[0] if name else ""
    return shown if shown == text else f"{shown}…"


def hide_logins(record: logging.LogRecord) -> bool:
    """A filter for a library that logs each request and response at DEBUG. Those of a login have its secret."""
    if isinstance(record.args, tuple):
        record.args = tuple(
            f"{type(argument).__name__}(…)" if type(argument).__name__.startswith("SaslAuthenticate") else argument
            for argument in record.args
        )
    return True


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
