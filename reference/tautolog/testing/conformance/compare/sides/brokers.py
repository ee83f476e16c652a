"""What an example needs from brokers. It reads no other clock and no other chance, so a recording can stand here."""

from __future__ import annotations

from typing import Protocol, TypeAlias

Address: TypeAlias = tuple[str, int]


class Connection(Protocol):
    """One connection, after its login."""

    def send(self, frame: bytes) -> None:
        """Send one request, with its size. If the connection has ended, `receive` says so."""

    def receive(self, seconds: float) -> bytes | None:
        """The next response without its size, or None if none comes in this time. Raises `OSError` at the end."""

    def close(self) -> None:
        """End the connection."""


class Side(Protocol):
    """A cluster."""

    def connect(self, address: Address | None) -> Connection:
        """Connect to a broker, or to any. Raises `UnusableKafkaError`."""

    def pause(self, seconds: float) -> None:
        """Let time pass."""

    def wall_ms(self) -> int:
        """The time of the brokers, roughly."""

    def new_prefix(self) -> str:
        """A beginning for names that nobody has used. Each has the same length."""
