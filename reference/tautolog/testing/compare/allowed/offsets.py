"""The allowed differences of committed offsets."""

from __future__ import annotations

from tautolog.testing.compare.allowed.entries import Case, Status, allow
from tautolog.testing.compare.allowed.group_history import completed_joins, unused_moments
from tautolog.testing.compare.requests import Values, errors_of, find
from tautolog.testing.compare.script import outcome_of


@allow(Status.BEHAVIOUR, ends_example=True)
def _group_of_a_refused_commit(case: Case) -> bool:
    """In Apache Kafka, a group's first commit can create the group although it is refused."""
    phantoms = set()
    for exchange in case.history[:-1]:
        request = exchange.request
        errors = set(find(exchange.expected, "error_code"))
        is_too_large = request.api == "offset_commit" and "OFFSET_METADATA_TOO_LARGE" in errors
        if (is_too_large or request.api == "txn_offset_commit") and "NONE" not in errors:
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


@allow(Status.BEHAVIOUR, ends_example=True)
def _subscription_of_a_returning_member(case: Case) -> bool:
    """Until the next rebalance, OffsetDelete of Apache Kafka goes by the old topics of a static member that returns."""
    errors = {case.difference.expected, case.difference.actual}
    if not case.is_at("offset_delete", "partitions.error_code") or errors != {"NONE", "GROUP_SUBSCRIBED_TO_TOPIC"}:
        return False
    joins = completed_joins(case)
    first: dict[str, Values] = {}  # of each member in this generation
    has_returned = False
    for join, joined in joins:
        if joined["generation_id"] == joins[-1][1]["generation_id"]:
            member = join.get("group_instance_id") or joined["member_id"]
            has_returned |= member in first and not join["member_id"]
            first.setdefault(member, join)
    was_subscribed = case.place[0] in find(list(find(list(first.values()), "topics")), "name")
    return has_returned and was_subscribed == (case.difference.actual != "NONE")


@allow(Status.BEHAVIOUR)
def _stale_member_before_a_stale_producer(case: Case) -> bool:
    """If both the member and the producer of a TxnOffsetCommit are stale, Apache Kafka 3 can name the member."""
    if not case.is_at("txn_offset_commit", "error_code") or case.difference.expected != "INVALID_PRODUCER_EPOCH":
        return False
    values = case.request.values
    joins = completed_joins(case)
    owners = {join.get("group_instance_id") or joined["member_id"]: joined["member_id"] for join, joined in joins}
    departures = [other.request.values for other in case.earlier("leave_group") if outcome_of(other.expected) == "ok"]
    is_current = (
        values["member_id"] in set(owners.values()) - set(find(departures, "member_id"))
        and (not values.get("group_instance_id") or owners.get(values["group_instance_id"]) == values["member_id"])
        and values["generation_id_or_member_epoch"] == joins[-1][1]["generation_id"]
    )
    errors = ("FENCED_INSTANCE_ID", "UNKNOWN_MEMBER_ID", "ILLEGAL_GENERATION")
    is_member = (
        bool(values["member_id"] or values.get("group_instance_id")) or values["generation_id_or_member_epoch"] >= 0
    )
    return is_member and not is_current and case.difference.actual in errors


@allow(Status.BEHAVIOUR)
def _first_offset_fetch_at_another_broker(case: Case) -> bool:
    """Apache Kafka 3 returns no partitions if OffsetFetch 1, which has no error of its own, misses the coordinator."""
    is_empty = case.is_at("offset_fetch", "topics", "lacks items") and not case.difference.actual
    return is_empty and case.request.version == 1 and errors_of(case.expected) == {"NOT_COORDINATOR"}


@allow(Status.BEHAVIOUR, ends_example=True)
def _commit_for_an_unknown_group(case: Case) -> bool:
    """If a member commits for a group that does not exist, Apache Kafka 3 refuses that with other errors."""
    if case.is_at("offset_commit", "error_code", "ILLEGAL_GENERATION instead of GROUP_ID_NOT_FOUND"):
        return True
    is_refused = case.is_at("txn_offset_commit", "error_code", "UNKNOWN_MEMBER_ID instead of ILLEGAL_GENERATION")
    return is_refused and unused_moments(case, case.request.values["group_id"])[-1]
