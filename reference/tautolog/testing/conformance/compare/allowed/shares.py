"""The allowed differences of ShareFetch and ShareAcknowledge."""

from __future__ import annotations

import re
from collections.abc import Callable
from math import inf
from typing import Final, TypeAlias

from tautolog.core.share.fetches import STRICT
from tautolog.core.share.in_flight import AcknowledgeType
from tautolog.core.share.sessions import INITIAL_EPOCH
from tautolog.testing.conformance.compare.allowed.alternatives import probe
from tautolog.testing.conformance.compare.allowed.entries import OTHER_ITEMS, Case, Status, allow
from tautolog.testing.conformance.compare.allowed.log_history import log_start, records_in
from tautolog.testing.conformance.compare.allowed.share_partition import (
    Place,
    SharePartition,
    acknowledged,
    by_place,
    described,
    has_config,
    name_of,
    offsets_of,
)
from tautolog.testing.conformance.compare.differences import Kind
from tautolog.testing.conformance.compare.requests import Request, Values, errors_of, find

_Acquired: TypeAlias = dict[int, int]
"""The delivery count of each offset."""
_Withheld: TypeAlias = Callable[[Place, int], bool]
"""Whether a broker need not acquire the record with this offset."""

_PARTITIONS: Final = f"responses((.partitions)?: {OTHER_ITEMS}|.topic_id: |.partitions.partition_index: )"
"""Two single entries are compared even if they belong to different partitions."""
_RECORDS: Final = f"ShareFetch ({_PARTITIONS}|responses.partitions.(records: |acquired_records))"
_WITHOUT_STATE: Final = "ShareFetch responses.partitions.error_code: .*UNKNOWN_SERVER_ERROR"
_ACKNOWLEDGED: Final = "Share(Fetch .*acknowledge_|Acknowledge .*partitions.)error_code: "
_NOT_HELD: Final = "(NONE|INVALID_RECORD_STATE|INVALID_REQUEST|UNKNOWN_TOPIC_OR_PARTITION)"
_CONTENT: Final = ("key", "value", "headers", "timestamp", "is_control")
_ALL_RECORDS: Final = 2000


@allow(Status.LEGAL, f"Share(Fetch|Acknowledge) {_PARTITIONS}")
def _idle_share_partition(case: Case) -> bool:
    """A share session may list or leave out a partition for which it has no records and no acknowledgement."""
    ours, theirs = by_place(case.expected), by_place(case.actual)
    one_sided = {place: (ours | theirs)[place] for place in ours.keys() ^ theirs.keys()}
    # A ShareAcknowledge does not read the partition, so it need not report its errors either.
    is_idle = case.request.api == "share_acknowledge" or all(map(_is_idle, one_sided.values()))
    is_acknowledged = not _acknowledged_places(case).isdisjoint(one_sided)
    return case.difference.kind == Kind.WRONG_DATA and bool(one_sided) and is_idle and not is_acknowledged


@allow(Status.LEGAL, "ShareFetch responses.partitions.acquired_records")
def _ranges_of_acquired_records(case: Case) -> bool:
    """A ShareFetch may split or join the ranges of records that come again, or lie beside aborted ones."""
    ours = _acquired(case.expected)
    spans = [span for spans in find(case.actual, "acquired_records") for span in spans]
    if ours != _acquired(case.actual) or sum(len(offsets_of(span)) for span in spans) > sum(map(len, ours.values())):
        return False
    # Otherwise `batch_size` decides the ranges.
    return any(max(counts.values()) > 1 or _partition(case, place).skippable() for place, counts in ours.items())


@allow(Status.LEGAL, "ShareFetch responses", ends_example=True)
def _choice_of_available_records(case: Case) -> bool:
    """A ShareFetch may acquire more or fewer of the available records, if it skips none and has a reason to respond."""
    is_of_records = re.match(_RECORDS, case.difference.name) is not None and case.difference.kind == Kind.WRONG_DATA
    is_of_other_partitions = by_place(case.expected).keys().isdisjoint(by_place(case.actual))
    return (is_of_records or is_of_other_partitions) and _is_valid_choice(case, lambda *_: False)


