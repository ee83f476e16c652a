"""The allowed differences in the records and offsets of a log."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from copy import deepcopy
from math import inf
from typing import Final

import attrs

from tautolog.testing.conformance.compare.allowed.alternatives import probe
from tautolog.testing.conformance.compare.allowed.entries import (
    Case,
    Status,
    allow,
    by_partition,
    follows_from_any,
    response_at_the_end,
)
from tautolog.testing.conformance.compare.allowed.log_history import (
    ABORT,
    log_start,
    marker_of,
    records_in,
    topic_configs,
    topics_with_config,
)
from tautolog.testing.conformance.compare.requests import Request, Values, find

_LISTED: Final = r"ListOffsets topics\.partitions\.(offset|timestamp|leader_epoch): "
_LATEST: Final = -1
_LARGEST_TIMESTAMP: Final = -3


@allow(Status.LEGAL, "(Share)?Fetch .*partitions.records: lacks items", ends_example=True)
def _compaction_has_run(case: Case) -> bool:
    """A compacted topic may at any time lose a record that is aborted, or has a later, committed one with its key."""
    if case.place[0] not in topics_with_config(case, "compact"):
        return False
    ours, theirs = case.difference.expected, case.difference.actual
    returned = {record["offset"] for record in theirs}
    aborted = {record["offset"] for record in ours if marker_of(record, ours) == ABORT}
    stable_offset = case.difference.expected_entry.get("last_stable_offset", inf)
    latest = {
        record["key"]: record["offset"]
        for record in ours
        if not record["is_control"] and record["offset"] < stable_offset and record["offset"] not in aborted
    }
    return all(
        not record["is_control"] and (latest.get(record["key"], -1) > record["offset"] or record["offset"] in aborted)
        for record in ours
        if record["offset"] not in returned
    )


@allow(Status.BEHAVIOUR, "DeleteRecords .*error_code: POLICY_VIOLATION", ends_example=True)
def _deletion_without_a_cleanup_policy(case: Case) -> bool:
    """Apache Kafka 3 refuses DeleteRecords for a topic whose `cleanup.policy` is empty."""
    return topic_configs(case, case.place[0])["cleanup.policy"] == ""


@allow(Status.BEHAVIOUR, "(Share)?Fetch .*records.timestamp: ", _LISTED, ends_example=True)
def _log_append_time_of_a_producer(case: Case) -> bool:
    """If Apache Kafka compresses a batch that falsely claims LogAppendTime, all records get its largest timestamp."""

    def level(batch: Values) -> None:
        largest = max((entry["timestamp"] for entry in batch["entries"]), key=_order_of)
        for entry in batch["entries"]:
            entry["timestamp"] = largest

    return _follows_from_other_batches(case, "log append time", level)


@allow(Status.BEHAVIOUR, "(Share)?Fetch .*records.max_timestamp: ", _LISTED, ends_example=True)
def _max_timestamp_of_a_compressed_batch(case: Case) -> bool:
    """Apache Kafka also corrects a max timestamp that is too high in a large compressed batch."""

    def correct(batch: Values) -> None:
        if batch["codec"] != "uncompressed":
            batch["damage"] = None

    return _follows_from_other_batches(case, "max timestamp too high", correct)


def _follows_from_other_batches(case: Case, damage: str, change: Callable[[Values], None]) -> bool:
    """Whether the response is right if the broker has changed the batches with this damage, in one request or all."""
    replacements = {}
    for index, exchange in enumerate(case.history):
        request = exchange.request
        if request.api == "produce" and damage in find(list(find(request.values, "records")), "damage"):
            values = deepcopy(request.values)
            for batch in find(values, "records"):
                if batch["damage"] == damage:
                    change(batch)
            replacements[index] = [attrs.evolve(request, values=values)]
    singles = [{index: requests} for index, requests in replacements.items()]
    return bool(replacements) and follows_from_any(case, [replacements, *singles])


def _order_of(timestamp: int | str) -> tuple[bool, int]:
    """A drawn number is 0 or -1, so it lies before each symbol."""
    return type(timestamp) is str, int(str(timestamp).removeprefix("t"))


@allow(Status.BUG, _LISTED)
def _max_timestamp_of_a_deleted_record(case: Case) -> bool:
    """ListOffsets for the largest timestamp can return a record that DeleteRecords has deleted."""
    theirs = case.difference.actual_entry
    if _asked(case) != _LARGEST_TIMESTAMP or not 0 <= theirs["offset"] < log_start(case, *case.place):
        return False
    results = _without_deletions(case, _LARGEST_TIMESTAMP, isolation_level=0)
    return any(all(ours[field] == value for field, value in theirs.items()) for ours in results)


@allow(Status.BEHAVIOUR, f"{_LISTED}a value instead of -1")
def _max_timestamp_without_timestamps(case: Case) -> bool:
    """If no record has a timestamp, Apache Kafka returns the first one as that with the largest timestamp."""
    theirs = case.difference.actual_entry
    if _asked(case) != _LARGEST_TIMESTAMP or theirs["timestamp"] != -1:
        return False
    return any(record["offset"] == theirs["offset"] for record in records_in(case, *case.place)[:1])


@allow(Status.BUG, f"{_LISTED}-1 instead of a value")
def _search_by_time_after_a_deletion(case: Case) -> bool:
    """If the first match of a search by time is deleted, the search can find nothing although later records match."""
    timestamp, start = _asked(case), log_start(case, *case.place)
    if (type(timestamp) is int and timestamp < 0) or case.difference.actual_entry["offset"] != -1:
        return False
    return any(0 <= ours["offset"] < start for ours in _without_deletions(case, timestamp, isolation_level=0))


@allow(Status.BUG, "Fetch .*last_stable_offset: is too low", "ListOffsets .*offset: is too low")
def _stable_offset_below_the_start(case: Case) -> bool:
    """After DeleteRecords inside an open transaction, the last stable offset can be below the log start offset."""
    is_stable = case.request.api == "fetch" or (case.request.values.get("isolation_level") and _asked(case) == _LATEST)
    if not is_stable or case.difference.expected != log_start(case, *case.place):
        return False
    results = _without_deletions(case, _LATEST, isolation_level=1)
    return any(ours["offset"] <= case.difference.actual for ours in results)


def _asked(case: Case) -> int | str:
    """The timestamp that a ListOffsets has for the differing partition."""
    timestamp: int | str = by_partition(case.request.values)[case.place]["timestamp"]
    return timestamp


def _without_deletions(case: Case, timestamp: int | str, isolation_level: int) -> Iterator[Values]:
    """What ListOffsets would return for the differing partition without its last DeleteRecords, and so on."""
    topic, index = case.place
    topics = [{"name": topic, "partitions": [{"partition_index": index, "timestamp": timestamp}]}]
    listing = probe("list_offsets", 7, replica_id=-1, isolation_level=isolation_level, topics=topics)
    omitted: dict[int, list[Request]] = {}
    for position, exchange in reversed(list(enumerate(case.history))):
        if by_partition(exchange.expected or {}).get(case.place, {}).get("low_watermark", 0) > 0:
            omitted[position] = []
            yield by_partition(response_at_the_end(case, listing, omitted))[case.place]
