"""Keeps the worker's own blocking calls out of the threads that it shares with the application.

Handlers can fill asyncio's default executor, which has six threads on two cores. A login or the lookup of a host would
then wait for them, and with it a heartbeat, a commit or a send. So each such call gets a new thread. These calls are
rare, and without a pool a hung one delays no other, a fork loses nothing, and the exit waits for none.

asyncio, aiokafka, redis-py and psycopg take no executor as an argument. So the worker calls them within `own_threads`,
and wraps the methods of the event loop. The loop may be the application's, whose own calls pass through unchanged.
Its tests and its tracing may patch the same methods, on the loop or on its class, before or after the worker does.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import socket
from collections.abc import Callable, Iterator
from concurrent.futures import Executor
from contextvars import ContextVar, copy_context
from functools import partial
from typing import Any, TypeVar, cast

from tautolog.common.lookups import Lookups
from tautolog.common.threads import NewThreads

Result = TypeVar("Result")

SLOW_SECONDS = 2.0
"""A connection waits this long for a new address or token if an older one may still work. A heartbeat can afford it."""
IS_OWN_WORK: ContextVar[bool] = ContextVar("tautolog.worker.own_work", default=False)


async def in_own_thread(function: Callable[..., Result], /, *args: Any, **kwargs: Any) -> Result:
    """As `asyncio.to_thread`, but in a new thread."""
    call = partial(function, *args, **kwargs)
    return await asyncio.get_running_loop().run_in_executor(NewThreads(), copy_context().run, call)


@contextlib.contextmanager
def own_threads() -> Iterator[None]:
    """In this block, and in the tasks that it starts, new threads replace the default executor."""
    wrap_loop()
    before = IS_OWN_WORK.set(True)
    try:
        yield
    finally:
        with contextlib.suppress(ValueError):  # the garbage collector closes an abandoned coroutine in another context
            IS_OWN_WORK.reset(before)


def wrap_loop() -> None:
    """Prepare the running loop for `own_threads`, unless that has been done."""
    loop: Any = asyncio.get_running_loop()
    if _is_wrapper(loop.getaddrinfo):
        return
    with contextlib.suppress(AttributeError):  # a compiled loop may take no attribute; that of uvloop does
        if any(kind.__module__ == "uvloop" for kind in type(loop).__mro__):
            # uvloop looks up hosts in libuv's few threads, and its `create_connection` does not call `getaddrinfo`.
            lookups = Lookups(partial(in_own_thread, socket.getaddrinfo), SLOW_SECONDS)
            _wrap(loop, "create_connection", partial(lookups.create_connection, _usual(loop, "create_connection")))
        else:
            lookups = Lookups(_usual(loop, "getaddrinfo"), SLOW_SECONDS)
        _wrap(loop, "run_in_executor", partial(_run_in_executor, _usual(loop, "run_in_executor")))
        _wrap(loop, "getaddrinfo", lookups.getaddrinfo)


def _run_in_executor(usual: Callable[..., Any], executor: Executor | None, func: Callable[..., Any], *args: Any) -> Any:
    return usual(executor or NewThreads(), func, *args)


def _wrap(loop: Any, name: str, replacement: Callable[..., Any]) -> None:
    """Replace this method within `own_threads`. An async one stays async, because `mock.patch` looks at that."""
    method = getattr(loop, name)
    if _is_wrapper(inspect.unwrap(method, stop=_is_wrapper)):
        return
    usual = _usual(loop, name)

    def call(*args: Any, **kwargs: Any) -> Any:
        chosen = replacement if IS_OWN_WORK.get() else usual
        return chosen(*args, **kwargs)

    async def call_and_wait(*args: Any, **kwargs: Any) -> Any:
        return await call(*args, **kwargs)

    wrapper: Any = call_and_wait if inspect.iscoroutinefunction(method) else call
    wrapper.is_for_own_work = True
    setattr(loop, name, wrapper)


def _is_wrapper(method: Any) -> bool:
    return getattr(method, "is_for_own_work", None) is True  # a mock has every attribute


def _usual(loop: Any, name: str) -> Callable[..., Any]:
    """The method without our wrapper. Each call asks the class again, because a patch of it may begin or end later."""
    if name in getattr(loop, "__dict__", ()):
        return cast("Callable[..., Any]", getattr(loop, name))

    def call(*args: Any, **kwargs: Any) -> Any:
        method = next(vars(kind)[name] for kind in type(loop).__mro__ if name in vars(kind))
        if hasattr(method, "__get__"):
            method = method.__get__(loop, type(loop))
        return method(*args, **kwargs)

    return call
