"""The differences that fail no broker, each as a narrow predicate with its reason.

A predicate must say exactly when the difference is right, because a defect can show in the same field. Tautolog itself
needs none of these entries: its tests demand that a comparison with it uses none.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from enum import StrEnum
from typing import Final, NamedTuple, TypeAlias

from tautolog.testing.compare.differences import FieldDifference, Kind
from tautolog.testing.compare.requests import Request, Values, errors_of, find, partitions_of, role_of
from tautolog.testing.compare.script import ScriptedExchange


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
    return next((entry for entry in ALLOWED if entry.applies(case)), None)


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


# Apache Kafka differs from Tautolog.


@_allow(Status.BEHAVIOUR)
def _unknown_server_error(case: Case) -> bool:
    """Apache Kafka returns UNKNOWN_SERVER_ERROR for some invalid requests, and Tautolog names their fault."""
    is_invalid = bool(case.request.unusual) and bool(errors_of(case.expected))
    return is_invalid and case.difference.actual == "UNKNOWN_SERVER_ERROR" and case.difference.expected != "NONE"
