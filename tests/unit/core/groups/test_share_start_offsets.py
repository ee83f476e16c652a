"""Where a share group begins in a partition. `share.auto.offset.reset` decides only about partitions that are older than its interest."""

from __future__ import annotations

import pytest

from support.broker.whole_broker import WholeBroker
from support.groups.group_world import GroupWorld
from support.groups.share_members import GROUP, ShareWorld
from support.groups.share_members import ShareMember as Reader
from support.groups.share_states import ShareMember, described
from tautolog.core.groups.share.partitions import MOST_AWAITED
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.core.share.in_flight import AcknowledgeType
from tautolog.core.share.records import Key
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import alter_share_group_offsets as altering
from tautolog.protocol.messages import delete_share_group_offsets as deleting
from tautolog.protocol.messages import initialize_share_group_state as initializing

BY_CONFIG = -1


@pytest.fixture
def world():
    return GroupWorld({"group.share.assignment.interval.ms": "0"}, topics=(("t", 2), ("u", 1))).ready()


def reading(world, *topics):
    """A new member that has its partitions."""
    member = ShareMember(world, "a", *topics)
    for _ in range(3):
        member.beat()
    return member


def starts(world, name):
    topic = world.image.topics[name]
    return [world.others.starts.get(("g", topic.topic_id, index)) for index in range(len(topic.partitions))]


def altered(group_id, topic, offset):
    part = altering.AlterShareGroupOffsetsRequestPartition(0, offset)
    return altering.AlterShareGroupOffsetsRequest(
        group_id, [altering.AlterShareGroupOffsetsRequestTopic(topic, [part])]
    )


def add_partition(world):
    world.controller.grow("t", 3)
    return "t", [BY_CONFIG, BY_CONFIG, 0]


def create_again(world):
    world.controller.drop("t")
    world.controller.make("t", 3)
    return "t", [0, 0, 0]


def create_awaited_topic(world):
    world.controller.make("later", 2)
    return "later", [0, 0]


@pytest.mark.parametrize("change", [add_partition, create_again, create_awaited_topic])
@pytest.mark.parametrize("meanwhile", ["nothing", "no member", "error", "no answer", "full disk"])
def test_group_gets_all_records_of_a_partition_that_is_newer_than_its_subscription(world, change, meanwhile):
    """KAFKA-20742: with `latest`, the group skipped the records that came before its first fetch."""
    member = reading(world, "t", "later")
    if meanwhile == "no member":
        member.request(-1)
    world.disk_full = meanwhile == "full disk"
    name, expected = change(world)
    world.disk_full = False
    if meanwhile in {"error", "no answer"}:
        world.others.failing = meanwhile == "error" and ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        member.beat()
        world.others.failing = None
    if meanwhile != "nothing":
        world.restart()
    reading(world, "t", "later")
    assert starts(world, name) == expected


def test_topic_that_is_older_than_the_subscription_begins_as_the_config_says(world):
    reading(world, "t")
    world.controller.make("other", 2)
    reading(world, "t", "other")
    assert starts(world, "other") == [BY_CONFIG, BY_CONFIG]


def test_group_does_not_wait_for_a_topic_that_its_members_have_given_up(world):
    member = reading(world, "later")
    member.request(member.epoch, ["t"])
    world.controller.make("later", 1)
    reading(world, "later")
    assert starts(world, "later") == [BY_CONFIG]


def test_start_offset_of_one_partition_does_not_make_the_others_new(world):
    world.ask("alter_share_group_offsets", 0, altered("g", "t", 7))
    list(world.wait(0))
    world.restart()
    world.controller.grow("t", 3)
    reading(world, "t")
    assert starts(world, "t") == [7, BY_CONFIG, 0]


