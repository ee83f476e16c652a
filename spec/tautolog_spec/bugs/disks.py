"""Bugs of replicas that take a record in the page cache for one on the disk."""

from __future__ import annotations

from tautolog_spec.bugs.bug import Bug
from tautolog_spec.fixes import Fix

BUGS: tuple[Bug, ...] = (
    Bug(
        fix=Fix.MOVE_WAITS_FOR_SYNC,
        title="A move deletes the only synced copy",
        description="The new leader confirmed records that it had only in its page cache, and the former replica deleted its "
        "folder. A power cut then took records that had been on a disk for long.",
        reported="Tautolog, release 0a1ab350",
        model="replication-disks",
        guarantee="durable_stays",
        bounds={"Replica": 2, "Offset": 1},
        steps=11,
        obligation="consecution confirm one_copy_is_needed",
    ),
    Bug(
        fix=Fix.NOTE_AFTER_SYNC,
        title="A power cut passes for a loss",
        description="A node notes the end of a log before the sync of these records has ended. A power cut keeps the note and "
        "takes the records. The start finds a loss, and an only replica waits for an operator although no disk has failed.",
        reported="Tautolog, the design of the manifest",
        model="replication-disks",
        guarantee="no_false_loss",
        bounds={"Replica": 1, "Offset": 1},
        steps=5,
        obligation="consecution note noted_is_synced",
    ),
)
