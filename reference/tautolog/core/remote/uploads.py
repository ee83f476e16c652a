"""Copies the batches of one local segment into the store, as the objects of a remote segment.

Each batch is checked on its way, so damaged data never gets there. A broker has only a few parts in memory, whatever the size of its
segments and the number of its partitions. A put that fails is repeated with the same key and the same bytes, so it does no harm if the
first one arrives later. Its part is read again for that, so an upload that the store refuses holds no memory while it waits.

A broker uploads two large segments at once, or up to 16 small ones, and each partition uploads its segments in order. Only a segment of
48 MiB or more has `OPEN_PUTS` parts on their way at once, which hides the distance to the store.
"""

from __future__ import annotations

from functools import partial
from io import BytesIO
from typing import Final

from tautolog.common.steps import RECORD, Steps, bytes_cost
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.log.log import Log
from tautolog.core.log.producers.states import ProducerStates
from tautolog.core.remote import keys
from tautolog.core.remote.backpressure import Backpressure
from tautolog.core.remote.keys import UploadName
from tautolog.core.remote.objects import Chunk, Index, encode_index
from tautolog.core.remote.port import ObjectStore
from tautolog.core.remote.rate import RateLimit
from tautolog.core.remote.segments import EpochStart, RemoteSegment
from tautolog.core.remote.tasks import Task
from tautolog.core.runtime.clock import ExpiryCheck
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.store_calls import StoreFailure
from tautolog.core.runtime.timers import Action
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import batches
from tautolog.protocol.records.crc32c import crc32c
from tautolog.protocol.records.timestamps import correct_max_timestamp

CHUNK_BYTES: Final = 1 << 20
PART_BYTES: Final = 8 << 20
MOST_ABORTED: Final = 10_000
"""A segment ends early after this number of aborted transactions, because a reader decodes its index in one step."""
OPEN_PUTS: Final = 6
"""The most puts of a broker that may wait for their answer. One upload may use all these puts, but each other upload
may still have one put open."""
WHOLE_SHARE: Final = 8
_SMALL_BYTES: Final = 256 << 10
_INDEX: Final = -1


