"""The allowed differences of joining a consumer group (KIP-848), and of changing the protocol of a group."""

from __future__ import annotations

from typing import Final

from tautolog.testing.conformance.compare.allowed.consumer_state import (
    description,
    gives_only_free_partitions,
    member_of,
    memberships,
    partitions_in,
)
from tautolog.testing.conformance.compare.allowed.entries import OTHER_ITEMS, Case, Status, allow, position_of
from tautolog.testing.conformance.compare.allowed.group_history import differing_groups
from tautolog.testing.conformance.compare.differences import EARLY
from tautolog.testing.conformance.compare.requests import Values, find
from tautolog.testing.conformance.compare.script import ScriptedExchange, outcome_of

_REFUSED_CONVERSIONS: Final = ("GROUP_ID_NOT_FOUND", "INVALID_REGULAR_EXPRESSION")
_OF_A_REBALANCE: Final = (
    f"JoinGroup(: {EARLY}| (generation_id|leader|members|skip_assignment): )",
    "(Heartbeat|SyncGroup) error_code: NONE instead of REBALANCE_IN_PROGRESS",
    "DescribeGroups groups.(group_state|protocol_data|members.member_metadata|members.member_assignment): ",
    f"ListGroups groups(.group_state: |: {OTHER_ITEMS})",
)
"""The fields that show whether a classic group rebalances."""


@allow(Status.LEGAL, "ConsumerGroupHeartbeat member_epoch: ", ends_example=True)
def _epoch_of_a_join(case: Case) -> bool:
    """A join that replaces a member or converts its group may begin a new epoch or not, but no epoch may fall."""
    values = case.request.values
    if values["member_epoch"] != 0:
        return False
    earlier = memberships(case, values["group_id"])[:-1]
    epochs = find([exchange.expected for exchange in earlier], "member_epoch", "generation_id")
    if case.difference.actual < min(max([1, *epochs]), case.difference.expected):
        return False
    group = description(case, values["group_id"])
    if not group:
        return any(exchange.request.api == "join_group" for exchange in earlier)
    own_ids = {values["member_id"], values["instance_id"]} - {None}
    return not own_ids.isdisjoint(find(group, "member_id", "instance_id"))


@allow(Status.LEGAL, "ConsumerGroupHeartbeat error_code: NONE instead of FENCED_MEMBER_EPOCH", ends_example=True)
def _previous_epoch_after_a_later_heartbeat(case: Case) -> bool:
    """A member that owns only its assigned partitions may use its previous epoch, also after it has used the new one."""
    # The reference forgets that epoch when the member gets partitions that it has waited for. The assignor decides that.
    values = case.request.values
    member = member_of(description(case, values["group_id"]), values["member_id"])
    responses = [exchange.expected or {} for exchange in memberships(case, values["group_id"])]
    epochs = {response["member_epoch"] for response in responses if response["member_id"] == values["member_id"]}
    previous = max(epochs - {member["member_epoch"]})
    if values["member_epoch"] != previous or case.actual["member_epoch"] < member["member_epoch"]:
        return False
    return set(partitions_in([values])) <= set(partitions_in([member["assignment"]]))


@allow(Status.BEHAVIOUR, "ConsumerGroupHeartbeat assignment", *_OF_A_REBALANCE, ends_example=True)
def _static_member_changes_its_protocol(case: Case) -> bool:
    """If a static member converts its group by changing its protocol, Apache Kafka can do without a rebalance."""
    if case.is_at("list_groups", "groups") and not case.request.values["states_filter"]:
        return False
    return any(_follows_change_of_protocol(case, group) for group in differing_groups(case))


