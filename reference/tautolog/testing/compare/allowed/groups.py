"""The allowed differences of classic groups, and of the removal of any group."""

from __future__ import annotations

from collections import Counter

from tautolog.testing.compare.allowed.entries import Case, Status, allow
from tautolog.testing.compare.allowed.group_history import unused_moments
from tautolog.testing.compare.differences import EARLY
from tautolog.testing.compare.requests import errors_of, find
from tautolog.testing.compare.script import outcome_of
from tautolog.testing.compare.sides.client import SILENT


@allow(Status.LEGAL)
def _assignment_during_a_rebalance(case: Case) -> bool:
    """The description of a group that is not stable may leave out the old assignments."""
    if not case.is_at("describe_groups", "member_assignment", "empty instead of a value"):
        return False
    entry = case.difference.actual_entry
    groups = [group for group in case.actual["groups"] if any(member is entry for member in group["members"])]
    return all(group["group_state"] != "Stable" for group in groups)


@allow(Status.LEGAL, ends_example=True)
def _next_leader(case: Case) -> bool:
    """When the leader of a classic group is gone, any member may follow it."""
    if case.request.api != "join_group" or not all(side.get("leader") for side in (case.expected, case.actual)):
        return False
    leaders = [
        exchange.expected["leader"]
        for exchange in case.earlier("join_group")
        if exchange.expected
        and outcome_of(exchange.expected) == "ok"
        and exchange.request.values["group_id"] == case.request.values["group_id"]
        and exchange.expected["generation_id"] < case.expected["generation_id"]
    ]
    is_other = case.actual["leader"] != case.expected["leader"] and "#" in case.actual["leader"]
    return is_other and bool(leaders) and leaders[-1] not in {case.expected["leader"], case.actual["leader"]}


@allow(Status.LEGAL, ends_example=True)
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


@allow(Status.LEGAL, ends_example=True)
def _unused_group_is_removed(case: Case) -> bool:
    """A broker may remove a group at any moment at which it has neither members nor offsets."""
    difference = case.difference
    if not any(word in case.request.api for word in ("group", "offset_commit", "offset_delete")):
        return False
    if case.is_at("list_groups", "groups", "lacks items"):
        missing = {group["group_id"] for group in difference.expected} - set(find(difference.actual, "group_id"))
        return all(unused_moments(case, group)[-1:] == [True] for group in missing)
    group = difference.expected_entry.get("group_id") or case.request.values.get("group_id")
    moments = unused_moments(case, group) if group else []
    if moments[-1:] == [True]:
        entry = difference.actual_entry
        is_gone = entry.get("error_code") == "GROUP_ID_NOT_FOUND" or entry.get("group_state") == "Dead"
        if is_gone or (difference.expected, difference.actual) == ("UNKNOWN_MEMBER_ID", "ILLEGAL_GENERATION"):
            return True
    if case.request.api == "join_group" and errors_of(case.actual) == {"UNKNOWN_MEMBER_ID"}:
        # A member that has only got its id does not keep the group alive.
        member_id = case.request.values["member_id"]
        joins = [other for other in case.history[:-1] if (other.expected or {}).get("member_id") == member_id]
        outcomes = [outcome_of(other.expected) for other in joins if other.request is not case.request]
        is_pending = outcomes[:1] == ["MEMBER_ID_REQUIRED"] and "ok" not in outcomes
        return is_pending and any(unused_moments(case, group, since=joins[0]))
    has_restarted = difference.how == "is too low" and difference.path in {"generation_id", "member_epoch"}
    is_forgotten = difference.path.endswith("protocol_type") and difference.how == "empty instead of a value"
    return (has_restarted or is_forgotten) and any(unused_moments(case, group, after_members=True))


@allow(Status.BEHAVIOUR, ends_example=True)
def _replaced_request_of_a_member(case: Case) -> bool:
    """Apache Kafka never responds to a waiting JoinGroup or SyncGroup after its member has left or sent another."""
    if case.request.api not in {"join_group", "sync_group"} or case.difference.how != SILENT:
        return False
    last = case.history[-1].request
    is_replaced = last.api == case.request.api and last.values["member_id"] == case.request.values["member_id"]
    return last is not case.request and bool(errors_of(case.expected)) and (last.api == "leave_group" or is_replaced)


@allow(Status.LEGAL, ends_example=True)
def _tie_after_a_static_member_returns(case: Case) -> bool:
    """A static member that returns causes a rebalance if the protocol changes, and a tie of the votes may change it."""
    values = case.request.values
    if not case.is_at("join_group", "", SILENT, EARLY) or values["member_id"] or not values.get("group_instance_id"):
        return False
    wishes = {
        other.request.values.get("group_instance_id") or other.request.client: list(find(protocols, "name"))
        for other in case.earlier("join_group")
        if other.request.values["group_id"] == values["group_id"]
        if other.request is case.request or outcome_of(other.expected) in {"ok", "waits"}
        if (protocols := other.request.values["protocols"])
    }
    common = set.intersection(*map(set, wishes.values()))
    votes = sorted(Counter(next((name for name in wish if name in common), "") for wish in wishes.values()).values())
    return len(votes) > 1 and votes[-1] == votes[-2]
