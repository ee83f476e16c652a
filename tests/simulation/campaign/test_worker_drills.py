"""Faults of the worker that its drills have found, and their false alarms, each in the situation that shows it."""

import asyncio
from unittest.mock import AsyncMock, MagicMock

import pytest
from aiokafka.errors import KafkaError

from support.drills.workers.crashes import CrashDrill
from support.drills.workers.delays import DUE, DelayDrill
from support.drills.workers.wait_topic import WaitTopicDrill
from tautolog.sim.choices import Seeded
from tautolog.worker.delay.mover import Mover
from tautolog.worker.delay.topics import names_of
from tautolog.worker.store.base import KEEP_IDS_SECONDS


@pytest.mark.slow
def test_message_that_ends_the_process_is_found_behind_a_long_run_of_its_key():
    class BehindLongRun(CrashDrill):
        def __init__(self, stream, kafka):
            super().__init__(stream, kafka)
            self._has_slow, self._retries, self._deadly = True, 1, {1: 100}

        def send(self, partition, key, headers):
            return super().send(0, b"one key", headers)

    for seed in range(4):
        BehindLongRun.drill(Seeded(seed).stream("drill"))


def test_mover_ends_if_it_is_cancelled_while_a_transaction_fails():
    async def main():
        starts = AsyncMock(side_effect=[AsyncMock(), RuntimeError("the mover has begun again")])

        class Failing(Mover):
            async def _move_with(self, producer):
                async with asyncio.TaskGroup() as tasks:
                    tasks.create_task(asyncio.Event().wait())
                    asyncio.get_running_loop().call_soon(running.cancel)
                    raise KafkaError("the commit has failed")

        running = asyncio.create_task(Failing(names_of("shop", "orders"), MagicMock(), starts, None, None, None).run())
        await asyncio.wait([running])
        assert running.cancelled(), running.exception()

    asyncio.run(main())


def test_idle_mover_deletes_the_records_that_the_last_one_has_moved():
    class Replaced(WaitTopicDrill):
        variants = ("restarts",)

        async def _first_message(self):
            self._fetch([self.wall_ms])
            await self._rest()
            await self._restart()
            await self.becomes(
                "the messages that are kept", lambda: {*self._kept()} - {b"positions", b"begin"}, set(), 3000
            )
            await super()._first_message()

    Replaced.drill(Seeded(0).stream("drill"))


def test_shared_store_keeps_its_ids_when_the_clocks_of_the_workers_jump():
    class CopyAfterJump(DelayDrill):
        def __init__(self, stream, kafka):
            super().__init__(stream, kafka)
            self.settings["guarantee"], self.store = "inbox", "model"
            self.has_faults, self._is_transactional = True, False

        def script(self):
            self.start()
            self._send(self.wall_ms)
            self.wait(lambda: self._unfinished(self.wall_ms), 2000)
            self.set_clocks_ahead(2 * KEEP_IDS_SECONDS * 1000)
            partition, (record,) = self.sent[0][0], self.kafka.records(DUE)
            copy = self.kafka.produce(DUE, partition, record)
            self.wait(lambda: ["the copy is not finished"] * (self.kafka.committed(DUE, partition) <= copy), 2000)

    CopyAfterJump.drill(Seeded(0).stream("drill"))
