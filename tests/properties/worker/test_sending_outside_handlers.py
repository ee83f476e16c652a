"""`Worker.send` outside of handlers.

* A call that returns has written its record, with its key, its headers and its delay.
* It raises `SendError` only for its own record: if Kafka refuses it, lacks the topic, or does not answer in time.
* A record that nobody awaits is written, too, even if the event loop ends at once.
* Each record is written once, in the order of the calls, unless the event loop ends before the response.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from datetime import timedelta
from typing import Final

import pytest

from support.draws import drawn
from support.sizes import size
from support.worker_world.kafka import PARTITIONS
from support.worker_world.model_cluster import SIZE
from support.worker_world.scenario import SOURCE, Scenario, named
from tautolog.protocol.errors import ErrorCode
from tautolog.worker import SendError, Worker
from tautolog.worker.sending import sending

pytestmark = pytest.mark.slow

_MOST_BYTES: Final = 20_000
_TIMEOUT_MS: Final = 4000
_DELIVER_AT: Final = "tautolog.deliver_at"


class Sending(Scenario):
    has_faults = False

    def __init__(self, draws, variant, kafka):
        self._problem = variant
        super().__init__(draws, variant, kafka)
        self.settings["kafka"]["request_timeout_ms"] = _TIMEOUT_MS
        self._calls: list[tuple[bytes, list[tuple[str, bytes]]]] = []
        """The key and the headers of each record."""
        self._failing: set[int] = set()
        self._copies: dict[int, int] = {}
        """How often each record was written when its call returned."""

    def script(self) -> None:
        self.model.cluster.topics[SOURCE].configs[SIZE] = str(_MOST_BYTES)
        self.shorten(sending, BURST_RECORDS=10)
        is_closed = self.draws.choose("the program closes the worker", [True, False])
        self.run_program(self._close_after_sending if is_closed else self._end_after_sending, 30_000)
        written = self._written()
        self.expect("the list of the lost records", sorted({*range(len(self._calls))} - {*written} - self._failing), [])
        again = [number for number, count in self._copies.items() if written.count(number) > count]
        self.expect("the list of the records that are sent again after their acknowledgement", again, [])
        for partition in range(PARTITIONS):
            records = self.kafka.records(SOURCE, partition)
            numbers = [int(record.value or b"") for record in records]
            for number, record in zip(numbers, records, strict=True):
                self.expect(f"record {number}", (record.key, record.headers), self._calls[number])
            if is_closed:
                self.expect("the order of the records", numbers, sorted(set(numbers)))

    async def _close_after_sending(self) -> None:
        worker = self.worker()
        async with worker.outgoing.closing():
            await self._send_all(worker)
        self.expect_closed_clients()

    async def _end_after_sending(self) -> None:
        """End as `asyncio.run` does."""
        await self._send_all(self.worker())
        others = sorted(asyncio.all_tasks() - {asyncio.current_task()}, key=hash)  # the hash is its number
        for task in others:
            task.cancel()
        await asyncio.gather(*others, return_exceptions=True)

    async def _send_all(self, worker: Worker) -> None:
        draws, cluster, checks = self.draws, self.model.cluster, []
        for turn in range(3):
            if turn == 1 and self._problem == "errors":
                errors = [ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, ErrorCode.UNKNOWN_SERVER_ERROR]
                cluster.errors[SOURCE] = [draws.pick(errors) for _ in range(draws.pick([1, 1, 2, 3]))]
            elif turn == 1 and self._problem == "no leader":
                cluster.elect(SOURCE, 0, -1)
            elif turn == draws.below(2) and self._problem == "outage" and not cluster.is_down:
                cluster.go_down(draws.between(100, 1500))
            count = 25 if turn == 1 and self._problem == "many" else draws.between(3, 8)
            checks += [self._send(worker) for _ in range(count)]
            await asyncio.sleep(draws.pick([0, 0.001, 0.05]))
        await asyncio.gather(*checks)
        cluster.elect(SOURCE, 0)
        if self._problem == "missing":  # an error lets the sender ask again whether the topic exists
            self.kafka.create("missing")
            cluster.errors["missing"] = [ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER]
            await worker.send("missing", b"now it exists")
        for _ in range(draws.between(1, 3)):
            self.draws.step(f"send record {len(self._calls)}, which nobody awaits")
            self._calls.append((b"a", []))
            worker.send(SOURCE, b"%d" % (len(self._calls) - 1), key=b"a")
        for _ in range(draws.below(3)):
            await asyncio.sleep(0)

    def _send(self, worker: Worker) -> Awaitable[None]:
        draws, number, called_ms = self.draws, len(self._calls), self.world.now_ms
        key, partition = draws.pick([("a", 0), ("d", 1)])  # as in Kafka's Java client
        is_odd, delay = draws.happens(250_000), draws.pick([None, None, None, 2, timedelta(seconds=2)])
        topic = "missing" if is_odd and self._problem == "missing" else SOURCE
        value = str(number) + " " * _MOST_BYTES * (is_odd and self._problem == "large")
        has_leader = self.model.cluster.log(SOURCE, partition).leader >= 0
        if topic != SOURCE or len(value) > _MOST_BYTES or not has_leader:
            self._failing.add(number)
        self._calls.append((key.encode(), [(_DELIVER_AT, b"%d" % (self.wall_ms + 2000) if delay else b"old")]))
        self.draws.step(f"send record {number} of {len(value)} bytes to {topic}, with key {key!r} and delay {delay}")
        sent = worker.send(topic, value, key=key, headers={_DELIVER_AT: "old"}, delay=delay)

        async def check() -> None:
            try:
                await sent
            except SendError as error:
                if number not in self._failing and not (self._problem == "no leader" and not partition):
                    self.broken(f"the call for record {number} fails: {error}")
                self._failing.add(number)
            else:
                self._copies[number] = self._written(partition).count(number)
                if not self._copies[number]:
                    self.broken(f"the call for record {number} returns before it is in partition {partition}")
            if self.world.now_ms - called_ms > (_TIMEOUT_MS + 100 if self._problem else 100):
                self.broken(f"the call for record {number} takes {self.world.now_ms - called_ms} ms")

        return asyncio.ensure_future(check())

    def _written(self, partition: int | None = None) -> list[int]:
        return [int(record.value or b"") for record in self.kafka.records(SOURCE, partition)]


@pytest.mark.quick("large", "missing", "no leader", "outage")
@pytest.mark.parametrize("variant", [None, "large", "errors", "no leader", "outage", "missing", "many"], ids=named)
@drawn(size(5, 100))
def test_call_returns_with_its_record_written_and_fails_only_for_it(variant, draws):
    Sending.check(draws, variant)
