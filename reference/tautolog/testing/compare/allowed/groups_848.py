"""The allowed differences of the groups in which the broker assigns the partitions (KIP-848)."""

from __future__ import annotations

from tautolog.testing.compare.allowed.entries import Case, Status, allow
from tautolog.testing.compare.allowed.group_history import heartbeats
from tautolog.testing.compare.differences import Kind
from tautolog.testing.compare.requests import role_of
from tautolog.testing.compare.script import outcome_of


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
