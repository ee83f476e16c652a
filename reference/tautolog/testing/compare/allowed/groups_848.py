"""The allowed differences of the groups in which the broker assigns the partitions (KIP-848)."""

from __future__ import annotations

from statistics import multimode

from tautolog.testing.compare.allowed.entries import Case, Status, allow
from tautolog.testing.compare.allowed.group_history import completed_joins, heartbeats
from tautolog.testing.compare.differences import Kind
from tautolog.testing.compare.requests import errors_of, role_of
from tautolog.testing.compare.script import ScriptedExchange, outcome_of


@allow(Status.LEGAL)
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


@allow(Status.LEGAL, ends_example=True)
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
    members = {(request.client, request.values["member_id"]) for request in joins}
    instances = {
        (request.client, request.values["member_id"], request.values.get("instance_id"))
        for request in joins
        if request.values.get("member_epoch") == 0 or request.values.get("instance_id")
    }
    has_changed_its_id = len(instances) > len({instance[:2] for instance in instances})
    return len(members) > 1 and (has_changed_its_id or not is_defined)


@allow(Status.BEHAVIOUR, ends_example=True)
def _vote_for_the_same_assignor(case: Case) -> bool:
    """In Apache Kafka, a member's new wish for an assignor raises the group epoch only if the assignor changes."""
    difference = case.difference
    if "consumer_group" not in case.request.api or difference.how != "is too low" or "epoch" not in difference.path:
        return False
    wishes: dict[str, str | None] = {}
    changes = 0
    for exchange in _of_its_group(case, "consumer_group_heartbeat"):
        values, response = exchange.request.values, exchange.expected or {}
        if outcome_of(response) != "ok":
            continue
        member_id, wish, winners = response["member_id"], values["server_assignor"], _winners(wishes)
        if values["member_epoch"] == -1:
            wishes.pop(member_id, None)
        if values["member_epoch"] < 0 or (values["member_epoch"] > 0 and not wish):
            continue
        is_only_change = member_id in wishes or not values["subscribed_topic_names"]
        is_new = wishes.get(member_id) != wish
        wishes[member_id] = wish
        changes += is_only_change and is_new and not winners.isdisjoint(_winners(wishes))
    return bool(difference.expected - difference.actual <= changes)


def _winners(wishes: dict[str, str | None]) -> set[str]:
    """The assignors with the most votes. Without any vote, the group has the default one."""
    return set(multimode(filter(None, wishes.values()))) or {"uniform"}


def _of_its_group(case: Case, api: str) -> list[ScriptedExchange]:
    """The earlier exchanges of an API for the group that has the difference."""
    named = [case.request.values.get("group_id"), case.difference.expected_entry.get("group_id")]
    groups = list(filter(None, named)) or case.request.values["group_ids"]
    return [exchange for exchange in case.earlier(api) if exchange.request.values["group_id"] in groups]


@allow(Status.BEHAVIOUR, ends_example=True)
def _members_that_leave_together(case: Case) -> bool:
    """Apache Kafka raises the epoch of a consumer group once for a LeaveGroup, and Tautolog for each of its members."""
    difference = case.difference
    if "consumer_group" not in case.request.api or difference.how != "is too low" or "epoch" not in difference.path:
        return False
    counts = [
        sum(not errors_of(member) for member in (exchange.expected or {}).get("members", ()))
        for exchange in _of_its_group(case, "leave_group")
    ]
    return bool(difference.expected - difference.actual == sum(count - 1 for count in counts if count))


@allow(Status.BEHAVIOUR, ends_example=True)
def _other_protocols_in_a_consumer_group(case: Case) -> bool:
    """In a consumer group, Apache Kafka refuses a classic member that joins again with only other protocols."""
    if not case.is_at("join_group", "error_code", "INCONSISTENT_GROUP_PROTOCOL instead of NONE"):
        return False
    values = case.request.values
    own = [
        {protocol["name"] for protocol in join["protocols"]}
        for join, joined in completed_joins(case)
        if joined["member_id"] == case.expected["member_id"]
        or (values.get("group_instance_id") and join.get("group_instance_id") == values["group_instance_id"])
    ]
    return bool(heartbeats(case)) and own[-1].isdisjoint(own[-2])


@allow(Status.BEHAVIOUR, ends_example=True)
def _generation_after_a_downgrade(case: Case) -> bool:
    """If a classic member replaces a static one of the new protocol, Apache Kafka can give it the generation 0."""
    values = case.request.values
    instance_ids = {beat["instance_id"] for beat, _ in heartbeats(case)}
    is_zero = case.is_at("join_group", "generation_id") and case.difference.actual == 0
    return is_zero and not values["member_id"] and values["group_instance_id"] in instance_ids - {None}


@allow(Status.BUG, ends_example=True)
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
