"""The allowed differences in how much a Fetch returns, and in how long it waits."""

from __future__ import annotations

from typing import Final

import attrs

from tautolog.protocol.records.batch import HEADER_SIZE
from tautolog.testing.compare.allowed.entries import OF_LISTS, Case, Status, allow
from tautolog.testing.compare.allowed.log_history import log_start, topics_with_config, written_batches
from tautolog.testing.compare.differences import reactions_to
from tautolog.testing.compare.drawing.meanings.records import FUTURE
from tautolog.testing.compare.requests import Request, Values, errors_of, find, partitions_of
from tautolog.testing.compare.sides.client import SILENT

_OF_DELETED_TOPICS: Final = frozenset(["UNKNOWN_TOPIC_OR_PARTITION", "UNKNOWN_TOPIC_ID", "NOT_LEADER_OR_FOLLOWER"])
_CHANGING: Final = ("error_code", "high_watermark", "last_stable_offset", "records", "aborted_transactions")
_MEGABYTE: Final = 2**20
"""Only a record of this size brings a partition near a limit of this size."""


@allow(Status.LEGAL, ends_example=True)
def _no_fetch_session(case: Case) -> bool:
    """A broker may decline to open a fetch session."""
    is_opening = case.request.values.get("session_epoch") == 0
    return case.is_at("fetch", "session_id") and is_opening and case.difference.actual == 0


@allow(Status.LEGAL)
def _later_aborted_transactions(case: Case) -> bool:
    """A fetch may list or leave out the aborted transactions that begin behind its records."""
    if not case.is_at("fetch", "aborted_transactions", *OF_LISTS) or not case.request.values["isolation_level"]:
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


@allow(Status.LEGAL)
def _records_before_the_position(case: Case) -> bool:
    """A fetch need not return the records of its first batch that lie before the fetch offset."""
    if not case.is_at("fetch", "records", "lacks items"):
        return False
    difference = case.difference
    returned = {record["offset"] for record in difference.actual}
    last_missing = max(record["offset"] for record in difference.expected if record["offset"] not in returned)
    index = difference.actual_entry["partition_index"]
    positions = [entry["fetch_offset"] for _, other, entry in partitions_of(case.request.values) if other == index]
    return bool(positions) and last_missing < min(positions)


@allow(Status.LEGAL)
def _records_within_the_limits(case: Case) -> bool:
    """A fetch that makes progress may end at another batch, if a size limit leaves that open.

    What fits depends on the compressor, on how a broker counts a batch that does not fit, and on the order in which a
    session reads its partitions. A read may also end with a segment.
    """
    path = case.difference.path
    if not case.is_at("fetch", "", *OF_LISTS) or not path.endswith(("responses", "partitions", "records")):
        return False
    if not any(find(case.expected, "records")) or not any(find(case.actual, "records")):
        return False
    ours, theirs = ({place[:2]: place[2] for place in partitions_of(side)} for side in (case.expected, case.actual))
    if path.endswith("records"):
        places = {case.place}
    elif case.request.values.get("session_epoch", 0) > 0:  # a session leaves out a partition without records
        places = ours.keys() ^ theirs.keys()
    else:
        return False
    return bool(places) and all(_may_end_elsewhere(case, ours.get(place), theirs.get(place)) for place in places)


def _may_end_elsewhere(case: Case, ours: Values | None, theirs: Values | None) -> bool:
    values = case.request.values
    shorter, longer = sorted((entry["records"] if entry else [] for entry in (ours, theirs)), key=len)
    end = (ours or theirs or {})["last_stable_offset" if values["isolation_level"] else "high_watermark"]
    if len(shorter) == len(longer) or longer[: len(shorter)] != shorter or longer[-1]["offset"] >= end:
        return False
    is_incremental = values.get("session_epoch", 0) > 0  # it has partitions and limits from earlier requests
    requests = [other.request for other in case.earlier("fetch") if other.request.client == case.request.client]
    asked = [request.values for request in requests] if is_incremental else [values]
    limit = min([values["max_bytes"], *find(asked, "partition_max_bytes")])
    places = {place[:2] for side in (values, case.expected, case.actual) for place in partitions_of(side)}
    if any(_MEGABYTE in find(batch, "key", "value") for place in places for batch in written_batches(case, *place)):
        extra = theirs["records"][len(shorter) :] if theirs else []
        has_overflowed = bool(shorter) and limit <= _MEGABYTE and f"{_MEGABYTE} bytes" in str(extra)
        return not has_overflowed
    if shorter and _has_distant_timestamp(case):
        return True
    is_shared = values["max_bytes"] < _MEGABYTE and len(places) > 1
    is_compressed = any(record["codec"] for record in longer)
    depends_on_order = is_incremental and not shorter  # only the first batch of a response may exceed a limit
    return is_shared or (limit < _MEGABYTE and (is_compressed or depends_on_order))


def _has_distant_timestamp(case: Case) -> bool:
    """A batch days apart from the others rolls a segment. Apache Kafka rolls it even if it then refuses the batch."""
    writes = [place for exchange in case.earlier("produce") for place in partitions_of(exchange.request.values)]
    batches = [entry["records"] for topic, index, entry in writes if (topic, index) == case.place]
    return not {0, FUTURE}.isdisjoint(find(batches, "timestamp"))


