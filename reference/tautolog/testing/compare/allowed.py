"""The differences that fail no broker, each as a narrow predicate with its reason.

A predicate must say exactly when the difference is right, because a defect can show in the same field. Tautolog itself
needs none of these entries: its tests demand that a comparison with it uses none.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from enum import StrEnum
from itertools import takewhile
from typing import Final, NamedTuple, TypeAlias

from tautolog.testing.compare.differences import FieldDifference, Kind
from tautolog.testing.compare.requests import Request, Values, errors_of, find, partitions_of, role_of, topic_of
from tautolog.testing.compare.script import ScriptedExchange, outcome_of
from tautolog.testing.compare.sides.normal import identity

_OF_LISTS: Final = ("lacks items", "has more items", "has other items")
_FENCED: Final = frozenset(["PRODUCER_FENCED", "INVALID_PRODUCER_EPOCH"])
_ASKED_IN: Final = {
    "partitions": ("partitions", "partition_indexes"),
    "groups": ("groups", "group_ids"),
    "results": ("groups_names", "resources"),
    "coordinators": ("coordinator_keys",),
    "transaction_states": ("transactional_ids",),
    "responses": ("topics",),
}
"""The lists of requests that belong to a list of a response, unless they have its name."""


class Status(StrEnum):
    """Why a difference fails no broker."""

    LEGAL = "allowed by the protocol"
    BEHAVIOUR = "behaviour of Apache Kafka"
    BUG = "bug of Apache Kafka"


class Case(NamedTuple):
    """A difference, both whole responses, and all exchanges that were sent so far, with the reference's responses."""

    difference: FieldDifference
    expected: Values
    actual: Values
    history: Sequence[ScriptedExchange]

    @property
    def request(self) -> Request:
        """The request whose responses differ."""
        return self.difference.request

    def is_at(self, api: str, field: str, *hows: str) -> bool:
        """Whether the difference is in a field of this API whose path ends so, and in one of these ways."""
        difference = self.difference
        return self.request.api == api and difference.path.endswith(field) and (not hows or difference.how in hows)

    def earlier(self, *apis: str) -> list[ScriptedExchange]:
        """The exchanges of these APIs in the history."""
        return [exchange for exchange in self.history if exchange.request.api in apis]


Predicate: TypeAlias = Callable[[Case], bool]


class Allowed(NamedTuple):
    """One entry. `ends_example` says that the sides are in different states afterwards, even if a read has shown it."""

    name: str
    status: Status
    reason: str
    applies: Predicate
    ends_example: bool


ALLOWED: Final[list[Allowed]] = []


def _allow(status: Status, *, ends_example: bool = False) -> Callable[[Predicate], Predicate]:
    """The name of the function names the entry, and its docstring is the reason."""

    def add(applies: Predicate) -> Predicate:
        name = applies.__name__.strip("_").replace("_", "-")
        ALLOWED.append(Allowed(name, status, " ".join((applies.__doc__ or "").split()), applies, ends_example))
        return applies

    return add


def entry_for(case: Case) -> Allowed | None:
    """The first entry that allows a difference."""
    for entry in ALLOWED:
        # A wrong response can have any shape, or come where the reference has none. No entry is meant for that.
        with suppress(LookupError, TypeError, ValueError, AttributeError):
            if entry.applies(case):
                return entry
    return None


# Both sides are right.


@_allow(Status.LEGAL)
def _not_authorized(case: Case) -> bool:
    """The login may lack a permission."""
    return any(error.endswith("AUTHORIZATION_FAILED") for error in errors_of(case.actual))


@_allow(Status.LEGAL, ends_example=True)
def _no_fetch_session(case: Case) -> bool:
    """A broker may decline to open a fetch session."""
    is_opening = case.request.values.get("session_epoch") == 0
    return case.is_at("fetch", "session_id") and is_opening and case.difference.actual == 0


