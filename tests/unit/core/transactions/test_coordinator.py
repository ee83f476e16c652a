"""The transaction coordinator of one broker: epochs, restarts, expiry and damaged records."""

import attrs
import pytest

from support.broker.stepper import WALL_MS
from support.broker.transactional import NAME, broker, end, init, produce, put, stable_offset
from tautolog.core.coordinator.journal import refuse
from tautolog.core.metadata.names import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from tautolog.core.runtime.limits import SHIPPED
from tautolog.core.transactions.records import read_key, read_transaction, transaction_key, transaction_value
from tautolog.core.transactions.transaction import State, Transaction
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.add_partitions_to_txn import (
    AddPartitionsToTxnPartitionResult,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopicResult,
)
from tautolog.protocol.messages.create_partitions import CreatePartitionsRequest, CreatePartitionsTopic
from tautolog.protocol.messages.offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
)
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.messages.txn_offset_commit import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import build
from tautolog.sim import requests

pytestmark = pytest.mark.usefixtures("producer_ids_from_zero")

LAST_EPOCH = SHIPPED.highest_producer_epoch

STATE = Transaction(
    NAME,
    7,
    3,
    60_000,
    WALL_MS,
    State.ONGOING,
    (("orders", 0), ("orders", 2), ("stock", 1)),
    WALL_MS,
    new_epochs=True,
    last_epoch=2,
    previous_producer_id=6,
    next_producer_id=8,
)


@pytest.fixture
def world():
    return broker()


def test_state_survives_encoding():
    assert read_transaction(NAME, transaction_value(STATE)) == STATE
    plain = Transaction(NAME, 1, 0, 5000, WALL_MS)
    assert read_transaction(NAME, transaction_value(plain)) == plain
    assert read_key(transaction_key("größe")) == "größe"


@pytest.mark.parametrize(
    "raw", [b"", b"\0\2", transaction_value(STATE)[:-1], b"\0\1" + bytes(60)[:14] + b"\x09" + bytes(20)]
)
def test_damaged_state_is_refused(raw):
    with pytest.raises(RecordsError):
        read_transaction(NAME, raw)


@pytest.mark.parametrize("raw", [b"", b"\0\1\0\1a", b"\0\0\0\2a", b"\0\0\0\1\xff"])
def test_damaged_key_is_refused(raw):
    with pytest.raises(RecordsError):
        read_key(raw)


def test_open_transaction_survives_a_restart(world):
    assert init(world) == (0, 0, 0)
    assert produce(world, 0, 0) == 0
    world.restart()
    assert stable_offset(world) == 0
    assert produce(world, 0, 0, 1) == 0
    assert end(world, 0, 0) == (0, 0, 1)
    assert stable_offset(world) == 3


def test_decided_transaction_ends_after_a_restart(world):
    init(world)
    produce(world, 0, 0)
    decided = world.broker.transactions.transactions[NAME].raised(LAST_EPOCH)
    put(world, attrs.evolve(decided, state=State.PREPARE_ABORT))
    assert stable_offset(world) == 2
    assert world.broker.transactions.transactions[NAME].state is State.COMPLETE_ABORT


def test_used_up_epochs_give_a_new_producer_id(world):
    init(world)
    put(world, Transaction(NAME, 0, LAST_EPOCH - 1, 60_000, WALL_MS))
    error, producer_id, epoch = init(world)
    assert (error, producer_id, epoch) == (0, 0, LAST_EPOCH)
    assert produce(world, 0, LAST_EPOCH) == 0
    error, new_id, epoch = end(world, 0, LAST_EPOCH)
    assert (error, new_id != 0, epoch) == (0, True, 0)
    assert end(world, 0, LAST_EPOCH) == (0, new_id, 0), "a repeated request gets the same answer"
    assert produce(world, new_id, 0) == 0
    assert end(world, new_id, 0) == (0, new_id, 1)