def _sizes(log: Log) -> tuple[int, int]:
    """Return the sizes of a chunk and of a part.

    Only `internal.segment.bytes` makes segments smaller than a chunk. They are for tests, which need several chunks and parts.
    """
    size = log.config.segment_bytes
    return (CHUNK_BYTES, PART_BYTES) if size >= CHUNK_BYTES else (size // 6, size // 3)


def share_of(log: Log, size: int) -> int:
    """Return how much memory and link the upload of `size` bytes takes, from 1 to `WHOLE_SHARE` for one with full parts.

    Only a small one counts as 1, because on a slow link no upload ends before all that run beside it.
    """
    return min(1 + (size >= _SMALL_BYTES) + WHOLE_SHARE * size // _sizes(log)[1], WHOLE_SHARE)


class Copies:
    """What the uploads of one broker share: the store, the limit of their rate, and the counters for the metrics."""

    def __init__(self, runtime: Runtime, config: BrokerConfig, store: ObjectStore, backpressure: Backpressure) -> None:
        self.runtime = runtime
        self.backpressure = backpressure
        self.store = store
        self.copied_bytes = 0
        self.errors = 0
        self.open_puts = 0
        self._limit = RateLimit(runtime, config, "remote.log.manager.copy")

    def admitting(self, task: Task, size: int) -> Work:
        """Wait until the earlier bytes have had their time, and count these."""
        while wait_ms := self._limit.wait_ms():
            yield from task.sleep(wait_ms)
        self._limit.count(size)


class Upload:
    """One attempt to copy a part of `log` into `folder`. `producers` are the states at its base offset."""

    def __init__(
        self, copies: Copies, task: Task, log: Log, folder: str, name: UploadName, producers: ProducerStates
    ) -> None:
        self.keys: dict[str, None] = {}
        """The objects that may exist."""
        self._copies = copies
        self._task = task
        self._log = log
        self._folder = folder
        self._topic = folder.split("/")[1]
        self._name = name
        self._producers = producers
        self._chunks: list[Chunk] = []
        self._epochs: list[EpochStart] = []
        self._part = BytesIO()  # takes each chunk while that is in the processor's cache; `getvalue` makes no copy
        self._parts = self._open = 0
        self._index = b""
        self._failed: list[int] = []  # parts, or `_INDEX`
        self._stopped: Action | None = None

    def stop(self, then: Action) -> None:
        """Call `then` when all puts have ended. Until then, their parts are in memory."""
        self._stopped = then
        if not self._open:
            then()

    def copying(self, end_offset: int, modified_ms: int) -> Steps[RemoteSegment]:
        """Copy batches below `end_offset`, at least one, and return when the store has all objects. Raises `StorageError`."""
        log, name = self._log, self._name
        chunk_bytes, part_bytes = _sizes(log)
        offset = max(name.base_offset, log.start_offset)
        yield from self._task.taking_slot()
        while records := (yield from log.reader.reading(offset, chunk_bytes, end_offset)):
            offset = log.reader.read_end
            yield from self._adding(records, offset)
            del records  # a refused upload may wait for long
            if self._part.tell() >= part_bytes:
                yield from self._ending_part()
                yield from self._repeating_failed()
            if len(self._producers.aborted) >= MOST_ABORTED:
                break
        end_offset = (
            offset  # so that the last leader epoch is that of the record before the end, also after a compaction
        )
        if self._part.tell():
            yield from self._ending_part()
        aborted = log.producers.aborted_between(name.base_offset, end_offset)
        index = encode_index(name.upload_id, Index(self._chunks, aborted))
        yield len(self._chunks) + len(aborted)
        producers = yield from self._encoding_producers(end_offset)
        self._index = index + producers
        yield from self._putting(_INDEX, self._index)
        yield from self._task.until(lambda: not self._open)
        yield from self._repeating_failed()
        newest = max(chunk.max_timestamp for chunk in self._chunks)
        return RemoteSegment(
            name.base_offset,
            end_offset,
            name.leader_epoch,
            name.upload_id,
            sum(chunk.size for chunk in self._chunks),
            self._parts,
            len(index),
            len(producers),
            newest,
            newest if newest >= 0 else modified_ms,
            self._epochs,
        )

    def _adding(self, records: Buffer, end_offset: int) -> Work:
        epochs, newest = self._epochs, -1
        for batch in batches(records):
            cost = correct_max_timestamp(records, batch)
            newest = max(newest, batch.max_timestamp)
            if not epochs or epochs[-1].epoch != batch.leader_epoch:
                epochs.append(EpochStart(batch.leader_epoch, batch.base_offset if epochs else self._name.base_offset))
            self._producers.observe(batch, records)
            yield cost + RECORD
        self._chunks.append(Chunk(end_offset, self._parts, self._part.tell(), len(records), crc32c(records), newest))
        self._part.write(records)
        yield bytes_cost(len(records))

    def _ending_part(self) -> Work:
        data, self._part, self._parts = self._part.getvalue(), BytesIO(), self._parts + 1
        yield from self._putting(self._parts - 1, data)

    def _repeating_failed(self) -> Work:
        """Repeat the failed puts one by one, each after a pause."""
        while self._failed:
            yield from self._task.until(lambda: not self._open)
            yield from self._task.backing_off()
            yield from self._task.taking_slot()
            part = self._failed.pop(0)
            yield from self._putting(part, self._index if part == _INDEX else (yield from self._reading_again(part)))
            yield from self._task.until(lambda: not self._open)

    def _reading_again(self, part: int) -> Steps[bytes]:
        log, data = self._log, BytesIO()
        offset = max(self._name.base_offset, log.start_offset)
        for chunk in self._chunks:
            if chunk.part == part:
                records = yield from log.reader.reading(offset, chunk.size, chunk.end_offset)
                if (len(records), crc32c(records)) != (chunk.size, chunk.crc):
                    raise StorageError(f"the records from offset {offset} on have changed during their upload")
                data.write(records)
                yield bytes_cost(chunk.size)
            offset = chunk.end_offset
        return data.getvalue()

    def _encoding_producers(self, end_offset: int) -> Steps[bytes]:
        producers = self._producers
        producers.forget_before(end_offset)  # the index has the aborted transactions
        expiry = self._copies.runtime.clock.expiry(ExpiryCheck.LOGS)
        yield from producers.expiring(expiry, self._log.config.producer_id_expiration_ms)
        yield from producers.encoding()
        return producers.encode()

    def _putting(self, part: int, data: bytes) -> Work:
        copies, size = self._copies, len(data)
        key = (
            keys.index_key(self._folder, self._name)
            if part == _INDEX
            else keys.part_key(self._folder, self._name, part)
        )
        yield from self._task.until(lambda: not self._open or copies.open_puts < OPEN_PUTS)
        yield from copies.admitting(self._task, size)
        self._open += 1
        copies.open_puts += 1
        self.keys[key] = None
        copies.store.put(key, data, partial(self._put_ended, part, size))

    def _put_ended(self, part: int, size: int, failure: StoreFailure | None) -> None:
        self._open -= 1
        self._copies.open_puts -= 1
        if failure is None:
            self._copies.copied_bytes += size
            if part != _INDEX:
                self._copies.backpressure.uploaded(self._topic, size)
            self._task.succeeded()
        else:
            self._copies.errors += 1
            self._copies.backpressure.failed(self._topic)
            self._failed.append(part)
        if self._stopped is None:
            self._task.wake()
        elif not self._open:
            self._stopped()
