"""The session's side of the template: starts it, asks it for forks, and ends it before other code can see it."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from collections.abc import Generator, Sequence
from contextlib import suppress
from multiprocessing.connection import Connection, Pipe
from pathlib import Path
from typing import Any, Final

import pytest

from tautolog.testing.simulation import interpreter, sim_hooks, wide_fixtures

NAME: Final = "tautolog-template"
_PROGRAM: Final = "tautolog.testing.simulation.template"
_CURRENT_TEST: Final = "PYTEST_CURRENT_TEST"
"""pytest changes this variable for each test, so a fork gets it with its request."""
_PROC: Final = Path("/proc/thread-self")
_INHERITED: Final = (b"Umask", b"Uid", b"Gid", b"Groups", b"NSpgid", b"SigBlk", b"SigIgn", b"Cap", b"Seccomp", b"Cpus_")
"""The lines of Linux's status of a process that a new process inherits."""
_HOOKS_AFTER_TEST: Final = (
    "pytest_runtest_call",
    "pytest_runtest_teardown",
    "pytest_runtest_logfinish",
    "pytest_runtest_protocol",
)
"""The hooks in which a project can check what a test has left behind."""


def is_supported() -> bool:
    """Whether this system can have a template."""
    return sys.platform == "linux" and _PROC.exists()


def hook_after(test: pytest.Item) -> str | None:
    """The name of a hook of a `conftest.py` that would see the template after this test."""
    for name in _HOOKS_AFTER_TEST:
        if any(hook.plugin_name.endswith("conftest.py") for hook in getattr(test.ihook, name).get_hookimpls()):
            return name
    return None


def _inherited_state() -> object:
    """What a process that starts now inherits, besides the environment."""
    status = [line for line in (_PROC / "status").read_bytes().splitlines() if line.startswith(_INHERITED)]
    return status, (_PROC / "limits").read_bytes(), os.getpriority(os.PRIO_PROCESS, 0), sys.executable


class Fork:
    """The process of one test. It has the members of `subprocess.Popen` that `fresh` needs."""

    def __init__(self, control: Connection, template: subprocess.Popen[bytes]) -> None:
        self._control = control
        self._template = template
        self._pid: int | None = None
        self.returncode: int | None = None
        """It stays None if the template has ended before the fork."""

    def wait(self, timeout: float | None = None) -> None:
        """Wait for the end of the process."""
        while not self._control.closed:
            if not self._control.poll(timeout):
                raise subprocess.TimeoutExpired(_PROGRAM, timeout or 0)
            self._receive()

    def send_signal(self, number: int) -> None:
        """Send a signal, unless the process has ended. If it has not begun, end the template, which may hang."""
        while not self._control.closed and (self._pid is None or self._control.poll()):
            if not self._control.poll():
                self._template.kill()
                self._template.wait()
            self._receive()
        if not self._control.closed and self._pid is not None:
            with suppress(ProcessLookupError):
                os.kill(self._pid, number)

    def _receive(self) -> None:
        """The fork sends its process id, and the template sends the exit code."""
        try:
            message = self._control.recv()
        except (EOFError, ConnectionError):
            message = {"returncode": None}
        if "pid" in message:
            self._pid = message["pid"]
        else:
            self.returncode = message["returncode"]
            self._control.close()


class Template:
    """A plugin that owns the template of a session. `folder` is the working directory of the tests.

    The template imports `modules` after the simulator.
    """

    def __init__(self, folder: Path, modules: Sequence[str]) -> None:
        self._folder = folder
        self._modules = modules
        self._running: tuple[subprocess.Popen[bytes], socket.socket] | None = None
        self._started_with: object = None
        self.refusal: str | None = None
        """Why the template cannot serve this session. None while it can."""

    def fork(self, arguments: Sequence[str], *, report: int, output: int) -> Fork:
        """Ask for a process that runs pytest. If none can start, `report` is closed without a message."""
        variables = interpreter.environment()
        of_test = {_CURRENT_TEST: variables.pop(_CURRENT_TEST)} if _CURRENT_TEST in variables else {}
        state = variables, _inherited_state(), self._folder.stat().st_ino
        if self._running is None or self._running[0].poll() is not None or state != self._started_with:
            self.stop()
            self._running = self._start(variables, output)
            self._started_with = state
        process, requests = self._running
        ours, theirs = Pipe()
        with suppress(ConnectionError):  # the template has ended
            with theirs:
                socket.send_fds(requests, [b"."], [theirs.fileno(), report, output])
            ours.send((arguments, of_test))
        return Fork(ours, process)

    def _start(self, variables: dict[str, str], output: int) -> tuple[subprocess.Popen[bytes], socket.socket]:
        ours, theirs = socket.socketpair()
        with theirs:
            arguments = ["-m", _PROGRAM, str(os.getpid()), str(theirs.fileno()), *self._modules]
            process = interpreter.start(arguments, self._folder, variables, descriptor=theirs.fileno(), output=output)
        return process, ours

    def stop(self) -> None:
        """End the process. It has nothing to save."""
        if self._running is not None:
            process, requests = self._running
            self._running = None
            requests.close()
            process.kill()
            process.wait()

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_runtest_teardown(self, nextitem: pytest.Item | None) -> Generator[None, Any, None]:
        """Stay only if the session runs no test and no teardown of a fixture before the next fork."""
        if nextitem is None or not _follows_directly(nextitem):
            self.stop()
        yield

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_sessionfinish(self) -> Generator[None, Any, None]:
        """After an interrupt, pytest tears the fixtures down in this hook."""
        self.stop()
        yield


def _follows_directly(test: pytest.Item) -> bool:
    """Whether the next test is forked, too, and no fixture ends before it."""
    if not sim_hooks.runs_elsewhere(test) or hook_after(test):
        return False
    fixtures = test.config.pluginmanager.get_plugin(wide_fixtures.NAME)
    return isinstance(fixtures, wide_fixtures.WideFixtures) and not fixtures.ends_before(test)
