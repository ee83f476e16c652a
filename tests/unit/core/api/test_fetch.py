import pytest

from support.broker.small_broker import SmallBroker, batch, found
from tautolog.core.runtime.ports import StorageError
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.records.batch import parse

SIZE = len(batch())


@pytest.fixture
def broker():
    broker = SmallBroker()
    broker.controller.add("orders", 3)
    for index, count in ((0, 3), (1, 1)):
        for _ in range(count):
            assert broker.produce("orders", batch(), index=index).error_code == 0
    return broker


def offsets(data):
    position, first = 0, []
    while position < len(data.records):
        header = parse(data.records, position)
        first.append(header.base_offset)
        position += header.size
    return first


def only(answer):
    return answer.responses[0].partitions[0]


def test_fetch_returns_high_watermark_and_log_start_offset(broker):
    answer = broker.fetch([("orders", 0, 1), ("orders", 2, 0)])
    assert found(answer) == {("orders", 0): (0, 3, 2 * SIZE), ("orders", 2): (0, 0, 0)}
    data = only(answer)
    assert (data.last_stable_offset, data.log_start_offset, data.preferred_read_replica) == (3, 0, -1)
    assert offsets(data) == [1, 2]


def test_aborted_transactions_are_listed_only_for_read_committed(broker):
    assert only(broker.fetch([("orders", 0, 0)])).aborted_transactions is None
    assert only(broker.fetch([("orders", 0, 0)], isolation_level=1)).aborted_transactions == []


