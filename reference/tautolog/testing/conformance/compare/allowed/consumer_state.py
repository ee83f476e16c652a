"""What the reference and the earlier exchanges of an example say about a consumer group (KIP-848)."""

from __future__ import annotations

from collections.abc import Iterable

from tautolog.core.groups.classic.subscription import read_assignment
from tautolog.protocol.records.errors import RecordsError
from tautolog.testing.conformance.compare.allowed.alternatives import probe
from tautolog.testing.conformance.compare.allowed.entries import Case
from tautolog.testing.conformance.compare.requests import OWN, Values, errors_of, find, role_of
from tautolog.testing.conformance.compare.script import ScriptedExchange, outcome_of

Partitions = set[tuple[str, int]]
"""Each has the symbol of a topic id, and an index."""
Places = set[tuple[str, int]]
"""Each has the name of a topic, and an index."""


def description(case: Case, group: str, *, after: bool = False) -> Values:
    """The reference's group before the request, or `after` it. It is empty unless that is a consumer group."""
    describe = probe("consumer_group_describe", 1, group_ids=[group])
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


def places_in(assignments: Iterable[Values | None]) -> Places:
    """The partitions of these assignments, by the names of their topics."""
    return {(topic_id.partition("#")[0], index) for topic_id, index in partitions_in(assignments)}


def synced_places(case: Case, response: Values) -> Places:
    """The partitions in the response to a SyncGroup. Raises `ValueError` if its assignment is unreadable."""
    assert case.offer is not None
    prefix = OWN * case.offer.prefix_length  # the normal form has shortened the names, but not their lengths
    try:
        partitions = read_assignment(response["assignment"].replace(OWN, prefix).encode("latin-1"))
    except RecordsError as error:
        raise ValueError(error) from error
    return {(name.replace(prefix, OWN), index) for name, index in partitions}


def gives_only_free_partitions(case: Case, group: Values) -> bool:
    """Whether each partition in a heartbeat's response exists in a topic of the member, and has no other owner."""
    member = member_of(group, case.expected["member_id"])
    others = [other for other in group["members"] if other is not member and role_of(other["client_id"]) == "consumer"]
    free = set(partitions_in(find(group, "target_assignment"))) - set(partitions_in(find(others, "assignment")))
    free = {partition for partition in free if partition[0].partition("#")[0] in member["subscribed_topic_names"]}
    given = partitions_in([case.actual["assignment"]])
    kept = set(partitions_in([case.expected["assignment"]]))  # these can be of a deleted topic
    return len(given) == len(set(given)) and set(given) <= free | kept


def owned_by_others(case: Case, group: Values, member_id: str) -> Places:
    """The partitions that the other members have been told to read, and have not given up. No assignor changes them."""
    owned: Places = set()
    for other in group["members"]:
        if other["member_id"] == member_id:
            continue
        if role_of(other["client_id"]) == "consumer":
            owned |= places_in([other["assignment"]])
        else:
            owned |= places_in([other["assignment"]]) & _last_synced(case, group["group_id"], other["member_id"])
    return set() if case.earlier("delete_topics") else owned  # a name may now stand for another topic


def _last_synced(case: Case, group: str, member_id: str) -> Places:
    """What a classic member has got from SyncGroup. It gives all of that up before it joins again."""
    for exchange in reversed(case.earlier("join_group", "sync_group")):
        values = exchange.request.values
        if values["group_id"] != group or values["member_id"] != member_id:
            continue
        if exchange.request.api == "join_group":
            break
        if exchange.expected and outcome_of(exchange.expected) == "ok":
            return synced_places(case, exchange.expected)
    return set()


def memberships(case: Case, group: str) -> list[ScriptedExchange]:
    """The heartbeats and JoinGroups that the reference has accepted in a group, with those that it lets wait."""
    return [
        exchange
        for exchange in case.earlier("consumer_group_heartbeat", "join_group")
        if exchange.request.values["group_id"] == group
        if errors_of(exchange.expected) <= {"REBALANCE_IN_PROGRESS"}
    ]
