"""The fields of idempotent and transactional producers."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from tautolog.testing.conformance.compare.drawing.draw import Draw
from tautolog.testing.conformance.compare.requests import TRANSACTIONAL_IDS

ID_OF: Final = {
    "transactional-1": TRANSACTIONAL_IDS[0],
    "transactional-2": TRANSACTIONAL_IDS[1],
    "transactional-3": TRANSACTIONAL_IDS[0],  # so it fences the first one
}
_STATES: Final = (["Ongoing"], ["Empty", "CompleteCommit"], ["CompleteAbort"])


def _transactional_id(draw: Draw) -> str | None:
    own = ID_OF.get(draw.client)
    if own is None or draw.api == "init_producer_id":
        return own
    return str(draw(own, unusual=["~unused"]))


def _renewed_producer_id(draw: Draw) -> int | str:
    """A producer that recovers from an error sends its id and its epoch (KIP-360), and a new one does not."""
    if not draw.actor.ids or not draw.rarely(2):
        return -1
    return str(draw.latest(draw.actor.ids, "", "nobody#0"))


def _renewed_epoch(draw: Draw) -> int:
    if draw.entry["producer_id"] == -1:
        return int(draw(-1, unusual=[0]))
    return int(draw.latest(draw.actor.epochs, 0, -1, weight=4))


def _producer_id_filters(draw: Draw) -> list[str]:
    return list(draw([], [], draw.known.actors["transactional-1"].ids[-1:], unusual=[["nobody#0"]]))


MEANINGS: Final[dict[str, Callable[[Draw], Any]]] = {
    "transactional_id": _transactional_id,
    "transactional_ids": lambda draw: draw.several(lambda: draw(*ID_OF.values(), "~unused")),
    "transaction_timeout_ms": lambda draw: draw(120_000, 130_000, unusual=[0, -1, 900_000, 900_001, 2**31 - 1]),
    "producer_id": lambda draw: draw.latest(draw.actor.ids, "nobody#0", "nobody#0"),
    "producer_epoch": lambda draw: draw.latest(draw.actor.epochs, 0, weight=4),
    "init_producer_id.producer_id": _renewed_producer_id,
    "init_producer_id.producer_epoch": _renewed_epoch,
    "committed": lambda draw: not draw.rarely(2),
    "require_stable": lambda draw: draw.rarely(2),
    "state_filters": lambda draw: draw([], [], *_STATES, unusual=[["Odd"], ["ongoing"], ["Odd", "Ongoing"]]),
    "producer_id_filters": _producer_id_filters,
    "duration_filter": lambda draw: draw(-1, -1, 10**7),
    "transactional_id_pattern": lambda draw: draw(None, None, ".*tx-1", ".*tx", unusual=["(", ""]),
}
