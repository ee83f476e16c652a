"""A handler that still runs keeps its message. The jobs here outlast `stop_seconds`, the session, the lease and the rebalance timeout.

`Jobs.check` has the rules for every scenario:

* A process never runs two messages of one key at the same time. With "lease", no two processes do.
* No message of a key starts before the one before it has had a whole run.
* A rebalance and an outage use up no retry.
"""

from __future__ import annotations

import asyncio
import math
import random
import socket
import time
from itertools import combinations

import attrs
import pytest
from aiokafka import AIOKafkaProducer
from redis.asyncio import Redis

from support.sizes import seeds, size, sweep
from tautolog.testing import simulated
from tautolog.worker import Worker
from tautolog.worker.group import observer, work
from tautolog.worker.group.handovers import Handovers
from tautolog.worker.handling import hangs
from tautolog.worker.partition.leases import Leases
from tautolog.worker.worker import mark_autoscaled, retire

pytestmark = pytest.mark.slow

GUARANTEES = ["at-least-once", "lease", "inbox", "transactional"]
LONG, STOP_SECONDS = 22, 3
KAFKA = {
    "session_timeout_ms": 6000,
    "heartbeat_interval_ms": 1000,
    "rebalance_timeout_ms": 10_000,
    "fetch_max_wait_ms": 2000,
}


@attrs.define
class Run:
    host: str
    partition: int
    key: bytes
    offset: int
    attempt: int
    begin: float
    end: float = math.inf
    whole: bool = False


class Jobs:
    """Workers whose handler sleeps for as many seconds as its message says. `kind` is "plain", "async" or "to_thread"."""

    def __init__(self, world, guarantee, kind, **settings):
        self.world, self.kind, self.runs = world, kind, []
        self.settings = {"guarantee": guarantee, "stop_seconds": STOP_SECONDS, "kafka": KAFKA, **settings}
        self.timeout, self.slow_host = math.inf, None

    async def prepare(self, partitions=2):
        self.cluster = await self.world.kafka(brokers=1, topics={"jobs": partitions})
        self.settings |= {"bootstrap": self.cluster.bootstrap, "store": (await self.world.redis()).url}
        return self

    async def send(self, *messages):
        """Each message is its partition, its key and its seconds."""
        async with AIOKafkaProducer(bootstrap_servers=self.cluster.bootstrap) as producer:
            for partition, key, seconds in messages:
                await producer.send("jobs", b"%d" % seconds, key, partition)

    def start(self, host):
        return self.world.host(host).run(lambda: self.work(host))

    async def work(self, host):
        await self.worker(host).run()

    def worker(self, host):
        def begin(job):
            self.runs.append(Run(host, job.partition, job.key, job.offset, job.attempt, self.world.now))
            return self.runs[-1]

        def plain(job):
            run = begin(job)
            time.sleep(int(job.value))
            run.end, run.whole = self.world.now, True

        async def asynchronous(job):
            run = begin(job)
            try:
                await asyncio.sleep(LONG if host == self.slow_host else int(job.value))
                run.whole = True
            finally:
                run.end = self.world.now

        async def to_thread(job):
            await asyncio.to_thread(plain, job)

        worker = Worker("reports", **self.settings)
        handler = {"plain": plain, "async": asynchronous, "to_thread": to_thread}[self.kind]
        worker.on("jobs", timeout=self.timeout, retries=1)(handler)
        return worker

    def of(self, partition, offset):
        return [run for run in self.runs if (run.partition, run.offset) == (partition, offset)]

    async def begun(self, count):
        assert await self.world.until(lambda: len(self.runs) >= count, 60)

    async def done(self, *places, within=200):
        assert await self.world.until(lambda: all(any(run.whole for run in self.of(*one)) for one in places), within)

    def check(self, *, apart=True, attempts=(1,)):
        """`apart` says whether the runs of different processes must not overlap either."""
        for first, second in combinations(self.runs, 2):
            if (first.partition, first.key) == (second.partition, second.key):
                assert first.end <= second.begin or not (apart or first.host == second.host), (first, second)
                if first.offset < second.offset:
                    assert any(run.whole and run.end <= second.begin for run in self.of(first.partition, first.offset))
        assert {run.attempt for run in self.runs} == set(attempts)


TWO_KEYS = [(partition, b"k", seconds) for partition in (0, 1) for seconds in (LONG, 0)]


