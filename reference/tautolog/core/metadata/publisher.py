"""Applies committed metadata to the image and informs the other packages.

The quorum passes committed records to `Metadata`. At the start, these are old records. So the subscribers get no changes until
`publish` is called. After that, each batch has three effects: it changes the image, the subscribers get the change in the order of
their subscription, and the answers that wait for this offset are sent.

The records are decoded in slices, but these three things happen without a pause. So no request sees a part of a batch, or an image
that names another leader than the partitions and the coordinators know.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterable, Sequence
from typing import Any, TypeAlias

import attrs

from tautolog.common.steps import RECORD, finish
from tautolog.core.configs.definitions import Resource, decides_removals
from tautolog.core.errors import InvariantBroken
from tautolog.core.metadata.image import Image, Topic
from tautolog.core.metadata.records import (
    AccessControlEntryRecord,
    BrokerRegistrationChangeRecord,
    ConfigRecord,
    MetadataRecord,
    PartitionChangeRecord,
    PartitionDoubtsRecord,
    PartitionRecord,
    RegisterBrokerRecord,
    RemoteLogRecord,
    RemoveAccessControlEntryRecord,
    RemoveTopicRecord,
    RemoveUserScramCredentialRecord,
    UnregisterBrokerRecord,
    decode,
    encode,
)
from tautolog.core.runtime.ports import NewerDataError, SyncFailed
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.timers import Action
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.scram import UserScramCredentialRecord
from tautolog.protocol.topic_partition import TopicIdPartition


@attrs.define
class Changes:
    """The changes of one batch of records. The dictionaries keep their order."""

    deleted: list[Topic] = attrs.field(factory=list)
    partitions: dict[TopicIdPartition, None] = attrs.field(factory=dict)
    """Topic id and index of each partition that was created or changed."""
    configs: dict[tuple[int, str], None] = attrs.field(factory=dict)
    """Type and name of each resource whose configurations changed."""
    removal_rules: bool = False
    """Whether a config has changed that decides when stored data is removed. The first configs of a topic replace no earlier rule."""
    brokers: dict[int, None] = attrs.field(factory=dict)
    acls: bool = False
    deleted_users: list[str] = attrs.field(factory=list)
    """The users that have lost their last credential. A snapshot does not name them."""
    disconnected_users: list[str] = attrs.field(factory=list)
    """The users with a new credential that ends their connections."""
    remote: dict[TopicIdPartition, None] = attrs.field(factory=dict)
    """The partitions whose `RemoteLog` changed. After a snapshot, `partitions` has all of them instead."""

    def note(self, record: MetadataRecord, image: Image) -> None:
        """Save what a record will change in `image`."""
        match record:
            case PartitionRecord() | PartitionChangeRecord() | PartitionDoubtsRecord():
                self.partitions[record.topic_id, record.partition_id] = None
            case RemoteLogRecord():
                self.remote[record.topic_id, record.partition_id] = None
            case ConfigRecord():
                self.configs[record.resource_type, record.resource_name] = None
                topic = image.topics.get(record.resource_name) if record.resource_type == Resource.TOPIC else None
                is_new = topic is not None and not topic.partitions  # they follow its configs
                self.removal_rules |= not is_new and decides_removals(record.name)
            case AccessControlEntryRecord() | RemoveAccessControlEntryRecord():
                self.acls = True
            case RemoveUserScramCredentialRecord() if len(image.users[record.name]) == 1:
                self.deleted_users.append(record.name)
            case UserScramCredentialRecord(disconnects=True):
                self.disconnected_users.append(record.name)
            case RemoveTopicRecord():
                self.deleted.append(image.by_id[record.topic_id])
            case RegisterBrokerRecord() | UnregisterBrokerRecord() | BrokerRegistrationChangeRecord():
                self.brokers[record.broker_id] = None


@attrs.frozen
class SnapshotValues(Sequence[bytes]):
    """The values of a snapshot. Each is encoded when it is read, so that a reader can spread this work over many steps."""

    records: list[MetadataRecord]

    def __len__(self) -> int:
        return len(self.records)

    def __getitem__(self, place: Any) -> Any:
        return SnapshotValues(self.records[place]) if isinstance(place, slice) else encode(self.records[place])


Subscriber: TypeAlias = Callable[[Changes], None]


class Metadata:
    """The image, its position in the log (`end_offset`), and the functions that wait for a later position."""

    def __init__(self) -> None:
        self.image = Image()
        self.end_offset = 0
        self.loaded = False
        """Whether the image has been up to date once. Before that, it may lack ACLs."""
        self._subscribers: list[Subscriber] = []
        self._publishing = False
        self._waiting: list[tuple[int, int, Action]] = []
        self._number = 0

    def subscribe(self, subscriber: Subscriber) -> None:
        """Call `subscriber` after each change, from `publish` on."""
        self._subscribers.append(subscriber)

    def when(self, end_offset: int, action: Action) -> None:
        """Run `action` when all records below `end_offset` have been applied and published."""
        if end_offset <= self.end_offset:
            action()
            return
        self._number += 1
        heapq.heappush(self._waiting, (end_offset, self._number, action))

    def publish(self) -> None:
        """Pass the whole image to the subscribers now, and then each later change. Call this when the image is up to date."""
        self._publishing = self.loaded = True
        self._tell(_everything(self.image, []))

    def repeat(self, topic_id: bytes, index: int) -> None:
        """Give one partition to the subscribers again, because a subscriber could not use the partition the last time."""
        if topic_id in self.image.by_id:
            self._tell(Changes(partitions={(topic_id, index): None}))

    # called by the quorum

    def commit(self, values: list[bytes], end_offset: int) -> None:
        """Do all of `committing` now."""
        finish(self.committing(values, end_offset))

    def committing(self, values: list[bytes], end_offset: int) -> Work:
        """Decode a batch of committed records, and apply it."""
        records = []
        for value in values:
            records.append(_decoded(value))
            yield 2 * RECORD
        yield RECORD * len(records)  # paid in advance, so that a large batch is applied at the begin of a slice
        self.apply(records, end_offset)

    def apply(self, records: list[MetadataRecord], end_offset: int) -> None:
        """Apply a batch of committed records."""
        changes = Changes()
        for record in records:
            changes.note(record, self.image)
            self.image.apply(record)
        self._reached(end_offset, changes)

    def restoring(self, values: Iterable[bytes], end_offset: int) -> Work:
        """Start again from a snapshot. The old image serves until the new one is complete."""
        image = Image()
        for value in values:
            image.apply(_decoded(value))
            yield 3 * RECORD
        yield RECORD * image.partition_count
        gone = [topic for topic in self.image.topics.values() if topic.topic_id not in image.by_id]
        changes = _everything(image, gone)
        changes.disconnected_users = [
            name
            for name, credentials in image.users.items()
            for mechanism, credential in credentials.items()
            if credential.disconnects and credential != self.image.users.get(name, {}).get(mechanism)
        ]
        self.image = image
        self._reached(end_offset, changes)

    def snapshot(self) -> SnapshotValues:
        """Return the shortest list of records that gives the image. Later changes of the image do not change it."""
        return SnapshotValues(self.image.records())

    def _reached(self, end_offset: int, changes: Changes) -> None:
        self.end_offset = end_offset
        if self._publishing:
            self._tell(changes)
        errors = []
        while self._waiting and self._waiting[0][0] <= end_offset:
            try:
                heapq.heappop(self._waiting)[2]()
            except Exception as error:  # the other actions would wait for a commit that may never come
                if isinstance(error, (SyncFailed, InvariantBroken, NewerDataError)):
                    raise
                errors.append(error)
        if errors:
            raise errors[0]

    def _tell(self, changes: Changes) -> None:
        for subscriber in self._subscribers:
            subscriber(changes)


def _decoded(value: bytes) -> MetadataRecord:
    """Decode a committed record. The node cannot continue without it, so an unknown record raises `NewerDataError`."""
    try:
        return decode(value)
    except RecordsError as error:
        raise NewerDataError(f"{error}: use a newer Tautolog") from error


def _everything(image: Image, deleted: list[Topic]) -> Changes:
    topics = image.topics.values()
    return Changes(
        deleted,
        {(topic.topic_id, index): None for topic in topics for index in range(len(topic.partitions))},
        dict.fromkeys(image.configs),
        removal_rules=bool(image.configs),
        brokers=dict.fromkeys(image.brokers),
        acls=True,
    )
