"""A consumer group behaves like the model `groups`. Without a protection it does not."""

import json

import attrs
import pytest

from support.clusters import sim_lab
from support.clusters.traces import traced_brokers, validated
from support.sizes import seeds, size
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import run_seed
from tautolog.core.runtime.protections import Protection

pytestmark = pytest.mark.slow

PLACE = ("orders", 0)


class Group:
    """One broker, and the members of one group."""

    def __init__(self, monkeypatch, without, **settings):
        self.traces = traced_brokers(monkeypatch, sim_lab, "Broker", "groups")
        self.lab = sim_lab.Lab(1, settings, without=without)
        assert self.lab.sent(self.lab.producer(), b"1")
        self.members = []

    def join(self, **options):
        """Add a member, and return it when it has the partition or 2 seconds are over."""
        host = f"member-{len(self.members) + 1}"
        member = self.lab.consumer(host, group_id="g", heartbeat_interval_ms=300, **options)
        member.on_step = self.traces.observe_member
        member.act(lambda now: member.node.subscribe(now, ["orders"]))
        self.members.append(member)
        self.run(2000, lambda: PLACE in member.node.positions and member.node.positions[PLACE].next_offset == 1)
        return member

    def run(self, milliseconds, until=lambda: False, pause_ms=20):
        for _ in range(milliseconds // pause_ms):
            for member in self.members:
                member.act(lambda now, node=member.node: node.poll(now))
                member.node.take_events()
            self.lab.run(pause_ms)
            if until():
                return

    def commit(self, member, times):
        """Commit the record again and again. The consumer sends one commit at a time."""
        for _ in range(times):
            member.act(lambda now: member.node.commit(now, {PLACE: 1}))

    def validated(self):
        return validated(self.traces.files()["groups"].decode().splitlines())


def rebalance_during_commits(monkeypatch, without):
    group = Group(monkeypatch, without)
    member = group.join()
    group.lab.fault("latency", member.host, sim_lab.BROKER, for_ms=60_000, amount=10)
    group.commit(member, 100)
    group.join()
    return group.validated()


def replacement_during_commits(monkeypatch, without):
    group = Group(monkeypatch, without)
    group.commit(group.join(instance_id="one"), 100)
    group.join(instance_id="one")
    return group.validated()


def long_life_after_a_commit(monkeypatch, without):
    retention = {"offsets.retention.minutes": "1", "offsets.retention.check.interval.ms": "10000"}
    group = Group(monkeypatch, without, **retention)
    group.commit(group.join(max_wait_ms=5000), 1)
    group.run(80_000, pause_ms=1000)
    return group.validated()


WRONG_STEPS = {
    Protection.GROUP_GENERATION_FENCE: (rebalance_during_commits, "commit_offset", "generation(of)"),
    Protection.STATIC_MEMBER_FENCE: (replacement_during_commits, "commit_offset", "member(owner)"),
    Protection.KIP_211_ACTIVE_GROUP_OFFSETS: (long_life_after_a_commit, "expire_offset", "¬member(m)"),
}


@pytest.mark.parametrize("protection", WRONG_STEPS, ids=str)
def test_group_without_a_protection_is_rejected_at_the_wrong_step(monkeypatch, protection):
    play, action, condition = WRONG_STEPS[protection]
    found = play(monkeypatch, frozenset())
    assert (found.verdict, found.reason) == ("holds", "")
    found = play(monkeypatch, frozenset({protection}))
    assert found.verdict == "violated"
    assert found.reason.startswith(f"{action}(")
    assert condition in found.reason


def test_trace_goes_on_after_a_static_member_has_missed_a_rebalance(monkeypatch):
    group = Group(monkeypatch, frozenset())
    timeouts = {"session_timeout_ms": 30_000, "max_poll_interval_ms": 1000}
    absent = group.join(instance_id="two", **timeouts)
    group.commit(absent, 1)
    group.run(200)
    group.lab.fault("cut-off", absent.host, for_ms=3000)
    group.join(instance_id="one", **timeouts)
    group.run(15_000, pause_ms=100)
    events = [json.loads(line) for line in group.traces.files()["groups"].splitlines()[1:]]
    missed = next(place for place, one in enumerate(events) if one["action"] == "miss_rebalance")
    synced = {one["node"] for one in events[missed:] if one["action"] == "sync"}
    assert len(synced) == 2
    assert (group.validated().verdict, group.validated().reason) == ("holds", "")


def test_groups_of_one_broker_conform_in_random_runs():
    """`test_cluster.py` does the same with three brokers."""
    profile = attrs.evolve(PROFILES["default"], seconds=size(8, PROFILES["default"].seconds))
    runs = {seed: run_seed(seed, profile, traced=True) for seed in seeds(1, 30)}
    found = {seed: validated(run.traces["groups"].decode().splitlines()) for seed, run in runs.items()}
    assert {seed: one.reason for seed, one in found.items() if one.verdict != "holds"} == {}
