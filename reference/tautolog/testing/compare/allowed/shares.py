"""The allowed differences of the records and offsets of share groups."""

from __future__ import annotations

from itertools import pairwise
from typing import Final

from tautolog.testing.compare.allowed.entries import OF_LISTS, Case, Status, allow
from tautolog.testing.compare.allowed.log_history import log_start
from tautolog.testing.compare.differences import Kind
from tautolog.testing.compare.requests import Values, errors_of, find, partitions_of, topic_of
from tautolog.testing.compare.script import outcome_of
from tautolog.testing.compare.sides.client import SILENT

_RELEASE: Final = 2


_MANY: Final = 1000
"""No example has so many records in one partition."""
_MAX_SPAN: Final = 10_000
"""No example has more records, but a wrong response may have any offset."""


def _by_id(values: Values) -> dict[tuple[str, int], Values]:
    """The entry of each partition. A session can have two ids for the name of one topic."""
    topics = values.get("topics") or values.get("responses") or ()
    return {(topic["topic_id"], entry["partition_index"]): entry for topic in topics for entry in topic["partitions"]}


@allow(Status.LEGAL)
def _idle_share_partition(case: Case) -> bool:
    """A ShareFetch may list or leave out a partition for which it has no records, no error and no acknowledgement."""
    if not case.is_at("share_fetch", "", *OF_LISTS) or not case.difference.path.endswith(("responses", "partitions")):
        return False
    acknowledged = {place for place, entry in _by_id(case.request.values).items() if entry["acknowledgement_batches"]}
    ours, theirs = _by_id(case.expected), _by_id(case.actual)
    one_sided = {place: (ours | theirs)[place] for place in ours.keys() ^ theirs.keys()}
    is_idle = not any(entry["acquired_records"] or errors_of(entry) for entry in one_sided.values())
    return bool(one_sided) and is_idle and acknowledged.isdisjoint(one_sided)


@allow(Status.LEGAL)
def _nothing_to_acknowledge(case: Case) -> bool:
    """A ShareAcknowledge may list or leave out a partition for which it has no acknowledgement."""
    if not case.is_at("share_acknowledge", "", *OF_LISTS):
        return False
    acknowledged = {place for place, entry in _by_id(case.request.values).items() if entry["acknowledgement_batches"]}
    ours, theirs = _by_id(case.expected).keys(), _by_id(case.actual).keys()
    return ours != theirs and acknowledged.isdisjoint(ours ^ theirs)


@allow(Status.LEGAL, ends_example=True)
def _some_share_partitions(case: Case) -> bool:
    """A ShareFetch may end as soon as one of its partitions has records or an error, while others are still loaded."""
    if case.request.api != "share_fetch" or case.difference.how not in OF_LISTS:
        return False
    ours, theirs = (
        {place: entry for place, entry in _by_id(side).items() if entry["acquired_records"] or errors_of(entry)}
        for side in (case.expected, case.actual)
    )
    if errors_of(case.expected) and not any(find(case.expected, "acquired_records")):  # the reference has ended so
        return errors_of(case.expected) == errors_of(case.actual) and any(find(case.actual, "acquired_records"))
    return bool(theirs) and theirs.keys() < ours.keys() and all(ours[place] == theirs[place] for place in theirs)


@allow(Status.LEGAL, ends_example=True)
def _release_beside_the_fetch(case: Case) -> bool:
    """A ShareFetch need not acquire the records that it releases itself, because it may do both at once."""
    if case.request.api != "share_fetch" or case.difference.kind != Kind.WRONG_DATA:
        return False
    released = {
        (topic, index, offset)
        for topic, index, entry in partitions_of(case.request.values)
        for span in entry["acknowledgement_batches"]
        if _RELEASE in span["acknowledge_types"]
        for offset in range(span["first_offset"], span["last_offset"] + 1)
    }
    ours, theirs = _acquired(case.expected), _acquired(case.actual)
    return bool(ours - theirs) and bool(ours & released) and theirs.isdisjoint(released)


@allow(Status.LEGAL, ends_example=True)
def _share_partition_without_state(case: Case) -> bool:
    """A partition that is deleted, or was never assigned, has no state. A ShareFetch of its session may fail for it."""
    if case.request.api != "share_fetch":
        return False
    ours, theirs = (
        {place for place, entry in _by_id(side).items() if entry["error_code"] == "UNKNOWN_SERVER_ERROR"}
        for side in (case.expected, case.actual)
    )
    assigned = {
        (topic["topic_id"], index)
        for exchange in case.earlier("share_group_heartbeat")
        if exchange.request.values["group_id"] == case.request.values["group_id"]
        for topics in find(exchange.expected, "topic_partitions")
        for topic in topics
        for index in topic["partitions"]
    }
    deleted = {place for place, entry in _by_id(case.expected).items() if entry["error_code"] == "UNKNOWN_TOPIC_ID"}
    return ours != theirs and (assigned - deleted).isdisjoint(ours ^ theirs)


