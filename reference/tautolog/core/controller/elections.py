"""Elects the leader of a partition, and finds its in-sync and eligible replicas. These are pure functions.

The rules are from KIP-966 and from the model `replication-elr`. If the in-sync replicas are at least
`min.insync.replicas`, they have all committed records. If there are fewer, nothing new is committed, so the
replicas that left in the meantime still have all committed records. They are the eligible leader replicas (`elr`).

The next leader is a live in-sync replica. If there is none, the partition has no leader until `by_logs` has compared the logs.

The metadata alone decides for a partition with one replica, and while a broker has a release that reports no logs. Then a live eligible
replica leads, or else the last leader when it comes back. If the topic permits an unclean election, any other live replica can lead, and
committed records may be lost.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

from tautolog.core.errors import IllegalChange
from tautolog.core.metadata.image import PartitionImage
from tautolog.core.metadata.records import NO_LEADER, SAME_LEADER, PartitionChangeRecord
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.reloading import Part

CHANGES = Part.QUORUM


class Rules(NamedTuple):
    """The input of an election: which brokers are alive, and the configs of the topic."""

    active: Callable[[int], bool]
    min_isr: int
    unclean: bool = False
    prefer_first: bool = False
    without: frozenset[Protection] = frozenset()
    by_logs: bool = False
    """Whether all brokers report their logs."""
    asked: bool = False
    """Whether an operator asks for an unclean election now."""


class Outcome(NamedTuple):
    """The state of the partition after an election."""

    leader: int
    isr: list[int]
    elr: list[int]
    recovering: bool


def elect(
    partition: PartitionImage,
    rules: Rules,
    *,
    isr: Sequence[int] | None = None,
    replicas: Sequence[int] | None = None,
    lost: Collection[int] = (),
    last_leader: int | None = None,
) -> Outcome:
    """Return the new state of a partition when its in-sync replicas become `isr` and its replicas become `replicas`.

    `lost` names replicas that may have lost records in an unclean shutdown. They are no longer eligible. In the
    model, the two kinds of clean elections are `elect_leader` and `elect_leader_from_elr`.
    """
    targets = list(partition.replicas if replicas is None else replicas)
    # Even the last member leaves the ISR. Otherwise it would lead again after a crash, with whatever its disk has kept.
    members = [node for node in (partition.isr if isr is None else isr) if node in targets]
    stays_in_sync = partition.leader in members
    if not members and Protection.KIP_966_LAST_REPLICA_STANDING in rules.without:
        members = partition.isr[:1]
    elr = _eligible(partition, members, targets, rules, lost)
    leader = _from(members, partition, targets, rules)
    if leader == NO_LEADER and stays_in_sync:  # its broker stops, but the others can still catch up with it
        leader = partition.leader
    if leader != NO_LEADER:
        return Outcome(leader, members, elr, partition.recovering)
    if needs_logs(partition, rules, targets):
        return Outcome(NO_LEADER, members, elr, partition.recovering)
    leader = next((node for node in targets if node in elr and rules.active(node)), NO_LEADER)
    if leader != NO_LEADER:
        return Outcome(leader, [leader], _eligible(partition, [leader], targets, rules, lost), partition.recovering)
    # No live replica is known to have all committed records. The last leader had them all, unless its crash has taken some.
    last = partition.last_known_elr if last_leader is None else [last_leader]
    if not members and not elr and len(last) == 1 and last[0] in targets and rules.active(last[0]):
        return Outcome(last[0], last, [], recovering=True)
    if rules.unclean:
        leader = next((node for node in targets if rules.active(node)), NO_LEADER)
        if leader != NO_LEADER:
            return Outcome(leader, [leader], [], recovering=True)
    return Outcome(NO_LEADER, members, elr, partition.recovering)


def needs_logs(partition: PartitionImage, rules: Rules, replicas: Sequence[int] | None = None) -> bool:
    """Whether only `by_logs` may elect a replica that is not in sync."""
    targets, doubts = replicas or partition.replicas, partition.doubts
    compares = len(targets) > 1
    if Protection.ELECT_BY_LOGS in rules.without:
        compares = compares and doubts.disputed
    return rules.by_logs and (compares or any(map(doubts.has_lost, targets)))


def with_leader(partition: PartitionImage, rules: Rules, leader: int, *, lost: Collection[int] = ()) -> Outcome:
    """Return the state in which `leader` is the only in-sync replica, or in which none is.

    A replica that has reported a loss is no longer eligible beside a leader. Until then it stays in `elr`, so that an election can name that loss.
    """
    members = [] if leader == NO_LEADER else [leader]
    cut = [one.node_id for one in partition.doubts.lost]
    elr = _eligible(partition, members, partition.replicas, rules, [*lost, *cut] if members else lost)
    return Outcome(leader, members, elr, partition.recovering or not {*members} <= {*partition.elr} - {*cut})


def heir(partition: PartitionImage, emptied: int, active: Callable[[int], bool]) -> int | None:
    """Return the replica that counts as the last leader in place of one that has a new disk, or None if nothing changes.

    An empty leader would make the others delete all their records. They may lack the newest ones, but each of them is a better choice.
    This is needed only during an upgrade, while the logs cannot be compared.
    """
    last = [
        node for node in (partition.leader, *partition.isr, *partition.last_known_elr) if node in partition.replicas
    ]
    if last[:1] != [emptied] or set(partition.isr) - {emptied}:
        return None
    others = (node for node in partition.replicas if node != emptied and node not in partition.adding)
    return min(others, key=lambda node: (node not in partition.elr, not active(node)), default=None)


def _from(members: list[int], partition: PartitionImage, targets: list[int], rules: Rules) -> int:
    """Choose a leader from the in-sync replicas: the current leader if possible, or else the first one in the list."""
    candidates = [node for node in targets if node in members and rules.active(node)]
    if not candidates:
        return NO_LEADER
    if rules.prefer_first and candidates[0] == targets[0]:
        return candidates[0]
    return partition.leader if partition.leader in candidates else candidates[0]


def _eligible(
    partition: PartitionImage, members: list[int], targets: list[int], rules: Rules, lost: Collection[int]
) -> list[int]:
    """Return the eligible replicas (`eligible` in the model). There are none if enough replicas are in sync."""
    if len(members) >= min(rules.min_isr, len(targets)):
        return []
    known = dict.fromkeys([*partition.isr, *partition.elr])
    return [node for node in known if node not in members and node in targets and node not in lost]


def change_record(
    topic_id: bytes,
    index: int,
    partition: PartitionImage,
    outcome: Outcome,
    *,
    replicas: list[int] | None = None,
    adding: list[int] | None = None,
    removing: list[int] | None = None,
    last_leader: int | None = None,
) -> PartitionChangeRecord | None:
    """Return the record for this change, or None if nothing changes.

    The removal of a replica starts a new leader epoch, even if the leader stays. The broker of this replica deletes its log. If it
    is added again, a late fetch from before the deletion must not bring it into the in-sync replicas.
    """
    if outcome.leader != NO_LEADER and outcome.leader not in outcome.isr:
        text = f"partition {index} gets the leader {outcome.leader}, but the in-sync replicas {outcome.isr}"
        raise IllegalChange(text, "the leader of a partition is in sync")
    new_epoch = replicas is not None and not set(partition.replicas) <= set(replicas)
    if outcome.leader != NO_LEADER:
        last_known = []
    elif last_leader is not None:
        last_known = [last_leader]
    elif outcome.isr:
        last_known = partition.last_known_elr
    else:  # the last leader; after a reassignment, it can be another replica that had all committed records
        known = [partition.leader, *partition.isr, *partition.last_known_elr, *outcome.elr]
        last_known = [node for node in known if node in (replicas or partition.replicas)][:1]
    record = PartitionChangeRecord(
        index,
        topic_id,
        outcome.leader if new_epoch or outcome.leader != partition.leader else SAME_LEADER,
        _changed(partition.isr, outcome.isr),
        _changed(partition.replicas, replicas),
        _changed(partition.removing, removing),
        _changed(partition.adding, adding),
        -1 if outcome.recovering == partition.recovering else int(outcome.recovering),
        _changed(partition.elr, outcome.elr),
        _changed(partition.last_known_elr, last_known),
    )
    return None if record == PartitionChangeRecord(index, topic_id) else record


def _changed(before: list[int], after: list[int] | None) -> list[int] | None:
    return None if after is None or after == before else after
