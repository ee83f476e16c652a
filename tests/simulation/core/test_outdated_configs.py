"""A broker that misses a change of the configs removes nothing by the former ones."""

import pytest

from support.clusters.cluster_world import ClusterWorld
from tautolog.core.confirmed_metadata import QUIET_MS, ConfirmedMetadata
from tautolog.core.controller.recovery import ClusterRecovery
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.messages.describe_quorum import DescribeQuorumRequest
from tautolog.protocol.messages.vote import VoteRequest
from tautolog.protocol.records.record import build
from tautolog.sim import requests
from tautolog.sim.object_store import URL

pytestmark = pytest.mark.slow

LIMIT_MS = 8000
TIERED = {"remote.storage.enable": "true", "segment.ms": "500"}
CHANGES = {
    "retention": ({"retention.ms": str(LIMIT_MS)}, {"retention.ms": -1}),
    "compaction": (
        {"cleanup.policy": "compact", "min.compaction.lag.ms": str(LIMIT_MS), "segment.ms": "500"},
        {"cleanup.policy": "delete"},
    ),
    "local copies": ({**TIERED, "local.retention.ms": str(LIMIT_MS)}, {"local.retention.ms": -2}),
}


class Orders(ClusterWorld):
    """Each partition of the topic has three values of one key. Broker `first` leads all partitions."""

    def __init__(self, configs, *, on_controller=False, brokers=3, partitions=1, settings=None):
        often = ("log.retention.check.interval.ms", "log.cleaner.backoff.ms", "remote.log.manager.task.interval.ms")
        usual = dict.fromkeys(often, 500) | {"log.initial.task.delay.ms": 0, "remote.storage.url": URL}
        super().__init__(1, brokers, **usual, **settings or {})
        self.calls = []
        self.start()
        self.first, self.second, *_ = ids = sorted(
            self.processes, key=lambda node_id: (node_id == self.controller().node_id) != on_controller
        )
        assert not self.ask(1, requests.place_topic("orders", [ids[:3]] * partitions, configs)).topics[0].error_code
        for _ in range(3):
            self.run(600)
            for index in range(partitions):
                batch = bytearray(build([(b"key", b"value")], timestamp=self.instant().wall_ms))
                assert self.ask(self.first, requests.produce("orders", batch, index), 9)

    def carry(self, sender, call):
        self.calls.append((sender.node_id, type(call.body)))
        super().carry(sender, call)

    def configure(self, configs):
        assert not self.ask(self.second, requests.alter_configs("orders", configs)).responses[0].error_code

    def replica(self, index=0):
        return self.processes[self.first].broker.replicas.get("orders", index)

    def kept(self, index=0):
        """The number of records on the disk of the first leader."""
        log = self.replica(index).log
        return len(list(log.reader.records(log.start_offset)))

    def problems(self):
        return {problem.kind for problem in self.processes[self.first].broker.problems.now()}


@pytest.fixture(params=[True, False], ids=["confirmed", "unconfirmed"])
def confirms(request, monkeypatch):
    """Without the confirmation, each case must lose its records, or it would show nothing."""
    if not request.param:
        monkeypatch.setattr(ConfirmedMetadata, "when", lambda _, action: action())
    return request.param


@pytest.mark.parametrize("on_controller", [False, True], ids=["broker", "controller"])
@pytest.mark.parametrize("removal", ["retention", "compaction"])
def test_paused_leader_keeps_the_records_that_the_cluster_keeps(removal, on_controller, confirms):
    before, after = CHANGES[removal]
    world = Orders(before, on_controller=on_controller)
    world.processes[world.first].paused = True
    world.run(600)
    world.configure(after)
    world.run(LIMIT_MS)
    world.separate(world.first)  # so that it wakes before it hears anything
    world.processes[world.first].resume()
    world.run(1000)
    world.cut.clear()
    world.run(8000)
    assert len(world.replica().isr) == 3
    assert (world.kept() == 3) == confirms


def only_in_the_store(**options):
    """The local copies are gone, so the expiry of the remote segments is the only removal that is left."""
    world = Orders({**TIERED, "retention.ms": str(LIMIT_MS), "local.retention.ms": "1"}, **options)
    assert world.run(4000, lambda: world.replica().remote.end_offset == 3 and not world.kept())
    assert world.replica().log_start_offset == 0
    return world


