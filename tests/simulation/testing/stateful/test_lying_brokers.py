"""A `Cluster` notices each broken guarantee. The responses of a correct broker are changed on their way to the clients."""

import re

import pytest

from support.lies import parts, sets
from support.sizes import sweep
from tautolog.core.errors import InvariantBroken
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.records.batch import batches
from tautolog.protocol.records.control import ControlType
from tautolog.protocol.records.crc32c import crc32c
from tautolog.protocol.records.record import batch_records, build
from tautolog.sim.clients.consumer import Consumer
from tautolog.sim.clients.process import ClientProcess
from tautolog.testing import Cluster, SimulatedKafka
from tautolog.testing.stateful.findings.failures import RULES
from tautolog_checkers import Outcome, check_history
from tautolog_checkers.history.jsonl import read_lines
from tautolog_checkers.history.problems import Problems
from tautolog_checkers.kafka.rules import named_rules

pytestmark = pytest.mark.slow

both_protocols = pytest.mark.parametrize("protocol", ["classic", "consumer"])


def rewrites(offset, change, client=None):
    """Replace the record at an offset by the list `change(record)`, in batches with valid checksums."""

    def rewrite(data):
        rewritten = bytearray()
        for batch in batches(data or b""):
            if batch.base_offset != offset:
                rewritten += data[batch.position : batch.position + batch.size]
            for record in change(*batch_records(data, batch)) if batch.base_offset == offset else ():
                rewritten += build([record], base_offset=record.offset)
        return rewritten

    return sets(lambda _, request: client in {None, request.client_id}, records=rewrite)


def rebuilds(change):
    """Call `change(data, batch)` for each batch of a fetch, and give it a valid checksum again."""

    def rebuild(data):
        data = bytearray(data or b"")
        for batch in batches(bytes(data)):
            own = memoryview(data)[batch.position : batch.position + batch.size]
            change(own, batch)
            own[17:21] = crc32c(own[21:]).to_bytes(4)
        return bytes(data)

    return sets(records=rebuild)


def clear_transactional_flag(data, batch):
    if not batch.is_control:
        data[22] &= ~0x10


def mark_as_committed(data, batch):
    if batch.is_control:
        data[69] = ControlType.COMMIT  # the last byte of the key


def edits(offset, **fields):
    return rewrites(offset, lambda record: [record._replace(**fields)])


ANOMALIES = {
    "phantom": {"phantom-read"},
    "duplicate": {"duplicate", "int-nonmonotonic-poll"},
    "lost": {"vanished", "lost-write", "unseen", "int-poll-skip"},
    "half a transaction": {"torn-transaction"},
    "skipped by the group": {"committed-unread", "poll-skip", "unprocessed"},
    "aborted read": {"G1a"},
    "hole": {"unexplained-hole"},
    "other number": {"corrupt-payload"},
    "from the future": {"G1c-realtime"},
    "one offset twice": {"inconsistent-offsets"},
    "no abort": {"unconverged"},
    "wrong order of shop": {"nonmonotonic-send", "log-nonlinearizable"},
    "wrong order of payer": {"int-nonmonotonic-send"},
    "record again": {"nonmonotonic-poll"},
    "older offset": {"committed-offset-regression"},
    "two owners": {"two-owners"},
    "replaced member": {"zombie-commit"},
    "bug": {"broker-failed"},
}
"""What the checkers must find in each case. The report prefers the model's finding, so it would hide a history that tells them nothing."""
OUT_OF_REACH = {
    "no process both sends and polls": {"precommitted-read", "G1c", "G1c-process"},
    "the history lacks these fields, and the model checks their effects": {
        "read-beyond-lso",
        "high-watermark-regression",
        "zombie-write",
        "sequence-gap",
        "sequence-duplicate",
    },
    "there are no share groups": {"redelivered", "beyond-delivery-limit", "unfinished"},
    "there are no workers": {"processed-and-dead-lettered", "order-per-key", "duplicates-beyond-window"},
}


def test_each_forbidden_anomaly_has_a_case_or_a_reason():
    assert set().union(*ANOMALIES.values(), *OUT_OF_REACH.values()) == named_rules(RULES).forbidden


