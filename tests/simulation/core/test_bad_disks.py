"""A broker whose disk is full or stalled hands its partitions over, serves what nobody else can, and returns by itself."""

import errno

import pytest

from support.clusters.sim_lab import Lab, commit
from tautolog.core.disk_state import DiskProblemKind
from tautolog.core.metadata.disks import is_offline
from tautolog.core.quorum import reader
from tautolog.core.quorum.voter_changes import remove_voter
from tautolog.net.disk import directory
from tautolog.net.monitor.health import why_not_ready
from tautolog.net.server.node import Fsync
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from tautolog.sim.clients.admin import Admin
from tautolog.sim.clients.link import Destination
from tautolog.sim.clients.scripts import Ask, ScriptClient
from tautolog.sim.cluster import PORT
from tautolog.sim.scheduler import MILLISECOND

pytestmark = pytest.mark.slow

NOTE_MS = 3000
"""After this time, a node has stored how far the new metadata is committed."""
NO_RESERVE = {"disk.reserve.bytes": "0"}
SMALL_SEGMENTS = {"segment.ms": "1"}


class Brokers(Lab):
    """A cluster with the topic `orders`, which has one partition for each broker."""

    def __init__(self, count=3, settings=(), fsync=Fsync.INTERVAL, configs=()):
        super().__init__(count, settings, configs, partitions=count, fsync=fsync)

    @property
    def follower(self):
        return next(one for one in self.brokers if one is not self.controller)

    def states(self, broker):
        """The partitions, as this broker knows them."""
        return [state for topic in broker.node.image.topics.values() for state in topic.partitions]

    def is_out(self, broker):
        return not any(broker.node.node_id in state.isr for state in self.states(broker))

    def is_whole(self):
        states = [state for one in self.brokers for state in self.states(one)]
        return all(len(state.isr) == len(state.replicas) for state in states) and not any(
            why_not_ready(one.node) or any(map(is_offline, one.node.image.brokers.values())) for one in self.brokers
        )

    def led_by(self, broker):
        return next(index for index in range(len(self.brokers)) if self.cluster.leader("orders", index) is broker)

    def admin(self, action, *arguments):
        admin, results = self.client(f"admin-{self.now_ms}", Admin), []
        admin.act(getattr(admin.node, action), *arguments)
        assert self.until(lambda: results.extend(admin.node.take()) or results, 10_000)
        assert not results[0].error


def fill(*brokers):
    for broker in brokers:
        broker.disk.capacity = broker.disk.used_bytes


def segments(broker):
    folders = [name[:-1] for name in broker.disk.list("") if name.startswith("orders-0")]
    return [name for folder in folders for name in broker.disk.list(folder) if name.endswith(".log")]


@pytest.mark.quick("fill-disk-follower-settings2-interval")
@pytest.mark.parametrize(
    ("fault", "role", "settings", "fsync"),
    [
        ("fill-disk", "controller", {}, Fsync.INTERVAL),
        ("fill-disk", "controller", NO_RESERVE, Fsync.ALWAYS),
        ("fill-disk", "follower", NO_RESERVE, Fsync.INTERVAL),
        ("disk-stall", "controller", {}, Fsync.INTERVAL),
        ("disk-stall", "follower", {}, Fsync.ALWAYS),
    ],
)
def test_broker_hands_over_and_returns(fault, role, settings, fsync):
    with Brokers(3, settings, fsync) as lab:
        bad, producer = getattr(lab, role), lab.producer(request_timeout_ms=30_000)
        index = lab.led_by(bad)
        assert lab.sent(producer, b"before", partition=index).outcome == "ok"
        # A heartbeat waits for each write of metadata. With one under way, only the session timeout would end the stall.
        lab.run(NOTE_MS)
        lab.fault(fault, bad.name, for_ms=12_000)
        began_ms = lab.now_ms
        assert lab.sent(producer, b"during", partition=index).outcome == "ok"
        assert lab.until(lambda: lab.is_out(bad))
        assert lab.now_ms - began_ms < (3000 if fault == "fill-disk" else 9000)
        assert lab.sent(producer, b"handed over", 2000, partition=index).outcome == "ok"
        assert "the disk" in why_not_ready(bad.node)
        assert [one.kind for one in bad.node.problems.now()] == [
            "disk-full" if fault == "fill-disk" else "disk-stalled"
        ]
        assert not lab.until(lambda: not lab.is_out(bad), began_ms + 11_900 - lab.now_ms)
        bad.disk.capacity = None
        assert lab.until(lab.is_whole, 20_000)
        assert (bad.runs, bad.node.problems.now()) == (1, [])
        assert bad.node.replicas.get("orders", index).log_end_offset == 3


