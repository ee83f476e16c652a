"""Translates the findings of each tool into the names of `tautolog test-broker`.

Each tool keeps its own names and sentences, because plans, known-failure files and users' tests store them. This table
says which of them mean the same guarantee, and `docs/reference/guarantees.md` is generated from it. A finding that can
break several guarantees stands under the one that most of its checks protect.

The keys are strings, so that a test of a broker need not import the other tools. A test compares them with the tools.
"""

from __future__ import annotations

from typing import Final

from tautolog.testing.stateful.model.violations import GUARANTEES

FURTHER_GUARANTEES: Final = {
    "early-acknowledgement": "a broker confirms a write or a commit only when it is safe",
    "silent-loss": "a cluster that has lost records says so",
    "two-leaders": "each partition and the cluster have one leader in an epoch, and a former leader cannot commit",
    "needless-election": "a controller that the majority can reach stays active",
    "lost-state": "topics, configs and the state of coordinators survive restarts and elections",
    "reused-id": "ids and epochs are unique",
    "wrong-permission": "the ACLs decide each request",
    "slowed-client": "one client does not slow the others down",
    "early-expiry": "sessions, transactions and offsets last for their whole timeout",
    "changed-result": "faults do not change the results of an application",
    "broken-invariant": "an invariant that you state about an application holds after each run",
    "reordered-processing": "an application keeps the order of each key",
    "excess-duplicates": "an at-least-once worker repeats only a bounded number of records",
    "wrong-delay": "a worker handles a delayed message after its delay",
    "torn-outbox": "an outbox sends the records of committed database transactions, and no others",
    "not-serializable": "transactions behave as if they ran one after the other",
    "nonlinearizable": "each operation takes effect at one instant between its call and its return",
}
"""The guarantees for which no name of `test-broker` fits. It prints no row for them, and `--known` refuses them."""

OF_CHECKERS: Final = {
    "vanished": "lost-record",
    "lost-write": "lost-record",
    "unseen": "lost-record",
    "unprocessed": "lost-record",
    "poll-skip": "skipped-record",
    "nonmonotonic-poll": "skipped-record",
    "int-poll-skip": "skipped-record",
    "int-nonmonotonic-poll": "skipped-record",
    "committed-unread": "skipped-record",
    "inconsistent-offsets": "moved-record",
    "duplicate": "moved-record",
    "sequence-duplicate": "moved-record",
    "corrupt-payload": "changed-record",
    "nonmonotonic-send": "reordered-record",
    "int-nonmonotonic-send": "reordered-record",
    "log-nonlinearizable": "reordered-record",
    "sequence-gap": "reordered-record",
    "G1a": "forbidden-record",
    "phantom-read": "forbidden-record",
    "precommitted-read": "forbidden-record",
    "G1c": "forbidden-record",
    "G1c-process": "forbidden-record",
    "G1c-realtime": "forbidden-record",
    "unexplained-hole": "wrong-offset",
    "read-beyond-lso": "wrong-offset",
    "high-watermark-regression": "wrong-offset",
    "torn-transaction": "torn-transaction",
    "zombie-write": "zombie-write",
    "committed-offset-regression": "lost-commit",
    "two-owners": "two-owners",
    "zombie-commit": "zombie-commit",
    "consumed-twice": "not-exactly-once",
    "effect-applied-twice": "not-exactly-once",
    "processed-and-dead-lettered": "not-exactly-once",
    "duplicates-beyond-window": "excess-duplicates",
    "order-per-key": "reordered-processing",
    "unfinished": "undelivered-record",
    "redelivered": "redelivered-record",
    "beyond-delivery-limit": "redelivered-record",
    "unconverged": "unconverged",
    "broker-failed": "broker-failed",
    "int-send-skip": "not-serializable",
    "G0": "not-serializable",
    "G0-process": "not-serializable",
    "G0-realtime": "not-serializable",
    "fractured-read": "not-serializable",
    "G-single": "not-serializable",
    "G2": "not-serializable",
    "nonlinearizable": "nonlinearizable",
}
"""By the class of the anomaly, as in `tautolog_checkers.guarantees`."""

