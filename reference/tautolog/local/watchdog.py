"""Ends a child process when this process ends, even after a kill -9, and on each system.

Only this process has the write end of a pipe, so the system closes the pipe when it ends. For each child, a shell waits for that and sends
the signal. The child cannot watch the pipe itself, because it may be paused, or be another program such as Redis.
"""

from __future__ import annotations

import os
import signal
import subprocess
import threading
from typing import Final

_SCRIPT: Final = 'read -r _; for name in "$1" CONT; do kill -s "$name" -- "-$2" || kill -s "$name" "$2"; done'
_pipe: list[int] = []
_lock = threading.Lock()


class Watchdog:
    """Sends a signal to a child when this process ends. If the child leads a process group, the whole group gets it."""

    def __init__(self, pid: int, number: signal.Signals) -> None:
        with _lock:
            if not _pipe:
                _pipe.extend(os.pipe())
        self._shell = subprocess.Popen(  # noqa: S603  # a fixed script
            ["/bin/sh", "-c", _SCRIPT, "watchdog", number.name.removeprefix("SIG"), str(pid)],
            stdin=_pipe[0],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            env={},
            start_new_session=True,
        )

    def cancel(self) -> None:
        """Call this when the child has ended, because another process may get its id."""
        self._shell.kill()
        self._shell.wait()


def _close_in_fork() -> None:
    """A fork would keep the pipe open after the end of its parent."""
    while _pipe:
        os.close(_pipe.pop())
    _lock.release()


if hasattr(os, "register_at_fork"):  # Windows has no forks
    os.register_at_fork(before=_lock.acquire, after_in_parent=_lock.release, after_in_child=_close_in_fork)
