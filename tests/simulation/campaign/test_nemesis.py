"""Faults that an event triggers, faults that name a role, and faults that last."""

import pytest

from tautolog.campaign.faults import Nemesis
from tautolog.history.recorder import Recorder
from tautolog.sim.choices import Seeded
from tautolog.sim.clients.producer import Producer
from tautolog.sim.cluster import Cluster, Topic
from tautolog.sim.faults import Fault
from tautolog.sim.process import State
from tautolog.sim.world import World

pytestmark = pytest.mark.slow

SETTINGS = {"default.replication.factor": "3", "min.insync.replicas": "2"}


class ProducingCluster:
    def __init__(self):
        self.world = World(Seeded(1))
        self.cluster = Cluster(self.world, 3, SETTINGS)
        self.cluster.start([Topic("orders")])
        self.producer = self.cluster.start_client("producer", Producer, client_id="producer", linger_ms=0)
        self.send()
        self.leader = self.cluster.leader("orders")

    def nemesis(self, *faults, **options):
        return Nemesis(self.world, Recorder(lambda: self.world.now_ns), faults, **options)

    def send(self, run_ms=100):
        self.producer.act(lambda now: self.producer.node.send(now, "orders", b"x", partition=0))
        self.world.run_for(run_ms)

    def ends(self):
        return sorted(broker.node.replicas.get("orders", 0).log.end_offset for broker in self.cluster.brokers)


@pytest.fixture
def setup():
    setup = ProducingCluster()
    with setup.world:
        yield setup


def test_fault_waits_for_its_event_and_strikes_before_the_record_is_replicated(setup):
    nemesis = setup.nemesis(Fault(0, "cut-off", ("@node",), 5000, on="unreplicated", skip=1))
    setup.send()
    assert nemesis.struck == []
    setup.send()
    assert [fault.target for fault in nemesis.struck] == [(setup.leader.name,)]
    assert setup.ends() == [2, 2, 3]


def test_power_cut_on_a_sync_meets_unsynced_data(setup):
    seen = []
    disk = setup.leader.disk

    def unsynced(_fault):
        folder = setup.leader.node.replicas.get("orders", 0).log.folder
        seen.extend(len(data) < disk.size(path) for path, data in disk.durable_files(folder).items())
        return False

    nemesis = setup.nemesis(Fault(0, "power-off", ("@node",), on="sync"), allows=unsynced)
    setup.send()
    assert any(seen)
    assert (nemesis.struck, setup.leader.runs) == ([], 1)


def test_faults_with_one_trigger_get_the_machines_of_that_moment(setup):
    at_ms = setup.world.now_ms + 1
    nemesis = setup.nemesis(
        Fault(at_ms, "kill", ("@leader",), 1000),
        Fault(at_ms, "cut", ("@leader", "@followers"), 10, delay_us=500_000),
    )
    setup.world.run_for(600)
    followers = {broker.name for broker in setup.cluster.brokers} - {setup.leader.name}
    assert setup.cluster.leader("orders") is not setup.leader
    assert {fault.target for fault in nemesis.struck[1:]} == {(setup.leader.name, name) for name in followers}
    assert [fault.at_ms - at_ms for fault in nemesis.struck] == [0, 500, 500]


@pytest.mark.parametrize(
    "event",
    ["candidate", "vote", "controller-elected", "controller-active", "metadata-appended", "metadata-sync",
     "broker-fenced", "leader-elected", "leader-followed", "started", "recovering", "isr-grows", "unclean-shutdown",
     "sent:broker-registration", "handled:vote"],
)  # fmt: skip
def test_failover_has_the_event(setup, event):
    nemesis = setup.nemesis(
        Fault(0, "power-off", ("@controller",), 2500),
        Fault(5000, "kill", ("@follower",), 300),
        Fault(0, "clock-forward", ("@node",), amount=1, on=event),
    )
    assert setup.world.run_for(15_000, lambda: any(fault.on for fault in nemesis.struck))


def test_new_disk_changes_the_voters(setup):
    wipe = Fault(0, "wipe", ("broker-2",), 10)
    nemesis = setup.nemesis(wipe, Fault(1000, "clock-forward", ("@node",), amount=1, on="voters-changed"))
    assert setup.world.run_for(5000, lambda: any(fault.on for fault in nemesis.struck))


def test_stalled_request_arrives_after_its_repetition(setup):
    options = {"client_id": "p", "linger_ms": 0, "request_timeout_ms": 200, "idempotent": False}
    setup.producer = setup.cluster.start_client("repeating", Producer, **options)
    setup.nemesis(Fault(0, "stall", ("@peer", "@node"), 1000, amount=1, on="sent:produce"))
    setup.send(900)
    assert setup.ends() == [2, 2, 2]
    setup.world.run_for(200)
    assert setup.ends() == [3, 3, 3]


