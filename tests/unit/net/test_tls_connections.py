"""What a TLS connection does at the end of its handshake, and what it frees at its own end."""

import asyncio
import gc
import socket
import ssl
import sys
from functools import partial
from types import SimpleNamespace

import pytest
import trustme

from support.broker.piped_broker import PipedBroker
from support.broker.stepper import WALL_MS
from tautolog.net.security.connections import SecureConnection
from tautolog.net.server.connection import Connection
from tautolog.protocol.codec import encode_request
from tautolog.protocol.messages.api_keys import PRODUCE
from tautolog.protocol.records.record import build
from tautolog.sim import requests


def count(kind):
    return sum(type(one) is kind for one in gc.get_objects())


class Handshaken(asyncio.Transport):
    """The transport of a connection whose client has completed its handshake."""

    def __init__(self):
        self.options = []
        link = SimpleNamespace(setsockopt=lambda *option: self.options.append(option))
        super().__init__({"peername": ("127.0.0.1", 1), "socket": link})
        authority, server, client = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.create_default_context()
        authority.issue_cert("here").configure_cert(server)
        authority.configure_trust(client)
        policy = SimpleNamespace(
            current=partial(SimpleNamespace, tls=server), settings=dict, protocol=SimpleNamespace(sasl=True)
        )
        broker, incoming, outgoing = PipedBroker(), ssl.MemoryBIO(), ssl.MemoryBIO()
        broker.disconnected, self.write = lambda _peer: None, incoming.write
        self.connection = SecureConnection(policy, {}, broker._listener)
        self.connection.connection_made(self)
        tls = client.wrap_bio(incoming, outgoing, server_hostname="here")
        with pytest.raises(ssl.SSLWantReadError):
            tls.do_handshake()
        self.feed(outgoing.read())
        tls.do_handshake()
        assert not self.options
        self.feed(outgoing.read())

    def feed(self, data):
        self.connection.get_buffer(-1)[: len(data)] = data
        self.connection.buffer_updated(len(data))

    set_write_buffer_limits = is_closing = lambda *_: False


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has TCP_QUICKACK")
def test_last_message_of_the_handshake_is_acknowledged_at_once():
    """Otherwise the first request of a client without TCP_NODELAY waits 40 ms for the delayed ACK."""
    assert Handshaken().options == [(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)]


def test_buffers_of_tls_are_freed_although_the_core_keeps_the_connection():
    connection = Handshaken().connection
    gc.collect()
    before = count(ssl.SSLObject)
    connection.connection_lost(None)
    assert count(ssl.SSLObject) == before - 1


def test_producer_of_a_shared_run_is_freed_without_a_garbage_collection():
    broker = PipedBroker()
    broker.disconnected = lambda _peer: None
    broker.create("orders", 1)
    connections = [broker.connect()[0] for _ in range(5)]
    body = requests.produce("orders", build([(None, b"x")], timestamp=WALL_MS))
    for _ in range(2):
        broker.feed_together([(one, b"".join(encode_request(PRODUCE, 9, 0, "app", body))) for one in connections])
    assert max(broker.bundles) > 1
    broker.served.clear()
    gc.collect()
    before = count(Connection)
    gc.disable()
    try:
        while connections:
            connections.pop().connection_lost(None)
        assert count(Connection) == before - 5
    finally:
        gc.enable()
