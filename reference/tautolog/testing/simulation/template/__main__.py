"""The program of the template. Its arguments: the session's process id, a socket's descriptor, and modules to import.

For each test, the session sends three descriptors through that socket: a control connection, the report connection of
`inner`, and a file for the output. Only the fork reads the request from the control connection, so the memory of the
template does not depend on earlier tests.
"""

from __future__ import annotations

import atexit
import gc
import importlib
import os
import runpy
import select
import signal
import socket
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Final, NoReturn

from tautolog.common.importing import without_collections
from tautolog.testing.simulation.template import preloaded

CHECK_SECONDS: Final = 0.5
"""How often the template checks that the session is alive. A fork of the session may keep its socket open."""
MONITORING_TOOLS: Final = 6
"""The number of tool ids in `sys.monitoring`."""


def main() -> NoReturn:
    """Import the simulator, and serve the session until it ends."""
    session_pid, descriptor = map(int, sys.argv[1:3])
    # Ctrl-C reaches the whole process group, but the session needs the template to wait for the interrupted test.
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT, signal.SIGCHLD})
    if _is_traced():
        sys.exit("a debugger or a coverage tool starts with each Python process")
    atexit.register(preloaded.keep_at_exit)  # before the imports, so that it runs after their handlers
    _import_modules(sys.argv[3:])
    if _has_lasting_thread():
        sys.exit("a thread starts with each Python process or with a preloaded module, and a fork would not have it")
    with socket.socket(fileno=descriptor) as session:
        control, report, output = _serve(session, session_pid)
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)
    _run_pytest(control, report, output)


def _is_traced() -> bool:
    """Such a tool expects to see the start and the end of each process."""
    monitoring = getattr(sys, "monitoring", None)  # since Python 3.12
    if monitoring is not None and any(map(monitoring.get_tool, range(MONITORING_TOOLS))):
        return True
    return sys.gettrace() is not None or sys.getprofile() is not None


def _has_lasting_thread() -> bool:
    """A library that is prepared for forks ends its threads before the first one, as the OpenBLAS of numpy does."""
    if _count_threads() == 1:
        return False
    if (pid := os.fork()) == 0:
        os._exit(0)
    os.waitpid(pid, 0)
    if _count_threads() > 1:
        time.sleep(CHECK_SECONDS)  # Linux lists a thread for a moment after its end
    return _count_threads() > 1


def _count_threads() -> int:
    return len(list(Path("/proc/self/task").iterdir()))


def _import_modules(of_project: Sequence[str]) -> None:
    with without_collections():
        for name in ("decorator", "fresh", "late_reads"):
            importlib.import_module(f"tautolog.testing.simulation.{name}")
        for name in of_project:
            importlib.import_module(name)
        _do_common_work()
        preloaded.record()
    gc.freeze()  # a collection in a fork would copy each page of the template


def _do_common_work() -> None:
    """Do once what the process of each test would do in the same way."""
    from tautolog.testing.simulation import exploring, patches  # noqa: PLC0415  # `main` decides when to import

    exploring.load_broker()
    patches.list_patchers()


def _serve(session: socket.socket, session_pid: int) -> list[int]:
    """Fork for each request. Only a fork returns, with its descriptors."""
    while os.getppid() == session_pid:
        if not select.select([session], [], [], CHECK_SECONDS)[0]:
            continue
        _, descriptors, _, _ = socket.recv_fds(session, 1, 3)
        if not descriptors:
            break
        pid = os.fork()
        if pid == 0:
            return descriptors
        control, report, output = descriptors
        os.close(report)
        os.close(output)
        with Connection(control) as connection, suppress(ConnectionError):
            connection.send({"returncode": _wait(pid, session_pid)})
    os._exit(0)  # the exit handlers belong to the forks


def _wait(pid: int, session_pid: int) -> int:
    """Return the exit code of a fork. If the session ends first, interrupt the fork, which then cleans up."""
    while os.getppid() == session_pid:
        signal.sigtimedwait({signal.SIGCHLD}, CHECK_SECONDS)
        has_ended, status = os.waitpid(pid, os.WNOHANG)
        if has_ended:
            return os.waitstatus_to_exitcode(status)
    os.kill(pid, signal.SIGINT)
    os._exit(0)


def _run_pytest(control: int, report: int, output: int) -> NoReturn:
    """In a fork: become `python -m pytest`."""
    os.dup2(output, 1)
    os.dup2(output, 2)
    os.close(output)
    # It stays open until the end, so that the session sees that end even if the template is killed.
    os.set_inheritable(control, False)  # noqa: FBT003  # Python's signature
    with Connection(os.dup(control)) as connection:
        connection.send({"pid": os.getpid()})
        arguments, variables = connection.recv()
    os.environ.update(variables)
    sys.argv[1:] = [f"--sim-report={report}", *arguments]
    sys.orig_argv[1:] = ["-m", "pytest", *sys.argv[1:]]
    importlib.invalidate_caches()  # earlier tests may have written modules
    runpy.run_module("pytest", run_name="__main__", alter_sys=True)
    sys.exit()


if __name__ == "__main__":
    main()
