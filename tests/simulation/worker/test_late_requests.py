"""The producer does not know the result of a request of a transaction.

It repeats the request, and the first copy arrives during a later transaction. Or it raises after a successful commit.
"""

from __future__ import annotations

import asyncio

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.errors import KafkaConnectionError, MessageSizeTooLargeError, UnknownError

from support.sizes import sweep
from tautolog.testing import simulated
from tautolog.worker import Worker

PRODUCE, INIT_PRODUCER_ID, ADD_PARTITIONS, ADD_OFFSETS, END_TXN, TXN_OFFSET_COMMIT = 0, 22, 24, 25, 26, 28
VALUES = [b"1", b"2", b"3"]

pytestmark = pytest.mark.slow


class LateRequest:
    """Holds the worker's first request of the kind `held`, and delivers it just ahead of a later transaction's request `before`.

    `between` has the kinds of the requests that the worker has sent meanwhile.
    """

    def __init__(self, world, held, before):
        self.is_delivered = False
        self.between = []
        self._held, self._before, self._pipe = held, before, None
        self._network = world._world.network
        self._network.observers.append(self._observe)

    def _observe(self, pipe, data):
        if pipe.link.source != "worker" or self.is_delivered:
            return
        kind = int.from_bytes(data[4:6])
        if self._pipe is None:
            if kind == self._held:
                self._pipe, pipe.stalled = pipe, True
        elif kind == self._before and END_TXN in self.between:
            self.is_delivered = True
            self._network.scheduler.after(0, lambda _: self._network.unblock("worker", self._pipe.link.target))
        else:
            self.between.append(kind)


async def work(bootstrap, guarantee, delayed):
    worker = Worker(
        "shop", bootstrap=bootstrap, guarantee=guarantee, store="memory:", kafka={"request_timeout_ms": 3000}
    )

    @worker.on("orders", delayed=delayed)
    async def copy(order):
        await worker.send("copies", order.value)

    await worker.run()


async def copies_of(world, guarantee, delay=None):
    cluster = await world.kafka(1, {"orders": 1, "copies": 1})
    world.host("worker").run(work, cluster.bootstrap, guarantee, delay is not None)
    sender = Worker("sender", bootstrap=cluster.bootstrap)
    for value in VALUES:
        await sender.send("orders", value, delay=delay)
        await asyncio.sleep(8)
    await asyncio.sleep(20)  # a worker whose transaction has failed joins its group again
    settings = {"isolation_level": "read_committed", "auto_offset_reset": "earliest"}
    async with AIOKafkaConsumer("copies", bootstrap_servers=cluster.bootstrap, **settings) as consumer:
        return [record.value for records in (await consumer.getmany(timeout_ms=5000)).values() for record in records]


@sweep()
@pytest.mark.parametrize("held", [END_TXN, PRODUCE, ADD_PARTITIONS, ADD_OFFSETS, TXN_OFFSET_COMMIT])
@simulated(seeds=1, faults=())
async def test_late_request_does_not_act_on_the_next_transaction(world, held):
    late = LateRequest(world, held, before=TXN_OFFSET_COMMIT if held == END_TXN else END_TXN)
    assert await copies_of(world, "transactional") == VALUES
    assert late.is_delivered
    assert INIT_PRODUCER_ID in late.between


@simulated(seeds=1, faults=())
async def test_mover_of_delayed_messages_takes_a_new_epoch_too(world):
    late = LateRequest(world, END_TXN, before=ADD_PARTITIONS)
    assert await copies_of(world, "at-least-once", delay=6) == VALUES
    assert late.is_delivered
    assert INIT_PRODUCER_ID in late.between[late.between.index(END_TXN) :]


@sweep()
@pytest.mark.parametrize(
    "error", [KafkaConnectionError, TimeoutError, UnknownError, MessageSizeTooLargeError, ValueError]
)
@simulated(seeds=1, faults=())
async def test_exception_after_a_commit_repeats_no_record(world, error, monkeypatch):
    """The first two may pass, the next two look like a refused record, and the last one ends the worker."""
    commit, run, errors = AIOKafkaProducer.commit_transaction, Worker.run, [error()]

    async def commit_and_raise(producer):
        await commit(producer)
        if errors:
            raise errors.pop()

    async def run_again(worker):
        try:
            await run(worker)
        except* ValueError:
            await run(worker)

    monkeypatch.setattr(AIOKafkaProducer, "commit_transaction", commit_and_raise)
    monkeypatch.setattr(Worker, "run", run_again)
    assert await copies_of(world, "transactional") == VALUES
    assert not errors
