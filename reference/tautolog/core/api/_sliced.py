"""A request whose work grows with its size, or with the groups or transactions of the broker. It runs in slices."""

from __future__ import annotations

from collections.abc import Callable
from itertools import accumulate

from tautolog.core.runtime.node import Disconnect, Peer, Request
from tautolog.core.runtime.slices import Work
from tautolog.core.services import Services


def now_or_in_slices(broker: Services, peer: Peer, request: Request, work: Work) -> None:
    """Run `work`, which sends the answer. Short work never waits for other jobs, so it keeps the order of the requests."""

    def the_rest() -> Work:
        try:
            yield broker.limits.slice_cost  # this step has done enough
            yield from work
        except Exception as error:  # noqa: BLE001  # a failure ends only this request
            broker.end_request(peer, request, error)

    if any(spent > broker.limits.slice_cost for spent in accumulate(work)):
        broker.slices.start(type(request.body).__name__, the_rest())


def in_slices(broker: Services, peer: Peer, what: str, work: Work, reload: Callable[[], None] | None = None) -> None:
    """Run `work`, which sends the answer. After an exception, close the connection, and `reload` the state that it changes."""

    def failed() -> None:
        broker.outbox.append(Disconnect(peer, f"{what} has failed"))
        if reload is not None:
            reload()

    broker.slices.start(what, work, failed)
