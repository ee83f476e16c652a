"""A transaction whose coordinator and partition are on different brokers, so that its markers take some time."""

import pytest

from support.broker.stepper import WALL_MS
from support.broker.transactional import NAME
from support.clusters.cluster_world import ClusterWorld
from tautolog.core.api import write_txn_markers
from tautolog.core.metadata.names import TRANSACTIONS_TOPIC
from tautolog.core.runtime.node import Peer
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from tautolog.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest, TopicPartitions
from tautolog.protocol.messages.end_txn import EndTxnRequest
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.records.record import build
from tautolog.sim import requests

pytestmark = pytest.mark.slow


class Producer:
    """It has transaction version 2, and writes one partition."""

    def __init__(self):
        self.world = world = ClusterWorld(1, transaction_state_log_num_partitions=1).start()
        world.create("orders", 3)
        world.ask(1, FindCoordinatorRequest(key_type=1, coordinator_keys=[NAME]), 4)
        world.run(500)
        answer = world.ask(self.coordinator, InitProducerIdRequest(NAME, 60_000), 5)
        self.id, self.epoch = answer.producer_id, answer.producer_epoch
        self.index = next(index for index in range(3) if world.leader("orders", index) != self.coordinator)
        self.leader = world.leader("orders", self.index)

    @property
    def coordinator(self):
        return self.world.leader(TRANSACTIONS_TOPIC, 0)

    @property
    def stable_offset(self):
        return self.world.processes[self.leader].broker.replicas.get("orders", self.index).last_stable_offset

    def produce(self):
        fields = {"producer_id": self.id, "producer_epoch": self.epoch, "base_sequence": 0}
        data = PartitionProduceData(self.index, build([(None, b"v")], timestamp=WALL_MS, transactional=True, **fields))
        body = ProduceRequest(NAME, -1, 5000, [TopicProduceData("orders", partition_data=[data])])
        return self.world.ask(self.leader, body, 12).responses[0].partition_responses[0].error_code

    def end(self, *, commit=True):
        answer = self.world.ask(self.coordinator, EndTxnRequest(NAME, self.id, self.epoch, commit), 5)
        if not answer.error_code:
            self.epoch = answer.producer_epoch
        return answer.error_code

    def move_coordinator(self, node_id):
        body = requests.reassign(TRANSACTIONS_TOPIC, 0, list(dict.fromkeys([node_id, 1, 2, 3])))
        self.world.ask(1, body, 0)
        self.world.ask(1, ElectLeadersRequest(0, [TopicPartitions(TRANSACTIONS_TOPIC, [0])]), 2)
        self.world.run(100)
        assert self.coordinator == node_id


class OldProducer(Producer):
    """It has transaction version 1, so it announces its partitions to the coordinator."""

    def __init__(self):
        super().__init__()
        self.identity = NAME, self.id, self.epoch
        self.world.ask(1, FindCoordinatorRequest(coordinator_keys=["g"]), 4)
        self.world.run(500)

    def ask(self, body, connection=1):
        answers, peer = [], Peer(-10 - connection, "/client")
        self.world.processes[self.coordinator].request(body, 3, answers.append, peer=peer, client_id="")
        assert self.world.run(1000, lambda: answers)
        return answers[0]

    def add(self, connection=1, *, offsets=False):
        if offsets:
            return self.ask(AddOffsetsToTxnRequest(*self.identity, "g"), connection).error_code
        body = AddPartitionsToTxnRequest([], *self.identity, [AddPartitionsToTxnTopic("orders", [self.index])])
        (topic,) = self.ask(body, connection).results_by_topic_v3_and_below
        return topic.results_by_partition[0].partition_error_code

    def end(self, *, commit=True):
        return self.ask(EndTxnRequest(*self.identity, commit)).error_code


@pytest.fixture
def producer():
    return Producer()


def test_abort_right_after_a_commit_succeeds_when_it_is_repeated(producer):
    """KAFKA-18464."""
    assert producer.produce() == producer.end() == 0
    assert producer.end(commit=False) == ErrorCode.CONCURRENT_TRANSACTIONS
    producer.world.run(100)
    assert producer.end(commit=False) == 0
    assert producer.stable_offset == 2


@pytest.mark.parametrize("offsets", [False, True], ids=["partitions", "offsets"])
@pytest.mark.parametrize(("connection", "error"), [(1, 0), (2, ErrorCode.INVALID_TXN_STATE)], ids=["next", "late copy"])
def test_old_producer_aborts_a_transaction_that_markers_have_kept_from_beginning(offsets, connection, error):
    """librdkafka does this. Only the order on one connection shows that it does not mean the committed transaction."""
    producer = OldProducer()
    world, add, end = producer.world, producer.add, producer.end
    assert add() == 0
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(write_txn_markers, "_write", lambda *_: ErrorCode.NOT_LEADER_OR_FOLLOWER)
        assert end(commit=True) == 0
        assert add(connection, offsets=offsets) == end(commit=False) == ErrorCode.CONCURRENT_TRANSACTIONS
    world.run(2000)
    assert end(commit=False) == end(commit=False) == error
    assert add() == end(commit=True) == 0
    world.run(2000)
    assert end(commit=False) == ErrorCode.INVALID_TXN_STATE


@pytest.mark.quick("partitions")
@pytest.mark.parametrize("offsets", [False, True], ids=["partitions", "offsets"])
def test_next_transaction_of_an_old_producer_waits_in_the_coordinator_for_the_markers(offsets):
    """An error would cost librdkafka 20 ms in each transaction. A late copy on another connection begins nothing."""
    producer = OldProducer()
    for _ in range(5):
        assert producer.add(offsets=offsets) == producer.add() == producer.end() == 0
    assert producer.add(2, offsets=offsets) == ErrorCode.CONCURRENT_TRANSACTIONS
    producer.world.run(1000)
    assert producer.stable_offset == 5
    assert producer.end(commit=False) == ErrorCode.INVALID_TXN_STATE


def test_first_batch_waits_in_the_broker_for_the_marker_of_the_transaction_before(producer):
    """KAFKA-18575 and KAFKA-18654: an error would cost the producer its back-off in each transaction."""
    for _ in range(10):
        assert producer.produce() == producer.end() == 0
    producer.world.run(100)
    assert producer.stable_offset == 20


@pytest.mark.quick
def test_transaction_ends_if_its_coordinator_leaves_and_returns_while_a_marker_is_missing(producer, monkeypatch):
    """KAFKA-16352."""
    first = producer.coordinator
    assert producer.produce() == 0
    with monkeypatch.context() as patch:
        patch.setattr(write_txn_markers, "_write", lambda *_: ErrorCode.NOT_LEADER_OR_FOLLOWER)
        assert producer.end() == 0
        producer.move_coordinator(first % 3 + 1)
        producer.move_coordinator(first)
    assert producer.stable_offset == 0
    producer.world.run(2000)
    assert (producer.stable_offset, producer.produce()) == (2, 0)
