"""What `test-broker --compare` reports about a defective broker, and in which order."""

import re
from itertools import count
from pathlib import Path

import pytest

from support import compared as requests
from support.changed_reference import FOUNDER, Changed, OneAtATime, failing, plain_steps
from support.wire import defects
from tautolog.cli.testing.broker.compared import Compared
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.records import batch
from tautolog.protocol.records.record import Record, build
from tautolog.testing.conformance.compare import report
from tautolog.testing.conformance.compare.comparison import BrokerComparison
from tautolog.testing.conformance.compare.drawing.draw import DrawnStep
from tautolog.testing.conformance.compare.findings import RepeatedDifference
from tautolog.testing.conformance.compare.replaying import DifferenceReplay
from tautolog.testing.conformance.compare.search import Search
from tautolog.testing.conformance.compare.sides import batches, wire
from tautolog.testing.conformance.report import known
from tautolog.testing.stateful.clients.entries import entries

pytestmark = pytest.mark.slow
WRITE_AND_READ = plain_steps("produce plain, produce plain, fetch reader")
RECORDS = "Fetch responses.partitions.records"


def together(*hooks):
    return {"on_response": lambda *message: [hook["on_response"](*message) for hook in hooks]}


def fetches(change):
    """A broker that returns `change(records)`."""
    return defects.response(keys.FETCH, defects.FETCHED, records=lambda entry: change(bytes(entry.records or b"")))


def with_wrong_checksum(records):
    return records and records[:17] + bytes(4) + records[21:]


def rebuilt(**fields):
    records = defects.rebuilt(lambda _, record: record._replace(**fields))
    return defects.response(keys.FETCH, defects.FETCHED, records=records)


def searched(hooks, steps, lines=""):
    """The search of one example with these steps."""
    comparison = OneAtATime(Changed(**hooks))
    script = comparison.rehearse(steps)
    comparison.draw = lambda _: script
    search = Search(comparison, 0)
    search.run(60, lambda: None, max_examples=1)
    return Compared(search, Path(), "tautolog test-broker", known.differences(lines))


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def only_at(number, hooks):
    """The defect shows in one fetch of the whole run."""

    def change(key, response):
        if key == keys.FETCH and next(numbers) == number:
            hooks["on_response"](key, response)

    numbers = count(1)
    return {"on_response": change}


@pytest.mark.parametrize(
    ("hooks", "name"),
    [
        (rebuilt(value=b"X0"), f"{RECORDS}.value: has another value"),
        (rebuilt(headers=[("h", b"other")]), f"{RECORDS}.headers: has another value"),
        (fetches(with_wrong_checksum), f"{RECORDS}.has_valid_checksum: false instead of true"),
        (
            fetches(lambda records: records + build([Record(0, 0, b"k", b"X", [])], base_offset=2)),
            f"{RECORDS}: has more items",
        ),
        (fetches(lambda records: records[:16] + b"\7" + records[17:]), f"{RECORDS}: has another value"),
        (rebuilt(value=b"v0"), None),
        (fetches(lambda _: b""), None),
    ],
    ids=["value", "header", "checksum", "extra record", "unreadable", "written elsewhere", "not yet visible"],
)
def test_one_sighting_fails_a_run_only_if_no_race_explains_it(hooks, name):
    compared = searched(only_at(1, hooks), WRITE_AND_READ)
    assert [cause.finding.name for cause in compared.causes if cause.fails] == ([name] if name else [])
    assert bool(compared.as_json()["not_repeated"]) == (name is None)
    for cause in compared.causes:
        assert "response of the broker" in cause.report.read_text(encoding="utf-8")
        assert report.read(cause.steps.read_text(encoding="utf-8"))[0] == name


def with_batches(*positions):
    """A broker that returns these of the batches which it has read."""
    return fetches(lambda records: b"".join(list(batches.split(records))[position] for position in positions))