@_allow(Status.LEGAL)
def _later_aborted_transactions(case: Case) -> bool:
    """A fetch may also list aborted transactions that begin behind its records."""
    if not case.is_at("fetch", "aborted_transactions", "has more items") or not case.request.values["isolation_level"]:
        return False
    difference = case.difference
    last = max((record["offset"] for record in difference.actual_entry["records"]), default=-1)
    return all(entry["first_offset"] > last for entry in difference.actual if entry not in difference.expected)


@_allow(Status.LEGAL)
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


@_allow(Status.LEGAL)
def _batches_within_the_limit(case: Case) -> bool:
    """How many batches fit a size limit depends on their compression, and on the order of the partitions."""
    if not case.is_at("fetch", "records", "lacks items", "has more items"):
        return False
    values = case.request.values
    is_shared = values["max_bytes"] < 2**20 and len(list(partitions_of(values))) > 1
    shorter, longer = sorted((case.difference.expected, case.difference.actual), key=len)
    is_limited = min(find(values, "max_bytes", "partition_max_bytes")) < 2**20
    is_compressed = any(record["codec"] for record in longer)
    has_progress = any(find(case.actual, "records")) and any(find(case.expected, "records"))
    return (is_shared or (is_limited and is_compressed)) and has_progress and longer[: len(shorter)] == shorter


@_allow(Status.LEGAL)
def _topic_without_partitions(case: Case) -> bool:
    """A response may repeat or leave out a topic for which it has no partition."""
    difference = case.difference
    if difference.how not in {"lacks items", "has more items"} or not difference.path.endswith(("topics", "responses")):
        return False
    shorter, longer = sorted((difference.expected, difference.actual), key=len)
    extra = [topic for topic in longer if topic not in shorter]
    return all(topic.get("partitions") == [] and "error_code" not in topic for topic in extra)


@_allow(Status.LEGAL)
def _repeated_assignment(case: Case) -> bool:
    """A heartbeat may repeat an assignment that has not changed."""
    difference = case.difference
    if not case.request.api.endswith("group_heartbeat") or difference.path != "assignment":
        return False
    before = [
        exchange.expected["assignment"]
        for exchange in case.earlier(case.request.api)
        if exchange.request.client == case.request.client
        and exchange.expected is not case.expected
        and (exchange.expected or {}).get("assignment")
        and exchange.expected is not None
    ]
    is_joining = case.request.values["member_epoch"] == 0
    return not is_joining and before[-1:] == [difference.expected or difference.actual]


@_allow(Status.LEGAL, ends_example=True)
def _next_leader(case: Case) -> bool:
    """When the leader of a classic group is gone, any member may follow it."""
    if case.request.api != "join_group" or errors_of(case.expected) or errors_of(case.actual):
        return False
    leaders = [
        exchange.expected["leader"]
        for exchange in case.earlier("join_group")
        if exchange.expected
        and not errors_of(exchange.expected)
        and exchange.request.values["group_id"] == case.request.values["group_id"]
        and exchange.expected["generation_id"] < case.expected["generation_id"]
    ]
    is_other = case.actual["leader"] != case.expected["leader"] and "#" in case.actual["leader"]
    return is_other and bool(leaders) and leaders[-1] not in {case.expected["leader"], case.actual["leader"]}


@_allow(Status.LEGAL, ends_example=True)
def _choice_of_the_assignor(case: Case) -> bool:
    """Only the assignor `range` defines which of several members gets a partition, by the ids that they have chosen."""
    difference = case.difference
    is_about_assignment = "assignment" in difference.path or difference.path.endswith(("member_epoch", "group_state"))
    if difference.kind != Kind.WRONG_DATA or not is_about_assignment:
        return False
    joins = [
        exchange.request for exchange in case.earlier("consumer_group_heartbeat", "share_group_heartbeat", "join_group")
    ]
    is_share = "share" in case.request.api
    joins = [request for request in joins if (role_of(request.client) == "share") == is_share]
    groups = {request.values["group_id"] for request in joins if request.api != "join_group"}
    joins = [request for request in joins if request.values["group_id"] in groups]
    is_defined = all(
        request.values["member_id"] and request.values.get("server_assignor") == "range"
        for request in joins
        if request.values.get("member_epoch", 0) == 0
    )
    return len({(request.client, request.values["member_id"]) for request in joins}) > 1 and not is_defined


