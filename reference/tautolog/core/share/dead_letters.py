"""Writes the dead letters of share groups (KIP-1191): one for each record that was rejected, or delivered as often as permitted.

A dead letter has headers that name its record. It has the key and the value only if the group wants copies. The broker writes it
with `acks=all`, as a producer does. If the configs do not allow a dead letter, the broker reports an error, and the record gets none.
After any other failure, the caller must try again. So a record can get two dead letters. The request has a long timeout, because
on a slow disk each retry would otherwise write them again.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final, NamedTuple, TypeAlias

from tautolog.core.channel import TIMEOUT_MS, BrokerChannel
from tautolog.core.configs import definitions, effective
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.definitions import Resource, Value
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.partition import Partition
from tautolog.core.remote.cache import NotLoaded
from tautolog.core.remote.reading import RemoteReads
from tautolog.core.runtime.node import Answer, Outcome
from tautolog.core.runtime.ports import NotCached, StorageError
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.share.in_flight import Undeliverable
from tautolog.core.topic_creation import TopicCreation
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData
from tautolog.protocol.records.batch import Batch, parse
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import Record, batch_records, build

RELOAD_AFTER_EXCEPTION = Part.SHARE

CHANNEL: Final = "dead-letters"
PRODUCE: Final = api_keys.PRODUCE, (13, 13)
USUAL_MS: Final = 5000
MOST_BYTES: Final = 1 << 20
"""One request has the dead letters for about this many bytes of records."""
MOST_UNREADABLE: Final = 10_000
"""The most dead letters for a batch that cannot be read, because the header of such a batch can announce any number of
records."""

_NEW_TOPIC: Final = {"errors.deadletterqueue.group.enable": "true", "message.timestamp.type": "CreateTime"}
_REASONS: Final = {True: "Offset rejected by client.", False: "Offset delivery count exceeded the threshold."}
"""Applications compare this header, so it has Kafka's values."""
_PERMANENT: Final = (
    ErrorCode.INVALID_RECORD,
    ErrorCode.INVALID_TOPIC_EXCEPTION,
    ErrorCode.MESSAGE_TOO_LARGE,
    ErrorCode.RECORD_LIST_TOO_LARGE,
)

Then: TypeAlias = Callable[[int | None], None]
"""Gets the last offset that needs no dead letter any more, or None after a failure."""


class _Pause(NamedTuple):
    """The batch at `offset` is on its way from the object store or the disk."""

    offset: int


