"""The guarantees that the model checks, and what it reports when one is broken."""

from __future__ import annotations

from typing import Final, Literal, NamedTuple, TypeAlias

from tautolog.protocol.topic_partition import TopicPartition

GUARANTEES: Final = {
    "lost-record": "acknowledged records must survive",
    "skipped-record": "a consumer gets the records of a partition in order, and skips none",
    "moved-record": "an offset always has the same record, and a record always has the same offset",
    "changed-record": "a consumer gets the key, the value, the headers and the timestamp that were sent",
    "reordered-record": "a partition grows only at its end, in the order of each producer",
    "forbidden-record": "consumers get only records that were sent, and not refused, aborted or deleted",
    "wrong-offset": "the first offset, the last stable offset and the end of a partition agree with its records",
    "torn-transaction": "a transaction has one outcome, and a producer that was replaced cannot commit",
    "zombie-write": "a producer that was replaced must not write",
    "lost-commit": "a group gets back the offset that it committed last",
    "unstable-offset": "a group gets no offset while an open transaction has a newer one",
    "commit-beyond-end": "a group that resumes from its committed offset skips no later record",
    "two-owners": "in one generation of a group, a partition has one owner",
    "early-handover": "a member gets a partition only after its owner has revoked it, or has left the group",
    "zombie-commit": "a member must not commit a partition that another member has taken over",
    "not-exactly-once": "a loop that commits its offsets with its outputs writes one output for each input",
}

RequestKind: TypeAlias = Literal["commit", "abort", "offsets"]
"""The requests that can change a transaction to which they do not belong: EndTxn with either outcome, and TxnOffsetCommit."""
Suspicion: TypeAlias = tuple[int, RequestKind]
"""The number of a transaction, and a request that would explain a violation if it had arrived during that transaction."""


class Violation(NamedTuple):
    """A broken guarantee. `name` is a key of `GUARANTEES`, and `number` that of the record which shows it."""

    name: str
    text: str
    place: TopicPartition | None = None
    number: int | None = None
    suspicions: tuple[Suspicion, ...] = ()