def finding(cluster, case=None):
    findings = cluster._finish(None)
    assert case is None or ANOMALIES[case] <= {*findings.of_checkers.forbidden}
    cause = findings.cause
    saved = check_history(read_lines(findings.saved_history(), Problems("saved")), model="kafka")
    assert (saved.outcome is Outcome.VIOLATED) == findings.is_violated
    assert (saved.quoted and saved.quoted.text) == (cause and cause.text)
    return "holds" if cause is None else f"{cause.name}: {cause.text}"


def begin(protocol, config=None, without=(), partitions=1):
    cluster = Cluster(SimulatedKafka(1, without=without))
    cluster.create_topic("orders", partitions, config)
    cluster.start_producer("shop")
    cluster.start_producer("payer", transactional_id="id")
    cluster.start_consumer("member", "billing", ["orders"], protocol=protocol)
    return cluster


def story(protocol, config=None, case=None):
    """Offsets 0 to 2 are plain records, 3 is aborted, 5 and 6 are committed, and 8 is plain."""
    cluster = begin(protocol, config)
    cluster.start_producer("plain", idempotent=False)
    cluster.send("shop", "orders", key="a", padding=20_000, headers={"h": "1", "i": None})
    cluster.send("shop", "orders", key="b", tombstone=True)
    cluster.send("plain", "orders", key="c")
    for names, end in (("d", cluster.abort_transaction), ("ef", cluster.commit_transaction)):
        for key in names:
            cluster.send("payer", "orders", key=key)
        end("payer")
        cluster.poll("member")
        cluster.commit("member")
    cluster.wait(50)
    cluster.send("shop", "orders", key="g")
    return finding(cluster, case)


def at(offset):
    return lambda part, _: part.base_offset == offset


def in_transaction(committed):
    return lambda _, request: request.body.committed is committed


LIES = {
    "zeros in a value": (
        keys.FETCH,
        rewrites(0, lambda record: [record._replace(value=bytes(record.value[:-9]) + bytes(9))]),
        "changed-record: record 1 of orders-0 was read with a value",
    ),
    "other key": (keys.FETCH, edits(0, key=b"z"), "changed-record: record 1 of orders-0 was read with the key"),
    "no headers": (keys.FETCH, edits(0, headers=[]), "changed-record: record 1 of orders-0 was read with the headers"),
    "other timestamp": (
        keys.FETCH,
        edits(0, timestamp=5),
        "changed-record: record 1 of orders-0 was read with the time",
    ),
    "empty tombstone": (keys.FETCH, edits(1, value=b""), "changed-record: record 2"),
    "wrong checksum": (
        keys.FETCH,
        sets(records=lambda data: data and bytes(data).replace(b"3 ", b"9 ")),
        "changed-record: a fetch",
    ),
    "phantom": (keys.FETCH, edits(4, key=None, value=b"x"), "forbidden-record: offset 4"),
    "duplicate": (
        keys.FETCH,
        rewrites(6, lambda record: [record, record._replace(offset=7)]),
        "moved-record: record 6",
    ),
    "lost": (keys.FETCH, rewrites(2, lambda _: []), "lost-record: record 3"),
    "half a transaction": (keys.FETCH, rewrites(6, lambda _: []), "lost-record: record 6"),
    "skipped by the group": (keys.FETCH, rewrites(2, lambda _: [], "member"), "skipped-record: record 3"),
    "aborted read": (keys.FETCH, sets(aborted_transactions=[]), "forbidden-record: record 4"),
    "no transactional flag": (keys.FETCH, rebuilds(clear_transactional_flag), "forbidden-record: record 4"),
    "abort with a commit marker": (keys.FETCH, rebuilds(mark_as_committed), "lost-record: record 5"),
    "beyond the last stable offset": (keys.FETCH, sets(last_stable_offset=1), "wrong-offset: a fetch"),
    "beyond the high watermark": (keys.FETCH, sets(high_watermark=1), "wrong-offset: a fetch"),
    "late start": (
        keys.LIST_OFFSETS,
        sets(lambda _, request: request.client_id == "reader", offset=1),
        "lost-record: record 1",
    ),
    "early end": (keys.LIST_OFFSETS, sets(offset=lambda offset: min(offset, 8)), "but the partition ends at 8"),
    "swapped in a transaction": (
        keys.PRODUCE,
        sets(base_offset=lambda offset: {5: 6, 6: 5}.get(offset, offset)),
        "reordered-record: record 6",
    ),
    "hole": (keys.PRODUCE, sets(at(8), base_offset=20), "moved-record: record 7"),
    "other number": (keys.FETCH, edits(2, value=b"99 "), "changed-record: record 3"),
    "from the future": (keys.FETCH, edits(0, value=b"7 "), "changed-record: record 1"),
    "one offset twice": (keys.PRODUCE, sets(at(2), base_offset=1), "moved-record: record 2"),
    "before earlier records": (keys.PRODUCE, sets(at(8), base_offset=4), "reordered-record: record 7"),
    "refused but stored": (
        keys.PRODUCE,
        sets(at(2), error_code=ErrorCode.INVALID_RECORD),
        "forbidden-record: record 3",
    ),
    "refused but committed": (
        keys.END_TXN,
        sets(in_transaction(True), error_code=ErrorCode.INVALID_TXN_STATE),
        "forbidden-record: record 5",
    ),
    "no abort": (keys.END_TXN, sets(in_transaction(False), error_code=-1), "payer cannot abort"),
    "no plain send": (
        keys.PRODUCE,
        sets(lambda _, request: request.client_id == "plain", error_code=-1),
        "plain cannot send",
    ),
    "lost commit": (keys.OFFSET_FETCH, sets(committed_offset=-1), "lost-commit: "),
    "later commit": (
        keys.OFFSET_FETCH,
        sets(committed_offset=lambda offset: offset and offset + (offset > 0)),
        "lost-commit: ",
    ),
    "refused but stored commit": (
        keys.OFFSET_COMMIT,
        sets(error_code=ErrorCode.OFFSET_METADATA_TOO_LARGE),
        "lost-commit: ",
    ),
    "no commit": (keys.OFFSET_COMMIT, sets(error_code=ErrorCode.REQUEST_TIMED_OUT), "group billing cannot commit"),
}


