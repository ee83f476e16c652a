"""The allowed differences of the rebalances in classic groups."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import takewhile
from statistics import multimode

from tautolog.testing.conformance.compare.allowed.entries import Case, Status, allow, position_of
from tautolog.testing.conformance.compare.allowed.group_history import completed_joins, heartbeats
from tautolog.testing.conformance.compare.differences import EARLY
from tautolog.testing.conformance.compare.requests import Values, find
from tautolog.testing.conformance.compare.script import outcome_of
from tautolog.testing.conformance.compare.sides.client import SILENT


@allow(Status.LEGAL, "DescribeGroups .*member_assignment: empty instead of a value")
def _assignment_during_a_rebalance(case: Case) -> bool:
    """The description of a group that is not stable may leave out the old assignments."""
    entry = case.difference.actual_entry
    groups = [group for group in case.actual["groups"] if any(member is entry for member in group["members"])]
    return all(group["group_state"] != "Stable" for group in groups)


@allow(Status.LEGAL, "JoinGroup (leader|members|skip_assignment): ", ends_example=True)
def _next_leader(case: Case) -> bool:
    """Any member may be the leader of a new generation, and only the leader gets the list of members."""
    leader = case.actual["leader"]
    if not case.expected["leader"] or leader == case.expected["leader"]:
        return False
    end = case.history[position_of(case)].ends_after
    joined_now = {
        exchange.expected["member_id"]
        for exchange in case.earlier("join_group")
        if exchange.expected and outcome_of(exchange.expected) == "ok" and exchange.ends_after == end
    }
    # A consumer group can become a classic one without a rebalance, and then gets a leader.
    was_converted = bool(heartbeats(case)) and any(joined["member_id"] == leader for _, joined in completed_joins(case))
    is_listed = set(find(case.actual["members"], "member_id")) >= joined_now
    has_choice = len(joined_now) > 1 and leader in joined_now
    return (has_choice or was_converted) and is_listed == (leader == case.actual["member_id"])


@allow(Status.LEGAL, "JoinGroup (protocol_name|members.metadata): ", ends_example=True)
def _tie_of_protocols(case: Case) -> bool:
    """If several protocols have the most votes, any of them may win."""
    names = {case.expected["protocol_name"], case.actual["protocol_name"]}
    return len(names) == 2 and names <= _winners(_wishes(completed_joins(case)).values())


@allow(Status.LEGAL, f"JoinGroup: ({SILENT}|{EARLY})", "DescribeGroups", ends_example=True)
def _tie_after_a_static_member_returns(case: Case) -> bool:
    """A static member that returns causes a rebalance if the protocol changes, and a tie of the votes may change it."""
    join = case.last_step
    if join.api != "join_group" or join.values["member_id"] or not join.values.get("group_instance_id"):
        return False
    states = list(find([case.expected, case.actual], "group_state"))
    is_barrier = case.request.purpose == "barrier" and states == ["PreparingRebalance", "Stable"]
    is_about_rebalance = case.request is join or is_barrier
    group, instance_id = join.values["group_id"], join.values["group_instance_id"]
    joins = completed_joins(case, group)
    wishes = _wishes(joins)
    if not is_about_rebalance or instance_id not in wishes:
        return False
    wishes[instance_id] = _names_of(join.values)
    winners = _winners(wishes.values())
    latest = joins[-1][1]
    is_assigned = any(
        outcome_of(sync.expected) == "ok" and sync.ends_after is not None and sync.ends_after < len(case.history)
        for sync in case.earlier("sync_group")
        if (sync.request.values["group_id"], sync.request.values["generation_id"]) == (group, latest["generation_id"])
    )
    return is_assigned and len(winners) > 1 and latest["protocol_name"] in winners


def _wishes(joins: list[tuple[Values, Values]]) -> dict[str, list[str]]:
    """The protocols of each member of the latest generation, by its instance id, or else by its member id."""
    instance_ids = {joined["member_id"]: join["group_instance_id"] for join, joined in joins if _is_static(join)}
    generation = joins[-1][1]["generation_id"]
    wishes: dict[str, list[str]] = {}
    for join, joined in takewhile(lambda pair: pair[1]["generation_id"] == generation, reversed(joins)):
        wishes.setdefault(instance_ids.get(joined["member_id"]) or joined["member_id"], _names_of(join))
    return wishes


def _is_static(join: Values) -> bool:
    return bool(join.get("group_instance_id"))


def _names_of(join: Values) -> list[str]:
    return [protocol["name"] for protocol in join["protocols"]]


def _winners(wishes: Iterable[list[str]]) -> set[str]:
    """The protocols with the most votes. Each member votes for its first one that all members support."""
    lists = list(wishes)
    common = set.intersection(*map(set, lists))
    return set(multimode(next((name for name in wish if name in common), "") for wish in lists))
