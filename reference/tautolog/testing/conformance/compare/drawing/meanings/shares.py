"""The fields of share groups (KIP-932)."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from tautolog.testing.conformance.compare.drawing.draw import Draw
from tautolog.testing.conformance.compare.drawing.meanings import groups, topics
from tautolog.testing.conformance.compare.requests import Values

_GAP, _ACCEPT, _RELEASE, _REJECT, _RENEW = range(5)
_ALL_RECORDS: Final = 2000
_WAIT_MS: Final = 100
"""A broker loads the state of a partition during the first fetch, and would otherwise respond without its records."""


def _session_epoch(draw: Draw) -> int:
    epoch = draw.actor.session_epoch
    if not epoch:
        return int(draw(0, unusual=[1, -1]))
    return int(draw(*[epoch] * 14, -1, 0, unusual=[epoch + 1, max(1, epoch - 1)], weight=2))


def _topics(draw: Draw) -> list[Values]:
    """A member mostly names the partitions of which it holds records."""
    held = sorted(place for place, spans in draw.actor.acquired.items() if spans)
    if not held or draw.rarely():
        return topics.named_topics(draw)
    return [
        {"TOPIC": name, "partitions": [{"PARTITION": index} for topic, index in held if topic == name]}
        for name in sorted({topic for topic, _ in held})
    ]


def _acknowledgements(draw: Draw) -> list[Values]:
    held = draw.actor.acquired.get(draw.place, []) if draw.actor.session_epoch else []
    end = draw.known.logs[draw.place].end
    first_only = [(first, first) for first, _ in held[:1]]
    last_only = [(last, last) for _, last in held[-1:]]
    wrong = [[(0, 0)], [(end, end + 1)], [(1, 0)], held[::-1] + held[:1], [(0, max(0, end - 1))]]
    spans = draw(held, held, held[:1], first_only, last_only, [], unusual=wrong, weight=2)
    return [{"first_offset": first, "last_offset": last} for first, last in spans]


def _types(draw: Draw) -> list[int]:
    records = max(1, draw.entry["last_offset"] - draw.entry["first_offset"] + 1)
    each = [(_ACCEPT, _RELEASE, _REJECT)[number % 3] for number in range(records)]
    usual = ([_ACCEPT], [_ACCEPT], [_RELEASE], [_RELEASE], [_REJECT], each)
    return list(draw(*usual, unusual=[[], [9], [_GAP], [_RENEW], [*each, _ACCEPT]]))


def _max_records(draw: Draw) -> int:
    """A broker chooses the order in which the partitions of a session use up this limit."""
    return int(draw(_ALL_RECORDS, 1, 3)) if topics.is_pinned(draw) else _ALL_RECORDS


def _forgotten(draw: Draw) -> list[Values]:
    return topics.named_topics(draw) if draw.entry["share_session_epoch"] > 0 and draw.rarely(6) else []


MEANINGS: Final[dict[str, Callable[[Draw], Any]]] = {
    "share_group_heartbeat.member_id share_fetch.member_id share_acknowledge.member_id": groups.own_member_id,
    "share_session_epoch": _session_epoch,
    "share_fetch.topics share_acknowledge.topics": _topics,
    "share_fetch.forgotten_topics_data": _forgotten,
    "share_fetch.max_wait_ms": lambda _: _WAIT_MS,
    "share_fetch.min_bytes": lambda _: 1,
    "share_fetch.max_bytes": lambda _: 2**23,
    "max_records": _max_records,
    "batch_size": lambda draw: draw(_ALL_RECORDS, _ALL_RECORDS, 2),
    "share_acquire_mode": lambda draw: draw(0, 0, 1),
    "is_renew_ack": lambda draw: draw(False, unusual=[True]),  # noqa: FBT003  # a value
    "acknowledgement_batches": _acknowledgements,
    "first_offset last_offset": lambda _: 0,
    "acknowledge_types": _types,
}
