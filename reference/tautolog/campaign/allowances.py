"""Writes an `allow` event to the history for each record that a cluster has lost, and for each committed offset that has expired.

An event names the partition, the offsets and the group, so the checkers still find a bug beside them. Other rules decide whether the cluster
was allowed to lose the record (`blackouts.py`) or to delete the offset (`OffsetExpiry`). No loss of a transaction's step may show.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from tautolog.campaign.applications import FILLER, SharedState, key_of
from tautolog.core.groups.classic.records import read_group
from tautolog.core.groups.loading import read_key
from tautolog.core.groups.records import GroupKey, OffsetKey, read_offset
from tautolog.core.metadata.names import OFFSETS_TOPIC, SHARE_STATE_TOPIC
from tautolog.core.share.records import decode_key, decode_state
from tautolog.invariants.coordinators.offsets import stored_offset
from tautolog.invariants.logs import Entry
from tautolog.invariants.observer import Observer, Replica, Rule

_NO_OFFSET: Final = -1
"""What OffsetFetch returns without a commit."""
OF_REWINDS: Final = ("committed-offset-regression", "consumed-twice", "nonmonotonic-poll")
"""The classes of anomalies by which a history shows that a group has gone back."""
_OF_OFFSETS: Final = (
    "inconsistent-offsets", "committed-unread", "committed-offset-regression", "poll-skip", "int-poll-skip", "consumed-twice",
    "unprocessed", "unfinished", "corrupt-payload",
)  # fmt: skip
"""The classes that take a lost record for the one that has its offset now."""
_OF_VALUES: Final = (
    "duplicate", "lost-write", "unseen", "vanished", "poll-skip", "int-poll-skip", "nonmonotonic-poll", "int-nonmonotonic-poll",
    "nonmonotonic-send", "int-nonmonotonic-send", "consumed-twice",
)  # fmt: skip
"""The classes that miss a lost record, or find it at a second offset because its producer has sent it again."""


def allow(shared: SharedState, classes: Sequence[str], **subject: Any) -> None:
    """Write one event."""
    shared.recorder.note("cluster", "allow", {"classes": classes, **subject})


def values_of(entry: Entry) -> list[int]:
    """The values of the workload in a batch."""
    records = () if entry.batch.is_control else entry.records
    return [int(record.value.split()[0]) if record.value else FILLER for record in records]


def _surviving_value(leader: Replica, key: bytes) -> bytes | None:
    values = [record.value for entry in leader.entries for record in entry.records if record.key == key]
    return values[-1] if values else None


class LossAllowances(Rule):
    """Allows what the lost batches of a blackout explain."""

    def __init__(self, observer: Observer, shared: SharedState) -> None:
        super().__init__(observer)
        self._shared = shared

    def losing(self, replica: Replica, entry: Entry) -> None:
        topic = replica.committed.topic
        if topic in self._shared.topics:
            key = key_of(topic, replica.committed.partition)
            allow(self._shared, _OF_OFFSETS, key=key, offsets=[entry.base, entry.end - 1])
            allow(self._shared, _OF_VALUES, key=key, values=values_of(entry))
        elif topic in {OFFSETS_TOPIC, SHARE_STATE_TOPIC} and not entry.batch.is_transactional:
            lose = self._lose_group_record if topic == OFFSETS_TOPIC else self._lose_share_state
            for record in entry.records:
                if record.key and record.value:
                    lose(replica, record.key, record.value)

    def _lose_group_record(self, leader: Replica, key: bytes, value: bytes) -> None:
        """The group goes back to the commit that has survived, or counts the lost generations again."""
        match read_key(key):
            case OffsetKey(group, topic, index):
                survivor, _ = stored_offset(leader, key)
                offsets = [survivor.offset if survivor else _NO_OFFSET, read_offset(value).offset - 1]
                allow(self._shared, OF_REWINDS, group=group, key=key_of(topic, index), offsets=offsets)
            case GroupKey(group):
                stored, last = _surviving_value(leader, key), read_group(group, value).generation
                first = read_group(group, stored).generation + 1 if stored else 0
                generations = [min(first, last), last]  # a static member is replaced within its generation
                allow(self._shared, ("two-owners", "zombie-commit"), group=group, generations=generations)

    def _lose_share_state(self, leader: Replica, key: bytes, value: bytes) -> None:
        """The group gets the records again that the lost state names, unless the surviving state starts after them."""
        (group, topic_id, index), lost = decode_key(key), decode_state(value)
        stored = _surviving_value(leader, key)
        first = decode_state(stored).start_offset if stored else 0
        last = max([lost.start_offset - 1, *(batch.last_offset for batch in lost.batches)])
        name = key_of(self.observer.committed[topic_id, index].topic, index)
        allow(self._shared, ("redelivered", "beyond-delivery-limit"), group=group, key=name, offsets=[first, last])


class ExpiryAllowances(Rule):
    """Allows a group whose offset is deleted to read the records below it again."""

    def __init__(self, observer: Observer, shared: SharedState) -> None:
        super().__init__(observer)
        self._shared = shared
        self._highest: dict[OffsetKey, int] = {}

    def appending(self, replica: Replica, entry: Entry) -> None:
        if replica.committed.topic != OFFSETS_TOPIC or entry.batch.is_control:
            return
        for record in entry.records:
            if record.key and isinstance(key := read_key(record.key), OffsetKey) and key.topic in self._shared.topics:
                highest = self._highest.get(key, 0)
                if record.value is not None:
                    self._highest[key] = max(highest, read_offset(record.value).offset)
                else:
                    name = key_of(key.topic, key.partition)
                    allow(self._shared, OF_REWINDS, group=key.group_id, key=name, offsets=[_NO_OFFSET, highest - 1])
