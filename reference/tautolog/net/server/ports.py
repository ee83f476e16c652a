"""What a node needs of the outside: a clock, a network and a disk. `tautolog.net.server.node.Driver` runs a node on any of them.

The server gives it its event loop, TCP and files. The simulator runs that server on a simulated loop, simulated sockets and simulated
system calls. With `tautolog.embedded`, users bring their own.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from tautolog.core.runtime.node import Call
from tautolog.core.runtime.ports import Instant, Storage
from tautolog.net.server.durability import SyncedStorage


class Timer(Protocol):
    """An action that is not due yet."""

    def cancel(self) -> None:
        """The action is not needed any more."""


class Clock(Protocol):
    """A node's clock. Nodes may share a clock, or have clocks that disagree."""

    def now(self) -> Instant:
        """The current time."""

    def call_later(self, delay_ms: int, action: Callable[[], None]) -> Timer | None:
        """Call `action` after the delay, and never before this method has returned. A clock that cannot cancel it returns None."""


class Network(Protocol):
    """Carries the requests of one node to the others."""

    def send(self, call: Call) -> None:
        """Deliver the call to its node, and pass the outcome to the sender's `answered`, but not before this method has returned."""


class Disk(Storage, SyncedStorage, Protocol):
    """The files of one node. `tautolog.core.runtime.ports.Storage` defines reads and writes, and what a power cut may undo.

    `tautolog.net.server.durability.SyncedStorage` defines syncs.
    """
