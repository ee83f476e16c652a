"""The relations and actions of replication with min.insync.replicas, Eligible Leader Replicas and unclean restarts.

The data path is the one of `replication`. Metadata records and AlterPartition requests are those of
`replication-async`. This module adds KIP-966, KIP-903 and KIP-841.
"""

from __future__ import annotations

from collections.abc import Callable

from tautolog_spec.fixes import Fix
from tautolog_spec.language import (
    FALSE,
    TRUE,
    Formula,
    Sort,
    Step,
    Update,
    Variable,
    action,
    exists,
    forall,
    ghost,
    only_with,
    only_without,
    relation,
    rigid,
    when,
)
from tautolog_spec.models.replication import actions as log_actions
from tautolog_spec.models.replication.actions import Epoch, Offset, Replica
from tautolog_spec.models.replication_async import actions as isr_actions
from tautolog_spec.models.replication_async.actions import PartitionEpoch

BrokerEpoch = Sort("BrokerEpoch", ordered=True)
Group = Sort("Group")

log, has, below_hw, at, left, follows = (
    log_actions.log,
    log_actions.has,
    log_actions.below_hw,
    log_actions.at,
    log_actions.left,
    log_actions.follows,
)
latest, begun, leader, isr = log_actions.latest, log_actions.begun, log_actions.leader, log_actions.isr
configuration, abandoned, commitment = log_actions.configuration, log_actions.abandoned, log_actions.commitment
leads, before, new_epoch = log_actions.leads, log_actions.before, log_actions.new_epoch
leader_isr, maximal_isr, learned = isr_actions.leader_isr, isr_actions.maximal_isr, isr_actions.learned
record_epoch, record_leader, record_isr = isr_actions.record_epoch, isr_actions.record_leader, isr_actions.record_isr
current, issued, epoch_leader = isr_actions.current, isr_actions.issued, isr_actions.epoch_leader
proposed, proposal, next_record = isr_actions.proposed, isr_actions.proposal, isr_actions.next_record

member = rigid("member", Group, Replica, meaning="the groups: sets of min.insync.replicas replicas")
elr = relation("elr", Replica, meaning="the eligible leader replicas in the controller's state")
record_elr = relation("record_elr", PartitionEpoch, Replica, meaning="metadata records: the eligible leader replicas")
fenced = relation("fenced", Replica, meaning="the controller has fenced the replica's broker")
broker_epoch = relation(
    "broker_epoch", Replica, BrokerEpoch, meaning="the broker epoch of the replica's last registration"
)
used = relation("used", BrokerEpoch, meaning="the broker epoch is not later than the last one in use")
proposal_broker_epoch = relation(
    "proposal_broker_epoch",
    *(Epoch, PartitionEpoch, Replica, BrokerEpoch),
    meaning="AlterPartition requests: the broker epoch in which the new member had caught up",
)
held_by = ghost(
    "held_by", Offset, Epoch, Group, meaning="the group that had the record at the offset when the epoch committed it"
)
lost = ghost("lost", Replica, meaning="the replica has lost a part of its log at some time")
lost_since = ghost("lost_since", Replica, Epoch, meaning="the replica has lost a part of its log since the epoch ended")

RELATIONS = (
    *(log, has, below_hw, at, left, follows, leader_isr, maximal_isr, learned),
    *(record_epoch, record_leader, record_isr, record_elr, epoch_leader, proposed, proposal, proposal_broker_epoch),
    *(latest, begun, leader, isr, elr, fenced, broker_epoch, used, current, issued, member),
    *(configuration, abandoned, commitment, held_by, lost, lost_since),
)

Members = Callable[[Variable], Formula]


def meets_min_isr(members: Members) -> Formula:
    """The set has at least min.insync.replicas members: it contains a whole group."""
    return exists(Group, lambda g: forall(Replica, lambda r: member(g, r) >> members(r)))


def eligible(members: Members) -> Members:
    """The ELR for a new ISR.

    It is empty if the new ISR is large enough; else it contains all former members of ISR and ELR.
    """
    return lambda r: ~meets_min_isr(members) & (isr(r) | elr(r)) & ~members(r)


def write_metadata_record(number: Variable, members: Members, others: Members) -> tuple[Update, ...]:
    """The controller writes a metadata record with a new ISR and ELR."""
    return (
        issued.insert(..., where=lambda p: p <= number),
        current.assign(..., to=lambda p: p == number),
        isr.assign(..., to=members),
        elr.assign(..., to=others),
        record_isr.insert(number, ..., where=members),
        record_elr.insert(number, ..., where=others),
    )


