"""The fixed tests of what admin tools do."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from tautolog.core.configs.definitions import Resource
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.messages._base import ZERO_UUID, Message
from tautolog.protocol.messages.delete_groups import DeleteGroupsRequest
from tautolog.protocol.messages.describe_cluster import DescribeClusterRequest
from tautolog.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from tautolog.protocol.messages.describe_groups import DescribeGroupsRequest
from tautolog.protocol.messages.describe_topic_partitions import DescribeTopicPartitionsRequest, TopicRequest
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest, TopicPartitions
from tautolog.protocol.messages.list_groups import ListGroupsRequest
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from tautolog.sim import requests
from tautolog.sim.clients.consumer import EARLIEST, LATEST
from tautolog.testing.conformance.fixed.definition import fixed_test
from tautolog.testing.conformance.fixed.group import Group, Member
from tautolog.testing.conformance.fixed.probe import ANY_ERROR, LIMIT_MS, NAME, BrokerProbe
from tautolog.testing.conformance.fixed.topic import OwnTopic, describe, listed_topics


def _expect_refusal(kafka: BrokerProbe, what: str, body: Message, path: str, error: ErrorCode) -> None:
    code = kafka.only(kafka.ask(body, kafka.controller, errors=[error]), path).error_code
    kafka.expect_error("wrong-response", what, code, error)


@fixed_test(DescribeCluster=0)
def describe_cluster(kafka: BrokerProbe) -> None:
    """DescribeCluster, DescribeTopicPartitions and Metadata by topic id agree with Metadata by name."""
    topic, offer = OwnTopic(kafka, partitions=2), kafka.session.admin.offer
    metadata, partitions = kafka.ask(MetadataRequest([])), topic.partitions()
    brokers = sorted((broker.node_id, broker.host) for broker in metadata.brokers)
    cluster = kafka.ask(DescribeClusterRequest())
    kafka.expect("wrong-response", "the cluster id", cluster.cluster_id, metadata.cluster_id or cluster.cluster_id)
    found = sorted((broker.broker_id, broker.host) for broker in cluster.brokers)
    kafka.expect("wrong-response", "the list of brokers", found, brokers)
    bodies: list[Message] = []
    if not offer.missing({keys.METADATA: 12}) and topic.id != ZERO_UUID:
        bodies.append(MetadataRequest([MetadataRequestTopic(topic.id, None)], allow_auto_topic_creation=False))
    if not offer.missing({keys.DESCRIBE_TOPIC_PARTITIONS: 0}):
        bodies.append(DescribeTopicPartitionsRequest([TopicRequest(topic.real_name)]))
    for body in bodies:
        described = kafka.only(kafka.ask(body), "topics")
        is_same = (described.name, described.topic_id) == (topic.real_name, topic.id)
        kafka.check("wrong-response", is_same, "a topic is described with another name or id")
        indexes = sorted(partition.partition_index for partition in described.partitions)
        kafka.expect("wrong-response", "the list of partitions", indexes, sorted(partitions))


@fixed_test("create topics")
def create_topic(kafka: BrokerProbe) -> None:
    """A topic is created once, with its partitions. validate_only and Metadata without auto-creation create none."""
    topic = OwnTopic(kafka, partitions=3)
    kafka.eventually("wrong-response", "the list of partitions", lambda: sorted(topic.partitions()), [0, 1, 2])
    topic.write(1)
    replicas = len(topic.partitions()[0].replica_nodes)
    again = requests.create_topic(topic.real_name, 3, replication_factor=replicas)
    _expect_refusal(kafka, "the creation of an existing topic", again, "topics", ErrorCode.TOPIC_ALREADY_EXISTS)
    again = requests.create_topic(topic.real_name, 3, replication_factor=replicas, validate_only=True)
    _expect_refusal(kafka, "the validation of an existing topic", again, "topics", ErrorCode.TOPIC_ALREADY_EXISTS)
    kafka.session.may_exist |= dict.fromkeys(["absent", "validated"])
    code = describe(kafka, "absent", ANY_ERROR).error_code
    kafka.expect_error("wrong-response", "Metadata of an unknown topic", code, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    dry_run = requests.create_topic(kafka.prefix + "validated", replication_factor=replicas, validate_only=True)
    kafka.ask(dry_run, kafka.controller)
    OwnTopic(kafka, "events")  # a broker that knows this topic also knows the earlier ones
    kafka.eventually("wrong-response", "the list of all topics", lambda: listed_topics(kafka), ["events", "orders"])
    kafka.expect(
        "wrong-response", "the number of topics for an empty list", len(kafka.ask(MetadataRequest([])).topics), 0
    )


@fixed_test("create topics", "delete topics")
def delete_topic(kafka: BrokerProbe) -> None:
    """A deleted topic disappears, and a new topic of the same name is empty."""
    old = OwnTopic(kafka)
    old.write(3)
    new = old.recreated()
    kafka.expect("wrong-offset", "the first offset of a recreated topic", new.write(1).base_offset, 0)


@fixed_test("create topics", "added partitions")
def add_partitions(kafka: BrokerProbe) -> None:
    """CreatePartitions raises the number of partitions to its count, keeps the records, and never lowers the number."""
    topic, timeout_ms = OwnTopic(kafka), LIMIT_MS * kafka.time_scale
    topic.write(2)
    topic.grow(3)
    kafka.expect("wrong-offset", "the first offset of a new partition", topic.write(1, 2).base_offset, 0)
    fewer = requests.create_partitions(topic.real_name, 2, timeout_ms=timeout_ms)
    _expect_refusal(kafka, "a request for fewer partitions", fewer, "results", ErrorCode.INVALID_PARTITIONS)


@fixed_test("create topics", DescribeConfigs=1)
def topic_configs(kafka: BrokerProbe) -> None:
    """DescribeConfigs returns the configs of a topic, and IncrementalAlterConfigs changes only those that it names."""
    wanted = {"retention.ms": "86400000", "max.message.bytes": "500000"}
    topic = OwnTopic(kafka, config=wanted)

    def described(names: list[str] | None = None) -> dict[str, str]:
        response = kafka.ask(DescribeConfigsRequest([DescribeConfigsResource(Resource.TOPIC, topic.real_name, names)]))
        return {
            config.name: config.value for config in kafka.only(response, "results").configs if config.name in wanted
        }

    def alter(config: dict[str, str | None], **fields: Any) -> None:
        kafka.ask(requests.alter_configs(topic.real_name, config, **fields), kafka.controller)

    kafka.eventually("wrong-response", "the config of a new topic", described, wanted)
    kafka.expect("wrong-response", "the config that is asked for by name", described([*wanted]), wanted)
    if "alter configs" not in kafka.cluster.lacks:
        alter({"max.message.bytes": "600000"}, validate_only=True)
        alter({"retention.ms": "172801000"})
        kafka.eventually("wrong-response", "the changed config", described, wanted | {"retention.ms": "172801000"})
        alter({"retention.ms": None})
        is_kept = kafka.settled(lambda: described().get("retention.ms") == "172801000", wanted=False)
        kafka.check("wrong-response", not is_kept, "a deleted config keeps its value")


@fixed_test("delete records")
def delete_records(kafka: BrokerProbe) -> None:
    """DeleteRecords moves the first offset, also into a batch or to the end. Later records keep their offsets."""
    topic = OwnTopic(kafka)
    for count in (2, 3):
        topic.write(count)
    for asked, start in ((3, 3), (LATEST, 5)):
        kafka.model.records.deletes_below((topic.name, 0), start)
        request = requests.delete_records(topic.real_name, asked, timeout_ms=LIMIT_MS * kafka.time_scale)
        low = kafka.only(kafka.ask(request, topic.leader), "topics.partitions").low_watermark
        deleted = f"{NAME} has deleted {topic.name}-0 below offset {start}"
        kafka.check("undeleted-record", low == start, f"{deleted}, and gets a success with the low watermark {low}")
        first = kafka.settled(lambda: topic.list_offset(EARLIEST).offset, start)
        kafka.check("undeleted-record", first == start, f"{deleted}, but it begins at {first}")
        code = topic.fetch(start - 1, errors=ANY_ERROR).error_code
        kafka.expect_error("undeleted-record", "a fetch of a deleted record", code, ErrorCode.OFFSET_OUT_OF_RANGE)
        first = topic.fetch(start).log_start_offset
        kafka.check("wrong-offset", first in {start, -1}, f"{deleted}, but a fetch gets the log start offset {first}")
        topic.read(start, 5)
    kafka.expect("wrong-offset", "the next offset of an emptied partition", topic.write(1).base_offset, 5)


@fixed_test("groups", DescribeGroups=0)
def describe_group(kafka: BrokerProbe) -> None:
    """DescribeGroups shows the state of a group, and each member with its client id and its assignment."""
    topic, group = OwnTopic(kafka), Group(kafka)
    member = Member(group, topic).start_alone()
    member.commit(0)  # a broker may remove an empty group without offsets

    def described() -> Any:
        return kafka.only(group.ask(DescribeGroupsRequest([group.real_name])), "groups")

    found = described()
    state = found.group_state, found.protocol_type, found.protocol_data
    kafka.expect("wrong-response", "the state of a group", state, ("Stable", "consumer", "range"))
    members = [(entry.member_id, entry.client_id, bytes(entry.member_assignment)) for entry in found.members]
    is_shown = members == [(member.id, NAME, member.assignment(0))]
    kafka.check("wrong-response", is_shown, "the description lacks the member's id, client id or assignment")
    member.leave()
    kafka.eventually("wrong-response", "the state of a group without members", lambda: described().group_state, "Empty")
    kafka.expect("wrong-response", "the number of members of an empty group", len(described().members), 0)


@fixed_test("groups", ListGroups=0)
def list_groups(kafka: BrokerProbe) -> None:
    """ListGroups lists a group with members and a group that has only offsets, and filters them by their states."""
    topic, stable, empty = OwnTopic(kafka), Group(kafka), Group(kafka, "idle")
    empty.commit(topic, 0)
    empty.expect_offset(topic, 0)
    Member(stable, topic).start_alone()

    def listed(states: Collection[str] = ()) -> list[str]:
        return [
            group.name
            for group in (stable, empty)
            if any(entry.group_id == group.real_name for entry in group.ask(ListGroupsRequest([*states])).groups)
        ]

    kafka.eventually("wrong-response", "the list of groups", listed, [stable.name, empty.name])
    if kafka.versions[keys.LIST_GROUPS] >= 4:
        kafka.eventually("wrong-response", "the list of stable groups", lambda: listed(["Stable"]), [stable.name])


@fixed_test("groups", "delete groups")
def delete_group(kafka: BrokerProbe) -> None:
    """DeleteGroups refuses a group with a member, and removes an empty group with its offsets."""
    topic, group = OwnTopic(kafka), Group(kafka)
    topic.write(1)
    member, request = Member(group, topic).start_alone(), DeleteGroupsRequest([group.real_name])
    kafka.expect_error("unconverged", "the commit of the owner", member.commit(1), ErrorCode.NONE)

    def delete() -> int:
        return int(kafka.only(group.ask(request, [ErrorCode.NON_EMPTY_GROUP]), "results").error_code)

    kafka.expect_error("wrong-response", "the deletion of a group with a member", delete(), ErrorCode.NON_EMPTY_GROUP)
    group.expect_offset(topic, 1)
    member.leave()
    kafka.expect_error("unconverged", "the deletion of an empty group", kafka.settled(delete, 0), ErrorCode.NONE)
    group.expect_deleted(topic)


@fixed_test("create topics", "reassignments", "preferred elections")
def move_partition(kafka: BrokerProbe) -> None:
    """A reassignment moves a partition with all its records, and an election makes its first replica the leader."""
    if len(kafka.cluster.brokers) == 1:
        kafka.skip("it needs two brokers")
    topic, timeout_ms = OwnTopic(kafka, replicas=1), LIMIT_MS * kafka.time_scale
    topic.write(3)
    old = topic.partitions()[0].leader_id
    new = next(broker for broker in kafka.cluster.brokers if broker != old)

    def move(replicas: list[int]) -> None:
        kafka.ask(requests.reassign(topic.real_name, 0, replicas, timeout_ms=timeout_ms), kafka.controller)
        found = kafka.settled(lambda: topic.partitions()[0].replica_nodes, replicas)
        finding = f"{NAME} has moved {topic.name}-0 to {replicas}, but its replicas are {found}"
        kafka.reached("the end of a move that is still running", not {*found} > {*replicas})
        kafka.check("unfinished-move", found == replicas, finding)
        kafka.reach("a new replica that is in sync", lambda: new in topic.partitions()[0].isr_nodes)

    move([new, old])
    election = ElectLeadersRequest(0, [TopicPartitions(topic.real_name, [0])], timeout_ms)
    kafka.ask(election, kafka.controller, errors=[ErrorCode.ELECTION_NOT_NEEDED])
    leader = kafka.settled(lambda: topic.partitions()[0].leader_id, new)
    finding = f"after ElectLeaders, {topic.name}-0 has the leader {leader} and the replicas {[new, old]}"
    kafka.check("wrong-leader", leader == new, finding)
    move([new])
