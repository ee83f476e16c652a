"""Reads the records of a topic in their order, for `consume`, `backup` and `dead-letters`.

Any producer can store a header name that is no UTF-8, or a small batch that expands to gigabytes. The consumer of kafka-python
fails on the first and fills the memory with the second. The broker's own decoder has a limit, so it reads the records here, one
batch at a time. A byte of a header name that is no UTF-8 becomes U+FFFD, as in Kafka's Java client.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final, NamedTuple

from tautolog.client import batches
from tautolog.client.cluster import TIMEOUT_SECONDS, is_temporary
from tautolog.client.errors import ClientError, Failed, InvalidInput, Warn
from tautolog.client.fetch import FetchPosition, FetchStep
from tautolog.client.header_layouts import HeaderLayouts
from tautolog.client.link import Link, Unanswered, Unsupported
from tautolog.client.protocol import EARLIEST
from tautolog.client.reading import partitions
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.protocol.messages.fetch import PartitionData
from tautolog.protocol.records.batch import MAGIC, check, parse
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import Record, batch_records

FETCH_BYTES, PARTITION_BYTES = 16 << 20, 1 << 20
POLL_MS: Final = 500
MAX_OFFSET: Final = 2**63 - 1
METADATA_SECONDS: Final = 5.0
"""A read without end looks this often for changes of its topic."""
WAIT_SECONDS: Final = 60.0
"""A read that has an end fails after this time without progress."""
TRANSACTION_SECONDS: Final = 120.0
"""It waits this long for open transactions. By default, a cluster aborts that of a crashed producer after 60 s."""
NOTICE_SECONDS: Final = 3.0


class HiddenRecords(Failed):
    """An open transaction has kept a reader from its end."""


class Fetched(NamedTuple):
    """A record, with its place."""

    topic: str
    partition: int
    offset: int
    timestamp: int
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]]


_new_fetched: Final = partial(tuple.__new__, Fetched)
"""Takes a third of the time of `Fetched(...)`."""
_LAYOUTS: Final = HeaderLayouts()


class Gaps:
    """Reports each batch that cannot be read, and lets the command fail at its end. So one batch does not hide the others."""

    def __init__(self, warn: Warn) -> None:
        self._warn = warn
        self._count = 0
        self._kind: type[ClientError] = InvalidInput
        self._hidden: str | None = None

    def report(self, error: ClientError) -> None:
        """Say that a batch is left out."""
        self._count += 1
        self._warn(error.message)
        if isinstance(error, Failed):
            self._kind = Failed

    def report_hidden(self, reason: str) -> None:
        """Note that the read ends early."""
        self._hidden = reason

    def fail_if_any(self) -> None:
        """Raise `InvalidInput` if only batches above the limit were left out, and `Failed` for any other gap."""
        if self._hidden is not None:
            raise Failed(f"the result is incomplete, because {self._hidden}")
        if self._count:
            raise self._kind(f"the result is incomplete, because {self._count} of the batches cannot be read")


class TopicReader:
    """Reads the partitions in `positions`, up to `ends` or without end. It follows a change of the leader.

    A position is always the offset after the last record that was yielded, so a caller can stop at any record and commit it.
    Nothing is left out in silence: `unreadable` is told of a batch that cannot be decoded, and `deleted` of records that the
    cluster no longer has. The read continues after them, unless the function raises an exception. The default of `deleted` is a
    warning.

    With `committed`, an open transaction hides all later records of its partition. If `ends` lie behind one, the reader
    first yields what it can read. Then it says that it waits, and raises `HiddenRecords` after `TRANSACTION_SECONDS`.

    A log can also lose records that were read, as in an unclean election, and put others at their offsets. The leader
    notices that by the epoch of the last record (KIP-320). A read with ends then fails. A read without end warns, and
    continues where the logs differ. The same holds for a topic that was created again, because a fetch names the topic
    by its id. With `grows`, a read without end also notices new partitions.

    Attributes:
        compacted: The partitions in which an offset had no record, and belonged to no marker or aborted batch.
        expired: The partitions whose start had passed their position.

    """

    def __init__(
        self,
        link: Link,
        topic: str,
        ends: dict[int, int] | None,
        *,
        committed: bool,
        unreadable: Callable[[ClientError], None],
        deleted: Callable[[str], None] | None = None,
        grows: bool = False,
    ) -> None:
        self.positions: dict[int, int] = {}
        self.compacted: set[int] = set()
        self.expired: set[int] = set()
        self._link, self._topic, self._ends = link, topic, ends
        self._committed = committed
        self._unreadable, self._deleted = unreadable, deleted or link.cluster.warn
        self._grows = grows
        self._epochs: dict[int, tuple[int, int]] = {}
        """For each partition: the offset after the last whole batch, and the epoch of that batch."""
        self._hidden_since: dict[int, tuple[int, float]] = {}
        """For each partition: the last stable offset at which it waits, and the time since which it does."""
        self._held_at: dict[int, int] = {}
        """The partitions that an open transaction has held up in the last poll, with their last stable offsets."""
        self._has_announced_wait = False
        self._topic_id = ZERO_UUID
        self._looked_at = 0.0
        self._leaders: dict[int, int] = {}
        self._trouble = ""
        """Why the last poll could not read a partition."""
        self._stalled_seconds = 0.0
        self._polls = 0

    def unfinished(self) -> list[int]:
        """The partitions that have not reached their end."""
        ends = self._ends
        return [index for index, offset in self.positions.items() if ends is None or offset < ends.get(index, 0)]

    def read(self, starts: dict[int, int]) -> Iterator[Fetched]:
        """Yield the records from these offsets to the ends."""
        self.positions = dict(starts)
        while self.unfinished():
            yield from self.poll()

    def poll(self) -> Iterator[Fetched]:
        """Ask each leader once, and yield the records. Raises `Failed`."""
        began = time.monotonic()
        is_metadata_old = self._ends is None and began > self._looked_at + METADATA_SECONDS
        if self._trouble or is_metadata_old or not self._leaders.keys() >= set(self.unfinished()):
            self._find_leaders()
        before = dict(self.positions)
        wanted = self.unfinished()
        self._held_at.clear()
        self._polls += 1
        turn = self._polls % max(1, len(wanted))  # only the first partition of a request gets a large batch
        led: dict[int, list[int]] = {}
        for index in wanted[turn:] + wanted[:turn]:
            led.setdefault(self._leaders.get(index, partitions.NOBODY), []).append(index)
        for leader, indexes in led.items():
            wait_ms = (
                POLL_MS // len(led) ** 2 if self._stalled_seconds else 0
            )  # an idle leader must not delay a busy one
            for data in self._fetch(leader, indexes, wait_ms):
                yield from self._records(data)
        if self.positions != before:
            self._stalled_seconds = 0.0
            return
        if self._trouble or not wanted:
            time.sleep(0.1)
        self._stalled(time.monotonic() - began)

    def _stalled(self, seconds: float) -> None:
        before, self._stalled_seconds = self._stalled_seconds, self._stalled_seconds + seconds
        left = [index for index in self.unfinished() if index not in self._held_at]
        if self._held_at and not left:
            self._wait_for_transactions()
        limit = TRANSACTION_SECONDS if self._has_announced_wait else WAIT_SECONDS  # the wait may span an election
        if self._ends is not None and self._stalled_seconds > limit and left:
            partition = f"partition {left[0]} returned no record at offset {self.positions[left[0]]} for {limit:g} s"
            raise Failed(f"{partition}: {self._trouble}" if self._trouble else partition)
        if self._trouble and before // TIMEOUT_SECONDS < self._stalled_seconds // TIMEOUT_SECONDS:
            self._link.cluster.warn(f"still waiting for records: {self._trouble}")

    def _wait_for_transactions(self) -> None:
        hidden = hidden_by_transaction(self._topic, dict(sorted(self._held_at.items())))
        if self._stalled_seconds > TRANSACTION_SECONDS:
            raise HiddenRecords(f"the result is incomplete after {TRANSACTION_SECONDS:g} s, because {hidden}")
        if self._stalled_seconds > NOTICE_SECONDS and not self._has_announced_wait:
            self._has_announced_wait = True
            self._link.cluster.warn(f"waiting up to {TRANSACTION_SECONDS:g} s, because {hidden}")

    def _find_leaders(self) -> None:
        self._trouble = ""
        try:
            metadata = self._link.metadata([self._topic])
        except Unanswered as error:
            self._trouble = error.message
            return
        self._looked_at = time.monotonic()
        (topic,) = metadata.topics
        self._check(topic.error_code)
        self._leaders = {index: leader for (_, index), leader in partitions.leaders(metadata).items()}
        if topic.error_code:
            return
        if self._topic_id not in {ZERO_UUID, bytes(topic.topic_id)}:
            self._report_loss(f"topic {self._topic} was deleted and created again", "its start")
            kept = self.positions.keys() & self._leaders.keys()
            self.positions.clear()
            self.positions.update(dict.fromkeys(kept, 0))
            self._epochs.clear()
        self._topic_id = bytes(topic.topic_id)
        if self._grows:
            for index in self._leaders:
                self.positions.setdefault(index, 0)

    def _report_loss(self, loss: str, continuation: str) -> None:
        if self._ends is not None:
            raise Failed(f"{loss} while it was being read: run the command again")
        self._link.cluster.warn(f"{loss}; reading continues at {continuation}")

    def _check(self, code: int) -> None:
        if code:
            self._trouble = self._link.cluster.refusal(f"topic {self._topic}", code, None)
            if code == ErrorCode.KAFKA_STORAGE_ERROR:
                self._trouble += "; `tautolog cluster health` or the log of the broker says why"
            if not is_temporary(code):
                raise Failed(self._trouble)

    def _fetch(self, leader: int, indexes: list[int], wait_ms: int) -> list[PartitionData]:
        if leader == partitions.NOBODY:
            self._trouble = self._trouble or f"partition {indexes[0]} has no leader"
            return []
        wanted = {index: self._position(index) for index in indexes}
        step = FetchStep(wanted, committed=self._committed, most_bytes=FETCH_BYTES, wait_ms=wait_ms, least_bytes=1)
        try:
            answer = self._link.ask(leader, step.api, step.request)
        except Unsupported:
            raise
        except Unanswered as error:
            self._link.silent.add(leader)
            self._trouble = error.message
            return []
        results = step.results(answer, self._link.version_used(leader, step.api))
        return [data for _, data in results if data is not None]

    def _position(self, index: int) -> FetchPosition:
        offset = self.positions[index]
        following, epoch = self._epochs.get(index, (-1, -1))
        if following != offset:  # the caller has moved the position, or has stopped within a batch
            epoch = -1
        return FetchPosition(self._topic, index, offset, PARTITION_BYTES, self._topic_id, last_fetched_epoch=epoch)

    def _records(self, data: PartitionData) -> Iterator[Fetched]:
        index = data.partition_index
        if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
            self._start_again(index)
            return
        self._check(data.error_code)
        if data.diverging_epoch.end_offset >= 0:
            self._go_back(index, data.diverging_epoch.end_offset)
            return
        if self._ends is None and self._committed:
            self._note_open_transaction(data)
        elif self._committed and 0 <= data.last_stable_offset <= self.positions[index] < data.high_watermark:
            self._held_at[index] = data.last_stable_offset
        topic, positions = self._topic, self.positions
        end = MAX_OFFSET if self._ends is None else self._ends[index]
        for first, following, epoch, records in _batches(data):
            start = positions[index]
            if following <= start:
                continue
            missing = min(following, end) - start
            if records is None:  # a marker, or an aborted batch
                missing -= max(0, min(following, end) - max(first, start))
            if records is None or first >= end:
                records = iter(())  # noqa: PLW2901  # nothing is decoded
            try:
                for record in records:
                    if positions[index] <= record.offset < end:
                        missing -= 1
                        positions[index] = record.offset + 1
                        yield _new_fetched((topic, index, *record))
            except RecordsError as error:
                offsets = f"the offsets {max(first, self.positions[index])} to {following - 1}"
                large = error.code == ErrorCode.MESSAGE_TOO_LARGE
                kind, what = (
                    (InvalidInput, "a batch that exceeds the size limit") if large else (Failed, "a damaged batch")
                )
                self._unreadable(kind(f"partition {index} of {self._topic} has {what} at {offsets}: {error}"))
            if missing > 0:
                self.compacted.add(index)
            positions[index] = min(following, end)
            self._epochs[index] = following, epoch

    def _go_back(self, index: int, end_of_epoch: int) -> None:
        self._epochs.pop(index, None)
        if end_of_epoch < self.positions[index]:
            self._report_loss(
                f"partition {index} of {self._topic} was truncated to offset {end_of_epoch}", "that offset"
            )
            self.positions[index] = end_of_epoch

    def _note_open_transaction(self, data: PartitionData) -> None:
        """Say once why a partition stays quiet although it has later records."""
        index, stable = data.partition_index, data.last_stable_offset
        if not 0 <= stable < data.high_watermark:
            return
        offset, since = self._hidden_since.get(index, (-1, 0.0))
        if offset != stable:
            self._hidden_since[index] = stable, time.monotonic()
        elif time.monotonic() > since + TIMEOUT_SECONDS:
            self._hidden_since[index] = stable, math.inf
            self._link.cluster.warn(hidden_by_transaction(self._topic, {index: stable}))

    def _start_again(self, index: int) -> None:
        if self._epochs.pop(index, None):  # the leader may only lack the epoch, so it is asked again without
            return
        partition = self._topic, index
        start = partitions.offsets(self._link, {partition: self._leaders[index]}, EARLIEST).get(partition)
        if start is None:
            self._trouble = f"the leader of partition {index} did not return its start offset"
            return
        position = self.positions[index]
        if position < start:
            self.expired.add(index)
            lost = f"partition {index} of {self._topic} no longer has the offsets {position} to {start - 1}"
            self._deleted(f"{lost}; reading continues at its first offset, {start}")
        else:
            truncated = f"partition {index} of {self._topic} was truncated, and no longer has offset {position}"
            self._report_loss(truncated, f"its first offset, {start}")
        self.positions[index] = start


def hidden_by_transaction(topic: str, stable_offsets: dict[int, int]) -> str:
    """Say that a reader of committed records gets no further than these offsets of some partitions."""
    places = ", ".join(f"{topic}:{index} from offset {offset} on" for index, offset in stable_offsets.items())
    return f"an open transaction hides {places}; see tautolog transaction list"


def _batches(data: PartitionData) -> Iterator[tuple[int, int, int, Iterator[Record] | None]]:
    """Yield for each batch its first offset, the offset after it, its epoch, and its records (None if hidden).

    The records are decoded only when they are read.
    """
    buffer = data.records or b""

    def decoded(start: int) -> Iterator[Record]:
        batch = parse(buffer, start)
        if not check(buffer, start, batch):
            raise RecordsError("its checksum is wrong")
        yield from batch_records(buffer, batch, _LAYOUTS.read_headers)

    try:
        for start, stop, magic, offset, end, epoch, _, visible in batches.split(
            buffer, data.aborted_transactions or ()
        ):
            if magic == MAGIC:
                yield offset, end, epoch, decoded(start) if visible else None
            else:  # the header has only the last offset
                yield 0, end, -1, batches.old_records(offset, bytes(buffer[start + batches.OLD_CHECKED_FROM : stop]))
    except RecordsError as error:
        raise Failed(f"partition {data.partition_index} cannot be read: {error}") from None
