"""The allowed differences of ShareFetch and ShareAcknowledge."""

from __future__ import annotations

from typing import Final, TypeAlias

from tautolog.core.share.fetches import STRICT
from tautolog.core.share.in_flight import AcknowledgeType
from tautolog.testing.compare.allowed.entries import OF_LISTS, Case, Status, allow
from tautolog.testing.compare.allowed.share_history import Place, ShareHistory, acknowledged, by_place, offsets_of
from tautolog.testing.compare.differences import Kind
from tautolog.testing.compare.requests import Values, errors_of, find

_Records: TypeAlias = set[tuple[Place, int]]
"""Each with its partition and its offset."""

_NOT_HELD: Final = frozenset(["INVALID_RECORD_STATE", "INVALID_REQUEST", "UNKNOWN_TOPIC_OR_PARTITION"])
_CONTENT: Final = ("key", "value", "headers", "timestamp", "is_control")
_ALL_BYTES: Final = 2**23
_COMMIT_KEY: Final = "\0\0\0\1"


@allow(Status.LEGAL)
def _idle_share_partition(case: Case) -> bool:
    """A share session may list or leave out a partition for which it has no records and no acknowledgement."""
    difference = case.difference
    if case.request.api not in {"share_fetch", "share_acknowledge"} or not _is_about_partitions(case):
        return False
    ours, theirs = by_place(case.expected), by_place(case.actual)
    one_sided = {place: (ours | theirs)[place] for place in ours.keys() ^ theirs.keys()}
    # A ShareAcknowledge does not read the partition, so it need not report its errors either.
    is_idle = case.request.api == "share_acknowledge" or all(map(_is_idle, one_sided.values()))
    is_acknowledged = not _acknowledged_places(case).isdisjoint(one_sided)
    return difference.kind == Kind.WRONG_DATA and bool(one_sided) and is_idle and not is_acknowledged


@allow(Status.LEGAL)
def _ranges_of_acquired_records(case: Case) -> bool:
    """A ShareFetch may split or join the ranges of records that come again, or lie beside aborted ones."""
    if case.request.api != "share_fetch" or "acquired_records" not in case.difference.path:
        return False
    ours = _acquired(case.expected)
    if not ours or ours != _acquired(case.actual):
        return False
    spans = [span for entry in by_place(case.actual).values() for span in entry["acquired_records"]]
    if sum(len(offsets_of(span)) for span in spans) > len(ours):  # they overlap
        return False
    history = _history(case)
    # Otherwise `batch_size` decides the ranges.
    return any(count > 1 or history.skippable(place) for (place, _), count in ours.items())


@allow(Status.LEGAL, ends_example=True)
def _choice_of_available_records(case: Case) -> bool:
    """A ShareFetch may acquire more or fewer of the available records, if it skips none and has a reason to respond."""
    return _has_other_records(case) and _is_valid_choice(case, _history(case), set())


@allow(Status.BEHAVIOUR, ends_example=True)
def _locks_in_a_dropped_partition(case: Case) -> bool:
    """When a share session ends, Apache Kafka releases records only in the partitions that the session still has."""
    if case.request.api not in {"share_fetch", "share_acknowledge"}:
        return False
    history = _history(case)
    if _is_about_acknowledgement(case):
        place = _place(case)
        partition = history.partitions[place]
        holders = partition.holders | partition.left_behind
        named = _acknowledged_offsets(case, place) - partition.finished
        is_holder = all(holders.get(offset) == case.request.values["member_id"] for offset in named)
        return case.difference.actual == "NONE" and is_holder and not named.isdisjoint(partition.left_behind)
    locked = {(place, offset) for place, partition in history.partitions.items() for offset in partition.left_behind}
    return _has_other_records(case) and _is_valid_choice(case, history, locked)


@allow(Status.BEHAVIOUR, ends_example=True)
def _topic_after_its_subscription(case: Case) -> bool:
    """With `latest`, Apache Kafka can skip the first records of a topic created after a subscription to it."""
    if not _has_other_records(case):
        return False
    history = _history(case)
    late = {place for place in by_place(case.expected) if place[0] in history.late_topic_ids}
    return _starts_later(case, history, late)


@allow(Status.LEGAL, ends_example=True)
def _latest_while_a_partition_loads(case: Case) -> bool:
    """With `latest`, a group starts where the log ends when its state is loaded. Its first fetch may end before."""
    if not _has_other_records(case):
        return False
    history = _history(case)
    return _starts_later(case, history, history.loading)


@allow(Status.LEGAL, ends_example=True)
def _share_partition_without_state(case: Case) -> bool:
    """A partition that is deleted, or was never assigned, has no state. A ShareFetch of its session may fail for it."""
    if case.request.api != "share_fetch" or case.expected["error_code"] != case.actual["error_code"]:
        return False
    ours, theirs = (_failed(side, "UNKNOWN_SERVER_ERROR") for side in (case.expected, case.actual))
    history = _history(case)
    failed = theirs - ours - _failed(case.expected, "UNKNOWN_TOPIC_ID")
    if ours == theirs or any(history.partitions[place].is_assigned for place in failed):
        return False
    if case.difference.path.endswith("error_code"):
        return "UNKNOWN_SERVER_ERROR" in {case.difference.expected, case.difference.actual}
    return _is_about_records(case)


