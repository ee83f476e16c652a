"""Streams groups, in the cases that the comparison with Apache Kafka does not show: faults, timeouts, permissions, the assignor."""

from collections import Counter
from functools import partial
from random import Random

import pytest

from support.broker.permissions import GuardedBroker, creating, peer_of
from support.clusters.cluster_world import ClusterWorld
from support.groups.group_world import GroupWorld
from support.groups.streams_members import StreamsMember, word_count
from tautolog.core.groups.epoch_records import encode_key
from tautolog.core.groups.loading import read_key
from tautolog.core.groups.streams.group import StreamsGroup
from tautolog.core.groups.streams.tasks import STANDBY, TaskCandidate, assign_tasks, task
from tautolog.core.groups.streams.topology import StatusCode
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.core.runtime.slices import finish
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.streams_group_describe import StreamsGroupDescribeRequest
from tautolog.protocol.messages.streams_group_heartbeat import (
    CopartitionGroup,
    StreamsGroupHeartbeatRequestEndpoint,
    TopicInfo,
)
from tautolog.protocol.messages.streams_group_topology_description_update import (
    StreamsGroupTopologyDescriptionUpdateRequest,
)
from tautolog.protocol.records.errors import RecordsError
from tautolog.sim import requests

AT_ONCE = {"group.streams.initial.rebalance.delay.ms": "0", "group.streams.assignment.interval.ms": "0"}
TASKS = {(name, index) for name in "01" for index in range(3)}


def coordinator(standbys=0):
    settings = AT_ONCE | {"group.streams.num.standby.replicas": str(standbys), "offsets.topic.num.partitions": "1"}
    return GroupWorld(settings, [(name, 3) for name in ("t", "t-words", "t-counts")]).ready()


def member(world, name, **joining):
    return StreamsMember(partial(world.ask, "streams_group_heartbeat", 1), "g", name, word_count("t"), **joining)


def settle(*members):
    for one in members * 5:
        if one.beat().error_code:
            one.forget()


def commit(one, index):
    return requests.commit_offset("g", "t", 7, index, generation_id_or_member_epoch=one.epoch, member_id=one.name)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_no_task_runs_twice_with_lost_answers_restarts_and_a_full_disk(seed):
    random, world = Random(seed), coordinator(standbys=1)
    members = [member(world, name, process_id=name[0]) for name in ("a1", "a2", "b1", "b2", "c1")]
    for _ in range(200):
        one, chance = random.choice(members), random.random()
        world.disk_full = random.random() < 0.1
        if chance < 0.03:
            world.restart()
        elif chance < 0.15:
            one.beat(member_epoch=-1)
        elif chance < 0.3:
            one.ask(one.request())
        elif one.beat().error_code == ErrorCode.FENCED_MEMBER_EPOCH:
            one.forget()
        active = Counter(place for one in members for place in one.active)
        in_process = Counter((one.name[0], place) for one in members for place in (*one.active, *one.standby))
        assert {*active.values(), *in_process.values()} <= {1}
    world.disk_full = False
    settle(*members)
    assert sorted(place for one in members for place in one.active) == sorted(TASKS)
    assert sorted(place for one in members for place in one.standby) == [("1", 0), ("1", 1), ("1", 2)]
    assert sorted(len(one.active) for one in members) == [1, 1, 1, 1, 2]
    assert world.groups.groups["g"].state_name() == "Stable"


def test_member_gets_its_tasks_after_a_lost_answer():
    world = coordinator()
    first, second = member(world, "a"), member(world, "b")
    settle(first, second)
    second.beat(member_epoch=-1)
    first.ask(first.request())
    first.beat()
    assert first.active == TASKS


