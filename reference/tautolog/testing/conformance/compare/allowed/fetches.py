"""The allowed differences of Fetch: its sessions, its lists, and how long it waits."""

from __future__ import annotations

from typing import Final

import attrs

from tautolog.protocol.records.batch import HEADER_SIZE
from tautolog.testing.conformance.compare.allowed.entries import (
    OTHER_ITEMS,
    Case,
    Status,
    allow,
    by_partition,
    follows_from_any,
    position_of,
)
from tautolog.testing.conformance.compare.allowed.log_history import (
    CODECS,
    log_start,
    topic_configs,
    topics_with_config,
)
from tautolog.testing.conformance.compare.differences import EARLY, reactions_to
from tautolog.testing.conformance.compare.requests import Request, Values, errors_of, find, partitions_of
from tautolog.testing.conformance.compare.sides.client import SILENT

_OF_DELETED_TOPICS: Final = frozenset(["UNKNOWN_TOPIC_OR_PARTITION", "UNKNOWN_TOPIC_ID", "NOT_LEADER_OR_FOLLOWER"])
_CHANGING: Final = "(error_code|high_watermark|last_stable_offset|records|aborted_transactions)"


@allow(Status.LEGAL, "Fetch session_id: ", ends_example=True)
def _no_fetch_session(case: Case) -> bool:
    """A broker may decline to open a fetch session."""
    return case.request.values.get("session_epoch") == 0 and case.difference.actual == 0


@allow(Status.LEGAL, f"Fetch .*aborted_transactions: {OTHER_ITEMS}")
def _later_aborted_transactions(case: Case) -> bool:
    """A fetch may list or leave out the aborted transactions that begin behind its records."""
    if not case.request.values["isolation_level"]:
        return False
    difference = case.difference
    # If the records differ, that is a difference of its own.
    last = min(
        max((record["offset"] for record in entry["records"]), default=-1)
        for entry in (difference.expected_entry, difference.actual_entry)
    )
    ours, theirs = (
        [transaction for transaction in side if transaction["first_offset"] <= last]
        for side in (difference.expected, difference.actual)
    )
    return ours == theirs


@allow(Status.LEGAL, "Fetch .*records: lacks items")
def _records_before_the_position(case: Case) -> bool:
    """A fetch need not return the records of its first batch that lie before the fetch offset."""
    difference = case.difference
    returned = {record["offset"] for record in difference.actual}
    last_missing = max(record["offset"] for record in difference.expected if record["offset"] not in returned)
    return bool(last_missing < by_partition(case.request.values)[case.place]["fetch_offset"])


@allow(Status.LEGAL, f"Fetch responses.partitions.{_CHANGING}: ")
def _fetch_ends_during_a_change(case: Case) -> bool:
    """A write, a marker or a deletion may end a waiting fetch when it has reached only some of its partitions."""
    difference = case.difference
    field = difference.path.removeprefix("responses.partitions.")
    if case.last_step is case.request:
        return False
    if not any(find(case.actual, "records")) and not errors_of(case.actual):
        return False  # nothing has ended the wait
    *earlier, change = case.later_requests
    end = "last_stable_offset" if case.request.values["isolation_level"] else "high_watermark"
    theirs = difference.actual_entry
    for requests in (earlier, [*earlier, change]):
        ours = by_partition(_without_waiting(case, requests))[case.place]
        if field == "error_code" and reactions_to(errors_of(ours)) != reactions_to(errors_of(theirs)):
            continue
        if all(ours[name] == theirs[name] for name in (field, end) if name != "error_code"):
            return True
    return False


@allow(Status.LEGAL, "Fetch: ")
def _deleted_position_of_a_waiting_fetch(case: Case) -> bool:
    """If DeleteRecords passes the offset of a waiting fetch, that fetch may fail at any time until its timeout."""
    if case.history[-1].request is case.request:
        return False
    asked = partitions_of(case.request.values)
    passed = {(topic, index) for topic, index, entry in asked if entry["fetch_offset"] < log_start(case, topic, index)}
    ended = case.expected if case.difference.how == SILENT else case.actual
    failed = {place[:2] for place in partitions_of(ended) if place[2]["error_code"] == "OFFSET_OUT_OF_RANGE"}
    has_other_errors = errors_of(ended) - {"OFFSET_OUT_OF_RANGE"} - _OF_DELETED_TOPICS
    return bool(passed) and failed == passed and not has_other_errors


