"""Transactions are atomic, also while brokers crash, and copied records have exactly one copy."""

from __future__ import annotations

import json

import attrs
import pytest

from support.clusters.sim_lab import Lab
from support.clusters.traces import failures, validated
from support.sizes import seeds, size
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import run_seed
from tautolog.core.runtime.protections import Protection
from tautolog.protocol.messages.write_txn_markers import (
    WritableTxnMarker,
    WritableTxnMarkerTopic,
    WriteTxnMarkersRequest,
)
from tautolog.sim.clients.link import Destination
from tautolog.sim.clients.transactions import TransactionalProducer
from tautolog_checkers import Outcome

TRANSACTIONS = PROFILES["transactions"]
SETTINGS = {"transaction.state.log.num.partitions": "1", "transaction.state.log.replication.factor": "1"}


def begin(lab, values, **options):
    """Start a producer that sends a value to each partition in one transaction."""
    producer = lab.client("producer-1", TransactionalProducer, transactional_id="id", linger_ms=0, **options)
    producer.act(producer.node.begin)
    for partition, value in enumerate(values):
        lab.send(producer, value, partition=partition)
    return producer


def end(lab, producer, *, commit):
    """End the transaction and return its outcome."""
    producer.act(lambda now: producer.node.end(now, commit=commit))
    ended = []
    lab.until(lambda: ended.extend(producer.node.take_ended()) or ended)
    return ended[0].outcome


def read(lab, name):
    """Read both partitions as a consumer with `read_committed`."""
    return [lab.read_all(f"{name}-{index}", partition=index, committed_only=True) for index in range(2)]


@pytest.mark.parametrize("version", [1, 2])
def test_only_committed_records_are_read(version):
    lab = Lab(1, SETTINGS, partitions=2)
    producer = begin(lab, [b"a", b"b"], version=version)
    assert end(lab, producer, commit=True) == "ok"
    for value, commit in ((b"c", False), (b"d", True)):
        producer.act(producer.node.begin)
        lab.send(producer, value)
        assert end(lab, producer, commit=commit) == ("ok" if commit else "fail")
    assert read(lab, "reader") == [[b"a", b"d"], [b"b"]]


@pytest.mark.parametrize("version", [1, 2])
def test_later_producer_with_the_same_id_replaces_the_earlier_one(version):
    lab = Lab(1, SETTINGS, partitions=2)
    earlier = begin(lab, [b"a"], version=version)
    assert lab.until(earlier.node.take)
    later = lab.client("producer-2", TransactionalProducer, transactional_id="id", version=version)
    later.act(later.node.begin)
    lab.send(later, b"b")
    assert end(lab, later, commit=True) == "ok"
    assert end(lab, earlier, commit=True) == "fail"
    assert read(lab, "reader") == [[b"b"], []]


@pytest.mark.parametrize(("without", "read_values"), [((), [b"a"]), ([Protection.KIP_1228_MARKER_EPOCH], [b"a", b"b"])])
def test_repeated_marker_does_not_end_the_next_transaction(without, read_values):
    lab = Lab(1, SETTINGS, partitions=2, without=without)
    producer = begin(lab, [b"a"], speaks={27: (2, 2)})
    assert end(lab, producer, commit=True) == "ok"
    producer.act(producer.node.begin)
    assert lab.sent(producer, b"b").outcome == "ok"
    topics = [WritableTxnMarkerTopic("orders", [0])]
    marker = WritableTxnMarker(producer.node.producer_id, producer.node.epoch, True, topics, 0, 2)
    answers = []
    body = WriteTxnMarkersRequest([marker])
    producer.act(lambda _: producer.node.call(Destination("broker-1", 9092), 27, lambda _: body, answers.append))
    assert lab.until(lambda: answers)
    assert end(lab, producer, commit=False) == "fail"
    assert read(lab, "reader") == [read_values, []]


@pytest.mark.parametrize("after_ms", range(0, 12, 3))
def test_power_cut_after_the_decision_leaves_one_outcome(after_ms):
    lab = Lab(1, SETTINGS, partitions=2)
    producer = begin(lab, [b"a", b"b"])
    assert lab.until(producer.node.idle)
    producer.act(lambda now: producer.node.end(now, commit=True))
    lab.run(after_ms)
    lab.fault("power-off", "broker-1", for_ms=100)
    assert lab.until(producer.node.take_ended)
    assert read(lab, "reader") == [[b"a"], [b"b"]]


@pytest.mark.slow
def test_one_seed_holds_and_tests_something():
    result = run_seed(5, attrs.evolve(TRANSACTIONS, seconds=5), traced=True)
    events = [json.loads(line) for line in result.history.splitlines()]
    ended = {(event["f"], event["type"]) for event in events if event["type"] != "invoke"}
    assert result.outcome is Outcome.HOLDS, result.verdict.reason
    assert {("txn", "ok"), ("txn", "fail"), ("process", "ok")} <= ended
    assert validated(result.traces["transactions"].decode().splitlines()).verdict == "holds"


@pytest.mark.slow
def test_seeds_hold():
    assert failures(attrs.evolve(TRANSACTIONS, seconds=size(4, TRANSACTIONS.seconds)), seeds(1, 20)) == []
