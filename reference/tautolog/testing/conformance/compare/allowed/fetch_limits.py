"""The allowed differences in how much a Fetch returns.

The size of a batch depends on the broker's compressor, so a response is judged by bounds for that size.
"""

from __future__ import annotations

from ast import literal_eval
from itertools import groupby, takewhile
from operator import itemgetter
from typing import Final, TypeAlias

from tautolog.protocol.records.batch import HEADER_SIZE
from tautolog.testing.conformance.compare.allowed.entries import OTHER_ITEMS, Case, Status, allow, by_partition
from tautolog.testing.conformance.compare.drawing.meanings.records import FUTURE
from tautolog.testing.conformance.compare.requests import Values, find

_Place: TypeAlias = tuple[str, int]
_OWN_LIMIT_BYTES: Final = 2**20
"""A broker may end a larger response, or a segment, although the request allows more."""
_MIN_RECORD_BYTES: Final = 7
_MAX_RECORD_BYTES: Final = 20
"""Without the key, the value and the headers."""
_MAX_FRAME_BYTES: Final = 40
"""What a codec adds to bytes that it cannot compress."""


@allow(Status.LEGAL, f"Fetch responses(.partitions(.records)?)?: {OTHER_ITEMS}")
def _records_within_the_limits(case: Case) -> bool:
    """A fetch that makes progress may end at another batch, if it keeps its limits and the next batch may not fit.

    What fits depends on the compressor, on how a broker counts a batch that does not fit, and on the order in which a
    session reads its partitions. A read may also end with a segment.
    """
    if not any(find(case.expected, "records")) or not any(find(case.actual, "records")):
        return False
    if case.difference.path.endswith("records"):
        return _may_end_elsewhere(case, case.place)
    places = by_partition(case.expected).keys() ^ by_partition(case.actual).keys()  # a session leaves out idle ones
    return _is_incremental(case) and bool(places) and all(_may_end_elsewhere(case, place) for place in places)


def _may_end_elsewhere(case: Case, place: _Place) -> bool:
    ours, theirs = _records(case.expected, place), _records(case.actual, place)
    shorter, longer = sorted([ours, theirs], key=len)
    if len(ours) == len(theirs) or longer[: len(shorter)] != shorter or longer[-1]["offset"] >= _end(case, place):
        return False
    if longer is theirs:
        return _keeps_the_limits(case)
    if theirs and _has_distant_timestamp(case, place):
        return True
    before = takewhile(place.__ne__, by_partition(case.request.values))
    if not theirs and not _is_incremental(case) and not any(_records(case.actual, other) for other in before):
        return False  # the first batch of a response must come, whatever its size is
    needed = {other: _needed_bytes(case, other) for other in {place, *by_partition(case.actual)}}
    is_full = sum(needed.values()) > min(case.request.values["max_bytes"], _OWN_LIMIT_BYTES)
    return bool(is_full or needed[place] > _asked(case)[place]["partition_max_bytes"])


def _keeps_the_limits(case: Case) -> bool:
    """Only one batch of a response may exceed a limit."""
    asked = _asked(case)
    batches = {place: _batches(entry["records"]) for place, entry in by_partition(case.actual).items()}
    sizes = {place: sum(map(_min_bytes, own)) for place, own in batches.items() if own}
    if sum(sizes.values()) > case.request.values["max_bytes"]:
        return sum(map(len, batches.values())) == 1
    return sum(len(batches[place]) for place, size in sizes.items() if size > asked[place]["partition_max_bytes"]) <= 1


def _needed_bytes(case: Case, place: _Place) -> int:
    """At most so much would a partition take with its next batch. Apache Kafka sends a part of that batch."""
    theirs, asked = _records(case.actual, place), _asked(case)[place]
    returned = sum(map(_max_bytes, _batches(theirs)))
    if following := _batches(_records(case.expected, place)[len(theirs) :]):
        return returned + _max_bytes(following[0])
    next_offset = theirs[-1]["offset"] + 1 if theirs else asked["fetch_offset"]
    return max(returned, asked["partition_max_bytes"]) if next_offset < _end(case, place) else returned


def _has_distant_timestamp(case: Case, place: _Place) -> bool:
    """A batch days apart from the others rolls a segment. Apache Kafka rolls it even if it then refuses the batch."""
    writes = [by_partition(exchange.request.values) for exchange in case.earlier("produce")]
    return not {0, FUTURE}.isdisjoint(
        find([write[place]["records"] for write in writes if place in write], "timestamp")
    )


def _is_incremental(case: Case) -> bool:
    return bool(case.request.values.get("session_epoch", 0) > 0)


def _asked(case: Case) -> dict[_Place, Values]:
    """The position and the limit of each partition. A session has them from its earlier requests."""
    asked: dict[_Place, Values] = {}
    for exchange in case.earlier("fetch"):
        if exchange.request.client == case.request.client and (exchange.expected or {}).get("error_code") == "NONE":
            asked |= by_partition(exchange.request.values)
    return asked | by_partition(case.request.values)


def _end(case: Case, place: _Place) -> int:
    entry = (by_partition(case.actual) | by_partition(case.expected))[place]
    return int(entry["last_stable_offset" if case.request.values["isolation_level"] else "high_watermark"])


def _records(response: Values, place: _Place) -> list[Values]:
    return list(by_partition(response).get(place, {}).get("records", ()))


def _batches(records: list[Values]) -> list[list[Values]]:
    return [list(batch) for _, batch in groupby(records, itemgetter("batch"))]


def _min_bytes(batch: list[Values]) -> int:
    """No codec shortens a long drawn value, but each can refer to its copy."""
    if batch[0]["codec"]:
        return HEADER_SIZE + max(size for record in batch for size in _content_bytes(record))
    return HEADER_SIZE + sum(_MIN_RECORD_BYTES + sum(_content_bytes(record)) for record in batch)


def _max_bytes(batch: list[Values]) -> int:
    size = HEADER_SIZE + sum(_MAX_RECORD_BYTES + sum(_content_bytes(record)) for record in batch)
    return size + _MAX_FRAME_BYTES if batch[0]["codec"] else size


def _content_bytes(record: Values) -> list[int]:
    """The normal form has the length of a long content in the place of its bytes."""
    headers = [part for header in literal_eval(record["headers"]) for part in header]
    texts = [(text or "").partition(" bytes with the CRC") for text in (record["key"], record["value"], *headers)]
    return [int(text) if is_long else len(text) for text, is_long, _ in texts]
