"""The fields that write and read records."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from tautolog.testing.conformance.compare.drawing.draw import Draw
from tautolog.testing.conformance.compare.drawing.meanings import topics
from tautolog.testing.conformance.compare.requests import IDLE_CONSUMER, Values

_MEGABYTE: Final = 2**20
_TIMES: Final = tuple(f"t+{ms}" for ms in range(0, 100, 10))
FUTURE: Final = "t+1000000000"
_DAMAGES: Final = (
    *("wrong checksum", "two batches", "cut", "no batch", "base offset 7", "leader epoch 7", "control batch"),
    *("count too low", "unknown format"),
    *("log append time", "last offset too high", "no max timestamp", "max timestamp too high", "count too high"),
)
_HEADERS: Final = ([["h", "1"]], [["z", "2"], ["h", None], ["z", ""], ["é", "\xff"]], [["", "1"], ["long", 200]])
_FIRST_WITH_LOOKUP: Final = {-3: 7, -4: 8, -5: 9, -6: 11}
"""The version of ListOffsets that has introduced each special timestamp."""


def offset(draw: Draw) -> int:
    """An offset in the current partition, or just outside."""
    log = draw.known.logs[draw.place]
    if draw.role == "auditor":
        return log.start
    if draw.client == IDLE_CONSUMER:
        return log.end
    if draw.role == "waiter":
        return int(draw(log.end, log.end, log.end, max(log.start, log.end - 1)))
    inside = [log.start + (log.end - log.start) * fifths // 5 for fifths in range(1, 5)]
    usual = [log.start, log.start, log.end, max(log.start, log.end - 1), min(log.start + 1, log.end), *inside]
    return int(draw(*usual, unusual=[0, log.start - 1, log.end + 1, -1, -2, 2**40], weight=3))


def _record(draw: Draw, number: int) -> Values:
    value = f"v{number}"
    return {
        "timestamp": draw(*_TIMES, unusual=[-1, 0, FUTURE]),
        "key": draw("k", "k", "k", "j", "j", "\xff\0", "", None, unusual=[300]),
        "value": draw(*[value] * 8, None, "", 130, 1200, unusual=[20_000, _MEGABYTE]),
        "headers": draw([], [], [], [], *_HEADERS),
    }


def _batch(draw: Draw) -> Values:
    first = draw.known.logs[draw.place].end
    count = draw(1, 1, 2, 3, 5)
    entries = [_record(draw, first + number) for number in range(count)]
    is_small = all(type(entry["value"]) is not int for entry in entries)
    newest_codec = "zstd" if draw.version >= 7 else "uncompressed"
    batch = {
        "entries": entries,
        "copies": 140 // count if draw.rarely(40) and is_small else 1,  # the offset deltas then need two bytes
        "codec": draw(*["uncompressed"] * 4, "gzip", "snappy", "lz4", newest_codec, unusual=["zstd"]),
        "damage": draw(None, unusual=_DAMAGES),
    }
    if draw.role not in {"idempotent", "transactional"} or not draw.actor.ids:
        return batch
    actor = draw.actor
    is_transactional = draw.role == "transactional"
    epoch = draw.latest(actor.epochs, 0, weight=6)
    # A broker that has forgotten a producer takes any first number, so one can begin just before they wrap around.
    may_begin_late = first > 0 and not is_transactional and not actor.epochs[1:]
    first_sequence = draw.trait("first sequence number", 0, 0, 0, 2**31 - 3) if may_begin_late else 0
    sequence = actor.sequences.get(draw.place, first_sequence)
    if not is_transactional and draw.rarely(12):  # it bumps its own epoch (KIP-360)
        epoch += 1
        sequence = 0
    wrong = [0, sequence + 1, max(0, sequence - 1), sequence + 9, 2**31 - 1, 2**31 - 2]
    return batch | {
        "producer_id": draw.latest(actor.ids, "", "nobody#0"),
        "producer_epoch": epoch,
        "base_sequence": draw(sequence, unusual=[number % 2**31 for number in wrong], weight=6),
        "transactional": draw(is_transactional, unusual=[not is_transactional], weight=3),
    }


def _timestamp(draw: Draw) -> Any:
    special = [lookup for lookup, version in _FIRST_WITH_LOOKUP.items() if draw.version >= version]
    if draw.rarely(2):
        times = [f"t+{ms}" for ms in range(0, 100, 5)]
        return draw(*times, 0, "t-5", "t+200", unusual=[FUTURE, 2**62])
    return int(draw(-1, -1, -1, -2, -2, *special[:1] * 2, *special, unusual=[*_FIRST_WITH_LOOKUP, -9]))


def _max_bytes(draw: Draw) -> int:
    if draw.role in {"waiter", "auditor"}:
        return 8 * _MEGABYTE
    return int(draw(*[_MEGABYTE] * 7, 2**31 - 1, 1, 150, 400, unusual=[0]))


def _session_id(draw: Draw) -> int | str:
    if draw.role != "session" or not draw.actor.session_epoch:
        return 0
    return str(draw.latest(draw.actor.ids, "", "nobody#0"))


def _session_epoch(draw: Draw) -> int:
    if draw.role != "session":
        return -1
    epoch = draw.actor.session_epoch
    if not epoch:
        return 0
    return int(draw(*[epoch] * 14, 0, -1, unusual=[epoch + 1, max(1, epoch - 1)], weight=3))


def _is_incremental(draw: Draw) -> bool:
    return bool(draw.entry.get("session_epoch", 0) > 0)


def _max_wait_ms(draw: Draw) -> int:
    is_waiting = draw.role == "waiter" or (draw.client == IDLE_CONSUMER and draw.actor.session_epoch > 0)
    return 60_000 if is_waiting else int(draw(0, 0, 0, 5))


def _fetched_topics(draw: Draw) -> list[Values] | None:
    if draw.client == IDLE_CONSUMER and draw.actor.session_epoch == 1:
        return []  # its position has not changed, so only the session knows its partition
    return [] if _is_incremental(draw) and draw.rarely(2) else topics.topics(draw)


def _isolation_level(draw: Draw) -> int:
    return int(draw.trait("isolation", 0, 1) if draw.role == "session" else draw(0, 1))


MEANINGS: Final[dict[str, Callable[[Draw], Any]]] = {
    "fetch_offset offset committed_offset start_offset": offset,
    "acks": lambda draw: draw(-1, -1, -1, 1, 1, 0, unusual=[2, -2]) if draw.role == "plain" else -1,
    "records": _batch,
    "replica_id": lambda _: -1,
    "isolation_level": _isolation_level,
    "max_wait_ms": _max_wait_ms,
    "min_bytes": lambda draw: draw(1, 1, 1, 0, 300),
    "max_bytes partition_max_bytes": _max_bytes,
    "session_id": _session_id,
    "session_epoch": _session_epoch,
    "fetch.topics": _fetched_topics,
    "forgotten_topics_data": lambda draw: topics.topics(draw) if _is_incremental(draw) and draw.rarely() else [],
    "fetch.rack_id": lambda draw: draw("", "", "", "rack-1"),
    "current_leader_epoch committed_leader_epoch": lambda draw: draw(-1, 0, unusual=[1, 7]),
    "last_fetched_epoch": lambda draw: draw(-1, unusual=[0, 1]),
    "leader_epoch": lambda draw: draw(0, unusual=[-1, 1], weight=3),
    "timestamp": _timestamp,
}
