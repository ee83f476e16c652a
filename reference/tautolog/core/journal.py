"""The log of a coordinator: it stores the state of groups or transactions in an internal topic.

The id of a group or transaction selects a partition of the topic, and the leader of this partition is its coordinator. A change
is written there before it changes the state in memory, and answered when it is committed. So an answered change survives the end
of this broker. If the disk refuses a record, nothing changes and the client gets an error. If a partition cannot be read
completely, it is not served: a missing offset would send a consumer back to the beginning.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import lru_cache, partial
from typing import Final, TypeAlias

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.errors import ErrorCode
from tautolog.core.messages._base import Buffer, Message
from tautolog.core.metadata.image import Image
from tautolog.core.metadata.publisher import Changes, Metadata
from tautolog.core.node import Token
from tautolog.core.partition.partition import Committed, Partition
from tautolog.core.partition.replicas import Replicas
from tautolog.core.ports import StorageError
from tautolog.core.records.batch import Batch
from tautolog.core.records.control import ControlType, read_end_marker
from tautolog.core.records.errors import RecordsError
from tautolog.core.records.record import Pair, batch_records
from tautolog.core.runtime import Runtime

READ_AGAIN_MS: Final = 5_000
"""The pause before the next attempt to read a partition that could not be read."""

_BATCH_OVERHEAD = 61
_RECORD_OVERHEAD = 32  # an upper limit for the lengths and deltas of a record


@lru_cache(maxsize=1024)
def partition_of(name: str, partitions: int) -> int:
    """The partition of a group or transaction: the absolute value of Java's hash of the id, modulo the number of partitions.

    >>> [partition_of(name, 50) for name in ("", "orders", "order-processor", "größe")]
    [0, 31, 23, 7]
    """
    value = 0
    raw = name.encode("utf-16-be", "surrogatepass")
    for high, low in zip(raw[::2], raw[1::2], strict=True):
        value = (31 * value + (high << 8 | low)) & 0xFFFFFFFF
    if value >= 0x80000000:
        value = 0x100000000 - value
    return value % partitions if value < 0x80000000 else 0


def coordinator_of(image: Image, topic: str, name: str) -> int:
    """The broker that leads the partition of a group or transaction, or -1."""
    state = image.topics.get(topic)
    return -1 if state is None else state.partitions[partition_of(name, len(state.partitions))].leader


def refuse(answer: Message, error: ErrorCode) -> None:
    """Write an error into each part of an answer that can have one."""
    for name in answer.__slots__:
        value = getattr(answer, name)
        if name.endswith("error_code"):
            setattr(answer, name, error)
        elif isinstance(value, list):
            for part in value:
                if isinstance(part, Message):
                    refuse(part, error)


Written: TypeAlias = tuple[int, Buffer | None, Buffer | None]
"""The offset, the key and the value of a record."""


class Replay:
    """The content of one partition: the last value of each key, and the records of open transactions by producer id.

    The keys have the order of their first records. If a transaction ends after later records of its keys, these stay valid.
    """

    def __init__(self) -> None:
        self.latest: dict[bytes, bytes] = {}
        self.open: dict[int, list[Written]] = {}
        self._offsets: dict[bytes, int] = {}

    def add(self, batch: Batch, chunk: Buffer, start_offset: int) -> list[Pair]:
        """Add the records of the next batch, from `start_offset` on. Raises `RecordsError`.

        Return the records that are valid from now on: those of this batch, or those of a transaction that has ended.
        """
        records = [record for record in batch_records(chunk, batch) if record.offset >= start_offset]
        if batch.is_control:
            written = self.open.pop(batch.producer_id, [])
            marker = read_end_marker(records[0]) if records else None
            valid = written if marker is not None and marker.type is ControlType.COMMIT else []
        else:
            valid = [(record.offset, record.key, record.value) for record in records]
            if batch.is_transactional:
                self.open.setdefault(batch.producer_id, []).extend(valid)
                return []
        applied: list[Pair] = []
        for offset, raw, value in valid:
            key = b"" if raw is None else bytes(raw)
            if raw is None or self.replaced(offset, key):
                continue
            self._offsets[key] = offset
            applied.append((raw, value))
            if value is not None:
                self.latest[key] = bytes(value)
            else:
                self.latest.pop(key, None)
        return applied

    def replaced(self, offset: int, key: Buffer | None) -> bool:
        """Whether a valid record with this key comes after this offset."""
        return offset < self._offsets.get(bytes(key or b""), -1)


Load: TypeAlias = Callable[[int, Replay], None]
Unload: TypeAlias = Callable[[int | None], None]


class Journal:
    """The partitions of the internal topic `topic` on this broker.

    When this broker becomes the leader of a partition, `load` gets the records. When another broker does, `unload` is
    called with the partition, or with None if the topic was deleted.
    """

    def __init__(
        self,
        runtime: Runtime,
        metadata: Metadata,
        config: BrokerConfig,
        replicas: Replicas,
        *,
        topic: str,
        load: Load,
        unload: Unload,
    ) -> None:
        self._runtime = runtime
        self._metadata = metadata
        self._config = config
        self._replicas = replicas
        self._topic = topic
        self._load = load
        self._unload = unload
        self._refused = False
        self.epochs: dict[int, int] = {}
        """The leader epoch in which this broker coordinates each partition."""
        self.unread: dict[int, None] = {}
        """The partitions that could not be read yet."""

    def changed(self, changes: Changes) -> None:
        """Called after each change of the metadata. Load the partitions that this broker leads now."""
        if any(topic.name == self._topic for topic in changes.deleted):
            self._unload(None)
            self.epochs.clear()
            self.unread.clear()
        topic = self._metadata.image.topics.get(self._topic)
        for topic_id, index in changes.partitions:
            if topic is not None and topic_id == topic.topic_id:
                partition = self._replicas.get(self._topic, index)
                self._lead(index, partition.leader_epoch if partition is not None and partition.leads else None)

    def _lead(self, index: int, epoch: int | None) -> None:
        """Coordinate one partition in this leader epoch. None means that another broker does this now."""
        if self.epochs.get(index) == epoch:
            return
        if self.epochs.pop(index, None) is not None:
            self.unread.pop(index, None)
            self._unload(index)
        if epoch is not None:
            self.epochs[index] = epoch
            self._read(index, epoch)

    def _read(self, index: int, epoch: int) -> None:
        if self.epochs.get(index) != epoch:
            return  # the leader has changed in the meantime, or the topic was deleted
        try:
            replay = self._replay(index)
        except (StorageError, RecordsError) as error:
            if index not in self.unread:
                self._runtime.report("error", f"{self._topic}-{index} cannot be read: {error}")
                self.unread[index] = None
            self._runtime.after(READ_AGAIN_MS, partial(self._read, index, epoch))
            return
        self.unread.pop(index, None)
        self._load(index, replay)

    def partitions(self) -> int:
        """The number of partitions of the topic, or 0 before it exists."""
        topic = self._metadata.image.topics.get(self._topic)
        return len(topic.partitions) if topic is not None else 0

    def partition(self, name: str) -> Partition | None:
        """Return the partition of a group or transaction, or None if it is not on this broker."""
        partitions = self.partitions()
        return self._replicas.get(self._topic, partition_of(name, partitions)) if partitions else None

    def check(self, name: str) -> ErrorCode:
        """Return an error unless this broker coordinates the group or transaction and has loaded it."""
        partition = self.partition(name)
        if partition is None or not partition.leads:
            return ErrorCode.NOT_COORDINATOR
        if partition.index in self.unread:
            return ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        return ErrorCode.NONE

    def reply(self, names: Sequence[str], token: Token, answer: Message) -> None:
        """Answer a request when all records written so far for these groups or transactions are committed."""
        for number, name in enumerate(names, 1):
            partition = self.partition(name)
            if partition is not None and partition.high_watermark < partition.log.end_offset:
                self._wait(partition, partial(self._committed, names[number:], token, answer))
                return
        self._runtime.reply(token, answer)

    def _wait(self, partition: Partition, then: Committed) -> None:
        """Call `then` when all records are committed, or with an error after `offsets.commit.timeout.ms`."""
        waiting = [then]

        def done(error: ErrorCode) -> None:
            timer.cancel()
            if waiting:
                waiting.pop()(error)

        timeout_ms = self._config.get_int("offsets.commit.timeout.ms")
        timer = self._runtime.after(timeout_ms, partial(done, ErrorCode.REQUEST_TIMED_OUT))
        partition.when_committed(partition.log.end_offset, done)

    def _committed(self, names: Sequence[str], token: Token, answer: Message, error: ErrorCode) -> None:
        """The records of one group or transaction are committed.

        Later records do not delay the answer, even if the partition is busy.
        """
        if error:
            refuse(answer, ErrorCode.NOT_COORDINATOR)
            self._runtime.reply(token, answer)
        else:
            self.reply(names, token, answer)

    def write(self, name: str, records: Sequence[Pair], producer: tuple[int, int] | None = None) -> ErrorCode:
        """Append the records of one group or transaction as one batch, or return an error.

        `producer` is a producer id and its epoch. Then the records belong to the transaction of this producer. A full disk
        gives COORDINATOR_NOT_AVAILABLE, so that clients try again.
        """
        partitions = self.partitions()
        if not partitions:
            return ErrorCode.NOT_COORDINATOR
        partition = self._replicas.get(self._topic, partition_of(name, partitions))
        if partition is None or not partition.leads:
            return ErrorCode.NOT_COORDINATOR
        if not partition.has_quorum():
            return ErrorCode.COORDINATOR_NOT_AVAILABLE
        size = sum(len(key or b"") + len(value or b"") + _RECORD_OVERHEAD for key, value in records) + _BATCH_OVERHEAD
        if size > partition.log.config.max_message_bytes:
            return ErrorCode.UNKNOWN_SERVER_ERROR
        try:
            partition.append_internal(records, self._runtime.now, producer)
        except StorageError as error:
            if not self._refused:
                self._runtime.report("error", f"{self._topic}-{partition.index} cannot be written: {error}")
            self._refused = True
            return ErrorCode.COORDINATOR_NOT_AVAILABLE
        self._refused = False
        return ErrorCode.NONE

    def end_offset(self, name: str) -> int:
        """The end of the partition of a group or transaction."""
        partition = self.partition(name)
        return -1 if partition is None else partition.log.end_offset

    def when_committed(self, name: str, then: Committed) -> None:
        """Call `then` when all records written so far for a group or transaction are committed, or with an error."""
        partition = self.partition(name)
        if partition is None:
            then(ErrorCode.NOT_COORDINATOR)
        else:
            partition.when_committed(partition.log.end_offset, then)

    def after_commit(self, name: str, then: Committed) -> None:
        """Like `when_committed`, but with a timeout. If `then` must wait, it runs in a step of its own, so it may write."""

        def later(error: ErrorCode) -> None:
            self._runtime.after(0, partial(then, ErrorCode.NOT_COORDINATOR if error else error))

        partition = self.partition(name)
        if partition is not None and partition.high_watermark < partition.log.end_offset:
            self._wait(partition, later)
        else:
            then(self.check(name))

    def _replay(self, index: int) -> Replay:
        """Read one partition. Raises `StorageError` or `RecordsError` if it cannot be read completely."""
        partition = self._replicas.get(self._topic, index)
        if partition is None:
            raise StorageError("the partition is not there")
        replay = Replay()
        start_offset = partition.log.start_offset
        for batch, chunk in partition.log.batches(start_offset):
            replay.add(batch, chunk, start_offset)
        return replay