@pytest.mark.parametrize(
    ("limits", "sizes"),
    [
        ({}, [3, 1]),
        ({"max_bytes": 10}, [1, 0]),
        ({"max_bytes": 0}, [1, 0]),
        ({"max_bytes": -1}, [1, 0]),
        ({"max_bytes": 2 * SIZE}, [2, 0]),
        ({"max_bytes": 2 * SIZE - 1}, [1, 0]),
        ({"max_bytes": 4 * SIZE}, [3, 1]),
        ({"max_bytes": 4 * SIZE - 1}, [3, 0]),
    ],
)
def test_fetch_returns_whole_batches_up_to_max_bytes_and_at_least_one(broker, limits, sizes):
    answer = broker.fetch([("orders", 0, 0), ("orders", 1, 0)], **limits)
    assert [size // SIZE for _, _, size in found(answer).values()] == sizes


def test_first_partition_with_records_may_exceed_partition_max_bytes(broker):
    small = {"partition_max_bytes": 5}
    answer = broker.fetch([("orders", 2, 0, small), ("orders", 0, 0, small), ("orders", 1, 0, small)])
    assert [size // SIZE for _, _, size in found(answer).values()] == [0, 1, 0]


def test_broker_config_limits_the_size_of_a_fetch():
    broker = SmallBroker(settings={"fetch.max.bytes": "1024"})
    broker.controller.add("orders")
    for _ in range(3):
        broker.produce("orders", batch(size=500))
    assert len(offsets(only(broker.fetch([("orders", 0, 0)])))) == 1


@pytest.mark.parametrize("offset", [-1, 4, 99])
def test_offset_outside_the_log_fails_without_waiting(broker, offset):
    answer = broker.fetch([("orders", 2, 0), ("orders", 0, offset)], max_wait_ms=500)
    data = answer.responses[0].partitions[1]
    assert data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE
    assert (data.high_watermark, data.log_start_offset, data.aborted_transactions) == (-1, -1, None)


def test_offset_below_log_start_is_out_of_range(broker):
    broker.replicas.get("orders", 0).delete_records(2)
    assert only(broker.fetch([("orders", 0, 1)])).error_code == ErrorCode.OFFSET_OUT_OF_RANGE
    assert offsets(only(broker.fetch([("orders", 0, 2)]))) == [2]


def test_fetch_at_the_end_waits_for_the_next_batch(broker):
    assert broker.fetch([("orders", 0, 3)], max_wait_ms=500, token="a") is None
    broker.wait(100)
    assert broker.answers() == []
    broker.produce("orders", batch())
    ((token, answer),) = broker.answers()
    assert token == "a"
    assert offsets(only(answer)) == [3]
    broker.wait(1000)
    assert broker.answers() == []


def test_fetch_returns_empty_after_max_wait(broker):
    assert broker.fetch([("orders", 0, 3)], max_wait_ms=500, token="a") is None
    broker.wait(499)
    assert broker.answers() == []
    broker.wait(1)
    ((_, answer),) = broker.answers()
    assert found(answer) == {("orders", 0): (0, 3, 0)}


def test_min_bytes_counts_all_partitions_of_a_fetch(broker):
    wanted = [("orders", 0, 3), ("orders", 1, 0), ("orders", 2, 0)]
    assert broker.fetch(wanted, min_bytes=3 * SIZE, max_wait_ms=500, token="a") is None
    broker.produce("orders", batch(), index=2)
    assert broker.answers() == []
    broker.produce("orders", batch())
    ((_, answer),) = broker.answers()
    assert [size // SIZE for _, _, size in found(answer).values()] == [1, 1, 1]


def test_more_bytes_than_partition_max_bytes_end_the_wait(broker):
    limited = ("orders", 0, 3, {"partition_max_bytes": SIZE})
    assert broker.fetch([limited, ("orders", 2, 0)], min_bytes=3 * SIZE, max_wait_ms=500) is None
    broker.produce("orders", batch())
    assert broker.answers() == []
    broker.produce("orders", batch())
    assert len(broker.answers()) == 1


@pytest.mark.parametrize("limit", [1, SIZE, 2 * SIZE + 1])
def test_backlog_does_not_wait_for_min_bytes(broker, limit):
    answer = broker.fetch([("orders", 0, 0, {"partition_max_bytes": limit})], min_bytes=3 * SIZE, max_wait_ms=500)
    assert offsets(only(answer)) == list(range(max(1, limit // SIZE)))


def test_end_of_a_segment_ends_the_wait_for_min_bytes(broker):
    greedy = {"min_bytes": 10 * SIZE, "max_wait_ms": 500}
    assert broker.fetch([("orders", 1, 0)], **greedy) is None
    broker.replicas.get("orders", 1).log.local.roll(broker.now)
    broker.produce("orders", batch(), index=1)
    assert [offsets(only(answer)) for _, answer in broker.answers()] == [[0]]
    assert offsets(only(broker.fetch([("orders", 1, 0)], **greedy))) == [0]
    assert broker.fetch([("orders", 1, 1)], **greedy) is None


def test_fetch_does_not_wait_if_min_bytes_are_available(broker):
    assert broker.fetch([("orders", 0, 0)], min_bytes=3 * SIZE, max_wait_ms=500) is not None
    assert broker.fetch([("orders", 0, 3)], min_bytes=0, max_wait_ms=500) is not None
    assert broker.fetch([("orders", 0, 3)], max_wait_ms=0) is not None
    assert broker.fetch([("orders", 0, 3)], max_wait_ms=-1) is not None
    assert broker.fetch([], max_wait_ms=500) is not None
    assert broker.fetch([("orders", 0, 0)], min_bytes=4 * SIZE, max_wait_ms=500) is None


def test_fetch_of_only_unknown_partitions_does_not_wait(broker):
    answer = broker.fetch([("missing", 0, 0), ("orders", 7, 0)], max_wait_ms=500)
    assert [error for error, _, _ in found(answer).values()] == [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION] * 2
    assert only(answer).aborted_transactions == []
    assert broker.fetch([("missing", 0, 0), ("orders", 0, 3)], max_wait_ms=500) is None
    broker.wait(500)
    ((_, answer),) = broker.answers()
    assert list(found(answer)) == [("orders", 0), ("missing", 0)]


def test_deleting_the_topic_ends_a_waiting_fetch(broker):
    assert broker.fetch([("orders", 0, 3)], max_wait_ms=500, token="a") is None
    broker.controller.drop("orders")
    ((_, answer),) = broker.answers()
    assert only(answer).error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


def test_waiting_fetch_of_a_closed_connection_is_dropped(broker):
    assert broker.fetch([("orders", 0, 3)], max_wait_ms=500, token="a", connection=1) is None
    assert broker.fetch([("orders", 0, 3)], max_wait_ms=500, token="b", connection=2) is None
    broker.fetches.waiting.forget(1)
    broker.produce("orders", batch())
    broker.wait(1000)
    assert [token for token, _ in broker.answers()] == ["b"]


def test_waiting_fetches_share_the_records_of_one_append(broker):
    for token in range(5):
        assert broker.fetch([("orders", 0, 3)], max_wait_ms=500, token=token) is None
    broker.produce("orders", batch(size=5000))
    first, *others = [only(answer) for _, answer in broker.answers()]
    assert offsets(first) == [3]
    assert [data.records is first.records for data in others] == [True] * 4


def test_waiting_fetch_keeps_no_records_in_memory(broker):
    assert broker.fetch([("orders", 0, 0)], min_bytes=1000, max_wait_ms=500) is None
    (waiting,) = broker.replicas.get("orders", 0).waiting
    assert waiting.fetch.found == []


def test_fetch_does_not_wait_if_min_bytes_exceeds_max_bytes(broker):
    assert broker.fetch([("orders", 0, 0)], min_bytes=10**6, max_bytes=2 * SIZE, max_wait_ms=500) is not None


def test_answered_fetches_leave_no_waiting_entries(broker):
    for token in range(20):
        assert broker.fetch([("orders", 0, 3), ("orders", 1, 1)], max_wait_ms=500, token=token) is None
    broker.produce("orders", batch())
    assert [token for token, _ in broker.answers()] == list(range(20))
    assert not any(partition.waiting for partition in broker.replicas.partitions.values())
    assert not broker.fetches.waiting


def test_wrong_leader_epoch_is_refused():
    broker = SmallBroker()
    topic_id = broker.controller.add("orders", leader_epoch=3).topic_id
    for epoch, error in ((-1, 0), (3, 0), (2, ErrorCode.FENCED_LEADER_EPOCH), (4, ErrorCode.UNKNOWN_LEADER_EPOCH)):
        answer = broker.fetch([("orders", 0, 0, {"current_leader_epoch": epoch})])
        assert only(answer).error_code == error
    answer = broker.fetch([(topic_id, 0, 0, {"current_leader_epoch": 2})], version=16)
    assert (only(answer).current_leader.leader_id, only(answer).current_leader.leader_epoch) == (7, 3)
    (endpoint,) = answer.node_endpoints
    assert (endpoint.node_id, endpoint.host, endpoint.port) == (7, "broker.example", 9092)


def test_fetch_from_an_unknown_replica_is_refused(broker):
    topic_id = broker.controller.topics["orders"].topic_id
    known = {"current_leader_epoch": 0}
    assert only(broker.fetch([("orders", 0, 0)], replica_id=5)).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert only(broker.fetch([("orders", 0, 0)], replica_id=7)).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert only(broker.fetch([("orders", 0, 0, known)], replica_id=5)).error_code == ErrorCode.UNKNOWN_LEADER_EPOCH
    answer = broker.fetch([(topic_id, 0, 0)], replica_id=5, version=16)
    assert (only(answer).error_code, only(answer).current_leader.leader_id) == (ErrorCode.NOT_LEADER_OR_FOLLOWER, 7)
    assert len(answer.node_endpoints) == 1
    assert broker.fetch([(topic_id, 0, 0)], replica_id=5, version=14).node_endpoints == []
    assert only(broker.fetch([("orders", 0, 0)], replica_id=-2)).error_code == 0


def test_fetch_returns_the_diverging_epoch_and_its_end_offset(broker):
    def ask(epoch, offset):
        return broker.fetch([("orders", 0, offset, {"last_fetched_epoch": epoch})], max_wait_ms=500)

    assert offsets(only(ask(0, 2))) == [2]
    diverged = only(ask(0, 4))
    assert (diverged.diverging_epoch.epoch, diverged.diverging_epoch.end_offset) == (0, 3)
    assert (diverged.error_code, len(diverged.records), diverged.high_watermark) == (0, 0, 3)
    assert only(ask(1, 3)).error_code == ErrorCode.OFFSET_OUT_OF_RANGE
    assert ask(0, 3) is None
    assert broker.fetch([("orders", 2, 0, {"last_fetched_epoch": 0})], max_wait_ms=500) is None


def test_unknown_last_epoch_diverges_at_the_end_of_the_previous_epoch(broker):
    partition = broker.replicas.get("orders", 0)
    partition.leader_epoch = 5
    broker.produce("orders", batch(2))
    data = only(broker.fetch([("orders", 0, 3, {"last_fetched_epoch": 2})]))
    assert (data.diverging_epoch.epoch, data.diverging_epoch.end_offset) == (0, 3)
    partition.delete_records(2)
    gone = only(broker.fetch([("orders", 0, 1, {"last_fetched_epoch": 2})]))
    assert gone.error_code == ErrorCode.OFFSET_OUT_OF_RANGE


def test_version_13_uses_topic_ids(broker):
    topic_id = broker.controller.topics["orders"].topic_id
    unknown = (123).to_bytes(16, "big")
    answer = broker.fetch([(topic_id, 0, 2), (topic_id, 9, 0), (unknown, 0, 0)], version=13)
    assert {key: error for key, (error, _, _) in found(answer).items()} == {
        ("orders", 0): 0,
        ("orders", 9): ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        (unknown, 0): ErrorCode.UNKNOWN_TOPIC_ID,
    }
    assert [topic.topic_id for topic in answer.responses] == [topic_id, unknown]


def test_duplicate_partition_is_answered_once(broker):
    assert offsets(only(broker.fetch([("orders", 0, 0), ("orders", 0, 2)]))) == [2]


def test_read_error_gives_a_code_that_the_client_version_knows(broker, monkeypatch):
    def fails(*_, **__):
        raise StorageError("no such luck")

    monkeypatch.setattr(broker.replicas.get("orders", 0).log.reader, "read", fails)
    answer = broker.fetch([("orders", 0, 0), ("orders", 1, 0)])
    assert [error for error, _, _ in found(answer).values()] == [ErrorCode.KAFKA_STORAGE_ERROR, 0]
    assert "orders-0" in broker.reports()[0]
    assert only(broker.fetch([("orders", 0, 0)], version=5)).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
