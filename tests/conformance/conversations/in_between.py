"""States in between: something is still under way, and clients send all that they can send then."""

from __future__ import annotations

from collections.abc import Callable
from itertools import product

from conformance.conversations import consumer_groups
from conformance.conversations import groups as classic
from conformance.conversations.every_request import (
    LONG_MS,
    MEMBER,
    SHORT_S,
    TOPIC,
    Groups,
    Partition,
    Producer,
    Sharer,
    configure,
    fetch_offset,
)
from conformance.held_talk import INTERNAL, HeldTalk
from tautolog.core.metadata.names import OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC
from tautolog.protocol.messages import alter_partition_reassignments as moving
from tautolog.protocol.messages import create_partitions as growing
from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from tautolog.protocol.messages.delete_topics import DeleteTopicsRequest
from tautolog.protocol.messages.describe_transactions import DescribeTransactionsRequest
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest, TopicPartitions
from tautolog.protocol.messages.heartbeat import HeartbeatRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.messages.list_partition_reassignments import ListPartitionReassignmentsRequest
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic

HELD_CONVERSATIONS: dict[str, Callable[[HeldTalk], None]] = {}
VERSIONS = (1, 2)
"""Those of transactions."""


def held_conversation(function: Callable[[HeldTalk], None]) -> Callable[[HeldTalk], None]:
    """Register a conversation under the name of its function."""
    HELD_CONVERSATIONS[function.__name__] = function
    return function


def filled(talk: HeldTalk, suffix: str, replicas: list[int]) -> Partition:
    """The only partition of a new topic, with one record."""
    return Partition(talk, talk.topic(suffix, replicas)).fill(replicas[0])


def reaches(talk: HeldTalk, producer: Producer, state: str, coordinator: int = 1) -> None:
    """Wait until a transaction has this state."""
    talk.eventually(
        lambda: talk.quietly(DescribeTransactionsRequest([producer.name]), 0, f"{coordinator} setup"),
        lambda answer: answer.transaction_states[0].transaction_state == state,
    )


def delete(talk: HeldTalk, topic: str) -> None:
    """Delete a topic, and wait until the brokers that learn of changes know it."""
    talk.insist(DeleteTopicsRequest(topic_names=[topic], timeout_ms=30000), 5)
    wanted = MetadataRequest([MetadataRequestTopic(ZERO_UUID, topic)], False)
    for broker in talk.current:
        talk.eventually(lambda who=f"{broker} setup": talk.quietly(wanted, 9, who), lambda a: a.topics[0].error_code)


def more_partitions(topic: str, count: int, *replicas: list[int], dry: bool = False) -> growing.CreatePartitionsRequest:
    """CreatePartitions, with the replicas of each new partition. With `dry` it is only checked."""
    places = [growing.CreatePartitionsAssignment(one) for one in replicas]
    return growing.CreatePartitionsRequest([growing.CreatePartitionsTopic(topic, count, places)], 30000, dry)


@held_conversation
def markers_are_not_written(talk: HeldTalk) -> None:
    """A transaction is decided, but the leader of one of its partitions stands still."""
    far, near = filled(talk, "far", [3]), filled(talk, "near", [1])
    cases = {
        (version, commit): Producer(talk, f"commit-{commit}", version).begin(far, 3)
        for version, commit in product(VERSIONS, (True, False))
    }
    with talk.still(3):
        for (version, commit), producer in cases.items():
            talk.step = f"version {version}, {'commit' if commit else 'abort'}"
            before = producer.identity
            ended = talk.outcome("first", producer.end(commit=commit), producer.end_version, 1)
            for again in (True, False):
                talk.outcome(f"repeated as {again}", producer.end(commit=again), producer.end_version, 1)
            talk.outcome("with the old epoch", producer.init(*before), 5, 1)
            producer.take(ended)
            producer.work(near, 1)
            producer.finish(1)
    talk.step = "later"
    for (version, commit), producer in cases.items():
        reaches(talk, producer, "CompleteCommit" if commit else "CompleteAbort")
        talk.outcome(f"abort after {version} {commit}", producer.end(commit=False), producer.end_version, 1)


@held_conversation
def markers_of_a_fenced_producer_are_not_written(talk: HeldTalk) -> None:
    """The coordinator aborts a transaction for a successor, or after its timeout."""
    far, near = filled(talk, "far", [3]), filled(talk, "near", [1])
    replaced = [Producer(talk, "replaced", version).begin(far, 3) for version in VERSIONS]
    slow = [Producer(talk, "slow", version, timeout_ms=10_000).begin(far, 3) for version in VERSIONS]
    with talk.still(3):
        for producer in [*replaced, *slow]:
            talk.step = producer.name.rpartition(".")[2]
            if producer in replaced:
                talk.outcome("first", producer.init(), 5, 1)
            reaches(talk, producer, "PrepareAbort")
            producer.work(near, 1)
            producer.finish(1)


