"""What the earlier exchanges of an example say about a group, and the requests that create or remove one."""

from __future__ import annotations

from typing import Final

from tautolog.testing.conformance.compare.allowed.alternatives import probe
from tautolog.testing.conformance.compare.allowed.entries import Case
from tautolog.testing.conformance.compare.requests import Request, Values, errors_of, find, partitions_of
from tautolog.testing.conformance.compare.script import ScriptedExchange, outcome_of

_SESSION_TIMEOUT_MS: Final = 120_000


def creation(group: str) -> Request:
    """A JoinGroup without protocols. The reference refuses it, but creates the group if it does not exist."""
    return probe("join_group", 0, group_id=group, session_timeout_ms=_SESSION_TIMEOUT_MS, member_id="", protocols=[])


def deletion(group: str) -> Request:
    """A DeleteGroups, which the reference refuses if the group has members."""
    return probe("delete_groups", 0, groups_names=[group])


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


def group_of(case: Case) -> str:
    """The group of the partition that has the differing field."""
    for group in case.actual.get("groups", ()):
        if any(entry is case.difference.actual_entry for _, _, entry in partitions_of(group)):
            return str(group["group_id"])
    return str(case.request.values["group_id"])


def leavers(exchange: ScriptedExchange) -> list[Values]:
    """The members that an exchange has removed, as its LeaveGroup names them."""
    if exchange.request.api != "leave_group" or exchange.expected is None:
        return []
    if "members" in exchange.expected:
        return [member for member in exchange.expected["members"] if not errors_of(member)]
    return [] if errors_of(exchange.expected) else [exchange.request.values]


def is_pending(case: Case, member_id: str) -> bool:
    """Whether a client has got this id with MEMBER_ID_REQUIRED, and has neither joined nor left with it."""
    is_given = False
    for exchange in case.earlier("join_group", "leave_group"):
        values, outcome = exchange.request.values, outcome_of(exchange.expected)
        if exchange.request is case.request or values["group_id"] != case.request.values["group_id"]:
            continue
        is_accepted = outcome in {"ok", "waits", "REBALANCE_IN_PROGRESS"}
        if outcome == "MEMBER_ID_REQUIRED":
            is_given |= member_id in find(exchange.expected, "member_id")
        elif member_id in find([values] if is_accepted else leavers(exchange), "member_id"):
            is_given = False
    return is_given