def test_group_continues_after_its_coordinator_has_crashed():
    world = ClusterWorld(1)
    world.start()
    world.create("t", 3)
    world.create_groups()

    def ask(version, body):
        return world.ask(world.leader(OFFSETS_TOPIC, 0), body, version)

    endpoint = StreamsGroupHeartbeatRequestEndpoint("host", 1)
    first, second = (
        StreamsMember(partial(ask, 1), "g", name, word_count("t"), user_endpoint=endpoint) for name in "ab"
    )
    settle(first)
    assert not first.active, "the group waits for more members"
    world.run(3000)
    settle(first)
    assert first.active == TASKS
    world.run(1000)
    second.beat(), first.beat()
    before, old = ask(1, StreamsGroupDescribeRequest(["g"])), world.leader(OFFSETS_TOPIC, 0)
    world.processes[old].kill()
    assert world.run(20_000, lambda: world.leader(OFFSETS_TOPIC, 0) not in {old, -1, None})
    world.run(1000)
    assert ask(1, StreamsGroupDescribeRequest(["g"])) == before
    errors = [ask(9, commit(one, 2)).topics[0].partitions[0].error_code for one in (first, second)]
    assert errors == [0, ErrorCode.UNKNOWN_MEMBER_ID]
    assert len(second.beat().partitions_by_user_endpoint) == 2
    assert not second.active, "the first member has not confirmed the revocation"
    settle(first, second)
    assert (len(first.active), first.active ^ second.active) == (3, TASKS)


@pytest.mark.parametrize(("revoking", "timeout_ms"), [(False, 45_000), (True, 30_000)])
def test_silent_member_loses_its_tasks(revoking, timeout_ms):
    world = coordinator()
    first, second = member(world, "a"), member(world, "b")
    for one in [first, second] + [first] * revoking:
        one.beat()
    for milliseconds, tasks in ((timeout_ms - 1, set()), (1, TASKS)):
        list(world.wait(milliseconds))
        second.beat()
        assert second.active == tasks


def test_tasks_stop_without_their_source_topic_and_a_deleted_group_leaves_no_record():
    world = coordinator()
    first = member(world, "a")
    first.beat()
    world.controller.drop("t")
    assert [status.status_code for status in first.beat().status] == [StatusCode.MISSING_SOURCE_TOPICS]
    assert not first.active
    first.beat(member_epoch=-1)
    assert world.groups.delete("g") == 0
    assert not any({record.key: record.value for record in world.records()}.values())


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("subtopology_id", "0"),
        ("source_topics", ["t"]),
        ("copartition_groups", [CopartitionGroup([0])]),
        ("repartition_source_topics", [TopicInfo("t-words", -1)]),
    ],
)
def test_invalid_topology_is_refused(field, value):
    topology = word_count("t")
    setattr(topology.subtopologies[1], field, value)
    assert member(coordinator(), "a").beat(topology=topology).error_code == ErrorCode.STREAMS_INVALID_TOPOLOGY


def test_application_needs_permissions_for_its_group_and_its_topics():
    world = GuardedBroker(offsets_topic_num_partitions=1)
    world.controller.ensure(OFFSETS_TOPIC), world.controller.ensure("t")
    ask, topology = partial(world.ask_as, peer_of("anna"), version=0), word_count("t")
    topology.subtopologies[1].state_changelog_topics[0].replication_factor = 3
    first, update = StreamsMember(ask, "g", "a", topology), StreamsGroupTopologyDescriptionUpdateRequest("g", "a")
    assert first.beat().error_code == ask(update).error_code == ErrorCode.GROUP_AUTHORIZATION_FAILED
    world.ask(creating("allow * read group g", "allow * read topic t"), 3)
    assert ask(update).error_code == ErrorCode.UNSUPPORTED_VERSION
    assert first.beat().error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED
    world.ask(creating("allow anna read topic t-..."), 3)
    assert "no permission" in first.beat().status[-1].status_detail
    assert "t-words" not in world.controller.topics
    world.ask(creating("allow anna create topic t-..."), 3)
    first.beat()
    assert "t-counts has failed: INVALID_REPLICATION_FACTOR" in first.beat().status[-1].status_detail
    assert "t-words" in world.controller.topics
    groups = world.ask_as(peer_of("ben"), StreamsGroupDescribeRequest(["g", "other"]), 1).groups
    assert sorted((group.error_code, group.topology) for group in groups) == [(29, None), (30, None)]


def test_error_about_the_longest_id_fits_into_its_answer():
    world, name = GuardedBroker(offsets_topic_num_partitions=1), "x" * 32767
    world.controller.ensure(OFFSETS_TOPIC)
    leaving = StreamsMember(None, name, "a", None).request(member_epoch=-1)
    assert world.ask(leaving, 1).error_code == ErrorCode.GROUP_ID_NOT_FOUND
    assert world.ask(StreamsGroupDescribeRequest([name]), 1).groups[0].error_code == ErrorCode.GROUP_ID_NOT_FOUND