def test_lasting_faults_survive_the_ends_of_other_faults_and_the_first_healing(setup):
    broker, network = setup.cluster.brokers[2], setup.world.network
    nemesis = setup.nemesis(
        Fault(0, "power-off", ("broker-3",), 50),
        Fault(0, "kill", ("broker-3",), lasting=True),
        Fault(0, "kill", ("producer",), lasting=True),
        Fault(0, "cut-off", ("broker-1",), 50),
        Fault(0, "cut", ("broker-3", "broker-1"), lasting=True),
        Fault(0, "pause", ("broker-2",), 60_000),
        Fault(0, "kill", ("@node",), 60_000, on="metadata-appended", skip=1),
    )
    setup.world.run_for(100)
    nemesis.heal(lasting=True)
    setup.world.run_for(3000)
    assert nemesis.gone == {"broker-3", "producer"}
    assert [one.state for one in setup.cluster.brokers] == [State.RUNNING, State.RUNNING, State.DOWN]
    assert [network.link("broker-1", name).cut for name in ("broker-2", "broker-3")] == [False, True]
    nemesis.heal()
    setup.cluster.wait(setup.cluster.is_ready, "all brokers serve")
    assert (nemesis.gone, broker.state, setup.producer.state) == ({"producer"}, State.RUNNING, State.DOWN)
    assert not network.link("broker-1", "broker-3").cut
    assert len(nemesis.struck) == 6


def test_lasting_isolation_also_cuts_off_later_clients(setup):
    nemesis = setup.nemesis(Fault(0, "cut-off", ("broker-1",), lasting=True))
    setup.world.run_for(1)
    link = setup.world.network.link("later", "broker-1")
    assert link.cut
    nemesis.heal()
    assert not link.cut


@pytest.mark.parametrize("crashes", [False, True])
def test_two_voters_elect_a_leader_after_it_has_appended_its_own_removal(crashes):
    with World(Seeded(1)) as world:
        cluster = Cluster(world, 2)
        cluster.start()
        (leader,) = [broker for broker in cluster.brokers if broker.node.quorum.leader is not None]
        (other,) = [broker for broker in cluster.brokers if broker is not leader]
        plan = [Fault(0, "cut-off", (leader.name,), 8000), Fault(0, "remove-voter", (leader.name,))]
        plan += [Fault(0, "kill", (leader.name,), 100, delay_us=1_000_000)] * crashes
        Nemesis(world, Recorder(lambda: world.now_ns), plan)
        assert world.run_for(30_000, lambda: other.node.quorum.leader is not None)
        assert other.node.quorum.voters.ids == [other.node.node_id]


def test_node_with_a_new_disk_is_never_elected_as_the_voter_that_it_was(setup):
    wiped, *others = sorted(setup.cluster.brokers, key=lambda one: one.node.quorum.leader is not None)
    setup.nemesis(Fault(0, "wipe", (wiped.name,), 100))
    setup.world.run_for(1500)  # later it gets the vote
    assert wiped.node.quorum.log.end_offset == others[0].node.quorum.log.end_offset
    # After a restart, it does not know that the record with the disks of the voters is committed.
    setup.nemesis(*(Fault(0, "kill", (one.name,), 100 if one is wiped else 5000) for one in setup.cluster.brokers))
    setup.world.run_for(1000)
    assert wiped.node.quorum.high_watermark == 0
    assert not wiped.node.quorum.may_campaign


def test_new_voter_that_has_not_read_its_addition_lets_the_other_one_be_elected():
    with World(Seeded(1)) as world:
        cluster = Cluster(world, 2)
        cluster.start()
        (leader,) = [broker for broker in cluster.brokers if broker.node.quorum.leader is not None]
        (other,) = [broker for broker in cluster.brokers if broker is not leader]
        recorder = Recorder(lambda: world.now_ns)
        Nemesis(world, recorder, [Fault(0, "remove-voter", (other.name,))])
        world.run_for(1000)
        plan = [Fault(0, "cut-off", (leader.name,), 2000), Fault(0, "add-voter", (other.name,))]
        Nemesis(world, recorder, [*plan, Fault(0, "kill", (leader.name,), 100, delay_us=100_000)])
        world.run_for(1000)
        assert (len(leader.node.quorum.voters), other.node.quorum.is_voter) == (2, False)
        assert world.run_for(10_000, lambda: other.node.quorum.is_voter)


def test_rare_event_is_one_whose_kind_has_not_happened_lately(setup):
    start_ms = setup.world.now_ms
    nemesis = setup.nemesis(Fault(start_ms + 5000, "cut-off", ("@node",), 1, on="rare", skip=0))
    while not nemesis.struck and setup.world.now_ms < start_ms + 6000:
        setup.send()
    assert {fault.on for fault in nemesis.struck} <= {"sent:broker-heartbeat"}, "sends and syncs happen all the time"
    nemesis = setup.nemesis(*(Fault(0, "reset", ("@node", "@other"), on="rare", skip=skip) for skip in range(30)))
    setup.world.run_for(1000)
    setup.leader.kill()
    setup.world.run_for(3000)
    assert "leader-elected" in {fault.on for fault in nemesis.struck}
