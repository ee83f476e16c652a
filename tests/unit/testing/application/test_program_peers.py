"""Looking for the servers of a program must not get in its way."""

import socket
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import psutil

from tautolog.local.programs.connects import traced
from tautolog.local.programs.peers import Peers


def test_program_still_connects_after_a_report_has_failed():
    with socket.create_server(("127.0.0.1", 0)) as server:
        code = f"import _socket\nfor _ in range(2): _socket.socket().connect({server.getsockname()})"
        command = [sys.executable, "-S", "-c", code]
        done = traced(lambda: subprocess.run(command, timeout=10, check=False), Mock(side_effect=RuntimeError))
    assert done.returncode == 0


def test_program_starts_where_the_interfaces_are_hidden(monkeypatch):
    monkeypatch.setattr(psutil, "net_if_addrs", Mock(side_effect=PermissionError))
    assert Peers(may_trace=False).follow("shop", lambda: "started", list) == "started"


def test_socket_in_a_folder_named_dev_is_a_server(monkeypatch):
    monkeypatch.setattr(Path, "is_socket", lambda _: True)
    peers = Peers(may_trace=True)
    for path in ("/dev/log", "/home/dev/db.sock"):
        peers._note_connect("shop", list, path)
    assert peers.servers == ["/home/dev/db.sock"]