def test_topic_is_new_to_the_group_after_its_start_offsets_were_deleted(world):
    reading(world, "later")
    world.controller.make("later", 1)
    reading(world, "later").request(-1)
    topics = [deleting.DeleteShareGroupOffsetsRequestTopic("later")]
    world.ask("delete_share_group_offsets", 0, deleting.DeleteShareGroupOffsetsRequest("g", topics))
    list(world.wait(0))
    reading(world, "later")
    assert starts(world, "later") == [BY_CONFIG]


def test_group_remembers_a_limited_number_of_missing_topics(world):
    member = reading(world, *(f"missing-{number}" for number in range(MOST_AWAITED + 5)))
    written = len(world.records())
    world.controller.make("other", 1)
    member.beat()
    assert (len(world.groups.groups["g"].partitions.awaited), len(world.records())) == (MOST_AWAITED, written)


def test_repeated_initialization_of_a_new_partition_delivers_no_record_again():
    """KAFKA-20742, KAFKA-19204."""
    world = WholeBroker(share_coordinator_state_topic_num_partitions=1, offsets_topic_num_partitions=1)
    world.controller.ensure(OFFSETS_TOPIC)
    shares = ShareWorld(world)
    shares.produce(b"a", b"b")
    member = Reader(shares, "m1")
    member.fetch()
    member.accept(0, 0)
    member.leave()
    shares.initialize(0)  # the group coordinator has repeated its request, and the first one arrives late
    assert Reader(shares, "m2").fetch() == [(1, b"b", 2)]


def test_each_change_of_a_start_offset_has_a_new_epoch(world):
    """KAFKA-20910."""
    reading(world, "t").request(-1)
    before = described(world).group_epoch
    world.ask("alter_share_group_offsets", 0, altered("g", "t", 7))
    assert (described(world).group_epoch, described(world).assignment_epoch) == (before + 1, before + 1)


def test_change_in_an_unknown_topic_creates_no_group(world):
    response = world.ask("alter_share_group_offsets", 0, altered("g", "missing", 7))
    assert response.responses[0].partitions[0].error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert described(world).error_code == ErrorCode.GROUP_ID_NOT_FOUND


def test_late_write_does_not_undo_the_change_of_a_start_offset():
    """KAFKA-20910: the member has left the group, but still has its share session."""
    world = WholeBroker(share_coordinator_state_topic_num_partitions=1, offsets_topic_num_partitions=1)
    world.controller.ensure(OFFSETS_TOPIC)
    shares = ShareWorld(world)
    shares.produce(b"a", b"b", b"c")
    world.ask(altered(GROUP, "orders", 2), 0)
    member = Reader(shares, "m1")
    assert member.fetch() == [(2, b"c", 1)]
    world.ask(altered(GROUP, "orders", 0), 0)
    assert member.answer((2, 2, AcknowledgeType.ACCEPT)) == ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert shares.stored() == (0, [])


def test_leader_with_the_state_of_a_deleted_group_cannot_write_that_of_a_new_one():
    """KAFKA-19456: a write with a later state epoch was accepted."""
    shares = ShareWorld(WholeBroker(share_coordinator_state_topic_num_partitions=1))
    shares.initialize(0, state_epoch=9)
    shares.produce(b"a")
    member = Reader(shares, "m1")
    member.fetch()
    assert shares.world.broker.share_coordinator.delete(Key(GROUP, shares.topic_id, 0)) == 0
    shares.initialize(0, state_epoch=2)
    assert (member.accept(0, 0), shares.stored()) == (ErrorCode.NOT_LEADER_OR_FOLLOWER, (0, []))


def test_negative_state_epoch_is_refused():
    """KAFKA-20743: no leader could write a state with such an epoch."""
    shares = ShareWorld(WholeBroker(share_coordinator_state_topic_num_partitions=1), start_offset=3)
    state = initializing.InitializeStateData(shares.topic_id, [initializing.PartitionData(0, -1, 0)])
    answer = shares.world.ask(initializing.InitializeShareGroupStateRequest(GROUP, [state]), 0)
    assert (answer.results[0].partitions[0].error_code, shares.stored()) == (ErrorCode.INVALID_REQUEST, (3, []))
