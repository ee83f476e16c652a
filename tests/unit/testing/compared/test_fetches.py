"""What the entries about Fetch allow, and what they still reject."""

import pytest

from tautolog.testing.compare.allowed import Case, entry_for
from tautolog.testing.compare.differences import Kind, differences
from tautolog.testing.compare.requests import Request
from tautolog.testing.compare.script import ScriptedExchange

MEGABYTE = 2**20


def partition(index, offsets=(), aborted=(), error="NONE"):
    return {
        "partition_index": index,
        "error_code": error,
        "high_watermark": 3,
        "last_stable_offset": 3,
        "aborted_transactions": [{"producer_id": "p#1", "first_offset": offset} for offset in aborted],
        "records": [{"offset": offset, "codec": 0, "batch": f"{offset}-{offset}"} for offset in offsets],
    }


def response(*partitions):
    return {"responses": [{"topic": "~a", "partitions": list(partitions)}]}


def fetch(max_bytes=MEGABYTE, partition_max_bytes=MEGABYTE, session_epoch=-1):
    partitions = [
        {"partition": index, "fetch_offset": 0, "partition_max_bytes": partition_max_bytes} for index in (0, 1)
    ]
    values = {"isolation_level": 1, "max_bytes": max_bytes, "session_epoch": session_epoch}
    return Request("fetch", 11, "session", values | {"topics": [{"topic": "~a", "partitions": partitions}]})


def is_excused(request, expected, actual, *later):
    history = [ScriptedExchange(request, 0, expected), *later]
    failing = [seen for seen in differences(request, expected, actual) if seen.kind != Kind.MINOR]
    assert failing
    return all(entry_for(Case(seen, expected or {}, actual, history)) for seen in failing)


@pytest.mark.parametrize(
    ("request_", "actual", "is_allowed"),
    [
        (fetch(max_bytes=400), [partition(0, [0, 1]), partition(1)], True),
        (fetch(max_bytes=400), [partition(0, [0, 1]), partition(1, [0, 1, 2], aborted=[0, 2])], True),
        (fetch(), [partition(0, [0, 1]), partition(1)], False),
        (fetch(max_bytes=400), [partition(0), partition(1)], False),
        (fetch(max_bytes=400), [partition(0, [1]), partition(1, [0], aborted=[0])], False),
        (fetch(max_bytes=400), [partition(0, [0, 1, 2, 3]), partition(1, [0], aborted=[0])], False),
        (fetch(max_bytes=400), [partition(0, [0, 1]), partition(1, [0, 1])], False),
        (fetch(max_bytes=400), [partition(0, [0, 1])], False),
        (fetch(partition_max_bytes=1, session_epoch=1), [partition(0, [0, 1])], True),
        (fetch(partition_max_bytes=1), [partition(0, [0, 1]), partition(1)], False),
    ],
)
def test_fetch_may_end_elsewhere_only_at_a_limit_and_without_a_gap(request_, actual, is_allowed):
    expected = response(partition(0, [0, 1]), partition(1, [0], aborted=[0]))
    assert is_excused(request_, expected, response(*actual)) == is_allowed


@pytest.mark.parametrize(("timestamp", "is_allowed"), [(0, True), ("t+10", False)])
def test_fetch_may_end_with_a_segment_only_after_a_distant_timestamp(timestamp, is_allowed):
    batch = {"entries": [{"timestamp": timestamp}]}
    write = Request(
        "produce", 9, "plain", {"topic_data": [{"name": "~a", "partition_data": [{"index": 0, "records": batch}]}]}
    )
    expected, actual = response(partition(0, [0, 1])), response(partition(0, [0]))
    [difference] = differences(request := fetch(), expected, actual)
    history = [ScriptedExchange(write, 0, {}), ScriptedExchange(request, 1, expected)]
    assert (entry_for(Case(difference, expected, actual, history)) is not None) == is_allowed


@pytest.mark.parametrize(("index", "is_allowed"), [(0, True), (1, False)])
@pytest.mark.parametrize("is_reference_first", [False, True])
def test_waiting_fetch_may_fail_early_or_late_only_for_a_deleted_offset(index, is_allowed, is_reference_first):
    result = {"partition_index": index, "error_code": "NONE", "low_watermark": 1}
    deleted = {"topics": [{"name": "~a", "partitions": [result]}]}
    deletion = ScriptedExchange(Request("delete_records", 2, "admin", {}), 1, deleted)
    failed = response(partition(0, error="OFFSET_OUT_OF_RANGE"), partition(1))
    expected, actual = (failed, {"failure": "does not respond"}) if is_reference_first else (None, failed)
    assert is_excused(fetch(), expected, actual, deletion) == is_allowed
