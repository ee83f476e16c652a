"""Kafka's transactions alone. Partition 0 sends to a topic that takes no record for a while, twice.

* The records of exactly the committed offsets are written, once and in order. The others count as memory of their partition.
* A paused partition tries again in growing but limited intervals. It holds up neither the other one nor the readers of other topics.
* A partition fails instead if another worker has had it, or if only this worker cannot reach a leader.
* The last commit of a revoked partition waits for a slow transaction.
* A group takes the new transactional ids only if all members know them, and each owner fences both ids.
"""

from __future__ import annotations

import asyncio
from functools import partial
from types import SimpleNamespace
from typing import Final

import pytest
from aiokafka import TopicPartition
from aiokafka.structs import OffsetAndMetadata

from support.draws import drawn
from support.sizes import size, sweep
from support.worker_world.kafka import PARTITIONS
from support.worker_world.part import PartScenario
from support.worker_world.scenario import SOURCE, named
from tautolog.worker.connections import kafka as clients
from tautolog.worker.connections.admin import Admin
from tautolog.worker.connections.fencing import start_producer
from tautolog.worker.message import checked_record
from tautolog.worker.partition.assigned import Assigned
from tautolog.worker.partition.pauses import PauseChecks
from tautolog.worker.sending.transactions import Transactions
from tautolog.worker.store import Known, Partition
from tautolog.worker.store.retrying import RetryingStore

pytestmark = pytest.mark.slow

_GROUP, _TARGET, _HEALTHY = "web-shop", "invoices", "audit"
_PLAIN_ID: Final = f"{_GROUP}-{SOURCE}-0"
_RECORD_BYTES: Final = 4