@held_conversation
def markers_are_not_committed(talk: HeldTalk) -> None:
    """The leaders of the records and of the offsets have the markers, but their follower stands still."""
    talk.coordinators([1, 3], (OFFSETS_TOPIC,))
    partition, group = filled(talk, "t", [1, 3]), talk.group()
    producer = Producer(talk, "id", 1).begin(partition, 1)
    talk.insist(AddOffsetsToTxnRequest(producer.name, *producer.identity, group), 3)
    talk.insist(producer.commit(group, partition), 4)
    with talk.still(3):
        talk.outcome("", producer.end(commit=True), 4, 1)
        talk.pause(2)
        partition.read_from(1)
        talk.outcome("", DescribeTransactionsRequest([producer.name]), 0, 1)
        talk.outcome("stable", fetch_offset(group, partition, stable=True), 9, 1)
        talk.outcome("", fetch_offset(group, partition), 9, 1)
    reaches(talk, producer, "CompleteCommit")
    talk.outcome("later", fetch_offset(group, partition, stable=True), 9, 1)


@held_conversation
def coordinators_load(talk: HeldTalk) -> None:
    """The coordinators have moved from broker 1 to broker 2, which has not loaded their state."""
    partition, other = filled(talk, "t", [1]), filled(talk, "other", [1])
    groups, sharer = Groups(talk, partition), Sharer(talk, partition)
    producers = [Producer(talk, "id", version).begin(partition, 1) for version in VERSIONS]
    with talk.held.loading(2):
        talk.coordinators([2], (OFFSETS_TOPIC, TRANSACTIONS_TOPIC), loaded=False)
        for step, broker in (("new", 2), ("old", 1)):
            talk.step = step
            groups.offsets(broker, partition)
            groups.members(broker)
            sharer.coordinate(broker)
            talk.outcome("idempotent", InitProducerIdRequest(None, 1000), 5, 1)
            for producer in producers:
                talk.step = f"{step}, version {producer.version}"
                producer.work(other, 1, broker, broker)
                talk.outcome("in its transaction", producer.produce(partition, 1), producer.produce_version, 1)
                producer.finish(broker)
    talk.coordinators([2], (OFFSETS_TOPIC, TRANSACTIONS_TOPIC))
    talk.step = "loaded"
    groups.offsets(2, partition)
    groups.members(2)
    for producer in producers:
        talk.outcome("", producer.end(commit=True), producer.end_version, 2)


@held_conversation
def transaction_coordinator_loads(talk: HeldTalk) -> None:
    """The group coordinator is ready, but cannot ask whether offsets belong to a transaction."""
    partition = filled(talk, "t", [1])
    producers = [Producer(talk, "id", version) for version in VERSIONS]
    with talk.held.loading(2):
        talk.coordinators([2], (TRANSACTIONS_TOPIC,), loaded=False)
        for producer in producers:
            producer.work(partition, 1, 2)


@held_conversation
def share_coordinator_loads(talk: HeldTalk) -> None:
    """The leader and the group coordinator are ready, but can neither read nor write the state of a share-partition."""
    partition = filled(talk, "t", [1])
    working, starting = Sharer(talk, partition).acquire(1), Sharer(talk, partition, "starting")
    with talk.held.loading(2):
        talk.coordinators([2], (SHARE_STATE_TOPIC,), loaded=False)
        working.acknowledge(1)
        talk.outcome("first", starting.fetch(partition), 2, 1)
        starting.coordinate(1)


@held_conversation
def follower_stands_still(talk: HeldTalk) -> None:
    """The leader has records that it cannot commit. Then the other follower becomes the leader."""
    partition = filled(talk, "t", [1, 2, 3])
    with talk.still(3):
        talk.step = "old leader"
        partition.write_to(1)
        partition.read_from(1)
        for offset in (2, 4, 5):
            talk.outcome(f"at {offset}", partition.fetch(offset), 17, 1)
        talk.step = "follower"
        talk.pause(2)
        partition.read_from(2)
        for offset in (2, 4, 5):
            talk.outcome(f"at {offset}", partition.fetch(offset), 17, 2)
        talk.send(partition.produce(timeout_ms=60_000), 13, "1 waiting")
        talk.pause(2)
        talk.place(partition.topic, [2, 1, 3])
        talk.step = "new leader"
        talk.outcome_of("the Produce that waited at the old one", "1 waiting")
        talk.insist(partition.offsets(-2), 10, 2)
        partition.read_from(2)
        for offset in (2, 5, 6):
            talk.outcome(f"at {offset}", partition.fetch(offset), 17, 2)
        partition.write_to(2)


