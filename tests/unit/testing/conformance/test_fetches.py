"""What the entries about Fetch allow, and what they still reject."""

import pytest

from support.compared import as_after, create, excuses, keeps, write
from support.compared import fetch as read
from tautolog.testing.conformance.compare.allowed import Case, entry_for
from tautolog.testing.conformance.compare.differences import Kind, differences
from tautolog.testing.conformance.compare.requests import Request
from tautolog.testing.conformance.compare.script import ScriptedExchange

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


@pytest.mark.parametrize(("index", "is_allowed"), [(0, True), (1, False)])
@pytest.mark.parametrize("is_reference_first", [False, True])
def test_waiting_fetch_may_fail_early_or_late_only_for_a_deleted_offset(index, is_allowed, is_reference_first):
    result = {"partition_index": index, "error_code": "NONE", "low_watermark": 1}
    deleted = {"topics": [{"name": "~a", "partitions": [result]}]}
    deletion = ScriptedExchange(Request("delete_records", 2, "admin", {}), 1, deleted)
    failed = response(partition(0, error="OFFSET_OUT_OF_RANGE"), partition(1))
    expected, actual = (failed, {"failure": "does not respond"}) if is_reference_first else (None, failed)
    assert is_excused(fetch(), expected, actual, deletion) == is_allowed


@pytest.mark.parametrize(("stable_offset", "is_allowed"), [(2, True), (3, False), (4, False)])
def test_fetch_may_go_on_waiting_only_above_the_stable_offset(stable_offset, is_allowed):
    request = read(3, isolation_level=1, max_wait_ms=60_000)
    expected = response(partition(0) | {"last_stable_offset": stable_offset})
    later = ScriptedExchange(write(), 1, {})
    assert is_excused(request, expected, {"failure": "does not respond"}, later) == is_allowed


FULL = [create(), *[write(value=100, index=index) for index in (0, 0, 1, 1)]]
WHOLE = as_after(*FULL, read(0, 0))


@pytest.mark.parametrize(
    ("last", "change", "is_allowed"),
    [
        (read(0, 0, max_bytes=530), keeps([0, 1], []), True),
        (read(0, 0, max_bytes=530), keeps([], []), False),
        (read(0, 0, max_bytes=530), keeps([1], [0]), False),
        (read(0, 0, max_bytes=200), keeps([], []), False),
        (read(0, 0), keeps([0, 1], [0]), False),
        (read(0, 0, max_bytes=400), WHOLE, False),
        (read(0, 0, partition_max_bytes=1), as_after(*FULL, read(0, 0), then=keeps([0], [0])), False),
        (read(0, 0, partition_max_bytes=1), as_after(*FULL, read(0, 0), then=keeps([], [0])), False),
        (read(0, 0, max_bytes=530), lambda response: response["responses"][0]["partitions"].pop() and None, False),
    ],
)
def test_fetch_may_end_elsewhere_only_at_a_limit_and_without_a_gap(last, change, is_allowed):
    assert (None not in excuses([*FULL, last], change)) == is_allowed


def test_session_may_read_its_partitions_in_any_order():
    def session(*order):
        first = read(0, 0, client="session", session_epoch=0, partition_max_bytes=1)
        first.values["topics"][0]["partitions"].sort(key=lambda partition: order.index(partition["partition"]))
        return [FULL[0], first, *FULL[1:], read(client="session", session_id="session#1", session_epoch=1, topics=[])]

    assert excuses(session(0, 1), as_after(*session(1, 0))) == {"records-within-the-limits"}


@pytest.mark.parametrize(("timestamp", "name"), [(0, "records-within-the-limits"), ("t+10", None)])
def test_fetch_may_end_with_a_segment_only_after_a_distant_timestamp(timestamp, name):
    assert excuses([create(), write(), write(timestamp), read()], keeps([0])) == {name}
