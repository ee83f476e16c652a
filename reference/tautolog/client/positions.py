"""Reads positions in a partition and finds their offsets.

A position is `earliest`, `latest`, an offset, `-N` for N records before the end, a time, or an age such as `2h`. A time is ISO-8601
(UTC if it has no zone) or milliseconds since 1970. A number of 13 digits is a time, and so is a number after `@`. A number that is
more likely a date or a time in another unit is refused, because a wrong guess would move a group to an end of its topic.
"""

from __future__ import annotations

import re
import time
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final, NamedTuple

from tautolog.client.errors import Failed, InvalidInput
from tautolog.client.link import Link, NotYet
from tautolog.client.outcomes import Outcomes
from tautolog.client.protocol import EARLIEST, LATEST
from tautolog.client.reading.partitions import NOBODY, all_offsets, leaders, of_topic, offsets
from tautolog.common import values
from tautolog.protocol.topic_partition import TopicPartition

TIME_DIGITS: Final = 12
"""A number with more digits is a time: 10^12 ms is in the year 2001, and offsets are smaller."""
_FAR: Final = (10**9, 2 * 10**9, 2**31 - 1)
"""Offsets that people write to reach the end. They only happen to be Unix seconds, too."""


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
    if re.fullmatch(r"-\d{1,19}", word):
        return Position("tail", int(word[1:]))
    if word.isdecimal() and len(word) <= TIME_DIGITS:
        return Position("offset", int(word))
    if re.fullmatch(r"@?\d{1,19}", word):
        return Position("time", _milliseconds(word.removeprefix("@"), f"{option} {text!r}"))
    duration = text.strip().removeprefix("@").removeprefix("-").removesuffix("ago")
    if values.has_unit(duration) and not re.fullmatch(r"\d{8}t\d+z", word):
        try:
            milliseconds = int(values.amount(duration, "ms"))
        except ValueError as error:
            raise InvalidInput(f"{option} {text!r}: {error}") from None
        now = round(1000 * time.time())
        if word[0] != "@" and milliseconds > now // 2:
            raise InvalidInput(f"{option} {text!r} is too long for an age: for a time since 1970, write @{duration}")
        return Position("time", min(milliseconds, 2**63 - 1) if word[0] == "@" else now - milliseconds)
    expected = "earliest, latest, an offset, -N, a time (ISO-8601 or ms) or an age such as 2h"
    return Position("time", parse_time(text, option, expected))