@_allow(Status.LEGAL, ends_example=True)
def _tie_of_protocols(case: Case) -> bool:
    """If several protocols have the most votes, any of them may win."""
    if not case.is_at("join_group", "protocol_name") and not case.is_at("join_group", "members.metadata"):
        return False
    names = {case.expected.get("protocol_name"), case.actual.get("protocol_name")}
    wishes = {
        exchange.expected["member_id"]: [protocol["name"] for protocol in exchange.request.values["protocols"]]
        for exchange in case.earlier("join_group")
        if exchange.expected and exchange.expected.get("generation_id") == case.expected["generation_id"]
    }
    votes = Counter(next((name for name in wish if name in names), None) for wish in wishes.values())
    is_known_to_all = all(names <= set(wish) for wish in wishes.values())
    return len(names) == 2 and is_known_to_all and len({votes[name] for name in names}) == 1


@_allow(Status.LEGAL)
def _idle_share_partition(case: Case) -> bool:
    """A ShareFetch may list or leave out a partition for which it has no records, no error and no acknowledgement."""
    if not case.is_at("share_fetch", "", *_OF_LISTS) or not case.difference.path.endswith(("responses", "partitions")):
        return False
    acknowledged = {place[:2] for place in partitions_of(case.request.values) if place[2]["acknowledgement_batches"]}
    ours, theirs = ({place[:2]: place[2] for place in partitions_of(side)} for side in (case.expected, case.actual))
    one_sided = {place: (ours | theirs)[place] for place in ours.keys() ^ theirs.keys()}
    is_idle = not any(entry["acquired_records"] or errors_of(entry) for entry in one_sided.values())
    return bool(one_sided) and is_idle and acknowledged.isdisjoint(one_sided)


@_allow(Status.LEGAL, ends_example=True)
def _some_share_partitions(case: Case) -> bool:
    """A ShareFetch may end as soon as one of its partitions has records or an error, while others are still loaded."""
    if case.request.api != "share_fetch" or case.difference.how not in _OF_LISTS:
        return False
    ours, theirs = (
        {place[:2]: place[2] for place in partitions_of(side) if place[2]["acquired_records"] or errors_of(place[2])}
        for side in (case.expected, case.actual)
    )
    if ours.keys() < theirs.keys():  # the reference loads its states within one step, so only an error ends it early
        return bool(ours) and all(errors_of(entry) and entry == theirs[place] for place, entry in ours.items())
    return bool(theirs) and theirs.keys() < ours.keys() and all(ours[place] == theirs[place] for place in theirs)


@_allow(Status.LEGAL, ends_example=True)
def _share_partition_without_state(case: Case) -> bool:
    """A partition that the group has never assigned has no state. Any ShareFetch of its session may fail for it."""
    if case.request.api != "share_fetch":
        return False
    ours, theirs = (
        {place[:2] for place in partitions_of(side) if place[2]["error_code"] == "UNKNOWN_SERVER_ERROR"}
        for side in (case.expected, case.actual)
    )
    assigned = {
        (topic_of(topic), index)
        for exchange in case.earlier("share_group_heartbeat")
        if exchange.request.values["group_id"] == case.request.values["group_id"]
        for topics in find(exchange.expected, "topic_partitions")
        for topic in topics
        for index in topic["partitions"]
    }
    return ours != theirs and assigned.isdisjoint(ours ^ theirs)


# Apache Kafka differs from Tautolog.


@_allow(Status.BEHAVIOUR)
def _repeated_name(case: Case) -> bool:
    """If a request names something twice, Apache Kafka responds to each entry, and Tautolog once."""
    difference = case.difference
    if difference.how != "repeats items" or "records" in difference.path:
        return False
    field = difference.path.rpartition(".")[2]
    lists = [items for items in find(case.request.values, *_ASKED_IN.get(field, [field])) if items]
    return any(len(set(map(identity, items))) < len(items) for items in lists)


