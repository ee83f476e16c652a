"""The allowed differences when the offsets of a share group are described, altered or deleted, and afterwards."""

from __future__ import annotations

from tautolog.testing.compare.allowed.entries import Case, Status, allow
from tautolog.testing.compare.allowed.share_history import Place, ShareHistory, by_place
from tautolog.testing.compare.requests import errors_of, find
from tautolog.testing.compare.sides.client import SILENT


@allow(Status.LEGAL)
def _start_of_a_share_group(case: Case) -> bool:
    """The start offset of a share group may be any offset up to its first unfinished record. The lag counts."""
    if not case.is_at("describe_share_group_offsets", "start_offset", "is too low", "is too high"):
        return False
    history, place = _described(case)
    partition = history.partitions[place]
    ours, theirs = case.difference.expected, case.difference.actual
    passed = partition.finished | history.skippable(place)
    is_read = place in history.fetched or history.log_starts[place] > 0
    return is_read and theirs >= partition.min_start_offset and all(offset in passed for offset in range(ours, theirs))


@allow(Status.BEHAVIOUR)
def _share_start_before_the_first_acknowledgement(case: Case) -> bool:
    """Apache Kafka stores the start offset of a share group only with its first acknowledgement."""
    if not _is_about_progress(case, "-1 instead of a value") or case.difference.actual_entry["start_offset"] != -1:
        return False
    history, place = _described(case)
    return not history.partitions[place].has_stored_start


@allow(Status.BEHAVIOUR)
def _lag_of_skipped_records(case: Case) -> bool:
    """In Apache Kafka, deleted and aborted records count for the lag of a share group until a later acknowledgement."""
    if not case.is_at("describe_share_group_offsets", "lag", "is too high", "is too low"):
        return False
    history, place = _described(case)
    difference = case.difference
    start_offset = min(difference.expected_entry["start_offset"], difference.actual_entry["start_offset"])
    # A deleted record can count even if it is finished, because its acknowledgement need not be stored.
    skipped = history.skippable(place).union(range(history.log_starts[place]))
    return bool(abs(difference.actual - difference.expected) <= sum(offset >= start_offset for offset in skipped))


@allow(Status.BUG)
def _share_offset_of_an_unknown_partition(case: Case) -> bool:
    """DescribeShareGroupOffsets gets no response if it names a partition that its topic lacks, or has just lost."""
    if not case.is_at("describe_share_group_offsets", "", SILENT):
        return False
    if "UNKNOWN_TOPIC_OR_PARTITION" in errors_of(case.expected):
        return True
    # The coordinators learn of a deletion one after the other.
    change = [other for other in case.history if other.request.purpose == "step" and other.request.is_change][-1]
    results = (change.expected or {})["responses"]
    return change.request.api == "delete_topics" and any(not errors_of(topic) for topic in results)


@allow(Status.BEHAVIOUR)
def _negative_share_offset(case: Case) -> bool:
    """Apache Kafka accepts a start offset below -1 for a share group."""
    is_accepted = case.is_at("alter_share_group_offsets", "error_code", "NONE instead of INVALID_REQUEST")
    return is_accepted and any(offset < -1 for offset in find(case.request.values, "start_offset"))


@allow(Status.BEHAVIOUR, ends_example=True)
def _rest_of_an_altered_topic(case: Case) -> bool:
    """After AlterShareGroupOffsets for some partitions of a topic, Apache Kafka starts its other partitions at 0."""
    if not _is_about_progress(case, "a value instead of -1"):
        return False
    history, place = _described(case)
    ours, theirs = case.difference.expected_entry, case.difference.actual_entry
    return (ours["start_offset"], theirs["start_offset"]) == (-1, 0) and place[0] in history.altered_topic_ids


@allow(Status.BUG, ends_example=True)
def _share_state_in_memory_after_a_reset(case: Case) -> bool:
    """While a former member stays connected, Apache Kafka ignores that its group's offsets were altered or deleted."""
    if _is_about_progress(case):
        history, place = _described(case)
        return place in history.used_after_reset
    if case.request.api not in {"share_fetch", "share_acknowledge"} or not case.difference.path.startswith("responses"):
        return False
    ours, theirs = by_place(case.expected), by_place(case.actual)
    reset = ShareHistory(case, case.request.values["group_id"]).reset
    return any(ours.get(place) != theirs.get(place) for place in reset)


@allow(Status.BUG)
def _deletion_without_share_offsets(case: Case) -> bool:
    """DeleteShareGroupOffsets returns no result for its topics if the group has never had a partition."""
    if not case.is_at("delete_share_group_offsets", "responses", "lacks items") or case.difference.actual:
        return False
    return all(topic["error_code"] == "UNKNOWN_TOPIC_OR_PARTITION" for topic in case.difference.expected)


def _is_about_progress(case: Case, *hows: str) -> bool:
    return any(case.is_at("describe_share_group_offsets", field, *hows) for field in ("start_offset", "lag"))


def _described(case: Case) -> tuple[ShareHistory, Place]:
    """The group and the partition of a difference in DescribeShareGroupOffsets."""
    described = [
        (group["group_id"], place)
        for group in case.actual["groups"]
        for place, entry in by_place(group).items()
        if entry is case.difference.actual_entry
    ]
    group_id, place = described[0]
    return ShareHistory(case, group_id), place
