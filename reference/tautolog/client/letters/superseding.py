"""Finds the record that *supersedes* a dead letter: a later one in its source, with its key and another value.

A redriven message is appended after that record. So a handler charges an order that the later record has cancelled. In
a compacted topic, the old value also replaces the new one for good.

A key moves to another partition when partitions are added, or when two producers have different partitioners. Only
timestamps order two partitions, so a record there is later unless its timestamp is earlier than that of the message.
If the source no longer has the message, its timestamp is unknown, and each record in another partition counts.

A source that was restored or created again has other offsets, so a later record may come before the letter's offset.
If the message is not at that offset, the whole partition is read, and the key's last record counts wherever it is.

The source is read once, from the first letter's message to its end. For each of the letters' keys, only the last two
values in each partition are kept. A later record with the letter's own value does not count, because it is an earlier
redrive, or changes nothing.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple

import attrs

from tautolog.client import positions
from tautolog.client.admin import configs
from tautolog.client.errors import ClientError, Failed
from tautolog.client.link import Link
from tautolog.client.protocol import LATEST
from tautolog.client.reading.fetching import Fetched, TopicReader
from tautolog.client.reading.partitions import all_offsets

POLICY: Final = "cleanup.policy"


class Original(NamedTuple):
    """The message of a dead letter, at its first place in the source."""

    partition: int
    offset: int
    key: bytes
    value: bytes | None


class _Write(NamedTuple):
    offset: int
    digest: bytes | None
    timestamp: float = math.inf
    """It is infinite if it is unknown, because the write may then be later than any other."""


_NO_WRITE: Final = _Write(-1, b"")


@attrs.define
class _Key:
    """The last write of a key in one partition, and the last one with another value than that."""

    last: _Write = _NO_WRITE
    other: _Write = _NO_WRITE
    last_in_source: _Write = _NO_WRITE
    """The other two may be known only from letters."""

    def add(self, write: _Write) -> None:
        if write.offset > self.last.offset:
            if write.digest != self.last.digest:
                self.other = self.last
            self.last = write
        elif write.offset == self.last.offset and write.digest == self.last.digest:
            self.last = write  # a letter lacks the timestamp of its message
        elif write.offset >= self.other.offset and write.digest != self.last.digest:
            self.other = write

    def last_unlike(self, value: bytes | None) -> _Write:
        """The last write with another value, or `_NO_WRITE`."""
        if self.last.digest == _digest(value):
            return self.other
        return self.last


def _digest(value: bytes | None) -> bytes | None:
    return None if value is None else hashlib.sha256(value).digest()


def may_be_compacted(link: Link, topic: str) -> bool | None:
    """Whether compaction runs on a topic, or None if the user may not know."""
    try:
        policy = configs.of_topics(link, [topic], [POLICY])[topic][POLICY]
    except (Failed, KeyError):
        return None
    return "compact" in (policy.value or "")


class LaterRecords:
    """What one source topic has under the keys of some dead letters. `catch_up` comes before the first question."""

    def __init__(self, link: Link, topic: str, originals: Sequence[Original]) -> None:
        self._link = link
        self._topic = topic
        self._originals = originals
        self._keys: dict[bytes | None, dict[int, _Key]] = {}
        """By key and partition."""
        self._timestamps = dict.fromkeys(originals, -1)
        """Those of the messages, or -1 for one that has not been read."""
        self._missing = set(originals)
        """The messages that have not been found at their offsets."""
        self._positions: dict[int, int] = {}
        self._has_looked_back = False
        self._starts: dict[int, int] = {}
        self._ends: dict[int, int] = {}
        for partition, offset, key, value in originals:
            # A letter supersedes an earlier one, also after retention has deleted both messages.
            self._keys.setdefault(key, {}).setdefault(partition, _Key()).add(_Write(offset, _digest(value)))
            self._positions[partition] = min(offset, self._positions.get(partition, offset))

    def catch_up(self, progress: Callable[[int], None]) -> None:
        """Read to the end of the source. `progress` gets the number of offsets that are left. Raises `Failed`."""
        partitions = positions.partitions_of(self._link, self._topic)
        stable = positions.by_index(all_offsets(self._link, partitions, LATEST, committed=True))
        starts, ends = positions.bounds(self._link, partitions)
        self._starts = positions.by_index(starts)
        self._ends = positions.by_index(ends)
        # The first read finds the messages, whose timestamps say how far the other records must be read back.
        unread = self._starts if self._has_looked_back else self._ends
        firsts = {index: min(self._positions.get(index, offset), self._ends[index]) for index, offset in unread.items()}
        self._positions = self._read(firsts, self._ends, stable, progress)
        if not self._has_looked_back and (timestamp := self._earliest_timestamp()) is not None:
            since = positions.Position("time", timestamp) if timestamp >= 0 else positions.Position("earliest")
            earlier = positions.by_index(positions.resolve(self._link, since, starts, ends))
            self._read(earlier, firsts, stable, progress)
        self._has_looked_back = True

    def _earliest_timestamp(self) -> int | None:
        """The time from which a record that was not read can supersede a letter. It is None if none can."""
        timestamps = [
            self._timestamps[original]
            for original in self._originals
            if original in self._missing or self._ends.keys() != {original.partition}
            if not self._in_its_partition(original)
        ]
        return min(timestamps, default=None)

    def _read(
        self, firsts: dict[int, int], ends: dict[int, int], stable: dict[int, int], progress: Callable[[int], None]
    ) -> dict[int, int]:
        """Note the records between these offsets, and return the new positions."""

        def fail(error: ClientError) -> None:
            raise Failed(error.message)

        reached = {index: max(offset, self._starts[index]) for index, offset in firsts.items()}
        committed_ends = {index: min(end, stable[index]) for index, end in ends.items()}
        # An open transaction may still commit, and hides the committed records after it. So those all count.
        for until, committed in ((committed_ends, True), (ends, False)):
            reader = TopicReader(self._link, self._topic, until, committed=committed, unreadable=fail)
            reader.positions = reached
            while unfinished := reader.unfinished():
                progress(sum(until[index] - reached[index] for index in unfinished))
                for record in reader.poll():
                    if record.key in self._keys:
                        self._note(record)
        return reached

    def _note(self, record: Fetched) -> None:
        by_partition = self._keys[record.key]
        key = by_partition.get(record.partition) or by_partition.setdefault(record.partition, _Key())
        write = _Write(record.offset, _digest(record.value), record.timestamp if record.timestamp >= 0 else math.inf)
        key.add(write)
        if write.offset > key.last_in_source.offset:
            key.last_in_source = write
        assert record.key is not None
        message = Original(record.partition, record.offset, record.key, record.value)
        if message in self._missing:
            self._missing.remove(message)
            self._timestamps[message] = record.timestamp

    def superseding(self, original: Original) -> str | None:
        """Say what supersedes a message, if anything does."""
        if reason := self._in_its_partition(original) or self._deletion(original):
            return reason
        for partition, write in self._in_other_partitions(original):
            is_known = write.timestamp < math.inf and self._timestamps[original] >= 0
            verb = "is" if is_known else "may be"
            return f"{self._topic}:{partition}:{write.offset} {verb} a later record with its key"
        return None

    def _in_its_partition(self, original: Original) -> str | None:
        if original.partition not in self._ends:  # the source was created again, with fewer partitions
            return None
        key = self._keys[original.key][original.partition]
        offset = key.last_unlike(original.value).offset
        if offset > original.offset:
            return f"{self._topic}:{original.partition}:{offset} is a later record with its key"
        last = key.last_in_source
        if original in self._missing and last != _NO_WRITE and last.digest != _digest(original.value):
            return f"{self._topic}:{original.partition}:{last.offset} may be a later record with its key"
        return None

    def _deletion(self, original: Original) -> str | None:
        """Only a read of the whole partition shows that it lacks a key."""
        if original.partition not in self._ends:
            return None
        has_key = self._keys[original.key][original.partition].last_in_source != _NO_WRITE
        was_in_source = self._starts[original.partition] <= original.offset < self._ends[original.partition]
        if was_in_source and not has_key and original.value is not None:
            # Compaction removes the tombstone, too. A source that was created again looks the same.
            return f"{self._topic} no longer has its key, so a later tombstone may have deleted it"
        return None

    def _in_other_partitions(self, original: Original) -> Iterator[tuple[int, _Write]]:
        """Yield the last write with another value in each other partition, unless it is earlier than the message."""
        for partition, key in self._keys[original.key].items():
            if partition == original.partition:
                continue
            write = key.last_unlike(original.value)
            if write != _NO_WRITE and write.timestamp >= self._timestamps[original]:
                yield partition, write

    def last_offset(self, original: Original) -> int:
        """The offset of the last record with the key of a message, in its partition."""
        return self._keys[original.key][original.partition].last.offset

    def overtaken(self, original: Original) -> str | None:
        """Return the place of a superseding record if the message's own value now comes after it."""
        key = self._keys[original.key][original.partition]
        offset = key.last_unlike(original.value).offset
        if original.offset < offset < key.last.offset:
            return f"{self._topic}:{original.partition}:{offset}"
        is_sent = key.last.offset > max(original.offset, offset)
        for partition, write in self._in_other_partitions(original):
            if is_sent and write.timestamp <= key.last.timestamp:
                return f"{self._topic}:{partition}:{write.offset}"
        return None
