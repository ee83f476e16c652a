"""Who may lead: a replica that has all committed records (KIP-966).

The controller does not know which records are committed, and in the usual election it asks nobody. It relies on two sets that it keeps:

* The *in-sync replicas* (ISR). The leader commits only what all of them have.
* The *eligible replicas* (ELR). They have left an ISR that was then smaller than `min.insync.replicas`, so nothing was committed since.

The next leader is a live in-sync replica. If there is none, the partition has no leader until the replicas have reported their logs
(`elections_by_logs`). Only where there is nothing to compare, the metadata alone decides then, as it does in Kafka (`_by_metadata`).

A commit needs no sync on a broker without `--fsync always`. So after a power cut a broker may lack committed records,
and it leaves both sets before it can be elected (`not_eligible_after_start`).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

from tautolog.core.configs.min_insync import by_replicas
from tautolog.core.errors import IllegalChange
from tautolog.core.metadata.image import PartitionImage
from tautolog.core.metadata.records import NO_LEADER
from tautolog.core.replication.commits import has_min_isr
from tautolog.core.runtime.protections import Protection


class Rules(NamedTuple):
    """The input of an election besides the partition: which brokers are alive, and the configs of the topic."""

    active: Callable[[int], bool]
    """Whether a broker may lead: it is registered, not fenced, and does not shut down."""
    min_isr: int
    unclean: bool = False
    """Whether a replica may lead although it lacks committed records (`unclean.leader.election.enable`)."""
    prefer_first: bool = False
    """Whether the first replica takes over from a live leader, to balance the load."""
    without: frozenset[Protection] = frozenset()
    asked: bool = False
    """Whether an operator asks for an unclean election now."""
    min_isr_is_auto: bool = False
    """Whether a partition with many replicas needs more than `min_isr` (`core/configs/min_insync.py`)."""

    def of(self, replicas: Sequence[int], adding: Sequence[int]) -> Rules:
        """Return the rules for one partition, whose `min_isr` is final."""
        if not self.min_isr_is_auto:
            return self
        return self._replace(min_isr=max(self.min_isr, by_replicas(replicas, adding)), min_isr_is_auto=False)


class Roles(NamedTuple):
    """The roles of the replicas after an election. Another `leader` than before begins a new leader epoch."""

    leader: int
    isr: list[int]
    elr: list[int]
    recovering: bool
    """Whether the leader was neither in sync nor eligible, so that it may lack committed records."""

    def check(self) -> None:
        """Raise `IllegalChange` unless the controller may store these roles."""
        if self.leader != NO_LEADER and self.leader not in self.isr:
            text = f"a partition gets the leader {self.leader}, but the in-sync replicas {self.isr}"
            raise IllegalChange(text, "the leader of a partition is in sync")
        if not set(self.isr).isdisjoint(self.elr):
            text = f"a partition gets the in-sync replicas {self.isr}, and the eligible ones {self.elr}"
            raise IllegalChange(text, "an eligible replica is not in sync")


def elect(
    partition: PartitionImage,
    rules: Rules,
    *,
    isr: Sequence[int] | None = None,
    replicas: Sequence[int] | None = None,
    adding: Sequence[int] = (),
    lost: Collection[int] = (),
    blindly: bool = False,
) -> Roles:
    """Return the roles when the in-sync replicas of a partition become `isr`, and its replicas become `replicas`.

    The controller calls this for each change. If a broker stops, restarts or falls silent, `isr` is the old set without it, and `lost`
    is the result of `not_eligible_after_start`. `adding` are those of `replicas` that a reassignment still adds.
    With `blindly`, the metadata decides even if the partition `needs_logs`.

    Model: `replication-elr`, `fence_leader`, `fence_isr_member` and `elect_leader`.
    """
    if replicas is None:
        replicas, adding = partition.replicas, partition.adding
    targets = list(replicas)
    rules = rules.of(replicas, adding)
    # Even the last member leaves the ISR. Kafka once kept it there. After a power cut it led again with whatever its disk had kept, and all
    # followers truncated their logs to that (the "last replica standing" of KIP-966).
    members = [node for node in (partition.isr if isr is None else isr) if node in targets]
    leader = _in_sync_leader(partition, members, targets, rules)
    if not members and Protection.KIP_966_LAST_REPLICA_STANDING in rules.without:
        members = partition.isr[:1]
        leader = next((node for node in members if node in targets and rules.active(node)), NO_LEADER)
    roles = Roles(leader, members, eligible(partition, members, targets, rules, lost), partition.recovering)
    if leader != NO_LEADER:
        return roles
    if not blindly and needs_logs(partition, rules, targets):
        return roles
    return _by_metadata(partition, roles, targets, rules, lost)


def _in_sync_leader(partition: PartitionImage, members: list[int], targets: list[int], rules: Rules) -> int:
    """Choose among the in-sync replicas. Each has all committed records, so any choice is safe, and the longest log does not matter."""
    candidates = [node for node in targets if node in members and rules.active(node)]
    if not candidates:
        # A leader that shuts down goes on while it is in sync, so that a follower can still catch up and take over.
        return partition.leader if partition.leader in members else NO_LEADER
    if rules.prefer_first and candidates[0] == targets[0]:
        return candidates[0]
    return partition.leader if partition.leader in candidates else candidates[0]  # a change interrupts the clients


def eligible(
    partition: PartitionImage, members: list[int], targets: list[int], rules: Rules, lost: Collection[int]
) -> list[int]:
    """Return the replicas that have all committed records without being in sync, when the ISR becomes `members` (KIP-966).

    Model: `replication-elr`, `fence_isr_member` and `alter_partition`.
    """
    assert not rules.min_isr_is_auto, "the caller has used `Rules.of`"
    if has_min_isr(members, targets, rules.min_isr):
        return []  # the leader may commit again, and does not wait for any other replica
    # The replicas that were in sync or eligible have all records that are committed so far, and
    # `commits.InSync.committed` commits no more from now on.
    complete = dict.fromkeys([*partition.isr, *partition.elr])
    return [node for node in complete if node not in members and node in targets and node not in lost]


def not_eligible_after_start(
    node_id: int, last_epoch: int | None, clean_epoch: int, without: frozenset[Protection]
) -> tuple[int, ...]:
    """Return `lost` for the elections when a broker registers: the broker itself if it may have lost records, or else nobody (KIP-966).

    Each broker that starts leaves the ISR. It stays eligible only if it has all writes of its last process: that process has synced them
    in a clean shutdown, or the machine has kept running, and its page cache with it. Only then the broker sends the broker epoch of that
    process, as `clean_epoch`. `last_epoch` is the one that the controller has last given to this broker.

    Model: `replication-elr`, `restart_unclean` and `restart_unclean_from_elr`.
    """
    is_clean = clean_epoch == last_epoch
    if Protection.KIP_966_UNCLEAN_SHUTDOWN in without:
        is_clean = True
    return () if is_clean else (node_id,)


def needs_logs(partition: PartitionImage, rules: Rules, replicas: Sequence[int] | None = None) -> bool:
    """Whether only `elections_by_logs` may choose a leader that is not in sync.

    Kafka elects an eligible replica without a look at its log. But a broker that was restored from a backup has shut down cleanly, too.
    So after a restart, a place in the ELR is only a presumption.

    Model: `replication-healing`, `restart` and `return_shorter`.
    """
    targets, doubts = replicas or partition.replicas, partition.doubts
    compares = len(targets) > 1
    if Protection.ELECT_BY_LOGS in rules.without:
        compares = compares and doubts.disputed
    # An only replica has nothing to be compared with, but after a loss it must show that it has its log again.
    return compares or any(map(doubts.has_lost, targets))


def _by_metadata(
    partition: PartitionImage, leaderless: Roles, targets: list[int], rules: Rules, lost: Collection[int]
) -> Roles:
    """Kafka's order if no in-sync replica is alive. Here it serves a sole replica, and an operator who will not wait.

    Model: `replication-elr`, `elect_leader_from_elr`. The model has only the first choice, because the others may lose records.
    """
    alive = [node for node in targets if rules.active(node)]
    for node in alive:
        if node in leaderless.elr:  # it has all committed records, and the other eligible replicas stay so
            return Roles(node, [node], eligible(partition, [node], targets, rules, lost), partition.recovering)
    # No replica is known to have them all, so waiting would not help. The last leader had them, unless a power cut has taken some.
    last_leaders = partition.last_known_elr
    if not leaderless.isr and not leaderless.elr and len(last_leaders) == 1 and last_leaders[0] in alive:
        return Roles(last_leaders[0], last_leaders, [], recovering=True)
    if rules.unclean and alive:  # the topic prefers a leader to its records, which is off by default (KIP-106)
        return Roles(alive[0], alive[:1], [], recovering=True)
    return leaderless


def with_leader(partition: PartitionImage, rules: Rules, leader: int, *, lost: Collection[int] = ()) -> Roles:
    """Return the roles in which `leader` is the only in-sync replica, or with NO_LEADER those in which none is.

    The others join again when they have compared their logs with that of the leader, and have caught up.

    Model: `replication-elr`, `elect_leader_from_elr` and `fence_leader`.
    """
    rules = rules.of(partition.replicas, partition.adding)
    if leader == NO_LEADER:
        # A replica that has reported a loss stays in `elr` for now, so that the next election can name that loss.
        return Roles(NO_LEADER, [], eligible(partition, [], partition.replicas, rules, lost), partition.recovering)
    with_loss = [one.node_id for one in partition.doubts.lost]
    is_complete = leader in partition.elr and leader not in with_loss
    elr = eligible(partition, [leader], partition.replicas, rules, [*lost, *with_loss])
    return Roles(leader, [leader], elr, partition.recovering or not is_complete)
