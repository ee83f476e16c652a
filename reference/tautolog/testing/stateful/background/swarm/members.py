"""The features of the members of the workload's groups."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from functools import partial
from itertools import count
from typing import Any, ClassVar, Final

from tautolog.core.runtime.node import Request
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.clients.group import Phase
from tautolog.sim.clients.link import Failure
from tautolog.testing.stateful.background.base import PROCESSORS, READERS
from tautolog.testing.stateful.background.swarm.feature import Feature
from tautolog.testing.stateful.brokers.features import NEEDS, api_name
from tautolog.testing.stateful.checks.history import key_of
from tautolog.testing.stateful.clients.base import POLL_MS, RecordedClient
from tautolog.testing.stateful.clients.consumers import RecordedConsumer
from tautolog.testing.stateful.clients.producers import RecordedProducer, RecordedTransactions


class StaticMembers(Feature):
    """Most applications have a `group.instance.id` (KIP-345), which their restarts and their replacements keep.

    The model checks that a successor fences its predecessor. This class checks that nothing else does. A JoinGroup without a member id
    replaces the member, and one without a response may do so at any later time. So a fence is wrong only if each such request of the
    instance was answered before the member's own was sent. The coordinator stores a member id at the end of the rebalance.
    """

    name = "static members"
    needs: ClassVar = {
        **NEEDS["groups"],
        keys.JOIN_GROUP: 5,
        keys.SYNC_GROUP: 3,
        keys.HEARTBEAT: 3,
        keys.OFFSET_COMMIT: 7,
    }
    aims = (("coordinator", "JoinGroup"), ("coordinator", "SyncGroup"))

    def _begin(self) -> None:
        self._dynamic = self._chance.pick(("", "", "-2"))
        """The end of the names of the applications without an instance id, because a group may have both kinds."""
        self._latest: dict[str, RecordedConsumer] = {}
        self._joins: dict[str, dict[tuple[RecordedConsumer, int], bool]] = defaultdict(dict)
        """For each instance, its joins without a member id that are open, or the last one. True means that no other was open."""
        self._stored: dict[str, str] = {}
        """For each instance, the member id that nothing may fence."""
        self._instances: dict[str, str] = {}
        """By member id."""

    def consumer_options(self, application: str | None) -> Mapping[str, Any]:
        # A cooperative member that restarts between the two rounds of a rebalance never asks for the second one, on any broker.
        options = {"assignors": ["range"]}
        if application is None or (self._dynamic and application.endswith(self._dynamic)):
            return options
        return options | {"instance_id": application}

    def consumer_started(self, consumer: RecordedConsumer) -> None:
        if consumer.instance_id is not None:
            self._latest[consumer.instance_id] = consumer
            consumer.node.before_request.append(partial(self._sending, consumer))
            consumer.node.after_response.append(partial(self._responded, consumer))

    def producer_started(self, producer: RecordedProducer) -> None:
        def name_instance(request: Request) -> None:
            body: Any = request.body
            if request.key == keys.TXN_OFFSET_COMMIT:
                body.group_instance_id = self._instances.get(body.member_id)

        producer.node.before_request.append(name_instance)

    def _sending(self, consumer: RecordedConsumer, request: Request) -> None:
        body: Any = request.body
        if request.key == keys.JOIN_GROUP and not body.member_id:
            joins = self._joins[body.group_instance_id]
            self._stored.pop(body.group_instance_id, None)
            self._joins[body.group_instance_id] = dict.fromkeys(joins, False) | {(consumer, request.token): not joins}

    def _responded(self, consumer: RecordedConsumer, request: Request, response: Any) -> None:
        if isinstance(response, Failure):
            return
        instance, body, errors = str(consumer.instance_id), request.body, _errors(response)
        if request.key in {keys.JOIN_GROUP, keys.CONSUMER_GROUP_HEARTBEAT} and not errors:
            self._instances[response.member_id] = instance
            self.uses += request.key == keys.JOIN_GROUP or not getattr(body, "member_epoch", 1)
        if self._joins[instance].pop((consumer, request.token), False) and not errors:
            self._stored[instance] = f"joining {response.member_id}"
        member_id = getattr(body, "member_id", "")
        if request.key == keys.SYNC_GROUP and not errors and self._stored.get(instance) == f"joining {member_id}":
            self._stored[instance] = member_id
        is_fenced = ErrorCode.FENCED_INSTANCE_ID in errors
        if self._stored.get(instance) == member_id and self._model.faults.no_broker_is_stale:
            self._model.violations.tested("fenced-member", "requests of static members")
            if is_fenced and not any(map(self._model.records.has_accepted_loss, self._session.partitions)):
                text = f"{api_name(request.key)} of {consumer.name} got FENCED_INSTANCE_ID"
                self._violated("fenced-member", f"{text}, but no other process has joined as {instance} since")
        if is_fenced and self._latest[instance] is consumer:
            consumer.node.after(POLL_MS, partial(_join_again, consumer))


def _errors(response: Any) -> set[int]:
    """Those of a whole response, and of the partitions of a commit."""
    parts = [part for topic in getattr(response, "topics", ()) for part in topic.partitions]
    return {getattr(part, "error_code", 0) for part in (response, *parts)} - {0}


def _join_again(consumer: RecordedConsumer) -> None:
    """A late request of a predecessor has fenced the member. Its supervisor would start it again."""
    if consumer.node.membership.phase is Phase.FENCED:
        consumer.node.membership.phase = Phase.UNJOINED


def is_among(fetched: Any, commits: dict[int, dict[str, int]], *, may_be_capped: bool) -> bool:
    """Whether a partition of an OffsetFetch response is one of the `commits`, which have the leader epoch of each text by offset.

    A broker may add an epoch to a commit that has none, so that the consumer can validate its offset. After a loss of records, it may
    cap the offset of a commit, which then keeps its text.
    """
    if may_be_capped and any(
        fetched.metadata in commits[offset] for offset in commits if offset > fetched.committed_offset
    ):
        return True
    return commits[fetched.committed_offset].get(fetched.metadata) in {fetched.committed_leader_epoch, -1}


def changed_commit(client: str, group: str, topic: str, fetched: Any, committed: tuple[str, int]) -> str:
    """The finding that a partition of an OffsetFetch response lacks the `committed` text or leader epoch."""
    return (
        f"OffsetFetch of {client} got offset {fetched.committed_offset} of {key_of((topic, fetched.partition_index))} "
        f"in group {group} with the metadata {fetched.metadata!r:.30} and the leader epoch "
        f"{fetched.committed_leader_epoch}, but it was committed with {committed[0]!r:.30} and {committed[1]}"
    )


class CommitMetadata(Feature):
    """Each committed offset has a text of its own and a leader epoch. An OffsetFetch must return them with that offset."""

    name = "commit metadata"
    needs: ClassVar = {keys.OFFSET_COMMIT: 6, keys.OFFSET_FETCH: 5}
    _LENGTHS: Final = (0, 0, 0, 100, 1500)
    """In characters of two bytes. The default of `offset.metadata.max.bytes` is 4096."""

    def _begin(self) -> None:
        self._next_number = count(1).__next__
        self._sent: dict[tuple[str, TopicPartition], dict[int, dict[str, int]]] = defaultdict(dict)
        """By group, partition and offset: the leader epoch of each text."""
        self._session.admin.after_response.append(partial(self._responded, None))

    def producer_started(self, producer: RecordedProducer) -> None:
        if isinstance(producer, RecordedTransactions):
            producer.node.before_request.append(partial(self._sending, producer))

    def consumer_started(self, consumer: RecordedConsumer) -> None:
        consumer.node.before_request.append(partial(self._sending, consumer))
        consumer.node.after_response.append(partial(self._responded, consumer))

    def _sending(self, client: RecordedClient, request: Request) -> None:
        body: Any = request.body
        for entry in body.topics if request.key in {keys.OFFSET_COMMIT, keys.TXN_OFFSET_COMMIT} else ():
            topic = self._topic_of(client, entry)
            view = client.node.topics.get(self._name_prefix + topic)
            for part in entry.partitions:
                if not part.committed_metadata:  # a retry may have the same body
                    part.committed_metadata = f"commit {self._next_number()}" + "é" * self._chance.pick(self._LENGTHS)
                    _, part.committed_leader_epoch = (view.leaders if view else {}).get(part.partition_index, (-1, -1))
                commits = self._sent[body.group_id.removeprefix(self._name_prefix), (topic, part.partition_index)]
                commits.setdefault(part.committed_offset, {})[part.committed_metadata] = part.committed_leader_epoch

    def _responded(self, client: RecordedClient | None, request: Request, response: Any) -> None:
        if request.key != keys.OFFSET_FETCH or isinstance(response, Failure):
            return
        body: Any = request.body
        group = (body.groups[0] if body.groups else body).group_id.removeprefix(self._name_prefix)
        for entry in (response.groups[0] if response.groups else response).topics:
            topic = entry.name.removeprefix(self._name_prefix) if client is None else self._topic_of(client, entry)
            for part in entry.partitions if group in {READERS, PROCESSORS} else ():
                place = topic, part.partition_index
                # The model of the groups reports an offset that nobody has committed.
                if not part.error_code and (sent := self._sent[group, place].get(part.committed_offset)):
                    self.uses += 1
                    self._model.violations.tested("changed-commit", "fetched offsets")
                    has_loss = self._model.records.has_accepted_loss(topic)
                    if not is_among(part, self._sent[group, place], may_be_capped=has_loss):
                        text = changed_commit(str(request.client_id), group, topic, part, next(reversed(sent.items())))
                        self._violated("changed-commit", text, place)