@_allow(Status.BEHAVIOUR, ends_example=True)
def _commit_of_a_foreign_partition(case: Case) -> bool:
    """Apache Kafka lets a member of a consumer group commit, with its current epoch, for a partition of another one."""
    values = case.request.values
    if not case.request.api.endswith("offset_commit") or not case.difference.path.endswith("error_code"):
        return False
    if case.difference.expected not in {"UNKNOWN_MEMBER_ID", "ILLEGAL_GENERATION"}:
        return False
    is_consumer_group = any(
        exchange.request.values["group_id"] == values["group_id"] and outcome_of(exchange.expected) == "ok"
        for exchange in case.earlier("consumer_group_heartbeat")
    )
    epochs = [
        next(find(exchange.expected, "member_epoch", "generation_id"))
        for exchange in case.earlier("consumer_group_heartbeat", "join_group")
        if outcome_of(exchange.expected) == "ok" and (exchange.expected or {})["member_id"] == values.get("member_id")
    ]
    is_current = epochs[-1:] == [values.get("generation_id_or_member_epoch")] and epochs[-1] > 0
    return is_consumer_group and is_current and case.difference.actual in {"NONE", "OFFSET_METADATA_TOO_LARGE"}


@_allow(Status.BEHAVIOUR)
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


@_allow(Status.BEHAVIOUR)
def _records_before_the_first_sequence(case: Case) -> bool:
    """If a transaction's first batch has a wrong sequence number and is invalid too, Apache Kafka names the latter."""
    is_first = case.request.version >= 12 and case.request.values.get("transactional_id") is not None
    faults = ("INVALID_RECORD", "INVALID_TIMESTAMP", "MESSAGE_TOO_LARGE", "CORRUPT_MESSAGE")
    hows = [f"{error} instead of OUT_OF_ORDER_SEQUENCE_NUMBER" for error in faults]
    return is_first and case.is_at("produce", "error_code", *hows)


@_allow(Status.BEHAVIOUR)
def _batches_of_several_producers(case: Case) -> bool:
    """If the transactional batches of a request differ in their producer or epoch, Apache Kafka refuses all batches."""
    if not case.is_at("produce", "error_code") or case.difference.actual != "INVALID_PRODUCER_ID_MAPPING":
        return False
    batches = [batch for batch in find(case.request.values, "records") if batch.get("transactional")]
    return len({(batch["producer_id"], batch["producer_epoch"]) for batch in batches}) > 1


@_allow(Status.BEHAVIOUR, ends_example=True)
def _group_of_a_refused_commit(case: Case) -> bool:
    """In Apache Kafka, a group's first commit creates the group even if its metadata is too large."""
    phantoms = set()
    for exchange in case.history[:-1]:
        request = exchange.request
        errors = set(find(exchange.expected, "error_code"))
        if request.api.endswith("offset_commit") and "OFFSET_METADATA_TOO_LARGE" in errors and "NONE" not in errors:
            phantoms.add(request.values["group_id"])
    difference = case.difference
    if case.is_at("list_groups", "groups", "has more items"):
        extra = [group for group in difference.actual if group not in difference.expected]
        return all(group["group_id"] in phantoms and not group["protocol_type"] for group in extra)
    ours = difference.expected_entry
    if (ours.get("group_id") or case.request.values.get("group_id")) not in phantoms:
        return False
    if case.request.api in {"share_group_heartbeat", "alter_share_group_offsets"}:
        return bool(difference.actual == "GROUP_ID_NOT_FOUND")  # the id belongs to a group of another type
    if case.request.api.endswith("offset_commit"):
        return difference.expected in ("GROUP_ID_NOT_FOUND", "ILLEGAL_GENERATION") and (
            difference.actual == "UNKNOWN_MEMBER_ID"
        )
    return ours.get("error_code") == "GROUP_ID_NOT_FOUND" or ours.get("group_state") == "Dead"


