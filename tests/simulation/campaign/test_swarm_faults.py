"""The faults of `swarm`: what a seed draws, what the guard refuses, and what a broker repairs."""

import re
from pathlib import Path

import attrs
import pytest

from tautolog.campaign.faults import Nemesis
from tautolog.campaign.healing.faults import draw_mistakes, draw_moved_segments
from tautolog.campaign.swarm.faults import draw_damaged_metadata, draw_dns_faults, draw_faults
from tautolog.campaign.swarm.features import Focus, draw_mix
from tautolog.campaign.swarm.repairs import draw_damage
from tautolog.campaign.swarm.tiering import draw_store_faults
from tautolog.campaign.swarm.tolerance import Tolerance
from tautolog.history.recorder import Recorder
from tautolog.net.server.node import Fsync
from tautolog.sim.choices import Seeded
from tautolog.sim.clients.producer import Producer
from tautolog.sim.cluster import Cluster, Topic
from tautolog.sim.events import EVENTS
from tautolog.sim.faults import FAULTS, Fault
from tautolog.sim.plan import Plan, from_json
from tautolog.sim.roles import ROLES
from tautolog.sim.work import charge_work
from tautolog.sim.world import World

pytestmark = pytest.mark.slow

SETTINGS = {"default.replication.factor": "3", "min.insync.replicas": "2", "broker.session.timeout.ms": "1000"}


@pytest.fixture
def cluster():
    with World(Seeded(1)) as world:
        cluster = Cluster(world, 3, SETTINGS)
        cluster.start([Topic("orders")])
        yield cluster


def struck(cluster, faults, fsync=Fsync.ALWAYS, run_ms=20, **settings):
    """The kinds of the faults that the guard lets through. Each fault is a time, a kind and a broker."""
    world = cluster.world
    mix = attrs.evolve(draw_mix(Seeded(0), fsync, brokers=3), settings=SETTINGS | settings)
    plan = [
        Fault(world.now_ms + 1 + at_ms, kind.removeprefix("lasting "), (f"broker-{node}",), 50, lasting=" " in kind)
        for at_ms, kind, node in faults
    ]
    nemesis = Nemesis(world, Recorder(lambda: world.now_ns), plan, Tolerance(world, mix))
    world.run_for(run_ms)
    return [fault.kind for fault in nemesis.struck]


def test_seeds_draw_valid_plans_with_every_kind_of_fault():
    kinds = set()
    for seed in range(300):
        mix = draw_mix(Seeded(seed))
        brokers = [f"broker-{number + 1}" for number in range(mix.brokers)]
        faults = tuple(draw_faults(Seeded(seed).stream("faults"), mix, brokers, ["producer-1"], after_ms=100))
        faults += tuple(draw_damage(Seeded(seed).stream("damage"), mix, brokers, after_ms=100))
        faults += tuple(draw_damaged_metadata(Seeded(seed).stream("metadata"), mix, brokers, after_ms=100))
        faults += tuple(draw_dns_faults(Seeded(seed).stream("dns"), mix, brokers, faults, after_ms=100))
        faults += tuple(draw_store_faults(Seeded(seed).stream("store"), mix, brokers, after_ms=100))
        faults += tuple(
            draw_mistakes(
                Seeded(seed).stream("mistakes"), draw_mix(Seeded(seed), focus=Focus.HEALING), brokers, after_ms=100
            )
        )
        faults += tuple(draw_moved_segments(Seeded(seed).stream("moved"), mix, brokers, after_ms=100))
        assert from_json(Plan(seed, faults).as_json()).faults == faults
        kinds |= {fault.kind for fault in faults}
    assert kinds == set(FAULTS)


