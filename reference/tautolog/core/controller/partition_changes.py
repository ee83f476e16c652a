"""Turns the result of an election (`core/replication/elections.py`) into a record of the metadata log, which has only what changes."""

from __future__ import annotations

from tautolog.core.metadata.image import PartitionImage
from tautolog.core.metadata.records import NO_LEADER, SAME_LEADER, PartitionChangeRecord
from tautolog.core.replication.elections import Roles
from tautolog.core.runtime.reloading import Part

RELOAD_AFTER_EXCEPTION = Part.QUORUM


def change_record(
    topic_id: bytes,
    index: int,
    partition: PartitionImage,
    roles: Roles,
    *,
    replicas: list[int] | None = None,
    adding: list[int] | None = None,
    removing: list[int] | None = None,
) -> PartitionChangeRecord | None:
    """Return the record for this change, or None if nothing changes.

    The removal of a replica starts a new leader epoch, even if the leader stays. The broker of this replica deletes its log. If it
    is added again, a late fetch from before the deletion must not bring it into the in-sync replicas.
    """
    roles.check()
    new_epoch = replicas is not None and not set(partition.replicas) <= set(replicas)
    if roles.leader != NO_LEADER:
        last_known = []
    elif roles.isr:
        last_known = partition.last_known_elr
    else:  # the last leader; after a reassignment, it can be another replica that had all committed records
        known = [partition.leader, *partition.isr, *partition.last_known_elr, *roles.elr]
        last_known = [node for node in known if node in (replicas or partition.replicas)][:1]
    record = PartitionChangeRecord(
        index,
        topic_id,
        roles.leader if new_epoch or roles.leader != partition.leader else SAME_LEADER,
        _changed(partition.isr, roles.isr),
        _changed(partition.replicas, replicas),
        _changed(partition.removing, removing),
        _changed(partition.adding, adding),
        -1 if roles.recovering == partition.recovering else int(roles.recovering),
        _changed(partition.elr, roles.elr),
        _changed(partition.last_known_elr, last_known),
    )
    return None if record == PartitionChangeRecord(index, topic_id) else record


def _changed(before: list[int], after: list[int] | None) -> list[int] | None:
    return None if after is None or after == before else after
