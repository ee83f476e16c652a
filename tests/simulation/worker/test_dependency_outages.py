"""`wait_on=` in whole workers, beside the model of Kafka."""

from __future__ import annotations

import asyncio
from itertools import pairwise

import pytest

from support.draws import drawn
from support.sizes import every, size, sweep
from support.worker_world.scenario import DEAD, SOURCE, Scenario, named
from tautolog.testing import simulated
from tautolog.worker import Worker
from tautolog.worker.monitoring.health import Vitals
from tautolog.worker.monitoring.metrics import Metrics
from tautolog.worker.worker import health_of

pytestmark = pytest.mark.slow
COUNT = 100


class Dependency(Scenario):
    """The messages with the numbers in `down` fail. There is no retry, so each counted failure would be a dead letter."""

    has_faults = False

    def __init__(self, draws, variant, kafka):
        super().__init__(draws, variant, kafka)
        self.settings["guarantee"], batch = variant
        self.store, self.options = "model", {"batch": batch}
        self.down, self.calls, self.done, self.workers = set(range(COUNT)), 0, [], []

    def worker(self):
        self.workers.append(worker := super().worker())

        @worker.on(SOURCE, retries=0, longest_delay=4, wait_on=ConnectionError, **self.options)
        async def call(given):
            messages = given if self.options["batch"] else [given]
            self.calls += 1
            self.expect("the attempt", messages[0].attempt, 1)
            for message in messages:
                await worker.send("copies", message.value)
            if any(message.data in self.down for message in messages):
                raise ConnectionRefusedError("the bank is down")
            self.done += [message.data for message in messages]

        return worker

    def begin(self, keys=COUNT):
        self.kafka.create("copies")
        self.start()
        for number in range(COUNT):
            self.send(number % 2, b"%d" % (number % keys), [])

    def vitals(self):
        return Vitals.from_line(health_of(self.workers[-1]).vitals("worker").line())

    def metric(self, name):
        metrics = Metrics("shop")
        metrics.update([self.vitals()])
        (family,) = (family for family in metrics.collect() if family.name == f"tautolog_worker_{name}")
        return [sample.value for sample in family.samples]


