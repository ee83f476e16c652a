"""The allowed differences after a LeaveGroup in a classic group."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import attrs

from tautolog.testing.conformance.compare.allowed.alternatives import Replacements
from tautolog.testing.conformance.compare.allowed.entries import Case, Status, allow, follows_from_any
from tautolog.testing.conformance.compare.allowed.group_history import creation, differing_groups, leavers
from tautolog.testing.conformance.compare.requests import Request, errors_of
from tautolog.testing.conformance.compare.script import outcome_of
from tautolog.testing.conformance.compare.sides.client import SILENT

_ELSEWHERE: Final = "elsewhere"
"""A group that is not the example's own, so that no response shows it. Only the reference ever sees it."""


@allow(Status.BEHAVIOUR, f"(Join|Sync)Group: {SILENT}", ends_example=True)
def _replaced_request_of_a_member(case: Case) -> bool:
    """Apache Kafka never responds to a waiting SyncGroup whose member leaves, or to a request that it repeats."""
    last = case.history[-1].request
    if last is case.request:
        return False
    if last.api == "leave_group":
        return case.request.api == "sync_group" and errors_of(case.expected) == {"UNKNOWN_MEMBER_ID"}
    is_repeated = last.api == case.request.api and last.values["member_id"] == case.request.values["member_id"]
    return is_repeated and errors_of(case.expected) == {"REBALANCE_IN_PROGRESS"}


@allow(Status.LEGAL, ".*", ends_example=True)
def _members_leave_one_by_one(case: Case) -> bool:
    """A LeaveGroup with several members may have the effect of one request for each of them."""
    groups = differing_groups(case)
    separate = {
        index: [attrs.evolve(request, values=request.values | {"members": [member]}) for member in members]
        for index, exchange in enumerate(case.history)
        if len(leavers(exchange)) > 1 and (request := exchange.request).values["group_id"] in groups
        if (members := request.values["members"])
    }
    return bool(separate) and follows_from_any(case, [separate])


@allow(Status.LEGAL, ".*", ends_example=True)
def _pending_member_leaves(case: Case) -> bool:
    """A client that has only got its member id owns no partition, so its LeaveGroup need not start a rebalance."""
    return any(follows_from_any(case, _without_pending_members(case, group)) for group in differing_groups(case))


def _without_pending_members(case: Case, group: str) -> Iterator[Replacements]:
    """The histories in which the last pending members that have left had got their ids from another group."""
    pending: dict[str, int] = {}  # the index of the exchange that has given each id
    left: list[tuple[int, list[int]]] = []  # the index of each LeaveGroup, and those of its pending members
    has_had_members = False
    for index, exchange in enumerate(case.history):
        values, outcome = exchange.request.values, outcome_of(exchange.expected)
        if values.get("group_id") != group:
            continue
        if exchange.expected and outcome == "MEMBER_ID_REQUIRED":
            pending[exchange.expected["member_id"]] = index
        elif exchange.request.api == "join_group" and (outcome == "ok" or exchange.ends_after != index):
            pending.pop(values["member_id"], None)
            has_had_members = True
        indexes = [pending.pop(leaver["member_id"]) for leaver in leavers(exchange) if leaver["member_id"] in pending]
        if indexes and has_had_members:
            left.append((index, indexes))
    replacements: dict[int, list[Request]] = {}
    for leave, joins in reversed(left):
        replacements[leave] = [attrs.evolve(case.history[leave].request)]  # as a copy, it may get another response
        for index in joins:
            request = case.history[index].request
            redirected = attrs.evolve(request, values=request.values | {"group_id": _ELSEWHERE})
            replacements[index] = [creation(group), redirected]
        yield dict(replacements)