@allow(Status.BEHAVIOUR, _RECORDS, f"{_ACKNOWLEDGED}NONE instead of INVALID_RECORD_STATE", ends_example=True)
def _locks_in_a_dropped_partition(case: Case) -> bool:
    """When a share session ends, Apache Kafka releases records only in the partitions that the session still has."""
    if not case.difference.path.endswith("error_code"):
        return _is_valid_choice(case, lambda place, offset: offset in _partition(case, place).left_behind)
    partition, named = _acknowledgement(case)
    holders = partition.holders | partition.left_behind
    is_holder = all(holders.get(offset) == case.request.values["member_id"] for offset in named - partition.finished)
    return is_holder and not named.isdisjoint(partition.left_behind)


@allow(Status.BEHAVIOUR, _RECORDS, ends_example=True)
def _topic_after_its_subscription(case: Case) -> bool:
    """With `latest`, Apache Kafka can skip the first records of a topic created after a subscription to it."""
    named: set[str] = set()
    is_late: dict[str, bool] = {}  # by topic id
    for exchange in case.earlier("metadata", "share_group_heartbeat", "alter_share_group_offsets"):
        values, response = exchange.request.values, exchange.expected or {}
        for topic in response.get("topics", ()):
            is_late.setdefault(topic.get("topic_id"), topic["name"] in named)
        if values.get("group_id") == case.request.values["group_id"] and response["error_code"] == "NONE":
            named.update(values.get("subscribed_topic_names") or find(values, "topic_name"))
    return _starts_later(case, lambda place: is_late[place[0]])


@allow(Status.LEGAL, _RECORDS, ends_example=True)
def _latest_while_a_partition_loads(case: Case) -> bool:
    """With `latest`, a group starts where the log ends when its state is loaded. Its first fetch may end before."""
    return _starts_later(case, lambda place: _partition(case, place).is_loading)


@allow(Status.LEGAL, _RECORDS, _WITHOUT_STATE, ends_example=True)
def _share_partition_without_state(case: Case) -> bool:
    """A partition that is deleted, or was never assigned, has no state. A ShareFetch of its session may fail for it."""
    ours, theirs = (_failed(side, "UNKNOWN_SERVER_ERROR") for side in (case.expected, case.actual))
    failed = theirs - ours - _failed(case.expected, "UNKNOWN_TOPIC_ID")
    return ours != theirs and not any(_partition(case, place).is_assigned for place in failed)


@allow(Status.BUG, f"ShareFetch {_PARTITIONS}", f"{_WITHOUT_STATE} instead of NONE", ends_example=True)
def _share_start_inside_an_aborted_batch(case: Case) -> bool:
    """A `read_committed` ShareFetch gets UNKNOWN_SERVER_ERROR if its group starts inside an aborted batch."""
    for place in _failed(case.actual, "UNKNOWN_SERVER_ERROR"):
        partition = _partition(case, place)
        start_offset = max(partition.altered_start, log_start(case, *name_of(place)))
        batches = {record["offset"]: record["batch"] for record in records_in(case, *name_of(place))}
        if start_offset in partition.skippable() and batches.get(start_offset - 1) == batches[start_offset]:
            return True
    return False


@allow(Status.LEGAL, f"{_ACKNOWLEDGED}{_NOT_HELD} instead of {_NOT_HELD}")
def _acknowledgement_without_a_lock(case: Case) -> bool:
    """A broker may refuse the acknowledgement of a record that the member does not hold, or ignore a finished one."""
    partition, named = _acknowledgement(case)
    foreign = {offset for offset in named if partition.holders.get(offset) != case.request.values["member_id"]}
    if not foreign or case.difference.actual != "NONE":
        return bool(foreign)
    unfinished = foreign - partition.finished - partition.skippable()
    if case.difference.expected == "UNKNOWN_TOPIC_OR_PARTITION" and partition.was_fetched:
        # The reference has unloaded the partition. Records that the group has never got may lie before its start.
        return unfinished.isdisjoint(partition.delivered)
    return case.difference.expected == "INVALID_RECORD_STATE" and not unfinished