@_allow(Status.BEHAVIOUR)
def _replaced_offset_stays_unstable(case: Case) -> bool:
    """In Apache Kafka, an offset is unstable until its transaction ends, even if a plain commit has replaced it."""
    if not case.is_at("offset_fetch", "error_code", "UNSTABLE_OFFSET_COMMIT instead of NONE"):
        return False
    pending: dict[str, set[tuple[str, str, int]]] = {}
    for exchange in case.earlier("txn_offset_commit", "end_txn", "init_producer_id"):
        values = exchange.request.values
        if exchange.request.api == "txn_offset_commit":
            pending.setdefault(values["transactional_id"], set()).update(
                (values["group_id"], topic, index)
                for topic, index, result in partitions_of(exchange.expected or {})
                if not errors_of(result)
            )
        elif outcome_of(exchange.expected) == "ok" and not _is_retry(exchange, case):
            pending.pop(values["transactional_id"], None)
    unstable = {
        (group.get("group_id") or case.request.values["group_id"], topic, index)
        for group in case.actual.get("groups", [case.actual])
        for topic, index, result in partitions_of(group)
        if result is case.difference.actual_entry
    }
    return bool(case.request.values["require_stable"]) and any(unstable <= places for places in pending.values())


def _is_retry(exchange: ScriptedExchange, case: Case) -> bool:
    """Whether an earlier InitProducerId or EndTxn has returned the same producer id and epoch."""
    earlier = takewhile(lambda other: other is not exchange, case.earlier("end_txn", "init_producer_id"))
    return "producer_epoch" in (exchange.expected or {}) and any(
        other.expected == exchange.expected for other in earlier
    )


@_allow(Status.BUG, ends_example=True)
def _fenced_producer_aborts_its_successor(case: Case) -> bool:
    """The InitProducerId of a fenced producer is refused, but aborts the open transaction of its successor."""
    if case.is_at("init_producer_id", "error_code") and case.request.values.get("producer_epoch", -1) >= 0:
        # The abort raises the epoch. So the retry of a late copy is fenced, and that of a future epoch is accepted.
        errors = {case.difference.expected, case.difference.actual}
        return errors - _FENCED == {"NONE"} and _open_epoch(case) not in {None, case.request.values["producer_epoch"]}
    if case.request.api != "describe_transactions" or case.request.purpose != "barrier":
        return False
    init = next(exchange for exchange in reversed(case.history) if exchange.request.purpose == "step")
    is_fenced = outcome_of(init.expected) in _FENCED
    states = [state for side in (case.expected, case.actual) for state in find(side, "transaction_state")]
    return init.request.api == "init_producer_id" and is_fenced and states == ["Ongoing", "CompleteAbort"]


def _open_epoch(case: Case) -> int | None:
    """The epoch of the open transaction that the request's transactional id had before the request, if it had one."""
    epoch, is_open = None, False
    for exchange in case.history[:-1]:
        request = exchange.request
        if request.values.get("transactional_id") != case.request.values["transactional_id"]:
            continue
        if request.api not in {"init_producer_id", "end_txn"}:
            is_open |= epoch in find(request.values, "producer_epoch") or request.api == "produce"
        elif exchange.expected and not errors_of(exchange.expected):
            following = exchange.expected.get("producer_epoch", epoch)
            is_open &= following == epoch and "producer_epoch" in exchange.expected  # a retry ends nothing
            epoch = following
    return epoch if is_open else None


