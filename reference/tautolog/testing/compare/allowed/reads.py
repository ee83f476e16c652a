"""The allowed differences of Fetch and ListOffsets."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from tautolog.protocol.records.batch import HEADER_SIZE
from tautolog.testing.compare.allowed.entries import OF_LISTS, Case, Status, allow
from tautolog.testing.compare.requests import errors_of, find, partitions_of
from tautolog.testing.compare.script import ScriptedExchange
from tautolog.testing.compare.sides.batches import TOO_HIGH_MS
from tautolog.testing.compare.sides.client import SILENT

_OF_DELETED_TOPICS: Final = frozenset(["UNKNOWN_TOPIC_OR_PARTITION", "UNKNOWN_TOPIC_ID", "NOT_LEADER_OR_FOLLOWER"])


@allow(Status.LEGAL, ends_example=True)
def _no_fetch_session(case: Case) -> bool:
    """A broker may decline to open a fetch session."""
    is_opening = case.request.values.get("session_epoch") == 0
    return case.is_at("fetch", "session_id") and is_opening and case.difference.actual == 0


@allow(Status.LEGAL)
def _later_aborted_transactions(case: Case) -> bool:
    """A fetch may also list aborted transactions that begin behind its records."""
    if not case.is_at("fetch", "aborted_transactions", "has more items") or not case.request.values["isolation_level"]:
        return False
    difference = case.difference
    last = max((record["offset"] for record in difference.actual_entry["records"]), default=-1)
    return all(entry["first_offset"] > last for entry in difference.actual if entry not in difference.expected)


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
def _batches_within_the_limit(case: Case) -> bool:
    """How many batches fit a size limit depends on their compression, and on the order of the partitions."""
    if not case.is_at("fetch", "records", "lacks items", "has more items"):
        return False
    values = case.request.values
    sides = (values, case.expected, case.actual)  # a session has partitions and limits from earlier requests
    of_session = [
        other.request.values for other in case.earlier("fetch") if other.request.client == case.request.client
    ]
    limits = find(of_session if values.get("session_epoch", 0) > 0 else values, "partition_max_bytes")
    is_shared = values["max_bytes"] < 2**20 and max(len(list(partitions_of(side))) for side in sides) > 1
    shorter, longer = sorted((case.difference.expected, case.difference.actual), key=len)
    is_limited = min([values["max_bytes"], *limits]) < 2**20
    is_compressed = any(record["codec"] for record in longer)
    has_progress = any(find(case.actual, "records")) and any(find(case.expected, "records"))
    return (is_shared or (is_limited and is_compressed)) and has_progress and longer[: len(shorter)] == shorter


@allow(Status.LEGAL)
def _batches_beyond_a_megabyte(case: Case) -> bool:
    """A broker may leave the batches around one of a megabyte to the next fetch, although they fit the limits."""
    if not case.is_at("fetch", "records", "lacks items", "has more items"):
        return False
    shorter, longer = sorted((case.difference.expected, case.difference.actual), key=len)
    sides = (case.expected, case.actual)
    large = {
        (topic, index)
        for exchange in case.earlier("produce")
        for topic, index, entry in partitions_of(exchange.request.values)
        if (topic, index) in _accepted(exchange) and 2**20 in find(entry["records"], "key", "value")
    }
    values, extra = case.request.values, case.difference.actual[len(shorter) :]
    end = case.difference.expected_entry["last_stable_offset" if values["isolation_level"] else "high_watermark"]
    has_no_room = bool(shorter) and min(find(values, "max_bytes", "partition_max_bytes")) <= 2**20
    if any(record["offset"] >= end or (has_no_room and f"{2**20} bytes" in str(record)) for record in extra):
        return False
    is_large = any(place[:2] in large for place in partitions_of(case.expected))
    return is_large and all(any(find(side, "records")) for side in sides) and longer[: len(shorter)] == shorter


@allow(Status.LEGAL)
def _partitions_within_the_limit(case: Case) -> bool:
    """A fetch session leaves out a partition whose records no longer fit the size limit of the response."""
    values = case.request.values
    if not case.is_at("fetch", "", *OF_LISTS) or not case.difference.path.endswith(("responses", "partitions")):
        return False
    ours, theirs = ({place[:2]: place[2] for place in partitions_of(side)} for side in (case.expected, case.actual))
    one_sided = [(ours | theirs)[place] for place in ours.keys() ^ theirs.keys()]
    has_progress = any(find(case.actual, "records")) and any(find(case.expected, "records"))
    is_limited = values.get("session_epoch", 0) > 0 and values["max_bytes"] < 2**20
    return is_limited and has_progress and bool(one_sided) and all(entry["records"] for entry in one_sided)


@allow(Status.LEGAL)
def _deletion_ends_a_fetch(case: Case) -> bool:
    """A waiting fetch may end when the first partition of a deleted topic is gone, and still list the others."""
    is_waiting = case.is_at("fetch", "error_code") and case.history[-1].request.api == "delete_topics"
    is_gone = bool(errors_of(case.actual)) and errors_of(case.actual) <= _OF_DELETED_TOPICS
    return is_waiting and is_gone and not any(find(case.actual, "records"))


@allow(Status.LEGAL)
def _first_partition_ends_a_fetch(case: Case) -> bool:
    """A waiting fetch may end when a write has reached one of its partitions, and not yet the others."""
    difference = case.difference
    fields = ("high_watermark", "last_stable_offset", "records", "aborted_transactions")
    if not any(case.is_at("fetch", field) for field in fields):
        return False
    if difference.how in {"is too low", "lacks items"}:
        earlier, entry = case.actual, difference.actual_entry
    elif difference.how in {"is too high", "has more items"}:  # the reference has ended so
        earlier, entry = case.expected, difference.expected_entry
    else:
        return False
    has_ended = any(find(earlier, "records")) or errors_of(earlier) == {"OFFSET_OUT_OF_RANGE"}
    if case.last_step.api not in {"produce", "end_txn", "init_producer_id"} or not has_ended:
        return False
    values = case.request.values
    offsets = {(topic, index): asked["fetch_offset"] for topic, index, asked in partitions_of(values)}
    end = "last_stable_offset" if values["isolation_level"] else "high_watermark"
    return not entry["records"] and bool(entry[end] <= offsets[case.place])


@allow(Status.LEGAL, ends_example=True)
def _compaction_has_run(case: Case) -> bool:
    """A compacted topic may at any time lose a record that has a later one with its key."""
    if not case.difference.path.endswith("partitions.records") or case.difference.how != "lacks items":
        return False
    if case.place[0] not in _topics_with_config(case, "compact"):
        return False
    ours, theirs = case.difference.expected, case.difference.actual
    returned = {record["offset"] for record in theirs}
    latest = {record["key"]: record["offset"] for record in ours if not record["is_control"]}
    return all(
        latest.get(record["key"], -1) > record["offset"] and not record["is_control"]
        for record in ours
        if record["offset"] not in returned
    )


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


@allow(Status.BEHAVIOUR)
def _zstd_topic_in_an_old_fetch(case: Case) -> bool:
    """Apache Kafka 3 refuses a Fetch before version 10 if the topic has `compression.type=zstd`."""
    if case.request.api != "fetch" or case.request.version >= 10:
        return False
    error, topics = "UNSUPPORTED_COMPRESSION_TYPE", _topics_with_config(case, "zstd")
    if case.expected:
        return case.is_at("fetch", "error_code") and case.difference.actual == error and case.place[0] in topics
    refused = {topic for topic, _, entry in partitions_of(case.actual) if error in errors_of(entry)}
    return errors_of(case.actual) - errors_of(case.eventual) == {error} and refused <= topics


@allow(Status.BEHAVIOUR, ends_example=True)
def _log_append_time_of_a_producer(case: Case) -> bool:
    """If Apache Kafka compresses a batch that falsely claims LogAppendTime, all records get its largest timestamp."""
    is_marked = (
        any(
            batch["damage"] == "log append time" and (topic, index) in _accepted(exchange)
            for exchange in case.earlier("produce")
            for topic, index, entry in partitions_of(exchange.request.values)
            if (batch := entry["records"]) and (topic, index) in {place[:2] for place in partitions_of(case.actual)}
        )
        if case.request.api in {"fetch", "share_fetch", "list_offsets"}
        else False
    )
    entry = case.difference.actual_entry
    if case.difference.path.endswith("records.timestamp"):
        return is_marked and entry["timestamp"] == entry["max_timestamp"]
    is_search = any(asked not in (-1, -2) for asked, _, _ in _listed_offsets(case))
    return is_marked and is_search and 0 <= entry["offset"] <= case.difference.expected_entry["offset"]


@allow(Status.BEHAVIOUR, ends_example=True)
def _max_timestamp_of_a_compressed_batch(case: Case) -> bool:
    """Apache Kafka also corrects a max timestamp that is too high in a large compressed batch."""
    damaged = {
        (topic, index)
        for exchange in case.earlier("produce")
        for topic, index, entry in partitions_of(exchange.request.values)
        if (batch := entry["records"]) and batch["damage"] == "max timestamp too high" and batch.get("codec")
        if (topic, index) in _accepted(exchange)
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
    return is_largest and case.difference.actual_entry["timestamp"] == case.difference.expected_entry["offset"] == -1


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
    if case.is_at("fetch", "", SILENT):  # it waits at that offset, which the reference has deleted
        batches = find([other.request.values for other in case.earlier("produce")], "records")
        asked = partitions_of(case.request.values)
        is_deleted = any(0 <= entry["fetch_offset"] < log_start(case, topic, index) for topic, index, entry in asked)
        return is_committed and is_deleted and any(batch.get("transactional") for batch in batches)
    return is_committed and any(
        timestamp == -1 and 0 <= theirs["offset"] < start == ours["offset"]
        for timestamp, _, start in _listed_offsets(case)
    )


def log_start(case: Case, topic: str, index: int) -> int:
    """The log start offset of a partition, after the DeleteRecords requests so far."""
    starts: list[int] = [
        result["low_watermark"]
        for exchange in case.earlier("delete_records")
        for *place, result in partitions_of(exchange.expected or {})
        if place == [topic, index]
    ]
    return max([0, *starts])


def _listed_offsets(case: Case) -> Iterator[tuple[int | str, int, int]]:
    """For a difference in a partition of ListOffsets: the timestamp, the broker's offset, and the log start offset."""
    for topic, index, entry in partitions_of(case.actual) if case.request.api == "list_offsets" else ():
        if entry is case.difference.actual_entry:
            for *place, asked in partitions_of(case.request.values):
                if place == [topic, index]:
                    yield asked["timestamp"], entry["offset"], log_start(case, topic, index)


