"""The allowed differences when the offsets of a share group are described, altered or deleted, and afterwards."""

from __future__ import annotations

from typing import Final

from tautolog.testing.conformance.compare.allowed.alternatives import probe
from tautolog.testing.conformance.compare.allowed.entries import Case, Status, allow, by_partition
from tautolog.testing.conformance.compare.allowed.group_history import group_of
from tautolog.testing.conformance.compare.allowed.log_history import log_start
from tautolog.testing.conformance.compare.allowed.share_partition import described
from tautolog.testing.conformance.compare.requests import errors_of, find, partitions_of
from tautolog.testing.conformance.compare.sides.client import SILENT

_DESCRIBED: Final = "DescribeShareGroupOffsets groups.topics.partitions."


@allow(Status.LEGAL, f"{_DESCRIBED}start_offset: is too (low|high)")
def _start_of_a_share_group(case: Case) -> bool:
    """The start offset of a share group may be any offset up to its first unfinished record. The lag counts."""
    partition = described(case)
    ours, theirs = case.difference.expected, case.difference.actual
    if theirs < max(0, partition.altered_start) or not (partition.was_fetched or log_start(case, *case.place)):
        return False
    passed = partition.finished | partition.skippable() if theirs > ours else ()
    return all(offset in passed for offset in range(ours, theirs))


@allow(Status.BEHAVIOUR, f"{_DESCRIBED}(start_offset|lag): -1 instead of a value")
def _share_start_before_the_first_acknowledgement(case: Case) -> bool:
    """Apache Kafka stores the start offset of a share group only with its first acknowledgement."""
    return case.difference.actual_entry["start_offset"] == -1 and not described(case).has_stored_start


@allow(Status.BEHAVIOUR, f"{_DESCRIBED}lag: is too (low|high)")
def _lag_of_skipped_records(case: Case) -> bool:
    """In Apache Kafka, deleted and aborted records count for the lag of a share group until a later acknowledgement."""
    difference = case.difference
    start_offset = min(difference.expected_entry["start_offset"], difference.actual_entry["start_offset"])
    # A deleted record can count even if it is finished, because its acknowledgement need not be stored.
    skipped = described(case).skippable().union(range(log_start(case, *case.place)))
    return bool(abs(difference.actual - difference.expected) <= sum(offset >= start_offset for offset in skipped))


@allow(Status.BUG, f"DescribeShareGroupOffsets: {SILENT}")
def _share_offset_of_an_unknown_partition(case: Case) -> bool:
    """DescribeShareGroupOffsets gets no response if it names a partition that its topic lacks, or has just lost."""
    topics = [topic for group in case.expected["groups"] for topic in group["topics"]]
    if any(topic["topic_id"] and "UNKNOWN_TOPIC_OR_PARTITION" in errors_of(topic) for topic in topics):
        return True
    # The coordinators learn of a deletion one after the other.
    change = [other for other in case.history if other.request.purpose == "step" and other.request.is_change][-1]
    results = (change.expected or {})["responses"]
    return change.request.api == "delete_topics" and any(not errors_of(topic) for topic in results)


@allow(Status.BEHAVIOUR, "AlterShareGroupOffsets .*partitions.error_code: NONE instead of INVALID_REQUEST")
def _negative_share_offset(case: Case) -> bool:
    """Apache Kafka accepts a start offset below -1 for a share group."""
    return bool(by_partition(case.request.values)[case.place]["start_offset"] < -1)


@allow(Status.BEHAVIOUR, f"{_DESCRIBED}(start_offset|lag): a value instead of -1", ends_example=True)
def _rest_of_an_altered_topic(case: Case) -> bool:
    """After AlterShareGroupOffsets for some partitions of a topic, Apache Kafka starts its other partitions at 0."""
    ours, theirs = case.difference.expected_entry, case.difference.actual_entry
    return (ours["start_offset"], theirs["start_offset"]) == (-1, 0) and any(
        topic == case.place[0]
        for change in case.earlier("alter_share_group_offsets")
        if change.request.values["group_id"] == group_of(case)
        for topic, _, _ in partitions_of(change.expected or {})
    )


@allow(Status.BUG, "DeleteShareGroupOffsets responses: lacks items")
def _deletion_without_share_offsets(case: Case) -> bool:
    """DeleteShareGroupOffsets returns no result for its topics if the group has never had a partition."""
    if case.difference.actual or any(
        errors_of(topic) != {"UNKNOWN_TOPIC_OR_PARTITION"} for topic in case.difference.expected
    ):
        return False
    group = {"group_id": case.request.values["group_id"], "topics": None}
    return not any(find(case.response_to(probe("describe_share_group_offsets", 0, groups=[group])), "partitions"))
