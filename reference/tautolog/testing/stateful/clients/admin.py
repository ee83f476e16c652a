"""The admin client of a `Cluster`. Each method sends its requests once, to the broker that must get them, and waits for them.

It uses the real names of topics and groups only inside of its requests.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from copy import copy
from functools import partial
from typing import Any, Final, Literal, NamedTuple

from tautolog.core.configs.definitions import Resource
from tautolog.core.metadata.names import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from tautolog.core.runtime.ports import Instant
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.messages._base import ZERO_UUID, Message
from tautolog.protocol.messages.api_versions import ApiVersionsRequest
from tautolog.protocol.messages.delete_groups import DeleteGroupsRequest
from tautolog.protocol.messages.delete_topics import DeleteTopicsRequest, DeleteTopicState
from tautolog.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from tautolog.protocol.messages.describe_quorum import DescribeQuorumRequest
from tautolog.protocol.messages.describe_quorum import DescribeQuorumRequestPartitionData as QuorumPartition
from tautolog.protocol.messages.describe_quorum import DescribeQuorumRequestTopicData as QuorumTopic
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic, MetadataResponseTopic
from tautolog.protocol.messages.offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopic,
    OffsetFetchRequestTopics,
)
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim import requests
from tautolog.sim.clients.cluster import coordinator_in, find_coordinator
from tautolog.sim.clients.errors import INDEFINITE
from tautolog.sim.clients.link import Build, ClientNode, Destination, Failure, Outcome
from tautolog.sim.clients.scripts import key_of
from tautolog.testing.stateful.brokers.features import ESSENTIAL, Features, feature_of
from tautolog.testing.stateful.brokers.placement import Assignment, with_assignment
from tautolog.testing.stateful.brokers.real.health import too_slow
from tautolog.testing.stateful.brokers.real.transport import SocketTransport
from tautolog.testing.stateful.brokers.unusable import (
    SECURITY_HINT,
    DeadBrokerError,
    MalformedResponseError,
    MissingApiError,
    RefusedError,
)
from tautolog.testing.stateful.clients.base import POLL_MS, REQUEST_MS, Surroundings
from tautolog.testing.stateful.clients.error_log import BrokerError, errors_in
from tautolog.testing.stateful.clients.refusals import LONGEST_THROTTLE_MS
from tautolog.testing.stateful.results import CallResult, error_name

NAME: Final = "admin"
NO_RESPONSE: Final = "no response"
_LATEST: Final = -1
_MAY_BE_DONE: Final = INDEFINITE | {ErrorCode.NOT_CONTROLLER}
_OF_VERDICTS: Final = (keys.METADATA, keys.LIST_OFFSETS, keys.OFFSET_FETCH)
"""No run can be checked without these requests."""
_WITH_CONFIGS: Final = (keys.CREATE_TOPICS, keys.INCREMENTAL_ALTER_CONFIGS)
"""A policy refuses some configs in these requests, and not their feature. See `topic_policy`."""
_NO_TIMEOUT_MS: Final = 2**31 - 1


class CreatedTopic(NamedTuple):
    """What a broker says about a new topic: its id or `ZERO_UUID`, and its configs or none."""

    topic_id: bytes
    configs: Mapping[str, str]


def result_of(part: Any) -> CallResult:
    """The result of a change, from the part of its response that has the error."""
    if part is None:
        return CallResult(error=NO_RESPONSE)
    if not part.error_code:
        return CallResult("ok")
    return CallResult("unknown" if part.error_code in _MAY_BE_DONE else "refused", error=error_name(part.error_code))


class ClusterAdmin:
    """`wait(ms, done)` lets time pass, and `faulty` has the brokers with a fault. Raises `UnusableKafkaError`.

    Attributes:
        lacks: the features that some broker does not offer, or that the brokers refuse, each with the reason.
        offer: the APIs of the brokers.
        after_response: the observers of its requests.
        refusals: how many refusals it has got.
        last_error: the error of its last change of a topic, with the broker's message.

    """

    def __init__(
        self, around: Surroundings, wait: Callable[[int, Callable[[], bool]], object], faulty: Container[int]
    ) -> None:
        self.timeout_ms = 15 * REQUEST_MS
        self._wait, self._faulty = wait, faulty
        self._transport, self._prefix = around.transport, around.transport.prefix
        self._node = ClientNode(around.choices.stream(f"client/{NAME}"), client_id=NAME)
        self._refusals, self.refusals, self.last_error = around.refusals, 0, ""
        around.refusals.watch(NAME, self._node, self._refused)
        self.after_response = self._node.after_response
        self._host = around.transport.start_client(NAME, self._node)
        try:
            self.brokers = self._find_brokers()
        except (DeadBrokerError, MalformedResponseError):
            if isinstance(self._transport, SocketTransport):
                self._transport.check_handshake()
            raise
        self.offer = Features([self._versions(broker) for broker in self.brokers], self._node.speaks)
        if missing := self.offer.missing(ESSENTIAL):
            raise MissingApiError(f"this Kafka lacks {missing}, without which nothing can be tested")
        self.lacks = around.refusals.lacks
        self.lacks |= {feature: f"it does not offer {apis}" for feature, apis in self.offer.lacks.items()}
        self.transaction_version = self.offer.transaction_version

    def _find_brokers(self) -> dict[int, Destination]:
        """Ask at all bootstrap addresses, because one broker may not have heard of a new one yet."""
        bootstrap = [Destination(host, port) for host, port in self._transport.bootstrap]
        responses = self._ask_all(bootstrap, keys.METADATA, lambda _: MetadataRequest([]))
        brokers = {
            broker.node_id: Destination(broker.host, broker.port)
            for response in responses
            for broker in (response.brokers if response else ())
        }
        if not brokers:
            addresses = ",".join(f"{address.host}:{address.port}" for address in bootstrap)
            if any(responses):
                raise DeadBrokerError(
                    self._refusals.errors.explain(f"the Kafka at {addresses} lists no live broker", NAME)
                )
            raise DeadBrokerError(f"no Kafka responds at {addresses} ({self._why_silent()}){SECURITY_HINT}")
        return dict(sorted(brokers.items()))

    def _versions(self, broker: int) -> Any:
        """Ask for the APIs of a broker. A client needs two round trips within one timeout, since it begins with ApiVersions."""
        address, latencies_ms = self.brokers[broker], []
        name = f"broker {broker} at {address.host}:{address.port}"
        for _ in range(3):
            began_ns, throttled_ms = self._transport.now_ns(), self._refusals.throttled_ms
            if (response := self._ask(address, ApiVersionsRequest("tautolog", "1"))) is None:
                raise DeadBrokerError(
                    f"{name} is dead, or unreachable at this advertised address ({self._why_silent()})"
                )
            throttled_ms = self._refusals.throttled_ms - throttled_ms
            latencies_ms.append((self._transport.now_ns() - began_ns) // 1_000_000 - throttled_ms)
            if 2 * latencies_ms[-1] < REQUEST_MS:
                return response
        raise too_slow(name, "ApiVersions", min(latencies_ms), self._transport.time_scale)

    def _why_silent(self) -> str:
        return self._transport.why_unreachable() or "requests time out"

    def await_brokers(self, timeout_ms: int) -> None:
        """Ask until each broker responds, so that the transport can diagnose one that does not."""
        end_ns = self._transport.now_ns() + timeout_ms * 1_000_000
        for broker in self.brokers:
            while self._metadata(broker, []) is None and self._transport.now_ns() < end_ns:
                self._wait(REQUEST_MS // 4, lambda: False)

    def require(self, feature: str) -> None:
        """Raise `MissingApiError` if the brokers lack a feature."""
        if feature in self.lacks:
            raise MissingApiError(f"this Kafka lacks {feature}: {self.lacks[feature]}")

    def check_idempotence(self) -> None:
        """Ask for a producer id, which needs a permission of its own on some brokers. A producer asks only at its first send."""
        if "idempotence" not in self.lacks:
            self._ask(self.brokers[self.any_broker], InitProducerIdRequest(None, _NO_TIMEOUT_MS))
            if reason := self._refusals.skipped.get("idempotence"):
                self.lacks["idempotence"] = reason

    def _refused(self, error: BrokerError) -> None:
        self.refusals += 1
        if error.is_about_an_internal_topic:
            self._refusals.skip("replicas of internal topics", error)
        elif error.api in _OF_VERDICTS:
            self._refusals.end_run(NAME, error)
        elif error.code != ErrorCode.POLICY_VIOLATION or error.api not in _WITH_CONFIGS:
            self._refusals.skip(feature_of(error.api), error)

    def _ask(self, to: Destination, body: Message, highest: int = 32767) -> Any:
        """The response, or None."""
        return self._ask_all([to], key_of(type(body)), lambda _: body, highest)[0]

    def _ask_all(self, addresses: Sequence[Destination], key: int, build: Build, highest: int = 32767) -> list[Any]:
        """A change that exceeds a quota has no effect (KIP-599), so it is repeated when the throttle time is over.

        The limit is a time and not a number of attempts, because the tests that run at once compete for one quota.
        """
        end_ns = self._transport.now_ns() + LONGEST_THROTTLE_MS * 1_000_000
        while self._transport.now_ns() < end_ns:
            responses = self._ask_once(addresses, key, build, highest)
            errors = [error for response in responses if response for error in errors_in(key, response)]
            if not (exceeded := [error for error in errors if error.code == ErrorCode.THROTTLING_QUOTA_EXCEEDED]):
                return responses
            self._wait(POLL_MS, lambda: False)
        self._refused(exceeded[0])
        return responses

    def _ask_once(self, addresses: Sequence[Destination], key: int, build: Build, highest: int) -> list[Any]:
        outcomes: list[Outcome] = []

        def ask(now: Instant) -> None:
            self._node.now, self._node.request_timeout_ms = now, self.timeout_ms
            for address in addresses:
                self._node.call(address, key, build, outcomes.append, highest=highest)

        self._host.act(ask)
        while len(outcomes) < len(addresses):  # the node ends each call at its timeout
            self._wait(self.timeout_ms, lambda: len(outcomes) == len(addresses))
        return [None if isinstance(outcome, Failure) else outcome for outcome in outcomes]

    # roles

    @property
    def any_broker(self) -> int:
        """The broker for a request that each one can serve: if possible, one without a fault."""
        return min(self.brokers, key=lambda broker: broker in self._faulty)

    def controller(self) -> int | None:
        """The broker that is the active controller. With KRaft, Metadata names a random broker, so the quorum is asked first."""
        if not self.offer.missing({keys.DESCRIBE_QUORUM: 0}):
            body = DescribeQuorumRequest([QuorumTopic("__cluster_metadata", [QuorumPartition(0)])])
            response = self._ask(self.brokers[self.any_broker], body)
            for partition in (part for topic in (response.topics if response else ()) for part in topic.partitions):
                if not partition.error_code:
                    return partition.leader_id if partition.leader_id in self.brokers else None
        return self._named_controller()

    def _named_controller(self) -> int | None:
        response = self._metadata(self.any_broker, [])
        return response.controller_id if response and response.controller_id in self.brokers else None

    def _for_changes(self) -> Destination:
        """Not every broker forwards a change to the controller. If the controller has a fault, another broker is the best chance."""
        named = self._named_controller() if len(self.brokers) > 1 else None
        return self.brokers[self.any_broker if named is None or named in self._faulty else named]

    def coordinator(self, kind: Literal["group", "transaction"], name: str) -> int | None:
        """The coordinator of a group or of a transactional id, or None if it is not known."""
        found = self._find_coordinator(kind, name)
        return found.node_id if found and found.node_id in self.brokers else None

    def _find_coordinator(self, kind: Literal["group", "transaction"], name: str) -> Any:
        build = partial(find_coordinator, int(kind == "transaction"), self._prefix + name)
        return coordinator_in(self._ask_all([self.brokers[self.any_broker]], keys.FIND_COORDINATOR, build)[0])

    def _ask_coordinator(self, group: str, key: int, build: Build, highest: int = 32767) -> Any:
        found = self._find_coordinator("group", group)
        return found and self._ask_all([Destination(found.host, found.port)], key, build, highest)[0]

    # topics

    def create_topic(
        self, name: str, partitions: int, replicas: int, config: Mapping[str, str], assignment: Assignment = ()
    ) -> CallResult:
        """The value of the result is a `CreatedTopic`. With `replicas` -1, the brokers choose."""
        if "create topics" in self.lacks:
            return self._create_automatically(name, partitions)
        body = requests.create_topic(self._prefix + name, partitions, config, replication_factor=replicas)
        if assignment:
            body.topics = [with_assignment(body.topics[0], assignment)]
        response = self._ask(self._for_changes(), body)
        result = self._result(keys.CREATE_TOPICS, response and response.topics[0])
        if result.ok:
            configs = {entry.name: entry.value for entry in response.topics[0].configs or () if entry.value is not None}
            result.value = CreatedTopic(response.topics[0].topic_id, configs)
        return result

    def _create_automatically(self, name: str, partitions: int) -> CallResult:
        """A topic that Metadata creates has the broker's defaults, which must give it enough partitions."""
        body = MetadataRequest([MetadataRequestTopic(ZERO_UUID, self._prefix + name)], allow_auto_topic_creation=True)
        for _ in range(10):
            if (response := self._ask(self.brokers[self.any_broker], body)) is None:
                return CallResult(error=NO_RESPONSE)
            if any(len(topic.partitions) >= partitions for topic in response.topics):
                return CallResult("ok", CreatedTopic(ZERO_UUID, {}))
            self._wait(REQUEST_MS // 4, lambda: False)
        raise RefusedError(
            f"this Kafka lacks CreateTopics, and creates no topic with {partitions} partitions by itself: "
            f"set auto.create.topics.enable=true and num.partitions={partitions} on its brokers"
        )

    def configure_topic(self, name: str, config: Mapping[str, str]) -> CallResult:
        """Set configs of a topic."""
        response = self._ask(self._for_changes(), requests.alter_configs(self._prefix + name, config))
        return self._result(keys.INCREMENTAL_ALTER_CONFIGS, response and response.responses[0])

    def min_insync_replicas(self, name: str) -> int | None:
        """That config of a topic, or None if the broker does not say it."""
        topic = DescribeConfigsResource(Resource.TOPIC, self._prefix + name, ["min.insync.replicas"])
        response = self._ask(self.brokers[self.any_broker], DescribeConfigsRequest([topic]))
        return next((int(config.value) for config in (response.results[0].configs if response else ())), None)

    def deletes_by_id(self, topic_id: bytes) -> bool:
        """Otherwise a request that arrives late can delete the next topic of the same name."""
        return "topic ids" not in self.lacks and topic_id != ZERO_UUID

    def delete_topic(self, name: str, topic_id: bytes) -> CallResult:
        """Delete a topic, by its id if possible."""

        def build(version: int) -> Message:
            if version < 6:
                return DeleteTopicsRequest([], [self._prefix + name], self.timeout_ms)
            by_id = self.deletes_by_id(topic_id)
            topic = DeleteTopicState(None, topic_id) if by_id else DeleteTopicState(self._prefix + name, ZERO_UUID)
            return DeleteTopicsRequest([topic], [], self.timeout_ms)

        (response,) = self._ask_all([self._for_changes()], keys.DELETE_TOPICS, build)
        return self._result(keys.DELETE_TOPICS, response and response.responses[0])

    def _result(self, key: int, part: Any) -> CallResult:
        if not (result := result_of(part)).ok:
            self.last_error = NO_RESPONSE if part is None else str(next(errors_in(key, part)))
        return result

    def topics(self, broker: int, names: Iterable[str]) -> dict[str, MetadataResponseTopic] | None:
        """The topics among `names` that a broker knows, or None without a response."""
        response = self._metadata(broker, [self._prefix + name for name in names])
        if response is None:
            return None
        return {
            topic.name.removeprefix(self._prefix): topic for topic in response.topics if topic.name and topic.partitions
        }

    def _metadata(self, broker: int, real_names: Sequence[str]) -> Any:
        """A broker may describe more topics than these. They are dropped, or the run could delete one by its id."""
        wanted = [MetadataRequestTopic(ZERO_UUID, name) for name in real_names]
        response = self._ask(self.brokers[broker], MetadataRequest(wanted, allow_auto_topic_creation=False))
        if response is not None:
            response = copy(response)  # a report quotes the original
            response.topics = [topic for topic in response.topics if topic.name in real_names]
        return response

    def unsettled(self, names: Iterable[str]) -> str:
        """Why the cluster is not whole. An empty text means that all brokers agree on the leaders, and that all replicas are in sync."""
        real_names = [OFFSETS_TOPIC, TRANSACTIONS_TOPIC, *(self._prefix + name for name in names)]
        views = []
        for broker in self.brokers:
            response = self._metadata(broker, real_names)
            if response is None:
                return f"broker {broker} does not respond"
            if absent := self.brokers.keys() - {known.node_id for known in response.brokers}:
                return f"broker {broker} does not list broker {min(absent)}"
            partitions = [(topic, partition) for topic in response.topics for partition in topic.partitions]
            for topic, partition in partitions:
                if partition.leader_id < 0 or len(partition.isr_nodes) < len(partition.replica_nodes):
                    name = f"{topic.name.removeprefix(self._prefix)}-{partition.partition_index}"
                    return f"{name} has the leader {partition.leader_id} and the in-sync replicas {partition.isr_nodes}"
            views.append(
                {(topic.name, topic.topic_id, part.partition_index, part.leader_epoch) for topic, part in partitions}
            )
        return "" if all(view == views[0] for view in views) else "the brokers disagree about topics or leaders"

    # offsets

    def end_offset(self, leader: int, place: TopicPartition, end: int = _LATEST) -> int | None:
        """The high watermark of a partition or its other `end`, or None if this broker does not say it."""
        if leader not in self.brokers:
            return None
        response = self._ask(self.brokers[leader], requests.list_offsets(self._prefix + place[0], end, place[1]))
        found = response and response.topics[0].partitions[0]
        return None if not found or found.error_code else int(found.offset)

    def committed(self, group: str, place: TopicPartition, broker: int | None = None) -> CallResult:
        """The value of the result is the committed offset, or None. The call fails while a transaction has a pending one.

        It asks the coordinator, or else the `broker`.
        """
        group_id, topic = self._prefix + group, self._prefix + place[0]

        def build(version: int) -> Message:
            if version < 8:
                return OffsetFetchRequest(
                    group_id, [OffsetFetchRequestTopic(topic, [place[1]])], require_stable=version == 7
                )
            topics = [OffsetFetchRequestTopics(topic, ZERO_UUID, [place[1]])]
            return OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id, topics=topics)], require_stable=True)

        if broker is None:
            response = self._ask_coordinator(group, keys.OFFSET_FETCH, build, 9)
        else:
            (response,) = self._ask_all([self.brokers[broker]], keys.OFFSET_FETCH, build, 9)
        if not response:
            return CallResult(error=self._refusals.errors.explain(NO_RESPONSE, NAME))
        of_group = response.groups[0] if response.groups else response
        found = [partition for entry in of_group.topics for partition in entry.partitions]
        if errors := [part.error_code for part in (of_group, *found) if part.error_code]:
            return CallResult(error=error_name(errors[0]))
        return CallResult("ok", next((part.committed_offset for part in found if part.committed_offset >= 0), None))

    def delete_group(self, group: str) -> bool:
        """Return whether the group is gone. A member that was killed keeps it until its session ends."""
        response = self._ask_coordinator(
            group, keys.DELETE_GROUPS, lambda _: DeleteGroupsRequest([self._prefix + group])
        )
        return response is not None and response.results[0].error_code in {ErrorCode.NONE, ErrorCode.GROUP_ID_NOT_FOUND}
