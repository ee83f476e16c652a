"""Ends a child process when this process ends, even after a kill -9, and on each system.

Only this process has the write end of a pipe, so the system closes the pipe when it ends. For each child, a shell waits for that and sends
the signal. The child cannot watch the pipe itself, because it may be paused, or be another program such as Redis.

The shell starts first, and then gets the id of the child. Otherwise a kill between the two starts would leave the child behind.
"""

from __future__ import annotations

import os
import signal
import subprocess
import threading
from typing import Final, Self

_SCRIPT: Final = """
read -r child <&1 || exit
read -r _
for name in "$1" CONT; do kill -s "$name" -- "-$child" || kill -s "$name" "$child"; done
"""
_pipe: list[int] = []
_lock = threading.Lock()


class Watchdog:
    """Sends a signal to a child when this process ends. If the child leads a process group, the whole group gets it.

    Start the child in a `with` block of the watchdog, and let it call `register_child` before anything else. If it cannot, call
    `register` at once; a kill before that leaves the child behind.
    """

    def __init__(self, number: signal.Signals) -> None:
        with _lock:
            if not _pipe:
                _pipe.extend(os.pipe())
        self._id_reading, self._id_writing = os.pipe()
        self._shell = subprocess.Popen(  # noqa: S603  # a fixed script
            ["/bin/sh", "-c", _SCRIPT, "watchdog", number.name.removeprefix("SIG")],
            stdin=_pipe[0],
            stdout=self._id_reading,  # a shell cannot name a descriptor above 9
            stderr=subprocess.DEVNULL,
            env={},
            start_new_session=True,
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: object, *_: object) -> None:
        self._close_id_pipe()
        if error_type is not None:
            self.cancel()

    def register(self, pid: int) -> None:
        """Tell the shell the id of the child."""
        os.write(self._id_writing, b"%d\n" % pid)

    def register_child(self) -> None:
        """Call this in the child."""
        self.register(os.getpid())
        self._close_id_pipe()

    def _close_id_pipe(self) -> None:
        os.close(self._id_reading)
        os.close(self._id_writing)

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
