"""The allowed differences in the assignments of share groups."""

from __future__ import annotations

from tautolog.testing.conformance.compare.allowed.consumer_state import partitions_in
from tautolog.testing.conformance.compare.allowed.entries import Case, Status, allow
from tautolog.testing.conformance.compare.differences import Kind
from tautolog.testing.conformance.compare.requests import Values, find
from tautolog.testing.conformance.compare.script import outcome_of


@allow(Status.LEGAL, "ShareGroup(Heartbeat |Describe groups.members.)assignment[.:]")
def _choice_of_the_share_assignor(case: Case) -> bool:
    """A share group's assignor chooses which of several members get a partition. Each gets some of its own topics."""
    if case.difference.kind != Kind.WRONG_DATA:
        return False
    if case.request.api == "share_group_describe":
        groups = [group for group in case.actual["groups"] if group["members"]]
        if any(_leaves_out_a_partition(case, group) for group in groups):
            return False
        return any(len(_subscriptions(case, group["group_id"])) > 1 for group in groups) and all(
            _is_subscribed(member["assignment"], member["subscribed_topic_names"])
            for group in groups
            for member in group["members"]
        )
    values = case.request.values
    subscriptions = _subscriptions(case, values["group_id"])
    ours, theirs = case.expected["assignment"], case.actual["assignment"]
    if len(subscriptions) < 2:
        return False
    if theirs is None:  # the broker's choice has not changed
        return values["member_epoch"] > 0 and values["subscribed_topic_names"] is None
    has_nothing = bool(partitions_in([ours])) and not partitions_in([theirs])
    return not has_nothing and _is_subscribed(theirs, subscriptions[values["member_id"]])


def _leaves_out_a_partition(case: Case, group: Values) -> bool:
    """Whether all members have their target assignment, and nobody reads a partition that the reference assigns."""
    ours: Values = next((other for other in case.expected["groups"] if other["group_id"] == group["group_id"]), {})
    if len(set(find([ours, group], "group_epoch", "assignment_epoch", "member_epoch"))) > 1:
        return False
    return not set(partitions_in(find(ours, "assignment"))) <= set(partitions_in(find(group, "assignment")))


def _subscriptions(case: Case, group_id: str) -> dict[str, list[str]]:
    """The last topics of each member that the group has had."""
    return {
        beat.request.values["member_id"]: beat.request.values["subscribed_topic_names"]
        for beat in case.earlier("share_group_heartbeat")
        if beat.request.values["group_id"] == group_id and outcome_of(beat.expected) == "ok"
        if beat.request.values["member_epoch"] >= 0 and beat.request.values["subscribed_topic_names"] is not None
    }


def _is_subscribed(assignment: Values, topics: list[str]) -> bool:
    """Whether each partition is of one of these topics, and stands once."""
    places = partitions_in([assignment])
    return len(places) == len(set(places)) and all(topic_id.partition("#")[0] in topics for topic_id, _ in places)