@sweep()
@pytest.mark.parametrize("guarantee", size(["at-least-once", "lease", "transactional"], GUARANTEES))
@simulated(seeds=seeds(1, 5), faults=())
async def test_plain_jobs_run_once_through_a_rebalance_and_hold_up_no_other_partition(world, guarantee):
    jobs = await Jobs(world, guarantee, "plain").prepare(partitions=4)
    await jobs.send(*TWO_KEYS)
    jobs.start("first")
    await jobs.begun(2)
    jobs.start("second")
    await asyncio.sleep(5)
    await jobs.send(*((partition, b"quick", 0) for partition in range(4)))
    await jobs.done((2, 0), (3, 0), within=3)
    assert {jobs.of(partition, 0)[0].host for partition in (2, 3)} == {"first", "second"}
    await asyncio.sleep(2)
    assert [run.host for partition in (0, 1) for run in jobs.of(partition, 2)] == ["first"], "only the moved one waits"
    await jobs.done((0, 1), (1, 1), (0, 2), (1, 2))
    await asyncio.sleep(3)
    jobs.check()
    assert len(jobs.runs) == 8
    assert {jobs.of(partition, 1)[0].host for partition in (0, 1)} == {"first", "second"}


@pytest.mark.parametrize("guarantee", size(["inbox"], GUARANTEES))
@pytest.mark.parametrize("kind", size(["async"], ["async", "to_thread"]))
@simulated(seeds=seeds(1, 5), faults=())
async def test_rebalance_cancels_only_the_async_job_whose_partition_moves(world, kind, guarantee):
    jobs = await Jobs(world, guarantee, kind).prepare()
    await jobs.send(*TWO_KEYS)
    jobs.start("first")
    await jobs.begun(2)
    jobs.start("second")
    await jobs.done((0, 1), (1, 1))
    jobs.check()
    assert sorted([run.host for run in jobs.of(one, 0)] for one in (0, 1)) == [["first"], ["first", "second"]]


@simulated(seeds=seeds(1, 5), faults=())
async def test_worker_that_stops_gives_its_other_partitions_away_and_finishes_its_job(world):
    jobs = await Jobs(world, "at-least-once", "async", stop_seconds=600).prepare(partitions=4)
    await jobs.send((0, b"k", LONG), (0, b"k", 0))
    first = jobs.start("first")
    await jobs.begun(1)
    first.stop()
    await asyncio.sleep(2)
    await jobs.send(*((partition, b"quick", 0) for partition in (1, 2, 3)))
    jobs.start("second")
    await jobs.done((1, 0), (2, 0), (3, 0), within=10)
    await jobs.done((0, 1))
    await first.result()
    jobs.check()
    assert [run.host for run in jobs.runs] == ["first", *["second"] * 4]


@pytest.mark.parametrize("kind", size(["async"], ["async", "plain"]))
@simulated(seeds=seeds(1, 5), faults=())
async def test_worker_that_is_cut_off_cancels_its_handler_before_its_lease_ends(world, kind):
    """A thread runs on, so only its own process waits for it."""
    jobs = await Jobs(world, "lease", kind).prepare(partitions=1)
    await jobs.send((0, b"k", LONG), (0, b"k", 0))
    first = jobs.start("first")
    await jobs.begun(1)
    first.cut_off()
    jobs.start("second")
    await jobs.begun(2)
    first.resume()
    await jobs.done((0, 1))
    jobs.check(apart=kind == "async")
    assert jobs.runs[0].whole == (kind == "plain")


@pytest.mark.parametrize(("kind", "runs"), [("async", 2), ("plain", 1)])
@simulated(seeds=seeds(1, 5), faults=())
async def test_outage_of_the_store_uses_up_no_retry_and_repeats_no_finished_thread(world, kind, runs):
    jobs = await Jobs(world, "lease", kind).prepare(partitions=1)
    await jobs.send((0, b"k", 20), (0, b"k", 0))
    jobs.start("first")
    await jobs.begun(1)
    world.host("redis").kill()
    await asyncio.sleep(30)
    world.host("redis").restart()
    await jobs.done((0, 1))
    jobs.check()
    assert len(jobs.of(0, 0)) == runs


@simulated(seeds=seeds(1, 5), faults=())
async def test_thread_keeps_its_partition_while_its_worker_leaves_the_group_and_joins_again(world, monkeypatch):
    monkeypatch.setattr(observer, "SILENCE_SECONDS", 5)
    jobs = await Jobs(world, "at-least-once", "plain").prepare()
    await jobs.send((0, b"k", 70), (0, b"k", 0))
    first = jobs.start("first")
    await jobs.begun(1)
    first.cut_off(world.host("kafka-1"))
    await asyncio.sleep(15)
    first.resume()
    await jobs.send((1, b"quick", 0))
    await jobs.done((1, 0), within=40)
    await jobs.done((0, 1))
    jobs.check()
    assert len(jobs.runs) == 3


