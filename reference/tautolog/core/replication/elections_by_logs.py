"""Who leads if no in-sync replica is left: the one with the most complete log (after the unclean recovery of KIP-966).

This happens when the last member of the ISR fails, or when all brokers restart. The metadata says which replicas should have all committed
records. But one that has restarted may have lost the end of its log in a power cut, or may run with an older copy of its directory, and
cannot know that. Usually they have not all lost the same. So each replica reports its log, and the controller asks in this order:

1. `candidates`: which of these logs say anything about the partition?
2. `proven`: has an eligible replica run ever since it was in sync? Then it has lost nothing, and leads at once.
3. `wait`: could a replica that has not reported have more? Then the election waits for it.
4. `choose`: which log is the most complete one?
5. `remembered`: what must a replica know that returns later, with records that the winner lacked?

An election that reaches the fourth step is not provably clean. It keeps each committed record if one replica that should be complete has
reported, and has in fact lost nothing (`leader_is_complete` in the model `replication-healing`). If not, no follower destroys a record
that may have been committed (`truncation.may_be_committed`).
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from enum import Enum, auto
from typing import Final, NamedTuple, TypeAlias

from tautolog.core.log.epochs import NO_EPOCH
from tautolog.core.metadata.doubts import DoubtfulElection, Doubts
from tautolog.core.metadata.image import PartitionImage
from tautolog.core.metadata.records import NO_LEADER
from tautolog.core.replication import elections
from tautolog.core.replication.elections import Roles, Rules
from tautolog.core.replication.truncation import Point
from tautolog.core.runtime.protections import Protection
from tautolog.protocol.messages.report_logs import ReportedLog

Logs: TypeAlias = Mapping[int, ReportedLog]
"""The logs of live replicas by their node ids, in the order of the replicas."""

SKIPPED_EPOCHS: Final = 100


class Wait(Enum):
    """How long an election waits for the replicas that have not reported."""

    NOT_AT_ALL = auto()
    SHORT = auto()
    """`broker.session.timeout.ms`: for a broker that is only a little late."""
    LONG = auto()
    """`unclean.recovery.timeout.ms`: for a machine that starts again."""
    FOR_EVER = auto()
    """The election waits until these replicas report, or until an operator gives up their records."""


class Choice(NamedTuple):
    """The result of an election that is not provably clean."""

    roles: Roles
    whole: Sequence[int]
    """The replicas that should have all committed records, and whose logs did not contradict that."""
    unclean: bool
    """Whether an operator has allowed the election to give up committed records."""


# what the metadata expects


def once_complete(partition: PartitionImage) -> list[int]:
    """The replicas that had all committed records when they were last seen. Without a leader, in-sync ones are those that shut down."""
    return [*partition.isr, *partition.elr, *partition.doubts.crashed, *partition.last_known_elr]


def _trusted(partition: PartitionImage) -> list[int]:
    """The replicas of `once_complete` that should still have all committed records.

    They have reported no loss, although a power cut may have taken records without a trace.
    """
    return [node for node in once_complete(partition) if not partition.doubts.has_lost(node)]


def _eligible(partition: PartitionImage) -> list[int]:
    """The trusted replicas that have had no power cut either.

    Being in `elr` is not enough: a broker registers before it opens its logs, so it may find a loss and stay in `elr`.
    """
    return [node for node in partition.elr if not partition.doubts.has_lost(node)]


# the five steps


def candidates(partition: PartitionImage, rules: Rules, reported: Logs) -> Logs:
    """Return the logs whose replicas may lead.

    Model: `replication-healing`, `return_with_new_disk`.
    """

    def may_lead(node_id: int, log: ReportedLog) -> bool:
        if Protection.ONLY_REPLICA_WAITS in rules.without:
            return True
        if log.end_offset > 0 and len(partition.replicas) > 1:
            return True  # the comparison shows what it is worth
        # An empty log on a new disk, or of a replica that a move adds, does not mean that the partition is empty. It would give out
        # offset 0 again. And the log of an only replica with a loss cannot be compared with anything.
        is_new = node_id in partition.adding and node_id not in _trusted(partition)
        return not (is_new or partition.doubts.has_lost(node_id))

    return {node: log for node, log in reported.items() if may_lead(node, log)}


def proven(partition: PartitionImage, logs: Logs) -> int | None:
    """Return a replica that surely has all committed records: it is eligible, and its process has kept the log open since it was in sync.

    Model: `replication-elr`, `elect_leader_from_elr`.
    """
    # After a dispute, a follower has shown that the last leader lacked records. So to have been in sync with it proves nothing.
    if partition.doubts.disputed:
        return None
    return next((node for node, log in logs.items() if log.was_in_sync and node in partition.elr), None)


def wait(partition: PartitionImage, rules: Rules, logs: Logs, reported: Collection[int]) -> Wait:
    """Return how long the election waits. A wait costs availability, so the more it can save, the longer it is.

    The end of a wait can lose committed records, if the only replica that has kept them is still away. No model has these times: in
    `replication-healing`, an election may come at any moment.
    """
    if not logs or _waits_for_only_replica(partition, rules, logs):
        return Wait.FOR_EVER
    away = [node for node in partition.replicas if node not in reported]
    if not away:
        return Wait.NOT_AT_ALL
    if all(map(partition.doubts.has_lost, logs)):
        return Wait.FOR_EVER  # even a replica that was behind may have the lost records
    has_eligible, trusted = any(node in logs for node in _eligible(partition)), _trusted(partition)
    if rules.unclean or (has_eligible and partition.doubts.disputed):
        # The topic prefers a leader, or the follower with the disputed records is alive. So only a live broker is worth a wait.
        return Wait.SHORT if any(map(rules.active, away)) else Wait.NOT_AT_ALL
    if not trusted:
        # Each complete replica has lost records. Of those that were behind, one that is away may have the most committed ones.
        return Wait.LONG
    if has_eligible or not any(node in trusted for node in away):
        # By the metadata, none that is away is better. But it cannot show that a disk here is an older copy.
        return Wait.SHORT
    if any(node in logs for node in trusted):
        # One that is here was complete, but a power cut may have taken records that one that is away still has.
        return Wait.LONG
    return Wait.FOR_EVER  # all that are here were behind, so this would be an unclean election (KIP-106)


def _waits_for_only_replica(partition: PartitionImage, rules: Rules, logs: Logs) -> bool:
    """Whether the only replica has lost its log. A move does not end this wait, because the replicas that it adds have at most a part."""
    old = [node for node in partition.replicas if node not in partition.adding or node in once_complete(partition)]
    has_lost = len(old) == 1 and partition.doubts.has_lost(old[0])
    if Protection.ONLY_REPLICA_WAITS in rules.without:
        has_lost = False
    return has_lost and not (rules.unclean and any(node in logs for node in partition.adding))


def choose(partition: PartitionImage, rules: Rules, logs: Logs) -> Choice:
    """Elect the replica with the most complete log.

    Model: `replication-healing`, `elect_by_logs`.
    """
    assert partition.leader == NO_LEADER, "without a leader, no log changes after its report"
    commit = _newest_commit(logs.values(), partition.doubts)
    short = [node for node, log in logs.items() if not _has(log, commit)]
    eligible = [node for node in logs if node in _eligible(partition)]
    leader = _most_complete(logs, eligible or _trusted(partition), short, partition.doubts)
    assert leader not in short or len(short) == len(logs), "the winner has the newest known commit, if any log has it"
    roles = elections.with_leader(partition, rules, leader, lost=short)
    if not eligible:
        # The winner may lack committed records, and commit other records in their place. Then the absent replicas no
        # longer have all committed records.
        roles = roles._replace(elr=[])
    whole = [node for node in _trusted(partition) if node in logs and node not in short]
    return Choice(roles, whole, unclean=rules.unclean and not eligible)


def choose_blindly(partition: PartitionImage, rules: Rules) -> Choice | None:
    """Elect any live replica, even one that has lost its whole log. Return None if there is none.

    Model: `replication-healing`, `give_up`.
    """
    assert rules.asked, "only an operator gives up a whole log"
    roles = elections.elect(partition, rules, blindly=True)
    has_lost = partition.doubts.has_lost
    if roles.leader == NO_LEADER:
        return None
    elr = [node for node in roles.elr if not has_lost(node)]
    return Choice(roles._replace(elr=elr, recovering=roles.recovering or has_lost(roles.leader)), [], unclean=True)


def remembered(partition: PartitionImage, choice: Choice, reported: Logs) -> DoubtfulElection:
    """Return what the metadata keeps of an election: its epoch, and where the log of the winner ended.

    A follower that returns much later sees from this whether the election has passed over its records, or whether they were never
    committed.

    Model: `replication-healing`, `elect_by_logs`.
    """
    ends = {node: end_of(log) for node, log in reported.items()}
    epochs = [entry.epoch for log in reported.values() for entry in log.epochs if entry.start_offset < log.end_offset]
    # The metadata may be an older copy, too. An epoch must never get a second leader, so the new one is above all that the logs have,
    # and far above them if a replica is away.
    used = max([partition.leader_epoch, *epochs])
    if any(node not in reported for node in partition.replicas):
        used += SKIPPED_EPOCHS
    last_epoch, end_offset = ends.get(choice.roles.leader, (NO_EPOCH, 0))
    start_epoch, start_offset = missed_start(partition, choice.roles.leader, reported)
    return DoubtfulElection(
        used + 1,
        last_epoch,
        end_offset,
        leaders_between=last_epoch < partition.leader_epoch - 1,
        trusted=sorted(set(_trusted(partition))),
        seemed_complete=bool(choice.whole),
        after_crash={*partition.elr, *partition.doubts.crashed_synced}.isdisjoint(choice.whole),
        start_offset=start_offset,
        start_epoch=start_epoch,
    )


def missed_start(partition: PartitionImage, winner: int, reported: Logs) -> Point:
    """Return the last record that a leader has deleted and the winner still has, or (-1, 0).

    The winner may have been out of sync during an acknowledged DeleteRecords, or have lost its new start in a power
    cut. It deletes these records too, but only if an epoch proves that they are the same. The own retention of a
    follower does not count, because a wrong config of one broker must not delete the copies of the others.

    Model: `replication-cleanup`, `elect_by_logs`.
    """
    log = reported.get(winner)
    if log is None:
        return NO_EPOCH, 0
    starts = [(_point_at(other, other.start_offset), other.leader_start) for other in reported.values()]
    if partition.doubts.elections:  # the last winner may have failed before it could adopt its start
        election = partition.doubts.elections[-1]
        starts.append(((election.start_epoch, election.start_offset), election.start_offset))
    missed = (
        _point_at(log, leader_start)
        for (epoch, offset), leader_start in starts
        if log.start_offset < leader_start <= offset <= log.end_offset
        and _point_at(log, offset)[0] == epoch != NO_EPOCH
    )
    return max(missed, default=(NO_EPOCH, 0))


# comparing logs


def _most_complete(logs: Logs, trusted: Collection[int], short: Collection[int], doubts: Doubts) -> int:
    """Return the replica with the most complete log. `short` lack a record that is known to be committed. Of equal logs, the first wins.

    Raft takes the log with the newest last epoch. That would be wrong here: a leader can commit records of an earlier epoch without
    writing one of its own, and a leader between the two may have left other records at their offsets. So the comparison begins with a
    replica that should be complete, and prefers another one only if that has the same records and more.
    """
    complete = [node for node in logs if node not in short] or list(logs)
    base = logs[max([node for node in complete if node in trusted] or complete, key=lambda node: end_of(logs[node]))]
    longer = [node for node in complete if logs[node] is base or _continues(logs[node], base, doubts)]
    return max(longer, key=lambda node: (logs[node].end_offset > base.end_offset, end_of(logs[node]), node in trusted))


def _continues(log: ReportedLog, base: ReportedLog, doubts: Doubts) -> bool:
    """Whether `log` is known to have the last record of `base`.

    A log that was emptied before data version 6 reports no epoch, and a deposed leader may have other records at its
    offsets. But only committed records are deleted, so those below the high watermark of `log` are the same.
    """
    epoch, end_offset = end_of(base)
    start = _point_at(log, log.start_offset)
    if end_offset < log.start_offset and start[0] > epoch and doubts.gave_up(*start):
        return False  # it has deleted that offset in a history that the partition has left
    is_guess = end_offset > log.start_offset and _point_at(log, end_offset)[0] == NO_EPOCH
    if is_guess and doubts.gave_up(*end_of(log)):
        return False  # its records there were committed, but perhaps only in such a history
    return _has(log, (epoch, end_offset)) and (epoch != NO_EPOCH or log.high_watermark >= end_offset)


def _newest_commit(logs: Collection[ReportedLog], doubts: Doubts) -> Point:
    """Return the newest point that a replica knows to be committed, and that no unclean election has given up."""
    points = (_point_at(log, log.high_watermark) for log in logs)
    return max((point for point in points if point[0] >= 0 and not doubts.gave_up(*point)), default=(NO_EPOCH, 0))


def _has(log: ReportedLog, point: Point) -> bool:
    """Whether a log has this point.

    A report has no epochs for deleted records, and -1 for a gap in which they are only guessed. Such records count as
    equal, unless they cannot be.
    """
    epoch, end_offset = point
    if log.end_offset < end_offset:
        return False
    own, _ = _point_at(log, end_offset)
    if epoch in {own, NO_EPOCH}:
        return True
    # Epochs never decrease within a log, so the known ones are the bounds of an unknown one.
    earlier = [entry.epoch for entry in log.epochs if entry.start_offset < end_offset]
    later = [entry.epoch for entry in log.epochs if entry.start_offset >= end_offset and entry.epoch != NO_EPOCH]
    return own == NO_EPOCH and max(earlier, default=epoch) <= epoch <= min(later, default=epoch)


def end_of(log: ReportedLog) -> Point:
    """Return the point of the last record."""
    return _point_at(log, log.end_offset)


def _point_at(log: ReportedLog, end_offset: int) -> Point:
    epochs = (one.epoch for one in reversed(log.epochs) if one.start_offset < end_offset)
    return next(epochs, NO_EPOCH), end_offset