@allow(Status.BUG, ends_example=True)
def _share_start_inside_an_aborted_batch(case: Case) -> bool:
    """A `read_committed` ShareFetch gets UNKNOWN_SERVER_ERROR if its group starts inside an aborted batch."""
    if case.request.api != "share_fetch" or not case.difference.path.startswith("responses"):
        return False
    history = _history(case)
    for place in _failed(case.actual, "UNKNOWN_SERVER_ERROR"):
        start_offset = max(history.partitions[place].min_start_offset, history.log_starts[place])
        is_inside = {start_offset - 1, start_offset} <= history.transactional[place]
        if history.reads_committed and is_inside and (place, start_offset) not in _acquired(case.expected):
            return True
    return False


@allow(Status.LEGAL)
def _acknowledgement_without_a_lock(case: Case) -> bool:
    """A broker may refuse the acknowledgement of a record that the member does not hold, or ignore a finished one."""
    if not _is_about_acknowledgement(case):
        return False
    history, place = _history(case), _place(case)
    partition = history.partitions[place]
    member_id = case.request.values["member_id"]
    foreign = {offset for offset in _acknowledged_offsets(case, place) if partition.holders.get(offset) != member_id}
    ours, theirs = case.difference.expected, case.difference.actual
    if not foreign or not {ours, theirs} <= {"NONE", *_NOT_HELD}:
        return False
    if theirs != "NONE":
        return True
    unfinished = foreign - partition.finished - history.skippable(place)
    if ours == "UNKNOWN_TOPIC_OR_PARTITION" and place in history.fetched:
        # The reference has unloaded the partition. Records that the group has never got may lie before its start.
        return unfinished.isdisjoint(partition.deliveries)
    return ours == "INVALID_RECORD_STATE" and not unfinished


def _history(case: Case) -> ShareHistory:
    return ShareHistory(case, case.request.values["group_id"])


def _place(case: Case) -> Place:
    places = [place for place, entry in by_place(case.actual).items() if entry is case.difference.actual_entry]
    return places[0]


def _is_about_partitions(case: Case) -> bool:
    """Two single entries are compared even if they belong to different partitions."""
    path = case.difference.path
    is_list = path in {"responses", "responses.partitions"} and case.difference.how in OF_LISTS
    return is_list or path in {"responses.topic_id", "responses.partitions.partition_index"}


def _is_about_records(case: Case) -> bool:
    path = case.difference.path
    return _is_about_partitions(case) or path.endswith(".records") or ".acquired_records" in path


def _is_about_acknowledgement(case: Case) -> bool:
    if case.is_at("share_acknowledge", "partitions.error_code"):
        return True
    return case.is_at("share_fetch", "acknowledge_error_code")


def _is_idle(entry: Values) -> bool:
    return not entry["acquired_records"] and not errors_of(entry)


def _acknowledged_places(case: Case) -> set[Place]:
    return {place for place, entry in by_place(case.request.values).items() if entry["acknowledgement_batches"]}


def _acknowledged_offsets(case: Case, place: Place) -> set[int]:
    return {offset for offset, _ in acknowledged(by_place(case.request.values)[place])}


def _failed(response: Values, error: str) -> set[Place]:
    return {place for place, entry in by_place(response).items() if entry["error_code"] == error}


def _acquired(response: Values) -> dict[tuple[Place, int], int]:
    """The delivery count of each acquired record."""
    return {
        (place, offset): span["delivery_count"]
        for place, entry in by_place(response).items()
        for span in entry["acquired_records"]
        for offset in offsets_of(span)
    }


def _delivered(response: Values) -> dict[tuple[Place, int], Values]:
    return {
        (place, record["offset"]): record for place, entry in by_place(response).items() for record in entry["records"]
    }


def _has_other_records(case: Case) -> bool:
    """Whether the difference comes from which records, or which failed partitions, a ShareFetch has."""
    if case.request.api != "share_fetch" or not case.difference.path.startswith("responses"):
        return False
    ours, theirs = (
        {place for place, entry in by_place(side).items() if not _is_idle(entry)}
        for side in (case.expected, case.actual)
    )
    if ours == theirs and _acquired(case.expected).keys() == _acquired(case.actual).keys():
        return False
    # The fields of two single entries are compared even if they belong to different partitions.
    has_other_partitions = by_place(case.expected).keys().isdisjoint(by_place(case.actual))
    return has_other_partitions or (_is_about_records(case) and case.difference.kind == Kind.WRONG_DATA)


def _starts_later(case: Case, history: ShareHistory, places: set[Place]) -> bool:
    """Whether the broker's ShareFetch is valid if `latest` has chosen a later start offset in these partitions."""
    theirs = _acquired(case.actual)
    skipped = {
        (place, offset)
        for place, offset in _acquired(case.expected)
        if place in places
        and not history.partitions[place].deliveries
        and not any(other == place and earlier <= offset for other, earlier in theirs)
    }
    return history.configs.get("share.auto.offset.reset") == "latest" and _is_valid_choice(case, history, skipped)


