"""Forks brokers from a warm process, the template, because most of them spend more time on imports than on their test.

A fork gets the arguments, the environment, the folder, the limits and the streams of its command. It has imported more
modules than a fresh broker, shares memory with the template, and exits without freeing its modules. So the guides, and
tests of start-up, signals, imports and memory, use `tautolog.local.served.Served`, which starts fresh processes.

Only Linux has a template, because the libraries of macOS can crash in a fork.
"""

import atexit
import json
import os
import resource
import select
import socket
import subprocess
import sys
import threading
from functools import cache
from pathlib import Path

from tautolog.local import served
from tautolog.local.process import start_fresh
from tautolog.local.python import TAUTOLOG

LIMITS = {getattr(resource, name) for name in dir(resource) if name.startswith("RLIMIT_")}
READ_AT_START = ("PYTHON", "LC_", "LANG", "LD_", "MALLOC_", "GLIBC_", "TZ", "COVERAGE_")
"""A process reads the variables with these prefixes only once, so a fork cannot have other values than the template."""
FIRST_VARIABLES = dict(os.environ)
_lock = threading.Lock()


class Served(served.Served):
    """Brokers that are forks of the template, where that is possible."""

    def __init__(self, *arguments, starter=None, **options):
        super().__init__(*arguments, starter=starter or start_warm, **options)


def start_warm(command, log, *, piped, variables, folder):
    """A `Starter` that forks a command of `tautolog`. It starts a fresh process if a fork would differ from that."""
    is_tautolog = tuple(command[: len(TAUTOLOG)]) == TAUTOLOG
    if sys.platform != "linux" or not is_tautolog or _read_at_start(variables) != _read_at_start(FIRST_VARIABLES):
        return start_fresh(command, log, piped=piped, variables=variables, folder=folder)
    request = {
        "arguments": list(map(os.fspath, command[len(TAUTOLOG) :])),
        "variables": dict(variables),
        "folder": str(Path(folder or ".").absolute()),
        "limits": [(limit, resource.getrlimit(limit)) for limit in LIMITS],
    }
    return Forked(request, log, piped=piped)


def _read_at_start(variables):
    return {name: value for name, value in variables.items() if name.startswith(READ_AT_START)}


class Forked:
    """A child of the template. Through a socket, it sends its process id, and the template sends its exit code."""

    def __init__(self, request, log, *, piped):
        reading, writing = os.pipe() if piped else (None, os.dup(log.fileno()))
        self._control, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs, _lock:
            socket.send_fds(_template(), [json.dumps(request).encode()], [theirs.fileno(), writing, log.fileno()])
        os.close(writing)
        self.stdout = os.fdopen(reading, encoding="utf-8") if piped else None
        self._code = None
        self.pid = self._receive()

    def poll(self):
        with _lock:
            if self._code is None and _is_readable(self._control):
                with self._control:
                    self._code = self._receive()
        return self._code

    def _receive(self):
        message = self._control.recv(100)
        assert message, "the template of the brokers has ended"
        return int(message)


def _is_readable(connection):
    """`select.select` refuses descriptors above 1023."""
    poll = select.poll()
    poll.register(connection, select.POLLIN)
    return bool(poll.poll(0))


@cache
def _template():
    """Start the template, and return the socket for requests. The template ends when that is closed."""
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with theirs:
        command = [sys.executable, "-P", str(Path(__file__).with_name("template.py"))]
        process = subprocess.Popen(
            command, stdin=theirs, stdout=subprocess.DEVNULL, env=FIRST_VARIABLES, start_new_session=True
        )

    @atexit.register
    def stop():
        ours.close()
        process.kill()
        process.wait()

    return ours
