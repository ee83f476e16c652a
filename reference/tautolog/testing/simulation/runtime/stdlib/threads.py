"""`threading.Thread`, `threading.local`, `time.sleep` and `concurrent.futures` use simulated threads. So does the exit of a process."""

from __future__ import annotations

import _thread
import asyncio
import atexit
import gc
import itertools
import sys
import threading
import time
import traceback
from collections.abc import Callable
from concurrent import futures
from functools import partial
from typing import Any, Final
from weakref import WeakKeyDictionary

from tautolog.sim.loop import SimFuture, SimTask
from tautolog.testing.simulation.runtime.stdlib.patching import identity, put, redirect, replaces
from tautolog.testing.simulation.runtime.threads import (
    SimThread,
    Threads,
    Waiters,
    current_thread,
    running,
    sleep,
    switch_point,
    wait_until,
)

_numbers: Final = itertools.count(1)
_ended: Final = Waiters()
"""The threads that wait for the end of another one."""
_alive: Final[set[int]] = set()
"""The idents of the threads that have started and not ended."""


class Exit:
    """What a process does after its program has ended, unless it is killed."""

    def __init__(self, threads: Threads) -> None:
        self._threads = threads
        self.executors: WeakKeyDictionary[futures.Executor, None] = WeakKeyDictionary()
        """The pools of threads that this process has created."""
        self.copies: dict[futures.Executor, futures.ThreadPoolExecutor] = {}
        """For each pool that belongs to a library or to another process, the pool that this process uses in its place."""
        self.functions: list[partial[Any]] = []
        """The functions that are registered with `atexit`."""

    def _awaited(self) -> list[SimThread]:
        others = [one for one in self._threads.alive if one is not self._threads.main]
        return [one for one in others if one.handle is not None and not one.handle.daemon]

    @property
    def has_work(self) -> bool:
        """Whether `run` would do anything."""
        return bool(self.functions or self._awaited())

    def run(self) -> None:
        """Wait for the threads that are no daemons, and call the functions of `atexit`."""
        for executor in list(self.executors):
            executor.shutdown(wait=False)
        wait_until(lambda: not self._awaited(), [_ended])
        while self.functions:
            try:
                self.functions.pop()()
            except (Exception, SystemExit) as error:  # noqa: BLE001  # Python prints it, and goes on
                _report("a function of atexit", error)


def install() -> dict[int, Any]:
    """Replace the methods. Return the substitutes for functions that modules may have imported, by `identity`."""
    _install_thread()
    _install_local()
    _install_pools()
    _install_exit()
    _install_hashes()

    def in_threads(simulated: Callable[..., Any], real: Callable[..., Any], *args: Any) -> Any:
        return real(*args) if running.thread is None else simulated(*args)

    redirect(time.sleep, partial(in_threads, _sleep))
    redirect(_thread.start_new_thread, partial(in_threads, _start_new_thread))
    for function in (threading.get_ident, threading.get_native_id):
        redirect(function, lambda real: real() if running.thread is None else running.thread.ident)
    substitutes: dict[Callable[..., Any], Callable[..., Any]] = {
        threading.current_thread: lambda: _handle(current_thread()),
        threading.main_thread: lambda: _handle(current_thread().threads.main),
        threading.enumerate: lambda: [_handle(one) for one in current_thread().threads.alive],
        threading.active_count: lambda: len(current_thread().threads.alive),
    }
    return {identity(real): partial(in_threads, simulated, real) for real, simulated in substitutes.items()}


def _sleep(seconds: float) -> None:
    if seconds < 0:
        raise ValueError("sleep length must be non-negative")
    sleep(seconds)


def _report(what: str, error: BaseException) -> None:
    traceback.print_exception(error)
    process = current_thread().threads.background.process
    process.report("error", f"{what} ended with {type(error).__name__}: {error}")