def _topics_with_config(case: Case, word: str) -> set[str]:
    """The topics to which a request has given a config with this word in its value."""
    changes = case.earlier("create_topics", "alter_configs", "incremental_alter_configs")
    return {
        entry.get("name") or entry["resource_name"]
        for entries in find([change.request.values for change in changes], "topics", "resources")
        for entry in entries
        if any(word in (config["value"] or "") for config in entry["configs"])
    }


def _accepted(exchange: ScriptedExchange) -> set[tuple[str, int]]:
    """The partitions to which a Produce may have written. One with acks=0 has no response."""
    refused = {place[:2] for place in partitions_of(exchange.expected or {}) if errors_of(place[2])}
    return {place[:2] for place in partitions_of(exchange.request.values)} - refused


@allow(Status.LEGAL)
def _early_fetch_with_its_errors(case: Case) -> bool:
    """A fetch need not wait if one of its partitions is unknown."""
    errors = errors_of(case.actual)
    is_early = case.request.api == "fetch" and not case.expected
    return is_early and bool(errors) and errors <= _OF_DELETED_TOPICS and errors == errors_of(case.eventual)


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
    topics = {topic for codec in ("gzip", "snappy", "lz4", "zstd") for topic in _topics_with_config(case, codec)}
    return any(topic in topics and entry["records"] for topic, _, entry in partitions_of(case.expected))