@both_protocols
def test_story_holds_without_a_lie(protocol):
    assert story(protocol) == "holds"


@sweep(each=["name", "protocol"])
@pytest.mark.parametrize(("protocol", "config"), [("classic", None), ("consumer", {"cleanup.policy": "compact"})])
@pytest.mark.parametrize("name", LIES)
def test_lie_is_found_also_in_a_topic_that_the_checkers_do_not_get(name, protocol, config, lie):
    key, change, expected = LIES[name]
    lie(key, change)
    assert expected in story(protocol, config, name if config is None and name in ANOMALIES else None)


@pytest.mark.parametrize("producer", ["shop", "payer"])
def test_records_that_are_stored_in_the_wrong_order_are_found(producer, lie):
    cluster = begin("classic")
    lie(keys.PRODUCE, sets(base_offset=lambda offset: {0: 1, 1: 0}.get(offset, offset)))
    for offset, value in enumerate([b"2 ", b"1 "]):
        lie(keys.FETCH, edits(offset, value=value), ClientProcess.answered)
    for _ in range(2):
        cluster.send(producer, "orders")
    cluster.commit_transaction("payer")
    assert finding(cluster, f"wrong order of {producer}").startswith("reordered-record")


@both_protocols
def test_member_that_gets_a_record_again_is_found(protocol, lie):
    cluster = begin(protocol)
    lie(keys.FETCH, rewrites(2, lambda record: [record._replace(value=b"1 ")], "member"))
    for _ in range(3):
        cluster.send("shop", "orders")
        cluster.poll("member")
    assert finding(cluster, "record again").startswith("changed-record")


@both_protocols
def test_next_member_that_gets_an_older_offset_is_found(protocol, lie):
    cluster = begin(protocol)
    for _ in range(2):
        cluster.send("shop", "orders")
        cluster.poll("member")
        cluster.commit("member")
    cluster.leave_group("member")
    lie(keys.OFFSET_FETCH, sets(lambda _, request: request.client_id == "member", committed_offset=1))
    assert finding(cluster, "older offset").startswith("lost-commit")