def same_epoch(epoch: Variable, number: Variable, members: Members, others: Members) -> tuple[Update, ...]:
    """The controller writes a metadata record with the same leader and leader epoch."""
    return (
        *write_metadata_record(number, members, others),
        record_epoch.insert(number, epoch),
        record_leader.insert(number, ..., where=leader),
        configuration.assign(epoch, ..., to=lambda r: members(r) | others(r)),
    )


def next_epoch(epoch: Variable, number: Variable, members: Members, others: Members) -> tuple[Update, ...]:
    """The controller writes a metadata record that begins a leader epoch."""
    return (
        *write_metadata_record(number, members, others),
        record_epoch.insert(number, epoch),
        begun.insert(..., where=lambda e: e <= epoch),
        latest.assign(..., to=lambda e: e == epoch),
        configuration.insert(..., ..., where=lambda e, r: ~begun(e) & (e <= epoch) & (members(r) | others(r))),
    )


def with_leader(epoch: Variable, number: Variable, chosen: Variable) -> tuple[Update, ...]:
    """The metadata record names a leader."""
    return (
        record_leader.insert(number, chosen),
        leader.assign(..., to=lambda r: r == chosen),
        epoch_leader.insert(epoch, chosen),
    )


@action(Epoch, PartitionEpoch, Replica)
def elect_leader(epoch: Variable, number: Variable, chosen: Variable) -> Step:
    """The controller begins a leader epoch and elects a member of the ISR that is not fenced."""
    return Step(
        requires=(new_epoch(epoch), next_record(number), isr(chosen), ~fenced(chosen)),
        updates=(*next_epoch(epoch, number, isr, elr), *with_leader(epoch, number, chosen)),
    )


@action(Epoch, PartitionEpoch, Replica)
def elect_leader_from_elr(epoch: Variable, number: Variable, chosen: Variable) -> Step:
    """The controller begins a leader epoch and elects a member of the ELR that is not fenced.

    The new ISR contains only this leader. Kafka does so only if every member of the ISR is fenced. Safety does not need
    this condition.
    """

    def alone(replica: Variable) -> Formula:
        return replica == chosen

    return Step(
        requires=(new_epoch(epoch), next_record(number), elr(chosen), ~fenced(chosen)),
        updates=(*next_epoch(epoch, number, alone, eligible(alone)), *with_leader(epoch, number, chosen)),
    )


def all_but(gone: Variable) -> Members:
    """The ISR without one member, even if it is the last one.

    Before KIP-966 the last member always stayed.
    """
    last = forall(Replica, lambda r: isr(r) >> (r == gone))
    return lambda r: isr(r) & ((r != gone) | when(Fix.KIP_966_LAST_REPLICA_STANDING, FALSE, last))


@action(Epoch, PartitionEpoch, Replica)
def fence_leader(epoch: Variable, number: Variable, gone: Variable) -> Step:
    """The controller fences the leader and removes it from the ISR.

    It begins a leader epoch without a leader.
    """
    members = all_but(gone)
    return Step(
        requires=(new_epoch(epoch), next_record(number), leader(gone)),
        updates=(
            *next_epoch(epoch, number, members, eligible(members)),
            leader.assign(..., to=lambda _: FALSE),
            fenced.insert(gone),
        ),
    )


@action(Epoch, PartitionEpoch, Replica)
def fence_isr_member(epoch: Variable, number: Variable, gone: Variable) -> Step:
    """The controller fences another member and removes it from the ISR.

    If the ISR is then too small, this replica is eligible.
    """
    members = all_but(gone)
    return Step(
        requires=(latest(epoch), next_record(number), isr(gone), ~leader(gone), ~fenced(gone)),
        updates=(*same_epoch(epoch, number, members, eligible(members)), fenced.insert(gone)),
    )


@action(Replica)
def fence_other_broker(gone: Variable) -> Step:
    """The controller fences a replica outside the ISR."""
    return Step(requires=(~isr(gone), ~fenced(gone)), updates=(fenced.insert(gone),))


@action(Replica)
def unfence_broker(back: Variable) -> Step:
    """A broker has registered and caught up with the metadata, and sends heartbeats.

    The controller unfences it.
    """
    return Step(requires=(fenced(back),), updates=(fenced.remove(back),))


