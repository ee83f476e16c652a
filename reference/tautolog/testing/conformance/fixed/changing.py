"""The fixed tests of the state after a change: what must remain, and what must be gone.

Each begins with the checks of the simpler test of that change, so that a line of `--known` matches both findings.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any, Final
from uuid import uuid4

from tautolog.core.configs.definitions import Resource
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.messages import consumer_group_heartbeat as heartbeats
from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from tautolog.protocol.records.codecs import Codec
from tautolog.sim.clients.consumer import EARLIEST, LATEST
from tautolog.testing.conformance.fixed.definition import fixed_test
from tautolog.testing.conformance.fixed.group import SESSION_MS, Group, Member
from tautolog.testing.conformance.fixed.probe import ANY_ERROR, BrokerProbe, Late
from tautolog.testing.conformance.fixed.producing import new_producer
from tautolog.testing.conformance.fixed.rebalancing import await_rebalance, rebalance
from tautolog.testing.conformance.fixed.topic import READ_COMMITTED, OwnTopic, ProducedBatch, describe
from tautolog.testing.stateful.clients.base import SESSION_MS as SHORT_SESSION_MS
from tautolog.testing.stateful.contents import Content

COMPACTION_MS: Final = 45_000
"""By default, the cleaner of Apache Kafka looks for work every 15 s."""
_OFFSETS: Final = {keys.FIND_COORDINATOR: 0, keys.OFFSET_COMMIT: 2, keys.OFFSET_FETCH: 1}
_RETENTION: Final = "172803000"
"""No broker has this default."""
_COMPACTED: Final = {
    "cleanup.policy": "compact",
    "segment.ms": 500,
    "min.cleanable.dirty.ratio": 0.01,
    "min.compaction.lag.ms": 0,
    "delete.retention.ms": 86_400_000,
}

# compaction


def _versions(topic: OwnTopic, record_keys: Sequence[str]) -> list[Content]:
    return [topic.record(key=key, headers=[("of", key)]) for key in record_keys]


def _await_compaction(kafka: BrokerProbe, topic: OwnTopic, replaced: Collection[int], **fields: Any) -> int:
    """Wait until the cleaner has passed all records, require that the `replaced` are gone, and return the end.

    A cleaner works from the beginning of a log, and has no deadline. So the removal of a later record is the evidence.
    """
    last_replaced = topic.write(_versions(topic, ["last"])).base_offset
    end: int = topic.write(_versions(topic, ["last"])).base_offset + 1

    def has_passed() -> bool:
        nonlocal end
        kafka.cluster.wait(1000)
        next_offset = topic.write(1).base_offset  # it closes the segment, because the active one is not compacted
        kafka.expect("wrong-offset", "the next offset of a compacted partition", next_offset, end)
        end += 1
        return last_replaced not in topic.read(0, end, **fields)

    if not kafka.session.repeat(has_passed, COMPACTION_MS):
        seconds = COMPACTION_MS * kafka.time_scale // 1000
        raise Late(f"the broker has not compacted the topic within {seconds} s; lower its log.cleaner.backoff.ms")
    what = "the list of replaced records that outlast the compaction of later ones"
    kafka.eventually("forbidden-record", what, lambda: sorted({*replaced} & {*topic.read(0, end, **fields)}), [])
    return end


@fixed_test("create topics", is_long=True)
def compaction(kafka: BrokerProbe) -> None:
    """Compaction keeps just the last record of each key, unchanged and at its offset. A consumer can begin in a gap."""
    topic = OwnTopic(kafka, config=_COMPACTED)
    # Gaps at the beginning, in the middle and at the end of a batch, and one that is a whole batch.
    topic.write(_versions(topic, ["first", "a", "middle", "b"]))
    topic.write(_versions(topic, ["a", "deleted"]))
    topic.write(_versions(topic, ["b", "packed", "a", "b", "a"]), codec=Codec.gzip)
    topic.write([*_versions(topic, ["a"]), topic.record(key="deleted", tombstone=True)])
    kept = [0, 2, 7, 9, 11, 12]
    written = kept[-1] + 1
    end = _await_compaction(kafka, topic, {*range(written)} - {*kept})
    for offset in range(written):
        wanted = [later for later in kept if later >= offset]
        read = [later for later in topic.read(offset, end) if later < written]
        kafka.expect("skipped-record", f"what a read from offset {offset} of a compacted partition gets", read, wanted)
    topic.read(0, end, limit=1)
    kafka.expect("wrong-offset", "the earliest offset", topic.list_offset(EARLIEST).offset, 0)
    kafka.expect("wrong-offset", "the latest offset", topic.list_offset(LATEST).offset, end)


@fixed_test("create topics", "transactions", is_long=True)
def compacted_transactions(kafka: BrokerProbe) -> None:
    """In a compacted topic, a committed record replaces an earlier one. An aborted one does not, and stays hidden."""
    topic, cluster = OwnTopic(kafka, config=_COMPACTED), kafka.cluster
    topic.write(_versions(topic, ["kept", "replaced"]))
    kafka.do(cluster.start_producer, "shop", transactional_id="payments")
    for key, end in (("kept", cluster.abort_transaction), ("replaced", cluster.commit_transaction)):
        committed = kafka.do(cluster.send, "shop", topic.name, key=key).offset
        kafka.do(end, "shop")
    kafka.do(cluster.read, topic.name)
    # The response to EndTxn can come before its marker.
    kafka.reach("the marker", lambda: topic.list_offset(LATEST, isolation_level=READ_COMMITTED).offset > committed + 1)
    end_offset = _await_compaction(kafka, topic, [1], isolation_level=READ_COMMITTED)
    read = topic.read(0, end_offset, isolation_level=READ_COMMITTED)
    kafka.expect("lost-record", "the beginning of a compacted partition", read[:2], [0, committed])


# topics


def _group(kafka: BrokerProbe) -> Group | None:
    return None if kafka.session.admin.offer.missing(_OFFSETS) else Group(kafka)


def _has_retention(kafka: BrokerProbe, topic: OwnTopic) -> bool:
    """Whether the topic is described with `_RETENTION`."""
    if kafka.session.admin.offer.missing({keys.DESCRIBE_CONFIGS: 1}):
        return False
    response = kafka.ask(DescribeConfigsRequest([DescribeConfigsResource(Resource.TOPIC, topic.real_name, None)]))
    return any(config.value == _RETENTION for config in kafka.only(response, "results").configs)


@fixed_test("create topics", "delete topics")
def recreated_topic(kafka: BrokerProbe) -> None:
    """A recreated topic inherits no partition, id, config, producer or committed offset. Other topics keep theirs."""
    old = OwnTopic(kafka, partitions=2, config={"retention.ms": _RETENTION})
    bystander = OwnTopic(kafka, f"{old.name}-1")  # it has the name that a partition of the other topic has on a disk
    group = _group(kafka)
    producer = {} if kafka.session.admin.offer.missing({keys.INIT_PRODUCER_ID: 0}) else new_producer(kafka)
    first_batch = {**producer, "base_sequence": 0} if producer else {}
    old.write(2, **first_batch)
    old.write(2, 1)
    bystander.write(2)
    if group is not None:
        for topic in (old, bystander):
            group.commit(topic, 2)
            group.expect_offset(topic, 2)

    new = old.recreated()
    kafka.eventually("wrong-response", "the list of partitions of a recreated topic", lambda: [*new.partitions()], [0])
    kafka.check("wrong-response", new.id == ZERO_UUID or new.id != old.id, "a recreated topic has its former id")
    has_config = kafka.settled(lambda: _has_retention(kafka, new), wanted=False)
    kafka.check("wrong-response", not has_config, "a recreated topic has its former config")
    if group is not None:
        group.expect_deleted(new, "the deletion of its topic")
        group.expect_offset(bystander, 2)
    # The former state of the producer would make this batch a duplicate.
    kafka.expect("wrong-offset", "the first offset of a recreated topic", new.write(2, **first_batch).base_offset, 0)
    kafka.eventually(
        "lost-record", "the end after a write to a recreated topic", lambda: new.list_offset(LATEST).offset, 2
    )
    new.read(0, 2)
    if old.id != ZERO_UUID and kafka.versions[keys.FETCH] >= 13:
        response = kafka.ask(old.fetch_request(0), new.leader, errors=ANY_ERROR)
        is_refused = response.error_code or kafka.only(response, "responses.partitions").error_code
        kafka.check("forbidden-record", is_refused, "a fetch with the id of a deleted topic gets no error")

    wider = new.recreated(partitions=2)
    kafka.expect("wrong-offset", "the first offset of a recreated topic", wider.write(1, 1).base_offset, 0)
    wider.read(0, 1, 1)
    bystander.read(0, 2)


@fixed_test("create topics", "added partitions")
def grown_topic(kafka: BrokerProbe) -> None:
    """New partitions are empty, and have the topic's config. The topic keeps its id, records and committed offsets."""
    topic, group = OwnTopic(kafka, config={"max.message.bytes": 10_000, "compression.type": "producer"}), _group(kafka)

    def refuses_large_batch(partition: int) -> bool:
        return bool(ProducedBatch(topic, [topic.record(padding=20_000)], partition).produce(ANY_ERROR).error_code)

    has_limit = refuses_large_batch(0)  # the test record-size reports a broker without it
    end = topic.write(2).base_offset + 2
    if group is not None:
        group.commit(topic, end)
        group.expect_offset(topic, end)
    topic.grow(3)
    kafka.check("wrong-response", describe(kafka, topic.name).topic_id == topic.id, "a grown topic has another id")
    for partition in (1, 2):
        topic.expect_empty("forbidden-record", "a new partition", partition)
        kafka.expect("wrong-offset", "the first offset of a new partition", topic.write(1, partition).base_offset, 0)
        topic.read(0, 1, partition)
        if group is not None:
            group.expect_offset(topic, None, partition)
    if has_limit:
        kafka.check(
            "wrong-response", refuses_large_batch(2), "a new partition lacks the max.message.bytes of its topic"
        )
    kafka.expect("wrong-offset", "the next offset of an old partition", topic.write(1).base_offset, end)
    topic.read(0, end + 1)
    if group is not None:
        group.expect_offset(topic, end)


