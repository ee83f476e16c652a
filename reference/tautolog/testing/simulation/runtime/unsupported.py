"""Raises an error for features that the simulator does not support. The message names the library, the line and an alternative."""

from __future__ import annotations

import _multiprocessing  # type: ignore[import-not-found]  # it has no stubs
import contextlib
import importlib
import inspect
import linecache
import os
import ssl
import subprocess
import sys
import traceback
from collections.abc import Callable, Iterable
from functools import partial, reduce
from importlib.util import find_spec
from pathlib import Path
from types import FrameType
from typing import Any, Final, NoReturn

from tautolog.common.extras import how_to_install
from tautolog.sim.loop import SimLoop
from tautolog.sim.world import World
from tautolog.testing.simulation.runtime.pinning import running_loop
from tautolog.testing.simulation.runtime.stdlib.patching import identity, put
from tautolog.testing.simulation.runtime.threads import running

INSTEAD: Final = "test it with the fixture `kafka` or `kafka_cluster`, which runs real brokers over TCP"
"""The second half of each sentence."""
_CONFLUENT: Final = "tautolog.testing.simulation.runtime.confluent.installation"
_LIBRARIES: Final = ("aiokafka", "psutil", "tautolog.testing.simulation.runtime.redis", _CONFLUENT)
"""Modules that `pinned` and `stdlib.machine` must find. The runs also start faster if they are loaded."""
_COMPILED: Final = {
    "uvloop": ("new_event_loop", "install", "run", "Loop", "EventLoopPolicy"),
}
"""Modules that bring their own threads or their own event loop, and the names that begin to use them."""
_REFUSED_WHEN_IMPORTED: Final = {
    "psycopg": ("connect", "Connection.connect", "AsyncConnection.connect"),
    "psycopg2": ("connect",),
    "MySQLdb": ("connect", "Connect"),
    "pyodbc": ("connect",),
    "grpc": (
        "insecure_channel",
        "secure_channel",
        "server",
        "aio.insecure_channel",
        "aio.secure_channel",
        "aio.server",
    ),
    "zmq": ("Context.socket",),
    "gevent.monkey": ("patch_all",),
    "eventlet": ("monkey_patch",),
    "time_machine": ("travel.start",),
}
"""More libraries that are refused, because their sockets are compiled code, or they replace the threads or the compiled
clocks themselves."""
_UVICORN: Final = "uvicorn.config"
"""By default it takes uvloop if that is installed. The application has not asked for it, so it gets asyncio's loop."""
_BYTEWAX: Final = "bytewax._bytewax"
"""The compiled module of Bytewax. A single worker runs in the calling thread, but several workers are threads of Rust."""
_NEW_PROCESSES: Final = ("fork", "forkpty", "system", "posix_spawn", "posix_spawnp", "execv", "execve")
_ASK_THE_SYSTEM: Final = frozenset({"platform", "uuid", "ctypes.util"})
"""Modules that start a command to learn a fact about the machine."""

_EXTRAS: Final = {
    "aiokafka": "worker",
    "redis": "redis",
}
"""The extra that installs each library."""


_project: Final = [Path()]
"""The folder to which the names of files are relative."""
_replaced: Final[list[object]] = []
"""Keeps the identities of refused functions in use."""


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


def place_of(frame: FrameType | None) -> tuple[str, str, bool]:
    """Find the last line of the user's own code on a stack. Return it, the library that it has called, and whether there is one.

    If there is none, the line is the first one of a library.
    """
    return _place(traceback.walk_stack(frame) if frame else ())


def place_of_error(error: BaseException) -> str:
    """The last line of the user's own code in a traceback. Empty if there is none."""
    line, _, is_own = _place(reversed(list(traceback.walk_tb(error.__traceback__))))
    return line if is_own else ""


def _place(frames: Iterable[tuple[FrameType, int]]) -> tuple[str, str, bool]:
    library = last = ""
    for caller, number in frames:
        package, path = str(caller.f_globals.get("__name__")).partition(".")[0], caller.f_code.co_filename
        if caller.f_code is World.run_for.__code__:  # the frames outside it belong to the test runner
            break
        if package == "tautolog" or package in sys.stdlib_module_names:
            continue
        line = f"{os.path.relpath(path, _project[0])}:{number}: {linecache.getline(path, number).strip()}"
        if {"site-packages", "dist-packages"}.isdisjoint(Path(path).parts):
            return line, library, True
        library, last = package, line
    return last, library, False


def _origin(frame: FrameType | None) -> str:
    line, library, is_own = place_of(frame)
    if not library:
        return f"\nIt is used in {line}" if line else ""
    return f"\nThe library {library} does this {'for' if is_own else 'in'} {line}"


def stop(what: str) -> NoReturn:
    """End the run, because the calling program uses `what`."""
    error = CannotSimulate(f"{what} cannot run in the simulator: {INSTEAD}{_origin(inspect.currentframe())}")
    if loop := running_loop():
        loop.machine.site.fail(error)  # a library may catch the exception
    raise error