def test_paused_leader_lets_no_remote_segment_expire(confirms):
    """The pause is shorter than a session. After a longer one, the controller would refuse the former leader anyway."""
    world = only_in_the_store(settings={"broker.session.timeout.ms": 60_000})
    world.processes[world.first].paused = True
    world.run(600)
    world.configure({"retention.ms": -1})
    world.run(LIMIT_MS)
    world.processes[world.first].resume()
    world.run(3000)
    assert world.replica().leads
    assert (world.replica().log_start_offset == 0) == confirms


class LateMetadata(Orders):
    """While `is_late`, the leader stays the leader and reaches the controller, but gets no metadata."""

    is_late = False

    def carry(self, sender, call):
        if self.is_late and sender.node_id == self.first and call.channel == "quorum-fetch":
            sender.later(100, lambda: self.carry(sender, call))
        else:
            super().carry(sender, call)


def test_leader_with_late_metadata_lets_no_remote_segment_expire(confirms):
    world = LateMetadata({**TIERED, "retention.ms": str(LIMIT_MS)})
    assert world.run(3000, lambda: world.replica().remote.end_offset == 3)
    world.is_late = True
    world.run(600)
    world.configure({"retention.ms": -1})
    world.run(LIMIT_MS)
    world.is_late = False
    world.run(3000)
    assert (world.replica().log_start_offset == 0) == confirms


@pytest.mark.quick("retention")
@pytest.mark.parametrize("removal", CHANGES)
def test_removals_wait_for_a_controller_and_say_so(removal):
    world = Orders(CHANGES[removal][0])
    world.run(3000)
    world.separate(world.first)
    world.run(LIMIT_MS + QUIET_MS)
    assert world.kept() == 3
    assert "removals-wait" in world.problems()
    assert world.said("retention and compaction are on hold")
    world.cut.clear()
    assert world.run(10_000, lambda: world.kept() < 3 and "removals-wait" not in world.problems())


def test_expiry_of_remote_segments_waits_for_a_controller_and_says_so():
    world = only_in_the_store()
    world.separate(world.first)
    assert world.run(LIMIT_MS + QUIET_MS, lambda: "removals-wait" in world.problems())
    assert world.replica().log_start_offset == 0
    world.cut.clear()
    assert world.run(10_000, lambda: world.replica().log_start_offset == 3 and "removals-wait" not in world.problems())


def test_records_that_become_due_during_a_confirmation_wait_for_the_next_one(monkeypatch):
    world, confirmed = Orders({"retention.ms": str(LIMIT_MS), "segment.ms": "500"}), []
    confirmed_by = ConfirmedMetadata._confirmed
    monkeypatch.setattr(ConfirmedMetadata, "_confirmed", lambda *arguments: confirmed.append(arguments))
    assert world.run(LIMIT_MS, lambda: confirmed)
    world.run(2000)
    world.act(world.first, lambda _: confirmed_by(*confirmed[0]))
    world.run(2000)
    assert world.kept() == 2


@pytest.mark.parametrize(("brokers", "votes"), [(3, 0), (5, 3)])
def test_one_confirmation_serves_all_partitions_and_none_is_asked_for_in_vain(brokers, votes):
    world = Orders({"retention.ms": "-1"}, brokers=brokers, partitions=8)
    world.calls.clear()
    world.run(3000)
    assert not any(kind is DescribeQuorumRequest for _, kind in world.calls)
    world.second = world.controller().node_id
    world.configure({"retention.ms": 1})
    world.run(3000)
    assert [world.kept(index) for index in range(8)] == [0] * 8
    assert world.calls.count((world.first, DescribeQuorumRequest)) == 1
    assert world.calls.count((world.first, VoteRequest)) == votes


@pytest.mark.parametrize("removal", ["retention", "compaction"])
def test_recovery_from_a_node_that_has_missed_the_change_removes_nothing(removal, confirms):
    before, after = CHANGES[removal]
    world = Orders(before | {"min.cleanable.dirty.ratio": "0"})
    remaining, lost = world.processes[world.first], sorted(world.processes.keys() - {world.first})
    remaining.kill()
    world.configure(after)
    for node_id in lost:
        world.processes[node_id].replace_disk()
    ClusterRecovery(Runtime(remaining.disk, world.stream), world.first, remaining.directory_id, lost).write()
    world.start().run(2 * LIMIT_MS)
    assert (world.kept() == 3) == confirms
    assert "removals-paused" in world.problems()
