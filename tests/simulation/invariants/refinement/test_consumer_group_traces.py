"""A consumer group of KIP-848 behaves like the model `groups-848`. Without a protection it does not."""

import attrs
import pytest

from support.clusters import sim_lab
from support.clusters.traces import rejection, traced_brokers, validated
from support.groups.consumer_members import ConsumerMember, settle
from support.sizes import seeds, size
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import run_seed
from tautolog.core.runtime.protections import Protection
from tautolog.invariants.refinement.consumer_groups import LEFT_WHILE_REVOKING
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.sim.clients.admin import Admin
from tautolog.sim.clients.link import Destination

KEYS = {"consumer_group_heartbeat": 68, "offset_commit": 8, "find_coordinator": 10}
SETTINGS = {"group.consumer.assignment.interval.ms": "0"}


class Group:
    """One broker, and the members a, b and c of one group. Each sends a heartbeat when a test says so."""

    def __init__(self, monkeypatch, without):
        self.traces = traced_brokers(monkeypatch, sim_lab, "Broker", "groups-848")
        self.lab = sim_lab.Lab(1, SETTINGS, partitions=2, without=without)
        self.client = self.lab.client("members", Admin)
        self.ask("find_coordinator", 4, FindCoordinatorRequest(coordinator_keys=["g"]))  # creates the internal topic
        self.members = [ConsumerMember(self, name, "orders") for name in "abc"]
        assert self.lab.until(lambda: self.members[0].beat().error_code == 0)
        self.members[0].commit(1, 0, 1, topic="orders")

    def ask(self, api, version, body):
        """Send a request and return its answer."""
        address, answers = Destination(sim_lab.BROKER, 9092), []
        self.client.act(
            lambda _: self.client.node.call(address, KEYS[api], lambda _: body, answers.append, highest=version)
        )
        assert self.lab.until(lambda: answers)
        return answers[0]

    def validated(self):
        return validated(self.traces.files()["groups-848"].decode().splitlines())


def second_member(group):
    group.members[1].beat()


def given_back(group):
    """The coordinator takes a partition away and gives it back. Then another member joins."""
    first, second, third = group.members
    second.beat()
    first.beat()
    second.request(-1)
    first.beat()
    third.beat()


def late_commit(group):
    """A member commits an offset of a partition that it has lost, with its current epoch."""
    first, second, _ = group.members
    settle(first, second)
    (lost,) = second.indexes()
    first.commit(2, lost, topic="orders")


def old_commit(group):
    """The same with an old epoch."""
    first, second, _ = group.members
    old = first.epoch
    settle(first, second)
    (lost,) = second.indexes()
    first.commit(2, lost, topic="orders", epoch=old)


WRONG_STEPS = {
    Protection.KIP_848_WITHHOLD_UNRELEASED: (second_member, "after advance_member_epoch, given of [1] cannot be"),
    Protection.KAFKA_16147_PARTITION_EPOCH: (given_back, "after advance_member_epoch, given of [2] cannot be"),
    Protection.KIP_1251_ASSIGNMENT_EPOCH: (late_commit, "commit_offset(owner=0, "),
    Protection.MEMBER_EPOCH_FENCE: (old_commit, "commit_offset(owner=0, "),
}


@pytest.mark.parametrize("protection", WRONG_STEPS, ids=str)
def test_group_without_a_protection_is_rejected_at_the_wrong_step(monkeypatch, protection):
    play, reason = WRONG_STEPS[protection]
    group = Group(monkeypatch, ())
    play(group)
    assert (group.validated().verdict, group.validated().reason) == ("holds", "")
    group = Group(monkeypatch, [protection])
    play(group)
    found = group.validated()
    assert found.verdict == "violated"
    assert found.reason.startswith(reason)


def test_commit_for_a_topic_that_nobody_reads_is_no_step_of_the_model(monkeypatch):
    group = Group(monkeypatch, ())
    member = group.members[0]
    member.epoch = member.request(member.epoch, (), subscribed_topic_names=[]).member_epoch
    assert member.commit(2, 0, topic="orders") == 0
    assert (group.validated().verdict, group.validated().reason) == ("holds", "")


def conforming(seeds, profile):
    runs = {seed: run_seed(seed, profile, traced=True).traces.get("groups-848") for seed in seeds}
    found = {seed: validated(trace.decode().splitlines()) for seed, trace in runs.items() if trace is not None}
    assert {seed: one.reason for seed, one in found.items() if one.verdict != "holds"} == {}
    return len(found)


@pytest.mark.slow
def test_simulated_group_conforms():
    assert conforming([1], attrs.evolve(PROFILES["consumer-groups"], brokers=1, seconds=3)) == 1


@pytest.mark.slow
def test_groups_conform_in_random_runs():
    runs, profile = seeds(1, 30), PROFILES["consumer-groups"]
    assert conforming(runs, attrs.evolve(profile, seconds=size(5, profile.seconds))) > 0.6 * len(runs)


def restarted_static_member(group):
    """A static member gets a partition, leaves for a moment, and returns with another id."""
    old = ConsumerMember(group, "old", "orders", instance_id="static")
    settle(group.members[0], old)
    old.request(-2)
    new = ConsumerMember(group, "new", "orders", instance_id="static")
    settle(new)
    assert new.indexes() == old.indexes() != []
    assert new.commit(2, *new.indexes(), topic="orders") == 0
    return new


@pytest.mark.parametrize("without", [[], [Protection.MEMBER_EPOCH_FENCE]], ids=["correct", "unfenced"])
def test_group_with_a_static_member_has_a_trace(monkeypatch, without):
    group = Group(monkeypatch, without)
    member = restarted_static_member(group)
    member.commit(3, *group.members[0].indexes(), topic="orders")
    (trace,) = group.traces.traces()
    assert (len(trace.parts), trace.ended) == (1, "")
    assert rejection(trace).partition("(")[0] == ("commit_offset" if without else "")


def test_static_member_that_leaves_while_it_revokes_begins_a_new_part(monkeypatch):
    group = Group(monkeypatch, ())
    group.members[0].request(-1)
    static = ConsumerMember(group, "old", "orders", instance_id="static")
    for member in static, group.members[1], static:
        member.beat()
    static.request(-2)
    settle(group.members[1])
    (trace,) = group.traces.traces()
    assert (rejection(trace), len(trace.parts), trace.ended) == ("", 2, LEFT_WHILE_REVOKING)


def test_commit_of_an_earlier_epoch_may_arrive_after_a_later_one(monkeypatch):
    group = Group(monkeypatch, ())
    first, second, _ = group.members
    old = first.epoch
    settle(first, second)
    assert first.commit(3, *first.indexes(), topic="orders") == 0
    assert first.commit(2, *first.indexes(), topic="orders", epoch=old) == 0
    assert group.validated().reason == ""