@allow(Status.BEHAVIOUR)
def _share_start_before_the_first_acknowledgement(case: Case) -> bool:
    """Apache Kafka stores the start offset of a share group only with its first acknowledgement."""
    if not case.is_at("describe_share_group_offsets", "") or not case.difference.path.endswith(("start_offset", "lag")):
        return False
    index = case.difference.actual_entry["partition_index"]
    topics = {
        topic_of(topic)
        for group in case.actual["groups"]
        for topic in group["topics"]
        if any(partition is case.difference.actual_entry for partition in topic["partitions"])
    }
    is_acknowledged = any(
        topic in topics and other == index and entry["acknowledgement_batches"]
        for exchange in case.earlier("share_fetch", "share_acknowledge")
        if outcome_of(exchange.expected) == "ok"
        for topic, other, entry in partitions_of(exchange.request.values)
    )
    return case.difference.actual_entry["start_offset"] == -1 and not is_acknowledged


@allow(Status.BEHAVIOUR)
def _share_start_after_a_repeated_acknowledgement(case: Case) -> bool:
    """Apache Kafka does not store a share group's start offset for an acknowledgement of records that lie before it."""
    if not case.is_at("describe_share_group_offsets", "start_offset", "is too low"):
        return False
    ours, theirs = case.difference.expected_entry, case.difference.actual_entry
    first_offsets = [
        entry["acknowledgement_batches"][0]["first_offset"]
        for exchange in case.earlier("share_fetch", "share_acknowledge")
        for topic, index, entry in partitions_of(exchange.request.values)
        if (topic, index) == case.place and entry["acknowledgement_batches"]
    ]
    is_repeated = any(
        offset < ours["start_offset"] and offset <= earlier for earlier, offset in pairwise(first_offsets)
    )
    return is_repeated and ours.get("lag") == theirs.get("lag")


@allow(Status.BEHAVIOUR)
def _lag_of_deleted_records(case: Case) -> bool:
    """In Apache Kafka, the start offset and the lag of a share group follow DeleteRecords only later."""
    is_behind = case.is_at("describe_share_group_offsets", "start_offset", "is too low")
    if not is_behind and not case.is_at("describe_share_group_offsets", "lag", "is too high"):
        return False
    entry = case.difference.actual_entry
    places = [place[:2] for group in case.actual["groups"] for place in partitions_of(group) if place[2] is entry]
    excess = abs(case.difference.actual - case.difference.expected)
    return any(excess <= log_start(case, *place) - entry["start_offset"] for place in places)


@allow(Status.BUG)
def _share_offset_of_an_unknown_partition(case: Case) -> bool:
    """DescribeShareGroupOffsets gets no response if it names a partition that its topic does not have."""
    is_silent = case.is_at("describe_share_group_offsets", "", SILENT)
    return is_silent and "UNKNOWN_TOPIC_OR_PARTITION" in errors_of(case.expected)


@allow(Status.BEHAVIOUR)
def _negative_share_offset(case: Case) -> bool:
    """Apache Kafka accepts a start offset below -1 for a share group."""
    is_accepted = case.is_at("alter_share_group_offsets", "error_code", "NONE instead of INVALID_REQUEST")
    return is_accepted and any(offset < -1 for offset in find(case.request.values, "start_offset"))


@allow(Status.LEGAL, ends_example=True)
def _empty_fetch_after_a_deletion(case: Case) -> bool:
    """After DeleteRecords, a ShareFetch may only move the start of the group, and return no records."""
    if case.request.api != "share_fetch" or case.difference.how != "lacks items" or errors_of(case.actual):
        return False
    deleted: set[tuple[str, int]] = set()
    for exchange in case.earlier("share_fetch", "delete_records"):
        for topic, index, result in partitions_of(exchange.expected or {}):
            if result.get("low_watermark", 0) > 0:
                deleted.add((topic, index))
            elif result.get("acquired_records") and exchange.request is not case.request:
                deleted.discard((topic, index))
    ours, theirs = (
        {place[:2] for place in partitions_of(side) if place[2]["acquired_records"]}
        for side in (case.expected, case.actual)
    )
    return theirs < ours and ours - theirs <= deleted


