"""One run: the seed draws the settings of the workers, the messages, and the actions of the operator. The checkers decide."""

from __future__ import annotations

import asyncio
import json
import random

import redis.asyncio

from tautolog_checkers import check_history

from .ledger import Effect, OwedEffects
from .messages import LONGEST_LETTER, Customers
from .operator import ACTIONS, WorkerOperator
from .shop import TOPICS, Shop

GUARANTEES = ("inbox", "transactional", "at-least-once", "lease")
FORBIDDEN = ("unprocessed", "effect-applied-twice", "order-per-key", "processed-and-dead-lettered")
BROKER = {"group.min.session.timeout.ms": 1000, "transaction.state.log.num.partitions": 1}


async def play(world, seed, patience=240):
    """Return examples by the name of each broken guarantee. The workers have `patience` seconds after the last action."""
    choose, ledger = random.Random(seed), OwedEffects(GUARANTEES[seed % len(GUARANTEES)])
    topics = dict.fromkeys([*TOPICS, "effects"], 1)
    cluster = await world.kafka(brokers=3 if seed % 5 == 4 else 1, topics=topics, settings=BROKER)
    for topic in TOPICS:
        await cluster.create_topic(f"{topic}.dead", 1, {"max.message.bytes": LONGEST_LETTER})
    url = (await world.redis()).url
    shop = Shop(world, choose, ledger, cluster.bootstrap, url)
    customers = Customers(choose, shop, cluster.bootstrap)
    operator = WorkerOperator(world, choose, shop, customers, cluster.bootstrap)
    running = asyncio.create_task(shop.run())
    if shop.latest and not await _caught_up(world, operator, patience):  # only later messages are owed
        return {"stuck": ["the first positions are not committed"]}
    actions = [action for action in ACTIONS if choose.random() < 0.7]
    for action in choose.sample(actions, len(actions)):
        await customers.send(choose.randint(6, 14))
        await asyncio.sleep(choose.uniform(0, 3))
        await operator.answer()
        print(f"{world.now:9.3f} s  operator: {action}")  # noqa: T201  # the report of a failed seed has it
        await getattr(operator, action)()
    await world.healed()
    shop.calm = True
    await operator.deploy()  # nothing else ends a handler that hangs
    caught_up = await _caught_up(world, operator, patience)
    if caught_up:
        await operator.redrive()
        caught_up = await _caught_up(world, operator, patience)
    running.cancel()
    found = _check(ledger, await _effects(shop, operator, url), await operator.dead_letters())
    return found if caught_up else found | {"stuck": [f"{await operator.committed()} of {await operator.ends()}"]}


async def _caught_up(world, operator, seconds):
    ends, deadline = await operator.ends(), world.now + seconds
    while world.now < deadline:
        await asyncio.sleep(1)
        await operator.answer()
        if await operator.committed() == ends:
            return True
    return False


async def _effects(shop, operator, url):
    async with redis.asyncio.from_url(url) as client:
        rows = await client.lrange("effects", 0, -1)
    rows += [record.value for record in await operator.read("effects")]
    return shop.effects + [Effect(*json.loads(row)) for row in rows]


def _check(ledger, effects, letters):
    assert effects, "this run proves nothing"
    verdict = check_history(ledger.history(effects, letters), ",".join(f"forbid={name}" for name in FORBIDDEN))
    found = {name: [one.text for one in verdict.examples[name]] for name in FORBIDDEN if verdict.anomalies.get(name)}
    if innocent := [f"{one.origin}: {one.reason}" for one in letters if not ledger.of(one.record).guilty]:
        found["innocent dead letter"] = innocent
    return found
