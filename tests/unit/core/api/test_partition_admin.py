import pytest

from support.broker.small_broker import START, SmallBroker, batch
from support.broker.whole_broker import WholeBroker
from support.clusters.cluster_world import ClusterWorld
from tautolog.core.runtime.ports import StorageError
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.describe_log_dirs import DescribableLogDirTopic, DescribeLogDirsRequest
from tautolog.protocol.messages.describe_producers import DescribeProducersRequest, TopicRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.sim import requests


@pytest.fixture
def broker():
    broker = SmallBroker()
    broker.controller.add("orders", 2)
    for _ in range(5):
        broker.produce("orders", batch())
    return broker


def delete(broker, before, topic="orders", index=0):
    body = requests.delete_records(topic, before, index, timeout_ms=0)
    data = broker.ask("delete_records", body, 2).topics[0].partitions[0]
    return data.error_code, data.low_watermark


class TestDeleteRecords:
    def test_log_start_offset_never_decreases(self, broker):
        assert [delete(broker, offset) for offset in (0, 2, 1, 5)] == [(0, 0), (0, 2), (0, 2), (0, 5)]

    def test_minus_one_deletes_up_to_the_high_watermark(self, broker):
        assert delete(broker, -1) == (0, 5)
        assert delete(broker, -1, index=1) == (0, 0)

    @pytest.mark.parametrize("offset", [6, 99, -2])
    def test_offset_outside_the_log_is_out_of_range(self, broker, offset):
        assert delete(broker, offset) == (ErrorCode.OFFSET_OUT_OF_RANGE, -1)

    def test_cleanup_policy_must_include_delete(self, broker):
        broker.controller.change("orders", cleanup_policy=("compact",))
        assert delete(broker, 1) == (ErrorCode.POLICY_VIOLATION, -1)
        broker.controller.change("orders", cleanup_policy=("compact", "delete"))
        assert delete(broker, 1) == (0, 1)

    def test_unknown_and_internal_partitions_are_refused(self, broker):
        broker.controller.add("__consumer_offsets")
        assert delete(broker, 0, index=2) == delete(broker, 0, "missing") == (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, -1)
        assert delete(broker, 0, "__consumer_offsets") == (ErrorCode.INVALID_TOPIC_EXCEPTION, -1)

    def test_disk_error_gives_storage_error(self, broker, monkeypatch):
        def fails(_offset, **_options):
            raise StorageError("no such luck")

        monkeypatch.setattr(broker.replicas.get("orders", 0).log.retention, "delete_before", fails)
        assert delete(broker, 1) == (ErrorCode.KAFKA_STORAGE_ERROR, -1)


class TestDescribeProducers:
    def describe(self, broker, topic, *indexes):
        answer = broker.ask("describe_producers", DescribeProducersRequest([TopicRequest(topic, list(indexes))]), 0)
        return answer.topics[0].partitions

    def test_active_producers_are_listed(self, broker):
        broker.produce("orders", batch(producer_id=8, producer_epoch=3, base_sequence=0))
        broker.produce("orders", batch(2, producer_id=8, producer_epoch=3, base_sequence=1))
        described, empty = self.describe(broker, "orders", 0, 1)
        (state,) = described.active_producers
        assert (state.producer_id, state.producer_epoch, state.last_sequence) == (8, 3, 2)
        assert (state.last_timestamp, state.coordinator_epoch, state.current_txn_start_offset) == (
            START.wall_ms,
            -1,
            -1,
        )
        assert (empty.error_code, empty.active_producers) == (0, [])

    def test_broker_without_the_replica_sends_the_client_to_the_leader(self):
        world = ClusterWorld(0, 2).start()
        world.create("orders", 1, 1)
        request = DescribeProducersRequest([TopicRequest("orders", [0, 1])])
        leader = world.leader("orders", 0)
        errors = {
            node_id == leader: [part.error_code for part in world.ask(node_id, request, 0).topics[0].partitions]
            for node_id in world.processes
        }
        unknown = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert errors == {True: [ErrorCode.NONE, unknown], False: [ErrorCode.NOT_LEADER_OR_FOLLOWER, unknown]}

    def test_unknown_and_invalid_topics_have_different_codes(self, broker):
        (unknown,) = self.describe(broker, "orders", 2)
        assert (unknown.error_code, unknown.error_message) == (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, None)
        (missing,) = self.describe(broker, "missing", 0)
        assert missing.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert missing.error_message
        (impossible,) = self.describe(broker, "b@d", 0)
        assert impossible.error_code == ErrorCode.INVALID_TOPIC_EXCEPTION
        assert "b@d" in impossible.error_message


@pytest.mark.usefixtures("producer_ids_from_zero")
class TestInitProducerId:
    @pytest.fixture
    def broker(self):
        return WholeBroker()

    def ask(self, broker, transactional_id=None, producer_id=-1, epoch=-1, timeout=60_000, version=5):
        body = InitProducerIdRequest(transactional_id, timeout, producer_id, epoch)
        answer = broker.ask(body, version)
        return answer.error_code, answer.producer_id, answer.producer_epoch

    def test_each_request_gets_a_new_producer_id(self, broker):
        assert [self.ask(broker, version=version) for version in range(6)] == [(0, number, 0) for number in range(6)]

    def test_id_and_epoch_of_the_request_are_ignored(self, broker):
        assert self.ask(broker, producer_id=4000, epoch=3) == (0, 0, 0)
        assert self.ask(broker, producer_id=4000, epoch=32767) == (0, 1, 0)

    def test_id_without_epoch_is_an_invalid_request(self, broker):
        assert self.ask(broker, producer_id=5) == self.ask(broker, epoch=5) == (ErrorCode.INVALID_REQUEST, -1, -1)

    def test_transactional_id_and_its_timeout_are_checked(self, broker):
        assert self.ask(broker, "") == (ErrorCode.INVALID_REQUEST, -1, -1)
        for timeout in (0, -1, 900_001):
            assert self.ask(broker, "mine", timeout=timeout) == (ErrorCode.INVALID_TRANSACTION_TIMEOUT, -1, -1)
        assert self.ask(broker, timeout=0)[0] == 0

    def test_disk_error_allocates_no_producer_id(self, broker):
        broker.disk.failing = True
        assert self.ask(broker) == (ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, -1, -1)


class TestDescribeLogDirs:
    def describe(self, broker, topics):
        answer = broker.ask("describe_log_dirs", DescribeLogDirsRequest(topics), 4)
        (directory,) = answer.results
        assert (answer.error_code, directory.error_code) == (0, 0)
        return directory

    def test_null_describes_all_partitions_with_their_log_size(self, broker):
        directory = self.describe(broker, None)
        assert (directory.log_dir, directory.total_bytes) == ("/tmp/kafka-logs", -1)
        (topic,) = directory.topics
        assert topic.name == "orders"
        described = [(p.partition_index, p.partition_size, p.offset_lag, p.is_future_key) for p in topic.partitions]
        assert described == [(0, 5 * len(batch()), 0, False), (1, 0, 0, False)]

    def test_unknown_partitions_are_left_out(self, broker):
        named = [DescribableLogDirTopic("orders", [1, 9, 1]), DescribableLogDirTopic("missing", [0])]
        (topic,) = self.describe(broker, named).topics
        assert [p.partition_index for p in topic.partitions] == [1]
        assert self.describe(broker, []).topics == []

    def test_directory_has_its_configured_name(self):
        broker = SmallBroker(settings={"log.dirs": "/somewhere"})
        assert self.describe(broker, None).log_dir == "/somewhere"
