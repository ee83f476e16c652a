"""One share group (KIP-932). Its members read the same partitions together, and each record goes to one of them.

    state      meaning
    Empty      no members; the state of share-partitions may exist
    Stable     there are members

`epoch_group` explains the epochs. A member gets its target assignment at once, because a partition can have several members. Only
partitions whose state is initialized are assigned. `heartbeats` initializes the state of the others.
"""

from __future__ import annotations

from collections.abc import Set as AbstractSet
from functools import partial
from typing import ClassVar

from tautolog.core.groups.epoch_group import EpochGroup
from tautolog.core.groups.epoch_member import NOTHING, Assignment
from tautolog.core.groups.epoch_records import EpochKey, RecordKind
from tautolog.core.groups.share import records as share_records
from tautolog.core.groups.share.partitions import SharePartitions
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.messages._base import Buffer

RELOAD_AFTER_EXCEPTION = Part.GROUPS


class ShareGroup(EpochGroup):
    """One group. `without` are the protections that a simulation has switched off."""

    __slots__ = ("partitions",)

    type: ClassVar = "share"
    records: ClassVar = share_records

    def __init__(self, group_id: str, without: frozenset[Protection] = frozenset()) -> None:
        super().__init__(group_id, without)
        self.partitions = SharePartitions()

    def state_name(self) -> str:
        """Return the state; see the table above."""
        return "Stable" if self.members else "Empty"

    def offsets_can_expire(self) -> bool:
        """See `Group.offsets_can_expire`. A share group has no committed offsets."""
        return False

    def set_partitions(self, partitions: SharePartitions) -> None:
        """Change which share-partitions have a state."""
        self._changing(partial(self.set_partitions, self.partitions))
        self.partitions = partitions
        self.unwritten.append(share_records.partitions_record(self.group_id, partitions))

    def learn(self, key: EpochKey, raw: Buffer) -> None:
        if key.kind is RecordKind.SHARE_PARTITIONS:
            self.set_partitions(share_records.read_partitions(raw))
        else:
            super().learn(key, raw)

    def reconcile(self, member_id: str, topics: AbstractSet[bytes]) -> None:
        """Give a member its target assignment, without the topics that it does not read any more."""
        current = self.assignments.get(member_id, NOTHING)
        assigned = {partition: 0 for partition in sorted(self.targets.get(member_id, ())) if partition[0] in topics}
        previous = current.previous_epoch if current.epoch == self.assignment_epoch else current.epoch
        new = Assignment(self.assignment_epoch, previous, assigned=assigned)
        if new != current:
            self.set_assignment(member_id, new)
