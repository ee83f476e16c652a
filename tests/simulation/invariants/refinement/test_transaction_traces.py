"""Transactions behave like the model `transactions`. Without a protection they do not."""

import pytest

from support.clusters import sim_lab
from support.clusters.traces import rejection, traced_brokers, validated
from tautolog.core.api.produce import _Produce
from tautolog.core.channel import ControllerChannel
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.results import Appended
from tautolog.core.runtime.protections import Protection
from tautolog.core.transactions.coordinator import TransactionCoordinator
from tautolog.core.transactions.markers import Markers
from tautolog.core.transactions.transaction import Transaction
from tautolog.invariants.refinement import transactions
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.end_txn import EndTxnRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.messages.write_txn_markers import (
    WritableTxnMarker,
    WritableTxnMarkerTopic,
    WriteTxnMarkersRequest,
)
from tautolog.protocol.records.record import build
from tautolog.sim import requests
from tautolog.sim.clients.link import Destination
from tautolog.sim.clients.transactions import TransactionalProducer

PRODUCE, INIT_PRODUCER_ID, END_TXN, WRITE_MARKERS = 0, 22, 26, 27
SETTINGS = {"transaction.state.log.num.partitions": "1", "transaction.state.log.replication.factor": "1"}


class Transactions:
    """One broker and one transactional id. The first transaction is aborted, and the second one is open."""

    def __init__(self, monkeypatch, without):
        self.traces = traced_brokers(monkeypatch, sim_lab, "Broker", "transactions")
        self.lab = sim_lab.Lab(1, SETTINGS, partitions=2, without=without)
        self.producer = self.client("producer-1")
        self.begin()
        self.earlier = self.producer.node.producer_id, self.producer.node.epoch
        self.producer.act(lambda now: self.producer.node.end(now, commit=False))
        assert self.lab.until(self.producer.node.take_ended)
        self.begin()

    def client(self, host):
        options = {"transactional_id": "id", "transaction_timeout_ms": 5000, "speaks": {WRITE_MARKERS: (2, 2)}}
        return self.lab.client(host, TransactionalProducer, **options)

    def begin(self):
        self.producer.act(self.producer.node.begin)
        assert self.lab.sent(self.producer, b"value").outcome == "ok"

    def late(self, key, body, highest=12):
        """Send a request that looks like an old one, and wait for its answer."""
        address = Destination(sim_lab.BROKER, 9092, "late")
        answers = []
        self.producer.act(
            lambda _: self.producer.node.call(address, key, lambda _: body, answers.append, highest=highest)
        )
        assert self.lab.until(lambda: answers)

    def validated(self):
        return validated(self.traces.files()["transactions"].decode().splitlines())


def late_batch(run):
    producer_id, epoch = run.earlier
    batch = build([(None, b"late")], producer_id=producer_id, producer_epoch=epoch, base_sequence=0, transactional=True)
    run.late(
        PRODUCE,
        requests.produce("orders", batch, 1, transactional_id="id"),
    )


def late_end(run):
    run.late(END_TXN, EndTxnRequest("id", *run.earlier, committed=False))


def late_marker(run):
    topics = [WritableTxnMarkerTopic("orders", [0])]
    producer_id, epoch = run.earlier
    run.late(WRITE_MARKERS, WriteTxnMarkersRequest([WritableTxnMarker(producer_id, epoch + 1, False, topics, 0, 2)]))


def timeout(run):
    """The coordinator aborts the open transaction. Its producer does not know this, and aborts it, too."""
    run.lab.run(6000)
    run.producer.act(lambda now: run.producer.node.end(now, commit=False))
    assert run.lab.until(run.producer.node.take_ended)
    run.begin()


def later_producer(run):
    run.producer.act(lambda now: run.producer.node.end(now, commit=True))
    assert run.lab.until(run.producer.node.take_ended)
    later = run.client("producer-2")
    later.act(later.node.initialise)
    assert run.lab.until(lambda: later.node.producer_id >= 0)


