"""One partition with many segments, producer ids or keys."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from benchmarks.growth_scenarios.cluster import CHECK_MS, Cluster
from tautolog.core.repair.removed_files import PASS_MS, TURN_MS
from tautolog.protocol.messages.describe_producers import DescribeProducersRequest, TopicRequest
from tautolog.protocol.messages.fetch import PartitionData
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.records.batch import batches
from tautolog.protocol.records.record import build
from tautolog.sim import requests
from tautolog.sim.object_store import URL

TOPIC = "orders"
PLACE = TOPIC, 0
IN_A_BATCH = 100
MAX_TIMESTAMP = -3


def segments(cluster: Cluster, size: int) -> Iterator[str]:
    def fill() -> list[int]:
        times = []
        for _ in range(size):
            cluster.skipped_ms += 60_000
            times.append(cluster.instant().wall_ms)
            cluster.write(TOPIC, [build([(None, b"value")], timestamp=times[-1])])
        assert len(cluster.running()[0].disk.list(logs_of(cluster)[0].folder)) >= size
        return times

    cluster.start().create_topics([TOPIC], 1, {"segment.ms": "1000"})
    yield "create"
    times = fill()
    yield "use"
    assert read(cluster)
    assert _offsets(cluster, [*times, MAX_TIMESTAMP]) == [*range(size), size - 1]
    yield "check"
    cluster.run(PASS_MS + TURN_MS)
    yield "hand over"
    cluster.crash(PLACE)
    yield "load"
    cluster.restart()
    yield "expire"
    cluster.skip(days=8)
    cluster.wait(lambda: all(log.start_offset == size for log in logs_of(cluster)), CHECK_MS)
    yield "refill"
    fill()
    yield "delete"
    cluster.delete_topics([TOPIC])


def remote_segments(cluster: Cluster, size: int) -> Iterator[str]:
    def fill(end_offset: int) -> None:
        for _ in range(size):
            cluster.write(TOPIC, [build([(None, b"value")], timestamp=cluster.instant().wall_ms)])
        cluster.wait(lambda: all(log.start_offset >= end_offset - 1 for log in logs_of(cluster)))

    cluster.settings |= {"remote.storage.url": URL, "remote.log.manager.task.interval.ms": str(CHECK_MS)}
    configs = {"remote.storage.enable": "true", "local.retention.bytes": "1", "internal.segment.bytes": "100"}
    cluster.start().create_topics([TOPIC], 1, configs)
    yield "create"
    fill(size)
    yield "hand over"
    cluster.crash(PLACE)
    yield "load"
    cluster.restart()
    yield "expire"
    cluster.skip(days=8)
    cluster.wait(lambda: len(cluster.store.data) == 2, CHECK_MS)  # the claim, and the state of the partition
    yield "refill"
    fill(2 * size)
    yield "delete"
    cluster.delete_topics([TOPIC])
    cluster.wait(lambda: len(cluster.store.data) == 1)  # the claim stays


def producer_ids(cluster: Cluster, size: int) -> Iterator[str]:
    def write(sequence: int) -> None:
        header = {"timestamp": cluster.instant().wall_ms, "producer_epoch": 0, "base_sequence": sequence}
        cluster.write(TOPIC, (build([(None, b"value")], producer_id=one, **header) for one in ids))

    cluster.start().create_topics([TOPIC])
    yield "create"
    ids = [answer.producer_id for answer in cluster.call_all(None, 4, [InitProducerIdRequest(None)] * size)]
    write(0)
    yield "use"
    write(1)
    assert _producers(cluster) == size
    yield "hand over"
    cluster.crash(PLACE)
    yield "load"
    cluster.restart()
    yield "purge"
    cluster.crash(PLACE)
    write(2)
    cluster.call(PLACE, 2, requests.delete_records(TOPIC, -1))
    yield "snapshot"
    cluster.restart()
    assert all(log.start_offset == 3 * size and len(log.producers.producers) == size for log in logs_of(cluster))
    yield "expire"
    cluster.skip(days=2)
    cluster.run(CHECK_MS)
    cluster.rest()
    assert _producers(cluster) == 0
    yield "delete"
    cluster.delete_topics([TOPIC])


def compacted_keys(cluster: Cluster, size: int) -> Iterator[str]:
    def write(value: bytes | None) -> None:
        now_ms = cluster.instant().wall_ms
        keys = (range(first, min(first + IN_A_BATCH, size)) for first in range(0, size, IN_A_BATCH))
        cluster.write(TOPIC, (build([(b"key-%d" % key, value) for key in some], timestamp=now_ms) for some in keys))

    def compact(most: int, replicas: Callable[[Iterable[bool]], bool] = all) -> None:
        cluster.skip(days=8)  # the next batch begins a segment
        cluster.write(TOPIC, [build([(b"last", b"value")], timestamp=cluster.instant().wall_ms)])
        cluster.wait(lambda: replicas(_records(log) <= most for log in logs_of(cluster)), CHECK_MS)

    configs = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": "0"}
    cluster.start().create_topics([TOPIC], 1, configs)
    yield "create"
    write(b"old value")
    write(b"new value")
    yield "compact"
    compact(size + 1)
    yield "use"
    assert read(cluster)
    yield "hand over"
    cluster.crash(PLACE)
    yield "load"
    cluster.restart()
    yield "expire"
    write(None)
    compact(size + 2)
    compact(2, any)  # the first run gives the tombstones their time, and the second one removes them on the leader
    compact(2)  # a follower keeps them as long as its leader does
    yield "delete"
    cluster.delete_topics([TOPIC])


def logs_of(cluster: Cluster) -> list:
    return [process.broker.replicas.get(*PLACE).log for process in cluster.running()]


def read(cluster: Cluster, isolation_level: int = 0, max_bytes: int = 1 << 20) -> list[PartitionData]:
    """Fetch the whole partition, and return the answers."""
    parts, offset = [], 0
    while not parts or offset < parts[-1].last_stable_offset:
        body = requests.fetch(TOPIC, offset, limit=max_bytes, isolation_level=isolation_level)
        answer = cluster.call(PLACE, 12, body)
        parts.append(answer.responses[0].partitions[0])
        offset = max(batch.last_offset for batch in batches(parts[-1].records)) + 1
    return parts


def _records(log) -> int:
    return sum(batch.record_count for batch, _ in log.reader.batches(log.start_offset))


def _offsets(cluster: Cluster, times: list[int]) -> list[int]:
    asked = (requests.list_offsets(TOPIC, at) for at in times)
    return [answer.topics[0].partitions[0].offset for answer in cluster.call_all(PLACE, 7, asked)]


def _producers(cluster: Cluster) -> int:
    answer = cluster.call(PLACE, 0, DescribeProducersRequest([TopicRequest(TOPIC, [0])]))
    return len(answer.topics[0].partitions[0].active_producers)