def test_aborted_transaction_with_the_last_epoch_fences_its_producer(world):
    init(world)
    put(world, Transaction(NAME, 0, LAST_EPOCH, 60_000, WALL_MS))
    assert produce(world, 0, LAST_EPOCH) == 0
    assert init(world)[0] == ErrorCode.CONCURRENT_TRANSACTIONS
    assert end(world, 0, LAST_EPOCH)[0] == ErrorCode.PRODUCER_FENCED
    error, new_id, epoch = init(world)
    assert (error, new_id != 0, epoch) == (0, True, 0)


def test_producer_continues_with_its_id_after_an_error(world):
    init(world)
    assert init(world, known_as=(0, 0)) == (0, 0, 1)
    assert init(world, known_as=(0, 0)) == (0, 0, 1), "the answer was lost"
    assert init(world, known_as=(0, 1)) == (0, 0, 2)
    assert init(world, known_as=(0, 0))[0] == ErrorCode.PRODUCER_FENCED
    assert init(world, known_as=(5, 2))[0] == ErrorCode.PRODUCER_FENCED


def test_transaction_is_aborted_after_its_timeout(world):
    init(world, timeout_ms=500)
    produce(world, 0, 0)
    world.monotonic_ms += 499
    world.broker.wake(world.now())
    world.settle()
    assert stable_offset(world) == 2
    assert any("timeout of 500 ms" in text for text in world.reports)
    assert end(world, 0, 0)[0] == ErrorCode.PRODUCER_FENCED


def test_transaction_times_out_if_the_clock_of_the_last_coordinator_was_ahead(world):
    init(world, timeout_ms=500)
    produce(world, 0, 0)
    put(world, attrs.evolve(world.broker.transactions.transactions[NAME], started_ms=WALL_MS + 86_400_000))
    assert stable_offset(world) == 0
    world.monotonic_ms += 500
    world.broker.wake(world.now())
    world.settle()
    assert stable_offset(world) == 2


def test_unused_transactional_ids_expire(world):
    world.restart(transactional_id_expiration_ms=1000, transaction_remove_expired_transaction_cleanup_interval_ms=100)
    init(world)
    world.monotonic_ms += 2000
    world.broker.wake(world.now())
    world.settle()
    assert world.broker.transactions.transactions == {}
    world.restart()
    assert world.broker.transactions.transactions == {}
    assert init(world)[2] == 0


def test_full_disk_refuses_the_end_and_keeps_the_transaction(world):
    init(world)
    produce(world, 0, 0)
    world.disk.full = True
    assert end(world, 0, 0)[0] == ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert stable_offset(world) == 0
    world.disk.full = False
    assert end(world, 0, 0) == (0, 0, 1)
    assert stable_offset(world) == 2


def test_uncommitted_change_is_refused_in_each_part_of_the_answer():
    result = AddPartitionsToTxnPartitionResult(0)
    answer = AddPartitionsToTxnResponse(
        results_by_topic_v3_and_below=[AddPartitionsToTxnTopicResult("orders", [result])]
    )
    refuse(answer, ErrorCode.NOT_COORDINATOR)
    assert (answer.error_code, result.partition_error_code) == (ErrorCode.NOT_COORDINATOR, ErrorCode.NOT_COORDINATOR)


def test_producer_that_was_replaced_gets_no_new_epoch(world):
    assert init(world) == (0, 0, 0)
    assert init(world) == (0, 0, 1)
    assert init(world, known_as=(0, 0))[0] == ErrorCode.PRODUCER_FENCED
    put(world, Transaction(NAME, 0, LAST_EPOCH, 60_000, WALL_MS))
    error, new_id, _ = init(world)
    assert (error, new_id != 0) == (0, True)
    assert init(world, known_as=(0, LAST_EPOCH))[0] == ErrorCode.PRODUCER_FENCED


def test_late_abort_does_not_touch_the_next_transaction(world):
    init(world)
    produce(world, 0, 0)
    world.disk.full = True
    for _ in range(3):
        assert init(world)[0] == ErrorCode.CONCURRENT_TRANSACTIONS
    world.disk.full = False
    assert init(world)[0] == ErrorCode.CONCURRENT_TRANSACTIONS
    assert init(world) == (0, 0, 2)
    assert produce(world, 0, 2) == 0
    world.monotonic_ms += 5000
    world.broker.wake(world.now())
    world.settle()
    assert end(world, 0, 2) == (0, 0, 3)