def parse_time(text: str, option: str, expected: str = "a time (ISO-8601 or ms)") -> int:
    """Return an ISO-8601 time in milliseconds since 1970. A time without a zone is UTC."""
    word = text.strip()
    if re.fullmatch(r"\d{9,19}", word):  # Python would read some of these as a date and an hour
        return _milliseconds(word, f"{option} {text!r}")
    try:
        moment = datetime.fromisoformat(word.upper().removesuffix(" UTC"))
    except ValueError:
        raise InvalidInput(f"{option} {text!r}: expected {expected}") from None
    return round((moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp() * 1000)


def _milliseconds(digits: str, where: str) -> int:
    if advice := as_other_time(digits):
        raise InvalidInput(f"{where} is ambiguous: {advice}; for milliseconds since 1970, write @{digits}ms")
    return min(int(digits), 2**63 - 1)


def as_other_time(digits: str) -> str | None:
    """If the number looks like a date, or like seconds, microseconds or nanoseconds since 1970, say how to write this time."""
    layout = {8: "%Y%m%d", 10: "%Y%m%d%H", 12: "%Y%m%d%H%M", 14: "%Y%m%d%H%M%S"}.get(len(digits))
    moment = None
    if layout and digits.startswith(("19", "20")):
        with suppress(ValueError):
            moment = datetime.strptime(digits, layout).replace(tzinfo=UTC)
    if moment is None and len(digits) in {10, 16, 19} and digits[0] in "12":
        moment = datetime.fromtimestamp(int(digits[:10]), UTC)
    return None if moment is None else f"for the time, write {moment:%Y-%m-%dT%H:%M:%SZ}"


def partitions_of(link: Link, topic: str, wanted: tuple[int, ...] = ()) -> list[TopicPartition]:
    """Return the partitions of a topic, or only the wanted ones. Fail if one does not exist."""
    there = sorted(partition.partition_index for partition in of_topic(link, topic).partitions)
    for partition in wanted:
        if partition not in there:
            raise Failed(
                f"topic {topic} on {link.cluster} has no partition {partition}: its partitions are {there[0]} to {there[-1]}"
            )
    return [(topic, index) for index in sorted(wanted) or there]


def bounds(
    link: Link, partitions: list[TopicPartition], *, committed: bool = False
) -> tuple[dict[TopicPartition, int], dict[TopicPartition, int]]:
    """Return the start and end offsets. With `committed`, the end is the last stable offset."""
    starts = all_offsets(link, partitions, EARLIEST, committed=committed)
    return starts, all_offsets(link, partitions, LATEST, committed=committed)


def available_bounds(
    link: Link, outcomes: Outcomes[TopicPartition]
) -> tuple[dict[TopicPartition, int], dict[TopicPartition, int]]:
    """Return the `bounds` of the open partitions. One whose leader does not tell them fails alone, and is left out."""
    starts: dict[TopicPartition, int] = {}
    ends: dict[TopicPartition, int] = {}
    wanted, led_by = outcomes.open, dict[TopicPartition, int]()

    def ask() -> None:
        led_by.update(leaders(link.metadata(sorted({topic for topic, _ in wanted}))))
        missing = {partition: led_by.get(partition, NOBODY) for partition in wanted if partition not in ends}
        starts.update(offsets(link, missing, EARLIEST))
        ends.update(offsets(link, {at: leader for at, leader in missing.items() if at in starts}, LATEST))
        if len(ends) < len(wanted):
            raise NotYet("some offsets are missing")

    with suppress(NotYet):
        link.retrying(ask)
    for partition in (partition for partition in wanted if partition not in ends):
        leader = led_by.get(partition, NOBODY)
        reason = "the partition has no leader" if leader == NOBODY else f"broker {leader} does not return the offsets"
        outcomes.fail([partition], Failed(f"{reason}; see tautolog cluster health"))
    available = [partition for partition in wanted if partition in ends]
    return {at: starts[at] for at in available}, {at: ends[at] for at in available}


def by_index(found: dict[TopicPartition, int]) -> dict[int, int]:
    """Return the offsets of one topic by the numbers of their partitions."""
    return {index: offset for (_, index), offset in found.items()}


def resolve(
    link: Link, position: Position, starts: dict[TopicPartition, int], ends: dict[TopicPartition, int]
) -> dict[TopicPartition, int]:
    """Return the offset of a position in each partition, at least its start and at most its end.

    `-N` counts offsets here. `reading/tails.py` counts records.
    """
    if position.kind == "earliest":
        return dict(starts)
    if position.kind == "latest":
        return dict(ends)
    if position.kind == "tail":
        wanted = {tp: end - position.value for tp, end in ends.items()}
    elif position.kind == "offset":
        wanted = dict.fromkeys(ends, position.value)
        if ends and not any(starts[tp] <= position.value <= end for tp, end in ends.items()):
            _refuse_time(position.value, beyond=all(position.value > end for end in ends.values()))
    else:
        found = all_offsets(link, ends, max(0, position.value))
        wanted = {tp: ends[tp] if offset < 0 else offset for tp, offset in found.items()}  # no record is that new
    return {tp: min(max(offset, starts[tp]), ends[tp]) for tp, offset in wanted.items()}


def _refuse_time(offset: int, *, beyond: bool) -> None:
    """Refuse an offset that no partition has, if it looks like a time. A short one before the start is just an old offset."""
    advice = None if offset in _FAR else as_other_time(str(offset))
    if beyond and (month := re.fullmatch(r"(20[23]\d)(0[1-9]|1[0-2])?", str(offset))):
        advice = f"for the time, write {month[1]}-{month[2] or '01'}-01T00:00:00Z"
    if advice:
        side, other = ("beyond the end", "; for the end, write latest") if beyond else ("outside", "")
        raise InvalidInput(f"offset {offset} is {side} of each partition, and looks like a time: {advice}{other}")