def test_end_that_goes_back_before_a_marker_is_found(lie):
    cluster = begin("classic")
    cluster.send("payer", "orders")
    cluster.commit_transaction("payer")
    cluster.wait(50)
    cluster.read("orders")
    lie(keys.LIST_OFFSETS, sets(offset=lambda offset: min(offset, 1)))
    assert finding(cluster).startswith(
        "wrong-offset: the end of orders-0 has gone back from 2 to 1; seen by reader at "
    )


def test_broker_that_aborts_every_transaction_does_not_hold(lie):
    lie(keys.PRODUCE, sets(lambda _, request: request.body.transactional_id, error_code=ErrorCode.INVALID_TXN_STATE))
    assert "payer cannot commit a transaction: INVALID_TXN_STATE" in story("classic")


def test_heal_that_fails_counts_although_the_last_one_succeeds(lie, monkeypatch):
    cluster = begin("classic")
    lie(keys.METADATA, sets(isr_nodes=[]))
    assert not cluster.heal().ok
    monkeypatch.undo()
    assert "the cluster has not healed" in finding(cluster)


def test_position_within_the_log_is_never_out_of_range(lie, monkeypatch):
    cluster = begin("classic")
    lie(keys.FETCH, lambda part, _: (setattr(part, "error_code", ErrorCode.OFFSET_OUT_OF_RANGE), monkeypatch.undo()))
    cluster.send("shop", "orders")
    assert "is out of range" in finding(cluster)


@both_protocols
def test_two_owners_are_found(protocol, monkeypatch):
    on_assigned = Consumer.on_assigned
    monkeypatch.setattr(Consumer, "on_assigned", lambda consumer, _: on_assigned(consumer, [("orders", 0)]))
    cluster = begin(protocol)
    cluster.start_consumer("other", "billing", ["orders"], protocol=protocol)
    assert " both " in finding(cluster, "two owners" if protocol == "classic" else None)


@both_protocols
@pytest.mark.parametrize("key", [keys.OFFSET_COMMIT, keys.TXN_OFFSET_COMMIT])
def test_commit_of_a_member_that_was_replaced_is_found(protocol, key, lie):
    cluster = begin(protocol)
    cluster.send("shop", "orders")
    cluster.poll("member")
    cluster.pause_consumer("member")
    cluster.start_consumer("other", "billing", ["orders"], protocol=protocol)
    assert cluster.poll("other", timeout_ms=20_000).value
    lie(key, sets(error_code=0))
    if key == keys.OFFSET_COMMIT:
        cluster.commit("member")
    else:
        cluster.send("payer", "orders")
        cluster.send_offsets("payer", "member")
        cluster.commit_transaction("payer")
    case = "replaced member" if (protocol, key) == ("classic", keys.OFFSET_COMMIT) else None  # only it has a generation
    assert finding(cluster, case).startswith(
        "zombie-commit: member has committed offset 1 of orders-0 after other got it"
    )


@both_protocols
def test_second_output_is_found_when_a_member_ignores_pending_offsets(protocol, lie, monkeypatch):
    """Each offset that the group gets back is a possible one, so only the outputs show it (KIP-447)."""
    cluster = begin(protocol)
    cluster.create_topic("invoices")
    cluster.start_producer("next", transactional_id="other-id")
    cluster.send("shop", "orders")
    cluster.transform("member", "payer", "invoices")
    lie(keys.OFFSET_FETCH, sets(error_code=0))
    cluster.start_consumer("other", "billing", ["orders"], protocol=protocol)
    cluster.transform("other", "next", "invoices", timeout_ms=15_000)
    monkeypatch.undo()
    assert all(cluster.commit_transaction(name).ok for name in ("payer", "next"))
    assert finding(cluster).startswith("unstable-offset")  # the cause is reported, and not its consequence
    assert "group billing has written record 2 and record 3" in cluster._session.model.violations[-1].text


def test_record_of_an_open_transaction_is_found(lie):
    cluster = begin("classic")
    cluster.send("payer", "orders")
    cluster._session.consumers["member"]._node.fetcher._isolation_level = 0  # as if the broker ignored it
    lie(keys.FETCH, sets(last_stable_offset=9))
    cluster.poll("member")
    assert finding(cluster).startswith(
        "forbidden-record: record 1 of orders-0 was read, but its transaction is open; seen by member "
    )


