"""Reads positions in a partition and finds their offsets.

A position is `earliest`, `latest`, an offset, `-N` for N records before the end, or a time. A time is ISO-8601 (UTC if it has
no zone) or milliseconds since 1970. A number of 13 digits or more is a time, and so is a number after `@`.
"""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from tautolog.client.cluster import Cluster, with_retries
from tautolog.client.errors import Failed, InvalidInput

if TYPE_CHECKING:
    from kafka import KafkaAdminClient, TopicPartition

TIME_DIGITS: Final = 12
"""A number with more digits is a time: 10^12 ms is in the year 2001, and offsets are smaller."""


class Position(NamedTuple):
    """`kind` is earliest, latest, offset, tail (counted back from the end) or time (ms since 1970)."""

    kind: str
    value: int = 0


def parse(text: str, option: str) -> Position:
    """Read a position. The error message names `option`.

    >>> parse("earliest", "--from"), parse("42", "--from"), parse("-5", "--from")
    (Position(kind='earliest', value=0), Position(kind='offset', value=42), Position(kind='tail', value=5))
    >>> parse("2026-01-02T03:04:05Z", "--from"), parse("1767323045000", "--from"), parse("@5", "--from")
    (Position(kind='time', value=1767323045000), Position(kind='time', value=1767323045000), Position(kind='time', value=5))
    """
    word = text.strip().lower()
    if word in {"earliest", "beginning", "latest", "end"}:
        return Position({"beginning": "earliest", "end": "latest"}.get(word, word))
    if word.isdecimal():
        return Position("time" if len(word) > TIME_DIGITS else "offset", int(word))
    if word[:1] == "-" and word[1:].isdecimal():
        return Position("tail", int(word[1:]))
    if word[:1] == "@" and word[1:].isdecimal():
        return Position("time", int(word[1:]))
    expected = "earliest, latest, an offset, -N or a time (ISO-8601 or ms)"
    return Position("time", parse_time(text, option, expected))


def parse_time(text: str, option: str, expected: str = "a time (ISO-8601 or ms)") -> int:
    """Return an ISO-8601 time in milliseconds since 1970. A time without a zone is UTC."""
    try:
        moment = datetime.fromisoformat(text.strip())
    except ValueError:
        raise InvalidInput(f"{option} {text!r}: expected {expected}") from None
    return round((moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp() * 1000)


def partitions_of(
    admin: KafkaAdminClient, cluster: Cluster, topic: str, wanted: tuple[int, ...] = ()
) -> list[TopicPartition]:
    """Return the partitions of a topic, or only the wanted ones. Fail if one does not exist."""
    from kafka import TopicPartition

    (found,) = with_retries(lambda: admin.describe_topics([topic]))
    if found["error_code"]:
        raise Failed(cluster.refusal(f"topic {topic}", found["error_code"], None))
    there = sorted(partition["partition_index"] for partition in found["partitions"])
    for partition in wanted:
        if partition not in there:
            raise Failed(
                f"topic {topic} on {cluster} has no partition {partition}: its partitions are {there[0]} to {there[-1]}"
            )
    return [TopicPartition(topic, index) for index in sorted(wanted) or there]


def bounds(
    admin: KafkaAdminClient, partitions: list[TopicPartition], *, committed: bool = False
) -> tuple[dict[TopicPartition, int], dict[TopicPartition, int]]:
    """Return the start and end offsets. With `committed`, the end is the last stable offset."""
    from kafka import IsolationLevel, OffsetSpec

    level = IsolationLevel.READ_COMMITTED if committed else IsolationLevel.READ_UNCOMMITTED
    starts = _offsets(admin, dict.fromkeys(partitions, OffsetSpec.EARLIEST), level)
    ends = _offsets(admin, dict.fromkeys(partitions, OffsetSpec.LATEST), level)
    return starts, ends


def by_index(offsets: dict[TopicPartition, int]) -> dict[int, int]:
    """Return the offsets of one topic by the numbers of their partitions."""
    return {place.partition: offset for place, offset in offsets.items()}


def resolve(
    admin: KafkaAdminClient, position: Position, starts: dict[TopicPartition, int], ends: dict[TopicPartition, int]
) -> dict[TopicPartition, int]:
    """Return the offset of a position in each partition, at least its start and at most its end."""
    if position.kind == "earliest":
        return dict(starts)
    if position.kind == "latest":
        return dict(ends)
    if position.kind == "tail":
        wanted = {tp: end - position.value for tp, end in ends.items()}
    elif position.kind == "offset":
        wanted = dict.fromkeys(ends, position.value)
    else:
        from kafka import IsolationLevel

        found = _offsets(admin, dict.fromkeys(ends, position.value), IsolationLevel.READ_UNCOMMITTED)
        wanted = {tp: ends[tp] if offset < 0 else offset for tp, offset in found.items()}  # no record is that new
    return {tp: min(max(offset, starts[tp]), ends[tp]) for tp, offset in wanted.items()}


def _offsets(admin: KafkaAdminClient, specs: dict[TopicPartition, Any], level: Any) -> dict[TopicPartition, int]:
    found = with_retries(lambda: admin.list_partition_offsets(dict(specs), isolation_level=level))
    return {tp: found[tp].offset for tp in specs}
