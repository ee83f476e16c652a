"""The guarantee that each class of anomaly breaks, in one sentence. Pages and commands print it."""

from __future__ import annotations

from tautolog_checkers.verdict import Anomaly, Verdict

GUARANTEES: dict[str, str] = {
    "nonlinearizable": "the operations can be put in one order that explains all results and respects real time",
    # the whole run
    "broker-failed": "a broker must not stop because of its own bug",
    "vanished": "acknowledged records must survive",
    "committed-unread": "a group must not commit an offset after a record that no member has polled",
    "unconverged": "when faults have ended and nothing new is sent, all work must finish",
    # Jepsen's classes
    "inconsistent-offsets": "an offset of a partition always holds the same record",
    "duplicate": "a record that was sent once is in its partition once",
    "lost-write": "a consumer that has read past a written record has also read that record",
    "unseen": "every acknowledged record is read in the end",
    "G1a": "a consumer must not read a record whose send failed",
    "precommitted-read": "the records of a transaction are not visible before it commits, not even to itself",
    "poll-skip": "a consumer continues at the record after the last one that it has read",
    "nonmonotonic-poll": "a consumer does not go back to records that it has read",
    "int-poll-skip": "the records of one poll follow each other without a gap",
    "int-nonmonotonic-poll": "the records of one poll are in the order of their offsets",
    "int-send-skip": "the records of one operation follow each other without a gap",
    "int-nonmonotonic-send": "the records of one operation are stored in the order in which they were sent",
    "nonmonotonic-send": "the records of one client are stored in the order in which it sent them",
    "G0": "two transactions write in the same order to all partitions",
    "G0-process": "writes follow the order in which each client made them",
    "G0-realtime": "a write that began after another one was acknowledged comes after it",
    "G1c": "two transactions must not read each other's writes",
    "G1c-process": "reads agree with the order of each client's operations",
    "G1c-realtime": "a consumer must not read a record before it was sent",
    # beyond Jepsen's
    "phantom-read": "every record that is read was sent",
    "corrupt-payload": "the record at an offset is the one that was sent there",
    "unexplained-hole": "no offset is skipped without a reason",
    "log-nonlinearizable": "a partition grows only at its end",
    "torn-transaction": "either all records of a transaction are visible or none",
    "fractured-read": "a consumer that sees a transaction in one partition sees it in the others",
    "G-single": "a consumer must not read the effects of a write that it has missed",
    "G2": "transactions must not miss each other's writes in a cycle",
    "read-beyond-lso": "with read_committed, a consumer reads only below the last stable offset",
    "high-watermark-regression": "the high watermark must not go back",
    "committed-offset-regression": "a group gets back the offset that it committed last",
    "two-owners": "in one generation of a group, a partition has one owner",
    "zombie-write": "a producer that was replaced must not write",
    "zombie-commit": "a member or a producer that was replaced must not commit",
    "sequence-gap": "the sequence numbers of an idempotent producer have no gap",
    "sequence-duplicate": "a sequence number of an idempotent producer is in the log once",
    "consumed-twice": "a group does not get a record again after it committed past it",
    "unprocessed": "every acknowledged record is processed or dead-lettered",
    "processed-and-dead-lettered": "a record is not both processed and dead-lettered",
    "effect-applied-twice": "an effect is applied once",
    "duplicates-beyond-window": "after a failure, only records that were in flight are processed again",
    "order-per-key": "records with the same key are processed in order",
    # share groups
    "redelivered": "a share group does not get a record again after it has accepted or rejected it",
    "beyond-delivery-limit": "no delivery count is above the limit of the share group",
    "unfinished": "a share group gets a record until it accepts or rejects it, or until the delivery limit",
}
"""Class -> the guarantee, without a full stop."""

DAMAGE = {
    "lost": ("inconsistent-offsets", "vanished", "lost-write", "unseen", "unprocessed", "committed-unread"),
    "duplicated": ("duplicate", "sequence-duplicate"),
    "out of order": ("order-per-key", "nonmonotonic-send"),
}
"""What can happen to a record, in the words of a user -> the classes that show it."""


def guarantee_of(anomaly: Anomaly) -> str:
    """The guarantee that the history names for an anomaly, or else that of its class."""
    return anomaly.guarantee or GUARANTEES[anomaly.name]


def broken_guarantee(verdict: Verdict) -> str | None:
    """The guarantee that a violated history breaks first, without a full stop; None if the history is not violated."""
    return None if verdict.cause is None else guarantee_of(verdict.cause)