@allow(
    Status.BUG,
    _RECORDS,
    f"{_ACKNOWLEDGED}({_NOT_HELD}|UNKNOWN_SERVER_ERROR|NOT_LEADER_OR_FOLLOWER)",
    "ShareFetch responses.partitions.error_code: NONE",
    "DescribeShareGroupOffsets .*(start_offset|lag): ",
    ends_example=True,
)
def _share_state_in_memory_after_a_reset(case: Case) -> bool:
    """While a former member stays connected, Apache Kafka ignores that its group's offsets were altered or deleted."""
    if case.request.api == "describe_share_group_offsets":  # the coordinator has refused the writes of the old state
        partition = described(case)
        is_unchanged = case.difference.actual_entry["start_offset"] == partition.altered_start
        return partition.finished_before_reset is not None and bool(partition.delivered) and is_unchanged
    ours, theirs = by_place(case.expected), by_place(case.actual)
    for place, entry in theirs.items():
        if any(part is case.difference.actual_entry for part in (entry, *entry.get("acquired_records", ()))):
            return _fits_the_former_state(case, place)
    return any(_fits_the_former_state(case, place) for place in ours.keys() ^ theirs.keys())


def _fits_the_former_state(case: Case, place: Place) -> bool:
    """That state delivers no record that it has finished."""
    finished = _partition(case, place).finished_before_reset
    if finished is None or case.request.api == "share_acknowledge":
        return finished is not None
    ours, theirs = (_acquired(side).get(place, {}) for side in (case.expected, case.actual))
    return finished.isdisjoint(theirs.keys() - ours.keys()) and (not theirs or _has_right_records(case, place))


def _partition(case: Case, place: Place) -> SharePartition:
    return SharePartition(case, case.request.values["group_id"], place)


def _acknowledgement(case: Case) -> tuple[SharePartition, set[int]]:
    """The partition whose results differ, and the offsets that the request acknowledges there."""
    [place] = [place for place, entry in by_place(case.actual).items() if entry is case.difference.actual_entry]
    return _partition(case, place), {offset for offset, _ in acknowledged(by_place(case.request.values)[place])}


def _is_idle(entry: Values) -> bool:
    return not entry["acquired_records"] and not errors_of(entry)


def _acknowledged_places(case: Case) -> set[Place]:
    return {place for place, entry in by_place(case.request.values).items() if entry["acknowledgement_batches"]}


def _failed(response: Values, error: str) -> set[Place]:
    return {place for place, entry in by_place(response).items() if entry["error_code"] == error}


def _acquired(response: Values) -> dict[Place, _Acquired]:
    return {
        place: {offset: span["delivery_count"] for span in entry["acquired_records"] for offset in offsets_of(span)}
        for place, entry in by_place(response).items()
        if entry["acquired_records"]
    }


def _starts_later(case: Case, may_start_later: Callable[[Place], bool]) -> bool:
    """Whether the broker's ShareFetch is valid if `latest` has chosen a later start offset in these partitions."""
    theirs = _acquired(case.actual)
    late = {place for place in _acquired(case.expected) if may_start_later(place)}
    starts = {place: min(theirs.get(place, [inf])) for place in late if not _partition(case, place).delivered}
    is_latest = has_config(case, case.request.values["group_id"], "latest")
    return is_latest and _is_valid_choice(case, lambda place, offset: offset < starts.get(place, 0))


def _is_valid_choice(case: Case, is_withheld: _Withheld) -> bool:
    """Whether the broker's ShareFetch has other records or failed partitions, and keeps its guarantees."""
    expected, results = by_place(case.expected), by_place(case.actual)
    ours, theirs = _acquired(case.expected), _acquired(case.actual)
    our_busy, their_busy = (
        {place: set(acquired.get(place, ())) for place, entry in side.items() if not _is_idle(entry)}
        for side, acquired in ((expected, ours), (results, theirs))
    )
    failed = {place for place, entry in results.items() if errors_of(entry)}
    if our_busy == their_busy or not _acknowledged_places(case) <= results.keys() or not failed <= expected.keys():
        return False
    due = {place: _due(case, place, counts, is_withheld) for place, counts in ours.items()}
    if not theirs:
        has_failed = any(results[place]["error_code"] != "NONE" for place in failed)
        has_reason = not any(due.values()) or has_failed or _may_read_in_vain(case, due)
        return bool(errors_of(case.expected)) == bool(failed) and has_reason
    for place, counts in theirs.items():
        available = _due(case, place, ours.get(place, {}) | _left_available(case, place), is_withheld)
        if sorted(counts.items()) != sorted(available.items())[: len(counts)] or not _has_right_records(case, place):
            return False
    return _keeps_the_limit(case, due)