class DeadLetters:
    """Writes the dead letters of the share-partitions that one broker leads."""

    def __init__(
        self,
        runtime: Runtime,
        metadata: Metadata,
        config: BrokerConfig,
        channel: BrokerChannel,
        topics: TopicCreation,
        remote: RemoteReads,
    ) -> None:
        self._remote = remote
        self._runtime = runtime
        self._metadata = metadata
        self._config = config
        self._channel = channel
        self._topics = topics

    def topic_of(self, group_id: str) -> str:
        """The name of the dead-letter topic of a group, or an empty text."""
        if self._metadata.image.features.get("share.version", 0) < 2:
            return ""
        return str(self._group_setting(group_id, "errors.deadletterqueue.topic.name") or "")

    def _group_setting(self, group_id: str, name: str) -> Value | None:
        overrides = self._metadata.image.configs.get((Resource.GROUP, group_id), {})
        return effective.group_value(self._config, overrides, name)

    def topic_setting(self, topic: str, name: str) -> Value:
        """The value of a config of a topic."""
        overrides = self._metadata.image.topics[topic].configs
        return definitions.topic()[name].read(effective.topic_values(self._config, overrides)[name])

    def write(self, group_id: str, source: Partition, stretches: Sequence[Undeliverable], then: Then) -> None:
        """Write the dead letters of the first of these records, as many as fit into one batch."""
        name, first, last = self.topic_of(group_id), stretches[0].first_offset, stretches[-1].last_offset
        about = f"share group {group_id}: dead letters for {source.topic}-{source.index} from offset {first}"

        def ended(offset: int, error: ErrorCode, problem: str | None = None) -> None:
            if error in _PERMANENT:
                self._runtime.report("error", f"{about} to {offset} are not written to {name}: {problem or error.name}")
            elif error:
                self._runtime.report("warning", f"{about} cannot be written to {name} yet: {problem or error.name}")
            then(None if error and error not in _PERMANENT else offset)

        def again() -> None:
            if source.leads and source.leader_epoch == epoch:
                self.write(group_id, source, stretches, then)
            else:
                then(None)

        topic, epoch = self._metadata.image.topics.get(name), source.leader_epoch
        if not name:
            then(last)
        elif problem := self._refusal(name):
            ended(last, ErrorCode.INVALID_TOPIC_EXCEPTION, problem)
        elif topic is None:
            self._topics.create([name], lambda errors: ended(last if errors[name] else -1, errors[name]), _NEW_TOPIC)
        else:
            try:
                letters, last = self._letters(group_id, source, stretches)
            except NotLoaded as missing:
                missing.entry.then.append(again)
                return
            except NotCached as missing:
                source.log.reader.disk_reads.begin(missing).then.append(again)
                return
            except (StorageError, RecordsError) as error:
                ended(last, ErrorCode.KAFKA_STORAGE_ERROR, str(error))
                return
            if letters:
                self._produce(name, source.index % len(topic.partitions), letters, partial(ended, last))
            else:
                then(last)

    def _refusal(self, name: str) -> str | None:
        """The reason why no group may write to this topic, or None."""
        prefix = self._config.get_str("errors.deadletterqueue.topic.name.prefix")
        if not name.startswith(prefix):
            return f"the name of the topic must begin with '{prefix}'"
        if name not in self._metadata.image.topics:
            creates = self._config.get_bool("errors.deadletterqueue.auto.create.topics.enable")
            return None if creates else "create this topic with errors.deadletterqueue.group.enable=true"
        enabled = self.topic_setting(name, "errors.deadletterqueue.group.enable")
        return None if enabled else "set errors.deadletterqueue.group.enable=true on this topic"

    def _letters(
        self, group_id: str, source: Partition, stretches: Sequence[Undeliverable]
    ) -> tuple[list[Record], int]:
        """Return the dead letters of one batch, and the last offset that they cover."""
        copies = self._group_setting(group_id, "errors.deadletterqueue.copy.record.enable")
        largest = self.topic_setting(self.topic_of(group_id), "max.message.bytes")
        assert isinstance(largest, int)
        letters: list[Record] = []
        size = 0
        for found in _records(source, stretches, self._remote):
            if isinstance(found, _Pause):
                # Also after batches without a letter, such as markers: the cache may not hold all batches at once.
                if found.offset > stretches[0].first_offset:
                    return letters, found.offset - 1
                continue  # `_records` raises what is missing
            stretch, record = found
            about = {
                "topic": source.topic,
                "partition": source.index,
                "offset": record.offset,
                "group": group_id,
                "delivery.count": stretch.deliveries,
                "message": _REASONS[stretch.rejected],
            }
            copy = record._replace(
                timestamp=self._runtime.now.wall_ms,
                headers=[(f"__dlq.errors.{name}", str(value).encode()) for name, value in about.items()],
            )
            alone = len(build([copy]))
            size += alone
            if letters and size > min(largest, MOST_BYTES):
                return letters, record.offset - 1
            letters.append(copy if copies and alone <= largest else copy._replace(key=None, value=None))
        return letters, stretches[-1].last_offset

    def _produce(self, name: str, index: int, letters: list[Record], then: Callable[[ErrorCode], None]) -> None:
        def answered(outcome: Outcome) -> None:
            if isinstance(outcome, Answer) and isinstance(outcome.message, ProduceResponse):
                then(ErrorCode(outcome.message.responses[0].partition_responses[0].error_code))
            else:
                then(ErrorCode.LEADER_NOT_AVAILABLE)

        topic = self._metadata.image.topics[name]
        data = TopicProduceData(name, topic.topic_id, [PartitionProduceData(index, build(letters))])
        body = ProduceRequest(None, -1, TIMEOUT_MS, [data])
        self._channel.send_slow(topic.partitions[index].leader, CHANNEL, *PRODUCE, body, answered, usual_ms=USUAL_MS)


def _records(
    source: Partition, stretches: Sequence[Undeliverable], remote: RemoteReads
) -> Iterator[tuple[Undeliverable, Record] | _Pause]:
    """The records that the log has at these offsets. Each batch is read once. Markers of transactions are left out.

    They end with a pause if the next batch must come from the object store or the disk.
    """
    last_offsets = [stretch.last_offset for stretch in stretches]
    read_to = source.log_start_offset
    while (at := bisect_left(last_offsets, read_to)) < len(stretches):
        offset = max(read_to, stretches[at].first_offset)
        try:
            found = _batch_at(source, offset, remote)
        except (NotLoaded, NotCached):
            yield _Pause(offset)
            raise
        if found is None:
            return
        batch, chunk = found
        read_to = batch.next_offset
        for record in () if batch.is_control else _decoded(chunk, batch):
            if record.offset > last_offsets[-1]:
                return
            stretch = stretches[bisect_left(last_offsets, record.offset)]
            if stretch.first_offset <= record.offset:
                yield stretch, record


def _batch_at(source: Partition, offset: int, remote: RemoteReads) -> tuple[Batch, Buffer] | None:
    log = source.log
    old = remote.read(source, offset, 0, log.end_offset, at_least_one=True) if offset < log.start_offset else None
    if old is not None and old.records:
        return parse(old.records), old.records
    return log.reader.disk_reads.attempt(
        (log.folder, offset), lambda: next(log.reader.batches(max(offset, log.start_offset)), None)
    )


def _decoded(chunk: Buffer, batch: Batch) -> Iterator[Record]:
    """Yield the records of a batch one at a time, because a batch can have millions.

    From the first damaged record on, the records are empty.
    """
    following = batch.base_offset
    try:
        for record in batch_records(chunk, batch):
            following = record.offset + 1
            yield record
    except RecordsError:  # perhaps the members rejected the records for this reason
        for offset in range(following, batch.next_offset)[:MOST_UNREADABLE]:
            yield Record(offset, -1, None, None)
