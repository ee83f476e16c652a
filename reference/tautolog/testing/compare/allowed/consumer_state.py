"""What the reference and the earlier exchanges of an example say about a consumer group (KIP-848)."""

from __future__ import annotations

from collections.abc import Iterable

from tautolog.testing.compare.allowed.entries import Case
from tautolog.testing.compare.requests import Values, errors_of, find
from tautolog.testing.compare.script import ScriptedExchange

Partitions = set[tuple[str, int]]
"""Each has the symbol of a topic id, and an index."""


def description(case: Case, group: str, *, after: bool = False) -> Values:
    """The reference's group before the request, or `after` it. It is empty unless that is a consumer group."""
    assert case.offer is not None
    describe = case.offer.request("consumer_group_describe", {"group_ids": [group]})
    requests = [case.request, describe] if after else [describe]
    [described] = case.response_to(*requests)["groups"]
    return {} if errors_of(described) else dict(described)


def member_of(group: Values, member_id: str | None) -> Values:
    """A member in the description of a group. It is empty if there is none with this id."""
    return next((member for member in group.get("members", ()) if member["member_id"] == member_id), {})


def partitions_in(assignments: Iterable[Values | None]) -> list[tuple[str, int]]:
    """The partitions of these assignments, sorted, and each as often as they have it."""
    topics = [topic for assignment in assignments if assignment for topic in assignment["topic_partitions"]]
    return sorted((topic["topic_id"], index) for topic in topics for index in topic["partitions"])


def memberships(case: Case, group: str) -> list[ScriptedExchange]:
    """The heartbeats and JoinGroups that the reference has accepted in a group, with those that it lets wait."""
    return [
        exchange
        for exchange in case.earlier("consumer_group_heartbeat", "join_group")
        if exchange.request.values["group_id"] == group
        if errors_of(exchange.expected) <= {"REBALANCE_IN_PROGRESS"}
    ]


def epochs_in(exchanges: Iterable[ScriptedExchange]) -> list[int]:
    """The member epochs and generations that the reference has given in these exchanges."""
    return list(find([exchange.expected for exchange in exchanges], "member_epoch", "generation_id"))