@held_conversation
def follower_of_the_group_coordinator_stands_still(talk: HeldTalk) -> None:
    """The coordinator cannot commit a change."""
    talk.coordinators([1, 3], (OFFSETS_TOPIC,))
    partition = filled(talk, "t", [1])
    groups, producer = Groups(talk, partition), Producer(talk, "id", 2)
    with talk.still(3):
        groups.offsets(1, partition)
        producer.work(partition, 1)
        groups.members(1)


@held_conversation
def follower_of_the_transaction_coordinator_stands_still(talk: HeldTalk) -> None:
    """The coordinator cannot commit a decision."""
    talk.coordinators([1, 3], (TRANSACTIONS_TOPIC,))
    partition, other = filled(talk, "t", [1]), filled(talk, "other", [1])
    producers = [Producer(talk, "id", version).begin(partition, 1) for version in VERSIONS]
    with talk.still(3):
        for producer in producers:
            talk.step = f"version {producer.version}"
            talk.outcome("first", producer.end(commit=True), producer.end_version, 1, seconds=SHORT_S)
            talk.outcome("late", producer.produce(other), producer.produce_version, 1, seconds=SHORT_S)
            producer.finish(1, SHORT_S)
    talk.step = "later"
    for producer in producers:
        reaches(talk, producer, "CompleteCommit")
        talk.outcome("repeated", producer.end(commit=True), producer.end_version, 1)


@held_conversation
def coordinators_have_too_few_in_sync_replicas(talk: HeldTalk) -> None:
    """Each log of a coordinator needs two in-sync replicas, but its second replica has not caught up."""
    partition, other = filled(talk, "t", [1]), filled(talk, "other", [1])
    groups, sharer = Groups(talk, partition), Sharer(talk, partition).acquire(1)
    producers = [Producer(talk, "id", version).begin(partition, 1) for version in VERSIONS]
    with talk.still(3):
        for topic in INTERNAL:
            talk.reassign(topic, [1, 3])
            configure(talk, TOPIC, topic, "min.insync.replicas", "2")
        groups.offsets(1, partition)
        groups.members(1)
        sharer.acknowledge(1)
        for producer in producers:
            talk.step = f"version {producer.version}"
            producer.work(other, 1)
            producer.finish(1)
    for topic in INTERNAL:
        configure(talk, TOPIC, topic, "min.insync.replicas", "1")


@held_conversation
def partition_moves(talk: HeldTalk) -> None:
    """The new replicas are on broker 2, which has caught up, and on broker 3, which stands still."""
    partition = filled(talk, "t", [1])
    topic = partition.topic
    with talk.still(3):
        talk.reassign(topic, [3, 2])
        talk.led(topic, 1, [1, 2])
        talk.pause(2)
        for step, broker in (("leader", 1), ("new replica", 2)):
            talk.step = step
            partition.read_from(broker)
        for step, broker in (("new replica", 2), ("leader", 1)):
            talk.step = step
            partition.write_to(broker)
        talk.step = "admin"
        talk.outcome("", ListPartitionReassignmentsRequest(30000, None), 0, 1)
        for kind in (0, 1):
            talk.outcome(f"of type {kind}", ElectLeadersRequest(kind, [TopicPartitions(topic, [0])], 30000), 2, 1)
        for replicas in ([1], [1, 2], [1, 2, 3]):
            talk.outcome(f"with {len(replicas)} replicas", more_partitions(topic, 2, replicas, dry=True), 3, 1)
        for text, replicas in (("same size", [3, 1]), ("cancel", None)):
            topics = [moving.ReassignableTopic(topic, [moving.ReassignablePartition(0, replicas)])]
            talk.outcome(text, moving.AlterPartitionReassignmentsRequest(30000, False, topics), 1, 1)


@held_conversation
def leader_does_not_know_of_its_move(talk: HeldTalk) -> None:
    """Broker 2 has lost one partition and has got another one, and knows neither."""
    lost, got = filled(talk, "lost", [2, 1]), filled(talk, "got", [1, 2])
    sharer = Sharer(talk, got).acquire(1)
    talk.pause(2)
    with talk.behind(2):
        talk.place(lost.topic, [1, 2])
        talk.place(got.topic, [2, 1])
        talk.pause(2)
        for step, partition, broker in (("lost", lost, 2), ("got", got, 2), ("gave", got, 1)):
            talk.step = step
            partition.read_from(broker)
            partition.write_to(broker)
        sharer.acknowledge(1)
        talk.outcome("", sharer.fetch(), 2, 1)
        talk.outcome("at the next leader", sharer.fetch(got), 2, 2)