def _handle(thread: SimThread) -> Any:
    """The `threading.Thread` of a thread.

    The main thread and the threads of `_thread` get this object when it is first needed.
    """
    if thread.handle is None:
        is_main = thread is thread.threads.main
        _attach(threading.Thread(name="MainThread" if is_main else f"Dummy-{thread.ident}", daemon=not is_main), thread)
    return thread.handle


def _attach(handle: Any, thread: SimThread) -> None:
    thread.handle = handle
    handle._ident = handle._native_id = thread.ident  # noqa: SLF001  # `Thread.start` would set them
    handle._started._flag = True  # noqa: SLF001  # same; `set` would be a switch point
    _alive.add(thread.ident)


def _start_new_thread(function: Callable[..., object], args: tuple[Any, ...], kwargs: Any = None) -> int:
    thread = threading.Thread(target=function, args=args, kwargs=kwargs, daemon=True)
    thread.start()
    assert thread.ident is not None
    return thread.ident


def _install_thread() -> None:
    @replaces(threading, "excepthook", "__excepthook__")
    def report(failure: Any) -> None:
        if failure.exc_type is not SystemExit:
            _report(f"thread {failure.thread.name!r}", failure.exc_value)

    @replaces(threading.Thread)
    def start(self: threading.Thread) -> None:
        if not hasattr(self, "_started"):
            raise RuntimeError("thread.__init__() not called")
        if self.ident is not None:
            raise RuntimeError("threads can only be started once")

        def run() -> None:
            try:
                self.run()
            except BaseException:  # noqa: BLE001  # as Python does
                try:
                    threading.excepthook(threading.ExceptHookArgs([*sys.exc_info(), self]))
                except BaseException as error:  # noqa: BLE001  # same
                    _report("threading.excepthook", error)
            thread.locals.clear()
            _alive.discard(thread.ident)
            _ended.wake()

        thread = current_thread().threads.start(run)
        _attach(self, thread)
        switch_point()

    @replaces(threading.Thread)
    def is_alive(self: threading.Thread) -> bool:
        switch_point()
        return self.ident in _alive

    @replaces(threading.Thread)
    def join(self: threading.Thread, timeout: float | None = None) -> None:
        if self.ident is None:
            raise RuntimeError("cannot join thread before it is started")
        if self is current_thread().handle:
            raise RuntimeError("cannot join current thread")
        wait_until(lambda: self.ident not in _alive, [_ended], timeout)


def _install_local() -> None:
    """A `threading.local` has one dict for the real thread. It gets the values of a simulated thread when that uses it."""
    kind: Any = threading.local
    get = kind.__getattribute__
    users: dict[int, tuple[Any, SimThread | None]] = {}  # with the object, so that its id is not used again
    of_simulator: dict[Any, dict[str, Any]] = {}

    def load(local: Any) -> None:
        thread, key = running.thread, id(local)
        user = users[key][1] if key in users else None
        if user is thread:
            return
        values = get(local, "__dict__")
        is_initialized = key in users or bool(values)  # or else the first call of `__init__` is running
        users[key] = local, thread
        (of_simulator if user is None else user.locals)[key] = dict(values)
        values.clear()
        saved = (of_simulator if thread is None else thread.locals).pop(key, None)
        if saved is not None:
            values.update(saved)
        elif is_initialized and type(local).__init__ is not object.__init__:
            arguments, options = _arguments_of(local)
            type(local).__init__(local, *arguments, **options)

    @replaces(kind, "__getattribute__")
    def read(self: Any, name: str) -> Any:
        load(self)
        return get(self, name)

    @replaces(kind, "__setattr__")
    def write(self: Any, name: str, value: Any) -> None:
        load(self)
        declared = _declared(type(self), name)
        if hasattr(declared, "__set__"):
            declared.__set__(self, value)
        else:
            get(self, "__dict__")[name] = value

    @replaces(kind, "__delattr__")
    def delete(self: Any, name: str) -> None:
        load(self)
        declared = _declared(type(self), name)
        if hasattr(declared, "__delete__"):
            declared.__delete__(self)
        elif get(self, "__dict__").pop(name, self) is self:
            raise AttributeError(name)


