"""The proxy that cuts clients off from brokers, with an echo server as the broker."""

import socket
import socketserver
import threading

import pytest

from tautolog.local.proxy import Proxy


class Echo(socketserver.BaseRequestHandler):
    def handle(self):
        while data := self.request.recv(1000):
            self.server.received.append(data)
            self.request.sendall(data)


@pytest.fixture
def server():
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Echo) as server:
        server.received = []
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield server
        server.shutdown()
        thread.join()


def request(client_id):
    body = b"\0\x12\0\4\0\0\0\1" + len(client_id).to_bytes(2, "big") + client_id
    return len(body).to_bytes(4, "big") + body


def test_a_cut_link_holds_everything_back_until_it_is_healed(server):
    with Proxy(1, lambda _: server.server_address) as proxy:
        host, port = proxy.addresses[0].split(":")
        with socket.create_connection((host, port), 10) as cut, socket.create_connection((host, port), 10) as other:

            def ask(connection, data):
                connection.sendall(data)
                return connection.recv(1000)

            assert ask(cut, request(b"a")) == request(b"a")
            proxy.cut("a", 1)
            cut.sendall(b"lost")
            assert ask(other, request(b"b")) == request(b"b")
            assert ask(other, b"more") == b"more"
            assert b"lost" not in server.received
            proxy.heal()
            assert cut.recv(1000) == b"lost"
