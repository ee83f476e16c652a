"""Each server listens on all addresses of its name, and the HTTP server loses no request at its limit."""

import errno
import itertools
import re
import socket
import sys
import threading
from contextlib import ExitStack
from unittest.mock import Mock

import pytest

from support.served import TIMEOUT_S, wait_for
from tautolog.common import web
from tautolog.common.binding import bind
from tautolog.local.served import Served

BOTH = ("::1", "127.0.0.1")
AS_ON_A_LAPTOP = f"""
import socket
from tautolog.cli.main import main
resolve = socket.getaddrinfo
socket.getaddrinfo = lambda host, *rest, **more: [
    found for address in ({BOTH} if host == "localhost" else [host]) for found in resolve(address, *rest, **more)
]
main()
"""


@pytest.fixture
def ipv6():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("this machine has no ::1")


def resolve_to(monkeypatch, *hosts):
    found = [entry for host in hosts for entry in socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM)]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: found)


def test_broker_metrics_and_registry_accept_both_addresses_of_localhost(ipv6, tmp_path):
    arguments = [f"--{name}=localhost:0" for name in ("listen", "metrics", "registry")]
    with Served(tmp_path, arguments=arguments, program=[sys.executable, "-c", AS_ON_A_LAPTOP]) as broker:
        ports = [broker.port, *map(int, re.findall(r"at http://127.0.0.1:(\d+)", broker.log_text()))]
        assert len(ports) == 3
        for address in itertools.product(BOTH, ports):
            socket.create_connection(address).close()


def test_port_that_another_program_has_on_one_address_is_refused(ipv6, monkeypatch):
    resolve_to(monkeypatch, *BOTH)
    with socket.create_server(("::1", 0), family=socket.AF_INET6) as other, pytest.raises(OSError, match="in use"):
        bind("localhost", other.getsockname()[1])


def test_repeated_address_and_one_that_the_machine_lacks_are_skipped(monkeypatch):
    class WithoutIpv6(socket.socket):
        def bind(self, address):
            if self.family == socket.AF_INET6:
                raise OSError(errno.EADDRNOTAVAIL, "not available")
            super().bind(address)

    resolve_to(monkeypatch, *BOTH, "127.0.0.1")
    monkeypatch.setattr(socket, "socket", WithoutIpv6)
    (bound,) = bind("localhost", 0)
    with bound:
        assert bound.getsockname()[0] == "127.0.0.1"


def test_link_local_address_without_an_interface_is_skipped(monkeypatch):
    resolve_to(monkeypatch, "fe80::1", "127.0.0.1")
    (bound,) = bind("laptop", 0)
    with bound:
        assert bound.getsockname()[0] == "127.0.0.1"


def send(stack, server, data):
    link = stack.enter_context(socket.create_connection(("127.0.0.1", server.server_port), TIMEOUT_S))
    link.sendall(data)
    return stack.enter_context(link.makefile("rb"))


def test_burst_behind_a_slow_request_loses_none():
    entered, released = [], threading.Event()

    def application(environ, start_response):
        entered.append(environ)
        released.wait(TIMEOUT_S)
        return web.health(start_response, None)

    with web.WebServer("127.0.0.1", 0) as server, server.serving(application), ExitStack() as stack:
        responses = [send(stack, server, b"GET / HTTP/1.1\r\n\r\n") for _ in range(100)]
        wait_for(lambda: len(entered) >= web.MOST_CONNECTIONS)
        server._make_room = Mock(wraps=server._make_room)
        wait_for(lambda: server._make_room.call_count > 1)  # it has tried to admit another one
        assert len(entered) == web.MOST_CONNECTIONS
        released.set()
        assert [response.read()[-3:] for response in responses] == [b"ok\n"] * 100


@pytest.mark.parametrize("beginning", [b"DELETE /a HTTP/1.1\r\n", b"POST /a HTTP/1.1\r\nContent-Length: 9\r\n\r\n{"])
def test_stalled_request_makes_room_and_is_not_served(beginning, monkeypatch):
    served = []

    def application(environ, start_response):
        environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH", 0)))
        served.append(environ["PATH_INFO"])
        return web.health(start_response, None)

    for name, value in {"MOST_CONNECTIONS": 1, "GRACE_S": 0, "TIMEOUT_S": None}.items():
        monkeypatch.setattr(web, name, value)
    with web.WebServer("127.0.0.1", 0) as server, server.serving(application), ExitStack() as stack:
        send(stack, server, beginning)
        assert send(stack, server, b"GET /health HTTP/1.1\r\n\r\n").read().endswith(b"ok\n")
        assert served == ["/health"]
