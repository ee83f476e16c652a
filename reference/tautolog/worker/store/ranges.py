"""Sets of offsets as sorted ranges that neither overlap nor touch: in a list, or as the JSON text of SQLite and Redis.

Each waiting message leaves a gap, so a partition can have 50,000 ranges. A change therefore finds its place by
bisection, and only copies the rest. `save.lua` does the same for Redis.

The text has about 15 bytes for each gap, and each save that finishes a message copies it. A waiting message's attempts
have a row of their own, so saving them does not depend on the others. The dead letters that Kafka has not acknowledged
are one value for each partition.
"""

from __future__ import annotations

import re
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from operator import attrgetter

_START = attrgetter("start")
_STOP = attrgetter("stop")
_RANGE = re.compile(r"\[(\d+), ?(\d+)\]")


def union(known: Iterable[range], more: Iterable[range]) -> list[range]:
    """The union of both, as sorted ranges without overlaps. Adjacent ranges are joined.

    >>> union([range(0, 5), range(8, 9)], [range(5, 7), range(20, 22)])
    [range(0, 7), range(8, 9), range(20, 22)]
    """
    joined: list[range] = []
    for offsets in sorted((*known, *more), key=_START):
        if joined and offsets.start <= joined[-1].stop:
            joined[-1] = range(joined[-1].start, max(joined[-1].stop, offsets.stop))
        elif offsets:
            joined.append(offsets)
    return joined


def insert(ranges: list[range], more: Iterable[range]) -> None:
    """Like `union`, but in place."""
    for offsets in more:
        first = bisect_left(ranges, offsets.start, key=_STOP)
        end = bisect_right(ranges, offsets.stop, key=_START)
        ranges[first:end] = union(ranges[first:end], [offsets])


def without(ranges: Iterable[range], offsets: Iterable[int]) -> list[range]:
    """These ranges without these offsets.

    >>> without([range(0, 5), range(8, 9)], [0, 2, 6, 8])
    [range(1, 2), range(3, 5)]
    """
    removed = sorted(offsets)
    if not removed:
        return list(filter(None, ranges))
    parts = []
    for whole in ranges:
        start = whole.start
        for offset in removed[bisect_left(removed, whole.start) : bisect_left(removed, whole.stop)]:
            parts.append(range(start, offset))
            start = offset + 1
        parts.append(range(start, whole.stop))
    return [part for part in parts if part]


def singles(offsets: Iterable[int]) -> list[range]:
    """A range for each of these offsets."""
    return [range(offset, offset + 1) for offset in offsets]


def contains(ranges: Sequence[range], offset: int) -> bool:
    """Whether one of these sorted ranges has the offset."""
    after = bisect_right(ranges, offset, key=_START)
    return after > 0 and offset < ranges[after - 1].stop


def text_contains(text: str, offset: int) -> bool:
    """Like `contains`, for JSON.

    >>> text_contains("[[0, 5], [8, 9]]", 4), text_contains("[[0, 5], [8, 9]]", 5)
    (True, False)
    """
    match = _RANGE.match(text, _seek(text, offset + 1, 0))
    return match is not None and int(match[1]) <= offset


def edited_text(text: str, added: Sequence[range], removed: Sequence[int]) -> str:
    """The JSON with the ranges `added`, and then without the offsets `removed`. Only their neighbours are decoded.

    >>> edited_text("[[0,5],[8,9],[11,12],[20,22]]", [range(5, 8)], [20])
    '[[0,9],[11,12],[21,22]]'
    """
    if len(added) == 1 and not removed and (extended := _extended(text, added[0])):
        return extended
    pieces: list[tuple[int, str]] = []  # with their first offset
    neighbours = []
    position = 0

    def copy_until(end: int) -> None:
        if first := _RANGE.search(text, position, end):
            pieces.append((int(first[1]), text[first.start() : text.rindex("]", 0, end) + 1]))

    for change in union(added, singles(removed)):
        end = _seek(text, change.start, position)
        copy_until(end)
        position = end
        while (match := _RANGE.search(text, position)) and int(match[1]) <= change.stop:
            neighbours.append(range(int(match[1]), int(match[2])))
            position = match.end()
    copy_until(len(text) - 1)
    changed = without(union(neighbours, added), removed)
    pieces += [(offsets.start, f"[{offsets.start},{offsets.stop}]") for offsets in changed]
    return f"[{','.join(piece for _, piece in sorted(pieces))}]"


def _extended(text: str, offsets: range) -> str | None:
    """The usual change of a single message: if these offsets only lengthen one range, the JSON with its new stop.

    >>> _extended("[[0,5],[8,9]]", range(5, 7)), _extended("[[0,5],[8,9]]", range(5, 8))
    ('[[0,7],[8,9]]', None)
    """
    before, old_stop, after = text.partition(f",{offsets.start}]")
    following = _RANGE.search(after)
    if not old_stop or not offsets or (following and int(following[1]) <= offsets.stop):
        return None
    return f"{before},{offsets.stop}]{after}"


def _seek(text: str, stop: int, position: int) -> int:
    """From a position on, find the first range with at least this stop, or else the end of the list."""

    def reaches(at: int) -> bool:
        match = _RANGE.search(text, at)
        return match is None or int(match[2]) >= stop

    position = bisect_left(range(len(text)), True, lo=position, key=reaches)  # noqa: FBT003  # the wanted value
    match = _RANGE.search(text, position)
    return match.start() if match else len(text) - 1