# members


@fixed_test("groups")
def changed_subscription(kafka: BrokerProbe) -> None:
    """A member that joins again with other topics or assignors starts a rebalance, in which only the new ones count."""
    orders, events, group = OwnTopic(kafka), OwnTopic(kafka, "events"), Group(kafka)
    orders.write(1)
    assignors = ["range", "roundrobin"]
    first, second = Member(group, orders, assignors=assignors).start_alone(), Member(group, orders, assignors=assignors)
    rebalance(kafka, first, second)
    kafka.expect_error("unconverged", "the commit of the owner", second.commit(1), ErrorCode.NONE)
    second.change(topic=events)
    rebalance(kafka, first, second)
    second.change(assignors=["roundrobin"])
    rebalance(kafka, first, second, "roundrobin")
    refusal = ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    code = Member(group, orders, assignors=["range"]).join([refusal]).error_code
    kafka.expect_error("wrong-response", "a member without a common assignor", code, refusal)
    group.expect_offset(orders, 1)


@fixed_test("groups", is_long=True)
def changed_session(kafka: BrokerProbe) -> None:
    """A member that joins again with a longer or a shorter session timeout is removed only after the new one."""
    orders, events, group = OwnTopic(kafka), OwnTopic(kafka, "events"), Group(kafka)
    shortened, extended = Member(group, orders).start_alone(), Member(group, orders, session_ms=SHORT_SESSION_MS)
    rebalance(kafka, shortened, extended)
    extended.change(topic=events, session_ms=SESSION_MS)  # without another subscription, the coordinator may ignore it
    shortened.change(session_ms=SHORT_SESSION_MS)
    rebalance(kafka, shortened, extended)
    shortened.let_expire()
    kafka.cluster.wait(SHORT_SESSION_MS * 4 // 3)
    await_rebalance(kafka, extended, "the end of another member's session")
    members = extended.start_alone().joined.members
    kafka.expect("unconverged", "the number of members after a timeout", len(members), 1)


@fixed_test("groups", "consumer protocol")
def consumer_subscription(kafka: BrokerProbe) -> None:
    """With the consumer protocol (KIP-848), the assignment follows a new subscription, and then new partitions."""
    orders, events, group = OwnTopic(kafka), OwnTopic(kafka, "events"), Group(kafka)
    names = {topic.id: topic.name for topic in (orders, events)}
    request = heartbeats.ConsumerGroupHeartbeatRequest(group.real_name, str(uuid4()), topic_partitions=[])
    request.rebalance_timeout_ms = SESSION_MS * kafka.time_scale
    farewell, coordinator = (
        heartbeats.ConsumerGroupHeartbeatRequest(group.real_name, member_epoch=-1),
        group.coordinator(),
    )
    kafka.at_end.append(lambda: farewell.member_id and kafka.send(farewell, coordinator))

    def assigned() -> list[str]:
        """Each heartbeat acknowledges the last assignment."""
        response = group.ask(request)
        request.member_id = farewell.member_id = response.member_id or request.member_id
        request.member_epoch = response.member_epoch
        if response.assignment is not None:
            request.topic_partitions = [
                heartbeats.ConsumerGroupHeartbeatRequestTopicPartitions(topic.topic_id, topic.partitions)
                for topic in response.assignment.topic_partitions
            ]
        owned = request.topic_partitions or []
        return sorted(f"{names.get(topic.topic_id)}-{index}" for topic in owned for index in topic.partitions)

    for topic, what in ((orders, "of the only member"), (events, "after a new subscription")):
        request.subscribed_topic_names = [topic.real_name]
        kafka.eventually("unconverged", f"the assignment {what}", assigned, [f"{topic.name}-0"])
    if kafka.cluster.lacks.isdisjoint({"create topics", "added partitions"}):
        events.grow(2)
        kafka.eventually("unconverged", "the assignment after new partitions", assigned, ["events-0", "events-1"])
