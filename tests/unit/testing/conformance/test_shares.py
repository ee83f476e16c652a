"""What the entries about share groups allow by the earlier responses alone, and what they still reject."""

import pytest

from tautolog.core.share.in_flight import AcknowledgeType
from tautolog.testing.conformance.compare.allowed import Case, entry_for
from tautolog.testing.conformance.compare.differences import Kind, differences
from tautolog.testing.conformance.compare.requests import Request
from tautolog.testing.conformance.compare.script import ScriptedExchange

TOPIC_ID = "~a#1"
ACCEPT, RELEASE = AcknowledgeType.ACCEPT, AcknowledgeType.RELEASE


def exchange(api, values, response, client="admin"):
    return ScriptedExchange(Request(api, 1, client, values), 0, response)


def excuses(history, last, actual):
    """The entries that allow the broker's response to the last exchange. None stands for a failure."""
    failing = [seen for seen in differences(last.request, last.expected, actual) if seen.kind != Kind.MINOR]
    assert failing
    entries = [entry_for(Case(seen, last.expected, actual, [*history, last])) for seen in failing]
    return {entry and entry.name for entry in entries}


def of_topic(*partitions):
    return [{"topic_id": TOPIC_ID, "topic_name": "~a", "partitions": list(partitions)}] if partitions else []


def results(*partitions):
    return {"error_code": "NONE", "responses": of_topic(*partitions)}


def acquired(*offsets, index=0, deliveries=1, value="v", error="NONE"):
    content = {"key": "k", "value": value, "headers": [], "timestamp": 0, "is_control": False, "producer_id": -1}
    return {
        "partition_index": index,
        "error_code": error,
        "acknowledge_error_code": "NONE",
        "records": [content | {"offset": offset, "batch": f"{offset}-{offset}"} for offset in offsets],
        "acquired_records": [
            {"first_offset": offset, "last_offset": offset, "delivery_count": deliveries} for offset in offsets
        ],
    }


def in_session(member, epoch, indexes, acknowledgements):
    batches = [
        {"first_offset": offset, "last_offset": offset, "acknowledge_types": [kind]}
        for offset, kind in acknowledgements
    ]
    partitions = [{"partition_index": index, "acknowledgement_batches": batches} for index in indexes]
    return {"group_id": "~share", "member_id": member, "share_session_epoch": epoch, "topics": of_topic(*partitions)}


def fetch(*partitions, member="m1", epoch=1, indexes=(0,), acknowledgements=(), **limits):
    values = in_session(member, epoch, indexes, acknowledgements) | {"max_records": 2000} | limits
    return exchange("share_fetch", values, results(*partitions))


def outcome(error):
    return results({"partition_index": 0, "error_code": error})


def acknowledge(*acknowledgements, member="m1", epoch=1, error="NONE"):
    return exchange("share_acknowledge", in_session(member, epoch, [0], acknowledgements), outcome(error))


def heartbeat(epoch=2, member="m1", indexes=(0, 1)):
    assignment = {"topic_partitions": of_topic(*indexes)}
    response = {"error_code": "NONE", "member_epoch": epoch, "assignment": assignment}
    values = {"group_id": "~share", "member_id": member, "member_epoch": 1, "subscribed_topic_names": ["~a"]}
    return exchange("share_group_heartbeat", values, response, "share-1")


def progress(start_offset, lag):
    partition = {"partition_index": 0, "start_offset": start_offset, "lag": lag, "error_code": "NONE"}
    return {"groups": [{"group_id": "~share", "topics": of_topic(partition)}]}


def describe(start_offset, lag):
    return exchange("describe_share_group_offsets", {"groups": []}, progress(start_offset, lag))


def alter(start_offset, error="NONE"):
    values = {"group_id": "~share", "topics": of_topic({"partition_index": 0, "start_offset": start_offset})}
    return exchange("alter_share_group_offsets", values, outcome(error))


def test_result_of_an_acknowledgement_must_be_listed():
    assert excuses([], acknowledge(), results()) == {"idle-share-partition"}
    assert excuses([], acknowledge((0, ACCEPT)), results()) == {None}


@pytest.mark.parametrize(
    ("last", "error", "is_allowed"),
    [
        (acknowledge((0, ACCEPT)), "INVALID_RECORD_STATE", True),
        (acknowledge((0, ACCEPT), error="UNKNOWN_TOPIC_OR_PARTITION"), "NONE", True),
        (acknowledge((1, ACCEPT)), "INVALID_RECORD_STATE", False),
        (acknowledge((1, ACCEPT), member="m2", error="INVALID_RECORD_STATE"), "NONE", False),
        (acknowledge((2, ACCEPT), error="INVALID_RECORD_STATE"), "NONE", False),
        (acknowledge((2, ACCEPT), error="UNKNOWN_TOPIC_OR_PARTITION"), "NONE", False),
    ],
)
def test_only_the_holder_of_an_unfinished_record_can_acknowledge_it(last, error, is_allowed):
    history = [fetch(acquired(0, 1, 2)), acknowledge((0, ACCEPT), (2, RELEASE))]
    assert excuses(history, last, outcome(error)) == {"acknowledgement-without-a-lock" if is_allowed else None}


