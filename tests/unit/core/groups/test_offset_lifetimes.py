"""When committed offsets end: expiry and deletion, also while a transaction is open or a group has no members for a moment."""

from __future__ import annotations

from functools import partial

import pytest

from support.broker.whole_broker import WholeBroker
from support.groups.consumer_members import ConsumerMember, settle
from support.groups.group_world import GroupWorld
from support.groups.streams_members import StreamsMember, word_count
from tautolog.core.metadata.names import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import offset_delete as deleting
from tautolog.protocol.messages import txn_offset_commit as transacting
from tautolog.protocol.messages.delete_groups import DeleteGroupsRequest
from tautolog.protocol.messages.end_txn import EndTxnRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.messages.list_groups import ListGroupsRequest
from tautolog.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestGroup
from tautolog.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from tautolog.sim import requests

pytestmark = pytest.mark.usefixtures("producer_ids_from_zero")

RETENTION_MS = 60_000
EXPIRY = {"offsets.retention.minutes": "1", "offsets.retention.check.interval.ms": "1000"}
FETCH = OffsetFetchRequest(groups=[OffsetFetchRequestGroup("g", topics=None)])
JOIN_SHARE_GROUP = ShareGroupHeartbeatRequest("g", "a", 0, None, ["t"])


def offsets_in(answer):
    return [part.committed_offset for topic in answer.groups[0].topics for part in topic.partitions]


def commit(member_id="", epoch=-1):
    return requests.commit_offset("g", "t", 7, generation_id_or_member_epoch=epoch, member_id=member_id)


def coordinator():
    timing = ["consumer.assignment.interval", "streams.assignment.interval", "streams.initial.rebalance.delay"]
    settings = EXPIRY | {f"group.{name}.ms": "0" for name in timing}
    return GroupWorld(settings, [(name, 2) for name in ("t", "t-words", "t-counts")]).ready()


def wait(world, milliseconds):
    """Let time pass, and return the offsets of the group."""
    list(world.wait(milliseconds))
    return offsets_in(world.ask("offset_fetch", 9, FETCH))


@pytest.mark.parametrize("kind", ["consumer", "streams"])
def test_retention_of_a_quiet_partition_begins_when_the_last_member_leaves(kind):
    """A relative of KAFKA-13636: the offset is old, and the application only restarts."""
    world = coordinator()
    if kind == "consumer":
        member = ConsumerMember(world, "a", "t")
        leave = partial(member.request, -1)
    else:
        member = StreamsMember(partial(world.ask, "streams_group_heartbeat", 1), "g", "a", word_count("t"))
        leave = partial(member.beat, member_epoch=-1)
    member.beat()
    world.ask("offset_commit", 9, commit("a", member.epoch))
    for _ in range(3):
        assert wait(world, 30_000) == [7]
        member.beat()
    leave()
    assert wait(world, RETENTION_MS // 2) == [7]
    world.restart()
    assert wait(world, RETENTION_MS // 2 - 2000) == [7]
    assert wait(world, 3000) == []


def test_offset_does_not_expire_before_the_topics_of_a_regular_expression_are_known():
    """A relative of KAFKA-13636."""
    world = coordinator()
    world.ask("offset_commit", 9, commit())
    wait(world, RETENTION_MS - 2000)
    member = ConsumerMember(world, "a", subscribed_topic_regex="t")
    member.beat()
    assert wait(world, 5000) == [7]
    member.request(member.epoch, subscribed_topic_regex="other")
    settle(member)
    assert wait(world, 1000) == []


@pytest.fixture
def broker():
    sizes = ["offsets.topic", "transaction.state.log", "share.coordinator.state.topic"]
    broker = WholeBroker(**EXPIRY, **{f"{name}.num.partitions": 1 for name in sizes})
    broker.controller.create_topic("t", 2, {})
    for name in (OFFSETS_TOPIC, TRANSACTIONS_TOPIC):
        broker.controller.ensure(name)
    broker.ask(InitProducerIdRequest("payments", 600_000), 5)
    return broker


def commit_in_transaction(broker):
    topic = transacting.TxnOffsetCommitRequestTopic("t", partitions=[transacting.TxnOffsetCommitRequestPartition(1, 9)])
    answer = broker.ask(transacting.TxnOffsetCommitRequest("payments", "g", 0, 0, topics=[topic]), 5)
    return answer.topics[0].partitions[0].error_code


def end_transaction(broker):
    """Commit the transaction, and return the offsets of the group."""
    assert broker.ask(EndTxnRequest("payments", 0, 0, committed=True), 5).error_code == 0
    return offsets_in(broker.ask(FETCH, 9))


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("deleted", ["offsets", "group"])
def test_deletion_includes_the_offsets_of_an_open_transaction(broker, deleted, restarts):
    """KAFKA-14505."""
    broker.ask(commit(), 9)
    assert commit_in_transaction(broker) == 0
    if deleted == "group":
        assert broker.ask(DeleteGroupsRequest(["g"]), 2).results[0].error_code == 0
    else:
        topic = deleting.OffsetDeleteRequestTopic(
            "t", [deleting.OffsetDeleteRequestPartition(index) for index in (0, 1)]
        )
        assert broker.ask(deleting.OffsetDeleteRequest("g", [topic]), 0).error_code == 0
    if restarts:
        broker.restart()
    assert end_transaction(broker) == []


def test_group_does_not_expire_while_a_transaction_has_offsets_for_it(broker):
    """KAFKA-19163."""
    broker.ask(commit(), 9)
    commit_in_transaction(broker)
    broker.monotonic_ms += 2 * RETENTION_MS
    broker.broker.wake(broker.now())
    broker.settle()
    assert offsets_in(broker.ask(FETCH, 9)) == []
    assert [group.group_id for group in broker.ask(ListGroupsRequest(), 5).groups] == ["g"]
    assert end_transaction(broker) == [9]


def test_transaction_cannot_commit_offsets_for_a_share_group(broker):
    """A relative of KAFKA-17425: the next coordinator would drop a share group that has committed offsets."""
    broker.ask(JOIN_SHARE_GROUP, 1)
    assert commit_in_transaction(broker) == ErrorCode.GROUP_ID_NOT_FOUND


def test_share_group_cannot_take_the_id_of_offsets_in_an_open_transaction(broker):
    """A relative of KAFKA-17425."""
    commit_in_transaction(broker)
    assert broker.ask(JOIN_SHARE_GROUP, 1).error_code == ErrorCode.GROUP_ID_NOT_FOUND
    assert end_transaction(broker) == [9]
