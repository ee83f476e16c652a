"""The start of one broker that coordinates a group with a long history, until it returns the group's offsets.

The history is written while the cleaner is off. So the first start shows the cost of all its records, and the last one
the cost of what the cleaner has left.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

from benchmarks.limits.client import QUIET, Client, await_true, check
from benchmarks.limits.machine import processor_s
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.core.runtime.limits import SHIPPED
from tautolog.local.served import Served
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages import offset_commit as plain
from tautolog.protocol.messages import txn_offset_commit as transactional
from tautolog.protocol.messages.end_txn import EndTxnRequest
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.messages.offset_fetch import OffsetFetchRequest

NAME = "billing"
"""The topic, the group and the transactional id."""
PARTITIONS = 12
HOUR = 720
"""The commits in an hour, at Java's default of one in five seconds."""
SETTINGS = {
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "log.cleaner.backoff.ms": "200",
}


def rows(folder: Path, scale: float) -> Iterator[list[str]]:
    yield ["history", "not compacted", "compacted"]
    for title, write, commits in (
        ("one commit", _commit, 1),
        ("6 hours of commits", _commit, 6 * HOUR),
        ("a day of commits", _commit, 24 * HOUR),
        ("a week of commits", _commit, 7 * 24 * HOUR),
        ("a day of transactions", _commit_in_transactions, 24 * HOUR),
    ):
        yield [title, *_measure(folder / "broker", write, max(1, round(commits * scale)))]
        shutil.rmtree(folder / "broker")


def _broker(folder: Path, *, cleans: bool) -> Served:
    settings = SETTINGS | {"log.cleaner.enable": str(cleans).lower()}
    return Served(
        folder, arguments=[*QUIET, "--fsync=never", *(f"--set={name}={text}" for name, text in settings.items())]
    )


def _measure(folder: Path, write: Callable[[Client, int], None], commits: int) -> list[str]:
    with _broker(folder, cleans=False) as served, Client(served, NAME) as client:
        client.create(PARTITIONS)
        for key_type in (0, 1):
            client.ask(1, api_keys.FIND_COORDINATOR, 3, FindCoordinatorRequest(NAME, key_type))
        await_true(lambda: _offsets(client) == [], "the group has a coordinator")
        write(client, commits)
    before = _start(folder, commits)
    large = [path for path in folder.rglob("*.log") if path.stat().st_size > SHIPPED.journal_segment_bytes]
    with _broker(folder, cleans=True):
        await_true(lambda: all(path.stat().st_size < SHIPPED.journal_segment_bytes for path in large), "a compaction")
    return [before, _start(folder, commits)]


def _start(folder: Path, last_offset: int) -> str:
    with _broker(folder, cleans=False) as served, Client(served, NAME) as client:
        await_true(lambda: _offsets(client) == [last_offset] * PARTITIONS, "the group has its last offsets")
        seconds = processor_s(served.pid)
    size = sum(path.stat().st_size for path in folder.rglob(f"{OFFSETS_TOPIC}-*/*.log"))
    return f"{seconds:.1f} s, {size / 1e6:.1f} MB"


def _offsets(client: Client) -> list[int] | None:
    response = client.ask(1, api_keys.OFFSET_FETCH, 7, OffsetFetchRequest(NAME, None))
    if response.error_code:
        return None
    return [partition.committed_offset for topic in response.topics for partition in topic.partitions]


def _commit(client: Client, commits: int) -> None:
    for offset in range(1, commits + 1):
        partitions = [plain.OffsetCommitRequestPartition(index, offset) for index in range(PARTITIONS)]
        body = plain.OffsetCommitRequest(NAME, topics=[plain.OffsetCommitRequestTopic(NAME, partitions=partitions)])
        check(client.ask(1, api_keys.OFFSET_COMMIT, 9, body).topics[0].partitions[0].error_code)


def _commit_in_transactions(client: Client, commits: int) -> None:
    initialize = api_keys.INIT_PRODUCER_ID, 5, InitProducerIdRequest(NAME, 60_000)
    await_true(lambda: not client.ask(1, *initialize).error_code, "the producer has a coordinator")
    producer = client.ask(1, *initialize)
    for offset in range(1, commits + 1):
        identity = producer.producer_id, producer.producer_epoch
        partitions = [transactional.TxnOffsetCommitRequestPartition(index, offset) for index in range(PARTITIONS)]
        topics = [transactional.TxnOffsetCommitRequestTopic(NAME, partitions=partitions)]
        body = transactional.TxnOffsetCommitRequest(NAME, NAME, *identity, topics=topics)
        check(client.ask(1, api_keys.TXN_OFFSET_COMMIT, 5, body).topics[0].partitions[0].error_code)
        producer = client.ask(1, api_keys.END_TXN, 5, EndTxnRequest(NAME, *identity, committed=True))
        check(producer.error_code)
