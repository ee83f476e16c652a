"""A program stops at the first byte of a request, although nobody has read it yet."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
from types import SimpleNamespace

import psutil
import pytest

from support.served import TIMEOUT_S, wait_for
from tautolog.local.programs.freezer import Freezer

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has F_SETSIG")


class Run:
    """A process that sends back each byte, and the proxy's end of its connection."""

    def __init__(self, process, connection):
        self.fault = None
        self.connections = {self}
        self.tree = SimpleNamespace(group=process.pid, thaw=lambda: os.killpg(process.pid, signal.SIGCONT))
        self.socket, self._process = connection, psutil.Process(process.pid)

    def get_extra_info(self, _name):
        return self.socket

    def echo(self):
        self.socket.sendall(b"x")
        assert self.socket.recv(1) == b"x"

    def is_stopped(self):
        return self._process.status() == psutil.STATUS_STOPPED


@pytest.fixture
def run():
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        process = subprocess.Popen(["cat"], stdin=client, stdout=client, start_new_session=True)
        with process, server.accept()[0] as connection:
            connection.settimeout(TIMEOUT_S)
            yield Run(process, connection)
            process.kill()


def test_each_request_stops_a_run_until_the_end(run):
    freezer = Freezer()
    freezer.watch(run)
    for release in (lambda: freezer.thaw(run), freezer.end):
        run.socket.sendall(b"x")
        wait_for(run.is_stopped)
        assert run.socket.recv(1) == b"x"
        release()
        wait_for(lambda: not run.is_stopped())
    run.echo()
    run.echo()


@pytest.mark.parametrize("is_paused", [False, True])
def test_run_that_a_fault_has_stopped_stays_so(run, is_paused):
    freezer = Freezer()
    freezer.watch(run)
    run.echo()
    wait_for(run.is_stopped)
    run.fault = "pause" if is_paused else None
    freezer.end(None if is_paused else run)
    assert run.is_stopped()