@pytest.mark.parametrize(("commits", "expected"), [(False, "zombie-write"), (True, "torn-transaction")])
def test_producer_that_was_replaced_and_still_succeeds_is_found(commits, expected, lie, monkeypatch):
    cluster = begin("classic")
    cluster.send("payer", "orders")
    cluster.start_producer("successor", transactional_id="id")
    lie(keys.END_TXN if commits else keys.PRODUCE, sets(error_code=0))
    assert (cluster.commit_transaction("payer") if commits else cluster.send("payer", "orders")).ok
    monkeypatch.undo()
    assert finding(cluster).startswith(expected)


@both_protocols
@pytest.mark.parametrize("aborts", [False, True])
def test_offset_of_an_open_or_aborted_transaction_is_found(protocol, aborts, lie, monkeypatch):
    cluster = begin(protocol)
    cluster.send("shop", "orders")
    cluster.poll("member")
    assert cluster.send_offsets("payer", "member").ok
    if aborts:
        cluster.abort_transaction("payer")
    lie(keys.OFFSET_FETCH, sets(error_code=0, committed_offset=1))
    cluster.committed("billing", "orders")
    monkeypatch.undo()
    found, _, sighting = finding(cluster).partition("; ")
    assert found == "lost-commit: group billing has committed None for orders-0, but got back 1"
    assert re.fullmatch(r"seen by admin at \S+ s, in its OffsetFetch response", sighting)


@both_protocols
def test_input_without_an_output_is_found(protocol, lie):
    cluster = begin(protocol)
    cluster.create_topic("invoices")
    lie(keys.FETCH, rewrites(0, lambda _: [], "member"))
    for _ in range(2):
        cluster.send("shop", "orders")
    cluster.transform("member", "payer", "invoices")
    assert cluster.commit_transaction("payer").ok
    assert finding(cluster).startswith("skipped-record")
    assert "group billing has written nothing" in cluster._session.model.violations[-1].text


def test_key_that_comes_back_after_its_tombstone_has_expired_is_found(lie):
    cluster = begin("classic", {"cleanup.policy": "compact", "delete.retention.ms": 1000})
    cluster.send("shop", "orders", key="a")
    cluster.send("shop", "orders", key="a", tombstone=True)
    cluster.send("shop", "orders", key="b")
    cluster.wait(1000)
    lie(keys.FETCH, rewrites(1, lambda _: [], "reader"))
    assert finding(cluster).startswith("skipped-record: record 2 of orders-0 is a tombstone")
    last = cluster._session.model.violations[-1]
    assert last.text.endswith("was the last one of its key, but the last read found record 1 instead")


@pytest.mark.parametrize(
    ("pause_ms", "fault", "expected"),
    [(0, False, "skipped-record: record 2 of orders-0 is a tombstone"), (2000, False, "holds"), (0, True, "holds")],
    ids=["within the retention", "too slow", "after a fault"],
)
def test_consumer_that_has_got_a_value_must_get_its_old_tombstone(pause_ms, fault, expected, lie):
    cluster = Cluster(SimulatedKafka(1))
    cluster.create_topic("orders", config={"cleanup.policy": "compact", "delete.retention.ms": 2000})
    cluster.start_producer("shop")
    cluster.send("shop", "orders", key="a", padding=1_048_000)  # it fills a fetch
    cluster.send("shop", "orders", key="a", tombstone=True, headers={"large": "x" * 1000})
    cluster.send("shop", "orders", key="b")
    cluster.wait(3000)
    lie(keys.FETCH, rewrites(1, lambda _: [], "member"))
    cluster.start_consumer("member", "billing", ["orders"])
    cluster.wait(100 + pause_ms)
    if fault:
        cluster.fault("clock-ahead", 1)
    assert [record.number for _ in range(2) for record in cluster.poll("member").value] == [1, 3]
    assert finding(cluster).startswith(expected)


