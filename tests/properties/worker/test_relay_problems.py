"""The relay alone. One topic has a problem, twice, and another one has none.

* A row is deleted only when its record is in Kafka. The first copies of a key are in their order, and in the partition of the key.
* No error code counts as an acknowledgement, and none ends the attempts.
* A relay writes only under its lease, and waits for all replicas. Only a lost answer makes a second copy.
* A problem holds back only its own key, partition or topic. It is tried again in time, but never without a pause.
* A commit of the own worker is sent at once. A relay that stops sends the rest, and leaves no lease and no connection.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, suppress
from typing import Any, Final

import pytest
from aiokafka.partitioner import DefaultPartitioner

from support.draws import drawn
from support.sizes import size
from support.worker_world.kafka import GROUP
from support.worker_world.model_cluster import SIZE
from support.worker_world.model_store import ModelStore
from support.worker_world.part import PartScenario
from support.worker_world.scenario import SOURCE, named
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.worker.connections.cluster import KnownCluster
from tautolog.worker.errors import WorkerError
from tautolog.worker.sending import relay, relay_topic, relay_writer
from tautolog.worker.store import StoreError
from tautolog.worker.store.outbox import Row

pytestmark = pytest.mark.slow

_TARGET, _HEALTHY, _FAILING = "invoices", SOURCE, "mails"
_KEYS: Final = (b"a", b"b", b"d", b"", None, None)
_MOST_BYTES: Final = 1000
_PROMPT_MS, _RETRY_MS, _REFUSED_MS = 500, 1500, 6000
_PROBLEMS = ("records", "leader", "errors", "slow", "many records", "denied", "missing", "store", "growth")
_CODES: Final = (*filter(None, ErrorCode), max(ErrorCode) + 1)
"""Each error code, and one of a later Kafka. Each variant tries its share of them."""


class Relays(PartScenario):
    """The value of a record is the place of its row."""

    def __init__(self, draws, variant, kafka):
        super().__init__(draws, variant, kafka)
        self._database = self.model.database
        self._database.page_rows = 100 if self.variant in {"leader", "slow", "errors"} else draws.pick([5, 100])
        self._rows: dict[int, tuple[str, bytes | None, int | None]] = {}
        """The topic, the key and the partition of each row, by its place."""
        self._partitions = {_TARGET: 1 if self.variant == "missing" else 3, _HEALTHY: 2}
        self._requests = self._failures = 0
        self._is_slow = self._is_broken = False
        self._wake: list[Callable[[], None]] = []

    async def main(self) -> None:
        draws, idle_ms = self.draws, self.draws.pick([300, 60_000])
        self.settings["kafka"]["compression_type"] = draws.pick([None, "gzip"])
        self.cluster.create(_TARGET, self._partitions[_TARGET], {SIZE: str(_MOST_BYTES)})
        self.shorten(relay_writer, BATCH_BYTES=1 if self.variant in {"slow", "errors"} else draws.pick([1200, 1 << 19]))
        self.shorten(relay, IDLE_SECONDS=idle_ms / 1000)
        self.shorten(relay_topic, MOST_TRIED=3 if self.variant == "many records" else 100)
        async with AsyncExitStack() as relays:
            await relays.enter_async_context(self._relay())
            await asyncio.sleep(0.03)
            first = self._add(_TARGET, 2)
            self._wake[0]()
            await self._sent(first, 60)
            if is_shared := self.variant in {"slow", "errors", "growth"} and draws.below(2):
                await relays.enter_async_context(self._relay())
            for _ in range(2):
                self.draws.step(f"the problem of {_TARGET} begins")
                await self._problem()
                await self._sent(self._rows, _RETRY_MS)
            if idle_ms < _PROMPT_MS:
                await self.becomes("the number of idle connections", lambda: len(self.cluster.clients), 0, _RETRY_MS)
            if self.variant == "denied":  # the relay stops while it pauses
                self.cluster.topics[_TARGET].denies_writes = True
                self._add(_TARGET, 1)
                await asyncio.sleep(0.3)
                self.cluster.topics[_TARGET].denies_writes = False
            self._add(_TARGET, 3)
            self._add(_HEALTHY, 1)
        if not is_shared:  # else the one with the lease may have stopped before the other
            await self._sent(self._rows, 0)
            names = [f"outbox:{topic}" for topic in self._partitions]
            self.expect("the list of the free leases", list(await self._database.memory.lease(names, "next", 0)), names)
        await self._break_store()
        await self._answer_with(_CODES[_PROBLEMS.index(self.variant) :: len(_PROBLEMS)])

    def _relay(self) -> AbstractAsyncContextManager[None]:
        leases: dict[str, float] = {}
        now, settings, check = asyncio.get_running_loop().time, self.client_settings(), self._before_write

        def check_store() -> None:
            if self._is_broken:
                raise StoreError("the store refuses this user")

        def failed() -> None:
            self._failures += 1

        class Store(ModelStore):
            async def lease(
                self, names: Iterable[str], owner: str, seconds: float, *, force: bool = False
            ) -> dict[str, int]:
                check_store()
                granted = await super().lease(names, owner, seconds, force=force)
                leases.update(dict.fromkeys(granted, now() + seconds))
                return granted

        class Cluster(KnownCluster):
            async def ask(self, node: int, api: Any, request: Any, wait_seconds: float | None = None) -> Any:
                if api.key == api_keys.PRODUCE:
                    await check(request, now() < leases.get(f"outbox:{request.topic_data[0].name}", 0))
                return await super().ask(node, api, request, wait_seconds)

        self.draws.step("a relay starts")
        store = Store(self._database, GROUP)
        assert store.outbox is not None
        new = relay.Relay(store, store.outbox, lambda topic: Cluster(self.kafka.bootstrap, settings, [topic]))
        self._wake.append(store.outbox.added)
        return new.running(failed)

    async def _before_write(self, request: Any, has_lease: bool) -> None:  # noqa: FBT001  # one caller
        self._requests += 1
        self.expect("whether a relay has its lease, and the acks of its write", (has_lease, request.acks), (True, -1))
        if self._is_slow and request.topic_data[0].name == _TARGET:
            await asyncio.sleep(1.9)

    def _add(
        self, topic: str, count: int, length: int = 0, keys: tuple[bytes | None, ...] = _KEYS, headers: str = "[]"
    ) -> list[int]:
        places = list(range(len(self._rows) + 1, len(self._rows) + 1 + count))
        self._database.places = places[-1]
        for place in places:
            key, value = self.draws.pick(keys), (b"%d" % place).ljust(length or self.draws.pick([0, 0, 400]))
            partition = None if key is None else DefaultPartitioner()(key, range(self._partitions[topic]), ())
            self.draws.step(f"row {place} for {topic} has the key {key} and {len(value)} bytes")
            self._rows[place] = topic, key, partition
            self._database.rows.setdefault(topic, []).append(Row(place, 0, key, value, headers))
        return places

    async def _sent(self, places: Iterable[int], within_ms: int) -> None:
        wanted = set(places)
        await self.until(lambda: [f"row {one} is not sent" for one in sorted(wanted & self._waiting())], within_ms)

    def _waiting(self) -> set[int]:
        return {row.place for rows in self._database.rows.values() for row in rows}

    async def _lasts(self, most_requests: int) -> None:
        """For a second, the relay serves the other topic, and tries this one only a few times."""
        before = self._requests
        await asyncio.sleep(1)
        if self._requests - before > most_requests:
            self.broken(f"a relay repeats a write {self._requests - before} times in a second ({self.variant})")
        await self._sent(self._add(_HEALTHY, 2), _RETRY_MS)

    async def _problem(self) -> None:
        draws, cluster, topic = self.draws, self.cluster, self.cluster.topics[_TARGET]
        if "records" in self.variant:
            await self._refuse_records()
        elif self.variant == "leader":
            cluster.elect(_TARGET, stuck := draws.below(3), -1)
            await self._sent([one for one in self._add(_TARGET, 14) if self._rows[one][2] != stuck], _RETRY_MS)
            await self._lasts(4)
            cluster.elect(_TARGET, stuck)
        elif self.variant == "errors":
            cluster.errors[_TARGET] = [draws.pick([ErrorCode.NONE, ErrorCode.REQUEST_TIMED_OUT]) for _ in range(8)]
            await self._sent(self._add(_TARGET, 20), 8 * _RETRY_MS)
            cluster.changes_answer = _leave_out_errors  # the second time
            cluster.errors.clear()
        elif self.variant == "slow":
            self._is_slow, places = True, self._add(_TARGET, 5, keys=(b"a",))
            await self._lasts(1)
            await self._sent(places, 20_000)
            self._is_slow = False
        elif self.variant == "store":
            places = self._add(_TARGET, 10)
            self._wake[0]()
            await asyncio.sleep(draws.below(14) / 1000)
            self._database.is_down = True
            await asyncio.sleep(0.7)
            self._database.is_down = False
        elif self.variant == "growth":
            self._partitions[_TARGET] += 1
            cluster.grow(_TARGET, self._partitions[_TARGET])
            await asyncio.sleep(self.client_settings()["metadata_max_age_ms"] / 1000)
            self._add(_TARGET, 12)
        else:
            topic.denies_writes, cluster.creates_topics = True, False
            if self.variant == "missing":
                del cluster.topics[_TARGET]
                self._rows |= {place: ("", None, None) for place, row in self._rows.items() if row[0] == _TARGET}
            places = self._add(_TARGET, 6)
            await self.becomes(
                "whether the reason is noted",
                lambda: places[0] in self._database.refusals,
                expected=True,
                within_ms=_REFUSED_MS,
            )
            await self._lasts(10)
            topic.denies_writes, cluster.creates_topics = False, True
            await self._sent(places, _REFUSED_MS)

    async def _refuse_records(self) -> None:
        configs, places, large = self.cluster.topics[_TARGET].configs, [], []
        for keys in ((b"",), (None,), _KEYS):
            places += self._add(_TARGET, 1, 1, keys)
            large += self._add(_TARGET, 1, _MOST_BYTES, keys)
            await asyncio.sleep(0.25 * (len(large) == 1))  # a batch of only these two
            places += self._add(_TARGET, 4)
            await asyncio.sleep(self.draws.pick([0, 0.3]))
        keyed = [(one, key) for one in large if (key := self._rows[one][1]) is not None]
        free = [n for n in places if not any(n > one and self._rows[n][1] == key for one, key in keyed)]
        await self._sent(free, _PROMPT_MS)
        await self._lasts(60)
        self.expect("the set of the other rows that count as refused", {*self._database.refusals} & {*places}, set())
        if not 1 <= (tries := self._database.refusals.count(large[0])) <= 3:
            self.broken(f"the refusal of a record is noted {tries} times within five seconds")
        configs[SIZE] = str(2 * _MOST_BYTES)
        for _ in range(3):  # new refusals must not put off the next attempt
            self._add(_TARGET, 1, keys=(None,), headers="no JSON")
            await asyncio.sleep(1.6)
        await self._sent([*large, *places], _RETRY_MS)
        self._database.rows[_TARGET] = [row._replace(headers="[]") for row in self._database.rows[_TARGET]]
        await self._sent(self._rows, _REFUSED_MS)
        configs[SIZE] = str(_MOST_BYTES)

    async def _break_store(self) -> None:
        self._is_broken = True
        self._add(_HEALTHY, 1)
        with self.raising("a relay whose store refuses it", WorkerError):
            async with self._relay():
                await self.becomes("the number of the reported failures", lambda: self._failures, 1, _PROMPT_MS)
        self._is_broken = False
        self.look()

    async def _answer_with(self, codes: Iterable[int]) -> None:
        """Kafka keeps none of these writes: even after an append, the next leader may lack the batch."""
        cluster, answered = self.cluster, asyncio.Event()

        def change(_node: int, _request: Any, answer: Any) -> None:
            for one in (one for topic in getattr(answer, "responses", ()) for one in topic.partition_responses):
                if one.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
                    one.error_code = code
                    answered.set()

        self._partitions[_FAILING] = 1
        cluster.create(_FAILING, 1)  # no earlier relay has its lease
        cluster.topics[_FAILING].denies_writes, cluster.changes_answer = True, change
        places, last = self._add(_FAILING, 2, 1), "its start"
        async with self._relay():
            for code in codes:
                answered.clear()
                with suppress(TimeoutError):
                    await asyncio.wait_for(answered.wait(), _REFUSED_MS / 1000)
                if not answered.is_set():
                    self.broken(f"a relay does not write its rows within {_REFUSED_MS} ms after {last}")
                last = f"the error {code.name if isinstance(code, ErrorCode) else code}"
                await asyncio.sleep(0.1)
                if not self._waiting().issuperset(places):
                    self.broken(f"a relay deletes a row after {last}, but Kafka does not have its record")
            cluster.topics[_FAILING].denies_writes = False
            await self._sent(places, _REFUSED_MS)

    def look(self) -> None:
        copies, waiting = Counter[int](), self._waiting()
        for topic, count in self._partitions.items():
            for index in range(count):
                last: dict[bytes | None, int] = {}
                for record in self.kafka.records(topic, index):
                    place, key = int((record.value or b"")[:4]), record.key
                    if (found := (topic, key, None if key is None else index)) != self._rows[place]:
                        self.expect(f"the topic, the key and the partition of row {place}", found, self._rows[place])
                    if place not in copies and key is not None:
                        if last.get(key, -1) > place:
                            self.broken(f"row {last[key]} overtakes row {place}, which has its key")
                        last[key] = place
                    copies[place] += 1
        lost = [one for one, (topic, _, _) in self._rows.items() if topic and one not in copies and one not in waiting]
        self.expect("the list of the rows that are deleted but not sent", lost, [])
        if self.variant not in {"errors", "store"} and not (self.variant == "slow" and self._wake[1:]):
            self.expect("the number of second copies", copies.total() - len(copies), 0)


def _leave_out_errors(_node: int, _request: Any, answer: Any) -> None:
    for topic in getattr(answer, "responses", ()):
        topic.partition_responses = [one for one in topic.partition_responses if not one.error_code]


@pytest.mark.quick("leader", "many records", "store", "missing")
@pytest.mark.parametrize("variant", _PROBLEMS, ids=named)
@drawn(size(3, 40))
def test_row_is_deleted_only_when_kafka_has_it(variant, draws):
    Relays.check(draws, variant)
