"""Which differences between two responses fail a run of `test-broker --compare`, and how its choices are spread."""

import itertools
import json
from collections import Counter

import pytest

from tautolog.testing.conformance.compare import report
from tautolog.testing.conformance.compare.allowed import Case, entry_for
from tautolog.testing.conformance.compare.differences import Kind, differences
from tautolog.testing.conformance.compare.drawing.choices import Chooser
from tautolog.testing.conformance.compare.requests import Request
from tautolog.testing.conformance.compare.script import ScriptedExchange

WRITE = Request("produce", 9, "plain", {})


def result(error="NONE", **fields):
    return {"error_code": error, "base_offset": 0, "error_message": None} | fields


@pytest.mark.parametrize(
    ("expected", "actual", "kind", "parts"),
    [
        (result(), {"failure": "closes the connection"}, Kind.NO_RESPONSE, True),
        (result(), result(base_offset=1), Kind.WRONG_DATA, True),
        (result(), result("INVALID_RECORD"), Kind.REFUSED, True),
        (None, result("INVALID_RECORD"), Kind.REFUSED, True),
        (result("INVALID_PRODUCER_EPOCH"), result(), Kind.ACCEPTED, True),
        ({"failure": "closes the connection"}, {}, Kind.ACCEPTED, True),
        (result("INVALID_PRODUCER_EPOCH"), result("PRODUCER_FENCED"), Kind.OTHER_ERROR, False),
        (result("INVALID_RECORD"), result("CORRUPT_MESSAGE"), Kind.OTHER_ERROR, False),
        (result("INVALID_RECORD"), result("INVALID_TIMESTAMP"), Kind.MINOR, False),
        (result("UNKNOWN_TOPIC_ID"), result("NOT_LEADER_OR_FOLLOWER"), Kind.MINOR, False),
        (result("INVALID_RECORD"), result("INVALID_RECORD", base_offset=-1), Kind.MINOR, False),
        (result(), result(error_message="<some>"), Kind.MINOR, False),
    ],
)
def test_kind_of_a_difference(expected, actual, kind, parts):
    assert [(seen.kind, seen.parts_states) for seen in differences(WRITE, expected, actual)] == [(kind, parts)]


def test_request_with_two_faults_may_name_either():
    request = Request("produce", 9, "plain", {}, unusual=("records", "acks"))
    assert differences(request, result("INVALID_RECORD"), result("CORRUPT_MESSAGE"))[0].kind == Kind.MINOR


def fetched(aborted=(), offsets=(0, 1), value="v"):
    records = [{"offset": offset, "value": value, "codec": 0, "batch": "0-1"} for offset in offsets]
    transactions = [{"producer_id": "p#1", "first_offset": offset} for offset in aborted]
    partition = {"partition_index": 0, "error_code": "NONE", "aborted_transactions": transactions, "records": records}
    return {"responses": [{"topic": "~a", "partitions": [partition]}]}


@pytest.mark.parametrize(
    ("isolation", "position", "actual", "is_allowed"),
    [
        (1, 0, fetched(aborted=[2]), True),
        (1, 0, fetched(aborted=[1]), False),
        (0, 0, fetched(aborted=[2]), False),
        (0, 1, fetched(offsets=[1]), True),
        (0, 0, fetched(offsets=[1]), False),
        (0, 0, fetched(offsets=[0]), False),
        (0, 0, fetched(offsets=[1, 0]), False),
    ],
)
def test_allowed_difference_hides_no_defect_in_the_same_field(isolation, position, actual, is_allowed):
    partition = {"partition": 0, "fetch_offset": position, "partition_max_bytes": 2**20}
    values = {"isolation_level": isolation, "max_bytes": 2**20, "topics": [{"topic": "~a", "partitions": [partition]}]}
    [difference] = differences(Request("fetch", 11, "reader", values), fetched(), actual)
    assert difference.kind == Kind.WRONG_DATA
    assert (entry_for(Case(difference, fetched(), actual, [])) is not None) == is_allowed


def test_member_that_does_not_wait_for_the_others_is_not_allowed():
    request = Request("join_group", 5, "classic-1", {"group_id": "~classic", "member_id": ""})
    joined = {"error_code": "NONE", "generation_id": 1, "leader": "classic-1#1"}
    [difference] = differences(request, None, joined)
    assert (difference.kind, difference.parts_states) == (Kind.WRONG_DATA, True)
    assert entry_for(Case(difference, {}, joined, [ScriptedExchange(request, 0, joined)])) is None


def test_tombstone_is_not_an_empty_value():
    [difference] = differences(Request("fetch", 11, "reader", {}), fetched([], [0], None), fetched([], [0], ""))
    assert (difference.kind, difference.name) == (
        Kind.WRONG_DATA,
        "Fetch responses.partitions.records.value: empty instead of null",
    )


def test_pairs_of_choices_are_spread_more_evenly_than_by_chance():
    chooser, pairs = Chooser(0), Counter()
    for context in itertools.islice(itertools.cycle(range(10)), 2000):
        pairs[context, chooser.usual("field", 10, [context])] += 1
    assert len(pairs) == 100
    assert min(pairs.values()) >= 14  # by chance, the rarest of 100 pairs would have about 9


def test_rarest_option_follows_the_weights():
    chooser = Chooser(0)
    drawn = Counter(chooser.rarest([("a", 1), ("b", 3)], ["context"]) for _ in range(400))
    assert 97 <= drawn[0] <= 103


@pytest.mark.parametrize(
    ("api", "values", "problem"),
    [
        ("delete_topics", {"topic_names": ["orders"]}, "the name 'orders' does not begin with ~"),
        ("delete_acls", {}, "does not send 'delete_acls'"),
        ("elect_leaders", {"topic_partitions": None}, "would concern all topics"),
        ("alter_client_quotas", {"entries": [{"entity": [{"entity_type": "client-id"}]}]}, "all clients"),
        ("alter_client_quotas", {"entries": [{"entity": [{"entity_name": None}]}]}, "all clients"),
        ("delete_topics", {"topic_names": ["~a"], "timeout_ms": "soon"}, "not the file of a difference"),
    ],
)
def test_edited_file_cannot_name_what_belongs_to_others(api, values, problem):
    request = {"api": api, "version": 1, "client": "admin", "values": values, "unusual": []}
    with pytest.raises(ValueError, match=problem):
        report.read(json.dumps({"format": report.FORMAT, "difference": "", "requests": [request]}))