@allow(Status.LEGAL)
def _fetch_ends_during_a_change(case: Case) -> bool:
    """A write, a marker or a deletion may end a waiting fetch when it has reached only some of its partitions."""
    difference = case.difference
    field = difference.path.removeprefix("responses.partitions.")
    if case.request.api != "fetch" or field not in _CHANGING or case.last_step is case.request:
        return False
    if not any(find(case.actual, "records")) and not errors_of(case.actual):
        return False  # nothing has ended the wait
    *earlier, change = case.later_requests
    end = "last_stable_offset" if case.request.values["isolation_level"] else "high_watermark"
    theirs = difference.actual_entry
    for requests in (earlier, [*earlier, change]):
        ours = {place[:2]: place[2] for place in partitions_of(_without_waiting(case, requests))}[case.place]
        if field == "error_code" and reactions_to(errors_of(ours)) != reactions_to(errors_of(theirs)):
            continue
        if all(ours[name] == theirs[name] for name in (field, end) if name != "error_code"):
            return True
    return False


@allow(Status.LEGAL)
def _deleted_position_of_a_waiting_fetch(case: Case) -> bool:
    """If DeleteRecords passes the offset of a waiting fetch, that fetch may fail at any time until its timeout."""
    if not case.is_at("fetch", "") or case.difference.path or case.history[-1].request is case.request:
        return False
    asked = partitions_of(case.request.values)
    passed = {(topic, index) for topic, index, entry in asked if entry["fetch_offset"] < log_start(case, topic, index)}
    ended = case.expected if case.difference.how == SILENT else case.actual
    failed = {place[:2] for place in partitions_of(ended) if place[2]["error_code"] == "OFFSET_OUT_OF_RANGE"}
    has_other_errors = errors_of(ended) - {"OFFSET_OUT_OF_RANGE"} - _OF_DELETED_TOPICS
    return bool(passed) and failed == passed and not has_other_errors


@allow(Status.LEGAL)
def _early_fetch_with_its_errors(case: Case) -> bool:
    """A fetch need not wait if one of its partitions is unknown."""
    errors = errors_of(case.actual)
    is_early = case.request.api == "fetch" and not case.expected
    return is_early and bool(errors) and errors <= _OF_DELETED_TOPICS and errors == _current_errors(case)


@allow(Status.BEHAVIOUR)
def _fetch_above_the_stable_offset(case: Case) -> bool:
    """Apache Kafka does not let a `read_committed` fetch wait whose offset is above the last stable offset."""
    values = case.request.values
    if case.request.api != "fetch" or not values["isolation_level"] or any(find(case.actual, "records")):
        return False
    offsets = {(topic, index): entry["fetch_offset"] for topic, index, entry in partitions_of(values)}
    has_waited = any(other.request is case.request and other is not case.history[-1] for other in case.history)
    return (has_waited or not case.expected) and any(
        0 <= entry["last_stable_offset"] < offsets.get((topic, index), -1) <= entry["high_watermark"]
        for topic, index, entry in partitions_of(case.actual)
    )


@allow(Status.LEGAL, ends_example=True)
def _minimum_behind_a_transaction(case: Case) -> bool:
    """A `read_committed` fetch may go on waiting for `min_bytes`. The reference responds when a transaction ends."""
    values = case.request.values
    if not case.is_at("fetch", "", SILENT) or not values["isolation_level"] or values["min_bytes"] <= 1:
        return False
    return case.last_step.api in {"end_txn", "init_producer_id"}


@allow(Status.LEGAL, ends_example=True)
def _minimum_of_compressed_records(case: Case) -> bool:
    """Whether the batches that a broker has compressed reach `min_bytes` depends on its compressor."""
    batches = sum(len(set(find(records, "batch"))) for records in find(case.expected, "records"))
    if not case.is_at("fetch", "", SILENT) or case.request.values["min_bytes"] <= HEADER_SIZE * batches:
        return False
    topics = {topic for codec in ("gzip", "snappy", "lz4", "zstd") for topic in topics_with_config(case, codec)}
    return any(topic in topics and entry["records"] for topic, _, entry in partitions_of(case.expected))


@allow(Status.BEHAVIOUR)
def _zstd_topic_in_an_old_fetch(case: Case) -> bool:
    """Apache Kafka 3 refuses a Fetch before version 10 if the topic has `compression.type=zstd`."""
    if case.request.api != "fetch" or case.request.version >= 10:
        return False
    error, topics = "UNSUPPORTED_COMPRESSION_TYPE", topics_with_config(case, "zstd")
    if case.expected:
        return case.is_at("fetch", "error_code") and case.difference.actual == error and case.place[0] in topics
    refused = {topic for topic, _, entry in partitions_of(case.actual) if error in errors_of(entry)}
    return errors_of(case.actual) - _current_errors(case) == {error} and refused <= topics


def _without_waiting(case: Case, requests: list[Request]) -> Values:
    """What the reference would respond to the fetch at once, after these requests."""
    return case.response_to(*requests, attrs.evolve(case.request, values=case.request.values | {"max_wait_ms": 0}))


def _current_errors(case: Case) -> set[str]:
    """The errors that the reference has for the partitions of a fetch which still waits."""
    return errors_of(_without_waiting(case, case.later_requests))
