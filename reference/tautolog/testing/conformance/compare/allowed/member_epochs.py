"""The allowed differences of commits that have a member epoch (KIP-848)."""

from __future__ import annotations

from typing import Final

import attrs

from tautolog.testing.conformance.compare.allowed.consumer_state import description, member_of, memberships, places_in
from tautolog.testing.conformance.compare.allowed.entries import Case, Status, allow, by_partition
from tautolog.testing.conformance.compare.allowed.group_history import differing_groups
from tautolog.testing.conformance.compare.requests import Request
from tautolog.testing.conformance.compare.script import ScriptedExchange

_ERROR: Final = "(Txn)?OffsetCommit .*error_code: "


@allow(
    Status.BEHAVIOUR,
    f"{_ERROR}(NONE|OFFSET_METADATA_TOO_LARGE) instead of (UNKNOWN_MEMBER_ID|ILLEGAL_GENERATION)",
    "OffsetFetch .*partitions.",
    ends_example=True,
)
def _commit_of_a_foreign_partition(case: Case) -> bool:
    """Apache Kafka stores what a member of a consumer group commits with its current epoch for another's partition."""
    if case.request.api == "offset_fetch":
        return _shows_commit_that_is_not_stored(case)
    has_metadata = bool(by_partition(case.request.values)[case.place]["committed_metadata"])
    return (has_metadata or case.difference.actual == "NONE") and bool(_foreign_partitions(case))


def _foreign_partitions(case: Case) -> set[tuple[str, int]]:
    """The partitions of a commit that its member does not have. There are none unless the member's epoch is current."""
    values = case.request.values
    if not any(exchange.request.api != "join_group" for exchange in memberships(case, values["group_id"])):
        return set()
    member = member_of(description(case, values["group_id"]), values.get("member_id"))
    if not member or member["member_epoch"] != values["generation_id_or_member_epoch"]:
        return set()
    return by_partition(values).keys() - places_in([member["assignment"]])


def _shows_commit_that_is_not_stored(case: Case) -> bool:
    """Tautolog accepts the position at which a member has lost a partition, and does not store it."""
    for commit in reversed(case.earlier("offset_commit", "txn_offset_commit")):
        request = commit.request
        if request.values["group_id"] not in differing_groups(case) or not _has_succeeded(commit, case.place):
            continue
        as_commit = case._replace(difference=attrs.evolve(case.difference, request=request))
        if _is_shown(case, request) and case.place in _foreign_partitions(as_commit):
            return True
        if request.api == "offset_commit" and case.difference.actual != "UNSTABLE_OFFSET_COMMIT":
            break  # it has replaced all earlier ones
    return False


def _has_succeeded(commit: ScriptedExchange, place: tuple[str, int]) -> bool:
    return bool(by_partition(commit.expected or {}).get(place, {}).get("error_code") == "NONE")


def _is_shown(case: Case, commit: Request) -> bool:
    """Whether the broker's OffsetFetch has the values of this commit, or waits for its transaction."""
    fetched = case.difference.actual_entry
    if fetched["error_code"] == "UNSTABLE_OFFSET_COMMIT":
        return commit.api == "txn_offset_commit" and bool(case.request.values["require_stable"])
    entry = by_partition(commit.values)[case.place]
    return (
        fetched["error_code"] == "NONE"
        and entry["committed_offset"] == fetched["committed_offset"]
        and (entry["committed_metadata"] or "") == fetched["metadata"]
        and fetched.get("committed_leader_epoch") in {None, entry.get("committed_leader_epoch", -1)}
    )


@allow(Status.BEHAVIOUR, f"{_ERROR}NONE instead of (STALE_MEMBER_EPOCH|ILLEGAL_GENERATION)", ends_example=True)
def _old_epoch_of_a_returning_member(case: Case) -> bool:
    """After a static member of a consumer group returns, Apache Kafka accepts any older epoch for its partitions."""
    values = case.request.values
    beats = [exchange.request.values for exchange in memberships(case, values["group_id"])]
    away = {beat["instance_id"] for beat in beats if beat.get("member_epoch") == -2}
    member = member_of(description(case, values["group_id"]), values["member_id"]) if away else {}
    is_older = 0 <= values["generation_id_or_member_epoch"] < member["member_epoch"]
    return is_older and member["instance_id"] in away and case.place in places_in([member["assignment"]])