@allow(Status.BEHAVIOUR, ends_example=True)
def _rest_of_an_altered_topic(case: Case) -> bool:
    """After AlterShareGroupOffsets for some partitions of a topic, Apache Kafka starts its other partitions at 0."""
    ours, theirs = case.difference.expected_entry, case.difference.actual_entry
    if not case.is_at("describe_share_group_offsets", "", "a value instead of -1"):
        return False
    topics = {place[0] for group in case.actual["groups"] for place in partitions_of(group) if place[2] is theirs}
    altered = {
        topic
        for exchange in case.earlier("alter_share_group_offsets")
        for topic, _, result in partitions_of(exchange.expected or {})
        if not errors_of(result)
    }
    return (ours["start_offset"], theirs["start_offset"]) == (-1, 0) and topics <= altered


@allow(Status.LEGAL, ends_example=True)
def _aborted_records_use_up_the_limit(case: Case) -> bool:
    """A `read_committed` ShareFetch may count the aborted records that it skips towards `max_records`."""
    if case.request.api != "share_fetch" or case.difference.kind != Kind.WRONG_DATA:
        return False
    configs = find([other.request.values for other in case.earlier("incremental_alter_configs")], "configs")
    is_committed = any(config["value"] == "read_committed" for entries in configs for config in entries)
    batches = find([other.request.values for other in case.earlier("produce")], "records")
    may_skip = any(batch.get("transactional") for batch in batches) and case.request.values["max_records"] < _MANY
    ours, theirs = _acquired(case.expected), _acquired(case.actual)
    return is_committed and may_skip and theirs < ours and sorted(ours)[: len(theirs)] == sorted(theirs)


@allow(Status.BEHAVIOUR, ends_example=True)
def _topic_after_its_subscription(case: Case) -> bool:
    """With `latest`, Apache Kafka can skip the first records of a topic created after a subscription to it."""
    if case.request.api != "share_fetch" or case.difference.kind != Kind.WRONG_DATA:
        return False
    configs = find([other.request.values for other in case.earlier("incremental_alter_configs")], "configs")
    if not any(config["value"] == "latest" for entries in configs for config in entries):
        return False
    subscribed: set[str] = set()
    late: set[str] = set()
    for exchange in case.earlier("share_group_heartbeat", "create_topics"):
        values = exchange.request.values
        if exchange.request.api == "create_topics" and not values.get("validate_only"):
            late |= subscribed & {
                topic["name"] for topic in (exchange.expected or {})["topics"] if not errors_of(topic)
            }
        elif values.get("group_id") == case.request.values["group_id"] and outcome_of(exchange.expected) == "ok":
            subscribed.update(values["subscribed_topic_names"] or ())
    ours, theirs = _acquired(case.expected), _acquired(case.actual)
    skipped = ours - theirs
    return bool(skipped) and all(
        topic in late and not any(other[:2] == (topic, index) and other[2] < offset for other in theirs)
        for topic, index, offset in skipped
    )


@allow(Status.LEGAL)
def _ranges_of_acquired_records(case: Case) -> bool:
    """A ShareFetch may join neighbouring ranges with the same delivery count, or split them."""
    if case.request.api != "share_fetch" or "acquired_records" not in case.difference.path:
        return False
    ours, theirs = (
        sorted(
            (place, offset, span["delivery_count"])
            for place, entry in _by_id(side).items()
            for span in entry["acquired_records"]
            for offset in _offsets_of(span)
        )
        for side in (case.expected, case.actual)
    )
    is_redelivery = any(count > 1 for _, _, count in ours)  # `batch_size` decides the ranges of a first delivery
    return is_redelivery and ours == theirs


@allow(Status.BEHAVIOUR, ends_example=True)
def _locks_in_a_forgotten_partition(case: Case) -> bool:
    """When a share session ends, Apache Kafka releases no records of a partition that the session has forgotten."""
    if case.request.api != "share_fetch" or case.difference.kind != Kind.WRONG_DATA:
        return False
    forgotten = {
        place[:2]
        for exchange in case.earlier("share_fetch")
        for place in partitions_of({"topics": exchange.request.values.get("forgotten_topics_data")})
    }
    ours, theirs = _acquired(case.expected), _acquired(case.actual)
    earlier = [exchange for exchange in case.earlier("share_fetch") if exchange.request is not case.request]
    locked = {record for exchange in earlier for record in _acquired(exchange.expected or {})}
    return theirs < ours and all(record in locked and record[:2] in forgotten for record in ours - theirs)


def _offsets_of(span: Values) -> range:
    return range(span["first_offset"], min(span["last_offset"] + 1, span["first_offset"] + _MAX_SPAN))


def _acquired(response: Values) -> set[tuple[str, int, int]]:
    return {
        (topic, index, offset)
        for topic, index, entry in partitions_of(response)
        for span in entry["acquired_records"]
        for offset in _offsets_of(span)
    }