@allow(Status.LEGAL, "Fetch: ")
def _early_fetch_with_its_errors(case: Case) -> bool:
    """A fetch need not wait if one of its partitions is unknown."""
    errors = errors_of(case.actual)
    return not case.expected and bool(errors) and errors <= _OF_DELETED_TOPICS and errors == _current_errors(case)


@allow(Status.BEHAVIOUR, f"Fetch: {EARLY}", f"Fetch responses.partitions.({_CHANGING}|log_start_offset): ")
def _fetch_above_the_stable_offset(case: Case) -> bool:
    """Apache Kafka does not let a `read_committed` fetch wait whose offset is above the last stable offset."""
    values = case.request.values
    if not values["isolation_level"] or (case.expected and case.last_step is case.request):
        return False
    asked = by_partition(values)
    is_above = any(
        0 <= entry["last_stable_offset"] < asked[place]["fetch_offset"] <= entry["high_watermark"]
        for place, entry in by_partition(case.actual).items()
    )
    if not is_above or not values["max_wait_ms"]:
        return False
    # Its response can be noticed late. Apache Kafka may also end the wait only when the next record comes.
    later, position = case.later_requests, position_of(case)
    without_later = dict.fromkeys(range(position + 1, len(case.history)), ())
    moments = ({position: [*later[:count], _at_once(case)], **without_later} for count in range(len(later) + 1))
    return follows_from_any(case, moments)


@allow(Status.LEGAL, f"Fetch: {SILENT}", ends_example=True)
def _minimum_behind_a_transaction(case: Case) -> bool:
    """A `read_committed` fetch may go on waiting for `min_bytes`. The reference responds when a transaction ends."""
    values = case.request.values
    is_end = case.last_step.api in {"end_txn", "init_producer_id"}
    return is_end and values["isolation_level"] == 1 and values["min_bytes"] > 1


@allow(Status.LEGAL, f"Fetch: {SILENT}", ends_example=True)
def _waiting_above_the_stable_offset(case: Case) -> bool:
    """A `read_committed` fetch may go on waiting while its offsets are above the last stable offsets."""
    values = case.request.values
    if values["isolation_level"] != 1 or not values["min_bytes"] or not case.later_requests:
        return False
    results = by_partition(case.expected)
    return not errors_of(case.expected) and all(
        results[place]["last_stable_offset"] < entry["fetch_offset"] for place, entry in by_partition(values).items()
    )


@allow(Status.LEGAL, f"Fetch: {SILENT}", ends_example=True)
def _minimum_of_compressed_records(case: Case) -> bool:
    """Whether the batches that a broker has compressed reach `min_bytes` depends on its compressor."""
    batches = sum(len(set(find(records, "batch"))) for records in find(case.expected, "records"))
    if case.request.values["min_bytes"] <= HEADER_SIZE * batches:
        return False
    topics = topics_with_config(case, *CODECS)
    return any(topic in topics and entry["records"] for topic, _, entry in partitions_of(case.expected))


@allow(Status.BEHAVIOUR, "Fetch(:| .*error_code:) .*UNSUPPORTED_COMPRESSION_TYPE(, | while| instead)")
def _zstd_topic_in_an_old_fetch(case: Case) -> bool:
    """Apache Kafka 3 refuses a Fetch before version 10 if the topic has `compression.type=zstd`."""
    error = "UNSUPPORTED_COMPRESSION_TYPE"
    if case.request.version >= 10 or (not case.expected and errors_of(case.actual) - _current_errors(case) != {error}):
        return False
    refused = {topic for topic, _, entry in partitions_of(case.actual) if error in errors_of(entry)}
    return bool(refused) and all(topic_configs(case, topic)["compression.type"] == "zstd" for topic in refused)


def _at_once(case: Case) -> Request:
    return attrs.evolve(case.request, values=case.request.values | {"max_wait_ms": 0})


def _without_waiting(case: Case, requests: list[Request]) -> Values:
    """What the reference would respond to the fetch at once, after these requests."""
    return case.response_to(*requests, _at_once(case))


def _current_errors(case: Case) -> set[str]:
    """The errors that the reference has for the partitions of a fetch which still waits."""
    return errors_of(_without_waiting(case, case.later_requests))
