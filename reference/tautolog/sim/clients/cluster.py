"""The metadata of a client: brokers, topics and leaders. The client renews it when it is missing, or may be out of date.

The client sends one Metadata request at a time, to the known brokers and the bootstrap addresses in turn. After a failure it waits
with exponential backoff. Subclasses get each change through `_metadata_changed`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import ClassVar, Final

from tautolog.core.runtime.ports import Chance
from tautolog.protocol.messages._base import ZERO_UUID, Message
from tautolog.protocol.messages.api_keys import FIND_COORDINATOR, METADATA
from tautolog.protocol.messages.find_coordinator import Coordinator, FindCoordinatorRequest, FindCoordinatorResponse
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic, MetadataResponse
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.clients.link import ClientNode, Destination, Finish, Outcome

MAX_AGE_MS: Final = 300_000
"""The client renews metadata that is older, as with Kafka's metadata.max.age.ms."""


def find_coordinator(key_type: int, key: str, version: int) -> FindCoordinatorRequest:
    """The request for the coordinator of one group or transactional id."""
    if version >= 4:
        return FindCoordinatorRequest(key_type=key_type, coordinator_keys=[key])
    return FindCoordinatorRequest(key=key, key_type=key_type)


def coordinator_in(outcome: Outcome | None) -> Coordinator | FindCoordinatorResponse | None:
    """The part of a response in any version that has the node id, the host and the port. None after an error."""
    if not isinstance(outcome, FindCoordinatorResponse):
        return None
    found = outcome.coordinators[0] if outcome.coordinators else outcome
    return None if found.error_code else found


class TopicView:
    """One topic, as in the last Metadata answer. `error` is a Kafka error code, or 0."""

    __slots__ = ("error", "leaders", "name", "topic_id")

    def __init__(self, name: str, topic_id: bytes, error: int, leaders: dict[int, tuple[int, int]]) -> None:
        self.name = name
        self.topic_id = topic_id
        self.error = error
        self.leaders = leaders
        """Partition -> node id of its leader (-1: none) and leader epoch (-1: unknown)."""


class ClusterClient(ClientNode):
    """A client that keeps the cluster's metadata up to date."""

    lane: ClassVar = "data"
    """The lane of the client's connections. Two clients of one process need different lanes."""

    def __init__(
        self,
        chance: Chance,
        *,
        bootstrap: Sequence[tuple[str, int]],
        client_id: str,
        request_timeout_ms: int = 30_000,
        allow_auto_create: bool = False,
        speaks: Mapping[int, tuple[int, int]] | None = None,
    ) -> None:
        super().__init__(chance, client_id=client_id, request_timeout_ms=request_timeout_ms, speaks=speaks)
        self._bootstrap = [Destination(host, port, self.lane) for host, port in bootstrap]
        self._allow_auto_create = allow_auto_create
        self.brokers: dict[int, Destination] = {}
        self.controller_id = -1
        self.max_age_ms = MAX_AGE_MS
        self.topics: dict[str, TopicView] = {}
        self._leaders: dict[TopicPartition, Destination] = {}
        self._wanted: dict[str, None] = {}
        self._asking_metadata = False
        self._once_more = False
        self._attempt = 0
        self._turn = 0
        self._fresh_until_ms = -1
        """-1 while no timer waits for that time."""
        self._refresh_timer_set = False

    def want(self, topic: str) -> None:
        """Keep the metadata of a topic up to date from now on."""
        if topic not in self._wanted:
            self._wanted[topic] = None
            self._refresh()

    def _metadata_changed(self) -> None:
        """Called after each Metadata answer."""

    def leader(self, partition: TopicPartition) -> Destination | None:
        """The address of a partition's leader. If it is unknown, return None and request metadata."""
        address = self._leaders.get(partition)
        if address is None:
            self.refresh_soon()
        return address

    def any_broker(self) -> Destination:
        """Choose a broker: the known brokers and the bootstrap addresses in turn."""
        known = list(self.brokers.values()) or self._bootstrap
        if self._turn % 4 == 3:
            known = self._bootstrap
        if self._attempt > 5:  # two searches that fail together would skip the same live broker for ever
            return known[self.chance.below(len(known))]
        return known[self._turn % len(known)]

    def ask_for_coordinator(self, key_type: int, key: str, finish: Finish) -> None:
        """Send FindCoordinator to any broker. `coordinator_in` reads the outcome."""
        self.call(self.any_broker(), FIND_COORDINATOR, partial(find_coordinator, key_type, key), finish)

    def refresh_soon(self) -> None:
        """Request metadata after a backoff, unless a request is already planned or sent."""
        if self._asking_metadata or self._refresh_timer_set:
            return
        self._refresh_timer_set = True
        self.after(self.backoff_ms(self._attempt), self._refresh_due)

    def _refresh_due(self) -> None:
        self._refresh_timer_set = False
        self._refresh()

    def _refresh(self) -> None:
        """Request metadata now. If a request is already sent, send another one after it, because the first may lack a new topic."""
        if self._asking_metadata:
            self._once_more = True
            return
        self._asking_metadata = True
        self.call(self.any_broker(), METADATA, self._metadata_request, self._metadata_answered)

    def _metadata_request(self, version: int) -> Message:
        topics = [MetadataRequestTopic(ZERO_UUID, name) for name in self._wanted_topics()]
        return MetadataRequest(topics, allow_auto_topic_creation=self._allow_auto_create and version >= 4)

    def _wanted_topics(self) -> list[str]:
        return list(self._wanted)

    def _metadata_answered(self, outcome: Outcome) -> None:
        self._asking_metadata = False
        again, self._once_more = self._once_more, False
        if not isinstance(outcome, MetadataResponse) or outcome.error_code != 0:
            self._turn += 1
            self._attempt += 1
            self.refresh_soon()
            return
        self.brokers = {broker.node_id: Destination(broker.host, broker.port, self.lane) for broker in outcome.brokers}
        self.controller_id = outcome.controller_id
        incomplete = False
        for topic in outcome.topics:
            leaders = {
                partition.partition_index: (partition.leader_id, partition.leader_epoch)
                for partition in topic.partitions
            }
            incomplete = incomplete or topic.error_code != 0 or any(leader < 0 for leader, _ in leaders.values())
            if topic.name is not None:
                self.topics[topic.name] = TopicView(topic.name, topic.topic_id, topic.error_code, leaders)
        self._leaders = {
            (topic.name, partition): self.brokers[leader]
            for topic in self.topics.values()
            if topic.error == 0
            for partition, (leader, _) in topic.leaders.items()
            if leader in self.brokers
        }
        self._attempt = self._attempt + 1 if incomplete else 0
        if again:
            self._refresh()
        elif incomplete:
            self.refresh_soon()
        self._expire_later()
        self._metadata_changed()

    def _expire_later(self) -> None:
        due = self.now.monotonic_ms + self.max_age_ms
        if self._fresh_until_ms < 0:
            self.timers.at(due, self._aged)
        self._fresh_until_ms = due

    def _aged(self) -> None:
        if self.now.monotonic_ms >= self._fresh_until_ms:
            self._fresh_until_ms = -1
            self._refresh()
        else:
            self.timers.at(self._fresh_until_ms, self._aged)