OF_SIMULATOR: Final = {
    "RECORDS_SURVIVE": "lost-record",
    "COMPACTION": "lost-record",
    "RETENTION": "lost-record",
    "REMOTE_RECORDS": "lost-record",
    "LAST_COPY": "lost-record",
    "DURABLE": "early-acknowledgement",
    "CONFIRMED_IS_COMMITTED": "early-acknowledgement",
    "NO_SILENT_LOSS": "silent-loss",
    "READS": "skipped-record",
    "REPLICAS_AGREE": "moved-record",
    "IDEMPOTENCE": "moved-record",
    "OFFSETS_GROW": "wrong-offset",
    "ATOMIC_TRANSACTIONS": "torn-transaction",
    "FENCED_PRODUCER": "zombie-write",
    "COMMITTED_OFFSETS": "lost-commit",
    "NO_SKIPPED_RECORDS": "commit-beyond-end",
    "ONE_OWNER": "two-owners",
    "FENCED_MEMBER": "zombie-commit",
    "SHARED_RECORDS": "redelivered-record",
    "ONE_LEADER": "two-leaders",
    "ONE_CONTROLLER": "two-leaders",
    "FENCED_BROKER": "two-leaders",
    "LEGAL_ELECTIONS": "needless-election",
    "METADATA_SURVIVES": "lost-state",
    "ADMIN_CHANGES": "lost-state",
    "RESTORED": "lost-state",
    "UNIQUE_IDS": "reused-id",
    "PLACEMENT": "unfinished-move",
    "PERMISSIONS": "wrong-permission",
    "LIMITS": "slowed-client",
    "QUICK_CLIENTS": "slowed-client",
    "NO_EARLY_EXPIRY": "early-expiry",
    "PROGRESS": "unconverged",
    "NO_OPERATOR": "unconverged",
    "ANSWERED": "wrong-response",
    "DESCRIPTIONS": "wrong-response",
    "NO_FATAL_ERRORS": "wrong-response",
    "RUNS": "wrong-response",
    "ROUTES": "not-exactly-once",
    "DELAYS": "wrong-delay",
    "OUTBOX": "torn-outbox",
}
"""By the member of `tautolog.sim.guarantees.Guarantee`."""

OF_APPLICATION_TEST: Final = {
    "Lost": "lost-record",
    "Unexpected": "forbidden-record",
    "Duplicated": "not-exactly-once",
    "Reordered": "reordered-processing",
    "Different": "changed-result",
    "InvariantBroken": "broken-invariant",
    "Circling": "unconverged",
    "Blocked": "unconverged",
    "NotRecovered": "unconverged",
}
"""By the subclass of `NotProcessed` in `tautolog.testing.application.check`. `Unfinished` breaks no guarantee."""

_COUNTED_IN_THEIR_ROW: Final = frozenset(
    {
        *("vanished", "lost-write", "unseen", "unprocessed"),
        *("poll-skip", "nonmonotonic-poll", "int-poll-skip", "int-nonmonotonic-poll"),
        *("inconsistent-offsets", "duplicate"),
        *("nonmonotonic-send", "int-nonmonotonic-send", "log-nonlinearizable"),
        *("G1a", "phantom-read", "precommitted-read"),
        "committed-offset-regression",
    }
)
"""No anomaly may join these, because users' known-failure files have the others as `history-anomaly`."""


def guarantee_name(finding: str) -> str:
    """The key of `GUARANTEES` under which `test-broker` reports a violation of the model or an anomaly."""
    if finding in GUARANTEES:
        return finding
    return OF_CHECKERS[finding] if finding in _COUNTED_IN_THEIR_ROW else "history-anomaly"
