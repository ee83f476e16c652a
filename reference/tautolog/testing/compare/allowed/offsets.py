"""The allowed differences of committed offsets."""

from __future__ import annotations

from typing import Final

from tautolog.testing.compare.allowed.entries import Case, Status, allow
from tautolog.testing.compare.allowed.group_history import completed_joins
from tautolog.testing.compare.requests import Request, errors_of, find

_OF_PRODUCERS: Final = frozenset(
    ["INVALID_PRODUCER_EPOCH", "INVALID_PRODUCER_ID_MAPPING", "INVALID_TXN_STATE", "TRANSACTION_ABORTABLE"]
)
_OF_MEMBERS: Final = frozenset(["FENCED_INSTANCE_ID", "UNKNOWN_MEMBER_ID", "ILLEGAL_GENERATION"])
_FIRST_STATIC_HEARTBEAT: Final = 3


@allow(Status.BEHAVIOUR, ends_example=True)
def _subscription_of_a_returning_member(case: Case) -> bool:
    """Until the next rebalance, OffsetDelete of Apache Kafka goes by the old topics of a static member that returns."""
    errors = {case.difference.expected, case.difference.actual}
    if not case.is_at("offset_delete", "partitions.error_code") or errors != {"NONE", "GROUP_SUBSCRIBED_TO_TOPIC"}:
        return False
    has_returned = False
    subscriptions: list[str] = []  # those with which the generation has begun
    for join, joined in completed_joins(case):
        if joined["members"] and not joined.get("skip_assignment"):
            has_returned = False
            subscriptions = list(find(joined["members"], "metadata"))
        elif join.get("group_instance_id") and not join["member_id"]:
            has_returned = True
    # A member whose subscription is unreadable may read any topic.
    was_subscribed = any(case.place[0] in subscription or not subscription for subscription in subscriptions)
    return has_returned and was_subscribed == (case.difference.actual != "NONE")


@allow(Status.LEGAL)
def _stale_member_before_a_stale_producer(case: Case) -> bool:
    """If both the member and the producer of a TxnOffsetCommit are stale, a broker may name either."""
    difference, values = case.difference, case.request.values
    if not case.is_at("txn_offset_commit", "error_code"):
        return False
    if difference.expected not in _OF_PRODUCERS or difference.actual not in _OF_MEMBERS:
        return False
    member = {
        "member_id": values["member_id"],
        "group_instance_id": values["group_instance_id"],
        "generation_id": values["generation_id_or_member_epoch"],
    }
    if not member["member_id"] and not member["group_instance_id"] and member["generation_id"] < 0:
        return False
    heartbeat = Request("heartbeat", _FIRST_STATIC_HEARTBEAT, "admin", member | {"group_id": values["group_id"]})
    return errors_of(case.response_to(heartbeat)) == {difference.actual}


@allow(Status.BEHAVIOUR)
def _first_offset_fetch_at_another_broker(case: Case) -> bool:
    """Apache Kafka 3 returns no partitions if OffsetFetch 1, which has no error of its own, misses the coordinator."""
    is_empty = case.is_at("offset_fetch", "topics", "lacks items") and not case.difference.actual
    return is_empty and case.request.version == 1 and errors_of(case.expected) == {"NOT_COORDINATOR"}


@allow(Status.BEHAVIOUR)
def _commit_for_an_unknown_group(case: Case) -> bool:
    """If a member commits for an unknown group, Apache Kafka 3 returns ILLEGAL_GENERATION in all versions."""
    return case.is_at("offset_commit", "error_code", "ILLEGAL_GENERATION instead of GROUP_ID_NOT_FOUND")
