"""Delayed messages are never early, never lost, and have one effect, while brokers, workers, Redis and clocks fail."""

from __future__ import annotations

import asyncio
import random

import pytest
from aiokafka import TopicPartition

from support.delays import DUE, YEAR, Shop
from support.sizes import seeds, size
from tautolog.testing import simulated
from tautolog.testing.simulation.runtime.injector import DEFAULT
from tautolog.worker.delay import topics
from tautolog.worker.delay.delays import Delays

GUARANTEES = ["transactional", "inbox", "lease", "at-least-once"]
CLOCKS = (*DEFAULT, "clock-forward", "clock-back", "clock-forward", "clock-back")
ORDERS, LATER = 40, 3
SET_BACK_SECONDS = 8 * 3000
"""The most that the faults of one seed set a clock back."""


async def play(world, *, clocks):
    seed = world._world.choices.seed
    draw = random.Random(seed)
    pytest.MonkeyPatch().setattr(topics, "TRIM_SECONDS", 3)  # each run has a process of its own
    settings = {"log.message.timestamp.after.max.ms": YEAR * 1000}  # for the effects of a worker whose clock is ahead
    shop = await Shop.create(world, GUARANTEES[seed % 4], brokers=3, settings=settings, batch=draw.choice([None, 5]))
    shop.start(2)
    await shop.send([YEAR] * LATER, ORDERS)
    delays = [
        draw.choice([None, -1, draw.uniform(0, 2), draw.uniform(0, 20), draw.uniform(0, 20)]) for _ in range(ORDERS)
    ]
    for part in range(4):
        await shop.send(delays[part * 10 : part * 10 + 10], part * 10, key=b"%d" % part, pause=0.4)
    await world.healed()
    if clocks:
        await asyncio.sleep(20)
        for host in shop.hosts:
            host.set_clock(SET_BACK_SECONDS)

    async def done():
        return set(await shop.effects())

    assert await shop.until(done, set(range(ORDERS)), 240) == set(range(ORDERS)), "never lost"
    await asyncio.sleep(12)  # an effect may still come twice
    assert min(run.late for run in shop.runs) >= -0.001, "never early"
    waiting = await shop.until(shop.waiting, LATER, 60 if shop.guarantee == "transactional" else 1)
    if shop.guarantee in {"transactional", "inbox"}:
        assert sorted(await shop.effects()) == list(range(ORDERS)), "once"
    assert waiting == LATER if shop.guarantee == "transactional" else await shop.until(shop.waiting, LATER, 30) >= LATER


@pytest.mark.slow
@simulated(seeds=seeds(1, 12), faults=CLOCKS, fault_seconds=size(20, 30), most_faults=size(4, 8))
async def test_guarantees_hold(world):
    await play(world, clocks=True)


@pytest.mark.slow
@simulated(seeds=seeds(1, 12), fault_seconds=size(10, 30))
async def test_guarantees_hold_without_help_from_a_clock(world):
    await play(world, clocks=False)


@pytest.mark.slow
@simulated(seeds=seeds(1, 4), faults=())
async def test_mover_that_was_paused_moves_nothing_again(world):
    shop = await Shop.create(world)
    shop.start()
    await shop.send([12] * 5)
    assert await shop.until(shop.waiting, 5) == 5
    shop.hosts[0].pause()
    shop.start()
    assert await world.until(lambda: len(shop.runs) == 5)
    shop.hosts[0].resume()
    await asyncio.sleep(40)
    assert await shop.effects() == list(range(5))


@pytest.mark.slow
@simulated(seeds=seeds(1, 4), faults=())
async def test_two_movers_at_the_same_time_move_each_message_once(world):
    move = Delays.move
    pytest.MonkeyPatch().setattr(Delays, "move", lambda self, _: move(self, [TopicPartition(DUE, 0)]))
    shop = await Shop.create(world)
    shop.start(2)
    await asyncio.sleep(5)
    await shop.send([3.7] * 10, pause=0.7)
    await asyncio.sleep(20)
    assert sorted(await shop.effects()) == list(range(10))
