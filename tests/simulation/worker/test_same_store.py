"""Under a guarantee with leases, a newcomer with another store stops. Nobody else does, and no job is disturbed."""

from __future__ import annotations

import asyncio

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.coordinator.assignors.roundrobin import RoundRobinPartitionAssignor

from support.sizes import seeds, sweep
from tautolog.testing import simulated
from tautolog.worker import Worker, WorkerError
from tautolog.worker.group.handovers import DELIMITER, _Assignor
from tautolog.worker.group.membership import Membership
from tautolog.worker.group.same_store import Announcement, Verdict, compare_stores
from tautolog.worker.store.retrying import RetryingStore

KAFKA = {"session_timeout_ms": 6000, "heartbeat_interval_ms": 1000}


class Group:
    """`runs` has the host and the partition of each job that has begun, and `errors` why a host's worker has ended."""

    def __init__(self, world, guarantee="lease"):
        self.world = world
        self.guarantee = guarantee
        self.runs = []
        self.ended = 0
        self.errors = {}

    async def prepare(self, **options):
        self.cluster = await self.world.kafka(1, {"jobs": 2})
        self.redis = await self.world.redis(**options)
        return self

    def start(self, host, store, **kafka):
        async def work():
            settings = {"store": store, "guarantee": self.guarantee, "kafka": KAFKA | kafka, "stop_seconds": 1}
            worker = Worker("jobs", bootstrap=self.cluster.bootstrap, **settings)

            @worker.on("jobs")
            async def export(job):
                self.runs.append((host, job.partition))
                await asyncio.sleep(int(job.value))
                self.ended += 1

            try:
                await worker.run()
            except WorkerError as error:
                self.errors[host] = str(error)

        return self.world.host(host).run(work)

    async def send(self, seconds=0):
        """Send a job to each partition, and return the hosts that get them."""
        before = len(self.runs)
        async with AIOKafkaProducer(bootstrap_servers=self.cluster.bootstrap) as producer:
            for partition in range(2):
                await producer.send("jobs", b"%d" % seconds, partition=partition)
        assert await self.world.until(lambda: len(self.runs) == before + 2, 60)
        return {host for host, _ in self.runs[before:]}


@pytest.mark.quick("lease")
@pytest.mark.parametrize("guarantee", ["lease", "inbox"])
@simulated(seeds=seeds(1, 5), faults=())
async def test_newcomers_with_another_store_stop_and_disturb_no_job(world, guarantee):
    group = await Group(world, guarantee).prepare()
    group.start("senior", group.redis.url)
    await group.send(seconds=15)
    for host in ("second", "third"):
        group.start(host, group.redis.url.removesuffix("/0") + "/1")
    assert await world.until(lambda: group.ended == 2, 20)
    assert sorted(group.errors) == ["second", "third"]
    assert "to change the store, stop all workers first" in group.errors["second"]
    assert sorted(group.runs) == [("senior", 0), ("senior", 1)]


@pytest.mark.slow
@simulated(seeds=seeds(1, 5), faults=())
async def test_emptied_store_is_still_the_same(world):
    group = await Group(world).prepare(keeps_data=False)
    group.start("senior", group.redis.url)
    await group.send()
    await asyncio.sleep(1)
    group.redis.restart()
    group.start("second", group.redis.url)
    await asyncio.sleep(30)
    assert (group.errors, await group.send()) == ({}, {"senior", "second"})


@pytest.mark.slow
@simulated(seeds=seeds(1, 5), faults=())
async def test_newcomer_waits_while_the_store_of_the_group_does_not_respond(world):
    group = await Group(world).prepare()
    group.start("senior", group.redis.url)
    await group.send()
    group.redis.kill()
    group.start("second", "memory:")
    await asyncio.sleep(25)
    assert group.errors == {}
    group.redis.restart()
    assert await group.send() == {"senior"}
    assert await world.until(lambda: list(group.errors) == ["second"], 70)


@pytest.mark.slow
@simulated(seeds=seeds(1, 5), faults=())
async def test_static_member_is_checked_at_each_restart(world):
    group = await Group(world).prepare()
    group.start("senior", group.redis.url, group_instance_id="1")
    await group.send()
    host = group.start("second", group.redis.url, group_instance_id="2")
    await asyncio.sleep(5)
    host.stop()
    assert await world.until(lambda: not host.is_running, 5)
    group.start("wrong", "memory:", group_instance_id="2")
    assert await world.until(lambda: group.errors, 20)
    group.start("corrected", group.redis.url, group_instance_id="2")
    await asyncio.sleep(8)
    assert (list(group.errors), await group.send()) == (["wrong"], {"senior", "corrected"})


