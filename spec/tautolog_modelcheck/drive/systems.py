"""Starts, calls and ends the system under test, whether its methods are plain or async.

An event loop runs only while something is awaited, because some plain code, such as Django's, refuses to run in one.
All runs share the loop, so they can share a pool of connections.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Hashable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, AbstractContextManager, ExitStack, contextmanager
from typing import Any, Self

import attrs

from tautolog_spec.language import LanguageError


class RunningLoopError(LanguageError):
    """The test itself is async, so nothing can be awaited here."""


@attrs.frozen
class System:
    """The user's object for one run."""

    target: Any
    _resolve: Callable[[object], object]

    def call(self, method: str, arguments: Mapping[str, Hashable]) -> object:
        """The result of a method."""
        return self._resolve(getattr(self.target, method)(**arguments))

    def state(self) -> object:
        """The result of `state()`."""
        return self.call("state", {})


class Systems:
    """Makes a system for each run."""

    def __init__(self, factory: Callable[[], object]) -> None:
        self._factory = factory
        self._runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)  # it leaves the thread's own loop alone

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._runner.close()

    @contextmanager
    def fresh(self) -> Iterator[System]:
        """A new system. A context manager is left without our exceptions, because it could swallow them."""
        made = self._resolve(self._factory())
        with ExitStack() as stack:
            if isinstance(made, AbstractAsyncContextManager):
                target = self._resolve(made.__aenter__())
                stack.callback(lambda: self._resolve(made.__aexit__(None, None, None)))
            elif isinstance(made, AbstractContextManager):
                target = made.__enter__()
                stack.callback(made.__exit__, None, None, None)
            else:
                target = made
            yield System(target, self._resolve)

    def _resolve(self, result: object) -> object:
        if not inspect.isawaitable(result):
            return result
        if _is_in_a_loop():
            if inspect.iscoroutine(result):
                result.close()
            raise RunningLoopError("drive runs its own event loop, so call it from a test that is not async")
        return self._runner.run(_awaited(result))


async def _awaited(result: Awaitable[object]) -> object:
    return await result


def _is_in_a_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True
