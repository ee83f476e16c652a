"""The files of a simulated process are real files. A kill closes them: their buffers are lost, and their locks are free.

Opening a file for writing, flushing, renaming and removing it are effects, at which a kill may aim.
"""

from __future__ import annotations

import builtins
import fcntl
import io
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final
from weakref import WeakKeyDictionary

from tautolog.testing.simulation.runtime.folder import Folder
from tautolog.testing.simulation.runtime.stdlib.patching import put, redirect, replaces
from tautolog.testing.simulation.runtime.threads import Threads, effect, running, sleep
from tautolog.testing.simulation.runtime.unsupported import stop

RETRY_SECONDS: Final = 0.01
"""A thread that waits for the lock of a file tries it so often."""
_WRITING: Final = os.O_WRONLY | os.O_RDWR | os.O_CREAT
_CHANGED_PATH: Final = {
    "open": 0, "os.chdir": 0, "os.chmod": 0, "os.chown": 0, "os.link": 1, "os.mkdir": 0, "os.remove": 0, "os.rename": 1, "os.rmdir": 0,
    "os.symlink": 1, "os.truncate": 0, "os.utime": 0, "os.setxattr": 0, "os.removexattr": 0,
}  # fmt: skip
"""Python's audit events that can change a file, and the argument with its name. After `chdir`, each relative name could."""
_real_open: Final = [os.open]  # in a list, so that it is not replaced
_descriptors: Final[dict[int, tuple[OpenFiles, os.stat_result]]] = {}
"""The process that has opened each descriptor last, and its file."""


class OpenFiles:
    """The open files of one process."""

    def __init__(self, threads: Threads) -> None:
        self.written: WeakKeyDictionary[Any, None] = WeakKeyDictionary()
        """The file objects that can have bytes in a buffer."""
        threads.on_end.append(self._close)

    def add(self, descriptor: int) -> None:
        _descriptors[descriptor] = self, os.fstat(descriptor)

    def flush(self) -> None:
        """Write the buffers, as Python does at a normal exit."""
        for file in list(self.written):
            with suppress(OSError, ValueError):
                file.flush()

    def _close(self) -> None:
        """Point the descriptors to the null device. So their numbers stay in use, and a late flush writes nothing."""
        null = _real_open[0](os.devnull, os.O_RDWR)
        for descriptor, (owner, file) in list(_descriptors.items()):
            with suppress(OSError):  # the program has closed it
                if owner is self and descriptor != null and os.path.samestat(file, os.fstat(descriptor)):
                    os.dup2(null, descriptor)
        os.close(null)


def _files() -> OpenFiles | None:
    """The files of the calling process. A library that is being imported belongs to all processes, and so do its files."""
    thread = running.thread
    return None if thread is None or thread.uninterrupted else thread.threads.part(OpenFiles)


def _name(path: Any) -> str:
    return f"descriptor {path}" if isinstance(path, int) else os.path.basename(os.fsdecode(path))  # noqa: PTH119  # a string


