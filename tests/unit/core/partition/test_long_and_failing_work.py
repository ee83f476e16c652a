"""Wrong headers are corrected, long work on logs runs in slices, and a failure stays in its partition."""

from collections import Counter
from unittest.mock import Mock

import pytest

from support.broker.small_broker import START, SmallBroker, batch
from support.sizes import sweep
from support.storage.logs import compressed, sealed
from tautolog.core.log.compaction import cleaner as compaction
from tautolog.core.runtime.limits import NodeLimits
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.messages.write_txn_markers import (
    WritableTxnMarker,
    WritableTxnMarkerTopic,
    WriteTxnMarkersRequest,
)

NOW = START.wall_ms
COMPACTED = {"cleanup_policy": ("compact",), "segment_ms": 10, "min_cleanable_dirty_ratio": 0.0}


@pytest.mark.parametrize("wrong", [-1, NOW, NOW + 9999, 2**63 - 1])
@pytest.mark.parametrize("count", [2, 100])
@pytest.mark.parametrize("pack", [lambda data: data, compressed], ids=["plain", "zstd"])
def test_max_timestamp_is_corrected(wrong, count, pack):
    broker = SmallBroker()
    broker.controller.add("orders")
    data = batch(stamps=[NOW + number for number in range(count)])
    data[35:43] = wrong.to_bytes(8, "big", signed=True)
    assert broker.produce("orders", pack(sealed(data))).error_code == 0
    assert broker.replicas.get("orders", 0).log.reader.batch_at(0).max_timestamp == NOW + count - 1


@pytest.mark.slow
def test_long_request_is_not_overtaken_and_has_a_limit():
    broker = SmallBroker()
    broker.controller.add("names", **COMPACTED)
    for data in (compressed(batch(20_000, key=b"k")), compressed(batch(key=b"k", size=33 << 20)), batch(key=b"k")):
        assert broker.produce("names", data) is None
    broker.wait(100)
    answers = [answer.responses[0].partition_responses[0] for _, answer in broker.answers()]
    expected = [(0, 0), (ErrorCode.MESSAGE_TOO_LARGE, -1), (0, 20_000)]
    assert [(answer.error_code, answer.base_offset) for answer in answers] == expected


def dirty(partitions, count):
    broker = SmallBroker(settings={"log.cleaner.backoff.ms": "1000"})
    broker.controller.add("names", partitions, **COMPACTED)
    for index in range(partitions):
        for data in (compressed(batch(count, key=b"k")), batch(key=b"last", stamps=[NOW + 100])):
            assert broker.produce("names", data, index=index).error_code == 0
    return broker


def records_left(broker):
    return [len(list(partition.log.reader.records(0))) for partition in broker.replicas.of_topic("names")]


@pytest.mark.slow
def test_compaction_has_one_budget_for_all_partitions(monkeypatch):
    broker, steps, keeps = dirty(4, 5000), Counter(), compaction.Cleaner._keeps

    def counting(*arguments, **options):
        steps[broker.now] += 1
        return keeps(*arguments, **options)

    monkeypatch.setattr(compaction.Cleaner, "_keeps", counting)
    broker.wait(1500)
    assert records_left(broker) == [2] * 4
    assert max(steps.values()) < 5000


def test_bug_in_the_cleaner_sets_one_partition_aside(monkeypatch, contained):
    broker = dirty(2, 10)
    monkeypatch.setattr(broker.replicas.get("names", 0).log.compaction, "cleaning", Mock(side_effect=ZeroDivisionError))
    broker.wait(5000)
    assert type(contained.pop()) is ZeroDivisionError
    assert broker.replicas.failures == {("names", 0): {"compaction"}}
    assert "names-0: compaction is suspended" in broker.reports()[0]
    assert records_left(broker) == [11, 2]
    assert broker.produce("names", batch(key=b"more")).base_offset == 11


@pytest.mark.slow
def test_folders_of_a_wide_topic_are_deleted_in_slices():
    broker = SmallBroker()
    broker.controller.add("wide", 200)
    for index in range(200):
        broker.produce("wide", batch(), index=index)
    broker.controller.drop("wide")
    assert 0 < sum("-delete" in name for name in broker.storage.list("")) <= 50
    broker.wait(100)
    assert broker.storage.list("") == []


def restarted_with_a_long_recovery(monkeypatch):
    broker = SmallBroker()
    topic = broker.controller.add("orders")
    for number in range(200):
        broker.produce("orders", batch(producer_id=number, producer_epoch=0, base_sequence=0))
    monkeypatch.setattr(NodeLimits, "slice_cost", 500)
    broker = SmallBroker(broker.storage, topics=[topic])
    assert broker.replicas.opening
    assert broker.produce("orders", batch()).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
    return broker