def _declared(kind: type, name: str) -> Any:
    """The attribute of a class, such as a property. Python does not let a new `__setattr__` call the compiled one."""
    return next((vars(base)[name] for base in kind.__mro__ if name in vars(base)), None)


def _arguments_of(local: Any) -> tuple[tuple[Any, ...], dict[str, Any]]:
    """The arguments with which a `threading.local` was created. Only the garbage collector can see them."""
    parts = gc.get_referents(local)
    at = max(number for number, part in enumerate(parts) if type(part) is tuple)
    following = parts[at + 1] if at + 1 < len(parts) else None
    are_options = type(following) is dict and all(type(name) is str for name in following)
    return parts[at], following if are_options else {}  # type: ignore[return-value]  # it is a dict then


def _install_pools() -> None:
    """A pool's threads end with their process. So a process that uses the pool of another one gets its own with the same settings."""
    kind: Any = futures.ThreadPoolExecutor
    create, real_submit, real_shutdown = kind.__init__, kind.submit, kind.shutdown

    @replaces(kind, "__init__")
    def create_pool(self: Any, *arguments: Any, **options: Any) -> None:
        create(self, *arguments, **options)
        if running.thread is not None and not running.thread.uninterrupted:
            running.thread.threads.part(Exit).executors[self] = None

    def own(pool: Any) -> Any:
        if running.thread is None:  # a broker
            return pool
        process = running.thread.threads.part(Exit)
        if pool in process.executors or pool._shutdown:  # noqa: SLF001  # it has no public state
            return pool
        if pool not in process.copies:
            copy = process.copies[pool] = kind()
            process.executors[copy] = None
            state = {"_work_queue", "_idle_semaphore", "_threads", "_shutdown_lock"}
            vars(copy).update({name: value for name, value in vars(pool).items() if name not in state})
        return process.copies[pool]

    put(kind, "submit", lambda self, /, *arguments, **options: real_submit(own(self), *arguments, **options))
    put(kind, "shutdown", lambda self, *arguments, **options: real_shutdown(own(self), *arguments, **options))


def _install_exit() -> None:
    @replaces(atexit)
    def register(function: Any, /, *arguments: Any, **options: Any) -> Any:
        thread = running.thread
        # A common library belongs to all hosts, and so does the list of `weakref.finalize`.
        if thread is not None and not thread.imports_common and getattr(function, "__module__", "") != "weakref":
            thread.threads.part(Exit).functions.append(partial(lambda call: call(*arguments, **options), function))
        return function

    @replaces(atexit)
    def unregister(function: Any) -> None:
        if running.thread is not None:
            functions = running.thread.threads.part(Exit).functions
            functions[:] = [one for one in functions if one.args[0] != function]


def _install_hashes() -> None:
    """Threads and futures are often in sets. Their order there must not depend on their addresses."""

    def number_of(self: Any) -> int:
        number: int = vars(self).get("_simulated_hash") or vars(self).setdefault("_simulated_hash", next(_numbers))
        return number

    threading._dangling.clear()  # type: ignore[attr-defined]  # noqa: SLF001  # a set of threads with their old hashes
    put(threading.Thread, "__hash__", number_of)
    put(futures.Future, "__hash__", number_of)
    put(futures._base, "id", hash)  # noqa: SLF001  # `wait` takes the locks of the futures in the order of their ids
    create_task = asyncio.BaseEventLoop.create_task

    @replaces(asyncio.BaseEventLoop)
    def create_future(self: asyncio.BaseEventLoop) -> SimFuture[Any]:
        future: SimFuture[Any] = SimFuture(loop=self)
        future.number = next(_numbers)
        return future

    @replaces(asyncio.BaseEventLoop, "create_task")
    def create_numbered_task(self: asyncio.BaseEventLoop, coro: Any, **options: Any) -> asyncio.Task[Any]:
        if self.get_task_factory() is not None or self.is_closed():
            return create_task(self, coro, **options)
        return SimTask(next(_numbers), coro, loop=self, **options)
