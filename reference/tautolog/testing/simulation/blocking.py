"""Lets one method serve both kinds of simulated tests: an `async def` test awaits it, and a plain test is blocked by it."""

from __future__ import annotations

import asyncio
import functools
import inspect
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from types import CoroutineType
from typing import Any, Final, ParamSpec, cast

from tautolog.testing.simulation.runtime import threads

Parameters = ParamSpec("Parameters")

_is_blocked: Final = ContextVar("is_blocked", default=False)
"""Whether a plain caller is inside such a method, which may await others."""
_handed_out: Final[list[CoroutineType[Any, Any, Any]]] = []
"""The coroutines that may not have begun. Each run has a process of its own."""


def never_awaited() -> list[CoroutineType[Any, Any, Any]]:
    """The calls that have not begun. Without its `await`, an assertion would check nothing, and the test would pass."""
    return [call for call in _handed_out if inspect.getcoroutinestate(call) == inspect.CORO_CREATED]


def _is_plain() -> bool:
    return threads.running.thread is not None and asyncio._get_running_loop() is None  # noqa: SLF001  # unlike the public function it does not raise


async def pause(seconds: float) -> None:
    """Let time pass. A method with `blocks_plain_callers` waits only with this, and with other such methods."""
    if _is_plain():
        threads.sleep(seconds)
    else:
        await asyncio.sleep(seconds)


def blocks_plain_callers(method: Callable[Parameters, Coroutine[Any, Any, Any]]) -> Callable[Parameters, Any]:
    """Return the coroutine to a caller in an event loop, and its result to any other."""

    @functools.wraps(method)
    def call(*arguments: Parameters.args, **options: Parameters.kwargs) -> Any:
        __tracebackhide__ = True
        coroutine = method(*arguments, **options)
        if not _is_plain() or _is_blocked.get():
            _handed_out[:] = [*never_awaited(), cast("CoroutineType[Any, Any, Any]", coroutine)]
            return coroutine
        token = _is_blocked.set(True)
        try:
            coroutine.send(None)
        except StopIteration as end:
            return end.value
        finally:
            _is_blocked.reset(token)
        raise TypeError(f"{method.__name__}() got a coroutine that needs an event loop: make the test an `async def`")

    return call
