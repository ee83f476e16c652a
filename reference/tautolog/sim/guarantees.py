"""The guarantees that the invariants of a simulation protect, in the words of a user.

An invariant says what is wrong inside a broker. Its guarantee says why a user cares. The history has both, in the event `failed`.
"""

from __future__ import annotations

from enum import StrEnum

from tautolog.core.errors import FailedInvariant, InvariantBroken


class Guarantee(StrEnum):
    """One sentence without a full stop. It is printed after "broken guarantee:"."""

    # partitions
    REPLICAS_AGREE = "the replicas of a partition must not differ in their committed records"
    RECORDS_SURVIVE = "committed records must survive a change of the leader"
    ONE_LEADER = "a partition has one leader in each epoch"
    FENCED_BROKER = "a broker that was fenced or has restarted must not act in its old role"
    DURABLE = "what a broker confirms must survive a power cut"
    CONFIRMED_IS_COMMITTED = "a broker confirms only what is committed"
    OFFSETS_GROW = "the offsets of a partition must not go back"
    READS = "a consumer gets exactly the committed records of the log"
    COMPACTION = "compaction keeps the newest committed value of each key"
    RETENTION = "records are deleted only when the configs or a request allow it"
    REMOTE_RECORDS = "the object store has exactly the committed records that have left the disks"
    LAST_COPY = "no automatic step destroys the last copy of a committed record before its retention ends"
    NO_SILENT_LOSS = "a committed record is readable, or the health of the cluster says why not"
    NO_OPERATOR = "a cluster heals by itself after any crash or power cut"
    # metadata
    METADATA_SURVIVES = "committed metadata must survive, and is the same on all controllers"
    ONE_CONTROLLER = "the cluster has one active controller in each epoch"
    LEGAL_ELECTIONS = "the active controller changes only by a proper election, after the majority has lost it"
    UNIQUE_IDS = "no id and no epoch is given out twice"
    # producers
    IDEMPOTENCE = "the batches of an idempotent producer are stored once, and in order"
    FENCED_PRODUCER = "a producer that was replaced must not write"
    ATOMIC_TRANSACTIONS = "either all records of a transaction are visible or none"
    RUNS = "pipelined requests have the effects and the answers that they would have one by one"
    # groups
    ONE_OWNER = "in a group, a partition has one owner"
    FENCED_MEMBER = "a member that was replaced must not commit"
    COMMITTED_OFFSETS = "a group gets back the offset that it committed last"
    NO_SKIPPED_RECORDS = "a group that resumes from its committed offset skips no record"
    SHARED_RECORDS = (
        "a share group gives a record to one member at a time, until it is acknowledged or at its delivery limit"
    )
    # administration
    ADMIN_CHANGES = "an acknowledged change takes effect and stays, and a refused one changes nothing"
    DESCRIPTIONS = "a description agrees with the state of the cluster"
    PERMISSIONS = "a client can do what its login and its ACLs allow, and nothing else"
    PLACEMENT = "replicas are placed and moved by the documented rules"
    # workers
    DELAYS = "a delayed message is neither early nor lost, and holds back no other one"
    ROUTES = "a route copies each record once, to exactly its targets"
    OUTBOX = "a record is sent if and only if its transaction commits, in the order of its key"
    # all parts
    LIMITS = "a limit holds back only those who exceed it, and only as much as it says"
    QUICK_CLIENTS = "a slow client slows only itself, and keeps its connection while it makes progress"
    RESTORED = "a restart or a change of the leader must not change the stored state"
    NO_EARLY_EXPIRY = "nothing expires before its timeout"
    PROGRESS = "work that is due must be done"
    NO_FATAL_ERRORS = "a client that follows the protocol gets no fatal error without a reason"
    ANSWERED = "each request gets an answer"


OF_MODELS = {
    "quorum": Guarantee.LEGAL_ELECTIONS,
    "replication-elr": Guarantee.RECORDS_SURVIVE,
    "transactions": Guarantee.ATOMIC_TRANSACTIONS,
    "groups-848": Guarantee.ONE_OWNER,
    "groups": Guarantee.FENCED_MEMBER,
    "idempotence": Guarantee.IDEMPOTENCE,
}
"""For each model, the guarantee that is in danger if a run takes a step that the model does not allow."""


class CheckFailed(InvariantBroken):
    """A check of the simulator has found a bug. `node_id` is the broker that shows it. A broker never contains this exception.

    `text` says what is wrong, and `guarantee` what a user loses by it.
    """

    def __init__(self, node_id: int, text: str, guarantee: str) -> None:
        super().__init__(text, guarantee)
        self.node_id = node_id
        self.guarantee = guarantee


def guarantee_of(error: BaseException | None) -> str | None:
    """The guarantee or the invariant of the core that is broken if a broker stops with this error. None for an ordinary exception."""
    return error.invariant if isinstance(error, FailedInvariant) and error.invariant else None