def _is_valid_choice(case: Case, history: ShareHistory, withheld: _Records) -> bool:
    """Whether the broker's ShareFetch keeps its promises, if it need not acquire the `withheld` records."""
    values = case.request.values
    results = by_place(case.actual)
    failed = {place for place, entry in results.items() if errors_of(entry)}
    if not _acknowledged_places(case) <= results.keys() or not failed <= by_place(case.expected).keys():
        return False
    history.acknowledge(values, case.expected)
    theirs = _acquired(case.actual)
    # A broker may acquire while it still stores the acknowledgements of the same request.
    withheld = withheld | {
        (place, offset)
        for place, entry in by_place(values).items()
        for offset, acknowledge_type in acknowledged(entry)
        if acknowledge_type == AcknowledgeType.RELEASE
    }
    if theirs:  # nor need it wait for the release of a session's records, if it has others
        withheld |= history.just_freed
    ours = {
        record: count
        for record, count in _acquired(case.expected).items()
        if record in theirs or record not in withheld
    }
    if not theirs:
        if bool(errors_of(case.expected)) != bool(failed):
            return False
        has_failed = any(results[place]["error_code"] != "NONE" for place in failed)
        return not ours or has_failed or _may_read_in_vain(case, history)
    return _skips_nothing(ours, theirs) and _has_right_records(case, history) and _keeps_the_limit(case, history, ours)


def _may_read_in_vain(case: Case, history: ShareHistory) -> bool:
    """Whether the next record of a partition is deleted or aborted. A read that skips it may end the fetch."""
    ours = _acquired(case.expected)
    for place in history.fetched | by_place(case.request.values).keys():
        partition = history.partitions[place]
        last_delivered = max(partition.deliveries, default=-1)
        for offset in history.skippable(place) - partition.holders.keys():
            is_ahead = offset > last_delivered or offset in partition.deliveries
            if is_ahead and not any(other == place and earlier <= offset for other, earlier in ours):
                return True
    return False


def _skips_nothing(ours: dict[tuple[Place, int], int], theirs: dict[tuple[Place, int], int]) -> bool:
    """In each partition, the records of one side must be the first ones of the other."""
    for place in {place for place, _ in theirs}:
        lists = [sorted(item for item in side.items() if item[0][0] == place) for side in (ours, theirs)]
        if any(our_record != their_record for our_record, their_record in zip(*lists, strict=False)):
            return False
    return True


def _has_right_records(case: Case, history: ShareHistory) -> bool:
    """Each acquired record must be in the response. One that the reference has left must be available."""
    known, delivered = _delivered(case.expected), _delivered(case.actual)
    ours = _acquired(case.expected)
    for (place, offset), count in _acquired(case.actual).items():
        record = delivered[place, offset]
        if (place, offset) in ours:
            if any(record[field] != known[place, offset][field] for field in _CONTENT):
                return False
            continue
        partition = history.partitions[place]
        is_taken = offset in partition.holders or offset in partition.finished
        is_too_old = offset < max(history.log_starts[place], partition.min_start_offset)
        if is_taken or is_too_old or count != partition.deliveries[offset] + 1:
            return False
        if offset in history.skippable(place) and not _is_committed(case, place, record):
            return False
    return True


def _is_committed(case: Case, place: Place, record: Values) -> bool:
    """The marker can lie behind an open transaction. Then only the reference's log has it, and not the response."""
    if _has_commit_marker(by_place(case.actual)[place]["records"], record):
        return True
    if case.offer is None:
        return False
    partition = {"partition": place[1], "fetch_offset": record["offset"], "partition_max_bytes": _ALL_BYTES}
    topic = {"topic": place[0].partition("#")[0], "topic_id": place[0], "partitions": [partition]}
    [log] = find(case.response_to(case.offer.request("fetch", {"topics": [topic]})), "records")
    return _has_commit_marker(log, record)


def _has_commit_marker(records: list[Values], record: Values) -> bool:
    markers = [
        marker["key"]
        for marker in records
        if marker["is_control"]
        and marker["producer_id"] == record["producer_id"]
        and marker["offset"] > record["offset"]
    ]
    return markers[:1] == [_COMMIT_KEY]


def _keeps_the_limit(case: Case, history: ShareHistory, ours: dict[tuple[Place, int], int]) -> bool:
    """Whether the broker had room for the records that the reference has left, and the reference a reason to stop."""
    values, theirs = case.request.values, _acquired(case.actual)
    more = theirs.keys() - ours.keys()
    if not more:
        return True
    if not _acquired(case.expected) and not errors_of(case.expected):
        return False
    if values.get("share_acquire_mode") == STRICT:
        return bool(len(theirs) <= values["max_records"])
    # A broker completes the batch in which it reaches the limit. Those of an earlier fetch are its own choice.
    has_own_batches = any(history.partitions[place].deliveries or history.skippable(place) for place, _ in more)
    return len(ours) < values["max_records"] or has_own_batches
