"""The allowed differences of commits that have a member epoch (KIP-848)."""

from __future__ import annotations

from tautolog.testing.compare.allowed.entries import Case, Status, allow
from tautolog.testing.compare.allowed.group_history import heartbeats
from tautolog.testing.compare.requests import find, partitions_of
from tautolog.testing.compare.script import outcome_of


@allow(Status.BEHAVIOUR, ends_example=True)
def _commit_of_a_foreign_partition(case: Case) -> bool:
    """Apache Kafka lets a member of a consumer group commit, with its current epoch, for a partition of another one."""
    values = case.request.values
    if not case.request.api.endswith("offset_commit") or not case.difference.path.endswith("error_code"):
        return False
    if case.difference.expected not in {"UNKNOWN_MEMBER_ID", "ILLEGAL_GENERATION"}:
        return False
    is_consumer_group = any(
        exchange.request.values["group_id"] == values["group_id"] and outcome_of(exchange.expected) == "ok"
        for exchange in case.earlier("consumer_group_heartbeat")
    )
    epochs = [
        next(find(exchange.expected, "member_epoch", "generation_id"))
        for exchange in case.earlier("consumer_group_heartbeat", "join_group")
        if outcome_of(exchange.expected) == "ok" and (exchange.expected or {})["member_id"] == values.get("member_id")
    ]
    is_current = epochs[-1:] == [values.get("generation_id_or_member_epoch")] and epochs[-1] > 0
    return is_consumer_group and is_current and case.difference.actual in {"NONE", "OFFSET_METADATA_TOO_LARGE"}


@allow(Status.BEHAVIOUR, ends_example=True)
def _old_epoch_of_a_returning_member(case: Case) -> bool:
    """After a static member of a consumer group returns, Apache Kafka accepts any older epoch for its partitions."""
    if not case.request.api.endswith("offset_commit") or case.difference.actual != "NONE":
        return False
    values, beats = case.request.values, heartbeats(case)
    away = {beat["instance_id"] for beat, _ in beats if beat["member_epoch"] == -2}
    own = [(beat, response) for beat, response in beats if response["member_id"] == values["member_id"]]
    has_returned = any(beat["member_epoch"] == 0 and beat["instance_id"] in away for beat, _ in own)
    is_older = 0 <= values["generation_id_or_member_epoch"] < own[-1][1]["member_epoch"]
    assignments = [response["assignment"] for _, response in own if response["assignment"]]
    owned = {place[:2] for place in partitions_of({"topics": assignments[-1]["topic_partitions"]})}
    return (
        has_returned
        and is_older
        and case.place in owned
        and case.difference.expected in ("STALE_MEMBER_EPOCH", "ILLEGAL_GENERATION")
    )
