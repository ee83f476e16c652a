"""A worker may stop at any moment of opening a connection, and its event loop ends right afterwards."""

import asyncio
import contextlib
import gc
import itertools
import socket
import ssl
import threading
import time

import pytest
import trustme
import uvloop

from tautolog.worker.connections.cluster import METADATA, ONLY_BROKERS
from tautolog.worker.connections.connection import Address, BrokerConnection


@pytest.fixture
def silent_broker():
    """It completes handshakes, and then responds to nothing, not even to the end of TLS."""
    authority, server, client = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.create_default_context()
    authority.issue_cert("127.0.0.1").configure_cert(server)
    authority.configure_trust(client)
    settings = {"client_id": "test", "security_protocol": "SSL", "ssl_context": client}

    def serve():
        with contextlib.ExitStack() as connections:
            while not ended.is_set():
                with contextlib.suppress(OSError):
                    connections.enter_context(server.wrap_socket(listener.accept()[0], server_side=True))

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(0.05)
        ended, thread = threading.Event(), threading.Thread(target=serve, daemon=True)
        thread.start()
        yield lambda: BrokerConnection(Address(*listener.getsockname()), settings)
        ended.set()
        thread.join()


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_request_that_is_cancelled_in_any_step_of_a_handshake_leaves_no_open_transport(silent_broker, run, recwarn):
    async def cancel_after(steps):
        connection = silent_broker()
        request = asyncio.create_task(connection.ask(METADATA, ONLY_BROKERS, 60))
        for _ in range(steps):
            await asyncio.sleep(0)
            time.sleep(0.01)  # noqa: ASYNC251  # the broker's part of the handshake arrives between two steps
        was_open = connection._streams is not None
        request.cancel()
        await asyncio.wait([request])
        return was_open

    next(steps for steps in itertools.count() if run(cancel_after(steps)))
    gc.collect()
    assert [str(warning.message) for warning in recwarn if warning.category is ResourceWarning] == []