def may_use_real_system() -> bool:
    """Whether the caller may start a command and wait for it: a library may while it is imported, and so may `platform`."""
    if running.thread is None or running.thread.uninterrupted:
        return True
    callers = traceback.walk_stack(inspect.currentframe())
    return any(frame.f_globals.get("__name__") in _ASK_THE_SYSTEM for frame, _ in callers)


def load_compiled() -> None:
    """Import modules with compiled parts if they are installed, so that `refuse` and `pinned` find them."""
    for name in (*_LIBRARIES, *_COMPILED):
        with contextlib.suppress(ImportError):
            importlib.import_module(name)


def refuse(project: Path) -> dict[int, Any]:
    """Let the run fail when a program uses subprocesses, TLS or a compiled module. Nothing undoes this.

    Return the substitutes for values that modules may have imported, by the `identity` of the originals.
    """
    _project[0] = project
    if confluent := sys.modules.get(_CONFLUENT):
        confluent.install(stop)

    def guard(owner: Any, name: str, what: str) -> None:
        real = getattr(owner, name)
        put(owner, name, lambda *args, **options: real(*args, **options) if may_use_real_system() else stop(what))

    guard(subprocess.Popen, "__init__", "a subprocess")
    guard(os, "pipe", "a pipe or a subprocess")
    for name in _NEW_PROCESSES:
        guard(os, name, "a subprocess")
    for name in ("subprocess_exec", "subprocess_shell"):
        put(SimLoop, name, _refusal("a subprocess"))  # asyncio's error has no text
    for name in (
        "add_reader",
        "add_writer",
        "sock_recv",
        "sock_recv_into",
        "sock_sendall",
        "sock_accept",
        "create_datagram_endpoint",
        "create_unix_connection",
        "create_unix_server",
    ):
        put(SimLoop, name, _refusal(f"loop.{name} in an `async def` program"))
    put(SimLoop, "start_tls", _refusal("TLS"))  # asyncio gives the encryption to the loop
    for name in ("wrap_bio", "wrap_socket"):
        put(ssl.SSLContext, name, _refusal("TLS"))
    try_acquire = _multiprocessing.SemLock.acquire

    def acquire(self: Any, block: bool = True, timeout: float | None = None) -> bool:  # noqa: ARG001, FBT001, FBT002  # Python's signature
        return bool(try_acquire(self, False) or (block and stop("a wait of multiprocessing")))  # noqa: FBT003  # same

    for name in ("acquire", "__enter__"):
        put(_multiprocessing.SemLock, name, acquire)
    substitutes = {identity(value): _substitute(name, value, stop) for name, value in _found()}
    for name in {*_REFUSED_WHEN_IMPORTED, _UVICORN, _BYTEWAX} & sys.modules.keys():
        substitutes |= refuse_library(name)
    return substitutes


def refuse_library(name: str) -> dict[int, Any]:
    """Refuse the use of a module that is loaded, if it cannot be simulated. Return the substitutes for its functions."""
    if name == _UVICORN:
        names = vars(sys.modules[name])
        loops = names.get("LOOP_FACTORIES") or names.get("LOOP_SETUPS") or {}  # the second is older
        loops["auto"] = loops.get("asyncio")
    if name == _BYTEWAX:
        return _limit_bytewax(sys.modules[name])
    substitutes = {}
    for dotted in _REFUSED_WHEN_IMPORTED.get(name, ()):
        *path, last = dotted.split(".")
        with contextlib.suppress(AttributeError):  # another version
            owner = reduce(getattr, path, sys.modules[name])
            refusal = _refusal(f"{name}.{dotted}")
            if not path:
                substitutes[identity(getattr(owner, last))] = refusal
                _replaced.append(getattr(owner, last))
            put(owner, last, refusal)
    return substitutes


def _limit_bytewax(engine: Any) -> dict[int, Any]:
    """Refuse what needs threads or sockets of Rust. Return the substitutes, as `refuse_library` does."""
    threads = "Bytewax with several workers, which are native threads,"

    def with_one_worker(real: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
        if (options.get("workers_per_process") or 1) > 1 or options.get("addresses"):
            stop(threads)
        if "BYTEWAX_DATAFLOW_API_ENABLED" in os.environ:
            stop("the web server of Bytewax, which has native threads,")
        if loop := running_loop():
            loop.process.report("warning", "Bytewax times its work by the real clock, so a plan may not repeat a run")
        return real(*arguments, **options)

    substitutes = {}
    for name in ("run_main", "cli_main", "cluster_main"):
        real = getattr(engine, name)
        if inspect.isbuiltin(real):
            _replaced.append(real)
            substitutes[identity(real)] = (
                _refusal(threads) if name == "cluster_main" else partial(with_one_worker, real)
            )
            put(engine, name, substitutes[identity(real)])
    return substitutes


def _refusal(what: str) -> Callable[..., NoReturn]:
    return lambda *_, **__: stop(what)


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