@pytest.mark.parametrize(
    ("positions", "how"),
    [
        ((0, 1, 1, 2), "repeats items"),
        ((0, 2, 1), "has another order"),
        ((0, 2), "lacks items"),
        ((1, 2), "lacks items"),
        ((0, 1), None),
    ],
    ids=["doubled", "reordered", "lost in the middle", "lost at the position", "not yet visible"],
)
def test_one_sighting_of_a_doubled_or_skipped_record_fails_a_run(positions, how):
    steps = [requests.create(), *[requests.write()] * 3, requests.fetch()]
    compared = searched(only_at(1, with_batches(*positions)), steps)
    assert [cause.finding.name for cause in compared.causes if cause.fails] == ([f"{RECORDS}: {how}"] if how else [])


@pytest.mark.parametrize(("policy", "offset"), [("compact", 0), ("delete", 1)])
def test_compacted_record_or_one_before_the_position_is_not_lost(policy, offset):
    def from_offset_1(records):
        return build([Record(0, batch.parse(records).max_timestamp, b"k", b"v", [])], base_offset=1)

    steps = [requests.create(cleanup_policy=policy), requests.write("t+0", "t+0"), requests.fetch(offset)]
    comparison = BrokerComparison(Changed(**fetches(from_offset_1)))
    played = comparison.play(comparison.rehearse(steps))
    assert played.observations
    assert not comparison.corruptions


@pytest.mark.parametrize("is_open", [True, False])
def test_fetch_that_need_not_have_ended_must_not_return_an_open_transaction(is_open):
    writes = [requests.init(), requests.add(), requests.in_transaction()] if is_open else [requests.write()]
    waiting = requests.fetch(client="waiter", isolation_level=1, max_wait_ms=60_000, min_bytes=300)
    comparison = BrokerComparison(Changed(**defects.request(keys.FETCH, max_wait_ms=0, isolation_level=0)))
    played = comparison.play(comparison.rehearse([requests.create(), *writes, waiting]))
    names = [difference.name for difference in failing(played)]
    assert names == (["Fetch: responds while the reference waits, with uncommitted records"] if is_open else [])


def test_corruption_counts_if_only_the_repeat_of_another_difference_meets_it():
    too_high = defects.response(keys.FETCH, defects.FETCHED, high_watermark=9)
    compared = searched(together(only_at(2, rebuilt(value=b"X0")), too_high), WRITE_AND_READ)
    assert compared.causes[0].finding.name == f"{RECORDS}.value: has another value"


def test_corruption_in_a_fetch_that_need_not_have_ended_fails():
    invents = defects.response(keys.FETCH, defects.FETCHED, records=build([Record(0, 0, b"k", b"X", [])]))
    comparison = BrokerComparison(Changed(**invents, **defects.request(keys.FETCH, max_wait_ms=0)))
    played = comparison.play(comparison.rehearse(plain_steps("fetch waiter")))
    assert [difference.name for difference in failing(played)] == [f"{RECORDS}: has a record that nobody has written"]


def closes_at_offset_fetch(key, _):
    if key == keys.OFFSET_FETCH:
        raise ConnectionResetError


MANY_DEFECTS = together(
    defects.response(keys.DESCRIBE_CLUSTER, controller_id=77),
    defects.response(keys.PRODUCE, defects.PRODUCED, log_start_offset=9),
    defects.response(keys.OFFSET_FOR_LEADER_EPOCH, defects.PARTITIONS, error_code=ErrorCode.INVALID_REQUEST),
    {"on_response": closes_at_offset_fetch},
    rebuilt(timestamp=5),
    fetches(with_wrong_checksum),
)
MANY_STEPS = plain_steps(
    "describe_cluster admin, describe_cluster admin, offset_for_leader_epoch reader, offset_fetch reader, fetch reader,"
    "produce plain, fetch reader"
)


def test_worst_comes_first_and_each_printed_name_can_be_pasted():
    lines = list(searched(MANY_DEFECTS, MANY_STEPS).lines())
    named = [line for line in lines if re.match(r"new failure|  also shows as|  [\w-]+: [A-Z]\w+ [\w.]+: ", line)]
    fields = re.findall(r"checksum|\.timestamp|OffsetFetch|LeaderEpoch|log_start_offset|controller_id", "".join(named))
    assert fields == ["checksum", ".timestamp", "OffsetFetch", "LeaderEpoch", "log_start_offset", "controller_id"]
    assert lines[0] == named[0]
    listing = Path("all-differences.txt").read_text(encoding="utf-8")
    assert (known.parse(listing), set(known.differences(listing))) == ([], set(known.differences("\n".join(named))))
    assert not searched(MANY_DEFECTS, MANY_STEPS, "\n".join(named)).has_new_failure


