"""The allowed differences of the partitions that a broker gives to the members of a group (KIP-848, KIP-932)."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final, TypeAlias

from tautolog.testing.conformance.compare.allowed.consumer_state import (
    Partitions,
    description,
    gives_only_free_partitions,
    member_of,
    memberships,
    owned_by_others,
    partitions_in,
    places_in,
    synced_places,
)
from tautolog.testing.conformance.compare.allowed.entries import OTHER_ITEMS, Case, Status, allow
from tautolog.testing.conformance.compare.allowed.group_history import differing_groups
from tautolog.testing.conformance.compare.differences import Kind
from tautolog.testing.conformance.compare.requests import Values, find, role_of
from tautolog.testing.conformance.compare.script import ScriptedExchange

_STATE: Final = "(Reconciling|Stable)"
_OF_ASSIGNMENTS: Final = (
    "ConsumerGroupHeartbeat (assignment|member_epoch)",
    rf"ConsumerGroupDescribe (.*assignment\.|groups.group_state: {_STATE} instead of {_STATE})",
)
_OF_THEIR_EFFECTS: Final = (
    f"ListGroups groups(: {OTHER_ITEMS}|.group_state: {_STATE} instead of {_STATE})",
    "SyncGroup assignment: ",
    "Heartbeat error_code: (NONE|REBALANCE_IN_PROGRESS) instead of (NONE|REBALANCE_IN_PROGRESS)",
    "(Txn)?OffsetCommit .*error_code: ((NONE|ILLEGAL_GENERATION|STALE_MEMBER_EPOCH)( instead of |$)){2}",
)
_Cause: TypeAlias = Callable[[list[ScriptedExchange]], bool]
"""Whether the memberships of a group have something that lets the assignments differ."""


@allow(Status.LEGAL, "(Consumer|Share)GroupHeartbeat assignment: ")
def _repeated_assignment(case: Case) -> bool:
    """A heartbeat may repeat an assignment that has not changed."""
    before = [
        exchange.expected["assignment"]
        for exchange in case.earlier(case.request.api)
        if exchange.request.values["group_id"] == case.request.values["group_id"]
        if exchange.expected and exchange.expected is not case.expected and exchange.expected.get("assignment")
        if exchange.expected["member_id"] == case.expected["member_id"]
    ]
    is_joining = case.request.values["member_epoch"] == 0
    return not is_joining and before[-1:] == [case.difference.expected or case.difference.actual]


@allow(Status.LEGAL, *_OF_ASSIGNMENTS, *_OF_THEIR_EFFECTS, ends_example=True)
def _choice_of_the_assignor(case: Case) -> bool:
    """Only the assignor `range` defines which of several members gets a partition, by the ids that they have chosen."""
    return any(_can_show_choice(case, group) for group in _complete(case, _has_choice))


@allow(Status.LEGAL, *_OF_ASSIGNMENTS, *_OF_THEIR_EFFECTS, ends_example=True)
def _new_topics_during_a_revocation(case: Case) -> bool:
    """If a member changes its topics while it must revoke partitions, a broker may ask for more now or afterwards."""
    return any(_complete(case, _changes_topics_while_revoking))


@allow(Status.BUG, *_OF_ASSIGNMENTS, ends_example=True)
def _assignment_from_outdated_members(case: Case) -> bool:
    """A member that joins with another instance id, or without topics after one has left, can spoil the assignment."""
    has_left = any(find([beat.expected for beat in case.earlier("leave_group")], "error_code")) or any(
        beat.request.values["member_epoch"] == -1 for beat in case.earlier("consumer_group_heartbeat")
    )
    return any(_safe(case, _changes_instance_id)) or (has_left and any(_safe(case, _joins_without_topics)))


# -- the causes


def _has_choice(exchanges: list[ScriptedExchange]) -> bool:
    member_ids = {(exchange.expected or {}).get("member_id") for exchange in exchanges}
    joins = [exchange.request.values for exchange in exchanges if not exchange.request.values.get("member_epoch")]
    is_defined = all(join["member_id"] and join.get("server_assignor") == "range" for join in joins)
    return len(member_ids) > 1 and not is_defined


def _changes_topics_while_revoking(exchanges: list[ScriptedExchange]) -> bool:
    topics: dict[str, list[str]] = {}
    assigned: dict[str, Partitions] = {}
    revoking: dict[str, Partitions] = {}
    for beat, response in _heartbeats(exchanges):
        member_id = response["member_id"]
        if beat["topic_partitions"] is not None and revoking.get(member_id, set()).isdisjoint(partitions_in([beat])):
            revoking.pop(member_id, None)
        if beat["subscribed_topic_names"] is not None:
            if revoking.get(member_id) and beat["subscribed_topic_names"] != topics[member_id]:
                return True
            topics[member_id] = beat["subscribed_topic_names"]
        if response["assignment"]:
            new = set(partitions_in([response["assignment"]]))
            revoking.setdefault(member_id, set()).update(assigned.get(member_id, set()) - new)
            assigned[member_id] = new
    return False


def _changes_instance_id(exchanges: list[ScriptedExchange]) -> bool:
    instance_ids: dict[str, str | None] = {}
    for beat, response in _heartbeats(exchanges):
        if beat["member_epoch"] == -1:
            instance_ids.pop(response["member_id"], None)
        elif beat["instance_id"] not in {None, instance_ids.setdefault(response["member_id"], beat["instance_id"])}:
            return True
    return False


def _joins_without_topics(exchanges: list[ScriptedExchange]) -> bool:
    requests = [exchange.request.values for exchange in exchanges[1:]]
    joins = [values for values in requests if not values.get("member_epoch")]
    return [] in find(joins, "subscribed_topic_names", "topics")


def _heartbeats(exchanges: list[ScriptedExchange]) -> Iterator[tuple[Values, Values]]:
    for exchange in exchanges:
        if exchange.request.api == "consumer_group_heartbeat" and exchange.expected:
            yield exchange.request.values, exchange.expected


# -- how other assignments show


def _safe(case: Case, cause: _Cause) -> Iterator[Values]:
    """The groups, as the request leaves them, in which this cause explains a difference that is safe."""
    if case.difference.kind == Kind.MINOR:
        return
    if case.is_at("list_groups", "groups"):
        states = {state.capitalize() for state in case.request.values["states_filter"]}
        if states.isdisjoint({"Reconciling", "Stable"}):
            return
    for group_id in differing_groups(case):
        exchanges = memberships(case, group_id)
        if not any(_heartbeats(exchanges)) or not cause(exchanges):
            continue
        group = description(case, group_id, after=True)
        if group and _fits_the_epochs(case, group) and not _has_second_owner(case, group):
            yield group


def _complete(case: Case, cause: _Cause) -> Iterator[Values]:
    """Those of them in which a described, current target assignment also has each partition once."""
    for group in _safe(case, cause):
        if case.request.api == "consumer_group_describe" and group["group_state"] != "Assigning":
            theirs = [other for other in case.actual["groups"] if other["group_id"] == group["group_id"]]
            if partitions_in(find(theirs, "target_assignment")) != partitions_in(find(group, "target_assignment")):
                continue
        yield group


def _can_show_choice(case: Case, group: Values) -> bool:
    if case.request.api == "consumer_group_heartbeat":
        return len(group["members"]) > 1
    if case.difference.path.startswith("groups.members.assignment"):  # heartbeats have shown those of the others
        return "classic" in map(role_of, find(group, "client_id"))
    return True


def _fits_the_epochs(case: Case, group: Values) -> bool:
    """Whether the member is at a point at which the response depends on its partitions."""
    values, difference = case.request.values, case.difference
    if difference.path == "member_epoch":  # it stays in its epoch only while it must revoke
        before = member_of(description(case, group["group_id"]), case.expected["member_id"])
        is_revoking = values["member_epoch"] > 0
        return is_revoking and {difference.expected, difference.actual} == {
            before["member_epoch"],
            group["assignment_epoch"],
        }
    if case.request.api == "heartbeat":
        return bool(values["generation_id"] == group["assignment_epoch"])
    if case.request.api.endswith("offset_commit"):  # only SyncGroup shows the partitions of a classic member
        member = member_of(group, values["member_id"])
        is_older = 0 <= values["generation_id_or_member_epoch"] < member["member_epoch"]
        return is_older and role_of(member["client_id"]) == "classic"
    return True


def _has_second_owner(case: Case, group: Values) -> bool:
    """Whether only the broker lets the member read, or commit for, a partition that another member still reads."""
    member_id = case.request.values.get("member_id", "")
    match case.request.api:
        case "consumer_group_heartbeat":
            if not gives_only_free_partitions(case, group):
                return True
            member_id = case.expected["member_id"]
            granted = places_in([case.actual["assignment"]]) - places_in([case.expected["assignment"]])
        case "sync_group":
            granted = synced_places(case, case.actual) - synced_places(case, case.expected)
        case "offset_commit" | "txn_offset_commit" if case.difference.actual == "NONE":
            granted = {case.place}
        case _:
            return False
    return not granted.isdisjoint(owned_by_others(case, group, member_id))
