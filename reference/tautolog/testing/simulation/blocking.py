"""Lets one method serve both kinds of simulated tests: an `async def` test awaits it, and a plain test is blocked by it."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from typing import Any, Final, ParamSpec

from tautolog.testing.simulation.runtime import threads

Parameters = ParamSpec("Parameters")

_is_blocked: Final = ContextVar("is_blocked", default=False)
"""Whether a plain caller is inside such a method, which may await others."""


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
