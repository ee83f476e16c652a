"""The allowed differences in the records and offsets that Fetch and ListOffsets find in a log."""

from __future__ import annotations

from collections.abc import Iterator
from math import inf
from typing import Final

from tautolog.testing.compare.allowed.entries import Case, Status, allow
from tautolog.testing.compare.allowed.log_history import log_start, topics_with_config, written_batches
from tautolog.testing.compare.differences import Kind
from tautolog.testing.compare.requests import Values, find, partitions_of
from tautolog.testing.compare.sides.batches import TOO_HIGH_MS

_ABORT_KEY: Final = "\0\0\0\0"


@allow(Status.LEGAL, ends_example=True)
def _compaction_has_run(case: Case) -> bool:
    """A compacted topic may at any time lose a record that is aborted, or has a later, committed one with its key."""
    if not case.difference.path.endswith("partitions.records") or case.difference.how != "lacks items":
        return False
    if case.place[0] not in topics_with_config(case, "compact"):
        return False
    ours, theirs = case.difference.expected, case.difference.actual
    returned = {record["offset"] for record in theirs}
    stable_offset = case.difference.expected_entry.get("last_stable_offset", inf)
    latest = {
        record["key"]: record["offset"]
        for record in ours
        if not record["is_control"] and record["offset"] < stable_offset and not _is_aborted(record, ours)
    }
    return all(
        not record["is_control"] and (latest.get(record["key"], -1) > record["offset"] or _is_aborted(record, ours))
        for record in ours
        if record["offset"] not in returned
    )


def _is_aborted(record: Values, records: list[Values]) -> bool:
    later = [other for other in records if other["offset"] > record["offset"]]
    markers = [other["key"] for other in later if other["is_control"] and other["producer_id"] == record["producer_id"]]
    return bool(record["is_transactional"]) and markers[:1] == [_ABORT_KEY]


@allow(Status.BEHAVIOUR, ends_example=True)
def _log_append_time_of_a_producer(case: Case) -> bool:
    """If Apache Kafka compresses a batch that falsely claims LogAppendTime, all records get its largest timestamp."""
    if case.request.api not in {"fetch", "share_fetch", "list_offsets"}:
        return False
    batches = [batch for place in partitions_of(case.actual) for batch in written_batches(case, *place[:2])]
    is_marked = any(batch["damage"] == "log append time" for batch in batches)
    entry = case.difference.actual_entry
    if case.difference.path.endswith("records.timestamp"):
        return is_marked and entry["timestamp"] == entry["max_timestamp"]
    is_search = any(asked not in (-1, -2) for asked, _, _ in _listed_offsets(case))
    return is_marked and is_search and 0 <= entry["offset"] <= case.difference.expected_entry["offset"]


@allow(Status.BEHAVIOUR, ends_example=True)
def _max_timestamp_of_a_compressed_batch(case: Case) -> bool:
    """Apache Kafka also corrects a max timestamp that is too high in a large compressed batch."""
    if case.request.api not in {"fetch", "share_fetch", "list_offsets"}:
        return False
    damaged = {
        place[:2]
        for place in partitions_of(case.actual)
        for batch in written_batches(case, *place[:2])
        if batch["damage"] == "max timestamp too high" and batch["codec"] != "uncompressed"
    }
    if case.difference.path.endswith("records.max_timestamp"):
        entry = case.difference.actual_entry
        is_damage = int(case.difference.expected[1:]) - int(case.difference.actual[1:]) == TOO_HIGH_MS
        return is_damage and any(
            (topic, index) in damaged and any(record is entry for record in result["records"])
            for topic, index, result in partitions_of(case.actual)
        )
    return (
        any(timestamp == -3 and offset >= 0 for timestamp, offset, _ in _listed_offsets(case)) and case.place in damaged
    )


@allow(Status.BUG)
def _max_timestamp_of_a_deleted_record(case: Case) -> bool:
    """ListOffsets for the largest timestamp can return a record that DeleteRecords has deleted."""
    return any(timestamp == -3 and 0 <= offset < start for timestamp, offset, start in _listed_offsets(case))


@allow(Status.BEHAVIOUR)
def _max_timestamp_without_timestamps(case: Case) -> bool:
    """If no record has a timestamp, Apache Kafka returns the first one as that with the largest timestamp."""
    is_largest = any(timestamp == -3 for timestamp, _, _ in _listed_offsets(case))
    theirs = case.difference.actual_entry
    if not is_largest or not theirs["timestamp"] == case.difference.expected_entry["offset"] == -1:
        return False
    return theirs["offset"] >= 0 and -1 in find(list(written_batches(case, *case.place)), "timestamp")


@allow(Status.BUG)
def _search_by_time_after_a_deletion(case: Case) -> bool:
    """After DeleteRecords, a search by time can find nothing although later records match."""
    searches = _listed_offsets(case)
    return any(
        (type(timestamp) is str or timestamp == 0) and offset == -1 and start for timestamp, offset, start in searches
    )


@allow(Status.BUG)
def _stable_offset_below_the_start(case: Case) -> bool:
    """After DeleteRecords inside an open transaction, the last stable offset can be below the log start offset."""
    ours, theirs = case.difference.expected_entry, case.difference.actual_entry
    if case.is_at("fetch", "last_stable_offset", "is too low"):
        places = [place[:2] for place in partitions_of(case.actual) if place[2] is theirs]
        return any(ours["last_stable_offset"] == log_start(case, *place) < ours["high_watermark"] for place in places)
    is_committed = case.request.values.get("isolation_level") == 1
    return is_committed and any(
        timestamp == -1 and 0 <= theirs["offset"] < start == ours["offset"]
        for timestamp, _, start in _listed_offsets(case)
    )


def _listed_offsets(case: Case) -> Iterator[tuple[int | str, int, int]]:
    """For a difference in a partition of ListOffsets: the timestamp, the broker's offset, and the log start offset."""
    if case.request.api != "list_offsets" or case.difference.kind != Kind.WRONG_DATA:
        return
    for topic, index, entry in partitions_of(case.actual):
        if entry is case.difference.actual_entry:
            for *place, asked in partitions_of(case.request.values):
                if place == [topic, index]:
                    yield asked["timestamp"], entry["offset"], log_start(case, topic, index)