def accepts(api, path, error):
    def without_error(entry):
        return ErrorCode.NONE if entry.error_code == error else entry.error_code

    return defects.response(api, path, error_code=without_error)


@pytest.mark.parametrize(
    ("api", "path", "error", "steps", "is_first"),
    [
        (keys.END_TXN, "", ErrorCode.PRODUCER_FENCED, [requests.init(), requests.init(), requests.end()], True),
        (keys.HEARTBEAT, "", ErrorCode.UNKNOWN_MEMBER_ID, [DrawnStep("heartbeat", "classic-1", {})], True),
        (keys.FETCH, defects.FETCHED, ErrorCode.OFFSET_OUT_OF_RANGE, [requests.fetch(9)], False),
    ],
    ids=["producer", "member", "no fencing"],
)
def test_accepted_request_of_a_fenced_client_comes_before_an_error_code(api, path, error, steps, is_first):
    refuses = defects.response(keys.OFFSET_FOR_LEADER_EPOCH, defects.PARTITIONS, error_code=ErrorCode.INVALID_REQUEST)
    steps = [*plain_steps("offset_for_leader_epoch reader"), *steps]
    compared = searched(together(refuses, accepts(api, path, error)), steps)
    kinds = [cause.finding.kind for cause in compared.causes if cause.fails]
    assert kinds == (["accepted", "refused"] if is_first else ["refused", "accepted"])


def test_known_difference_is_not_printed_as_new_for_another_one_of_its_cause():
    hooks = defects.response(keys.FETCH, defects.FETCHED, high_watermark=9, log_start_offset=9)
    compared = searched(hooks, WRITE_AND_READ, "difference high_watermark")
    assert [(cause.finding.names, cause.fails) for cause in compared.causes] == [
        (["Fetch responses.partitions.log_start_offset: is too high"], True),
        (["Fetch responses.partitions.high_watermark: is too high"], False),
    ]


@pytest.mark.parametrize(("label", "fails"), [("wrong-data:", True), ("difference", False)])
def test_pasted_name_excuses_only_its_own_api_unlike_a_part_of_a_name(label, fails):
    hooks = defects.response(keys.CONSUMER_GROUP_HEARTBEAT, member_epoch=2)
    steps = plain_steps("consumer_group_heartbeat consumer-1, consumer_group_heartbeat consumer-2")
    compared = searched(hooks, steps, f"{label} Heartbeat member_epoch: is too low")
    assert compared.has_new_failure == fails


def test_listing_of_a_minor_difference_does_not_excuse_a_later_failure_of_that_name():
    hooks = defects.response(keys.FETCH, defects.FETCHED, preferred_read_replica=9)
    [minor] = searched(hooks, [requests.fetch(9)]).causes
    listing = Path("all-differences.txt").read_text(encoding="utf-8")
    [later] = searched(hooks, WRITE_AND_READ, listing).causes
    assert minor.finding.kind == "minor"
    assert minor.finding.name in listing
    assert (later.finding.name, later.fails) == (minor.finding.name, True)


def test_printed_request_has_its_cause_and_not_its_plain_fields():
    def refuse(key, request, response):
        for sent in entries(request, "topic_data.partition_data") if key == keys.PRODUCE else ():
            if batch.parse(sent.records).base_sequence > 0:
                entries(response, defects.PRODUCED)[0].error_code = ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER

    steps = plain_steps("init_producer_id idempotent-1, produce idempotent-1, produce idempotent-1")
    compared = searched({"on_exchange": refuse}, steps)
    [line] = [line for line in compared.lines() if line.startswith("  >")]
    assert "base_sequence=1" in line
    assert re.findall("acks|timestamp|…", line) == []
    assert "timestamp=t+0" in compared.causes[0].report.read_text(encoding="utf-8")


def test_printed_request_has_an_unset_field_that_is_the_cause():
    comparison = BrokerComparison(Changed(**defects.request(keys.CREATE_TOPICS, "topics", replication_factor=9)))
    played = comparison.play(comparison.rehearse([FOUNDER._replace(choices={"topics.0.replication_factor#0": 1})]))
    finding = RepeatedDifference(failing(played)[0].name, played, is_shrunk=True)
    assert "replication_factor=-1" in report.steps_of(finding, is_brief=True)[0]


