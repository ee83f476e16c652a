"""Offsets that were committed in transactions which have not ended yet (TxnOffsetCommit).

They are in the log, but not yet part of their groups. The marker of the transaction decides whether they become the
committed offsets. The last commit in the log is valid, whatever the order of the markers. So a later commit or deletion
replaces an offset here.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from tautolog.common.steps import ENTRY
from tautolog.core.coordinator.partitioned import unlink
from tautolog.core.groups.group import CommittedOffset
from tautolog.core.groups.records import OffsetKey
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.slices import Work

RELOAD_AFTER_EXCEPTION = Part.GROUPS


class OpenOffsets:
    """The offsets in open transactions, by partition of `__consumer_offsets` and producer id."""

    def __init__(self) -> None:
        self._open: dict[int, dict[int, dict[OffsetKey, tuple[int, CommittedOffset]]]] = {}
        self._holders: dict[OffsetKey, dict[tuple[int, int], None]] = {}
        self._of_group: dict[str, dict[OffsetKey, None]] = {}
        self._of_topic: dict[str, dict[OffsetKey, None]] = {}

    def add(
        self, index: int, producer_id: int, log_offset: int, offsets: Iterable[tuple[OffsetKey, CommittedOffset]]
    ) -> None:
        """Add offsets that a producer has committed in its transaction, with their place in the log."""
        known = self._open.setdefault(index, {}).setdefault(producer_id, {})
        for key, committed in offsets:
            known[key] = log_offset, committed
            self._holders.setdefault(key, {})[index, producer_id] = None
            self._of_group.setdefault(key.group_id, {})[key] = None
            self._of_topic.setdefault(key.topic, {})[key] = None

    def _release(self, key: OffsetKey, index: int, producer_id: int) -> None:
        unlink(self._holders, key, (index, producer_id))
        if key not in self._holders:
            unlink(self._of_group, key.group_id, key)
            unlink(self._of_topic, key.topic, key)

    def of_group(self, group_id: str) -> Collection[OffsetKey]:
        """The offsets of a group that open transactions have committed."""
        return self._of_group.get(group_id, ())

    def of_topic(self, topic: str) -> Collection[OffsetKey]:
        """The offsets of a topic that open transactions have committed."""
        return self._of_topic.get(topic, ())

    def values_of(self, key: OffsetKey) -> list[CommittedOffset]:
        """What each open transaction has committed for this offset."""
        return [self._open[index][producer_id][key][1] for index, producer_id in self._holders.get(key, ())]

    def is_latest(self, key: OffsetKey, index: int, producer_id: int) -> bool:
        """Whether the last commit of an offset in the log belongs to the open transaction of this producer."""
        places = {holder: self._open[holder[0]][holder[1]][key][0] for holder in self._holders.get(key, ())}
        return (index, producer_id) in places and places[index, producer_id] == max(places.values())

    def end(self, index: int, producer_id: int, *, committed: bool) -> dict[OffsetKey, CommittedOffset]:
        """Remove the offsets of a transaction that has ended, and return those that are valid now."""
        ended = self._open.get(index, {}).pop(producer_id, {})
        for key in ended:
            self._release(key, index, producer_id)
        if not committed:
            return {}
        for key, (log_offset, _) in ended.items():
            self.replace(key, log_offset)
        return {key: offset for key, (_, offset) in ended.items()}

    def replace(self, key: OffsetKey, log_offset: int) -> None:
        """This place in the log has a new commit or a deletion: forget the earlier ones."""
        for index, producer_id in list(self._holders.get(key, ())):
            offsets = self._open[index][producer_id]
            if offsets[key][0] < log_offset:
                del offsets[key]
                self._release(key, index, producer_id)

    def unload(self, index: int | None) -> Work:
        """Forget the offsets of one partition, or of all."""
        for one in list(self._open) if index is None else [index]:
            for producer_id, offsets in list(self._open.get(one, {}).items()):
                self.end(one, producer_id, committed=False)
                yield ENTRY * (1 + len(offsets))

    def __bool__(self) -> bool:
        """Whether there are any."""
        return bool(self._holders)

    def __contains__(self, key: OffsetKey) -> bool:
        """Whether an open transaction has committed this offset."""
        return key in self._holders