@pytest.mark.quick
def test_broker_with_a_stalled_disk_names_the_other_leaders_at_once():
    answers = []

    def script(host):
        answers.append((yield Ask(Destination(host, PORT), MetadataRequest([MetadataRequestTopic(name="orders")]), 9)))

    with Brokers(3, {"disk.stall.timeout.ms": "500"}, Fsync.ALWAYS) as lab:
        bad, producer = lab.follower, lab.producer()
        assert lab.sent(producer, b"before", partition=lab.led_by(bad)).outcome == "ok"
        lab.fault("disk-stall", bad.name, for_ms=12_000)
        lab.send(producer, b"not synced", partition=lab.led_by(bad))
        assert lab.until(lambda: bad.node.disk.problem, 2000)
        asker = ScriptClient(lab.world.choices.stream("asker"), script(bad.host), client_id="", request_timeout_ms=99)
        lab.world.add_client("asker", lambda _: asker).start()
        assert lab.until(lambda: answers, 100)
        assert len(answers[0].topics[0].partitions) == 3


def test_group_gets_another_coordinator():
    with Brokers() as lab:
        consumer = lab.consumer(group_id="g")
        consumer.act(lambda now: consumer.node.assign(now, [("orders", 0)]))
        assert not commit(lab, consumer, {("orders", 0): 0}).error
        bad = lab.cluster.leader("__consumer_offsets")
        fill(bad)
        assert lab.until(lambda: lab.is_out(bad), 3000)
        assert not commit(lab, consumer, {("orders", 0): 1}).error
        assert "g" not in bad.node.groups.groups


def test_slow_disk_with_a_long_queue_is_no_problem():
    with Brokers(1) as lab:
        (broker,) = lab.brokers
        lab.run(NOTE_MS)
        broker.machine.sync_ns = 2500 * MILLISECOND
        for index in range(200):
            broker.disk.append(f"busy/{index}", b"x")
        lab.run(1100)
        (sync,) = broker.disk.storage.running_syncs
        assert not lab.until(lambda: broker.node.disk.problem, 15_000)
        assert sync in broker.disk.storage.running_syncs


def test_stall_timeout_is_a_config():
    with Brokers(1, {"disk.stall.timeout.ms": "500"}) as lab:
        lab.fault("disk-stall", "broker-1", for_ms=2000)
        assert lab.until(lambda: lab.brokers[0].node.disk.problem, 800)
        assert lab.brokers[0].node.disk.problem.kind is DiskProblemKind.STALLED


def test_one_sync_that_hangs_is_a_stall_although_small_writes_work():
    with Brokers(1, {"disk.stall.timeout.ms": "500"}) as lab:
        (broker,) = lab.brokers
        lab.run(1100)
        broker.disk.append("busy/1", b"x")
        sync = broker.disk.begin_sync("busy")
        assert not lab.until(lambda: broker.node.disk.problem, 2900)
        assert lab.until(lambda: broker.node.disk.problem, 500)
        assert not lab.until(lambda: not broker.node.disk.problem, 2000)
        sync.run()
        broker.disk.end_sync(sync)
        assert lab.until(lambda: not broker.node.disk.problem, 500)


