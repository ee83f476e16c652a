"""Makes the standard streams wait, also if they are non-blocking.

Node, asyncio and ssh set that flag on a pipe or a terminal, at any time, and it then applies to each process that
shares it. Python takes a pause in such an input for its end, and fails or loses text if such an output is full. The
flag stays as it is, because the program that has set it relies on it.
"""

from __future__ import annotations

import io
import os
import select
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

CHECK_SECONDS: Final = 0.2
"""The time between two calls of the condition of `input_until`."""


def install() -> None:
    """Replace the standard streams of this process. Call this before they are used."""
    if os.name != "posix":  # Windows has no such flag, and cannot `select` a pipe
        return
    for name in ("stdin", "stdout", "stderr"):
        old = getattr(sys, name)
        if old is not getattr(sys, f"__{name}__") or not isinstance(old, io.TextIOWrapper):
            continue
        buffer: Any
        if name == "stdin":
            raw = _WaitingInput(io.FileIO(old.fileno(), closefd=False), old.name)
            buffer = io.BufferedReader(raw)
        else:
            old.flush()
            buffer = _WaitingOutput(old.fileno(), old.name, is_buffered=not old.write_through)
        new = io.TextIOWrapper(buffer, old.encoding, old.errors, "\n", old.line_buffering, old.write_through)
        new.mode = old.mode  # type: ignore[misc]  # `open` sets it in the same way
        setattr(sys, name, new)
        setattr(sys, f"__{name}__", new)


@contextmanager
def input_until(is_over: Callable[[], bool]) -> Iterator[None]:
    """In this block, standard input ends as soon as the condition holds, also within a line and while it is quiet."""
    raw = getattr(sys.stdin.buffer, "raw", None)
    if not isinstance(raw, _WaitingInput):
        yield
        return
    raw.is_over = is_over
    try:
        yield
    finally:
        raw.is_over = None


class _WaitingInput(io.RawIOBase):
    def __init__(self, file: io.FileIO, name: str) -> None:
        self.name = name
        self.mode = file.mode
        self.is_over: Callable[[], bool] | None = None
        self._file = file

    def readable(self) -> bool:
        return True

    def fileno(self) -> int:
        return self._file.fileno()

    def isatty(self) -> bool:
        return self._file.isatty()

    def seekable(self) -> bool:
        return self._file.seekable()

    def seek(self, offset: int, whence: int = os.SEEK_SET, /) -> int:
        return self._file.seek(offset, whence)

    def readinto(self, buffer: Any, /) -> int:
        while self.is_over is None or not self.is_over():
            is_ready, _, _ = select.select([self._file], [], [], None if self.is_over is None else CHECK_SECONDS)
            if is_ready and (size := self._file.readinto(buffer)) is not None:
                return size
        return 0


class _WaitingOutput(io.BufferedWriter):
    """Waits above the buffer. Below it, Ctrl-C could hide a write, and the buffer would repeat it at exit."""

    def __init__(self, descriptor: int, name: str, *, is_buffered: bool) -> None:
        file = io.FileIO(descriptor, "w", closefd=False)
        file.name = name
        super().__init__(file)
        self._is_buffered = is_buffered

    def write(self, data: Any, /) -> int:
        rest, taken = data, 0
        while True:
            try:
                taken += super().write(rest)
                break
            except BlockingIOError as error:
                taken += error.characters_written
                rest = memoryview(data).cast("B")[taken:]
            select.select([], [self], [])
        if not self._is_buffered:
            self.flush()
        return taken

    def flush(self) -> None:
        while True:
            try:
                return super().flush()
            except BlockingIOError:
                select.select([], [self], [])
