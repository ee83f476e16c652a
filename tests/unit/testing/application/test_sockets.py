"""The proxy finds the process of a connection."""

from __future__ import annotations

import os
import socket
import sys

import psutil
import pytest

from tautolog.local.programs import sockets


@pytest.fixture
def client():
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        yield client


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux looks up one socket")
def test_linux_names_the_inode_of_a_socket(client):
    assert sockets.inode_of(client.getsockname(), client.getpeername()) == os.fstat(client.fileno()).st_ino


@pytest.mark.parametrize("has_lookup", [True, False])
def test_only_its_process_has_a_connection(client, monkeypatch, has_lookup):
    if not has_lookup:
        monkeypatch.setattr(sockets, "inode_of", lambda *_: None)
    has = sockets.owner_test(client.getsockname(), client.getpeername())
    assert (has(psutil.Process()), has(psutil.Process().parent())) == (True, False)