@held_conversation
def coordinator_does_not_know_of_its_move(talk: HeldTalk) -> None:
    """Broker 2 still takes itself for both coordinators. It leads a partition, so it asks itself about new transactions."""
    talk.coordinators([2, 1], (OFFSETS_TOPIC, TRANSACTIONS_TOPIC))
    near, far = filled(talk, "near", [1]), filled(talk, "far", [2])
    known = [Producer(talk, "known", version, 2) for version in VERSIONS]
    static = classic.join_request(talk.group(), instance="one", session=LONG_MS)
    first = talk.insist(static, 9, 2)
    talk.insist(classic.sync_request(static.group_id, 1, first.member_id, instance="one"), 5, 2)
    with talk.behind(2):
        talk.coordinators([1], (OFFSETS_TOPIC, TRANSACTIONS_TOPIC))
        groups, member = Groups(talk, near), talk.insist(static, 9).member_id
        talk.step = "restarted"
        talk.outcome("", HeartbeatRequest(static.group_id, 1, member, "one"), 4, 2)
        commit = groups.commit(static.group_id, near, 1, 1, member)
        commit.group_instance_id = "one"
        talk.outcome("", commit, 9, 2)
        talk.step = "new"
        talk.outcome("", groups.thread.request(), 1, 2)
        talk.outcome("", consumer_groups.request(talk, groups.consumer, MEMBER, groups.epoch), 1, 2)
        known[1].begin(near, 1).take(talk.insist(known[1].end(commit=True), 5))
        for producer in [*known, *(Producer(talk, "new", version) for version in VERSIONS)]:
            talk.step = producer.name.rpartition(".")[2]
            if producer.version == 1:
                talk.insist(producer.add(far), 3)
            talk.outcome("", producer.produce(far), producer.produce_version, 2)
            talk.outcome("", producer.end(commit=True), producer.end_version, 2)


@held_conversation
def partition_was_just_added(talk: HeldTalk) -> None:
    """Broker 2 has the coordinators. It knows neither a new topic nor a new partition, of which it leads one."""
    talk.coordinators([2], (OFFSETS_TOPIC, TRANSACTIONS_TOPIC))
    old = filled(talk, "old", [1])
    groups, sharer = Groups(talk, old, 2), Sharer(talk, old, coordinator=2)
    producers = [Producer(talk, "id", version, 2) for version in VERSIONS]
    with talk.behind(2):
        new = filled(talk, "new", [1])
        talk.insist(more_partitions(old.topic, 3, [1], [2]), 3)
        talk.led(old.topic, 1, [1], 1)
        added = Partition(talk, old.topic, 1).fill(1)
        for step, partition in (("topic", new), ("partition", Partition(talk, old.topic, 2))):
            talk.step = step
            partition.read_from(2)
            partition.write_to(2)
            talk.outcome("", sharer.fetch(partition), 2, 2)
        for step, partition in (("coordinator, topic", new), ("coordinator, partition", added)):
            talk.step = step
            groups.offsets(2, partition)
            for producer in producers:
                producer.work(partition, 1, 2, 2)
        talk.step = "share state is not initialized"
        talk.outcome("", sharer.fetch(added), 2, 1)


@held_conversation
def topic_is_being_deleted(talk: HeldTalk) -> None:
    """Broker 1 knows of the deletion, and broker 2 does not. Requests wait, and transactions are open. Then the name is used again."""
    near, far = filled(talk, "near", [1, 2]), filled(talk, "far", [2])
    groups, sharer = Groups(talk, near), Sharer(talk, near).acquire(1)
    producers = [Producer(talk, "id", version).begin(near, 1) for version in VERSIONS]
    slow = filled(talk, "slow", [1, 3])
    with talk.behind(2), talk.still(3):
        talk.send(slow.produce(timeout_ms=60_000), 13, "1 producer")
        talk.send(slow.fetch(1, max_wait_ms=60_000), 17, "1 consumer")
        talk.pause(2)
        for partition in (slow, near, far):
            delete(talk, partition.topic)
        talk.pause(2)
        talk.step = "waiting"
        talk.outcome_of("Produce", "1 producer")
        talk.outcome_of("Fetch", "1 consumer")
        for step, partition, broker in (("known", near, 1), ("not known", far, 2)):
            talk.step = step
            partition.read_from(broker)
            partition.write_to(broker)
        talk.step = "share"
        sharer.acknowledge(1)
        talk.outcome("", sharer.fetch(), 2, 1)
        sharer.coordinate(1)
        talk.step = "groups"
        groups.offsets(1, near)
        groups.members(1)
        for producer in producers:
            talk.step = f"version {producer.version}"
            producer.work(near, 1)
            talk.outcome("", producer.end(commit=True), producer.end_version, 1)
            reaches(talk, producer, "CompleteCommit")
        filled(talk, "far", [1])
        talk.step = "created again, with the old id"
        far.read_from(1)
        far.write_to(1)
