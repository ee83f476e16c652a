"""Share groups with three brokers that fail: no record is delivered again after its acknowledgement was confirmed."""

from __future__ import annotations

import pytest

from support.clusters.cluster_world import ClusterWorld
from support.groups.share_members import GROUP, acquired
from tautolog.core.configs.definitions import Resource
from tautolog.core.metadata.names import SHARE_STATE_TOPIC
from tautolog.core.share.batches import name_of
from tautolog.core.share.leader import ShareLeader
from tautolog.protocol.messages import initialize_share_group_state as initializing
from tautolog.protocol.messages import share_acknowledge as acknowledging
from tautolog.protocol.messages import share_fetch as fetching
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.sim import requests

ACCEPT = 1


class Member:
    """A member that fetches from the current leader and accepts each record. It starts a new session after each error."""

    def __init__(self, world, name):
        self.world = world
        self.name = name
        self.topic_id = world.processes[1].broker.image.topics["orders"].topic_id
        self.epoch = 0
        self.life = 0
        self.seen = []
        self.confirmed = []

    def ask(self, body):
        leader = self.world.leader("orders", 0)
        process = self.world.processes.get(leader)
        if process is None or not process.up or not process.ready:
            self.epoch = 0
            return None
        answer = self.world.ask(leader, body, 2, 8000)
        self.epoch = 0 if answer is None or answer.error_code else self.epoch + 1
        return answer if self.epoch else None

    def round(self):
        """Fetch once, and accept what was acquired. Return whether there were records."""
        topic = fetching.FetchTopic(self.topic_id, [fetching.FetchPartition(0)])
        limits = {"max_wait_ms": 500, "min_bytes": 1, "max_records": 3, "batch_size": 3}
        answer = self.ask(fetching.ShareFetchRequest(GROUP, self.name, self.epoch, topics=[topic], **limits))
        found = [] if answer is None else acquired(answer)
        self.seen += [offset for offset, _, _ in found]
        if not found:
            return False
        batches = [acknowledging.AcknowledgementBatch(offset, offset, [ACCEPT]) for offset, _, _ in found]
        topic = acknowledging.AcknowledgeTopic(self.topic_id, [acknowledging.AcknowledgePartition(0, batches)])
        answer = self.ask(acknowledging.ShareAcknowledgeRequest(GROUP, self.name, self.epoch, False, [topic]))
        if answer is not None and not answer.responses[0].partitions[0].error_code:
            self.confirmed += [offset for offset, _, _ in found]
        return True


def group_of(world, start_offset=0):
    """Create the topic and the state of the group."""
    world.create("orders")
    topic_id = world.processes[1].broker.image.topics["orders"].topic_id
    name = name_of(GROUP, topic_id, 0)
    world.ask(1, FindCoordinatorRequest(key_type=2, coordinator_keys=[name]), 6)
    assert world.run(3000, lambda: world.leader(SHARE_STATE_TOPIC, 0) > 0)
    world.run(200)
    state = initializing.InitializeStateData(topic_id, [initializing.PartitionData(0, 0, start_offset)])
    answer = world.ask(
        world.leader(SHARE_STATE_TOPIC, 0), initializing.InitializeShareGroupStateRequest(GROUP, [state]), 0
    )
    assert answer.results[0].partitions[0].error_code == 0
    for number in range(20):
        world.produce(world.leader("orders", 0), "orders", 0, b"%d" % number)
    assert world.run(5000, lambda: len(world.acknowledged.get(("orders", 0), [])) == 20)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_confirmed_records_are_not_delivered_again_when_brokers_fail(seed):
    world = ClusterWorld(seed, share_coordinator_state_topic_num_partitions=1).start()
    group_of(world)
    members = [Member(world, "a"), Member(world, "b")]
    for number in range(60):
        if number in {2, 5, 8}:
            topic = "orders" if world.rng.random() < 0.5 else SHARE_STATE_TOPIC
            victim = world.processes[world.leader(topic, 0)]
            victim.kill()
            world.after(world.rng.randrange(1, 4000), victim.start)
        member = members[number % 2]
        before = [offset for one in members for offset in one.confirmed]
        seen = len(member.seen)
        found = member.round()
        assert set(before).isdisjoint(member.seen[seen:])
        if not found:
            world.run(1000)
        if len(before) == 20:
            break
    assert sorted(offset for one in members for offset in one.confirmed) == list(range(20))


def test_removed_replica_does_not_choose_the_start_offset():
    world = ClusterWorld(1, share_coordinator_state_topic_num_partitions=1).start()
    group_of(world, start_offset=-1)
    world.ask(1, requests.alter_configs(GROUP, {"share.auto.offset.reset": "by_duration:PT1H"}, Resource.GROUP), 1)
    old, late = world.processes[world.leader("orders", 0)], []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ShareLeader, "_loaded", lambda *arguments: late.append(arguments))
        assert not Member(world, "a").round()
    others = [node for node in world.processes if node != old.node_id]
    world.ask(1, requests.reassign("orders", 0, others), 1)
    assert world.run(1000, lambda: old.broker.replicas.get("orders", 0) is None)
    old.step(lambda _: ShareLeader._loaded(*late[0]))
    world.run(100)
    member = Member(world, "b")
    member.round()
    assert member.seen == [0, 1, 2]