@pytest.mark.quick("redis")
@pytest.mark.parametrize("kind", ["sqlite", "redis"])
@simulated(seeds=seeds(1, 5), faults=())
async def test_newcomer_with_a_copy_of_the_store_stops_and_one_with_the_original_does_not(world, monkeypatch, kind):
    """All stores get one id, as if they came from one backup."""
    record = RetryingStore.record
    monkeypatch.setattr(
        RetryingStore, "record", lambda store, name, value: record(store, name, "0123abcd" if name == "id" else value)
    )
    group = await Group(world).prepare()
    original, copy = "sqlite:///jobs.db", "sqlite:///copy.db"
    if kind == "redis":
        original, copy = group.redis.url, group.redis.url.removesuffix("/0") + "/1"
    group.start("senior", original)
    await group.send()
    group.start("second", copy)
    group.start("third", original)
    await asyncio.sleep(12)
    assert (list(group.errors), await group.send()) == (["second"], {"senior", "third"})


@pytest.mark.slow
@simulated(seeds=seeds(1, 5), faults=())
async def test_workers_that_start_together_do_not_wait_for_each_other(world, monkeypatch):
    monkeypatch.setattr(Membership, "_stay_out", lambda *_: pytest.fail("a worker was kept out"))
    group = await Group(world).prepare()
    for host in ("first", "second", "third"):
        group.start(host, group.redis.url)
    await group.send()


@pytest.mark.slow
@simulated(seeds=seeds(1, 5), faults=())
async def test_newcomer_stops_under_a_leader_that_compares_no_stores(world, monkeypatch):
    """As a leader that is no worker."""

    def assign(assignor, cluster, members):
        return assignor._assign(cluster, members, {})

    monkeypatch.setattr(_Assignor, "assign", assign)
    group = await Group(world).prepare()
    group.start("senior", group.redis.url)
    await group.send()
    group.start("second", "memory:")
    assert await world.until(lambda: group.errors, 20)
    assert (list(group.errors), await group.send()) == (["second"], {"senior"})


class AssignorOf013(RoundRobinPartitionAssignor):
    @classmethod
    def metadata(cls, topics):
        subscription = super().metadata(topics)
        subscription.user_data = DELIMITER + b'{"store": ["7 "], "busy": []}' + DELIMITER
        return subscription


@sweep(each=["leader"])
@pytest.mark.slow
@pytest.mark.parametrize("guarantee", ["lease", "transactional"])
@pytest.mark.parametrize("leader", ["old", "new"])
@simulated(seeds=seeds(1, 5), faults=())
async def test_worker_never_shares_the_partitions_with_one_that_is_too_old(world, leader, guarantee):
    group = await Group(world, guarantee).prepare()
    if leader == "new":
        group.start("new", group.redis.url)
        await asyncio.sleep(10)
    settings = {"bootstrap_servers": group.cluster.bootstrap, "partition_assignment_strategy": [AssignorOf013]}
    async with AIOKafkaConsumer("jobs", group_id="jobs", **settings) as old:
        if leader == "old":
            group.start("new", group.redis.url)
            assert await world.until(lambda: group.errors, 20)
            assert "0.13 or older" in group.errors["new"]
        else:
            assert (old.assignment(), await group.send(), group.errors) == (set(), {"new"}, {})


@pytest.mark.parametrize(
    ("reports", "since", "verdict"),
    [({"a": True}, None, None), ({}, None, Verdict.WAIT), ({"b": False}, None, Verdict.STOP), ({"b": True}, 2, None)],
    ids=["same", "no reports", "copy", "accepted before a failover"],
)
def test_store_is_told_from_a_copy_by_its_reports(reports, since, verdict):
    senior = said("id ", since=1, reports={"a": True})
    newcomer = said("id ", since=since, reports=reports)
    assert compare_stores({"senior": senior, "newcomer": newcomer}).get("newcomer") == verdict


def said(*names, is_current=True, needs_leases=True, **fields):
    return Announcement(store=names, is_current=is_current, needs_leases=needs_leases, waits=1, **fields)


def test_announcement_of_a_later_release_is_read():
    assert Announcement.decode(b'{"waits": 2, "version": "9.0", "new": 1}') == Announcement(waits=2, version="9.0")


@pytest.mark.parametrize(
    ("senior", "newcomer", "verdict"),
    [
        (said("a one", since=1), said("a another"), None),
        (said("a ", since=1), said("b ", needs_leases=False), None),
        (said("a ", since=1), said("b ", since=2), Verdict.STOP),
        (said("a ", since=1), said(is_current=False), Verdict.WAIT),
        (said("a ", "7 ", since=1), said("a "), None),
    ],
    ids=["other host", "no leases", "expelled and back", "no response", "second name of 0.14"],
)
def test_only_a_proved_difference_stops_a_worker(senior, newcomer, verdict):
    assert compare_stores({"senior": senior, "newcomer": newcomer}) == ({"newcomer": verdict} if verdict else {})


def test_majority_decides_among_workers_that_start_together():
    assert compare_stores({"a": said("wrong "), "b": said("right "), "c": said("right ")}) == {"a": Verdict.STOP}
