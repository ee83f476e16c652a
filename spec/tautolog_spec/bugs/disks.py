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
    Bug(
        fix=Fix.TRANSACTION_SYNC_ORDER,
        title="A power cut leaves half a transaction",
        description="The logs were synced one by one, and no write of a transaction waited for the sync of the one before it. A "
        "power cut kept the records and the commit marker of one partition, and took the records of another.",
        reported="Tautolog, release 5d0d0964",
        model="transactions-disks",
        guarantee="committed_is_whole",
        bounds={"Transaction": 1, "Partition": 1, "Replica": 1},
        steps=6,
        obligation="consecution acknowledge acknowledged_is_durable",
    ),
    Bug(
        fix=Fix.COMMITTED_OFFSET_LIMIT,
        title="A group skips new records after a power cut",
        description="A power cut took the end of a partition, and kept an offset that a group had committed there. New records "
        "got the lost offsets, and the group resumed after them.",
        reported="Tautolog, release 5d0d0964",
        model="groups-disks",
        guarantee="nothing_skipped",
        bounds={"Offset": 1, "Epoch": 2},
        steps=7,
        obligation="consecution resume nothing_skipped",
    ),
)