@pytest.mark.parametrize(
    ("first", "second", "fsync", "allowed"),
    [
        ("power-off", "power-off", Fsync.ALWAYS, True),
        ("power-off", "power-off", Fsync.NEVER, False),
        ("power-off", "kill", Fsync.NEVER, True),
        ("power-off", "wipe", Fsync.ALWAYS, False),
        ("wipe", "power-off", Fsync.ALWAYS, False),
        ("wipe", "remove-voter", Fsync.ALWAYS, False),
        ("remove-voter", "lasting kill", Fsync.ALWAYS, False),
        ("lasting cut-off", "lasting kill", Fsync.ALWAYS, False),
    ],
)
def test_fault_of_a_second_broker_strikes_only_within_the_guarantees(cluster, first, second, fsync, allowed):
    assert len(struck(cluster, [(0, first, 2), (1, second, 3)], fsync)) == 1 + allowed


def test_next_broker_may_lose_records_when_the_first_is_in_sync_again(cluster):
    faults = [(0, "power-off", 2), (3000, "power-off", 3)]
    assert struck(cluster, faults, Fsync.NEVER, run_ms=3010) == ["power-off"] * 2


def test_name_stays_unknown_only_if_its_broker_is_gone(cluster):
    faults = [
        (0, "lasting dns-down", 2),
        (1, "lasting kill", 2),
        (2, "lasting dns-down", 3),
        (3, "lasting dns-slow", 2),
    ]
    assert struck(cluster, faults) == ["kill", "dns-slow"]


def test_no_disk_is_wiped_if_one_replica_can_commit(cluster):
    assert struck(cluster, [(0, "wipe", 2)], **{"min.insync.replicas": "1"}) == []


def test_next_disk_is_wiped_only_when_the_last_one_votes(cluster):
    faults = [(0, "wipe", 2), (1900, "wipe", 3), (6000, "wipe", 1)]
    assert struck(cluster, faults, run_ms=6010) == ["wipe"] * 2
    assert [broker.disk.number for broker in cluster.brokers] == [2, 2, 1]


def test_wiped_voter_is_replaced(cluster):
    faults = [(0, "wipe", 2), (1000, "remove-voter", 2), (5000, "add-voter", 2)]
    struck(cluster, faults, run_ms=4900)
    assert not cluster.brokers[1].node.quorum.is_voter
    cluster.world.run_for(500)
    assert cluster.brokers[1].node.quorum.is_voter


@pytest.mark.parametrize("kind", ["bit-rot", "misdirected-write"])
def test_repairable_damage_is_cut_off_and_copied_again(cluster, kind):
    world, reports = cluster.world, []
    producer = cluster.start_client("producer", Producer, client_id="producer", linger_ms=0)
    for _ in range(3):
        producer.act(lambda now: producer.node.send(now, "orders", b"value", partition=0))
        world.run_for(100)
    world.on_report = lambda _process, _level, text: reports.append(text)
    plan = [Fault(0, "power-off", ("broker-3",), 50), Fault(0, kind, ("broker-3",), amount=7, repairable=True)]
    Nemesis(world, Recorder(lambda: world.now_ns), plan)
    world.run_for(4000)
    assert any("orders-0" in text and "truncated" in text for text in reports)
    logs = [broker.node.replicas.get("orders", 0).log for broker in cluster.brokers]
    assert len({bytes(log.reader.read(0, 1000, 3, at_least_one=True)) for log in logs}) == 1


def test_long_work_takes_simulated_time():
    def start_ms(unit_ns):
        with World(Seeded(1)) as world:
            cluster = Cluster(world, 1)
            charge_work(world, {"broker-1": unit_ns})
            cluster.start([Topic("orders", 20)])
            return world.now_ms

    assert start_ms(0) + 100 < start_ms(50_000) == start_ms(50_000)


def test_docs_list_all_faults_events_and_roles():
    page = (Path(__file__).parents[3] / "docs/reference/faults.md").read_text(encoding="utf-8")
    names = {*FAULTS, *ROLES, *(event for event in EVENTS if ":" not in event)}
    assert names - set(re.findall(r"`([^`\n]+)`", page)) == set()