@pytest.mark.parametrize(
    ("api", "values"),
    [
        (
            "fetch",
            r"responses\.partitions\.\w+ at byte \d+: .*; before it: ([0-9a-f]{2} ){15}[0-9a-f]{2}; from there: \w\w",
        ),
        ("list_groups", r"\w+ at byte \d+: [^;]*; from there: ([0-9a-f]{2} ?){1,4}$"),
    ],
)
def test_malformed_response_shows_its_field_and_bytes_but_no_names_of_others(monkeypatch, api, values):
    def decode_cut(name, version, frame):
        return decode(name, version, frame[:-6] if name == api else frame)

    comparison, decode = BrokerComparison(Changed()), wire.decode
    script = comparison.rehearse([*plain_steps("produce plain, offset_commit admin"), DrawnStep(api, "reader", {})])
    monkeypatch.setattr(wire, "decode", decode_cut)
    played = comparison.play(script)
    [difference] = failing(played)
    assert difference.name.endswith(": sends a malformed response")
    assert re.search(values, report.values_of(RepeatedDifference(difference.name, played)))


# what users have stored with release 0.11


@pytest.mark.parametrize(
    ("name", "hooks", "steps"),
    [
        (f"{RECORDS}.value: has another value", rebuilt(value=b"X0"), WRITE_AND_READ),
        (f"{RECORDS}.has_valid_checksum: false instead of true", fetches(with_wrong_checksum), WRITE_AND_READ),
        (
            "ConsumerGroupHeartbeat member_epoch: is too low",
            defects.response(keys.CONSUMER_GROUP_HEARTBEAT, member_epoch=2),
            plain_steps("consumer_group_heartbeat consumer-1, consumer_group_heartbeat consumer-2"),
        ),
        (
            "InitProducerId producer_epoch: is too low",
            defects.response(keys.INIT_PRODUCER_ID, producer_epoch=0),
            plain_steps("init_producer_id transactional-1"),
        ),
        (
            "OffsetFetch groups.topics.partitions.metadata: null instead of empty",
            defects.response(keys.OFFSET_FETCH, "groups.topics.partitions", metadata=None),
            plain_steps("offset_fetch reader"),
        ),
        (
            "Fetch: responds while the reference waits",
            defects.request(keys.FETCH, max_wait_ms=0),
            plain_steps("fetch session-idle, fetch session-idle, produce plain"),
        ),
    ],
    ids=["value", "checksum", "member epoch", "producer epoch", "offset metadata", "wait"],
)
def test_name_that_release_0_11_has_printed_still_excuses_its_defect(name, hooks, steps):
    compared = searched(hooks, steps, f"difference {name}")
    assert (compared.has_known_failure, compared.has_new_failure) == (True, False)


SAVED_BY_0_11 = """{"format": "tautolog-comparison-1",
"difference": "DescribeTransactions transaction_states.transaction_timeout_ms: is too low", "requests": [
{"api": "init_producer_id", "version": 5, "client": "transactional-1", "values": {"transactional_id": "~tx-1",
 "transaction_timeout_ms": 60000}, "purpose": "setup", "route": "right", "unusual": [], "usual": null},
{"api": "init_producer_id", "version": 5, "client": "transactional-1", "values": {"transactional_id": "~tx-1",
 "transaction_timeout_ms": 120000, "producer_id": -1, "producer_epoch": -1}, "purpose": "step", "route": "right",
 "unusual": [], "usual": null}
]}"""


@pytest.mark.parametrize(
    ("hooks", "returned"), [(defects.request(keys.INIT_PRODUCER_ID, transaction_timeout_ms=60_000), 2), ({}, 0)]
)
def test_failure_that_release_0_11_has_saved_replays(hooks, returned):
    replay = DifferenceReplay(BrokerComparison(Changed(**hooks)), *report.read(SAVED_BY_0_11))
    replay.run(2, 0, lambda: None)
    assert (replay.tries, replay.returned, replay.others) == (2, returned, {})
