"""Lets a server go on while nobody reads its standard error.

A write to a full pipe, a full socket or a terminal on hold blocks. On the event loop, it would stop all requests, the
elections and the handler of SIGTERM. So after `buffer`, `sys.stderr` puts its text into memory, and a thread writes it
in the same order. Lines are dropped only while the buffer is full, and a line at their place says how many.

A regular file has no reader to wait for. It is written directly, so that it has the last line even after a kill -9.

A normal exit waits for the buffer. Call `drain` before `os._exit`.
"""

from __future__ import annotations

import atexit
import io
import os
import select
import stat
import sys
import threading
import time  # noqa: TID251  # only real servers use this module
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, TextIO

MAX_LOG_BYTES: Final = 1 << 20
MAX_BYTES: Final = MAX_LOG_BYTES + (64 << 10)
"""The log leaves room for the other output, such as the line that says that a broker is ready, or why it has ended."""
EXIT_WAIT_S: Final = 2.0
FORK_WAIT_S: Final = 0.1
LINGER_S: Final = 0.005
"""The thread waits this long for more lines, so that a burst needs only one thread."""
ATOMIC_BYTES: Final = getattr(select, "PIPE_BUF", 512)
"""A write of this size is not mixed with those of other processes, such as the other nodes of `--brokers`."""


def describe_drops(lines: int, audit_lines: int) -> str:
    """The message about dropped lines. The two numbers have no line in common."""
    return f"standard error was not read in time; dropped lines: {lines}, dropped audit lines: {audit_lines}"


class Buffer:
    """The lines that wait for one file descriptor. Its thread ends when it has no work, so the process can fork."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self.describe_drops: Callable[[int, int], str] = describe_drops
        """The log replaces this function, so that the line has the format of the others."""
        self.reset()

    def reset(self) -> None:
        """Forget all lines and the thread. In a fork, they belong to the parent."""
        self._lock = threading.RLock()  # a signal handler or a finalizer may log, too
        self._lines: deque[bytes] = deque()
        self._size = 0
        self._dropped = 0
        self._dropped_audit = 0
        self._thread: threading.Thread | None = None

    def add(self, text: bytes, max_bytes: int, *, is_audit: bool = False) -> None:
        """Keep the text if less than `max_bytes` wait, and count its lines otherwise. This never blocks."""
        with self._lock:
            if self._size < max_bytes:
                self._append(text)
            elif is_audit:
                self._dropped_audit += text.count(b"\n")
            else:
                self._dropped += text.count(b"\n")
            self._start_thread()

    def drain(self, seconds: float) -> None:
        """Wait until all lines are written, but at most for this time."""
        with self._lock:
            self._start_thread()
            thread = self._thread
        if thread is not None:
            thread.join(seconds)

    def _append(self, text: bytes) -> None:
        self._lines.append(text)
        self._size += len(text)

    def _start_thread(self) -> None:
        # During the finalization, Python 3.11 would wait for ever for the start of a thread.
        if self._thread is None and self._lines and not sys.is_finalizing():
            self._thread = threading.Thread(target=self._write_all, name="standard error", daemon=True)
            try:
                self._thread.start()
            except RuntimeError:  # the process has too many threads, so the next line tries again
                self._thread = None

    def _write_all(self) -> None:
        while chunk := self._take():
            self._write(chunk)
            if not self._lines:
                time.sleep(LINGER_S)

    def _take(self) -> bytes:
        """Return the next whole lines. If there are none, the thread must end."""
        with self._lock:
            chunk = b""
            while self._lines and (not chunk or len(chunk) + len(self._lines[0]) <= ATOMIC_BYTES):
                chunk += self._lines.popleft()
            self._size -= len(chunk)
            if (self._dropped or self._dropped_audit) and self._size < MAX_LOG_BYTES:
                self._append(f"{self.describe_drops(self._dropped, self._dropped_audit)}\n".encode())
                self._dropped = self._dropped_audit = 0
            if not chunk:
                self._thread = None
            return chunk

    def _write(self, chunk: bytes) -> None:
        while chunk:
            try:
                chunk = chunk[os.write(self._descriptor, chunk) :]
            except BlockingIOError:  # another process that shares the pipe has made it non-blocking, as Node.js does
                time.sleep(LINGER_S)
            except OSError:  # the reader has ended, so nobody can be told
                return


class _Stream(io.RawIOBase):
    """Replaces the file of a standard stream."""

    def __init__(self, lines: Buffer, descriptor: int) -> None:
        self._lines = lines
        self._descriptor = descriptor

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        return self._descriptor

    def isatty(self) -> bool:
        return os.isatty(self._descriptor)

    def write(self, data: Any) -> int:
        if data:
            self._lines.add(bytes(data), MAX_BYTES)
        return len(data)


_buffer: Buffer | None = None


def buffer() -> Buffer | None:
    """Put a buffer behind `sys.stderr`, unless it has one. Return the buffer, or None if the stream needs none.

    Standard output shares the buffer if it is the same pipe, as after `2>&1`.
    """
    global _buffer  # noqa: PLW0603  # a process has one standard error
    try:
        descriptor = sys.stderr.fileno()
        if stat.S_ISREG(os.fstat(descriptor).st_mode):
            return None
    except (AttributeError, OSError, ValueError):  # the stream is closed, or is no file
        return None
    if _buffer is None:
        _buffer = Buffer(descriptor)
        atexit.register(drain)
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(before=lambda: drain(FORK_WAIT_S), after_in_child=_buffer.reset)
        with suppress(AttributeError, OSError, ValueError):  # as above
            if os.path.sameopenfile(sys.stdout.fileno(), descriptor):
                sys.stdout = _buffered(sys.stdout, _buffer)
        sys.stderr = _buffered(sys.stderr, _buffer)
    return _buffer


def drain(seconds: float = EXIT_WAIT_S) -> None:
    """Wait until the buffer is written, but at most for this time."""
    if _buffer is not None:
        _buffer.drain(seconds)


def _buffered(stream: TextIO, lines: Buffer) -> TextIO:
    stream.flush()
    raw: Any = _Stream(lines, stream.fileno())
    return io.TextIOWrapper(raw, stream.encoding, "backslashreplace", line_buffering=True)