@pytest.mark.parametrize("guarantee", size(["at-least-once"], GUARANTEES))
@simulated(seeds=seeds(1, 5), faults=())
async def test_thread_keeps_its_partition_if_the_group_expels_its_worker(world, guarantee):
    """Nobody tells a worker that its session has expired, so it has no rebalance."""
    jobs = await Jobs(world, guarantee, "plain").prepare(partitions=1)
    await jobs.send((0, b"k", 14))
    first = jobs.start("first")
    await jobs.begun(1)
    first.cut_off(world.host("kafka-1"))
    await jobs.send((0, b"k", 0))
    jobs.start("second")
    await jobs.done((0, 1))
    jobs.check()
    assert len(jobs.of(0, 0)) == 1 or guarantee == "transactional", "its commit cannot reach Kafka"


@pytest.mark.parametrize("guarantee", size(["inbox"], ["inbox", "lease"]))
@simulated(seeds=seeds(1, 5), faults=())
async def test_thread_keeps_a_partition_whose_lease_the_store_has_lost(world, monkeypatch, guarantee):
    monkeypatch.setattr(work, "LOST_SECONDS", 1)
    jobs = await Jobs(world, guarantee, "plain").prepare(partitions=1)
    await jobs.send((0, b"k", 14))
    jobs.start("first")
    await jobs.begun(1)
    async with Redis.from_url(jobs.settings["store"]) as client:
        await client.delete(*await client.keys("*:holder:*"), *await client.keys("*:lease:*"))
    await asyncio.sleep(6)
    jobs.start("second")
    await jobs.begun(2)
    jobs.check()


@simulated(seeds=seeds(1, 5), faults=())
async def test_partition_does_not_go_on_if_another_worker_has_had_it_in_between(world):
    jobs = await Jobs(world, "at-least-once", "async").prepare(partitions=1)
    jobs.slow_host = "first"
    await jobs.send((0, b"k", 0), (0, b"k", 0))
    first = jobs.start("first")
    await jobs.begun(1)
    first.pause()
    second = jobs.start("second")
    await jobs.done((0, 1))
    second.stop()
    await second.result()
    await jobs.send((0, b"k", 0))
    first.resume()
    await jobs.done((0, 2))
    assert [run.host for run in jobs.of(0, 1)] == ["second"]


@simulated(seeds=1, faults=())
async def test_next_run_of_a_worker_waits_for_the_thread_of_its_last_run(world):
    jobs = await Jobs(world, "at-least-once", "plain").prepare(partitions=1)
    await jobs.send((0, b"k", 20))

    async def run_twice():
        worker = jobs.worker("first")
        asyncio.get_running_loop().call_later(5, worker.stop)
        await worker.run()
        await worker.run()

    world.host("first").run(run_twice)
    await jobs.begun(2)
    jobs.check()


@simulated(seeds=1, faults=())
async def test_retry_after_a_timeout_waits_for_the_thread_of_an_async_handler(world):
    jobs = await Jobs(world, "at-least-once", "to_thread").prepare(partitions=1)
    jobs.timeout = 1
    await jobs.send((0, b"k", 5), (0, b"k", 0))
    jobs.start("first")
    await jobs.done((0, 1))
    jobs.check(attempts=(1, 2))


