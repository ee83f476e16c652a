"""Tautolog's own bugs with logs that have lost records to deletion or compaction."""

from __future__ import annotations

from tautolog_spec.bugs.bug import Bug
from tautolog_spec.fixes import Fix

TWO = {"Replica": 2, "Offset": 2, "Epoch": 2}
ONE_OFFSET = TWO | {"Offset": 1}
ONE_EPOCH = TWO | {"Epoch": 1}
MODEL = "replication-cleanup"

BUGS: tuple[Bug, ...] = (
    Bug(
        fix=Fix.CLEANER_KEEPS_EPOCH_START,
        title="The cleaner removes the first batch of an epoch",
        description="A replica that copied the compacted log did not learn where the epoch began. As the leader, it "
        "took the gap for a part of an older epoch, and let a deposed leader keep uncommitted records there.",
        reported="Tautolog, release 0.7",
        model=MODEL,
        guarantee="leader_knows_epochs",
        bounds=ONE_EPOCH,
        steps=8,
    ),
    Bug(
        fix=Fix.START_EPOCH_IN_RESPONSE,
        title="A new replica does not learn the epoch of a gap at the start",
        description="DeleteRecords had moved the start of a compacted log into a gap, so no batch showed the epoch of "
        "that gap. A replica that copied the log and became the leader let a deposed leader keep uncommitted records "
        "there.",
        reported="Tautolog, release 0.7",
        model=MODEL,
        guarantee="leader_knows_epochs",
        bounds=ONE_EPOCH | {"Offset": 3},
        steps=11,
    ),
    Bug(
        fix=Fix.START_EPOCH_IN_REPORT,
        title="A deposed leader wins against an emptied log",
        description="An emptied log reported no epoch, so each log that reached its end seemed to continue it. The "
        "controller elected a deposed leader, whose records at these offsets were never committed.",
        reported="Tautolog, release 0.7",
        model=MODEL,
        guarantee="leader_knows_epochs",
        bounds=TWO,
        steps=8,
    ),
    Bug(
        fix=Fix.EMPTIED_LOG_IS_CONTINUED,
        title="An emptied log wins against acknowledged records",
        description="A log counted as the continuation of an emptied one only if its high watermark covered the "
        "deleted offsets. A crash can lose that watermark, so the emptied log won, and the later records left the "
        "topic.",
        reported="Tautolog, release 0.8",
        model=MODEL,
        guarantee="no_record_is_lost",
        bounds=ONE_EPOCH,
        steps=9,
    ),
    Bug(
        fix=Fix.START_EPOCH_IN_FETCH,
        title="A returning replica deletes the records written after an unclean election",
        description="The former leader truncated only to its own start offset, and then had no epoch to compare. It "
        "joined the ISR without the new records below that offset. As the next leader, it made all replicas delete "
        "them.",
        reported="Tautolog, release 0.8",
        model=MODEL,
        guarantee="no_record_is_lost",
        bounds=ONE_OFFSET,
        steps=8,
    ),
    Bug(
        fix=Fix.START_EPOCHS_COMPARED,
        title="A leader accepts any empty log at its own start",
        description="After an unclean election, two replicas had deleted different records at the same offsets. The "
        "leader did not compare them, so the follower kept the state of a history that the partition had given up.",
        reported="Tautolog, release 0.8",
        model=MODEL,
        guarantee="leader_knows_epochs",
        bounds=ONE_OFFSET,
        steps=10,
    ),
    Bug(
        fix=Fix.ELECTION_CHECKS_DELETED,
        title="A log that was given up wins because it has deleted the offsets in question",
        description="In an election, deleted records counted as equal to any others. So a former leader with a high "
        "start offset seemed to have the records written after an unclean election, and won because its log was "
        "longer.",
        reported="Tautolog, release 0.8",
        model=MODEL,
        guarantee="no_record_is_lost",
        bounds=TWO,
        steps=9,
    ),
    Bug(
        fix=Fix.ISR_AFTER_LOG_START,
        title="A follower joins the ISR with deleted records",
        description="A follower had missed DeleteRecords, and its next fetch brought it into the ISR. If it was "
        "elected before the response told it the new start offset, consumers could read the deleted records again.",
        reported="Tautolog, release 0.8",
        model=MODEL,
        guarantee="deletion_stays",
        bounds=ONE_EPOCH | {"Offset": 1},
        steps=8,
    ),
    Bug(
        fix=Fix.ELECTION_KEEPS_START,
        title="A longer log wins an election and undoes a deletion",
        description="A replica had missed DeleteRecords, but had one more record than the in-sync replica. It won the "
        "comparison of the logs, and led with its old start offset.",
        reported="Tautolog, release 0.8",
        model=MODEL,
        guarantee="deletion_stays",
        bounds=ONE_EPOCH,
        steps=9,
    ),
)