def test_one_log_is_recovered_in_slices_and_gets_the_configs_of_their_end(monkeypatch):
    broker = restarted_with_a_long_recovery(monkeypatch)
    broker.controller.change("orders", retention_ms=12_345_678)
    broker.wait(20)
    assert broker.produce("orders", batch(producer_id=199, producer_epoch=0, base_sequence=0)).base_offset == 199
    assert broker.produce("orders", batch()).base_offset == 200
    assert broker.replicas.get("orders", 0).log.config.retention_ms == 12_345_678


def test_topic_is_deleted_during_its_recovery(monkeypatch):
    broker = restarted_with_a_long_recovery(monkeypatch)
    broker.controller.drop("orders")
    broker.wait(120_000)
    assert (broker.replicas.opening, broker.replicas.partitions, broker.storage.list("")) == (False, {}, ["manifest-1"])


def test_stop_during_a_recovery_makes_the_records_durable(monkeypatch):
    broker = restarted_with_a_long_recovery(monkeypatch)
    broker.replicas.close()
    broker.storage.power_cut()
    broker = SmallBroker(broker.storage, topics=[broker.image.topics["orders"]])
    broker.wait(20)
    assert broker.replicas.get("orders", 0).log_end_offset == 200


def test_repeated_marker_is_written_once():
    broker = SmallBroker()
    broker.verification = Mock()
    broker.controller.add("orders")
    marker = WritableTxnMarker(1, 0, True, [WritableTxnMarkerTopic("orders", [0] * 50)] * 2, 0)
    broker.ask("write_txn_markers", WriteTxnMarkersRequest([marker, marker]), 1)
    ((_, answer),) = broker.answers()
    results = [result for one in answer.markers for topic in one.topics for result in topic.partitions]
    assert [result.error_code for result in results] == [0] * 200
    assert broker.replicas.get("orders", 0).log_end_offset == 1


def begin_wide_request(acks, **configs):
    broker = SmallBroker()
    broker.controller.add("wide", 1000, **configs)
    broker.wait(100)
    data = [PartitionProduceData(index, batch()) for index in range(1001)]
    body = ProduceRequest(None, acks, 1000, [TopicProduceData("wide", partition_data=data)])
    assert broker.ask("produce", body, 9, token="wide") is None
    assert broker.produce("wide", batch(), index=999, acks=1) is None
    partitions = broker.replicas.of_topic("wide")
    while not partitions[0].log_end_offset:
        broker.wait(1)
    assert sum(partition.log_end_offset for partition in partitions) < 400
    return broker


@sweep()
@pytest.mark.slow
@pytest.mark.parametrize("acks", [1, -1])
@pytest.mark.parametrize("configs", [{}, {"flush_messages": 1}])
def test_wide_request_is_appended_in_slices_and_not_overtaken(acks, configs):
    broker = begin_wide_request(acks, **configs)
    broker.wait(100)
    answers = {token: answer.responses[0].partition_responses for token, answer in broker.answers()}
    expected = [(index, 0, 0) for index in range(1000)] + [(1000, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, -1)]
    assert [(one.index, one.error_code, one.base_offset) for one in answers["wide"]] == expected
    assert answers["produce"][0].base_offset == 1


@pytest.mark.slow
def test_wide_request_is_not_acknowledged_after_its_leader_has_changed():
    broker = begin_wide_request(-1, flush_messages=1)
    broker.replicas.get("wide", 0).leader_epoch += 2
    broker.wait(100)
    first, second, *_ = dict(broker.answers())["wide"].responses[0].partition_responses
    assert (first.error_code, second.error_code) == (ErrorCode.NOT_LEADER_OR_FOLLOWER, 0)


def test_transactional_batch_is_verified_also_if_its_request_opens_the_log(monkeypatch):
    monkeypatch.setattr(NodeLimits, "slice_cost", 500)
    broker = SmallBroker()
    broker.controller.add("orders", 50)
    assert broker.replicas.get("orders", 49) is None
    data = batch(producer_id=7, producer_epoch=0, base_sequence=0, transactional=True)
    broker.verification = Mock(**{"waits.return_value": False})
    broker.produce("orders", data, index=49, transactional_id="writer")
    assert broker.replicas.get("orders", 49).log_end_offset == 0
    assert broker.verification.ask.call_args.args[0].partitions == [("orders", 49)]
