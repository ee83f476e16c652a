"""The first records of a transaction in a partition: the leader asks the coordinator before it appends them."""

import pytest

from support.broker.whole_broker import WholeBroker
from tautolog.core.metadata.names import TRANSACTIONS_TOPIC
from tautolog.core.transactions import verification
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from tautolog.protocol.messages.end_txn import EndTxnRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.records.batch import parse
from tautolog.protocol.records.codecs import Codec, packed
from tautolog.protocol.records.record import build

pytestmark = pytest.mark.usefixtures("producer_ids_from_zero")


@pytest.fixture
def world():
    world = WholeBroker(transaction_state_log_num_partitions=1)
    world.controller.create_topic("orders", 2, {})
    world.controller.ensure(TRANSACTIONS_TOPIC)
    world.ask(InitProducerIdRequest("payments", 60_000), 5)
    world.ask(AddPartitionsToTxnRequest([], "payments", 0, 0, [AddPartitionsToTxnTopic("orders", [0, 1])]), 3)
    return world


def batch(sequence, index=0, epoch=0):
    records = build([(None, b"v")], producer_id=0, producer_epoch=epoch, base_sequence=sequence, transactional=True)
    return PartitionProduceData(index, records)


def produce(world, version, *batches):
    body = ProduceRequest("payments", -1, 1000, [TopicProduceData("orders", partition_data=list(batches))])
    return [part.error_code for part in world.ask(body, version).responses[0].partition_responses]


@pytest.mark.parametrize("version", [11, 12])
def test_second_batch_is_not_appended_before_a_first_one_that_must_be_repeated(world, version, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(verification, "PATIENCE_MS", 0)
        patch.setitem(world.broker.transactions.journal.unread, 0, None)
        assert produce(world, version, batch(0)) == [ErrorCode.NOT_ENOUGH_REPLICAS]
    assert produce(world, version, batch(1)) == [ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER]
    assert produce(world, version, batch(0)) == produce(world, version, batch(1)) == [0]


@pytest.mark.parametrize(("version", "error"), [(11, 0), (12, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)])
def test_unknown_producer_must_begin_with_sequence_zero_in_transaction_version_two(world, version, error):
    assert produce(world, version, batch(7)) == [error]


def test_producer_does_not_wait_for_a_question_that_an_exception_has_ended(world, monkeypatch, contained):
    body = ProduceRequest("payments", -1, 1000, [TopicProduceData("orders", partition_data=[batch(0)])])
    with monkeypatch.context() as patch:
        patch.setattr(verification, "coordinator_of", lambda *_: 1 // 0)
        world.ask(body, 12)
    assert type(contained.pop()) is ZeroDivisionError
    assert produce(world, 12, batch(0)) == [0]


def test_request_with_two_epochs_opens_no_transaction_that_never_ends(world):
    assert produce(world, 12, batch(0), batch(0, 1, epoch=9)) == [ErrorCode.INVALID_PRODUCER_ID_MAPPING] * 2
    assert produce(world, 12, batch(0, epoch=9), batch(0)) == [ErrorCode.INVALID_PRODUCER_ID_MAPPING] * 2


@pytest.mark.parametrize(("sequences", "error"), [((0, 1), 0), ((7, 0), ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)])
def test_first_of_two_batches_for_a_partition_must_have_sequence_zero(world, sequences, error):
    assert produce(world, 12, *map(batch, sequences)) == [error] * 2


def test_second_batch_for_a_partition_does_not_pass_a_damaged_first_one(world):
    damaged = batch(0)
    damaged.records = bytearray(damaged.records)
    damaged.records[-1] ^= 1
    assert produce(world, 12, damaged, batch(1)) == [ErrorCode.CORRUPT_MESSAGE, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER]


def doubled(data):
    return PartitionProduceData(data.index, bytes(data.records) * 2)


def test_two_batches_in_one_entry_begin_no_transaction(world):
    assert world.ask(EndTxnRequest("payments", 0, 0, committed=True), 5).producer_epoch == 1
    assert produce(world, 12, doubled(batch(0, epoch=1))) == [ErrorCode.INVALID_RECORD]
    assert not world.broker.transactions.transactions["payments"].partitions


def test_producer_of_a_malformed_entry_is_not_verified(world):
    assert produce(world, 12, doubled(batch(0, epoch=9)), batch(0, 1)) == [ErrorCode.INVALID_RECORD, 0]


def test_producer_of_a_zstd_batch_in_an_old_version_is_not_verified(world):
    plain = batch(0, epoch=9).records
    zstd = PartitionProduceData(0, packed(plain, parse(plain), Codec.zstd)[0])
    assert produce(world, 6, zstd, batch(0, 1)) == [ErrorCode.UNSUPPORTED_COMPRESSION_TYPE, 0]
