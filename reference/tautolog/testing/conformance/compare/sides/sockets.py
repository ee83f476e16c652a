"""Real brokers, with the connections and logins of the other parts of `tautolog test-broker`."""

from __future__ import annotations

import secrets
import socket
import ssl
import time
from contextlib import suppress
from typing import Final

from tautolog.net.security.settings import SettingsError
from tautolog.protocol.errors import ProtocolError
from tautolog.protocol.scram import LoginError
from tautolog.sim.clients.link import Destination
from tautolog.testing.conformance.compare.sides.brokers import Address
from tautolog.testing.stateful.brokers.real.connection import LARGEST_RESPONSE_BYTES, open_socket
from tautolog.testing.stateful.brokers.targets import ExternalKafka, addresses, security_of
from tautolog.testing.stateful.brokers.unusable import DeadBrokerError, UnusableKafkaError

_SEND_SECONDS: Final = 30
_CONNECT_PAUSES: Final = (0, 0.2, 1)


class SocketBrokers:
    """See `Side` for the methods. Several threads may use it."""

    def __init__(self, target: ExternalKafka) -> None:
        self._target = target
        self._security = security_of(target.client_config)

    def connect(self, address: Address | None) -> SocketConnection:
        problem = ""
        for seconds in _CONNECT_PAUSES:
            self.pause(seconds)
            for host, port in [address] if address else addresses(self._target.bootstrap):
                try:
                    connected = open_socket(Destination(host, port), self._security, "admin")
                except (LoginError, SettingsError) as error:
                    raise UnusableKafkaError(f"cannot log in to the broker at {host}:{port}: {error}") from None
                except (OSError, ProtocolError) as error:
                    problem = f"cannot connect to the broker at {host}:{port}: {error}"
                else:
                    return SocketConnection(connected, self._target.time_scale)
        raise DeadBrokerError(problem)

    def pause(self, seconds: float) -> None:
        time.sleep(seconds * self._target.time_scale)

    def wall_ms(self) -> int:
        return time.time_ns() // 1_000_000

    def new_prefix(self) -> str:
        return f"{self._target.prefix}{secrets.token_hex(6)}-"


class SocketConnection:
    """See `Connection` for the methods."""

    def __init__(self, connected: socket.socket, time_scale: int) -> None:
        self._socket = connected
        self._time_scale = time_scale
        self._incoming = bytearray()

    def send(self, frame: bytes) -> None:
        with suppress(OSError):
            self._socket.settimeout(_SEND_SECONDS)
            self._socket.sendall(frame)

    def receive(self, seconds: float) -> bytes | None:
        deadline = time.monotonic() + seconds * self._time_scale
        while len(self._incoming) < (end := 4 + int.from_bytes(self._incoming[:4])):
            if end > LARGEST_RESPONSE_BYTES:
                raise ConnectionError("the response does not begin with its size")
            self._socket.settimeout(max(0, deadline - time.monotonic()))
            try:
                data = self._socket.recv(1 << 16)
            except (TimeoutError, BlockingIOError, ssl.SSLWantReadError):
                return None
            if not data:
                raise ConnectionResetError
            self._incoming += data
        frame = bytes(self._incoming[4:end])
        del self._incoming[:end]
        return frame

    def close(self) -> None:
        self._socket.close()
