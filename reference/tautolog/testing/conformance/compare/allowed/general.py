"""The allowed differences of any API."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from tautolog.testing.conformance.compare.allowed.entries import Case, Status, allow, by_partition
from tautolog.testing.conformance.compare.allowed.group_history import is_pending
from tautolog.testing.conformance.compare.differences import Kind, reactions_to
from tautolog.testing.conformance.compare.requests import errors_of, partitions_of
from tautolog.testing.conformance.compare.sides.normal import identity

_ERRORS_OF_FIELDS: Final = {
    field: errors.split()
    for fields, errors in {
        "transactional_id producer_id producer_epoch": "INVALID_PRODUCER_EPOCH PRODUCER_FENCED TRANSACTION_ABORTABLE",
        "records": "CORRUPT_MESSAGE MESSAGE_TOO_LARGE OUT_OF_ORDER_SEQUENCE_NUMBER INVALID_PRODUCER_EPOCH",
        "group_id": "GROUP_ID_NOT_FOUND UNKNOWN_MEMBER_ID ILLEGAL_GENERATION",
        "member_id instance_id group_instance_id": "UNKNOWN_MEMBER_ID FENCED_INSTANCE_ID",
        "generation_id generation_id_or_member_epoch member_epoch": "ILLEGAL_GENERATION STALE_MEMBER_EPOCH",
        "topics topic_data topic_id partitions partition_data partition_indexes": "UNKNOWN_TOPIC_OR_PARTITION",
        "current_leader_epoch": "UNKNOWN_LEADER_EPOCH",
        "fetch_offset offset": "OFFSET_OUT_OF_RANGE",
        "session_id session_epoch share_session_epoch": "INVALID_FETCH_SESSION_EPOCH",
        "route": "NOT_LEADER_OR_FOLLOWER NOT_COORDINATOR",
    }.items()
    for field in fields.split()
}
"""What a wrong value in a field can cause, beside the errors that clients only report."""


@allow(Status.LEGAL, ".*")
def _not_authorized(case: Case) -> bool:
    """The login may lack a permission, unless the broker has no authorizer."""
    return case.may_deny and any(error.endswith("AUTHORIZATION_FAILED") for error in errors_of(case.actual))


@allow(Status.LEGAL, ".*(topics|responses): (lacks|has more) items")
def _topic_without_partitions(case: Case) -> bool:
    """A response may repeat or leave out a topic for which it has no partition."""
    ours, theirs = (
        [topic for topic in side if topic.get("partitions") != [] or "error_code" in topic]
        for side in (case.difference.expected, case.difference.actual)
    )
    return list(map(identity, ours)) == list(map(identity, theirs))


@allow(Status.BEHAVIOUR, "LeaveGroup members: repeats items")
def _repeated_name(case: Case) -> bool:
    """If a LeaveGroup names a member twice, Apache Kafka refuses the second entry, and Tautolog responds once."""
    ours, theirs = case.difference.expected, case.difference.actual
    is_complete = len(theirs) <= len(case.request.values["members"]) and all(member in theirs for member in ours)
    return is_complete and all(member in ours or errors_of(member) == {"UNKNOWN_MEMBER_ID"} for member in theirs)


@allow(Status.BEHAVIOUR, "(JoinGroup|(Alter|Describe)ShareGroupOffsets) (groups.)?error_code: UNKNOWN_SERVER_ERROR")
def _unknown_server_error(case: Case) -> bool:
    """Apache Kafka returns UNKNOWN_SERVER_ERROR for a pending member's instance id, or a negative share partition."""
    values = case.request.values
    if case.request.api == "join_group":
        return bool(values.get("group_instance_id")) and is_pending(case, values["member_id"])
    return any(index < 0 for _, index, _ in partitions_of(case.difference.expected_entry))


@allow(Status.LEGAL, ".*error_code: ")
def _either_of_two_faults(case: Case) -> bool:
    """A request with an invalid field can have a second fault, such as a fenced sender. A broker may name either."""
    difference, usual = case.difference, case.request.usual
    ours = errors_of(difference.expected_entry) or errors_of(case.expected)
    theirs = errors_of(difference.actual_entry) or errors_of(case.actual)
    if difference.kind != Kind.OTHER_ERROR or usual is None or "UNKNOWN_SERVER_ERROR" in theirs:
        return False
    response = case.response_to(usual)
    second = errors_of(response)
    with suppress(LookupError):  # the fault of another partition is no excuse
        second = errors_of(by_partition(response)[case.place])
    reactions = reactions_to(second)
    if ours <= second:  # the reference has named the second fault, so it does not show how it would name the field
        reactions |= {None, *reactions_to(_ERRORS_OF_FIELDS.get(case.request.unusual[0], ()))}
    return bool(second) and reactions_to(theirs) <= reactions