class Pauses(PartScenario):
    """A variant is the problem of the topic, and the way in which the partition ends."""

    longest_ms = 600_000

    def __init__(self, draws, variant, kafka):
        super().__init__(draws, variant, kafka)
        self._ends = [0] * PARTITIONS
        self._failed: list[Assigned] = []
        self._warnings: list[str] = []

    async def main(self) -> None:
        settings, bootstrap, worker = self.client_settings(), self.kafka.bootstrap, self.worker()
        worker.on(SOURCE)(lambda _: None)
        for name in (_TARGET, _HEALTHY):
            self.kafka.create(name)
        self._target = self.cluster.topics[_TARGET]
        names = [TopicPartition(SOURCE, number) for number in range(PARTITIONS)]
        self._partitions = [
            Assigned(one, Partition(*one), worker.subscriptions[SOURCE], 0, Known(), {}) for one in names
        ]
        self.cluster.commit(dict.fromkeys(names, OffsetAndMetadata(0, "")))
        admin = Admin(bootstrap, settings)
        self._transactions = Transactions(
            _GROUP,
            partial(start_producer, _GROUP, partial(clients.producer, bootstrap, {})),
            RetryingStore(self.model.database.memory),
            self._fail,
            self._fail,
            set(),
            PauseChecks(_GROUP, bootstrap, settings, admin),
            SimpleNamespace(warn=self._warnings.append, fenced_and_silent=lambda _: asyncio.sleep(0)),
        )
        own_id = f"{_PLAIN_ID}:{len(_GROUP)}"
        earlier = self.cluster.fence(own_id)
        await self._transactions.open(names)
        self.expect("whether the earlier owner is fenced", earlier.is_fenced, True)
        self.cluster.fence(_PLAIN_ID)  # another group has this id
        for seconds in (19, 1):
            await self._pause(seconds)
        self.expect("the number of the failed partitions", len(self._failed), 0)
        await self._end(own_id)
        await self._transactions.close()
        self.expect("the pauses after a rebalance", self._transactions.paused, {})
        admin.close()

    def _fail(self, partition: Assigned, _reason: str = "") -> None:
        partition.lose()
        self._failed.append(partition)

    def _finish(self, number: int) -> None:
        """Let two messages end, the later one first. All records of partition 0 have a key that leads to partition 0."""
        for offset in (self._ends[number] + 1, self._ends[number]):
            topics = [_HEALTHY] if number else [_HEALTHY, _TARGET]
            records = [checked_record(one, b"%03d" % offset, "ad"[number], (), None) for one in topics]
            self._partitions[number].records.add([offset], records)
        self._ends[number] += 2

    async def _commit(self) -> bool:
        """The last message of each partition stays behind."""
        began_ms, offsets = (
            self.world.now_ms,
            {one: end - 1 for one, end in zip(self._partitions, self._ends, strict=True)},
        )
        is_done = await self._transactions.commit(offsets)
        if self.world.now_ms - began_ms > 1100 and not self._partitions[0].revoked:
            self.broken("a slow transaction holds up the commits of the other partition")
        return is_done

    async def _pause(self, seconds: int) -> None:
        cluster, problem, paused = self.cluster, self.variant[0], self._transactions.paused
        self.draws.step(f"for {seconds} tries, the target is {problem}")
        self._target.denies_writes = problem == "denied"
        for number in range(PARTITIONS) if problem == "no leader" else ():
            cluster.elect(_TARGET, number, -1)  # the second one stays so, because no record needs it
        if problem == "missing":
            del cluster.topics[_TARGET]
        self._finish(0)
        self._finish(1)
        self.expect("whether a transaction without its topic is done", await self._commit(), expected=False)
        await asyncio.sleep(70)  # aiokafka waits for a leader until the transaction has expired
        self.expect("the list of the paused partitions", [*map(str, paused)], [f"{SOURCE}-0"])
        self._finish(0)
        self._finish(1)
        log, tries = cluster.log(_HEALTHY, 0), len(self._warnings)
        end = log.end
        for _ in range(seconds):
            await self._commit()
            await asyncio.sleep(1.05)
        if not 1 <= (tries := len(self._warnings) - tries) <= 8 or not log.end == log.end_for(committed=True) == end:
            self.broken(f"a paused partition tries {tries} times in {seconds} s, or writes to a healthy topic")
        self.expect("the offset of the other partition", self.kafka.committed(SOURCE, 1), self._ends[1] - 1)
        cluster.topics[_TARGET], self._target.denies_writes = self._target, False
        cluster.elect(_TARGET, 0)
        self._compare()
        await asyncio.sleep(min(seconds + 1, 10))
        await self._commit()
        await asyncio.sleep(0.1)
        found = self.kafka.committed(SOURCE, 0), await self._commit(), paused
        self.expect("the offset, the result and the pauses after the problem", found, (self._ends[0] - 1, True, {}))
        self._compare()

    async def _end(self, own_id: str) -> None:
        cluster, how, partition = self.cluster, self.variant[1], self._partitions[0]
        self._finish(0)
        self.draws.step(f"the partition ends: {how}")
        if how == "revoked":
            cluster.go_down(3000)
            await self._commit()
            self._finish(0)
            partition.revoke()
            self.expect("whether the last commit is done", await self._commit(), expected=True)
            self._compare()
            self._target.denies_writes = True
            self._finish(0)
            await self._commit()
            return
        self._target.denies_writes = True
        if how == "taken":
            cluster.commit({partition.topic_partition: OffsetAndMetadata(self._ends[0], "")})
        elif how == "fenced":
            cluster.fence(own_id)
        else:
            cluster.elect(_TARGET, 0, 2)
            cluster.unreachable = 2
        await self._commit()
        self.expect(f"whether a partition fails whose worker is {how}", partition.lost, expected=True)
        self._target.denies_writes, before = False, self.kafka.committed(SOURCE, 0)
        await self._commit()
        self.expect("the offset of a partition that has failed", self.kafka.committed(SOURCE, 0), before)

    def _compare(self) -> None:
        for topic, number in ((_TARGET, 0), (_HEALTHY, 0), (_HEALTHY, 1)):
            offset, records = self.kafka.committed(SOURCE, number), self._partitions[number].records
            found = [int(one.value or b"") for one in self.kafka.records(topic, number)]
            self.expect(f"the list of the records in {topic}-{number}", found, list(range(offset)))
            left = self._ends[number] - offset
            self.expect(
                "the runs and bytes that wait",
                (len(records), records.size),
                (left, left * (2 - number) * _RECORD_BYTES),
            )


@pytest.mark.quick("no leader-cut off")
@sweep()
@pytest.mark.parametrize(
    "variant",
    [(one, end) for one in ("denied", "missing", "no leader") for end in ("taken", "fenced", "cut off", "revoked")],
    ids=named,
)
@drawn(size(2, 5))
def test_paused_partition_keeps_its_records_and_holds_up_no_other(variant, draws):
    Pauses.check(draws, variant)
