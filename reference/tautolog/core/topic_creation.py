"""Creates topics without a CreateTopics request: internal topics, and topics that a client uses before they exist.

Each broker can request this, and the active controller creates the topic. The request waits until this broker knows
the topic, or the error.

As in Kafka, the values that are set on this broker decide, and the controller's defaults fill in the rest.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final, TypeAlias, cast

from tautolog.core.channel import ControllerChannel
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.min_insync import MIN_INSYNC
from tautolog.core.controller.creation import DEFAULT_FACTOR
from tautolog.core.metadata import names
from tautolog.core.metadata.cordons import is_cordoned
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.quorum.quorum import Quorum
from tautolog.core.quotas import mutation_rate
from tautolog.core.runtime.node import ITSELF, Answer, Outcome, Peer
from tautolog.core.runtime.problems import OwnProblem
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.security import audit
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.create_topics import (
    CreatableTopic,
    CreatableTopicConfig,
    CreatableTopicResult,
    CreateTopicsRequest,
    CreateTopicsResponse,
)

CREATE_TOPICS: Final = api_keys.CREATE_TOPICS, (7, 7)
TIMEOUT_MS: Final = 5000
INTERNAL_FACTORS: Final = {
    names.OFFSETS_TOPIC: "offsets.topic.replication.factor",
    names.TRANSACTIONS_TOPIC: "transaction.state.log.replication.factor",
    names.SHARE_STATE_TOPIC: "share.coordinator.state.topic.replication.factor",
}
WAITING_MS: Final = 900_000
"""A refused internal topic is a problem for this long. A client that still needs it asks again much sooner."""
_USERS: Final = {
    names.OFFSETS_TOPIC: "group",
    names.TRANSACTIONS_TOPIC: "transaction",
    names.SHARE_STATE_TOPIC: "share group",
}
_OF_CONTROLLER: Final = -1
_MAX_FACTOR: Final = 2**15 - 1
"""The request has 16 bits for the factor, but `DEFAULT_FACTOR` has 32."""

Then: TypeAlias = Callable[[dict[str, ErrorCode]], None]


class TopicCreation:
    """Creates topics on demand. All requests for the same new topic wait for one answer."""

    def __init__(
        self, runtime: Runtime, quorum: Quorum, channel: ControllerChannel, metadata: Metadata, config: BrokerConfig
    ) -> None:
        self._runtime = runtime
        self._quorum = quorum
        self._channel = channel
        self._metadata = metadata
        self._config = config
        self._reported: dict[str, int] = {}
        """The last refusal of each internal topic."""
        self._has_reported_factor = False
        self._waiting_until_ms: dict[str, int] = {}
        """The internal topics that were refused for a lack of brokers."""
        runtime.problems.watch(self._problems)

    def create(
        self, wanted: Sequence[str], then: Then, configs: Mapping[str, str] | None = None, client: Peer = ITSELF
    ) -> None:
        """Create the topics that do not exist, with these configs.

        `then` gets an error code for each name; NONE means that the topic exists now. The partitions count for the quota of `client`.
        """
        missing = [name for name in wanted if name not in self._metadata.image.topics]
        if not missing:
            then(dict.fromkeys(wanted, ErrorCode.NONE))
            return
        topics = [self._topic(name) for name in missing]
        for topic in topics:
            topic.configs += [CreatableTopicConfig(*item) for item in (configs or {}).items()]
        self._send(topics, wanted, then, client)

    def create_as_given(self, topics: Sequence[CreatableTopic], then: Then, client: Peer) -> None:
        """Like `create`, for topics with their own partitions and configs."""
        self._send(list(topics), [topic.name for topic in topics], then, client)

    def _send(self, topics: list[CreatableTopic], wanted: Sequence[str], then: Then, client: Peer) -> None:
        topics = [self._with_own_defaults(topic) for topic in topics]
        # This broker has checked the permissions, so the controller needs the client only for its quota or its audit.
        if mutation_rate(self._metadata.image, client) is None and not self._config.get_bool(audit.CHANGES):
            client = ITSELF
        body = CreateTopicsRequest(topics, TIMEOUT_MS)
        created = partial(self._created, then, wanted)
        self._channel.send(*CREATE_TOPICS, body, created, timeout_ms=TIMEOUT_MS, client=client)

    def _with_own_defaults(self, topic: CreatableTopic) -> CreatableTopic:
        count = topic.num_partitions
        if count == _OF_CONTROLLER and self._config.is_set("num.partitions"):
            count = self._config.get_int("num.partitions")
        factor = topic.replication_factor
        if factor == _OF_CONTROLLER and self._config.is_set(DEFAULT_FACTOR):
            factor = max(-_MAX_FACTOR, min(self._config.get_int(DEFAULT_FACTOR), _MAX_FACTOR))
        return CreatableTopic(topic.name, count, factor, topic.assignments, topic.configs)

    def _created(self, then: Then, wanted: Sequence[str], outcome: Outcome) -> None:
        errors = dict.fromkeys(wanted, ErrorCode.NONE)
        if isinstance(outcome, Answer):
            for topic in cast("CreateTopicsResponse", outcome.message).topics:
                if topic.error_code != ErrorCode.TOPIC_ALREADY_EXISTS:
                    errors[topic.name] = ErrorCode(topic.error_code)
                    self._report(topic)
        else:
            errors = dict.fromkeys(wanted, ErrorCode.REQUEST_TIMED_OUT)
        self._channel.caught_up(partial(then, errors))

    def _report(self, result: CreatableTopicResult) -> None:
        """Log a refusal once. Clients learn only that there is no coordinator or no topic, and they retry for ever."""
        name, error = result.name, ErrorCode(result.error_code)
        reason = (result.error_message or error.name).removesuffix(".")
        lacks_brokers = error is ErrorCode.INVALID_REPLICATION_FACTOR
        if name in INTERNAL_FACTORS:
            if lacks_brokers:
                self._waiting_until_ms[name] = self._runtime.now.monotonic_ms + WAITING_MS
            if error and self._reported.get(name) != error:
                self._reported[name] = error
                text = f"{name} cannot be created, so clients will find no coordinator: {reason}"
                if lacks_brokers:
                    text += f"; start more brokers, or lower {INTERNAL_FACTORS[name]}"
                self._runtime.report("warning", text)
        elif lacks_brokers and not self._has_reported_factor:  # not for each name, because clients invent names
            self._has_reported_factor = True
            advice = f"start more brokers, or check {DEFAULT_FACTOR}"
            self._runtime.report("warning", f"topic {name} cannot be created automatically: {reason}; {advice}")

    def _problems(self) -> Iterator[OwnProblem]:
        """Only a topic that a client has needed counts, because a small cluster may never use transactions."""
        image = self._metadata.image
        for name, until_ms in self._waiting_until_ms.items():
            if name in image.topics or self._runtime.now.monotonic_ms > until_ms:
                continue
            needed = self._internal_factor(INTERNAL_FACTORS[name])
            brokers = sum(not is_cordoned(image, node_id) for node_id in image.brokers)
            if brokers < needed:
                text = f"cannot create {name}, so no {_USERS[name]} can work: "
                text += f"it needs {needed} brokers that take replicas, and the cluster has {brokers}"
                advice = f"start more brokers, or restart each broker with {INTERNAL_FACTORS[name]}={max(brokers, 1)}"
                yield OwnProblem("internal-topic-waits", text, advice)

    def _topic(self, name: str) -> CreatableTopic:
        """Return the request for one topic, with the defaults of this broker. Internal topics have Kafka's configs, but the states of share groups are compacted."""
        config = self._config
        if name == names.OFFSETS_TOPIC:
            count = config.get_int("offsets.topic.num.partitions")
            size = config.get_int("offsets.topic.segment.bytes")
            configs = {"cleanup.policy": "compact", "compression.type": "producer"}
        elif name == names.TRANSACTIONS_TOPIC:
            count = config.get_int("transaction.state.log.num.partitions")
            size = config.get_int("transaction.state.log.segment.bytes")
            configs = {"cleanup.policy": "compact", "compression.type": "uncompressed"}
            configs |= {"unclean.leader.election.enable": "false"}
            configs |= {MIN_INSYNC: str(config.get_int("transaction.state.log.min.isr"))}
        elif name == names.SHARE_STATE_TOPIC:
            count = config.get_int("share.coordinator.state.topic.num.partitions")
            size = config.get_int("share.coordinator.state.topic.segment.bytes")
            configs = {"cleanup.policy": "compact", "compression.type": "producer"}
            configs |= {MIN_INSYNC: str(config.get_int("share.coordinator.state.topic.min.isr"))}
        else:
            return CreatableTopic(name, _OF_CONTROLLER, _OF_CONTROLLER, [], [])
        factor = self._internal_factor(INTERNAL_FACTORS[name])
        configs |= {"segment.bytes": str(size)}
        return CreatableTopic(name, count, factor, [], [CreatableTopicConfig(*item) for item in configs.items()])

    def _internal_factor(self, name: str) -> int:
        """Return the replicas of an internal topic. The only broker has no other place for one, so it asks for one.

        But it may only be the first of several to start. So a configured factor holds, and the creation waits for more
        brokers, unless this node is the whole cluster: its only broker and its only voter. The default factor holds,
        too, if other topics get several replicas, because few files of a cluster repeat Kafka's default.
        """
        is_only_broker = len(self._metadata.image.brokers) == 1
        is_only_voter = list(self._quorum.voters.ids) == [self._quorum.node_id]
        expects_brokers = self._config.is_set(name) or self._config.get_int(DEFAULT_FACTOR) > 1
        if is_only_broker and (is_only_voter or not expects_brokers):
            return 1
        return self._config.get_int(name)