WRONG_STEPS = {
    Protection.KIP_98_INIT_PRODUCER_ID_EPOCH: (later_producer, "init_producer_id"),
    Protection.KAFKA_6119_TIMEOUT_EPOCH: (timeout, "abort_on_timeout"),
    Protection.KIP_890_EPOCH_BUMP: (timeout, "prepare_abort"),
    Protection.KIP_890_PRODUCE_EPOCH: (late_batch, "add_partition"),
    Protection.KAFKA_17754_END_TXN_EPOCH: (late_end, "prepare_abort"),
    Protection.KIP_1228_MARKER_EPOCH: (late_marker, "write_abort_marker"),
}


@pytest.mark.slow
@pytest.mark.parametrize("protection", WRONG_STEPS, ids=str)
def test_transaction_without_a_protection_is_rejected_at_the_wrong_step(monkeypatch, protection):
    play, action = WRONG_STEPS[protection]
    run = Transactions(monkeypatch, ())
    play(run)
    assert (run.validated().verdict, run.validated().reason) == ("holds", "")
    run = Transactions(monkeypatch, [protection])
    play(run)
    found = run.validated()
    assert found.verdict == "violated"
    assert found.reason.startswith(f"{action}(")


def only_trace(run):
    (trace,) = run.traces.traces()
    return trace


@pytest.mark.slow
def test_each_transactional_id_has_a_trace(monkeypatch):
    run = Transactions(monkeypatch, ())
    run.producer = run.lab.client("producer-2", TransactionalProducer, transactional_id="other")
    run.begin()
    assert {trace.subject: (rejection(trace), trace.checked > 0) for trace in run.traces.traces()} == {
        "id": ("", True),
        "other": ("", True),
    }


@pytest.mark.slow
def test_marker_of_an_operator_is_a_listed_cause(monkeypatch):
    run = Transactions(monkeypatch, ())
    client, topics = run.producer.node, [WritableTxnMarkerTopic("orders", [0])]
    marker = WritableTxnMarker(client.producer_id, client.epoch + 1, False, topics, 0, 0)
    run.late(WRITE_MARKERS, WriteTxnMarkersRequest([marker]))
    assert (rejection(only_trace(run)), only_trace(run).ended) == ("", transactions.OPERATOR)


@pytest.mark.slow
def test_transaction_that_completes_without_its_marker_is_rejected(monkeypatch):
    run = Transactions(monkeypatch, ())
    monkeypatch.setattr(Markers, "write", lambda *arguments: arguments[-1]())
    run.producer.act(lambda now: run.producer.node.end(now, commit=True))
    assert run.lab.until(run.producer.node.take_ended)
    run.lab.run(100)
    assert rejection(only_trace(run)) == "the coordinator has completed a transaction that has no marker in orders-0"


@pytest.mark.slow
def test_repeated_marker_of_version_1_is_a_listed_cause(monkeypatch):
    run = Transactions(monkeypatch, ())
    identity = run.producer.node.producer_id, run.producer.node.epoch
    run.late(END_TXN, EndTxnRequest("id", *identity, committed=True), highest=4)
    run.lab.run(100)
    marker = WritableTxnMarker(*identity, True, [WritableTxnMarkerTopic("orders", [0])], 0, 0)
    run.late(WRITE_MARKERS, WriteTxnMarkersRequest([marker]))
    assert (rejection(only_trace(run)), only_trace(run).ended) == ("", transactions.VERSION_1)


@pytest.mark.slow
def test_producer_that_asks_again_for_its_new_epoch_fences_nobody(monkeypatch):
    run = Transactions(monkeypatch, ())
    identity = run.producer.node.producer_id, run.producer.node.epoch
    for timeout_ms in (5000, 5000, 4000):
        run.late(INIT_PRODUCER_ID, InitProducerIdRequest("id", timeout_ms, *identity), highest=4)
        run.lab.run(500)
    assert (run.validated().verdict, run.validated().reason) == ("holds", "")


def end(run, *, commit):
    run.producer.act(lambda now: run.producer.node.end(now, commit=commit))
    assert run.lab.until(run.producer.node.take_ended)


