"""The state of the cluster, built from the records of the metadata log.

Brokers, topics, partitions, configs, ACLs, quotas, producer ids, remote segments.

Only `apply` changes the image, one record at a time. So a restart, a snapshot and each other node get the same
image. The image does not check requests. If a record does not fit the image, Tautolog has a bug.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, TypeAlias

import attrs

from tautolog.core.configs.definitions import Resource
from tautolog.core.configs.tiering import ENABLE, is_true
from tautolog.core.errors import InvariantBroken
from tautolog.core.metadata.acls import Acl, Acls
from tautolog.core.metadata.doubts import NO_DOUBTS, Doubts
from tautolog.core.metadata.names import INTERNAL, collision_key
from tautolog.core.metadata.records import (
    SAME_LEADER,
    AccessControlEntryRecord,
    BrokerRegistrationChangeRecord,
    ClientQuotaRecord,
    ConfigRecord,
    Endpoint,
    FeatureLevelRecord,
    MetadataRecord,
    PartitionChangeRecord,
    PartitionDoubtsRecord,
    PartitionRecord,
    ProducerIdsRecord,
    QuotaPart,
    RegisterBrokerRecord,
    RemoteLogRecord,
    RemoteRemovalRecord,
    RemoveAccessControlEntryRecord,
    RemoveTopicRecord,
    RemoveUserScramCredentialRecord,
    StoreClaimRecord,
    SupportedFeature,
    TopicRecord,
    UnregisterBrokerRecord,
)
from tautolog.core.remote.segments import RemoteLog
from tautolog.core.runtime.node import Address
from tautolog.protocol.scram import UserScramCredentialRecord

_SEGMENTS_IN_A_RECORD: Final = 50
_NO_REMOTE_LOG: Final = RemoteLog()

MOST_UNCLEAN_EPOCHS: Final = 16


@attrs.define(eq=False)
class RegisteredBroker:
    """One registered broker. Each start of its process has another `epoch`. A fenced broker leads no partition."""

    node_id: int
    epoch: int
    incarnation_id: bytes
    endpoints: list[Endpoint]
    features: list[SupportedFeature]
    rack: str | None
    fenced: bool
    in_controlled_shutdown: bool
    log_dirs: list[bytes]

    @property
    def active(self) -> bool:
        """Whether this broker may lead partitions and be in sync."""
        return not self.fenced and not self.in_controlled_shutdown

    def has(self, feature: str) -> bool:
        """Whether the process has registered with this feature."""
        return any(known.name == feature for known in self.features)

    def record(self) -> RegisterBrokerRecord:
        """The record that gives this state."""
        return RegisterBrokerRecord(
            self.node_id,
            self.incarnation_id,
            self.epoch,
            self.endpoints,
            self.features,
            self.rack,
            self.fenced,
            self.in_controlled_shutdown,
            self.log_dirs,
        )

    def endpoint(self, listener: str) -> Address | None:
        """Host and port of the listener with this name."""
        return next(((end.host, end.port) for end in self.endpoints if end.name == listener), None)


@attrs.define(eq=False)
class PartitionImage:
    """One partition of a topic. `replicas`, `isr` and `elr` are node ids; the first replica is the preferred leader.

    `elr` are the eligible leader replicas: they are not in sync, but have all committed records (KIP-966).
    `last_known_elr` has the last leader, if no replica is in sync or eligible. `leader_epoch` grows with each
    election, `partition_epoch` with each change. `recovering` is true after an unclean election, until the new
    leader has recovered.
    """

    replicas: list[int]
    isr: list[int]
    leader: int
    leader_epoch: int
    partition_epoch: int
    elr: list[int] = attrs.field(factory=list)
    last_known_elr: list[int] = attrs.field(factory=list)
    removing: list[int] = attrs.field(factory=list)
    adding: list[int] = attrs.field(factory=list)
    directories: list[bytes] = attrs.field(factory=list)
    recovering: bool = False
    remote: RemoteLog = attrs.field(factory=RemoteLog)
    doubts: Doubts = NO_DOUBTS
    unclean_epochs: tuple[int, ...] = ()
    """The last leader epochs whose leaders may have lacked committed records, as after a power cut."""


@attrs.define(eq=False)
class Topic:
    """One topic.

    `configs` has only the configs that were set on this topic. A new topic with the same name has another id.
    """

    name: str
    topic_id: bytes
    partitions: list[PartitionImage]
    configs: dict[str, str]
    internal: bool
    early_factor: int = 0
    """See `TopicRecord`."""

    @property
    def tiered(self) -> bool:
        """Whether the topic has tiered storage."""
        return ENABLE in self.configs and is_true(self.configs[ENABLE])


Entity: TypeAlias = tuple[QuotaPart, ...]
"""The clients that have a quota together. The parts have different types, and are sorted."""


MOST_DELETED_TOPICS: Final = 2000


class Image:
    """The state after the last applied record. The dictionaries have the order of creation."""

    def __init__(self) -> None:
        self.brokers: dict[int, RegisteredBroker] = {}
        self.topics: dict[str, Topic] = {}
        self.by_id: dict[bytes, Topic] = {}
        self.colliding: dict[str, dict[str, None]] = {}
        """The topic names for each `collision_key`."""
        self.configs: dict[tuple[int, str], dict[str, str]] = {}
        """Configs of brokers (the empty name means all brokers), groups and client metrics. A `Topic` has its own configs."""
        self.quotas: dict[Entity, dict[str, float]] = {}
        self.features: dict[str, int] = {}
        self.users: dict[str, dict[int, UserScramCredentialRecord]] = {}
        """The SCRAM credentials of each user, by mechanism."""
        self.acls = Acls()
        self.next_producer_id = 0
        """The first producer id that was not given to a broker yet."""
        self.partition_count = 0
        self.deleted_topics: dict[bytes, None] = {}
        """The ids of the last deleted topics. Only they prove to a broker that was away that it may delete their folders."""
        self.store_claim: StoreClaimRecord | None = None
        self.remote_removals: dict[bytes, RemoteRemovalRecord] = {}
        """By id, the topics that may still have objects from before their deletion, or before they switched tiered storage off."""

    def apply(self, record: MetadataRecord) -> None:
        """Apply the next record of the log."""
        match record:
            case PartitionRecord():
                self._add_partition(record)
            case PartitionChangeRecord():
                self._change_partition(record)
            case PartitionDoubtsRecord():
                self._change_doubts(record)
            case ConfigRecord():
                self._configure(record)
            case TopicRecord():
                self._add_topic(record)
            case RemoveTopicRecord():
                self._remove_topic(record)
            case RegisterBrokerRecord():
                self._register(record)
            case BrokerRegistrationChangeRecord():
                self._change_broker(record)
            case UnregisterBrokerRecord():
                self.brokers.pop(record.broker_id, None)
            case AccessControlEntryRecord():
                self.acls.add(record.acl_id, Acl(*record[1:]))
            case RemoveAccessControlEntryRecord():
                self.acls.remove(record.acl_id)
            case FeatureLevelRecord(feature_level=0):
                self.features.pop(record.name, None)
            case UserScramCredentialRecord():
                self.users.setdefault(record.name, {})[record.mechanism] = record
            case RemoveUserScramCredentialRecord():
                del self.users[record.name][record.mechanism]
                if not self.users[record.name]:
                    del self.users[record.name]
            case FeatureLevelRecord():
                self.features[record.name] = record.feature_level
            case ProducerIdsRecord():
                self.next_producer_id = record.next_producer_id
            case ClientQuotaRecord():
                self._limit(record)
            case RemoteLogRecord():
                self._change_remote_log(record)
            case StoreClaimRecord():
                self.store_claim = record
            case RemoteRemovalRecord(done=True):
                self.remote_removals.pop(record.topic_id, None)
            case RemoteRemovalRecord():
                self.remote_removals[record.topic_id] = record

    def copy(self) -> Image:
        """Return an equal image. Later records change only one of them; they share lists, but no record changes a list."""
        other = Image()
        other.acls = self.acls.copy()  # much faster than their records
        other.deleted_topics = self.deleted_topics.copy()
        for record in self._records_without_acls():
            other.apply(record)
        return other

    def records(self) -> list[MetadataRecord]:
        """Return the shortest list of records that gives this image: a snapshot."""
        acls = [AccessControlEntryRecord(acl_id, *acl) for acl_id, acl in self.acls.by_id.items()]
        deleted: list[MetadataRecord] = []
        # A deleted topic has no record of its own. The name is free before the first topic.
        for topic_id in self.deleted_topics:
            deleted += TopicRecord("deleted", topic_id), RemoveTopicRecord(topic_id)
        return [*deleted, *self._records_without_acls(), *acls]

    def _records_without_acls(self) -> list[MetadataRecord]:
        records: list[MetadataRecord] = [FeatureLevelRecord(name, level) for name, level in self.features.items()]
        records += (node.record() for node in self.brokers.values())
        for (resource_type, resource_name), configs in self.configs.items():
            records += (ConfigRecord(resource_type, resource_name, name, value) for name, value in configs.items())
        for entity, quotas in self.quotas.items():
            records += (ClientQuotaRecord(list(entity), key, value) for key, value in quotas.items())
        for topic in self.topics.values():
            records.append(TopicRecord(topic.name, topic.topic_id, topic.early_factor))
            records += (ConfigRecord(Resource.TOPIC, topic.name, name, value) for name, value in topic.configs.items())
            records += (
                partition_record(index, topic.topic_id, partition) for index, partition in enumerate(topic.partitions)
            )
            for index, partition in enumerate(topic.partitions):
                if partition.doubts != NO_DOUBTS:
                    records.append(PartitionDoubtsRecord(topic.topic_id, index, partition.doubts))
                if partition.remote != _NO_REMOTE_LOG:
                    records += _remote_records(topic.topic_id, index, partition.remote)
        records += self.remote_removals.values()
        records += [self.store_claim] if self.store_claim else []
        records += (credential for user in self.users.values() for credential in user.values())
        if self.next_producer_id:
            records.append(ProducerIdsRecord(-1, -1, self.next_producer_id))
        return records

    def collision(self, name: str) -> str | None:
        """Return another topic that has the same name in metrics, or None."""
        return next((other for other in self.colliding.get(collision_key(name), ()) if other != name), None)

    def partition(self, topic: str, index: int) -> PartitionImage | None:
        """Return a partition, or None if it does not exist."""
        found = self.topics.get(topic)
        return found.partitions[index] if found is not None and 0 <= index < len(found.partitions) else None

    def _limit(self, record: ClientQuotaRecord) -> None:
        entity = tuple(sorted(record.entity, key=lambda part: part.entity_type))
        quotas = self.quotas.pop(entity, {})
        quotas.pop(record.key, None)
        if not record.remove:
            quotas[record.key] = record.value
        if quotas:
            self.quotas[entity] = quotas

    # topics and partitions

    def _topic(self, topic_id: bytes) -> Topic:
        topic = self.by_id.get(topic_id)
        if topic is None:
            raise InvariantBroken(f"the metadata log names a topic {topic_id.hex()} that it never created")
        return topic

    def _add_topic(self, record: TopicRecord) -> None:
        name, topic_id, early_factor = record
        if name in self.topics or topic_id in self.by_id:
            raise InvariantBroken(f"the metadata log creates topic {name} twice")
        topic = Topic(name, topic_id, [], {}, name in INTERNAL, early_factor)
        self.topics[name] = self.by_id[topic_id] = topic
        self.colliding.setdefault(collision_key(name), {})[name] = None

    def _remove_topic(self, record: RemoveTopicRecord) -> None:
        topic = self._topic(record.topic_id)
        del self.topics[topic.name], self.by_id[topic.topic_id]
        self.deleted_topics[topic.topic_id] = None
        if len(self.deleted_topics) > MOST_DELETED_TOPICS:
            del self.deleted_topics[next(iter(self.deleted_topics))]
        self.partition_count -= len(topic.partitions)
        key = collision_key(topic.name)
        del self.colliding[key][topic.name]
        if not self.colliding[key]:
            del self.colliding[key]

    def _add_partition(self, record: PartitionRecord) -> None:
        topic = self._topic(record.topic_id)
        if record.partition_id != len(topic.partitions):
            raise InvariantBroken(
                f"{topic.name} has {len(topic.partitions)} partitions and gets number {record.partition_id}"
            )
        partition = PartitionImage(
            record.replicas,
            record.isr,
            record.leader,
            record.leader_epoch,
            record.partition_epoch,
            record.eligible_leader_replicas or [],
            record.last_known_elr or [],
            record.removing_replicas or [],
            record.adding_replicas or [],
            record.directories or [],
            recovering=record.leader_recovery_state == 1,
            unclean_epochs=tuple(record.unclean_epochs or ()),
        )
        topic.partitions.append(partition)
        self.partition_count += 1

    def _change_partition(self, record: PartitionChangeRecord) -> None:
        partition = self._topic(record.topic_id).partitions[record.partition_id]
        if record.leader != SAME_LEADER:
            partition.leader = record.leader
            partition.leader_epoch += 1
        partition.partition_epoch += 1
        isr_before = partition.isr
        was_complete = record.leader in {*isr_before, *partition.elr} and not partition.doubts.has_lost(record.leader)
        has_synced_all = partition.doubts.has_synced_all(record.leader, partition.leader_epoch)
        for name, value in (
            ("isr", record.isr),
            ("replicas", record.replicas),
            ("removing", record.removing_replicas),
            ("adding", record.adding_replicas),
            ("elr", record.eligible_leader_replicas),
            ("last_known_elr", record.last_known_elr),
            ("directories", record.directories),
        ):
            if value is not None:
                setattr(partition, name, value)
        if partition.doubts != NO_DOUBTS:
            joined = any(node not in isr_before for node in partition.isr)
            partition.doubts = partition.doubts.remaining(partition.replicas, partition.isr, joined=joined)
        if record.leader_recovery_state >= 0:
            partition.recovering = record.leader_recovery_state == 1
        if has_synced_all:
            return  # its crash has taken no committed record
        # A sole replica never reports its recovery, so `recovering` alone would make all its later elections unclean.
        if partition.recovering and record.leader >= 0 and (record.leader_recovery_state == 1 or not was_complete):
            partition.unclean_epochs = (*partition.unclean_epochs, partition.leader_epoch)[-MOST_UNCLEAN_EPOCHS:]

    def _change_doubts(self, record: PartitionDoubtsRecord) -> None:
        partition = self._topic(record.topic_id).partitions[record.partition_id]
        partition.doubts = record.doubts
        if record.leader_epoch > partition.leader_epoch:
            partition.leader_epoch = record.leader_epoch
            partition.partition_epoch += 1

    def _change_remote_log(self, record: RemoteLogRecord) -> None:
        remote = self._topic(record.topic_id).partitions[record.partition_id].remote
        if record.segments and remote.segments and record.segments[0].base_offset != remote.end_offset:
            raise InvariantBroken(f"the metadata log has a remote segment that does not begin at {remote.end_offset}")
        remote.extend(record.segments)
        remote.start_at(record.start_offset)
        remote.removed_below_epoch = max(remote.removed_below_epoch, record.removed_below_epoch)
        remote.unknown_below_epoch = max(remote.unknown_below_epoch, record.unknown_below_epoch)

    # brokers

    def _register(self, record: RegisterBrokerRecord) -> None:
        self.brokers.pop(record.broker_id, None)
        self.brokers[record.broker_id] = RegisteredBroker(
            record.broker_id,
            record.broker_epoch,
            record.incarnation_id,
            record.end_points,
            record.features,
            record.rack,
            record.fenced,
            record.in_controlled_shutdown,
            record.log_dirs,
        )

    def _change_broker(self, record: BrokerRegistrationChangeRecord) -> None:
        broker = self.brokers.get(record.broker_id)
        if broker is None or broker.epoch != record.broker_epoch:
            raise InvariantBroken(f"the metadata log changes broker {record.broker_id}, which is not registered so")
        if record.fenced:
            broker.fenced = record.fenced > 0
        if record.in_controlled_shutdown:
            broker.in_controlled_shutdown = True

    # configurations

    def _configure(self, record: ConfigRecord) -> None:
        if record.resource_type == Resource.TOPIC:
            topic = self.topics.get(record.resource_name)
            if topic is None:
                raise InvariantBroken(
                    f"the metadata log configures a topic {record.resource_name} that it never created"
                )
            configs = topic.configs
        else:
            key = (record.resource_type, record.resource_name)
            configs = self.configs.setdefault(key, {})
        if record.value is None:
            configs.pop(record.name, None)
            if not configs and record.resource_type != Resource.TOPIC:
                self.configs.pop((record.resource_type, record.resource_name), None)
        else:
            configs[record.name] = record.value


def _remote_records(topic_id: bytes, index: int, remote: RemoteLog) -> Iterator[RemoteLogRecord]:
    epochs = remote.removed_below_epoch, remote.unknown_below_epoch
    for first in range(0, max(len(remote.segments), 1), _SEGMENTS_IN_A_RECORD):
        segments = remote.segments[first : first + _SEGMENTS_IN_A_RECORD]
        yield RemoteLogRecord(topic_id, index, remote.start_offset, segments, *epochs)


def partition_record(index: int, topic_id: bytes, partition: PartitionImage) -> PartitionRecord:
    """Return the record that creates this partition in its current state."""
    return PartitionRecord(
        index,
        topic_id,
        partition.replicas,
        partition.isr,
        partition.leader,
        partition.leader_epoch,
        partition.partition_epoch,
        partition.removing,
        partition.adding,
        partition.directories or [bytes(16)] * len(partition.replicas),
        int(partition.recovering),
        partition.elr or None,
        partition.last_known_elr or None,
        list(partition.unclean_epochs) or None,
    )
