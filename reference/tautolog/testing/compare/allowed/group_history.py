"""What the earlier exchanges of an example say about a group."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import takewhile
from typing import Any, Final

from tautolog.testing.compare.allowed.entries import Case
from tautolog.testing.compare.requests import Values, errors_of, partitions_of, topic_of
from tautolog.testing.compare.script import ScriptedExchange, outcome_of

_JOINS: Final = ("join_group", "consumer_group_heartbeat", "share_group_heartbeat")


def completed_joins(case: Case) -> list[tuple[Values, Values]]:
    """The request and the response of each JoinGroup that has succeeded so far in the request's group."""
    return _succeeded(case, "join_group")


def heartbeats(case: Case) -> list[tuple[Values, Values]]:
    """The same for each ConsumerGroupHeartbeat."""
    return _succeeded(case, "consumer_group_heartbeat")


def _succeeded(case: Case, api: str) -> list[tuple[Values, Values]]:
    return [
        (exchange.request.values, exchange.expected)
        for exchange in case.earlier(api)
        if exchange.expected and outcome_of(exchange.expected) == "ok"
        if exchange.request.values["group_id"] == case.request.values["group_id"]
        if exchange.ends_after is not None and exchange.ends_after < len(case.history)
    ]


def unused_moments(
    case: Case, group: Any, *, since: ScriptedExchange | None = None, after_members: bool = False
) -> list[bool]:
    """After each earlier exchange: whether the group had neither members nor offsets.

    The list begins at the exchange `since`, or `after_members` when the first member has joined.
    """
    members: dict[str, str | None] = {}  # the instance id of each member id
    offsets: set[tuple[str, int]] = set()
    pending: dict[str, set[tuple[str, int]]] = {}  # by transactional id
    moments = []
    has_begun = since is None and not after_members
    for exchange in takewhile(lambda other: other.request is not case.request, case.history):
        api, values, response = exchange.request.api, exchange.request.values, exchange.expected or {}
        is_ok = outcome_of(exchange.expected) in {"ok", "waits"}
        done = {(topic, index) for topic, index, result in _results(api, response) if not errors_of(result)}
        if api == "delete_topics":
            deleted = {topic_of(topic) for topic in response.get("responses", ()) if not errors_of(topic)}
            for places in (offsets, *pending.values()):
                places.difference_update([place for place in places if place[0] in deleted])
        elif api == "delete_groups":
            if {"group_id": group, "error_code": "NONE"} in response.get("results", ()):
                offsets.clear()
                pending.clear()
        elif api in {"end_txn", "init_producer_id"} and is_ok:
            ended = pending.pop(values["transactional_id"], set())
            offsets |= ended if values.get("committed") else set()
        elif values.get("group_id") != group:
            pass
        elif api == "offset_commit":
            offsets |= done
        elif api == "txn_offset_commit":
            pending.setdefault(values["transactional_id"], set()).update(done)
        elif api == "offset_delete":
            offsets -= done
        elif api == "leave_group":
            for left in response.get("members", [values] if is_ok else []):
                if not errors_of(left):
                    members.pop(left["member_id"], None)
                    instance_id = left.get("group_instance_id") or ""
                    members = {member: instance for member, instance in members.items() if instance != instance_id}
        elif api in _JOINS and is_ok and values.get("member_epoch") == -1 and api != "share_group_heartbeat":
            members.pop(values["member_id"], None)
        elif api in _JOINS and is_ok:
            instance_id = values.get("group_instance_id") or values.get("instance_id")
            members = {member: instance for member, instance in members.items() if instance != (instance_id or "")}
            members[response.get("member_id") or values["member_id"]] = instance_id
        has_begun |= exchange is since or (after_members and bool(members))
        if has_begun:
            moments.append(not (members or offsets or any(pending.values())))
    return moments


def _results(api: str, response: Values) -> Iterator[tuple[str, int, Any]]:
    return partitions_of(response if "offset_" in api else {})