@pytest.mark.slow
@pytest.mark.parametrize(("commit", "action"), [(False, "prepare_commit"), (True, "prepare_abort")])
def test_decision_against_the_request_of_the_client_is_rejected(monkeypatch, commit, action):
    run = Transactions(monkeypatch, ())
    decide = TransactionCoordinator._decide

    def decide_the_opposite(*arguments, commit, new_epoch):
        decide(*arguments, commit=not commit, new_epoch=new_epoch)

    monkeypatch.setattr(TransactionCoordinator, "_decide", decide_the_opposite)
    assert rejection(only_trace(run)) == ""
    end(run, commit=commit)
    assert rejection(only_trace(run)).startswith(f"{action}(")


@pytest.mark.slow
def test_commit_without_any_request_is_rejected(monkeypatch):
    run = Transactions(monkeypatch, ())
    prepare = TransactionCoordinator._prepare
    monkeypatch.setattr(TransactionCoordinator, "_prepare", lambda *arguments, commit: prepare(*arguments, commit=True))
    run.lab.run(6000)
    assert rejection(only_trace(run)).startswith("prepare_commit(")


@pytest.mark.slow
def test_timeout_is_not_the_effect_of_a_commit_that_waits_for_a_producer_id(monkeypatch):
    run = Transactions(monkeypatch, ())
    monkeypatch.setattr(Transaction, "is_exhausted", lambda *_: True)
    monkeypatch.setattr(ControllerChannel, "send", lambda *_, **__: None)
    producer_ids = run.lab.broker.node.producer_ids
    producer_ids._next = producer_ids._end
    run.producer.act(lambda now: run.producer.node.end(now, commit=True))
    run.lab.run(6000)
    assert rejection(only_trace(run)) == ""
    assert "abort_on_timeout" in actions(run)


def actions(run):
    return [line["action"] for part in only_trace(run).parts for line in part[1:]]


@pytest.mark.slow
@pytest.mark.parametrize("is_only_batch", [False, True])
def test_commit_without_an_acknowledged_batch_is_rejected(monkeypatch, is_only_batch):
    run = Transactions(monkeypatch, ())
    if is_only_batch:
        end(run, commit=True)
        run.producer.act(run.producer.node.begin)
    with monkeypatch.context() as bug:
        bug.setattr(_Produce, "_write", lambda *_: Appended(ErrorCode.NONE))
        assert run.lab.sent(run.producer, b"lost", partition=1).outcome == "ok"
    end(run, commit=True)
    assert rejection(only_trace(run)).startswith("request_commit(")
    assert "stored(transaction, p)" in rejection(only_trace(run))


@pytest.mark.slow
def test_client_may_commit_without_a_partition_that_has_refused_its_batch(monkeypatch):
    run = Transactions(monkeypatch, ())
    client = run.producer.node
    identity = {"producer_id": client.producer_id, "producer_epoch": client.epoch}
    batch = build([(None, b"refused")], **identity, base_sequence=5, transactional=True)
    run.late(PRODUCE, requests.produce("orders", batch, 1, transactional_id="id"))
    assert ("orders", 1) in run.lab.broker.node.transactions.transactions["id"].partitions
    end(run, commit=True)
    assert (rejection(only_trace(run)), only_trace(run).ended) == ("", "")
    assert "prepare_commit" in actions(run)


@pytest.mark.slow
@pytest.mark.parametrize("has_bug", [False, True])
def test_read_of_an_open_transaction_is_rejected(monkeypatch, has_bug):
    run = Transactions(monkeypatch, ())
    if has_bug:
        monkeypatch.setattr(Partition, "last_stable_offset", Partition.high_watermark)
    run.lab.read_all(limit_ms=300, committed_only=True)
    assert actions(run).count("read_committed") == (2 if has_bug else 1)
    assert rejection(only_trace(run)).partition("(")[0] == ("read_committed" if has_bug else "")


@pytest.mark.slow
def test_read_uncommitted_is_no_step(monkeypatch):
    run = Transactions(monkeypatch, ())
    assert run.lab.read_all(committed_only=False) == [b"value", b"value"]
    assert "read_committed" not in actions(run)