def install(folder: Folder) -> None:
    """Replace the functions of `os` and `open`. Python's import uses the compiled ones, so its caches are no effects."""
    open_file = builtins.open

    def prepare(path: Any, options: dict[str, Any]) -> None:
        is_relative = any(value is not None for name, value in options.items() if name.endswith("dir_fd"))
        if not (isinstance(path, int) or is_relative or folder.prepare_change(path)):
            name = os.fsdecode(path)
            if not name.startswith("/dev/"):
                folder.written_elsewhere[name] = None
        if not is_relative:
            folder.note_use(path, changes=True)

    def status(real: Callable[..., Any], path: Any, **options: Any) -> Any:  # for `exists`
        path = folder.copy_of(path)
        if _files() is not None and options.get("dir_fd") is None:
            folder.note_use(path, changes=False)
        return real(path, **options)

    def opened(file: Any, mode: str = "r", *arguments: Any, **options: Any) -> Any:
        files = _files()
        if files is None:
            return open_file(file, mode, *arguments, **options)
        writes = not set(mode).isdisjoint("wax+")
        is_log = sys._getframe(1).f_globals.get("__name__", "").partition(".")[0] == "logging"  # noqa: SLF001  # the caller
        if is_log:  # its handler belongs to all processes, and a line of a log takes no time
            return open_file(file, mode, *arguments, **options)
        file = folder.copy_of(file, to_change=writes)
        folder.note_use(file, changes=False)
        if writes:
            prepare(file, {})
            effect(f"before {_name(file)} is opened for writing")
        result = open_file(file, mode, *arguments, **options)
        if not isinstance(file, int):
            files.add(result.fileno())
        if writes:
            files.written[result] = None
            effect(f"after {_name(file)} was opened for writing")
        return result

    put(builtins, "open", staticmethod(opened))  # callable, and no method in a class
    put(io, "open", builtins.open)

    @replaces(os, "open")
    def open_descriptor(path: Any, flags: int, mode: int = 0o777, **options: Any) -> int:
        files = _files()
        if files is not None and flags & _WRITING:
            prepare(path, options)
        elif files is not None and options.get("dir_fd") is None:
            folder.prepare_change(path)  # `shutil.rmtree` removes files through the descriptor of their folder
        descriptor = _real_open[0](path, flags, mode, **options)
        if files is not None:
            files.add(descriptor)
        return descriptor

    def changing(name: str, paths: int) -> None:
        real = getattr(os, name)

        @replaces(os, name)
        def change(*arguments: Any, **options: Any) -> Any:
            if _files() is None or not arguments:
                return real(*arguments, **options)
            arguments = (*(folder.copy_of(path, to_change=True) for path in arguments[:paths]), *arguments[paths:])
            for path in arguments[:paths]:
                prepare(path, options)
            effect(f"before os.{name} of {_name(arguments[0])}")
            result = real(*arguments, **options)
            effect(f"after os.{name} of {_name(arguments[0])}")
            return result

    for name in ("remove", "unlink", "mkdir", "rmdir", "truncate"):
        changing(name, 1)
    for name in ("rename", "replace", "link"):
        changing(name, 2)
    redirect(os.stat, status)
    _protect_project(folder)
    _install_writes()
    _install_locks()


def _protect_project(folder: Folder) -> None:
    """Let no call reach the project through a link. An audit hook sees each, however the program has got the function."""

    def audit(event: str, arguments: tuple[Any, ...]) -> None:
        if event in _CHANGED_PATH and running.thread is not None and (event != "open" or arguments[2] & _WRITING):
            if event in {"os.rename", "os.link"}:
                folder.prepare_move(arguments[0])
            if not isinstance(path := arguments[_CHANGED_PATH[event]], int):
                folder.prepare_change(path)
        elif event in {"os.listdir", "os.scandir"} and _files() is not None:
            folder.note_listing(arguments[0])

    def lstat(real: Callable[..., Any], path: Any, **options: Any) -> Any:  # for `resolve` and `rmtree`
        if running.thread is not None and options.get("dir_fd") is None:
            folder.prepare_change(path)
        return real(path, **options)

    def change_copy(real: Callable[..., Any], path: Any, *arguments: Any, **options: Any) -> Any:  # for `shutil.copy`
        return real(folder.copy_of(path), *arguments, **options)

    sys.addaudithook(audit)
    redirect(os.lstat, lstat)
    redirect(os.chmod, change_copy)
    redirect(os.utime, change_copy)


def _install_writes() -> None:
    def then_effect(kind: Any, name: str) -> None:
        real = getattr(kind, name)

        @replaces(kind, name)
        def write(self: Any, *arguments: Any) -> Any:
            files = _files()
            if files is None or self not in files.written:
                return real(self, *arguments)
            result = real(self, *arguments)
            effect(f"after a write to {_name(self.name)}")
            return result

    for kind in (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom):
        then_effect(kind, "flush")  # `close` calls it, too
    then_effect(io.FileIO, "write")
    write_descriptor = os.write

    @replaces(os)
    def write(descriptor: int, data: Any) -> int:
        written = write_descriptor(descriptor, data)
        if descriptor in _descriptors:
            effect(f"after a write to {_name(descriptor)}")
        return written


def _install_locks() -> None:
    real_flock = fcntl.flock

    @replaces(fcntl)
    def flock(file: Any, operation: int) -> None:
        while not _tried(lambda: real_flock(file, operation | fcntl.LOCK_NB), raises=bool(operation & fcntl.LOCK_NB)):
            sleep(RETRY_SECONDS)

    @replaces(fcntl)
    def lockf(file: Any, operation: int, length: int = 0, start: int = 0, whence: int = 0) -> None:
        """The kernel's `lockf` would not keep the hosts apart, because they are one real process."""
        if length or start or whence:
            stop("a lock on a part of a file")
        flock(file, operation)


def _tried(action: Callable[[], None], *, raises: bool) -> bool:
    try:
        action()
    except BlockingIOError:
        if raises:
            raise
        return False
    return True
