"""A proxy that authenticates each connection with PLAIN, and then copies its bytes."""

import socket
import struct
from contextlib import contextmanager, suppress
from threading import Thread

SASL_HANDSHAKE = 17
SASL_AUTHENTICATE = 36


@contextmanager
def authenticating(port, target_port, user, password):
    with socket.create_server(("127.0.0.1", port)) as server:
        Thread(target=_accept, args=(server, target_port, f"\0{user}\0{password}".encode()), daemon=True).start()
        try:
            yield
        finally:
            server.shutdown(socket.SHUT_RDWR)  # it ends the thread's `accept`


def _accept(server, target_port, token):
    with suppress(OSError):
        while True:
            client, _ = server.accept()
            Thread(target=_serve, args=(client, target_port, token), daemon=True).start()


def _serve(client, target_port, token):
    with suppress(OSError), client, socket.create_connection(("127.0.0.1", target_port)) as broker:
        _exchange(broker, SASL_HANDSHAKE, struct.pack(">h5s", 5, b"PLAIN"))
        _exchange(broker, SASL_AUTHENTICATE, struct.pack(">i", len(token)) + token)
        requests = Thread(target=_copy, args=(client, broker), daemon=True)
        requests.start()
        _copy(broker, client)
        requests.join()


def _exchange(broker, api_key, body):
    """Send version 1 of a request without a client id, and discard its response."""
    request = struct.pack(">hhih", api_key, 1, 0, -1) + body
    broker.sendall(struct.pack(">i", len(request)) + request)
    broker.recv(int.from_bytes(broker.recv(4, socket.MSG_WAITALL)), socket.MSG_WAITALL)


def _copy(source, target):
    with suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while chunk := source.recv(1 << 16):
            target.sendall(chunk)
    with suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)