@pytest.mark.parametrize("guarantee", size(["lease"], GUARANTEES))
@pytest.mark.parametrize("kind", size(["async"], ["async", "plain"]))
@simulated(seeds=seeds(1, 20), faults=())
async def test_rules_hold_through_deployments_and_lost_networks(world, kind, guarantee):
    jobs = await Jobs(world, guarantee, kind).prepare(partitions=3)
    messages = [(number % 3, b"%d" % (number % 2), random.choice([0, 2, 8, 20])) for number in range(18)]
    await jobs.send(*messages)
    hosts = [jobs.start(name) for name in ("first", "second")]
    for number in range(4):
        await asyncio.sleep(random.uniform(0, 10))
        host = random.choice(hosts)
        if random.random() < 0.5:
            hosts.append(jobs.start(f"new-{number}"))
        else:
            host.cut_off(*random.choice([(), [world.host("redis")], [world.host("kafka-1")]]))
            await asyncio.sleep(random.uniform(0, 25))
            host.resume()
    await jobs.done(*((number % 3, number // 3) for number in range(18)), within=400)
    jobs.check(apart=(guarantee, kind) == ("lease", "async"))


@sweep(each=["other"])
@pytest.mark.parametrize(
    ("other", "stops"), [("own store", False), ("own store", True), ("old joins", False), ("old leads", False)]
)
@simulated(seeds=seeds(1, 5), faults=())
async def test_job_runs_once_if_the_next_owner_cannot_wait_for_it(world, monkeypatch, other, stops):
    """The next owner has another store, or knows no handover, like a worker of 0.4."""
    jobs = await Jobs(world, "at-least-once", "async", stop_seconds=30).prepare()
    if other == "own store":
        jobs.settings["store"] = "memory:"
    else:
        act_like_an_old_release(monkeypatch, "second")
    if other == "old leads":
        jobs.start("second")
        await asyncio.sleep(8)
    first = jobs.start("first")
    await asyncio.sleep(8)
    await jobs.send(*((partition, b"k", seconds) for partition in (0, 1) for seconds in (9, 0)))
    await jobs.begun(2)
    if stops or other == "old leads":
        first.stop()
    if other != "old leads":
        jobs.start("second")
    await jobs.done((0, 1), (1, 1))
    await asyncio.sleep(5)
    await jobs.send((0, b"k", 0), (1, b"k", 0))
    await jobs.done((0, 2), (1, 2))
    jobs.check()
    assert len(jobs.runs) == 6
    assert "second" in {run.host for run in jobs.runs[4:]}, "it gets its share in the end"


@simulated(seeds=seeds(1, 5), faults=())
async def test_async_job_is_cancelled_before_a_worker_with_another_store_gets_it(world):
    jobs = await Jobs(world, "at-least-once", "async").prepare()
    jobs.settings["store"] = "memory:"
    await jobs.send(*TWO_KEYS)
    jobs.start("first")
    await jobs.begun(2)
    jobs.start("second")
    await jobs.done((0, 1), (1, 1))
    jobs.check()
    assert {run.host for run in jobs.runs} == {"first", "second"}


@pytest.mark.parametrize("guarantee", size(["transactional"], GUARANTEES))
@simulated(seeds=seeds(1, 5), faults=())
async def test_retry_keeps_its_time_through_deployments(world, guarantee):
    jobs, attempts = await Jobs(world, guarantee, "async").prepare(partitions=1), []

    async def call(job):
        attempts.append((job.attempt, world.now))
        raise ConnectionError

    async def work():
        worker = Worker("reports", **jobs.settings)
        worker.on("jobs", first_delay=40, longest_delay=40)(call)
        await worker.run()

    await jobs.send((0, b"k", 0))
    for name in ("first", "second", "third"):
        host = world.host(name).run(work)
        await asyncio.sleep(5)
        if name != "third":
            host.stop()
    assert await world.until(lambda: len(attempts) > 1, 60)
    assert [number for number, _ in attempts] == [1, 2]
    assert 20 <= attempts[1][1] - attempts[0][1] <= 41


def act_like_an_old_release(monkeypatch, host):
    """The worker of this host announces nothing, and does not look for the lease of a handover."""

    def replace(kind, name, old):
        new = getattr(kind, name)

        def either(*arguments):
            return (old if socket.gethostname() == host else new)(*arguments)

        monkeypatch.setattr(kind, name, either)

    async def all_free(_, names):
        return names

    replace(Leases, "free", all_free)
    replace(Handovers, "announced", lambda _, settings: settings)


def start_autoscaled(jobs, host, retires=lambda: False, stops=lambda: False):
    """Start a worker that retires, and then stops, when these conditions hold. Return a list that gets the time of its end."""

    async def work():
        worker = jobs.worker(host)
        mark_autoscaled(worker)
        running = asyncio.create_task(worker.run())
        for condition, action in (retires, retire), (stops, Worker.stop):
            while not (condition() or running.done()):
                await asyncio.wait([running], timeout=0.5)
            action(worker)
        await running
        ended.append(jobs.world.now)

    ended = []
    jobs.world.host(host).run(work)
    return ended


@pytest.mark.parametrize("guarantee", size(GUARANTEES[:1], GUARANTEES))
@simulated(seeds=seeds(1, 5), faults=())
async def test_autoscaling_ends_no_job(world, guarantee):
    """A new worker takes one partition from its running job, and then the first worker retires during both jobs."""
    jobs = await Jobs(world, guarantee, "async").prepare()
    await jobs.send(*TWO_KEYS)
    ended = start_autoscaled(jobs, "first", retires=lambda: jobs.runs and world.now > jobs.runs[0].begin + 10)
    await jobs.begun(2)
    start_autoscaled(jobs, "second")
    await jobs.done((0, 1), (1, 1))
    assert await world.until(lambda: ended, 10)
    assert [(run.host, run.whole) for run in jobs.runs] == [("first", True)] * 2 + [("second", True)] * 2
    jobs.check()


@pytest.mark.parametrize("cause", ["signal", "hang"])
@simulated(seeds=seeds(1, 5), faults=())
async def test_retiring_worker_does_not_wait_for_ever(world, cause, monkeypatch):
    monkeypatch.setattr(hangs, "HANG_SECONDS", 8 if cause == "hang" else 300)
    jobs = await Jobs(world, "at-least-once", "async").prepare()
    jobs.timeout = None
    await jobs.send((0, b"k", 1000))
    ended = start_autoscaled(
        jobs, "first", lambda: jobs.runs, stops=lambda: cause == "signal" and world.now > jobs.runs[0].begin + 5
    )
    assert await world.until(lambda: ended, 30)
    assert 8 <= jobs.runs[0].end - jobs.runs[0].begin < 10
