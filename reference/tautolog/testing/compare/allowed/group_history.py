"""What the earlier exchanges of an example say about a group."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from tautolog.testing.compare.allowed.entries import Case
from tautolog.testing.compare.requests import Values, errors_of, find, partitions_of, topic_of
from tautolog.testing.compare.script import ScriptedExchange, outcome_of

_JOINS: Final = ("join_group", "consumer_group_heartbeat", "share_group_heartbeat")


def completed_joins(case: Case, group: str | None = None) -> list[tuple[Values, Values]]:
    """The request and the response of each JoinGroup that has succeeded so far in this group, or in the request's."""
    return _succeeded(case, "join_group", group)


def heartbeats(case: Case) -> list[tuple[Values, Values]]:
    """The same for each ConsumerGroupHeartbeat."""
    return _succeeded(case, "consumer_group_heartbeat")


def _succeeded(case: Case, api: str, group: str | None = None) -> list[tuple[Values, Values]]:
    return [
        (exchange.request.values, exchange.expected)
        for exchange in case.earlier(api)
        if exchange.expected and outcome_of(exchange.expected) == "ok"
        if exchange.request.values["group_id"] == (group or case.request.values["group_id"])
        if exchange.ends_after is not None and exchange.ends_after < len(case.history)
    ]


def differing_groups(case: Case) -> list[str]:
    """The group of the request, or those whose entries in the two responses differ."""
    if "group_id" in case.request.values:
        return [case.request.values["group_id"]]
    ours, theirs = (side.get("groups") or side.get("results") or [] for side in (case.expected, case.actual))
    entries = [entry for entry in (*ours, *theirs) if entry not in ours or entry not in theirs]
    return sorted(set(find(entries, "group_id")))


def leavers(exchange: ScriptedExchange) -> list[Values]:
    """The members that an exchange has removed, as its LeaveGroup names them."""
    if exchange.request.api != "leave_group" or exchange.expected is None:
        return []
    if "members" in exchange.expected:
        return [member for member in exchange.expected["members"] if not errors_of(member)]
    return [] if errors_of(exchange.expected) else [exchange.request.values]


def unused_before(case: Case, group: str) -> list[bool]:
    """For each exchange: whether the group had neither members nor offsets before it."""
    members: dict[str, str | None] = {}
    offsets = _Offsets(group)
    moments = []
    for exchange in case.history:
        moments.append(not members and not offsets)
        offsets.follow(exchange)
        if exchange.request.values.get("group_id") == group:
            members = _members_after(exchange, members)
    return moments


def _members_after(exchange: ScriptedExchange, members: dict[str, str | None]) -> dict[str, str | None]:
    """The instance id of each member id."""
    api, values = exchange.request.api, exchange.request.values
    for leaver in leavers(exchange):
        members = _without(members, leaver["member_id"], leaver.get("group_instance_id"))
    if api not in _JOINS or outcome_of(exchange.expected) not in {"ok", "waits"}:
        return members
    if api == "consumer_group_heartbeat" and values["member_epoch"] == -1:
        return _without(members, values["member_id"], None)
    member_id = (exchange.expected or {}).get("member_id") or values["member_id"]
    instance_id = values.get("group_instance_id") or values.get("instance_id") or members.get(member_id)
    return _without(members, member_id, instance_id) | {member_id: instance_id}


def _without(members: dict[str, str | None], member_id: str, instance_id: str | None) -> dict[str, str | None]:
    return {
        member: instance
        for member, instance in members.items()
        if member != member_id and (instance is None or instance != instance_id)
    }


class _Offsets:
    """The partitions for which a group has an offset, also in an open transaction."""

    def __init__(self, group: str) -> None:
        self._group = group
        self._committed: set[tuple[str, int]] = set()
        self._open: dict[str, set[tuple[str, int]]] = {}  # by transactional id

    def __bool__(self) -> bool:
        return bool(self._committed) or any(self._open.values())

    def follow(self, exchange: ScriptedExchange) -> None:
        api, values, response = exchange.request.api, exchange.request.values, exchange.expected or {}
        is_own = values.get("group_id") == self._group
        if api == "delete_topics":
            deleted = {topic_of(topic) for topic in response.get("responses", ()) if not errors_of(topic)}
            self._delete(lambda place: place[0] in deleted)
        elif api == "delete_groups":
            results = [result for result in response.get("results", ()) if result["group_id"] == self._group]
            self._delete(lambda _: bool(results) and not errors_of(results))
        elif api in {"end_txn", "init_producer_id"} and outcome_of(exchange.expected) == "ok":
            ended = self._open.pop(values["transactional_id"], set())
            if values.get("committed"):
                self._committed |= ended
        elif api == "offset_commit" and is_own:
            self._committed |= _places(response, "NONE")
        elif api == "txn_offset_commit" and is_own:
            places = self._open.setdefault(values["transactional_id"], set())
            places |= _places(response, "NONE")
            places -= _places(response, "INVALID_PRODUCER_EPOCH")  # Apache Kafka 3 loses these, which is listed
        elif api == "offset_delete" and is_own:
            self._delete(_places(response, "NONE").__contains__)

    def _delete(self, is_deleted: Callable[[tuple[str, int]], bool]) -> None:
        for places in (self._committed, *self._open.values()):
            places.difference_update([place for place in places if is_deleted(place)])


def _places(response: Values, error: str) -> set[tuple[str, int]]:
    return {(topic, index) for topic, index, result in partitions_of(response) if result["error_code"] == error}