def restarted(replica: Variable, born: Variable, first_lost: Variable, epoch: Variable) -> tuple[Update, ...]:
    """A broker starts again without the end of its log. It knows the metadata up to its own registration.

    Before KIP-380 it knew no metadata, and it accepted late messages that were sent to it before its restart.
    """
    metadata_epoch = Fix.KIP_380_BROKER_GENERATION
    return (
        log.remove(replica, ..., ..., where=lambda o, _: first_lost <= o),
        has.remove(replica, ..., where=lambda o: first_lost <= o),
        below_hw.remove(replica, ..., where=lambda o: first_lost <= o),
        follows.remove(replica, ...),
        only_with(metadata_epoch, at.replace(replica, epoch)),
        only_with(metadata_epoch, left.insert(replica, ..., where=lambda e: e < epoch)),
        only_without(metadata_epoch, at.remove(replica, ...)),
        only_without(metadata_epoch, left.remove(replica, ...)),
        abandoned.insert(..., where=lambda e: configuration(e, replica) & (e < epoch)),
        broker_epoch.replace(replica, born),
        used.insert(..., where=lambda b: b <= born),
        lost.insert(replica),
        lost_since.insert(replica, ..., where=lambda e: e < epoch),
    )


def after_unclean_shutdown(
    replica: Variable, born: Variable, first_lost: Variable, epoch: Variable
) -> tuple[Formula, ...]:
    """A fenced broker has crashed before it flushed all records.

    It registers with a new broker epoch.
    """
    later = forall(BrokerEpoch, lambda b: used(b) >> (b < born))
    return (latest(epoch), fenced(replica), later, has(replica, first_lost))


@action(Replica, BrokerEpoch, Offset, Epoch)
def restart_unclean(replica: Variable, born: Variable, first_lost: Variable, epoch: Variable) -> Step:
    """A broker outside ISR and ELR restarts after an unclean shutdown.

    The partition's metadata does not change.
    """
    return Step(
        requires=(
            *after_unclean_shutdown(replica, born, first_lost, epoch),
            when(Fix.KIP_966_UNCLEAN_SHUTDOWN, ~elr(replica)),
        ),
        updates=restarted(replica, born, first_lost, epoch),
    )


@action(Replica, BrokerEpoch, Offset, Epoch, PartitionEpoch)
def restart_unclean_from_elr(
    replica: Variable, born: Variable, first_lost: Variable, epoch: Variable, number: Variable
) -> Step:
    """An eligible leader replica restarts after an unclean shutdown.

    When it registers, the controller removes it from the ELR.
    """
    return Step(
        requires=(*after_unclean_shutdown(replica, born, first_lost, epoch), elr(replica), next_record(number)),
        updates=(
            *restarted(replica, born, first_lost, epoch),
            *same_epoch(epoch, number, isr, lambda r: elr(r) & (r != replica)),
        ),
    )


@action(Epoch, PartitionEpoch, PartitionEpoch)
def alter_partition(epoch: Variable, base: Variable, number: Variable) -> Step:
    """The controller accepts an AlterPartition request.

    The request has the latest leader epoch and is based on the current metadata record. None of its replicas is fenced,
    and none has restarted since the request.
    """

    def members(replica: Variable) -> Formula:
        return proposal(epoch, base, replica)

    unchanged = forall(
        Replica, BrokerEpoch, lambda r, b: proposal_broker_epoch(epoch, base, r, b) >> broker_epoch(r, b)
    )
    return Step(
        requires=(
            proposed(epoch, base),
            next_record(number),
            latest(epoch),
            when(Fix.ALTER_PARTITION_EPOCH, current(base)),
            when(Fix.KIP_841_FENCED_JOIN, forall(Replica, lambda r: members(r) >> ~fenced(r))),
            when(Fix.KIP_903_BROKER_EPOCH, unchanged),
        ),
        updates=same_epoch(epoch, number, members, eligible(members)),
    )