def test_epoch_after_the_last_one_only_ends_a_transaction(world):
    init(world)
    put(world, Transaction(NAME, 0, LAST_EPOCH + 1, 60_000, WALL_MS))
    assert produce(world, 0, LAST_EPOCH + 1) == ErrorCode.INVALID_PRODUCER_EPOCH
    assert end(world, 0, LAST_EPOCH + 1, commit=False)[0] == ErrorCode.PRODUCER_FENCED


def test_request_with_two_producers_is_refused(world):
    world.controller.create_topic("stock", 1, {})
    init(world)
    parts = []
    for producer_id, topic in ((0, "orders"), (5, "stock")):
        records = build([(None, b"v")], producer_id=producer_id, producer_epoch=0, base_sequence=0, transactional=True)
        parts.append(TopicProduceData(topic, partition_data=[PartitionProduceData(0, records)]))
    answer = world.ask(ProduceRequest(NAME, -1, 1000, parts), 12)
    codes = [topic.partition_responses[0].error_code for topic in answer.responses]
    assert codes == [ErrorCode.INVALID_PRODUCER_ID_MAPPING] * 2


def test_topic_of_transactions_keeps_its_partitions(world):
    body = CreatePartitionsRequest([CreatePartitionsTopic(TRANSACTIONS_TOPIC, 9)], 1000)
    assert world.ask(body, 3).results[0].error_code == ErrorCode.INVALID_REQUEST


def committed_offset(world):
    topics = [OffsetFetchRequestTopics("orders", partition_indexes=[0])]
    answer = world.ask(OffsetFetchRequest(groups=[OffsetFetchRequestGroup("g", topics=topics)]), 9)
    return answer.groups[0].topics[0].partitions[0].committed_offset


def commit_in_transaction(world, offset):
    world.controller.ensure(OFFSETS_TOPIC)
    init(world)
    topics = [TxnOffsetCommitRequestTopic("orders", partitions=[TxnOffsetCommitRequestPartition(0, offset)])]
    assert world.ask(TxnOffsetCommitRequest(NAME, "g", 0, 0, topics=topics), 5).topics[0].partitions[0].error_code == 0


def commit_plainly(world, offset, retention_ms=-1):
    world.controller.ensure(OFFSETS_TOPIC)
    body = requests.commit_offset("g", "orders", offset, retention_time_ms=retention_ms)
    assert world.ask(body, 4).topics[0].partitions[0].error_code == 0


@pytest.mark.parametrize("restarts", [False, True])
def test_last_commit_in_the_log_is_valid_whatever_the_order_of_the_markers(world, restarts):
    commit_in_transaction(world, 100)
    commit_plainly(world, 200)
    if restarts:
        world.restart()
    end(world, 0, 0)
    assert committed_offset(world) == 200
    world.restart()
    assert committed_offset(world) == 200


def test_offset_does_not_expire_while_a_transaction_replaces_it(world):
    commit_plainly(world, 50, retention_ms=0)
    commit_in_transaction(world, 100)
    world.broker.groups.offsets.expire(world.broker.groups.groups["g"])
    end(world, 0, 0)
    assert committed_offset(world) == 100


def test_deleted_group_has_the_same_offsets_before_and_after_a_restart(world):
    commit_plainly(world, 50)
    commit_in_transaction(world, 100)
    assert world.broker.groups.delete("g") == 0
    end(world, 0, 0)
    before = committed_offset(world)
    world.restart()
    assert before == committed_offset(world) == -1


def test_last_stable_offset_is_not_below_the_start_of_the_log(world):
    init(world)
    for sequence in range(3):
        produce(world, 0, 0, sequence)
    world.ask(requests.delete_records("orders", 3), 2)
    body = requests.list_offsets("orders", -1, replica_id=0, isolation_level=1)
    assert world.ask(body, 7).topics[0].partitions[0].offset == 3