def test_task_goes_to_a_member_with_its_state():
    one, standby = task("0", 0), task("0", 0, STANDBY)
    members = {
        "a": TaskCandidate("a"),
        "b": TaskCandidate("b", stored={one: 5}),
        "c": TaskCandidate("c", stored={one: 9}),
    }
    for before, owner in (({"a": {standby}, "b": {one}}, "b"), ({"b": {standby}}, "b"), ({}, "c")):
        assert finish(assign_tasks(members, [one], [], 0, before))[owner] == {one}


def test_standby_task_prefers_another_zone():
    members = {name: TaskCandidate(name, frozenset([("zone", name[0])])) for name in ("a1", "a2", "b1")}
    assert finish(assign_tasks(members, [task("0", 0)], [], 1, {}))["b1"] == {task("0", 0, STANDBY)}


def test_assignment_stays_if_nothing_changes():
    random = Random(0)
    for _ in range(200):
        members = {str(number): TaskCandidate(random.choice("abcd")) for number in range(random.randint(1, 7))}
        tasks = [[task(name, index) for index in range(random.randrange(12))] for name in "01"]
        assign = partial(assign_tasks, members, *tasks, random.randrange(3))
        target = finish(assign({}))
        assert finish(assign(target)) == target


WRITTEN_BY_KAFKA = {
    19: "0000046f6e650002620b2f3132372e302e302e31000075300000000002700108717565726965731f90000100",
    20: "000000000002010008000001a2aac426c6",
    21: "00000302300300000000000000010002310400000000000000010000000200010100",
    22: "000000000002000000020203023002000000000100050200000002023102000000000100050200000002020231020000000100010302"
    "3002000000010100050200000002023102000000010100050200000002010100",
    23: "000000000000030230021e73747265616d732d696e7465726e616c2d746f706963732e6c696e65730101022473747265616d732d696e"
    "7465726e616c2d746f706963732e6c696e65732d776f7264730101000231021e73747265616d732d696e7465726e616c2d746f706963"
    "732e7461626c6501022573747265616d732d696e7465726e616c2d746f706963732e6c696e65732d636f756e7473000000000000020f"
    "636c65616e75702e706f6c69637908636f6d70616374000001022473747265616d732d696e7465726e616c2d746f706963732e6c696e"
    "65732d776f72647300000000000001000202000001020000000000",
}
"""Values that Apache Kafka 4.4.0 wrote, by the type of their keys."""


@pytest.mark.parametrize("kind", WRITTEN_BY_KAFKA)
def test_records_have_the_bytes_of_kafka(kind):
    key, value = encode_key(kind, "g", None if kind in {20, 23} else "a"), bytes.fromhex(WRITTEN_BY_KAFKA[kind])
    group = StreamsGroup("g")
    group.learn(read_key(key), value)
    assert group.unwritten == [(key, value)]
    for length in range(len(value) - 1):
        with pytest.raises(RecordsError):
            group.learn(read_key(key), value[:length])


def test_members_learn_that_the_endpoint_of_a_member_is_gone():
    """A relative of KAFKA-19256: no other member with an endpoint gets the tasks."""
    world = coordinator()
    first = member(world, "a")
    second = member(world, "b", user_endpoint=StreamsGroupHeartbeatRequestEndpoint("b", 80))
    settle(first, second)
    second.beat(member_epoch=-1)
    assert first.beat().partitions_by_user_endpoint == []


def test_static_members_can_start_again_after_a_shutdown_of_their_application():
    """A relative of KAFKA-19190: these members stay in the group while they are stopped."""
    world = coordinator()
    first, second = (member(world, name, instance_id=name) for name in "ab")
    settle(first, second)
    first.beat(member_epoch=-2, shutdown_application=True)
    assert [status.status_code for status in second.beat().status] == [StatusCode.SHUTDOWN_APPLICATION]
    second.beat(member_epoch=-2)
    assert member(world, "c", instance_id="a").beat().status == []
