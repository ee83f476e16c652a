"""Share groups whose records are only in the object store."""

from functools import partial
from types import SimpleNamespace

import pytest

from support.broker.stepper import WALL_MS
from support.groups.share_members import GROUP, ShareMember, ShareWorld
from support.tiered.tiered_cluster import TIERED, TieredCluster, value_of
from tautolog.core.configs.definitions import Resource
from tautolog.core.share.in_flight import AcknowledgeType
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest

pytestmark = pytest.mark.slow


def new_world():
    return TieredCluster(share_coordinator_state_topic_num_partitions=1).create_tiered()


def member_of(world, configs):
    world.configure(Resource.GROUP, GROUP, configs)
    shares = object.__new__(ShareWorld)
    shares.topic_id = world.partition.topic_id
    shares.world = SimpleNamespace(ask=partial(world.ask, 1))
    world.ask(1, FindCoordinatorRequest(key_type=2, coordinator_keys=[f"{GROUP}:{'A' * 22}:0"]), 6)
    world.run(1000)
    shares.initialize(-1)
    return ShareMember(shares, "m1")


def take_all(member, answer=AcknowledgeType.ACCEPT, **fields):
    taken = []
    while acquired := member.fetch(max_wait_ms=500, **fields):
        taken += acquired
        assert member.answer(*((offset, offset, answer) for offset, _, _ in acquired)) == 0
    return taken


def test_records_are_delivered_and_delivered_again():
    world = new_world()
    world.write(10)
    member = member_of(world.only_remote(9), {"share.auto.offset.reset": "earliest"})
    assert member.fetch(max_wait_ms=500, max_records=1) == [(0, value_of(0), 1)]
    assert [offset for offset, _, _ in take_all(member, min_bytes=100_000)] == list(range(1, 10))
    world.run(130_000)  # the lock expires, and the cache forgets the record
    assert take_all(member) == [(0, value_of(0), 2)]


@pytest.mark.quick
def test_group_begins_at_a_remote_time():
    world = new_world()
    for minutes in range(10, 0, -1):
        world.append([(None, value_of(minutes))], timestamp=WALL_MS - 60_000 * minutes)
    member = member_of(world.only_remote(9), {"share.auto.offset.reset": "by_duration:PT390S"})
    assert [offset for offset, _, _ in take_all(member)] == list(range(4, 10))


@pytest.mark.quick
def test_aborted_records_are_not_delivered():
    world = new_world()
    kept = []
    for sequence in range(4):
        world.send_as(1, sequence, transactional=True)
        kept.append(world.send_as(2, sequence))
    world.end_transaction(1, commit=False)
    configs = {"share.auto.offset.reset": "earliest", "share.isolation.level": "read_committed"}
    assert [offset for offset, _, _ in take_all(member_of(world.only_remote(6), configs))] == [
        *kept,
        8,
    ]  # a client skips the marker


def test_dead_letters_have_copies_of_remote_records():
    world = TieredCluster(share_coordinator_state_topic_num_partitions=1, remote_read_cache_bytes=1).create_tiered()
    world.write(10)
    assert world.try_create({"errors.deadletterqueue.group.enable": "true"}, "dlq.events")[0] == 0
    configs = {"errors.deadletterqueue.topic.name": "dlq.events", "errors.deadletterqueue.copy.record.enable": "true"}
    member = member_of(world.only_remote(9), configs | {"share.auto.offset.reset": "earliest"})
    while (acquired := member.fetch(max_wait_ms=9000))[-1][0] < 9:
        assert acquired
    assert member.answer((0, 9, AcknowledgeType.REJECT)) == 0
    world.run(20_000)
    letters = world.broker.replicas.get("dlq.events", 0).log.reader.records(0)
    assert [letter.value for letter in letters] == [value_of(number) for number in range(10)]


@pytest.mark.quick
def test_dead_letters_go_on_behind_a_marker_although_the_cache_holds_one_range():
    world = TieredCluster(share_coordinator_state_topic_num_partitions=1, remote_read_cache_bytes=1).create_tiered()
    world.send_as(1, 0, transactional=True)
    world.end_transaction(1, commit=True)
    world.write(8)
    assert world.try_create({"errors.deadletterqueue.group.enable": "true"}, "dlq.events")[0] == 0
    configs = {"errors.deadletterqueue.topic.name": "dlq.events", "share.auto.offset.reset": "earliest"}
    member = member_of(world.only_remote(6), configs)
    while (acquired := member.fetch(max_wait_ms=9000))[-1][0] < 9:
        assert acquired
    assert member.answer((0, 0, AcknowledgeType.ACCEPT), (1, 9, AcknowledgeType.REJECT)) == 0
    assert world.run(30_000, lambda: world.broker.replicas.get("dlq.events", 0).log.end_offset == 8)


@pytest.mark.quick
def test_members_pass_the_empty_batches_of_a_topic_that_was_compacted():
    world = TieredCluster(share_coordinator_state_topic_num_partitions=1, log_cleaner_backoff_ms=2000)
    world.try_create({"cleanup.policy": "compact", "internal.segment.bytes": "1024", "min.cleanable.dirty.ratio": "0"})
    for offset, key in enumerate(b"abzzzzzzzzzze"):
        world.append([(bytes([key]), value_of(offset))])
    assert world.run(5000, lambda: world.partition.log.local.cleaned_to == 12)
    assert world.alter(TIERED | {"cleanup.policy": "delete"})[0] == 0
    member = member_of(world.claimed().only_remote(12), {"share.auto.offset.reset": "earliest"})
    assert [offset for offset, _, _ in take_all(member)] == [0, 1, 11, 12]
