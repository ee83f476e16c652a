"""A consumer that is behind finds its next records in memory, and they are always those that a new read would give."""

import pytest

from support.broker.small_broker import SmallBroker, batch, found
from support.storage.logs import TryLog, offsets
from tautolog.core.partition.fetch import read_ahead
from tautolog.core.runtime.limits import NodeLimits
from tautolog.protocol.errors import ErrorCode

SIZE = len(batch(size=1000))
LIMIT = {"partition_max_bytes": 2 * SIZE}


@pytest.fixture
def broker(monkeypatch):
    monkeypatch.setattr(NodeLimits, "least_read_ahead_bytes", SIZE)
    monkeypatch.setattr(read_ahead, "MOST_LOGS", 2)
    broker = SmallBroker()
    broker.controller.add("orders", 3)
    for index in (0, 1, 2) * 8:
        broker.produce("orders", batch(size=1000), index=index)
    return broker


def fetch(broker, offset, index=0):
    answer = broker.fetch([("orders", index, offset, LIMIT)])
    broker.wait(1)
    return answer


def keeping(broker):
    return [index for index in range(3) if broker.replicas.get("orders", index).log.reader.ahead is not None]


def test_next_fetch_needs_no_read(broker):
    fetch(broker, 0)
    broker.produce("orders", batch())
    broker.storage.fail("read")
    assert offsets(fetch(broker, 2).responses[0].partitions[0].records) == [(2, 2), (3, 3)]


def test_nothing_is_read_for_a_consumer_near_the_end(broker):
    fetch(broker, 5)
    assert keeping(broker) == []


def test_few_logs_keep_records_and_not_for_long(broker):
    for index in range(3):
        fetch(broker, 0, index)
    assert keeping(broker) == [0, 1]
    broker.wait(read_ahead.KEPT_MS)
    assert keeping(broker) == []
    fetch(broker, 2, 2)
    assert keeping(broker) == [2]


def test_only_the_fetch_reports_an_error_of_the_disk(broker):
    broker.fetch([("orders", 0, 0, LIMIT)])
    broker.storage.fail("read", times=100)
    broker.wait(1)
    assert not broker.reports()
    assert found(fetch(broker, 2))["orders", 0][0] == ErrorCode.KAFKA_STORAGE_ERROR


def test_deleted_records_are_not_read(broker):
    broker.fetch([("orders", 0, 0, LIMIT)])
    broker.replicas.get("orders", 0).delete_records(4)
    broker.wait(1)
    assert keeping(broker) == []


@pytest.mark.parametrize(
    ("kept_to", "max_bytes", "end_offset", "expected"),
    [(4, 10_000, 6, [2, 3, 4, 5]), (6, 10_000, 3, [2]), (6, 1, 6, [2])],
    ids=["later end", "earlier end", "smaller limit"],
)
def test_read_with_other_limits_gets_its_own_result(kept_to, max_bytes, end_offset, expected):
    tried = TryLog()
    tried.fill(6)
    tried.log.reader.read_ahead(2, 10_000, kept_to)
    assert [
        first for first, _ in offsets(tried.log.reader.read(2, max_bytes, end_offset, at_least_one=True))
    ] == expected


def test_truncated_records_are_not_served():
    tried = TryLog()
    tried.append(b"kept")
    tried.append(b"removed")
    tried.log.reader.read_ahead(1, 10_000, 2)
    tried.truncate(1)
    tried.append(b"written later")
    assert b"written later" in bytes(tried.log.reader.read(1, 10_000, 2, at_least_one=True))