@action(Replica, Epoch, PartitionEpoch, Replica, BrokerEpoch)
def request_isr_expansion(
    replica: Variable, epoch: Variable, base: Variable, joining: Variable, born: Variable
) -> Step:
    """A leader asks the controller to add a follower to the ISR.

    The follower has all records below the high watermark and all records of earlier epochs. The request contains the
    broker epoch with which the follower fetched.
    """
    earlier = forall(Offset, lambda o: (has(replica, o) & ~log(replica, o, epoch)) >> has(joining, o))
    return Step(
        requires=(
            isr_actions.may_send_request(replica, epoch, base),
            follows(joining, replica),
            at(joining, epoch),
            broker_epoch(joining, born),
            forall(Offset, lambda o: below_hw(replica, o) >> has(joining, o)),
            when(Fix.ISR_AFTER_EPOCH_START, earlier),
        ),
        updates=(
            proposed.insert(epoch, base),
            proposal.insert(epoch, base, ..., where=lambda r: leader_isr(replica, r) | (r == joining)),
            proposal_broker_epoch.insert(epoch, base, joining, born),
            only_with(
                Fix.ISR_MAXIMALITY,
                maximal_isr.assign(replica, ..., to=lambda r: leader_isr(replica, r) | (r == joining)),
            ),
        ),
    )


def learns_of_leader(follower: Variable, source: Variable, epoch: Variable) -> tuple[Formula, ...]:
    """A replica learns of a later epoch, or after a restart again of its own epoch.

    The leader is already in that epoch.
    """
    anew = at(follower, epoch) & forall(Replica, lambda r: ~follows(follower, r))
    return (
        epoch_leader(epoch, source),
        before(follower, epoch) | anew,
        follower != source,
        when(Fix.KIP_320_FENCED_TRUNCATION, leads(source, epoch)),
    )


@action(Replica, Replica, Epoch, Offset, Epoch)
def become_follower(follower: Variable, source: Variable, epoch: Variable, last: Variable, written: Variable) -> Step:
    """A replica becomes a follower. It removes all records after the last one that it has in common with the leader."""
    nothing_later = forall(Offset, Epoch, lambda o, e: (last < o) >> ~(log(follower, o, e) & log(source, o, e)))
    return Step(
        requires=(
            *learns_of_leader(follower, source, epoch),
            log(follower, last, written),
            log(source, last, written),
            nothing_later,
        ),
        updates=log_actions.truncated(follower, source, epoch, lambda o: last < o),
    )


@action(Replica, Replica, Epoch)
def become_follower_with_empty_log(follower: Variable, source: Variable, epoch: Variable) -> Step:
    """The same when the two logs have no record in common: the follower removes all its records."""
    return Step(
        requires=(
            *learns_of_leader(follower, source, epoch),
            ~exists(Offset, Epoch, lambda o, e: log(follower, o, e) & log(source, o, e)),
        ),
        updates=log_actions.truncated(follower, source, epoch, lambda _: TRUE),
    )


@action(Replica, Epoch, Offset, Epoch, Group)
def advance_high_watermark(
    replica: Variable, epoch: Variable, offset: Variable, written: Variable, group: Variable
) -> Step:
    """The leader commits the next record: its ISR is large enough, and every member of its maximal ISR has the record."""

    def holds_it(one: Variable) -> Formula:
        fenced_epoch = when(Fix.KIP_320_FENCED_HIGH_WATERMARK, at(one, epoch))
        return follows(one, replica) & fenced_epoch & has(one, offset)

    has_group = forall(Replica, lambda r: member(group, r) >> leader_isr(replica, r))
    # The ghost looks at the logs, and does not trust the guard. Otherwise `committed_to_min_isr` could not fail.
    is_in_all_logs = forall(Replica, lambda r: member(group, r) >> log(r, offset, written))
    return Step(
        requires=(
            leads(replica, epoch),
            log(replica, offset, written),
            log_actions.next_to_commit(replica, offset),
            when(Fix.KIP_966_HIGH_WATERMARK_MIN_ISR, has_group),
            forall(Replica, lambda r: maximal_isr(replica, r) >> holds_it(r)),
        ),
        updates=(
            below_hw.insert(replica, offset),
            commitment.insert(offset, written, epoch),
            held_by.insert(offset, epoch, group, where=lambda: is_in_all_logs),
        ),
    )


ACTIONS = (
    *(
        elect_leader,
        elect_leader_from_elr,
        fence_leader,
        fence_isr_member,
        fence_other_broker,
        unfence_broker,
        restart_unclean,
        restart_unclean_from_elr,
        alter_partition,
    ),
    *(
        isr_actions.become_leader,
        isr_actions.learn_partition_record,
        request_isr_expansion,
        isr_actions.request_isr_shrink,
    ),
    *(
        log_actions.append,
        log_actions.fetch,
        log_actions.fetch_high_watermark,
        become_follower,
        become_follower_with_empty_log,
        advance_high_watermark,
    ),
)
