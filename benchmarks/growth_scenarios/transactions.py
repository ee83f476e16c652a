"""Many open transactions, and many aborted transactions, in one partition."""

from __future__ import annotations

from collections.abc import Iterator

from benchmarks.growth_scenarios.cluster import AT_ONCE, CHECK_MS, Cluster, producing
from benchmarks.growth_scenarios.logs import PLACE, TOPIC, logs_of, read
from tautolog.core.metadata.names import TRANSACTIONS_TOPIC
from tautolog.protocol.messages.end_txn import EndTxnRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.messages.list_transactions import ListTransactionsRequest
from tautolog.protocol.records.record import build

COORDINATOR = TRANSACTIONS_TOPIC, 0
TIMEOUT_MS = 60_000
READ_COMMITTED = 1


class Producers:
    """Transactional producers of KIP-890, which all do the same."""

    def __init__(self, cluster: Cluster, count: int) -> None:
        self._cluster = cluster
        self._names = [f"producer-{number}" for number in range(count)]
        self._ids = cluster.call_all(COORDINATOR, 5, (InitProducerIdRequest(name, TIMEOUT_MS) for name in self._names))

    def begin(self) -> None:
        header = {"timestamp": self._cluster.instant().wall_ms, "base_sequence": 0, "transactional": True}
        batches = (
            build([(b"key", b"value")], producer_id=one.producer_id, producer_epoch=one.producer_epoch, **header)
            for one in self._ids
        )
        bodies = (producing(TOPIC, batch, name) for batch, name in zip(batches, self._names, strict=True))
        self._cluster.call_all(PLACE, 12, bodies)

    def end(self, *, commit: bool) -> None:
        pairs = zip(self._names, self._ids, strict=True)
        bodies = [EndTxnRequest(name, one.producer_id, one.producer_epoch, commit) for name, one in pairs]
        self._ids = self._cluster.call_all(COORDINATOR, 5, bodies)


def open_transactions(cluster: Cluster, size: int) -> Iterator[str]:
    _start(cluster, {})
    yield "create"
    producers = Producers(cluster, size)
    producers.begin()
    yield "use"
    producers.end(commit=True)
    producers.begin()
    yield "hand over"
    cluster.crash(COORDINATOR)
    assert _states(cluster) == ["Ongoing"] * size
    yield "load"
    cluster.restart()
    yield "expire"
    cluster.run(TIMEOUT_MS)
    cluster.wait(lambda: _states(cluster) == ["CompleteAbort"] * size, CHECK_MS)
    yield "delete"
    cluster.skip(days=8)
    cluster.wait(lambda: not _states(cluster), CHECK_MS)


def aborted_transactions(cluster: Cluster, size: int) -> Iterator[str]:
    _start(cluster, {"cleanup.policy": "compact,delete", "retention.ms": str(30 * 86_400_000)})
    count = min(AT_ONCE, size)
    producers = Producers(cluster, count)
    yield "create"
    for _ in range(size // count):
        producers.begin()
        producers.end(commit=False)
    yield "use"
    parts = read(cluster, READ_COMMITTED, max_bytes=4096)
    assert len({(one.producer_id, one.first_offset) for part in parts for one in part.aborted_transactions}) == size
    yield "hand over"
    cluster.crash(PLACE)
    yield "load"
    cluster.restart()
    yield "compact"
    cluster.skip(days=8)  # the next batch begins a segment
    cluster.write(TOPIC, [build([(b"key", b"value")], timestamp=cluster.instant().wall_ms)])
    cluster.wait(
        lambda: all(sum(b.record_count for b, _ in log.reader.batches(0)) <= size + 1 for log in logs_of(cluster)),
        CHECK_MS,
    )
    yield "expire"
    cluster.skip(days=31)
    cluster.wait(lambda: all(log.start_offset > 2 * size for log in logs_of(cluster)), CHECK_MS)
    yield "delete"
    cluster.delete_topics([TOPIC])


def _start(cluster: Cluster, configs: dict[str, str]) -> None:
    cluster.start().create_topics([TOPIC], 1, configs)
    cluster.find_coordinator(1)
    assert not _states(cluster)


def _states(cluster: Cluster) -> list[str]:
    return [one.transaction_state for one in cluster.call(COORDINATOR, 1, ListTransactionsRequest()).transaction_states]