@pytest.mark.parametrize(("number", "kind"), [(errno.EROFS, DiskProblemKind.FAILING), (errno.EMFILE, None)])
def test_other_errors_count_if_they_are_those_of_the_disk(monkeypatch, number, kind):
    def refuse(_):
        raise OSError(number, "refused")

    with Brokers(1) as lab:
        (broker,) = lab.brokers
        monkeypatch.setattr(broker.disk.system, "try_write", refuse)
        lab.run(5000)
        assert getattr(broker.node.disk.problem, "kind", None) is kind
        monkeypatch.undo()
        assert lab.until(lambda: not broker.node.disk.problem, 5000)


def test_each_relapse_doubles_the_wait():
    with Brokers(1) as lab:
        (broker,), waits = lab.brokers, []
        for _ in range(3):
            fill(broker)
            assert lab.until(lambda: broker.node.disk.problem, 3000)
            broker.disk.capacity = broker.disk.used_bytes + (5 << 20)  # more than the least, but not ample
            assert not lab.until(lambda: not broker.node.disk.problem, 5000)
            broker.disk.capacity, began_ms = None, lab.now_ms
            assert lab.until(lambda: not broker.node.disk.problem)
            waits.append(round((lab.now_ms - began_ms) / 1000))
        assert [wait - waits[0] for wait in waits] == [0, 3, 9]


def test_broker_without_a_reserve_follows_a_new_controller_and_its_snapshots(monkeypatch):
    settings = NO_RESERVE | {"metadata.log.max.record.bytes.between.snapshots": "1"}
    monkeypatch.setattr(reader, "PAUSE_MS", 500)  # the leader drops its records meanwhile
    with Brokers(5, settings) as lab:
        bad, first = lab.follower, lab.controller
        fill(bad)
        assert lab.until(lambda: lab.is_out(bad), 4000)
        first.kill()
        assert lab.until(lambda: bad.node.image.brokers[lab.brokers.index(first) + 1].fenced, 5000)
        assert not lab.until(lambda: lab.controller.node.image.brokers[bad.node.node_id].fenced, 10_000)
        bad.disk.capacity = None
        first.start()
        assert lab.until(lambda: first.is_serving and lab.is_whole(), 20_000)
        assert bad.runs == 1


@pytest.mark.parametrize("fault", ["fill-disk", "disk-stall"])
def test_broker_without_a_vote_finds_the_next_controller(fault):
    with Brokers(4, NO_RESERVE | {"disk.stall.timeout.ms": "500"}) as lab:
        bad, first = lab.follower, lab.controller
        lab.run(NOTE_MS)
        remove_voter(first.node.quorum, None, bad.node.node_id, bad.node.quorum.directory_id)
        lab.run(NOTE_MS)
        assert not bad.node.quorum.is_voter
        lab.fault(fault, bad.name, for_ms=60_000)
        assert lab.until(lambda: lab.is_out(bad), 4000)
        first.kill()
        assert lab.until(lambda: bad.node.image.brokers[lab.brokers.index(first) + 1].fenced, 20_000)


@pytest.mark.parametrize("count", [1, 3])
def test_reads_and_the_deletion_of_a_topic_work_if_all_disks_are_full(count):
    with Brokers(count, {"min.insync.replicas": str(min(count, 2))}) as lab:
        assert lab.sent(lab.producer(), b"kept").outcome == "ok"
        fill(*lab.brokers)
        lab.run(4000)
        assert all(one.node.disk.problem for one in lab.brokers)
        assert lab.read_all() == [b"kept"]
        lab.admin("delete_topic", "orders")
        assert lab.until(lambda: not any(map(segments, lab.brokers)), 2000)


