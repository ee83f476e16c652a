"""The positions at which the members of a group have left their former partitions.

Many programs keep their positions in a map, never remove one, and commit the whole map. The position of a lost partition must not be stored,
because it would overwrite that of the new owner. But an error would abort each of their transactions, and make a classic member give up all
its partitions. So a position that has not changed since the member had the partition is answered with success, and is not stored.

Any other one is refused. The member has then processed records that the new owner processes, too, so its transaction must not commit.
This holds even if the new owner has just committed the same offset.

A member's position is known from the moment at which it loses the partition. It is the committed offset, until the next commit is written.
That includes an offset which the member's own transaction still had open, once this transaction is committed.

This is only in memory. After a load of the coordinator, nothing shows whether a member has ever had a partition, or has processed
more than it had committed. So each position of a partition that it does not have is refused then.
"""

from __future__ import annotations

from collections.abc import Iterable

from tautolog.core.runtime.reloading import Part
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.GROUPS


class FormerPositions:
    """The former positions of the members of one group.

    A *unit* is what the group assigns: a partition, or a task, which can read several partitions.
    """

    __slots__ = ("_left", "_units")

    def __init__(self) -> None:
        # By unit and former owner: the positions of those partitions that have had a commit since.
        self._left: dict[TopicIdPartition, dict[str, dict[TopicIdPartition, int | None]]] = {}
        self._units: dict[str, dict[TopicIdPartition, None]] = {}

    def lost(self, member_id: str, units: Iterable[TopicIdPartition]) -> None:
        """A member can no longer commit offsets of these units."""
        for unit in units:
            self._left.setdefault(unit, {})[member_id] = {}
            self._units.setdefault(member_id, {})[unit] = None

    def forget(self, member_id: str) -> None:
        """A member has left the group."""
        for unit in self._units.pop(member_id, ()):
            del self._left[unit][member_id]
            if not self._left[unit]:
                del self._left[unit]

    def committing(self, unit: TopicIdPartition, partition: TopicIdPartition, stored: int | None) -> None:
        """A commit replaces the offset `stored`, now or at the end of its transaction."""
        for positions in self._left.get(unit, {}).values():
            positions.setdefault(partition, stored)

    def knows(self, member_id: str, unit: TopicIdPartition) -> bool:
        """Whether this coordinator has seen a member lose a unit."""
        return unit in self._units.get(member_id, ())

    def last(
        self, member_id: str, unit: TopicIdPartition, partition: TopicIdPartition, stored: int | None
    ) -> int | None:
        """Return the position at which a member has left a partition. That is the committed offset `stored`, unless another one is known."""
        return self._left.get(unit, {}).get(member_id, {}).get(partition, stored)