def _due(case: Case, place: Place, available: _Acquired, is_withheld: _Withheld) -> _Acquired:
    """Those of the available records that the broker has acquired, or must not pass."""
    theirs = _acquired(case.actual)
    # A broker may acquire while it still stores the acknowledgements of the same request.
    entry = by_place(case.request.values).get(place, {"acknowledgement_batches": []})
    late = {offset for offset, acknowledge_type in acknowledged(entry) if acknowledge_type == AcknowledgeType.RELEASE}
    if theirs:  # nor need it wait for the release of a session's records, if it has others
        late |= _partition(case, place).just_freed
    return {
        offset: count
        for offset, count in available.items()
        if offset in theirs.get(place, ()) or not (offset in late or is_withheld(place, offset))
    }


def _left_available(case: Case, place: Place) -> _Acquired:
    """What another member would get from the reference after the request, in as many fetches as it needs."""
    topics = [{"topic_id": place[0], "partitions": [{"partition_index": place[1], "acknowledgement_batches": []}]}]
    limits = {"max_wait_ms": 100, "min_bytes": 1, "max_records": _ALL_RECORDS, "batch_size": _ALL_RECORDS}
    member = {"group_id": case.request.values["group_id"], "member_id": "other#0"}
    last_offset = max(_acquired(case.actual)[place])
    available: _Acquired = {}
    fetches: list[Request] = []
    while max(available, default=-1) < last_offset:  # a response can end at a large batch, or with a segment
        epoch = INITIAL_EPOCH + len(fetches)
        fetches.append(probe("share_fetch", 1, topics=topics, share_session_epoch=epoch, **limits, **member))
        acquired = _acquired(case.response_to(case.request, *fetches)).get(place, {})
        if acquired.keys() <= available.keys():
            break
        available |= acquired
    return available


def _has_right_records(case: Case, place: Place) -> bool:
    """Each acquired record must be in the response, as the reference's log has it."""
    ours, theirs = (
        {record["offset"]: [record[field] for field in _CONTENT] for record in records}
        for records in (records_in(case, *name_of(place)), by_place(case.actual)[place]["records"])
    )
    return all(theirs[offset] == ours[offset] for offset in _acquired(case.actual)[place])


def _may_read_in_vain(case: Case, due: dict[Place, _Acquired]) -> bool:
    """Whether the next record of a partition is deleted or aborted. A read that skips it may end the fetch."""
    fetches = [fetch.request.values for fetch in case.earlier("share_fetch")]
    for place in {place for values in fetches for place in by_place(values)}:
        partition = _partition(case, place)
        first_due = min(due.get(place) or [inf])
        for offset in partition.skippable() - partition.holders.keys():
            if offset < first_due and (offset in partition.delivered or offset > max(partition.delivered, default=-1)):
                return True
    return False


def _keeps_the_limit(case: Case, due: dict[Place, _Acquired]) -> bool:
    """Whether the broker had room for the records that the reference has left, and the reference a reason to stop."""
    values, theirs = case.request.values, _acquired(case.actual)
    more = [place for place, counts in theirs.items() if not counts.keys() <= due.get(place, {}).keys()]
    if not more:
        return True
    if not due and not errors_of(case.expected):
        return False
    if values.get("share_acquire_mode") == STRICT:
        return bool(sum(map(len, theirs.values())) <= values["max_records"])
    # A broker completes the batch in which it reaches the limit. Those of an earlier fetch are its own choice.
    partitions = [_partition(case, place) for place in more]
    has_own_batches = any(partition.delivered or partition.skippable() for partition in partitions)
    return sum(map(len, due.values())) < values["max_records"] or has_own_batches
