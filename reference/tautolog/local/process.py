"""The process of a server: start it, wait until it is ready, send it signals, and end it.

A `ChildProcess` runs a command. A `Fork` runs a function; it starts twice as fast, because it need not import Python's modules again.

Each process leads a session of its own. So Ctrl-C reaches only its owner, which stops it in order, and a signal also reaches a server
that a script has started. An owner that is killed stops nothing, so a `Watchdog` sends the process a signal in that case.
"""

from __future__ import annotations

import math
import os
import re
import select
import signal
import subprocess
import sys
import time
import traceback
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext, suppress
from pathlib import Path
from typing import IO, Final, NoReturn, Protocol

from tautolog.common import standard_error
from tautolog.local.watchdog import Watchdog

READY: Final = "tautolog: ready on "
"""The begin of the line that a broker prints when it is ready. Its addresses follow."""
START_S: Final = 120.0
STOP_S: Final = 60.0
"""How long a server may take to start, and to stop. Both are long, because they matter only when something is broken."""
POLL_S: Final = 0.005
LOG_LINES: Final = 5
"""How many lines of its log explain why a program did not start."""


class StartError(OSError):
    """A server did not start. The message has the reason."""


def ready_on(line: str) -> str | None:
    """Return the addresses in the line of a broker that is ready, or None for any other line.

    >>> ready_on("tautolog: ready on a:1,b:2 (data in /data)"), ready_on("")
    ('a:1,b:2', None)
    """
    return line.removeprefix(READY).split()[0] if line.startswith(READY) else None


def resident_mb(pid: int) -> float:
    """Return the resident memory of a process in MB. It needs Linux."""
    found = re.search(r"VmRSS:\s+(\d+)", Path(f"/proc/{pid}/status").read_text(encoding="utf-8"))
    return int(found[1]) / 1024 if found else 0.0


def until(condition: Callable[[], object], seconds: float) -> bool:
    """Wait until `condition()` holds, but not longer than `seconds`. Return whether it holds."""
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(POLL_S)
    return True


class Process(ABC):
    """A child of this process. `output` is its standard output, if that is a pipe."""

    def __init__(self, pid: int, output: IO[str] | None, watchdog: Watchdog | None) -> None:
        self._watchdog = watchdog
        self.pid = pid
        self.output = output
        self.code: int | None = None
        """The exit code once `ended` has seen it. After a signal, it is the negative number of the signal."""

    @abstractmethod
    def _reap(self) -> int | None:
        """Return the exit code, or None while the process runs."""

    def ended(self) -> bool:
        if self.code is None:
            self.code = self._reap()
            if self.code is not None and self._watchdog is not None:
                self._watchdog.cancel()
        return self.code is not None

    def send(self, number: signal.Signals) -> None:
        """Send a signal to the process and its children. After its end, its id may belong to another process, so nothing is sent."""
        if self.code is None:
            with suppress(ProcessLookupError, PermissionError):  # macOS refuses a signal for a group of zombies
                try:
                    os.killpg(self.pid, number)
                except ProcessLookupError:  # a new fork has no session yet
                    os.kill(self.pid, number)

    def wait(self, seconds: float = STOP_S) -> int:
        """Wait for the end, and return the exit code. After `seconds`, the process is killed."""
        if not until(self.ended, seconds):
            self.send(signal.SIGKILL)
            until(self.ended, math.inf)
        if self.output is not None:
            self.output.close()
        assert self.code is not None
        return self.code

    def ask_to_end(self, number: signal.Signals = signal.SIGTERM) -> None:
        """Send a signal that ends the process, also if it is paused."""
        self.send(number)
        self.send(signal.SIGCONT)

    def end(self, number: signal.Signals = signal.SIGTERM, seconds: float = STOP_S) -> int:
        """End the process with this signal, or with SIGKILL after `seconds`. Return the exit code."""
        running = self.code is None
        self.ask_to_end(number)
        code = self.wait(seconds)
        if running:  # the server of a script can outlast it
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(self.pid, signal.SIGKILL)
        return code


class Started(Protocol):
    """The members of `subprocess.Popen` that a `ChildProcess` needs."""

    pid: int
    stdout: IO[str] | None

    def poll(self) -> int | None:
        """Return the exit code, or None while the process runs."""


class Starter(Protocol):
    """Starts a command in a session of its own, and without input. With `piped`, its standard output is a pipe."""

    def __call__(
        self, command: Sequence[str], log: IO[bytes], *, piped: bool, variables: Mapping[str, str], folder: Path | None
    ) -> Started: ...


