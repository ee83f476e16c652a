"""The active controller: it converts requests to records, and answers when they are committed.

The controller checks a request against `image`. This image contains the committed metadata and all records that
this controller has appended since then. The controller appends the new records to the metadata log, and applies
them to `image` immediately, so that the next request sees them. The answer waits until the quorum has committed the
records. Brokers use only committed records, so there are no half-finished changes. If the write fails, nothing has changed.

When the node stops being the controller, all waiting requests get NOT_CONTROLLER, and their senders try the next
controller.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache, partial
from typing import Final, NamedTuple

from tautolog.common.steps import RECORD, Steps
from tautolog.core.configs import definitions, min_insync
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.definitions import Resource
from tautolog.core.controller import config_changes, creation, from_clock, remote_logs, user_changes
from tautolog.core.controller.creation import Refusal
from tautolog.core.controller.invariants import check_records
from tautolog.core.metadata import displaced, features, founding
from tautolog.core.metadata.cordons import is_cordoned
from tautolog.core.metadata.disks import is_offline
from tautolog.core.metadata.image import Image, Topic
from tautolog.core.metadata.names import collision_key
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.metadata.records import (
    ConfigRecord,
    FeatureLevelRecord,
    MetadataRecord,
    ProducerIdsRecord,
    RemoveTopicRecord,
    encode,
)
from tautolog.core.quorum.log import TooLarge
from tautolog.core.quorum.quorum import Quorum
from tautolog.core.runtime.node import Durable, Token
from tautolog.core.runtime.ports import StorageError, StorageFull
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.create_partitions import CreatePartitionsTopic
from tautolog.protocol.messages.create_topics import CreatableTopic

RELOAD_AFTER_EXCEPTION = Part.QUORUM


RESERVED_IDS: Final = frozenset([bytes(16), bytes(15) + b"\x01"])
"""The zero id, and the topic id of the metadata log in Kafka."""

_STORAGE_ERROR: Final = Refusal(ErrorCode.KAFKA_STORAGE_ERROR, "The metadata log could not be written.")


class Draft(NamedTuple):
    """The records for a new topic, their encoded values, and the states of the brokers for which they were made."""

    records: list[MetadataRecord]
    values: list[bytes]
    brokers: list[tuple[int | bool, ...]]


def not_controller(answer: type[Message]) -> Message | ErrorCode:
    """Return the answer of a node that is not the active controller.

    If the message has no error code, it belongs to a forwarded request. Then the `ErrorCode` is sent in the envelope.
    """
    refusal = answer()
    if not hasattr(refusal, "error_code"):
        return ErrorCode.NOT_CONTROLLER
    refusal.error_code = ErrorCode.NOT_CONTROLLER
    return refusal


@lru_cache(maxsize=64)  # an election asks for each of thousands of topics
def _normal_form(name: str, text: str | None) -> str:
    return definitions.topic()[name].shown(text) or ""


class Controller:
    """The controller of one node. It works only between `lead` and `step_down`.

    Its commands write records. They return the result, or a `Refusal`. `answer` then waits until all records are
    committed.
    """

    def __init__(
        self,
        runtime: Runtime,
        quorum: Quorum,
        metadata: Metadata,
        config: BrokerConfig,
    ) -> None:
        self.runtime = runtime
        self.quorum = quorum
        self.config = config
        self.without = runtime.without
        self.image = Image()
        self._metadata = metadata
        self._waiting: dict[int, tuple[Token, Message]] = {}
        self._number = 0
        self._has_reported_cap = False
        self._has_allocated_ids = False

    # lifecycle

    def lead(self) -> None:
        """Start with the committed metadata. Write the first records and the first user, if they are missing."""
        self.image = self._metadata.image.copy()
        self._has_allocated_ids = False
        if not self.image.features:
            records: list[MetadataRecord] = [
                FeatureLevelRecord(name, level) for name, (_, level) in features.SUPPORTED.items()
            ]
            first_configs = min_insync.first_configs(self.config)
            records += (ConfigRecord(Resource.BROKER, "", name, text) for name, text in first_configs.items())
            self.write([*records, founding.record(self.image, self.runtime.founding_id, self.runtime.chance)])
        if founding.of(self.image) == founding.OLDER:
            self.write([founding.record(self.image, self.runtime.founding_id, self.runtime.chance)])
        self.write(user_changes.first_user(self.image, self.config, self.runtime.chance))

    def step_down(self) -> None:
        """This node is no longer the controller: answer the waiting requests."""
        waiting, self._waiting = self._waiting, {}
        for token, message in waiting.values():
            self.runtime.reply(token, not_controller(type(message)), Durable.NOTHING)

    def write(self, records: Sequence[MetadataRecord], values: list[bytes] | None = None) -> Refusal | None:
        """Append all records or none. Return the reason if it fails. `values` are the encoded records, if the caller has them."""
        if not records:
            return None
        if len(records) > creation.MAX_RECORDS:
            return creation.TOO_MANY_RECORDS
        check_records(self.image, records)
        values = values or [encode(record) for record in records]
        try:
            self.quorum.append(values)
        except TooLarge:
            return creation.TOO_MANY_RECORDS
        except StorageError as error:
            self.runtime.report("error", f"the metadata was not changed: {error}; check the disk")
            if isinstance(error, StorageFull):  # only another controller can remove this node from the in-sync replicas
                self.runtime.after(0, self.quorum.end_epoch)
            return _STORAGE_ERROR
        for record in records:
            self.image.apply(record)
        return None

    def write_in_batches(self, records: Sequence[MetadataRecord]) -> Refusal | None:
        """Append any number of records. If it fails, the batches before the failure stay."""
        for start in range(0, len(records), creation.MAX_RECORDS):
            refusal = self.write(records[start : start + creation.MAX_RECORDS])
            if refusal is not None:
                return refusal
        return None

    def answer(self, token: Token, message: Message) -> None:
        """Answer a request when all records written so far are committed and applied."""
        self._number += 1
        self._waiting[self._number] = token, message
        self._metadata.when(self.next_offset, partial(self._committed, self._number))

    def _committed(self, number: int) -> None:
        waiting = self._waiting.pop(number, None)
        if waiting is not None:
            self.runtime.reply(*waiting, after=Durable.NOTHING)

    @property
    def next_offset(self) -> int:
        return self.quorum.log.end_offset

    # topics

    def drafting(self, topics: Sequence[CreatableTopic]) -> Steps[dict[str, Draft]]:
        """Do most of the work of `create_topics` in advance. This changes nothing."""
        drafts: dict[str, Draft] = {}
        if creation.asks_too_much(self.config, topics) or len(topics) > creation.MAX_RECORDS:
            return drafts
        count = 0
        for topic in topics:
            brokers, records = self._broker_states(), self._topic_records(topic)
            yield 5 * RECORD
            if not isinstance(records, Refusal):
                count += len(records)
                if count > creation.MAX_RECORDS:  # the request is refused
                    return drafts
                values = []
                for record in records:
                    values.append(encode(record))
                    yield 3 * RECORD
                drafts[topic.name] = Draft(records, values, brokers)
        yield RECORD * count  # for the write, so that it begins a slice
        return drafts

    def _broker_states(self) -> list[tuple[int | bool, ...]]:
        return [
            (one.epoch, one.fenced, one.in_controlled_shutdown, is_cordoned(self.image, one.node_id), is_offline(one))
            for one in self.image.brokers.values()
        ]

    def _topic_records(self, topic: CreatableTopic) -> list[MetadataRecord] | Refusal:
        return creation.topic_records(self.image, self.config, topic, self._fresh_id(), self.runtime.chance)

    def create_topics(
        self,
        topics: Sequence[CreatableTopic],
        drafts: Mapping[str, Draft] | None = None,
        *,
        validate_only: bool = False,
    ) -> list[Refusal | list[MetadataRecord]]:
        """Create topics, and return their records or a refusal for each one, in order.

        The names must be different. With `validate_only` nothing is written, and the topic ids are not used.
        """
        if creation.asks_too_much(self.config, topics):
            return [creation.TOO_MANY_PARTITIONS for _ in topics]
        if len(topics) > creation.MAX_RECORDS:
            return [creation.TOO_MANY_RECORDS for _ in topics]
        brokers = self._broker_states()
        outcomes: list[Refusal | list[MetadataRecord]] = []
        values: list[bytes] = []
        for topic in topics:
            draft = drafts.get(topic.name) if drafts else None
            # Since the draft, another request may have taken the name, or a broker that it makes a leader may have been fenced.
            if draft is None or draft.brokers != brokers or collision_key(topic.name) in self.image.colliding:
                outcome = self._topic_records(topic)
                values += () if isinstance(outcome, Refusal) else map(encode, outcome)
            else:
                outcome = draft.records
                values += draft.values
            outcomes.append(outcome)
        records = [record for outcome in outcomes if not isinstance(outcome, Refusal) for record in outcome]
        refusal = self._check_count(records) if validate_only else self.write(records, values)
        if refusal is None and not validate_only:
            chosen = (own for topic, own in zip(topics, outcomes, strict=True) if not topic.assignments)
            self._note_displaced(record for own in chosen if not isinstance(own, Refusal) for record in own)
            self._report_cap(topic for topic, own in zip(topics, outcomes, strict=True) if not isinstance(own, Refusal))
        return outcomes if refusal is None else [o if isinstance(o, Refusal) else refusal for o in outcomes]

    def _report_cap(self, created: Iterable[CreatableTopic]) -> None:
        """Say once that topics get fewer replicas than they ask for."""
        most = self.config.get_int(creation.MAX_FACTOR)
        for topic in created:
            if not self._has_reported_cap and 0 < most < (
                wanted := creation.wanted_factor(self.image, self.config, topic)
            ):
                self._has_reported_cap = True
                text = f"topic {topic.name} asks for {wanted} replicas and gets {most}, as will every later topic"
                self.runtime.report("warning", f"{text}, because {creation.MAX_FACTOR} is {most}")

    def _note_displaced(self, placed: Iterable[MetadataRecord]) -> None:
        """If this write fails, the partitions only stay where they are. So it is not part of the batch, which may be full."""
        self.write_in_batches(displaced.noted(self.image, self.config, placed))

    def delete_topics(self, topics: Sequence[Topic]) -> Refusal | None:
        """Delete all these topics or none."""
        removals = remote_logs.deleted(self.image, topics, self.next_offset)
        return self.write([*(RemoveTopicRecord(topic.topic_id) for topic in topics), *removals])

    def create_partitions(
        self, wishes: Sequence[CreatePartitionsTopic], *, validate_only: bool = False
    ) -> list[Refusal | None]:
        """Add partitions to topics, and return a refusal or None for each one, in order. The names must be different."""
        if len(wishes) > creation.MAX_RECORDS:
            return [creation.TOO_MANY_RECORDS for _ in wishes]
        outcomes: list[Refusal | None] = []
        records: list[MetadataRecord] = []
        chosen: list[MetadataRecord] = []
        allowed = creation.MAX_PARTITIONS
        for wish in wishes:
            added = creation.more_partitions(self.image, self.config, wish, allowed, self.runtime.chance)
            if isinstance(added, Refusal):
                outcomes.append(added)
            else:
                outcomes.append(None)
                records += added
                chosen += added if wish.assignments is None else ()
                allowed -= len(added)
        refusal = self._check_count(records) if validate_only else self.write(records)
        if refusal is None and not validate_only:
            self._note_displaced(chosen)
        return outcomes if refusal is None else [outcome or refusal for outcome in outcomes]

    def _check_count(self, records: Sequence[MetadataRecord]) -> Refusal | None:
        return creation.TOO_MANY_RECORDS if len(records) > creation.MAX_RECORDS else None

    def _fresh_id(self) -> bytes:
        topic_id = self.runtime.chance.uuid()
        while topic_id in RESERVED_IDS or topic_id in self.image.by_id:
            topic_id = self.runtime.chance.uuid()
        return topic_id

    # configurations

    def alter_configs(
        self, kind: int, resource: str, changes: Sequence[config_changes.Change], *, validate_only: bool = False
    ) -> Refusal | None:
        """Change the configs of one topic, broker, group or client metrics subscription.

        Return the reason if it fails.
        """
        # A node that is only a controller has no registration, but it has configs.
        node_id = next((voter for voter in self.quorum.voters.ids if str(voter) == resource), self.quorum.node_id)
        records = config_changes.config_records(self.image, self.config, node_id, kind, resource, changes)
        if isinstance(records, Refusal):
            return records
        records = [*config_changes.no_longer_eligible(self.image, kind, resource, records), *records]
        if kind == Resource.TOPIC and (topic := self.image.topics.get(resource)) is not None:
            records += remote_logs.switched_off(topic, records, self.next_offset)
        return self._check_count(records) if validate_only else self.write(records)

    def topic_setting(self, topic: Topic, name: str) -> str:
        """Return the value of a topic config: from the topic, the cluster-wide broker configs, or the controller's own configs.

        It has its normal form, because a client may have written ` TRUE`.
        """
        layers = topic.configs, self.image.configs.get((Resource.BROKER, ""), {})
        text = next((layer[name] for layer in layers if name in layer), None)
        return _normal_form(name, self.config.text(name) if text is None else text)

    # producer ids

    def allocate_producer_ids(self, broker_id: int, broker_epoch: int) -> int | Refusal:
        """Allocate a block of producer ids for a broker, and return the first id."""
        runtime = self.runtime
        first = from_clock.block_start(
            runtime.now.wall_ms, self.image.next_producer_id, runtime.chance, is_first=not self._has_allocated_ids
        )
        refusal = self.write([ProducerIdsRecord(broker_id, broker_epoch, first + runtime.limits.producer_id_block)])
        if refusal is not None:
            return refusal
        self._has_allocated_ids = True
        return first
