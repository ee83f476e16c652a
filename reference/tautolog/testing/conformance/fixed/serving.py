"""One fixed test for each API of clients that only reads. It requires only that the responses are well formed.

A function yields the requests for a version, one for each kind of resource. They name the run's own topics, groups and
users wherever the API has a filter, and no finding quotes a response, because a report may be published. After a denied
request the test goes on, and it ends as not tested.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from functools import cached_property, partial
from typing import Final, NamedTuple, TypeAlias

from tautolog.core.configs.definitions import Resource
from tautolog.core.runtime.node import Request
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.messages import (
    describe_client_quotas,
    describe_log_dirs,
    describe_producers,
    describe_quorum,
    describe_share_group_offsets,
    describe_topic_partitions,
    describe_user_scram_credentials,
    list_partition_reassignments,
    offset_fetch,
    offset_for_leader_epoch,
)
from tautolog.protocol.messages._base import ZERO_UUID, Message
from tautolog.protocol.messages.api_versions import ApiVersionsRequest
from tautolog.protocol.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from tautolog.protocol.messages.describe_acls import DescribeAclsRequest
from tautolog.protocol.messages.describe_cluster import DescribeClusterRequest
from tautolog.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from tautolog.protocol.messages.describe_groups import DescribeGroupsRequest
from tautolog.protocol.messages.describe_transactions import DescribeTransactionsRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.messages.list_config_resources import ListConfigResourcesRequest
from tautolog.protocol.messages.list_groups import ListGroupsRequest
from tautolog.protocol.messages.list_transactions import ListTransactionsRequest
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from tautolog.protocol.messages.share_group_describe import ShareGroupDescribeRequest
from tautolog.protocol.messages.streams_group_describe import StreamsGroupDescribeRequest
from tautolog.sim import requests
from tautolog.sim.clients.cluster import coordinator_in, find_coordinator
from tautolog.sim.clients.consumer import EARLIEST, LATEST
from tautolog.sim.clients.link import Destination
from tautolog.testing.conformance.fixed.definition import FixedTest
from tautolog.testing.conformance.fixed.group import Group, Member
from tautolog.testing.conformance.fixed.probe import LIMIT_MS, NAME, Address, BrokerProbe
from tautolog.testing.conformance.fixed.producing import new_producer
from tautolog.testing.conformance.fixed.topic import OwnTopic
from tautolog.testing.stateful.brokers.features import API_KEYS, api_name
from tautolog.testing.stateful.clients.entries import without_result
from tautolog.testing.stateful.clients.error_log import errors_in
from tautolog.testing.stateful.clients.refusals import REFUSALS
from tautolog.testing.stateful.results import error_name

TESTS: Final[dict[int, FixedTest]] = {}
"""By API key."""
_DENIALS: Final = {*REFUSALS, ErrorCode.SECURITY_DISABLED, ErrorCode.UNSUPPORTED_VERSION}
"""Apache Kafka gives UNSUPPORTED_VERSION for each group of a type that is switched off."""
_UNKNOWN_KIND: Final = (ErrorCode.INVALID_REQUEST, ErrorCode.UNSUPPORTED_VERSION)
"""A broker need not know a kind of resource that Apache Kafka has added without a new version."""
_ANY: Final = 1
"""In a filter of ACLs."""
_ACL_RESOURCES: Final = {"topic": 2, "group": 3, "cluster": 4, "transactional id": 5, "delegation token": 6, "user": 7}


class Query(NamedTuple):
    """A request for `what`, and the `errors` that a correct broker may give it."""

    what: str
    body: Message
    to: Address | None = None
    errors: Collection[int] = ()


class Subjects:
    """What the requests ask about. Each is created at its first use, because an empty response hides most mistakes."""

    def __init__(self, kafka: BrokerProbe) -> None:
        self.kafka = kafka
        self.absent = f"{kafka.prefix}absent"
        """No resource has this name."""
        self._offer = kafka.session.admin.offer

    @cached_property
    def topic(self) -> OwnTopic:
        """A topic with one record."""
        topic = OwnTopic(self.kafka)
        topic.write(1)
        return topic

    @cached_property
    def topic_with_producer(self) -> OwnTopic:
        if not self._offer.missing({keys.INIT_PRODUCER_ID: 0}):
            self.topic.write(1, base_sequence=0, **new_producer(self.kafka))
        return self.topic

    @cached_property
    def group(self) -> Group:
        """A group with a committed offset."""
        group = Group(self.kafka)
        if not self._offer.missing({keys.OFFSET_COMMIT: 2}):
            with self.kafka.preparing():
                group.commit(self.topic, 1)
        return group

    @cached_property
    def group_with_member(self) -> Group:
        if "groups" not in self._offer.lacks:
            Member(self.group, self.topic).start_alone()
        return self.group

    @cached_property
    def transactional_id(self) -> str:
        """An id that has a producer."""
        name = f"{self.kafka.prefix}payments"
        if "transactions" not in self._offer.lacks:
            self.kafka.ask(InitProducerIdRequest(name, 5000 * self.kafka.time_scale), self.coordinator(1, name))
        return name

    def coordinator(self, key_type: int, name: str) -> Address:
        """Finds the coordinator of a group (0) or of a transactional id (1)."""

        def find() -> Destination:
            if self._offer.missing({keys.FIND_COORDINATOR: key_type}):
                return self.kafka.any_broker()
            body = find_coordinator(key_type, name, self.kafka.versions[keys.FIND_COORDINATOR])
            node = coordinator_in(self.kafka.ask(body))
            return self.kafka.any_broker() if node is None else Destination(node.host, node.port)

        return find


Queries: TypeAlias = Callable[[Subjects, int], Iterator[Query]]


def _run(key: int, queries: Queries, kafka: BrokerProbe) -> None:
    oldest, newest = kafka.session.admin.offer.versions[key]
    subjects, denials = Subjects(kafka), []
    for version in dict.fromkeys((newest, oldest)):
        # The subjects are created first, because their requests may need another version.
        for what, body, to, errors in list(queries(subjects, version)):
            kafka.versions[key] = version
            with kafka.querying(key, what):
                response = kafka.ask(body, to, errors={*errors, *_DENIALS})
            request = f"{api_name(key)} v{version} for {what}"
            codes = {error.code for error in errors_in(key, response)}
            denials += [f"{request} gets {error_name(code)}" for code in codes - {*errors}]
            lacking = without_result(Request(key, version, NAME, body, 0), response)
            kafka.check("wrong-response", not lacking, f"{request} gets no result for an entry of the request")
    if denials:
        kafka.skip(denials[0])


def _serves(key: int, **apis: int) -> Callable[[Queries], Queries]:
    """Declare the test of an API, and the other APIs that it needs."""

    def declare(queries: Queries) -> Queries:
        name = f"serves-{keys.NAMES[key].replace('_', '-')}"
        expected = f"{api_name(key)} gets a well-formed response in its oldest and its newest version."
        needed = {key: 0} | {API_KEYS[api]: lowest for api, lowest in apis.items()}
        TESTS[key] = FixedTest(name, expected, partial(_run, key, queries), (), needed)
        return queries

    return declare


# the cluster


@_serves(keys.API_VERSIONS)
def _api_versions(_: Subjects, _version: int) -> Iterator[Query]:
    yield Query("the APIs", ApiVersionsRequest("tautolog", "1"))


@_serves(keys.DESCRIBE_CLUSTER)
def _describe_cluster(_: Subjects, version: int) -> Iterator[Query]:
    yield Query("the brokers", DescribeClusterRequest(include_fenced_brokers=version >= 2))
    yield Query("the authorized operations", DescribeClusterRequest(include_cluster_authorized_operations=True))
    if version >= 1:
        errors = ErrorCode.MISMATCHED_ENDPOINT_TYPE, ErrorCode.UNSUPPORTED_ENDPOINT_TYPE
        yield Query("the controllers", DescribeClusterRequest(endpoint_type=2), errors=errors)


@_serves(keys.DESCRIBE_QUORUM)
def _describe_quorum(_: Subjects, _version: int) -> Iterator[Query]:
    partitions = [describe_quorum.DescribeQuorumRequestPartitionData(0)]
    log = describe_quorum.DescribeQuorumRequestTopicData("__cluster_metadata", partitions)
    yield Query("the metadata log", describe_quorum.DescribeQuorumRequest([log]))


@_serves(keys.DESCRIBE_CONFIGS)
def _describe_configs(own: Subjects, version: int) -> Iterator[Query]:
    broker = str(own.kafka.session.admin.any_broker)
    unknown = (*_UNKNOWN_KIND, ErrorCode.RESOURCE_NOT_FOUND, ErrorCode.GROUP_ID_NOT_FOUND)
    for what, kind, name, errors in (
        ("a topic", Resource.TOPIC, own.topic.real_name, ()),
        ("an unknown topic", Resource.TOPIC, own.absent, [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]),
        ("a broker", Resource.BROKER, broker, ()),
        ("the defaults of all brokers", Resource.BROKER, "", _UNKNOWN_KIND),
        ("the loggers of a broker", Resource.BROKER_LOGGER, broker, _UNKNOWN_KIND),
        ("a subscription to client metrics", Resource.CLIENT_METRICS, own.absent, unknown),
        ("a group", Resource.GROUP, own.absent, unknown),
    ):
        resources = [DescribeConfigsResource(kind, name, None)]
        yield Query(what, DescribeConfigsRequest(resources), errors=errors)
        if not errors:
            body = DescribeConfigsRequest(resources, include_synonyms=True, include_documentation=version >= 3)
            yield Query(f"{what} with synonyms", body)


@_serves(keys.LIST_CONFIG_RESOURCES)
def _list_config_resources(_: Subjects, version: int) -> Iterator[Query]:
    yield Query("all resources", ListConfigResourcesRequest([]))
    for kind in Resource if version >= 1 else ():
        yield Query(f"the type {kind.name}", ListConfigResourcesRequest([kind]), errors=[ErrorCode.UNSUPPORTED_VERSION])


@_serves(keys.DESCRIBE_ACLS)
def _describe_acls(own: Subjects, version: int) -> Iterator[Query]:
    for name, kind in _ACL_RESOURCES.items():
        if name != "user" or version >= 3:
            body = DescribeAclsRequest(kind, own.absent, operation=_ANY, permission_type=_ANY)
            yield Query(f"a {name}", body)


@_serves(keys.DESCRIBE_CLIENT_QUOTAS)
def _describe_client_quotas(own: Subjects, _version: int) -> Iterator[Query]:
    address_for_examples = "192.0.2.1"  # RFC 5737
    for what, kind, name, errors in (
        ("a user", "user", own.absent, ()),
        ("a client id", "client-id", own.absent, ()),
        ("an IP address", "ip", address_for_examples, _UNKNOWN_KIND),
    ):
        exactly = describe_client_quotas.ComponentData(kind, 0, name)
        yield Query(what, describe_client_quotas.DescribeClientQuotasRequest([exactly]), errors=errors)


@_serves(keys.DESCRIBE_USER_SCRAM_CREDENTIALS)
def _describe_user_scram_credentials(own: Subjects, _version: int) -> Iterator[Query]:
    users = [describe_user_scram_credentials.UserName(own.absent)]
    body = describe_user_scram_credentials.DescribeUserScramCredentialsRequest(users)
    yield Query("an unknown user", body, errors=[ErrorCode.RESOURCE_NOT_FOUND])


# topics


@_serves(keys.METADATA)
def _metadata(own: Subjects, version: int) -> Iterator[Query]:
    def request(topic: MetadataRequestTopic) -> MetadataRequest:
        return MetadataRequest([topic], version < 4, include_topic_authorized_operations=version >= 8)

    yield Query("the brokers", MetadataRequest([]))
    yield Query("a topic", request(MetadataRequestTopic(ZERO_UUID, own.topic.real_name)))
    if version >= 12 and own.topic.id != ZERO_UUID:
        yield Query("a topic id", request(MetadataRequestTopic(own.topic.id, None)))


@_serves(keys.FETCH)
def _fetch(own: Subjects, version: int) -> Iterator[Query]:
    if version >= 13 and own.topic.id == ZERO_UUID:
        own.kafka.skip("its topics have no ids")
    for level, what in enumerate(("read_uncommitted", "read_committed")):
        yield Query(what, own.topic.fetch_request(0, isolation_level=level), own.topic.leader)


@_serves(keys.LIST_OFFSETS)
def _list_offsets(own: Subjects, version: int) -> Iterator[Query]:
    for what, timestamp, first_version in (
        ("the latest offset", LATEST, 0),
        ("the earliest offset", EARLIEST, 0),
        ("a time", 0, 0),
        ("the highest timestamp", -3, 7),
        ("the earliest local offset", -4, 8),
        ("the latest tiered offset", -5, 9),
        ("the earliest offset that awaits its upload", -6, 11),
    ):
        if version >= first_version:
            body = requests.list_offsets(own.topic.real_name, timestamp, timeout_ms=LIMIT_MS * own.kafka.time_scale)
            yield Query(what, body, own.topic.leader)


@_serves(keys.OFFSET_FOR_LEADER_EPOCH)
def _offset_for_leader_epoch(own: Subjects, _version: int) -> Iterator[Query]:
    partition = offset_for_leader_epoch.OffsetForLeaderPartition(0, -1, max(0, own.topic.partitions()[0].leader_epoch))
    topics = [offset_for_leader_epoch.OffsetForLeaderTopic(own.topic.real_name, [partition])]
    yield Query("a partition", offset_for_leader_epoch.OffsetForLeaderEpochRequest(-1, topics), own.topic.leader)


@_serves(keys.DESCRIBE_TOPIC_PARTITIONS)
def _describe_topic_partitions(own: Subjects, _version: int) -> Iterator[Query]:
    for what, name, errors in (
        ("a topic", own.topic.real_name, ()),
        ("an unknown topic", own.absent, [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]),
    ):
        topics = [describe_topic_partitions.TopicRequest(name)]
        yield Query(what, describe_topic_partitions.DescribeTopicPartitionsRequest(topics), errors=errors)


@_serves(keys.DESCRIBE_LOG_DIRS)
def _describe_log_dirs(own: Subjects, _version: int) -> Iterator[Query]:
    topics = [describe_log_dirs.DescribableLogDirTopic(own.topic.real_name, [0])]
    yield Query("a partition", describe_log_dirs.DescribeLogDirsRequest(topics), own.topic.leader)


@_serves(keys.LIST_PARTITION_REASSIGNMENTS)
def _list_partition_reassignments(own: Subjects, _version: int) -> Iterator[Query]:
    topics = [list_partition_reassignments.ListPartitionReassignmentsTopics(own.topic.real_name, [0])]
    body = list_partition_reassignments.ListPartitionReassignmentsRequest(topics=topics)
    yield Query("a partition", body, own.kafka.controller)


# groups


@_serves(keys.FIND_COORDINATOR)
def _find_coordinator(own: Subjects, version: int) -> Iterator[Query]:
    yield Query("a group", find_coordinator(0, own.absent, version))
    if version >= 1 and "transactions" not in own.kafka.session.admin.offer.lacks:
        yield Query("a transactional id", find_coordinator(1, own.absent, version))


@_serves(keys.OFFSET_FETCH, FindCoordinator=0)
def _offset_fetch(own: Subjects, version: int) -> Iterator[Query]:
    group, topic = own.group, own.topic
    if version >= 10 and topic.id == ZERO_UUID:
        own.kafka.skip("its topics have no ids")
    old = [offset_fetch.OffsetFetchRequestTopic(topic.real_name, [0])]
    new = [offset_fetch.OffsetFetchRequestTopics(topic.real_name, topic.id, [0])]

    def request(*, is_filtered: bool) -> Message:
        if version < 8:
            return offset_fetch.OffsetFetchRequest(group.real_name, old if is_filtered else None)
        asked = offset_fetch.OffsetFetchRequestGroup(group.real_name, None, topics=new if is_filtered else None)
        return offset_fetch.OffsetFetchRequest(groups=[asked])

    yield Query("a partition", request(is_filtered=True), group.coordinator)
    if version >= 2:
        yield Query("all partitions", request(is_filtered=False), group.coordinator)


@_serves(keys.DESCRIBE_GROUPS, FindCoordinator=0)
def _describe_groups(own: Subjects, version: int) -> Iterator[Query]:
    body = DescribeGroupsRequest([own.group_with_member.real_name], include_authorized_operations=version >= 3)
    yield Query("a group", body, own.group.coordinator, [ErrorCode.GROUP_ID_NOT_FOUND])
    yield _of_unknown_group(own, DescribeGroupsRequest([own.absent]))


@_serves(keys.LIST_GROUPS, FindCoordinator=0)
def _list_groups(own: Subjects, version: int) -> Iterator[Query]:
    yield Query("all groups", ListGroupsRequest(), own.group.coordinator)
    for kind in ("classic", "consumer", "share", "streams") if version >= 5 else ():
        yield Query(f"{kind} groups", ListGroupsRequest(types_filter=[kind]), own.group.coordinator, _UNKNOWN_KIND)


def _of_unknown_group(own: Subjects, body: Message) -> Query:
    return Query("an unknown group", body, own.coordinator(0, own.absent), [ErrorCode.GROUP_ID_NOT_FOUND])


def _of_newer_groups(request: Callable[[list[str]], Message], own: Subjects, _version: int) -> Iterator[Query]:
    yield _of_unknown_group(own, request([own.absent]))
    errors = [ErrorCode.GROUP_ID_NOT_FOUND]
    yield Query("a group of another type", request([own.group.real_name]), own.group.coordinator, errors)


_serves(keys.CONSUMER_GROUP_DESCRIBE, FindCoordinator=0)(partial(_of_newer_groups, ConsumerGroupDescribeRequest))
_serves(keys.SHARE_GROUP_DESCRIBE, FindCoordinator=0)(partial(_of_newer_groups, ShareGroupDescribeRequest))
_serves(keys.STREAMS_GROUP_DESCRIBE, FindCoordinator=0)(partial(_of_newer_groups, StreamsGroupDescribeRequest))


@_serves(keys.DESCRIBE_SHARE_GROUP_OFFSETS)
def _describe_share_group_offsets(own: Subjects, _version: int) -> Iterator[Query]:
    group = describe_share_group_offsets.DescribeShareGroupOffsetsRequestGroup(own.absent, None)
    yield _of_unknown_group(own, describe_share_group_offsets.DescribeShareGroupOffsetsRequest([group]))


# producers


@_serves(keys.DESCRIBE_PRODUCERS)
def _describe_producers(own: Subjects, _version: int) -> Iterator[Query]:
    topics = [describe_producers.TopicRequest(own.topic_with_producer.real_name, [0])]
    yield Query("a partition", describe_producers.DescribeProducersRequest(topics), own.topic.leader)


@_serves(keys.DESCRIBE_TRANSACTIONS)
def _describe_transactions(own: Subjects, _version: int) -> Iterator[Query]:
    for what, name in (("a transactional id", own.transactional_id), ("an unknown transactional id", own.absent)):
        errors = [ErrorCode.TRANSACTIONAL_ID_NOT_FOUND]
        yield Query(what, DescribeTransactionsRequest([name]), own.coordinator(1, name), errors)


@_serves(keys.LIST_TRANSACTIONS)
def _list_transactions(own: Subjects, version: int) -> Iterator[Query]:
    name = own.transactional_id
    body = ListTransactionsRequest(["Empty"], transactional_id_pattern=name if version >= 2 else None)
    yield Query("the ids without a transaction", body, own.coordinator(1, name))