def start_fresh(
    command: Sequence[str], log: IO[bytes], *, piped: bool, variables: Mapping[str, str], folder: Path | None
) -> Started:
    """The usual `Starter`: it runs the program from its beginning."""
    return subprocess.Popen(  # noqa: S603  # the commands come from this package
        command,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE if piped else log,
        stderr=log,
        text=True,
        cwd=folder,
        env=variables,
        start_new_session=True,
    )


class ChildProcess(Process):
    """A command. Its output is added to `log`; with `piped`, only its standard error. `name` begins the sentence of an error.

    It runs in `folder`, or else in the working directory. It gets SIGTERM when this process ends.
    """

    def __init__(
        self,
        name: str,
        command: Sequence[str],
        log: Path,
        *,
        piped: bool = False,
        environment: Mapping[str, str] | None = None,
        folder: Path | None = None,
        starter: Starter = start_fresh,
    ) -> None:
        self._name = name
        self._log = log
        log.parent.mkdir(parents=True, exist_ok=True)
        with log.open("ab") as file, Watchdog(signal.SIGTERM) as watchdog:
            self._log_begin = file.tell()
            self._began = time.monotonic()
            variables = {**os.environ, **(environment or {})}
            self._started = starter(command, file, piped=piped, variables=variables, folder=folder)
            # A `preexec_fn` would run the fork handlers of all libraries in a user's tests, which can deadlock beside threads.
            watchdog.register(self._started.pid)
        super().__init__(self._started.pid, self._started.stdout, watchdog)

    def _reap(self) -> int | None:
        return self._started.poll()

    def await_answer(self, answers: Callable[[], object], seconds: float = START_S) -> float:
        """Wait until `answers()` holds. Return the seconds since the start. Raises `StartError`; then the process has ended."""
        try:
            ready = until(lambda: self.ended() or answers(), seconds) and not self.ended()
        except BaseException:
            self.end()
            raise
        if not ready:
            self._give_up()
        return time.monotonic() - self._began

    def await_ready_line(self) -> str:
        """Wait for the line of a broker that is ready, and return its addresses. Raises `StartError` as `await_answer` does."""
        assert self.output is not None
        try:
            printed, _, _ = select.select([self.output], [], [], START_S)
        except BaseException:
            self.end()
            raise
        return ready_on(self.output.readline() if printed else "") or self._give_up()

    def _give_up(self) -> NoReturn:
        said = self._said()  # before the signal, because what a server says about its shutdown would hide the reason
        self.end()
        raise StartError(f"{self._name} did not start: {said or 'its log is empty'}")

    def _said(self) -> str:
        with self._log.open("rb") as log:
            log.seek(self._log_begin)
            return " ".join(log.read().decode(errors="replace").splitlines()[-LOG_LINES:]).strip()

    def pids(self) -> list[int]:
        """Return the ids of all processes in its session. It needs Linux."""
        found = []
        for entry in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if os.getsid(int(entry.name)) == self.pid:
                    found.append(int(entry.name))
        return found


class Fork(Process):
    """A copy of this process that runs `main`. When this process ends, it gets `orphan_signal`, or continues if that is None."""

    output: IO[str]

    def __init__(self, main: Callable[[], object], orphan_signal: signal.Signals | None) -> None:
        reading, writing = os.pipe()
        for stream in (sys.stdout, sys.stderr):
            stream.flush()  # or both processes would write what is buffered
        with nullcontext() if orphan_signal is None else Watchdog(orphan_signal) as watchdog:
            pid = os.fork()
            if pid == 0:
                try:
                    os.setsid()
                    if watchdog is not None:
                        watchdog.register_child()
                    os.dup2(writing, 1)
                    os.close(writing)
                    os.close(reading)
                    sys.stdout = os.fdopen(1, "w", encoding="utf-8", closefd=False)  # the old one may expect a file
                    os._exit(_exit_code(main))
                finally:
                    os._exit(1)  # a fork must never return into the code of its parent
        os.close(writing)
        super().__init__(pid, os.fdopen(reading, encoding="utf-8"), watchdog)

    def _reap(self) -> int | None:
        pid, status = os.waitpid(self.pid, os.WNOHANG)
        return os.waitstatus_to_exitcode(status) if pid else None


def _exit_code(main: Callable[[], object]) -> int:
    """Run `main` as Python runs a program."""
    try:
        main()
    except SystemExit as leaving:
        return leaving.code if isinstance(leaving.code, int) else int(leaving.code is not None)
    except BaseException:  # noqa: BLE001  # the process ends here in any case
        traceback.print_exc()
        return 1
    finally:
        for stream in (sys.stdout, sys.stderr):
            with suppress(OSError):
                stream.flush()
        standard_error.drain()
    return 0