def test_last_replica_hands_over_when_another_has_caught_up():
    with Brokers(3, {"min.insync.replicas": "1"}) as lab:
        bad = lab.controller
        fill(*(one for one in lab.brokers if one is not bad))
        assert lab.until(lambda: all(state.isr == [bad.node.node_id] for state in lab.states(bad)), 3000)
        assert lab.sent(lab.producer(), b"only here").outcome == "ok"
        fill(bad)
        lab.run(3000)
        assert lab.read_all() == [b"only here"]
        lab.follower.disk.capacity = None
        assert lab.until(lambda: lab.is_out(bad), 10_000)
        assert lab.read_all("second") == [b"only here"]


@pytest.mark.parametrize("end", ["kill", "stop"])
def test_single_broker_starts_on_a_full_disk_and_frees_it(end):
    with Brokers(1, configs=SMALL_SEGMENTS) as lab:
        (broker,), producer = lab.brokers, lab.producer()
        for _ in range(3):
            assert lab.sent(producer, bytes(1000)).outcome == "ok"
            lab.run(10)
        fill(broker)
        getattr(broker, end)()
        assert lab.until(lambda: not broker.is_alive)
        fill(broker)
        broker.start()
        assert lab.until(lambda: broker.is_serving, 1000)
        assert len(lab.read_all()) == 3
        assert lab.sent(producer, b"must not take the reserve", 1000) is None
        fill(broker)
        lab.admin("alter_config", "orders", {"retention.ms": "1"})
        assert lab.until(lambda: segments(broker) == [f"{3:020}.log"], 6000)


@pytest.mark.quick("in its rounds")
@pytest.mark.parametrize("checkpoint_ms", [1000, 600_000], ids=["in its rounds", "in its stop"])
def test_checkpoints_of_many_logs_leave_enough_of_the_reserve_for_a_start(monkeypatch, checkpoint_ms):
    monkeypatch.setattr(directory, "OVERHEAD_BYTES", 0)
    reserve = 26_000  # the metadata and the manifest need 16 KB for a stop and a start, and all checkpoints 17 KB
    settings = {"disk.reserve.bytes": str(reserve), "log.flush.offset.checkpoint.interval.ms": str(checkpoint_ms)}
    with Brokers(1, settings) as lab:
        (broker,), producer = lab.brokers, lab.producer()
        lab.admin("create_topic", "wide", 60)
        for index in range(60):
            lab.send(producer, b"x", topic="wide", partition=index)
        assert lab.until(lambda: sum(one.log_end_offset for one in broker.node.replicas.of_topic("wide")) == 60)
        fill(broker)
        lab.run(3000)
        broker.stop()
        assert lab.until(lambda: not broker.is_alive)
        left = broker.disk.system.reserved
        fill(broker)
        broker.start()
        assert lab.until(lambda: broker.is_serving, 1000)
        assert left > reserve // 4
        assert sum(replica.log_end_offset for replica in broker.node.replicas.of_topic("wide")) == 60
        lab.admin("delete_topic", "wide")
        assert lab.until(lambda: not any(name.startswith("wide-") for name in broker.disk.list("")))


def test_follower_that_cannot_append_deletes_records():
    with Brokers(3, configs=SMALL_SEGMENTS) as lab:
        producer, leader = lab.producer(), lab.cluster.leader("orders")
        bad = next(one for one in lab.brokers if one is not leader)
        for number in range(4):
            if number == 3:
                fill(bad)
            assert lab.sent(producer, bytes(1000)).outcome == "ok"
            lab.run(10)
        assert len(segments(bad)) == 3
        lab.admin("delete_records", ("orders", 0), 2)
        assert lab.until(lambda: segments(bad)[0] == f"{2:020}.log", 4000)


def test_new_topic_avoids_the_broker():
    with Brokers(3, {"default.replication.factor": "2"}) as lab:
        bad = lab.follower
        fill(bad)
        assert lab.until(lambda: lab.is_out(bad), 3000)
        lab.admin("create_topic", "new", 6, {})
        states = lab.controller.node.image.topics["new"].partitions
        assert not any(bad.node.node_id in state.replicas for state in states)