@_allow(Status.BUG, ends_example=True)
def _late_batch_blocks_the_next_one(case: Case) -> bool:
    """After a late copy of a batch, the next transaction's right batch gets OUT_OF_ORDER_SEQUENCE_NUMBER."""
    if not case.is_at("produce", "error_code", "OUT_OF_ORDER_SEQUENCE_NUMBER instead of NONE"):
        return False
    batches = [
        (topic, index, entry["records"])
        for topic, index, entry in partitions_of(case.request.values)
        if index == case.difference.actual_entry["index"] and entry["records"].get("transactional")
    ]
    for topic, index, batch in batches:
        sequences = [
            earlier["base_sequence"]
            for exchange in case.earlier("produce")[:-1]
            for *place, entry in partitions_of(exchange.request.values)
            if place == [topic, index] and (earlier := entry["records"]).get("transactional")
            if (earlier["producer_id"], earlier["producer_epoch"]) == (batch["producer_id"], batch["producer_epoch"])
        ]
        if sequences and sequences[-1] in sequences[:-1] and sequences[-1] < batch["base_sequence"]:
            return True
    return False


@_allow(Status.BUG)
def _max_timestamp_of_a_deleted_record(case: Case) -> bool:
    """ListOffsets for the largest timestamp can return a record that DeleteRecords has deleted."""
    return any(timestamp == -3 and 0 <= offset < start for timestamp, offset, start in _listed_offsets(case))


@_allow(Status.BUG)
def _stable_offset_below_the_start(case: Case) -> bool:
    """After DeleteRecords inside an open transaction, the last stable offset can be below the log start offset."""
    ours, theirs = case.difference.expected_entry, case.difference.actual_entry
    if case.is_at("fetch", "last_stable_offset", "is too low"):
        return bool(ours["last_stable_offset"] == ours.get("log_start_offset") < ours["high_watermark"])
    is_committed = case.request.values.get("isolation_level") == 1
    return is_committed and any(
        timestamp == -1 and 0 <= theirs["offset"] < start == ours["offset"]
        for timestamp, _, start in _listed_offsets(case)
    )


def _listed_offsets(case: Case) -> Iterator[tuple[int | str, int, int]]:
    """For a difference in a partition of ListOffsets: the timestamp, the broker's offset, and the log start offset."""
    for topic, index, entry in partitions_of(case.actual) if case.request.api == "list_offsets" else ():
        if entry is case.difference.actual_entry:
            starts = [
                result["low_watermark"]
                for exchange in case.earlier("delete_records")
                for *place, result in partitions_of(exchange.expected or {})
                if place == [topic, index]
            ]
            for *place, asked in partitions_of(case.request.values):
                if place == [topic, index]:
                    yield asked["timestamp"], entry["offset"], max(starts, default=0)


@_allow(Status.BUG)
def _duration_of_no_transaction(case: Case) -> bool:
    """ListTransactions with a minimum duration also lists the ids that have not begun a transaction."""
    if not case.is_at("list_transactions", "transaction_states", "has more items"):
        return False
    extra = [entry for entry in case.difference.actual if entry not in case.difference.expected]
    is_filtered = case.request.values.get("duration_filter", -1) >= 0
    return is_filtered and all(entry["transaction_state"] == "Empty" for entry in extra)


@_allow(Status.BUG, ends_example=True)
def _static_member_repeats_its_join(case: Case) -> bool:
    """A static member of a consumer group that repeats its join gets UNRELEASED_INSTANCE_ID for its own instance id."""
    if not case.is_at("consumer_group_heartbeat", "error_code", "UNRELEASED_INSTANCE_ID instead of NONE"):
        return False
    fields = ("group_id", "member_id", "instance_id")
    return any(
        all(exchange.request.values[field] == case.request.values[field] for field in fields)
        for exchange in case.earlier("consumer_group_heartbeat")[:-1]
        if outcome_of(exchange.expected) == "ok"
    )


@_allow(Status.BEHAVIOUR)
def _unknown_server_error(case: Case) -> bool:
    """Apache Kafka returns UNKNOWN_SERVER_ERROR for some invalid requests, and Tautolog names their fault."""
    adds_instance_id = case.request.api == "join_group" and case.request.values.get("group_instance_id")
    is_invalid = bool(case.request.unusual or adds_instance_id) and bool(errors_of(case.difference.expected_entry))
    return is_invalid and case.difference.actual == "UNKNOWN_SERVER_ERROR"