@both_protocols
@pytest.mark.parametrize("end", ["pause_consumer", "leave_group"])
def test_generations_may_begin_again_after_an_empty_group_was_removed(protocol, end):
    cluster = Cluster(SimulatedKafka(1, config={"offsets.retention.check.interval.ms": 500}))
    cluster.create_topic("orders")
    assert cluster.start_consumer("first", "billing", ["orders"], protocol=protocol).ok
    getattr(cluster, end)("first")
    cluster.wait(8000)
    assert cluster.start_consumer("second", "billing", ["orders"], protocol=protocol).ok
    owners = cluster._session.model.groups.progress["billing", ("orders", 0)].owners
    assert owners[0].generation == owners[1].generation
    assert finding(cluster) == "holds"


def test_generation_must_not_begin_again_while_a_member_has_its_session():
    cluster = begin("classic")
    cluster.pause_consumer("member")
    cluster._session.transport.world.processes["broker-1"].node.groups.groups.pop("billing")
    assert cluster.start_consumer("other", "billing", ["orders"]).ok
    assert cluster._session.model.violations[0].text == "member and other both own orders-0 in generation 1"
    cluster._close()


@both_protocols
def test_group_that_gets_no_records_does_not_hold(protocol, lie, monkeypatch):
    monkeypatch.setattr("tautolog.testing.stateful.checks.inspection.RECOVERY_MS", 2000)
    cluster = begin(protocol)
    lie(keys.FETCH, sets(lambda _, request: request.client_id == "member", error_code=ErrorCode.KAFKA_STORAGE_ERROR))
    cluster.send("shop", "orders")
    assert "in group billing, orders-0 is not read to its end" in finding(cluster)


@pytest.mark.parametrize(
    ("without", "expected"), [((), "holds"), ("KIP_848_WITHHOLD_UNRELEASED", "early-handover: other got orders-")]
)
def test_partition_that_is_handed_over_before_its_revocation_is_found(without, expected):
    cluster = begin("consumer", without=without, partitions=2)
    cluster.pause_consumer("member")
    cluster.start_consumer("other", "billing", ["orders"], protocol="consumer")
    cluster.wait(1500)
    cluster.poll("member")
    assert finding(cluster).startswith(expected)


@pytest.mark.parametrize(
    ("protocol", "fence"), [("classic", "GROUP_GENERATION_FENCE"), ("consumer", "MEMBER_EPOCH_FENCE")]
)
def test_workload_commits_with_the_ids_of_former_owners(protocol, fence):
    cluster = Cluster(SimulatedKafka(1, without=fence))
    cluster.start_workload(group_protocol=protocol, every_ms=200)
    cluster.disturb("background-reader-1", "stop", 2000)  # the other member owns all partitions until then
    cluster._session.wait(20_000, cluster._session.has_failed)
    assert finding(cluster).startswith("zombie-commit: a commit of")


@pytest.mark.parametrize("rank", [0, 1])
def test_record_that_differs_only_on_a_follower_is_found(rank, monkeypatch):
    cluster = Cluster()
    cluster.create_topic("orders")
    cluster.start_producer("shop")
    cluster.send("shop", "orders", key="a")
    follower = sorted({*cluster.brokers} - {cluster.leader("orders").value})[rank]
    answered, change = ClientProcess.answered, edits(0, key=b"z")

    def changed(process, connection, request, response):
        if (request.key, connection.address.host) == (keys.FETCH, f"broker-{follower}"):
            for part in parts(response):
                change(part, request)
        answered(process, connection, request, response)

    monkeypatch.setattr(ClientProcess, "answered", changed)
    assert finding(cluster).endswith(f"in its Fetch response from broker {follower}")


def test_bug_that_stops_a_broker_is_found(monkeypatch):
    def fail(*_):
        monkeypatch.undo()
        raise InvariantBroken("a bug")

    cluster = begin("classic")
    monkeypatch.setattr("tautolog.core.groups.offsets.Offsets.fetch", fail)
    cluster.committed("billing", "orders", timeout_ms=0)
    assert finding(cluster, "bug").startswith("broker-failed")


def test_hanging_transaction_is_found():
    cluster = begin("classic", without="KIP_890_VERIFICATION")
    cluster.start_producer("payer", transactional_id="id", library="librdkafka")
    cluster.hold("Produce", for_ms=3000)
    cluster.send("payer", "orders", timeout_ms=500)
    cluster.abort_transaction("payer")
    cluster.wait(2000)
    assert "a transaction is still open at offset 1" in finding(cluster)
