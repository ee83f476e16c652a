"""The allowed differences of committed offsets."""

from __future__ import annotations

from typing import Final

import attrs

from tautolog.testing.conformance.compare.allowed.alternatives import probe
from tautolog.testing.conformance.compare.allowed.entries import (
    Case,
    Status,
    allow,
    follows_from_any,
    response_at_the_end,
)
from tautolog.testing.conformance.compare.allowed.group_history import completed_joins, group_of
from tautolog.testing.conformance.compare.allowed.transaction_history import FENCED, ends_transaction
from tautolog.testing.conformance.compare.requests import Request, errors_of, find, index_of, partitions_of, topic_of

_OF_PRODUCERS: Final = "(INVALID_PRODUCER_EPOCH|INVALID_PRODUCER_ID_MAPPING|INVALID_TXN_STATE|TRANSACTION_ABORTABLE)"
_OF_MEMBERS: Final = "(FENCED_INSTANCE_ID|UNKNOWN_MEMBER_ID|ILLEGAL_GENERATION)"
_SUBSCRIBED: Final = "(NONE|GROUP_SUBSCRIBED_TO_TOPIC)"
_FIRST_STATIC_HEARTBEAT: Final = 3


@allow(
    Status.BEHAVIOUR, f"OffsetDelete .*partitions.error_code: {_SUBSCRIBED} instead of {_SUBSCRIBED}", ends_example=True
)
def _subscription_of_a_returning_member(case: Case) -> bool:
    """Until the next rebalance, OffsetDelete of Apache Kafka goes by the old topics of a static member that returns."""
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


@allow(Status.LEGAL, f"TxnOffsetCommit .*error_code: {_OF_MEMBERS} instead of {_OF_PRODUCERS}")
def _stale_member_before_a_stale_producer(case: Case) -> bool:
    """If both the member and the producer of a TxnOffsetCommit are stale, a broker may name either."""
    values = case.request.values
    member = {
        "member_id": values["member_id"],
        "group_instance_id": values["group_instance_id"],
        "generation_id": values["generation_id_or_member_epoch"],
    }
    if not member["member_id"] and not member["group_instance_id"] and member["generation_id"] < 0:
        return False
    heartbeat = probe("heartbeat", _FIRST_STATIC_HEARTBEAT, group_id=values["group_id"], **member)
    return errors_of(case.response_to(heartbeat)) == {case.difference.actual}


@allow(Status.BEHAVIOUR, "OffsetFetch topics: lacks items")
def _first_offset_fetch_at_another_broker(case: Case) -> bool:
    """Apache Kafka 3 returns no partitions if OffsetFetch 1, which has no error of its own, misses the coordinator."""
    return not case.difference.actual and case.request.version == 1 and errors_of(case.expected) == {"NOT_COORDINATOR"}


@allow(Status.BEHAVIOUR, "OffsetCommit .*error_code: ILLEGAL_GENERATION instead of GROUP_ID_NOT_FOUND")
def _commit_for_an_unknown_group(case: Case) -> bool:
    """If a member commits for an unknown group, Apache Kafka 3 returns ILLEGAL_GENERATION in all versions."""
    return bool(case.request.values["generation_id_or_member_epoch"] >= 0)


@allow(Status.BUG, "OffsetFetch ", ends_example=True)
def _stale_commit_drops_a_pending_offset(case: Case) -> bool:
    """Apache Kafka 3 loses an offset of an open transaction if it refuses a stale TxnOffsetCommit for its partition."""
    replacements: dict[int, list[Request]] = {}
    pending: list[int] = []  # the commits of all open transactions
    for index, exchange in enumerate(case.history):
        values = exchange.request.values
        if ends_transaction(exchange, case):
            name = values["transactional_id"]
            pending = [other for other in pending if case.history[other].request.values["transactional_id"] != name]
        elif exchange.request.api == "txn_offset_commit":
            refused = {place[:2] for place in partitions_of(exchange.expected or {}) if errors_of(place[2]) & FENCED}
            for other in pending if refused else ():
                [commit] = replacements.get(other, [case.history[other].request])
                if all(commit.values[field] == values[field] for field in ("group_id", "producer_id")):
                    replacements[other] = [_without(commit, refused)]
            pending.append(index)
    return bool(replacements) and follows_from_any(case, [replacements])


def _without(commit: Request, places: set[tuple[str, int]]) -> Request:
    topics = [
        topic | {"partitions": [own for own in topic["partitions"] if (topic_of(topic), index_of(own)) not in places]}
        for topic in commit.values["topics"]
    ]
    return attrs.evolve(commit, values=commit.values | {"topics": topics})


@allow(Status.BEHAVIOUR, "OffsetFetch .*error_code: UNSTABLE_OFFSET_COMMIT instead of NONE")
def _replaced_offset_stays_unstable(case: Case) -> bool:
    """In Apache Kafka, an offset is unstable until its transaction ends, even if a later commit has replaced it."""
    group_id = group_of(case)
    topics = [{"name": case.place[0], "partition_indexes": [case.place[1]]}]
    fetch = probe("offset_fetch", 7, group_id=group_id, topics=topics, require_stable=True)
    response = response_at_the_end(case, fetch, _without_finished_commits(case))
    return bool(case.request.values["require_stable"]) and errors_of(response) == {"UNSTABLE_OFFSET_COMMIT"}


def _without_finished_commits(case: Case) -> dict[int, list[Request]]:
    """Leave only the commits of open transactions to the differing partition, so that nothing replaces them."""
    replacements: dict[int, list[Request]] = {}
    ended_ids = set()
    for index, exchange in reversed(list(enumerate(case.history))):
        request = exchange.request
        if request.api == "offset_commit":
            replacements[index] = []
        elif ends_transaction(exchange, case):
            ended_ids.add(request.values["transactional_id"])
        elif request.api == "txn_offset_commit" and request.values["transactional_id"] in ended_ids:
            replacements[index] = [_without(request, {case.place})]
    return replacements
