"""The second batch of a new producer is not appended before a first one that it must repeat."""

import pytest

from support.broker.whole_broker import WholeBroker
from tautolog.core.partition.produce import refused
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.records.batch import MAX_SEQUENCE
from tautolog.protocol.records.record import build
from tautolog.sim import requests


def produce(world, sequence, producer_id=1, epoch=0, topic="orders"):
    records = build([(None, b"v")], producer_id=producer_id, producer_epoch=epoch, base_sequence=sequence)
    body = requests.produce(topic, records)
    return world.ask(body, 9).responses[0].partition_responses[0].error_code


@pytest.fixture
def world():
    """A broker that has refused two batches, because it did not know their topic yet."""
    world = WholeBroker()
    assert produce(world, 0) == produce(world, 1) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    world.controller.create_topic("orders", 1, {})
    return world


def test_later_batches_are_refused_until_the_first_one_comes_again(world):
    assert produce(world, 2) == produce(world, 1) == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
    assert [produce(world, sequence) for sequence in range(3)] == [0, 0, 0]
    assert not world.broker.refused_batches.first


def test_order_of_the_refused_batches_holds_when_their_numbers_wrap_around():
    world = WholeBroker()
    assert produce(world, MAX_SEQUENCE) == produce(world, 0) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    world.controller.create_topic("orders", 1, {})
    assert produce(world, 0) == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
    assert [produce(world, sequence) for sequence in (MAX_SEQUENCE, 0)] == [0, 0]


def test_other_producers_and_epochs_can_begin_with_any_sequence_number(world):
    assert produce(world, 7, producer_id=2) == produce(world, 7, epoch=1) == 0


def test_refusal_expires(world):
    world.monotonic_ms += refused.KEEP_MS
    assert produce(world, 7) == 0


def test_number_of_refusals_is_limited(world, monkeypatch):
    monkeypatch.setattr(refused, "MOST_BATCHES", 3)
    for producer_id in range(2, 20):
        produce(world, 0, producer_id, topic="missing")
    assert len(world.broker.refused_batches.first) <= 4