class Outage(Dependency):
    def script(self):
        self.begin(keys=COUNT // 2)
        self.pass_time(3000)
        calls = self.calls
        assert calls < 40
        self.pass_time(8000)
        assert 0 < self.calls - calls <= 9
        assert (sum(self.metric("blocked")), self.metric("runnable_lag")) == (COUNT, [0, 0])
        assert 9 <= max(self.metric("blocked_seconds")) <= 11
        wait = self.vitals().status.waits["orders-0"]
        assert wait.startswith("a dependency since 20")
        assert wait.endswith("ConnectionRefusedError: the bank is down")
        self.start()
        self.pass_time(self.draws.between(0, 2000))
        self.stop(self.hosts[0])
        self.pass_time(3000)
        self.down.clear()
        self.wait(self.uncommitted, 7000)
        self.pass_time(1500)
        assert sorted(int(record.value) for record in self.kafka.records("copies")) == list(range(COUNT))
        assert all(self.done.index(first) < self.done.index(first + COUNT // 2) for first in range(COUNT // 2))
        assert (self.kafka.records(DEAD), self.metric("blocked"), self.vitals().status.waits) == ([], [0, 0], {})


class DeadUrl(Dependency):
    def script(self):
        self.begin()
        self.pass_time(3000)
        for within_ms in (2500, 2500, 300, 300):  # once each has failed, their further failures hold up nobody
            number = self.send(0, None, [])
            self.pass_time(within_ms)
            assert number in self.done
            self.pass_time(2000)


class Turns(Dependency):
    def script(self):
        self.begin(keys=20)
        self.pass_time(10_000)
        self.down.remove(number := self.draws.below(20))
        self.wait(lambda: ["a message has had no turn"] * (number not in self.done), 25_000)


class Expiry(Dependency):
    def script(self):
        self.options |= {"expires_after": 5, "first_delay": 4}
        self.begin()
        self.pass_time(4500)
        assert self.kafka.records(DEAD) == []
        self.wait(self.uncommitted, 2000)
        reasons = [dict(record.headers)["__dlq.errors.message"][:7] for record in self.kafka.records(DEAD)]
        assert reasons == [b"expired"] * COUNT


PLAIN, BATCHES = ("at-least-once", None), ("at-least-once", 10)


@sweep()
@pytest.mark.quick("lease-None")
@pytest.mark.parametrize(
    "variant", [PLAIN, BATCHES, ("lease", None), ("inbox", None), ("transactional", None)], ids=named
)
@drawn(size(1, 10))
def test_messages_wait_through_an_outage_and_a_deployment(variant, draws):
    Outage.check(draws, variant)


@drawn(size(1, 10))
def test_dead_url_does_not_stop_other_messages(draws):
    DeadUrl.check(draws, PLAIN)


@drawn(size(1, 10))
def test_each_message_gets_its_turn_as_a_probe(draws):
    Turns.check(draws, PLAIN)


@pytest.mark.quick
@pytest.mark.parametrize("variant", [PLAIN, BATCHES], ids=named)
@drawn(size(1, 10))
def test_waiting_messages_expire_on_time(variant, draws):
    Expiry.check(draws, variant)


@pytest.mark.parametrize(("concurrency", "max_probes"), size([(3, 2)], [(1, 1), (2, 1), (3, 2), (16, 15)]))
@simulated(seeds=1, faults=())
async def test_probes_of_dependencies_that_hang_take_turns_and_leave_a_task(world, concurrency, max_probes):
    topics = ["hooks", "payments", "texts"]
    cluster = await world.kafka(1, dict.fromkeys([*topics, "mails"], 1))
    worker = Worker("shop", bootstrap=cluster.bootstrap, store="memory:", concurrency=concurrency)
    state, hanging, probes, done = "refuses", set(), [], []

    async def call(message):
        if state == "refuses":
            raise ConnectionError
        if state == "hangs":
            hanging.add(message.place)
            probes.append((message.topic, len(hanging)))
            try:
                await asyncio.Event().wait()
            finally:
                hanging.remove(message.place)
        done.append(message.topic)

    @worker.on("mails")
    async def mail(message):
        done.append(message.topic)

    for topic in topics:
        worker.on(topic, wait_on=(ConnectionError, TimeoutError), timeout=9.999, longest_delay=1)(call)
    await asyncio.gather(*(worker.send(topic, number) for topic in topics for number in range(20)))
    running = asyncio.create_task(worker.run())
    await asyncio.sleep(5)
    state = "hangs"
    await asyncio.sleep(36)
    assert {topic for topic, _ in probes} == set(topics)
    assert max(count for _, count in probes) <= max_probes
    await worker.send("mails", 0)
    assert await world.until(lambda: done == ["mails"], 1 if concurrency > 1 else 11)
    state = "works"
    assert await world.until(lambda: len(done) == 61, 20)
    worker.stop()
    await running


@pytest.mark.parametrize(
    ("concurrency", "limit", "other_topics", "pauses"),
    every(
        2,
        [
            (16, None, [], [1, 1, 1, 1, 1, 1, 1, 2, 4, 8]),
            (2, None, [], [2]),
            (4, None, ["mails"], [1, 2]),
            (16, 4, ["mails"], [1, 2, 4]),
        ],
    ),
)
@simulated(seeds=1, faults=())
async def test_probes_that_never_return_double_the_pause(world, concurrency, limit, other_topics, pauses):
    cluster = await world.kafka(1, dict.fromkeys(["calls", *other_topics], 1))
    worker = Worker("shop", bootstrap=cluster.bootstrap, store="memory:", concurrency=concurrency, stop_seconds=0)
    state, probes, done = "refuses", [], []

    @worker.on("calls", wait_on=ConnectionError, concurrency=limit)
    async def call(message):
        if state == "refuses":
            raise ConnectionError
        if state == "hangs":
            probes.append(world.now)
            await asyncio.Event().wait()
        done.append(message.topic)

    for topic in other_topics:
        worker.on(topic)(lambda message: done.append(message.topic))
    await asyncio.gather(*(worker.send("calls", number) for number in range(30)))
    running = asyncio.create_task(worker.run())
    await asyncio.sleep(5)
    state = "hangs"
    await asyncio.sleep(25)
    assert [round(later - earlier) for earlier, later in pairwise(probes)] == pauses
    state = "works"
    for topic in other_topics:
        await worker.send(topic, 0)
        assert await world.until(lambda: done, 1)
    if len(probes) < concurrency and not other_topics:
        assert await world.until(lambda: len(done) == 30 - len(probes), 16)
    worker.stop()
    await running


@pytest.mark.parametrize("other_topics", size([["orders"]], [[], ["orders"]]), ids=str)
@simulated(seeds=1, faults=())
async def test_long_probes_of_one_topic_leave_room_for_those_of_another(world, other_topics):
    cluster = await world.kafka(1, dict.fromkeys(["videos", "mails", *other_topics], 1))
    worker, down, sent = Worker("shop", bootstrap=cluster.bootstrap, concurrency=6), {"videos", "mails"}, []

    @worker.on("videos", wait_on=ConnectionError)
    async def convert(video):
        if "videos" in down:
            raise ConnectionError
        await world.until(lambda: sent, 60)

    @worker.on("mails", wait_on=ConnectionError)
    async def send(mail):
        if "mails" in down:
            raise ConnectionError
        sent.append(mail)

    for topic in other_topics:
        worker.on(topic)(print)
    running = asyncio.create_task(worker.run())
    for topic in sorted(down):
        await asyncio.sleep(1.5)  # so the two topics do not probe at the same moment
        await asyncio.gather(*(worker.send(topic, number) for number in range(20)))
    for topic in ("videos", "mails"):
        await asyncio.sleep(12)
        down.remove(topic)
    assert await world.until(lambda: sent, 3)
    worker.stop()
    await running
