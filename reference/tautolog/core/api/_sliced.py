"""A request to a coordinator whose work grows with the groups or transactions of the broker. It runs in slices."""

from __future__ import annotations

from collections.abc import Callable

from tautolog.core.node import Disconnect, Peer
from tautolog.core.services import Services
from tautolog.core.slices import Work


def in_slices(broker: Services, peer: Peer, what: str, work: Work, reload: Callable[[], None] | None = None) -> None:
    """Run `work`, which sends the answer. After an exception, close the connection, and `reload` the state that it changes."""

    def failed() -> None:
        broker.outbox.append(Disconnect(peer, f"{what} has failed"))
        if reload is not None:
            reload()

    broker.slices.start(what, work, failed)