def _follows_change_of_protocol(case: Case, group: str) -> bool:
    exchanges = memberships(case, group)
    if case.request.api == "consumer_group_heartbeat":  # it gets the partitions of the classic member, if any
        if not _changes_protocol(exchanges) or description(case, group):
            return False
        return gives_only_free_partitions(case, description(case, group, after=True))
    # If Apache Kafka does rebalance, it gives the member the generation 0.
    if not case.is_at("join_group", "generation_id") or case.difference.actual != 0:
        exchanges = [exchange for exchange in exchanges if not _is_open(case, exchange)]
    # The last JoinGroup names no leader if it has reached a consumer group, and no rebalance has ended since.
    has_no_leader = bool(exchanges) and (exchanges[-1].expected or {}).get("leader") == ""
    return has_no_leader and _changes_protocol(exchanges) and not description(case, group, after=True)


@allow(Status.LEGAL, "DescribeGroups .*member_assignment: ")
def _assignment_after_a_downgrade(case: Case) -> bool:
    """Until its leader assigns partitions, a group that has become classic may describe its last target assignment."""
    for group in differing_groups(case):
        has_target = has_leader = False
        for exchange in case.earlier("consumer_group_heartbeat", "join_group", "sync_group"):
            if exchange.request.values["group_id"] != group or outcome_of(exchange.expected) != "ok":
                continue
            if exchange.request.api == "consumer_group_heartbeat":
                has_target = True
                has_leader = False
            elif exchange.request.api == "join_group":
                has_leader = any(find(exchange.expected, "leader"))
            elif has_leader and not _is_open(case, exchange):
                has_target = False
        if has_target:
            return True
    return False


def _is_open(case: Case, exchange: ScriptedExchange) -> bool:
    """Whether the reference had not responded to a request before the last one was sent."""
    return exchange.ends_after is None or exchange.ends_after >= len(case.history) - 1


def _changes_protocol(exchanges: list[ScriptedExchange]) -> bool:
    """Whether the last of these requests takes an instance id that was last used with the other protocol."""
    *earlier, last = (exchange.request for exchange in exchanges)
    instance_id = _instance_id(last.values)
    apis = [request.api for request in earlier if instance_id and _instance_id(request.values) == instance_id]
    return bool(apis) and apis[-1] != last.api


def _instance_id(values: Values) -> str | None:
    return values.get("instance_id") or values.get("group_instance_id")


@allow(
    Status.BUG,
    "ConsumerGroupHeartbeat error_code: UNKNOWN_SERVER_ERROR",
    "(Join|Sync)Group( error_code)?: REBALANCE_IN_PROGRESS",
    ends_example=True,
)
def _conversion_during_a_rebalance(case: Case) -> bool:
    """A heartbeat can fail to convert a classic group that rebalances, and yet ends its members' waiting requests."""
    group = case.request.values["group_id"]
    if case.request.api == "consumer_group_heartbeat":
        joins = [join for join in case.earlier("join_group") if join.request.values["group_id"] == group]
        return case.request.values["member_epoch"] == 0 and any(_is_open(case, join) for join in joins)
    return any(
        exchange.request.values["group_id"] == group
        and exchange.request.values["member_epoch"] == 0
        and outcome_of(exchange.expected) in _REFUSED_CONVERSIONS
        for exchange in case.history[position_of(case) :]
        if exchange.request.api == "consumer_group_heartbeat"
    )


@allow(Status.BUG, "ConsumerGroupHeartbeat error_code: UNRELEASED_INSTANCE_ID", ends_example=True)
def _static_member_repeats_its_join(case: Case) -> bool:
    """A static member of a consumer group that repeats its join gets UNRELEASED_INSTANCE_ID for its own instance id."""
    values = case.request.values
    earlier = [
        (_instance_id(exchange.request.values), exchange.expected)
        for exchange in memberships(case, values["group_id"])
        if exchange.expected and exchange.expected is not case.expected
    ]
    holders = [response["member_id"] for instance_id, response in earlier if instance_id == values["instance_id"]]
    # A member keeps its instance id in a heartbeat that leaves it out.
    own = [response for _, response in earlier if response["member_id"] == values["member_id"]]
    is_holder = values["instance_id"] and holders[-1] == values["member_id"] and own[-1]["member_epoch"] > 0
    return bool(is_holder and values["member_epoch"] == 0)
