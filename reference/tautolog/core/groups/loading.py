"""Builds the groups of one partition of `__consumer_offsets` from its records, in slices.

A client with the permission to write this topic can store any bytes there. So a record that cannot be read, or that has values which no
coordinator writes, is skipped and reported. It does not affect other records.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from tautolog.common.steps import RECORD
from tautolog.core.coordinator.replay import Replay
from tautolog.core.groups.classic.records import read_group
from tautolog.core.groups.consumer.group import ConsumerGroup
from tautolog.core.groups.consumer.records import read_consumer_key
from tautolog.core.groups.epoch_group import EpochGroup
from tautolog.core.groups.epoch_records import EpochKey
from tautolog.core.groups.group import CommittedOffset, Group
from tautolog.core.groups.reader import FieldReader
from tautolog.core.groups.records import GroupKey, OffsetKey, offset_key, read_offset
from tautolog.core.groups.share.group import ShareGroup
from tautolog.core.groups.share.records import ShareKey, read_share_key
from tautolog.core.groups.streams.group import StreamsGroup
from tautolog.core.groups.streams.records import StreamsKey, read_streams_key
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.slices import Work
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.errors import RecordsError

RELOAD_AFTER_EXCEPTION = Part.GROUPS

_GROUP_CLASSES: Final[dict[type[EpochKey], type[EpochGroup]]] = {
    EpochKey: ConsumerGroup,
    ShareKey: ShareGroup,
    StreamsKey: StreamsGroup,
}
_OLDEST_OFFSET_KEY: Final = b"\0\0"


class Loading:
    """The content of one partition. `read` fills it."""

    def __init__(self, replay: Replay, without: frozenset[Protection]) -> None:
        self._replay = replay
        self._without = without
        self._found: dict[str, dict[type[Group], tuple[int, Group]]] = {}  # with the offset of its last record
        self._with_offsets: set[str] = set()
        self.offsets: dict[OffsetKey, CommittedOffset] = {}
        self.open: list[tuple[int, int, OffsetKey, CommittedOffset]] = []
        """The offsets in open transactions, each after its producer id and its place in the log."""

    def read(self) -> Work:
        """Decode all records."""
        replay = self._replay
        for raw, value in replay.latest.items():
            found = self._decode(replay.offsets[raw], raw, value)
            if found is not None:
                self._add_offset(raw, *found)
                yield 2 * RECORD + len(value) // 8
            else:
                yield 5 * RECORD + len(value) // 2  # a group decodes each partition, and indexes it
        for producer_id, records in replay.open.items():
            for log_offset, key, pending in records:
                if key is not None and pending is not None and not replay.replaced(log_offset, key):
                    found = self._decode(log_offset, key, pending, only_offsets=True)
                    if found is not None:
                        self.open.append((producer_id, log_offset, *found))
                yield 2 * RECORD

    def groups(self) -> Iterator[Group]:
        """Yield the groups. If an id has records of several types, the last one counts, but a share group hides no offsets."""
        for group_id, found in self._found.items():
            has_offsets = group_id in self._with_offsets
            *others, (_, group) = sorted(
                found.values(), key=lambda one: (not (has_offsets and isinstance(one[1], ShareGroup)), one[0])
            )
            for _, other in others:
                self._replay.skip(f"the {other.type} group {group_id[:200]!r}", f"it is a {group.type} group")
            if has_offsets and isinstance(group, ShareGroup):
                self._replay.skip(f"the share group {group_id[:200]!r}", "it has committed offsets")
            else:
                yield group

    def _add_offset(self, raw: bytes, key: OffsetKey, committed: CommittedOffset) -> None:
        """Keep a committed offset, unless a later record has replaced it under its other key.

        An offset has two keys: the current one, and that of Kafka 0.8.
        """
        other = offset_key(*key) if raw.startswith(_OLDEST_OFFSET_KEY) else _OLDEST_OFFSET_KEY + raw[2:]
        if not self._replay.replaced(self._replay.offsets[raw], other):
            self.offsets[key] = committed
            self._with_offsets.add(key.group_id)

    def _decode(
        self, log_offset: int, raw: Buffer, value: Buffer, *, only_offsets: bool = False
    ) -> tuple[OffsetKey, CommittedOffset] | None:
        """Return an offset, or add a record to its group."""
        key = None
        try:
            key = read_key(raw)
            if isinstance(key, OffsetKey):
                return key, read_offset(value)
            if key is None or only_offsets:
                self._replay.unknown += 1
            else:
                self._add_to_group(log_offset, key, value)
        except RecordsError as error:
            self._replay.skip(_described(log_offset, key), error)
        return None

    def _add_to_group(self, log_offset: int, key: GroupKey | EpochKey, value: Buffer) -> None:
        group: Group
        last = log_offset
        if isinstance(key, GroupKey):
            group = read_group(key.group_id, value)
        else:
            kind = _GROUP_CLASSES[type(key)]
            last, group = self._found.get(key.group_id, {}).get(kind) or (last, kind(key.group_id, self._without))
            assert isinstance(group, EpochGroup)
            group.learn(key, value)
            group.written()
        self._found.setdefault(key.group_id, {})[type(group)] = max(last, log_offset), group


def _described(log_offset: int, key: OffsetKey | GroupKey | EpochKey | None) -> str:
    if isinstance(key, OffsetKey):
        return (
            f"the committed offset of group {key.group_id[:200]!r} for {key.topic[:249]!r}, partition {key.partition},"
        )
    return f"the record at offset {log_offset}" + ("" if key is None else f" of group {key.group_id[:200]!r}")


def read_key(raw: Buffer) -> OffsetKey | GroupKey | EpochKey | None:
    """Decode the key of a record. Return None if its type is unknown. Raises `RecordsError`."""
    reader = FieldReader(raw)
    kind = reader.int16()
    if kind in {0, 1}:
        return OffsetKey(reader.string(), reader.string(), reader.int32())
    if kind == 2:
        return GroupKey(reader.string())
    return read_share_key(kind, reader) or read_streams_key(kind, reader) or read_consumer_key(kind, reader)
