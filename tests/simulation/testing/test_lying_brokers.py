"""A `Cluster` notices each broken guarantee. The responses of a correct broker are changed on their way to the clients."""

import pytest

from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.records.batch import batches
from tautolog.protocol.records.record import batch_records, build
from tautolog.sim.clients.consumer import Consumer
from tautolog.sim.clients.process import ClientProcess
from tautolog.testing import Cluster, SimulatedKafka

both_protocols = pytest.mark.parametrize("protocol", ["classic", "consumer"])


@pytest.fixture
def lie(monkeypatch):
    """`lie(key, change)` calls `change(part, request)` for each partition of a response, or else for the response."""

    def install(key, change, answered=ClientProcess.answered):
        def changed(process, connection, request, response):
            for part in parts(response) if request.key == key else ():
                change(part, request)
            answered(process, connection, request, response)

        monkeypatch.setattr(ClientProcess, "answered", changed)

    return install


def parts(message):
    for name in ("groups", "responses", "topics", "partitions", "partition_responses"):
        if getattr(message, name, None):
            return [part for inner in getattr(message, name) for part in parts(inner)]
    return (
        []
        if hasattr(message, "responses") or hasattr(message, "partitions") or hasattr(message, "topics")
        else [message]
    )


def sets(when=lambda *_: True, **fields):
    def change(part, request):
        for name, value in fields.items() if when(part, request) else ():
            setattr(part, name, value(getattr(part, name)) if callable(value) else value)

    return change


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


def edits(offset, **fields):
    return rewrites(offset, lambda record: [record._replace(**fields)])


def finding(cluster):
    cause = cluster._finish(None).cause
    return "holds" if cause is None else f"{cause.name}: {cause.text}"


def begin(protocol, config=None, without=()):
    cluster = Cluster(SimulatedKafka(1, without=without))
    cluster.create_topic("orders", config=config)
    cluster.start_producer("shop")
    cluster.start_producer("payer", transactional_id="id")
    cluster.start_consumer("member", "billing", ["orders"], protocol=protocol)
    return cluster


def story(protocol, config=None):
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
    return finding(cluster)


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
    "beyond the last stable offset": (keys.FETCH, sets(last_stable_offset=1), "wrong-offset: a fetch"),
    "beyond the high watermark": (keys.FETCH, sets(high_watermark=1), "wrong-offset: a fetch"),
    "late start": (
        keys.LIST_OFFSETS,
        sets(lambda _, request: request.client_id == "reader", offset=1),
        "lost-record: record 1",
    ),
    "early end": (keys.LIST_OFFSETS, sets(offset=lambda offset: min(offset, 8)), "but the partition ends at 8"),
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


@pytest.mark.slow
@pytest.mark.parametrize(("protocol", "config"), [("classic", None), ("consumer", {"cleanup.policy": "compact"})])
@pytest.mark.parametrize("name", LIES)
def test_lie_is_found_also_in_a_topic_that_the_checkers_do_not_get(name, protocol, config, lie):
    key, change, expected = LIES[name]
    lie(key, change)
    assert expected in story(protocol, config)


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
    assert " both " in finding(cluster)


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
    assert finding(cluster).startswith("zombie-commit: member has committed offset 1 of orders-0 after other got it")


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


def test_hanging_transaction_is_found():
    cluster = begin("classic", without="KIP_890_VERIFICATION")
    cluster.start_producer("payer", transactional_id="id", library="librdkafka")
    cluster.hold("Produce", for_ms=3000)
    cluster.send("payer", "orders", timeout_ms=500)
    cluster.abort_transaction("payer")
    cluster.wait(2000)
    assert "a transaction is still open at offset 1" in finding(cluster)
