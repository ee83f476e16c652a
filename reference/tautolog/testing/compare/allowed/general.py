"""The allowed differences of any API."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from typing import Final

from tautolog.testing.compare.allowed.entries import Case, Status, allow
from tautolog.testing.compare.differences import Kind, reactions_to
from tautolog.testing.compare.requests import errors_of, find, partitions_of
from tautolog.testing.compare.sides.client import SILENT
from tautolog.testing.compare.sides.normal import identity

_ASKED_IN: Final = {
    "partitions": ("partitions", "partition_indexes"),
    "groups": ("groups", "group_ids"),
    "results": ("groups_names", "resources"),
    "coordinators": ("coordinator_keys",),
    "transaction_states": ("transactional_ids",),
    "responses": ("topics",),
}
"""The lists of requests that belong to a list of a response, unless they have its name."""


@allow(Status.LEGAL)
def _not_authorized(case: Case) -> bool:
    """The login may lack a permission, unless the broker has no authorizer."""
    return case.may_deny and any(error.endswith("AUTHORIZATION_FAILED") for error in errors_of(case.actual))


@allow(Status.LEGAL)
def _topic_without_partitions(case: Case) -> bool:
    """A response may repeat or leave out a topic for which it has no partition."""
    difference = case.difference
    if difference.how not in {"lacks items", "has more items"} or not difference.path.endswith(("topics", "responses")):
        return False
    ours, theirs = (
        [topic for topic in side if topic.get("partitions") != [] or "error_code" in topic]
        for side in (difference.expected, difference.actual)
    )
    return list(map(identity, ours)) == list(map(identity, theirs))


@allow(Status.BEHAVIOUR)
def _repeated_name(case: Case) -> bool:
    """If a request names something twice, Apache Kafka responds to each entry, and Tautolog once."""
    difference = case.difference
    if difference.how != "repeats items" or "records" in difference.path:
        return False
    field = difference.path.rpartition(".")[2]
    lists = [items for items in find(case.request.values, *_ASKED_IN.get(field, [field])) if items]
    return any(len(set(map(identity, items))) < len(items) for items in lists)


@allow(Status.BEHAVIOUR)
def _unknown_server_error(case: Case) -> bool:
    """Apache Kafka returns UNKNOWN_SERVER_ERROR for some invalid requests, and Tautolog names their fault."""
    adds_instance_id = case.request.api == "join_group" and case.request.values.get("group_instance_id")
    is_invalid = bool(case.request.unusual or adds_instance_id) and bool(errors_of(case.difference.expected_entry))
    return is_invalid and case.difference.actual == "UNKNOWN_SERVER_ERROR"


@allow(Status.LEGAL)
def _topic_in_several_entries(case: Case) -> bool:
    """A response may have the partitions of a topic in one entry or in several."""
    if case.difference.path not in {"topics", "responses"} or case.difference.how not in {
        "lacks items",
        "repeats items",
    }:
        return False
    ours, theirs = (sorted(map(str, partitions_of(side))) for side in (case.expected, case.actual))
    topics = [set(map(identity, side)) for side in (case.difference.expected, case.difference.actual)]
    has_own_results = any("error_code" in topic for topic in case.difference.expected)
    return bool(ours) and ours == theirs and topics[0] == topics[1] and not has_own_results


@allow(Status.LEGAL)
def _partition_named_twice(case: Case) -> bool:
    """If a request names a partition twice, and the results are the same, a response may have one of them or both."""
    if case.difference.how not in {"lacks items", "repeats items"} or "records" in case.difference.path:
        return False
    asked = Counter(place[:2] for place in partitions_of(case.request.values))
    ours, theirs = (
        Counter((topic, index, str(result)) for topic, index, result in partitions_of(side))
        for side in (case.expected, case.actual)
    )
    differing = [result for result in ours if ours[result] != theirs[result]]
    is_asked = all(max(ours[result], theirs[result]) <= asked[result[:2]] for result in differing)
    return case.request.api != "produce" and ours.keys() == theirs.keys() and bool(differing) and is_asked


@allow(Status.BEHAVIOUR, ends_example=True)
def _batch_of_an_unknown_format(case: Case) -> bool:
    """If one batch has an unknown format, Apache Kafka refuses all batches of the request."""
    write = case.last_step
    if write.api != "produce" or "unknown format" not in {batch["damage"] for batch in find(write.values, "records")}:
        return False
    if case.request is write:
        return case.is_at("produce", "error_code") and case.difference.actual == "CORRUPT_MESSAGE"
    others = {place[:2] for place in partitions_of(write.values) if place[2]["records"]["damage"] != "unknown format"}
    if case.is_at("fetch", "", SILENT):  # it goes on waiting for one of the other batches
        return any(place[:2] in others and place[2]["records"] for place in partitions_of(case.expected))
    # With acks=0, only the barrier shows the refusal.
    return case.is_at("list_offsets", "offset", "is too low") and write.values["acks"] == 0 and case.place in others


@allow(Status.BEHAVIOUR, ends_example=True)
def _deletion_without_a_cleanup_policy(case: Case) -> bool:
    """Apache Kafka 3 refuses DeleteRecords for a topic whose `cleanup.policy` is empty."""
    if not case.is_at("delete_records", "error_code") or case.difference.actual != "POLICY_VIOLATION":
        return False
    policies = {
        result["resource_name"]: config["value"]
        for exchange in case.earlier("describe_configs")
        for result in (exchange.expected or {})["results"]
        for config in result["configs"]
        if type(config) is dict and config["name"] == "cleanup.policy"
    }
    return bool(policies.get(case.place[0]) == "")


@allow(Status.LEGAL)
def _either_of_two_faults(case: Case) -> bool:
    """A request with an invalid field can have a second fault, such as a fenced sender. A broker may name either."""
    difference, usual = case.difference, case.request.usual
    if difference.kind != Kind.OTHER_ERROR or usual is None:
        return False
    response = case.response_to(usual)
    second = errors_of(response)
    with suppress(LookupError):  # the fault of another partition is no excuse
        second = errors_of({place[:2]: place[2] for place in partitions_of(response)}[case.place])
    ours = errors_of(difference.expected_entry) or errors_of(case.expected)
    theirs = errors_of(difference.actual_entry) or errors_of(case.actual)
    # If the reference has named the second fault, nothing says how it would name the field.
    return bool(second) and (ours <= second or reactions_to(theirs) <= reactions_to(second))