def test_assigned_partition_has_a_state():
    failure = results(acquired(error="UNKNOWN_SERVER_ERROR"))
    assert excuses([], fetch(), failure) == {"share-partition-without-state"}
    assert excuses([heartbeat()], fetch(), failure) == {None}
    assert excuses([], fetch(acquired(error="UNKNOWN_SERVER_ERROR")), {"failure": "does not respond"}) == {None}


@pytest.mark.parametrize(
    ("actual", "name"),
    [
        (progress(1, 1), "start-of-a-share-group"),
        (progress(2, 1), None),
        (progress(0, 2), None),
        (progress(-1, -1), None),
    ],
)
def test_start_offset_passes_no_unfinished_record(actual, name):
    history = [fetch(acquired(0, 1)), acknowledge((0, ACCEPT))]
    assert excuses(history, describe(0, 1), actual) == {name}


def test_altered_start_offset_must_be_described():
    assert excuses([fetch()], describe(1, 0), progress(-1, -1)) == {"share-start-before-the-first-acknowledgement"}
    assert excuses([fetch(), alter(1)], describe(1, 0), progress(-1, -1)) == {None}
    assert excuses([fetch(), alter(1)], describe(1, 0), progress(0, 0)) == {None}


def test_only_an_altered_topic_starts_at_zero():
    refused = alter(0, error="UNKNOWN_TOPIC_OR_PARTITION")
    assert excuses([refused], describe(-1, -1), progress(0, 0)) == {"rest-of-an-altered-topic"}
    assert excuses([], describe(-1, -1), progress(0, 0)) == {None}


def test_unknown_error_of_a_whole_change_ends_the_example():
    last = acknowledge((0, ACCEPT), error="INVALID_RECORD_STATE")
    [difference] = differences(last.request, last.expected, {"error_code": "UNKNOWN_SERVER_ERROR", "responses": []})
    assert difference.parts_states


@pytest.mark.parametrize(
    ("other", "topics", "is_allowed"),
    [
        ("m2", of_topic(1), True),
        ("m1", of_topic(1), False),
        ("m2", [], False),
        ("m2", [{"topic_id": "~b#1", "partitions": [0]}], False),
    ],
)
def test_each_of_several_members_gets_partitions_of_its_topics(other, topics, is_allowed):
    last = heartbeat(indexes=[0])
    actual = last.expected | {"assignment": {"topic_partitions": topics}}
    assert excuses([heartbeat(member=other)], last, actual) == {"choice-of-the-share-assignor" if is_allowed else None}
    assert not any(difference.parts_states for difference in differences(last.request, last.expected, actual))


@pytest.mark.parametrize(("extra", "parts"), [(acquired(index=1), False), (acquired(0, index=1), True)])
def test_idle_partition_does_not_end_the_example(extra, parts):
    last = fetch(acquired(0))
    [difference] = differences(last.request, last.expected, results(acquired(0), extra))
    assert difference.parts_states == parts


def test_offsets_must_be_described_unless_a_topic_was_just_deleted():
    deletion = exchange("delete_topics", {}, {"responses": [{"name": "~a", "error_code": "NONE"}]})
    silence = {"failure": "does not respond"}
    assert excuses([deletion], describe(-1, -1), silence) == {"share-offset-of-an-unknown-partition"}
    assert excuses([deletion, alter(0)], describe(0, 0), silence) == {None}


@pytest.mark.parametrize(("offsets", "parts"), [([], False), ([0], True)])
def test_other_records_beside_another_error_of_an_acknowledgement_end_the_example(offsets, parts):
    last = fetch(acquired() | {"acknowledge_error_code": "UNKNOWN_TOPIC_OR_PARTITION"})
    actual = results(acquired(*offsets) | {"acknowledge_error_code": "INVALID_RECORD_STATE"})
    [difference] = differences(last.request, last.expected, actual)
    assert difference.parts_states == parts


@pytest.mark.parametrize(("spans", "name"), [([(0, 1)], "ranges-of-acquired-records"), ([(0, 1), (1, 1)], None)])
def test_ranges_must_not_have_a_record_twice(spans, name):
    ours = acquired(0, 1, deliveries=2)
    ranges = [{"first_offset": first, "last_offset": last, "delivery_count": 2} for first, last in spans]
    assert excuses([], fetch(ours), results(ours | {"acquired_records": ranges})) == {name}


@pytest.mark.parametrize(("indexes", "epoch", "is_allowed"), [((1, 0), 3, True), ((0, 0), 3, False), ((0, 0), 2, True)])
def test_settled_members_must_read_each_partition(indexes, epoch, is_allowed):
    def described(*own):
        members = [
            {
                "member_id": member,
                "member_epoch": member_epoch,
                "subscribed_topic_names": ["~a"],
                "assignment": {"topic_partitions": of_topic(index)},
            }
            for member, member_epoch, index in zip(("m1", "m2"), (epoch, 3), own, strict=True)
        ]
        return {"groups": [{"group_id": "~share", "group_epoch": 3, "assignment_epoch": 3, "members": members}]}

    last = exchange("share_group_describe", {"group_ids": ["~share"]}, described(0, 1))
    names = excuses([heartbeat(), heartbeat(member="m2")], last, described(*indexes))
    assert names == {"choice-of-the-share-assignor" if is_allowed else None}
