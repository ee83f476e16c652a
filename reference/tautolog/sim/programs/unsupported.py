"""Raises an error for features that the simulator does not support. The message names the library, the line and an alternative."""

from __future__ import annotations

import contextlib
import importlib
import inspect
import linecache
import os
import selectors
import socket
import ssl
import sys
import threading
import time
import traceback
from collections.abc import Callable
from contextlib import ExitStack
from importlib.util import find_spec
from pathlib import Path
from types import FrameType
from typing import Any, Final, NoReturn

from tautolog.common.extras import how_to_install
from tautolog.sim.loop import SimLoop
from tautolog.sim.programs.pinning import replace_everywhere, running_loop
from tautolog.sim.world import World

INSTEAD: Final = "test it with the fixture `kafka` or `kafka_cluster`, which runs real brokers over TCP"
"""The second half of each sentence."""
_LIBRARIES: Final = ("aiokafka", "tautolog.sim.programs.redis")
"""Modules that `pinned` must find. The runs also start faster if they are loaded."""
_COMPILED: Final = {
    "confluent_kafka": ("Producer", "Consumer", "AdminClient", "_ProducerImpl", "_ConsumerImpl", "_AdminClientImpl"),
    "uvloop": ("new_event_loop", "install", "run", "Loop", "EventLoopPolicy"),
}
"""Modules that bring their own threads or their own event loop, and the names that begin to use them."""


_EXTRAS: Final = {
    "aiokafka": "worker",
    "redis": "redis",
}
"""The extra that installs each library."""


class CannotSimulate(RuntimeError):  # noqa: N818  # named after what happened
    """A program uses something that has no simulated form."""


class MissingExtra(CannotSimulate):
    """A program uses a part of Tautolog whose libraries are not installed. No seed can run."""


def missing_extra(error: BaseException | None) -> MissingExtra | None:
    """Return the sentence for the user, if this error comes from a library that an extra of Tautolog installs."""
    if isinstance(error, MissingExtra):
        return error
    while isinstance(error, ImportError):
        library = (error.name or "").partition(".")[0]
        if library in _EXTRAS and find_spec(library) is None:
            advice = how_to_install(_EXTRAS[library])
            return MissingExtra(f"This test needs {library}, which is not installed: {advice}.")
        error = error.__context__
    return None


def _origin(frame: FrameType | None) -> str:
    """Describe the last line of the user's own code on the stack, and the library that it has called."""
    library = last = ""
    for caller, number in traceback.walk_stack(frame):
        package, path = str(caller.f_globals.get("__name__")).partition(".")[0], caller.f_code.co_filename
        if caller.f_code is World.run_for.__code__:  # the frames outside it belong to the test runner
            break
        if package == "tautolog" or package in sys.stdlib_module_names:
            continue
        line = f"{os.path.relpath(path)}:{number}: {linecache.getline(path, number).strip()}"
        if {"site-packages", "dist-packages"}.isdisjoint(Path(path).parts):
            return f"\nThe library {library} does this for {line}" if library else f"\nIt is used in {line}"
        library, last = package, line
    return f"\nThe library {library} does this in {last}" if library else ""


def load_compiled() -> None:
    """Import modules with compiled parts if they are installed, so that `refuse` and `pinned` find them."""
    for name in (*_LIBRARIES, *_COMPILED):
        with contextlib.suppress(ImportError):
            importlib.import_module(name)


def refuse(world: World) -> None:
    """Let the run fail when a program uses threads, blocking calls, subprocesses, TLS or a compiled module. Call it after `pinned`."""

    def stop(what: str) -> NoReturn:
        error = CannotSimulate(f"{what} cannot run in the simulator: {INSTEAD}{_origin(inspect.currentframe())}")
        world.fail(error)  # a library may catch the exception
        raise error

    start, sleep = threading.Thread.start, time.sleep
    select: Any = selectors.DefaultSelector.select
    connect, getaddrinfo = socket.socket.connect, socket.getaddrinfo

    def start_thread(self: threading.Thread) -> None:
        if running_loop():
            stop(f"thread {self.name!r}")
        start(self)

    def block(seconds: Any) -> None:
        if running_loop() and seconds:
            stop("time.sleep, which blocks the event loop,")
        sleep(seconds)

    def connect_socket(self: socket.socket, address: Any) -> None:
        if running_loop() and self.type == socket.SOCK_STREAM:
            stop(f"a client without asyncio, which connects to {address},")
        connect(self, address)

    def look_up(host: Any, *arguments: Any, **options: Any) -> Any:
        loop = running_loop()
        if loop and host in world.machines and host != loop.machine.host:
            stop(f"a client without asyncio, which connects to {host},")
        return getaddrinfo(host, *arguments, **options)

    def wait_for_sockets(self: selectors.BaseSelector, timeout: float | None = None) -> Any:
        if (
            running_loop()
        ):  # kafka-python catches a refused connection, and would then wait for ever on a clock that stands still
            stop("a client without asyncio, which waits for a socket,")
        return select(self, timeout)

    def start_process(*_: Any, **__: Any) -> NoReturn:
        stop("a subprocess")

    def use_tls(*_: Any, **__: Any) -> NoReturn:
        stop("TLS")

    threading.Thread.start = start_thread  # type: ignore[method-assign]  # until this process ends
    time.sleep = block
    socket.socket.connect = connect_socket  # type: ignore[method-assign, assignment]  # it would reach the real network
    socket.getaddrinfo = look_up
    selectors.DefaultSelector.select = wait_for_sockets  # type: ignore[method-assign]  # the simulated loop has no selector
    SimLoop.subprocess_exec = SimLoop.subprocess_shell = start_process  # type: ignore[method-assign]  # asyncio's error has no text
    SimLoop.start_tls = use_tls  # type: ignore[method-assign]  # asyncio gives the encryption to the loop
    ssl.SSLContext.wrap_bio = use_tls  # type: ignore[method-assign]  # httpx encrypts by itself
    replace_everywhere(ExitStack(), {id(value): _substitute(name, value, stop) for name, value in _found()})


def _found() -> list[tuple[str, Any]]:
    """The names of the compiled modules that are loaded, with their values."""
    return [
        (f"{module}.{name}", getattr(sys.modules[module], name))
        for module, names in _COMPILED.items()
        if module in sys.modules
        for name in names
        if hasattr(sys.modules[module], name)
    ]


def _substitute(name: str, original: Any, stop: Callable[[str], NoReturn]) -> Any:
    """A class that cannot be created, in place of a class or a function."""

    def create(*_: Any, **__: Any) -> NoReturn:
        stop(name)

    subclasses: list[Any] = original.__subclasses__() if isinstance(original, type) else []
    for subclass in subclasses:
        with contextlib.suppress(TypeError):  # a compiled subclass cannot be changed
            subclass.__new__ = create
    return type(name.rpartition(".")[2], (), {"__new__": create})
