"""Replication with replicas that return with a shorter log: healing never destroys a good copy.

The other models of replication assume that a disk keeps what was synced, and that a broker says so if it may have lost
records. An operator's mistake breaks both: a node that is restored from a snapshot looks healthy, and lacks committed
records. Here any replica may return with any part of its log missing, with records that it had long removed, or with a
new disk, any number of times. Its clock may be wrong.

No protocol can then keep every committed record readable. The guarantee is that the cluster does not make it worse: only
a fault or the end of its retention takes a committed record from a disk (`copy_stays`).

An election is *clean* only if the new leader is in sync and has run ever since. For each other election, the controller
compares the logs, and the metadata remembers where the log of the winner ended. The older records that it lacked are
*passed over*. A follower removes a record that its leader lacks only if the record is not passed over. Otherwise it
disputes the leader, which ends the leadership, or it sets the record aside in a file, which `cluster health` reports. So
each committed record that the leader lacks is passed over (`loss_is_known`).

One good replica is enough for more: if each comparison has seen an in-sync replica whose log was not shortened, the
leader has every committed record (`leader_is_complete`). A replica with a new disk does not count, so a partition whose
only replica has one waits for an operator.

The model assumes what `replication-elr` proves: a record is committed only when all replicas that can be elected cleanly
have it. It also assumes that the metadata is not lost. The broker has one more brake for that case: a follower also
keeps the records below its own high watermark. How long the controller waits for a replica is left open. A node notices
its wrong clock only while it talks to the others, as a leader does.

Replicas compare whole logs here, and none is compacted. An offset expires for ever, so the guarantees do not cover a new
record that gets an expired offset after an unclean election. `replication-cleanup` explores these cases.
"""

from __future__ import annotations

from tautolog_spec.fixes import Fix
from tautolog_spec.language import (
    TRUE,
    Configuration,
    Formula,
    Model,
    Reachable,
    Sort,
    Step,
    Update,
    Variable,
    action,
    auxiliary,
    exists,
    forall,
    ghost,
    only_with,
    relation,
    safety,
    when,
)

Replica = Sort("Replica")
Epoch = Sort("Epoch", ordered=True)
Offset = Sort("Offset", ordered=True)

current = relation("current", Epoch, meaning="the leader epoch in the controller")
leader = relation("leader", Replica, meaning="the replica leads in the current epoch")
in_sync = relation("in_sync", Replica, meaning="the metadata says that the replica has all committed records")
away = relation("away", Replica, meaning="the replica is down, or cut off from the others")
restarted = relation("restarted", Replica, meaning="the replica has restarted since it was last known to be in sync")
log = relation("log", Replica, Offset, Epoch, meaning="the replica has this record in its log")
aside = relation("aside", Replica, Offset, Epoch, meaning="the replica has set this record aside")
passed_over = relation(
    "passed_over", Offset, Epoch, meaning="the metadata says that the winner of a comparison lacked this older record"
)
deleted = relation("deleted", Offset, meaning="a leader has deleted the offset, and has told its followers")
expired = relation("expired", Offset, meaning="the retention of the offset has ended, by the true time")
committed = ghost("committed", Offset, Epoch, meaning="the record was committed")
held = ghost(
    "held", Replica, Offset, Epoch, meaning="the replica has had the committed record, and no fault has taken it"
)
shortened = relation("shortened", Replica, meaning="the replica has lost records, and nobody knows it")
unlucky = ghost(
    "unlucky",
    meaning="a comparison saw no intact in-sync replica, old records came back, or an operator gave records up",
)

RELATIONS = (
    *(current, leader, in_sync, away, restarted, log, aside, passed_over, deleted),
    *(expired, committed, held, shortened, unlucky),
)


def has(replica: Variable, offset: Variable) -> Formula:
    """The replica has a record at the offset."""
    return exists(Epoch, lambda w: log(replica, offset, w))


def is_retained(offset: Variable, written: Variable) -> Formula:
    """The record is committed, and its retention has not ended."""
    return committed(offset, written) & ~expired(offset)


def covers(replica: Variable, other: Variable) -> Formula:
    """The replica has each record of the other one."""
    return forall(Offset, Epoch, lambda o, w: log(other, o, w) >> log(replica, o, w))


def is_heard(replica: Variable) -> Formula:
    """The replica should be complete, and has reported its log."""
    return in_sync(replica) & ~away(replica)


def is_new(epoch: Variable) -> Formula:
    """The epoch is later than the current one."""
    return forall(Epoch, lambda e: current(e) >> (e < epoch))


def lead(chosen: Variable, epoch: Variable) -> tuple[Update, ...]:
    """The controller begins an epoch with this leader."""
    return current.assign(..., to=lambda e: e == epoch), leader.assign(..., to=lambda r: r == chosen)


def lead_alone(chosen: Variable, epoch: Variable) -> tuple[Update, ...]:
    """The log of the leader becomes the measure for the others, and the metadata remembers what it lacks."""
    return (
        *lead(chosen, epoch),
        in_sync.assign(..., to=lambda r: r == chosen),
        restarted.remove(chosen),
        shortened.remove(chosen),
        passed_over.insert(..., ..., where=lambda o, w: (w < epoch) & ~log(chosen, o, w)),
    )


@action(Replica, Epoch)
def elect_leader(chosen: Variable, epoch: Variable) -> Step:
    """An in-sync replica that has run ever since becomes the leader. Nobody is asked, so this failover is quick."""
    return Step(requires=(is_new(epoch), is_heard(chosen), ~restarted(chosen)), updates=lead(chosen, epoch))


@action(Replica, Replica, Epoch)
def elect_by_logs(chosen: Variable, base: Variable, epoch: Variable) -> Step:
    """The controller takes the longest log of the in-sync replicas that answer, or another log that continues it."""
    longest = forall(Replica, Offset, Epoch, lambda r, o, w: (is_heard(r) & log(r, o, w)) >> has(base, o))
    none_intact = forall(Replica, lambda r: is_heard(r) >> shortened(r))
    return Step(
        requires=(is_new(epoch), is_heard(base), when(Fix.ELECT_BY_LOGS, longest), ~away(chosen), covers(chosen, base)),
        updates=(*lead_alone(chosen, epoch), unlucky.assign(to=lambda: unlucky() | none_intact)),
    )


@action(Replica, Epoch)
def give_up(chosen: Variable, epoch: Variable) -> Step:
    """Any replica becomes the leader: an operator has accepted a loss, or no in-sync replica is left."""
    return Step(requires=(is_new(epoch), ~away(chosen)), updates=(*lead_alone(chosen, epoch), unlucky.insert()))


@action(Replica)
def lose_contact(replica: Variable) -> Step:
    """A replica stops or is cut off. A leader also loses its leadership when a follower disputes it."""
    return Step(requires=(TRUE,), updates=(away.insert(replica), leader.remove(replica)))


@action(Replica)
def restart(replica: Variable) -> Step:
    """A replica restarts with its whole log. The others cannot tell this from `return_shorter`."""
    return Step(requires=(away(replica),), updates=(restarted.insert(replica),))


@action(Replica)
def come_back(replica: Variable) -> Step:
    """A replica talks to the others again."""
    return Step(requires=(TRUE,), updates=(away.remove(replica),))


@action(Replica)
def leave_isr(replica: Variable) -> Step:
    """A follower falls behind."""
    return Step(requires=(~leader(replica),), updates=(in_sync.remove(replica),))


@action(Replica, Replica)
def join_isr(replica: Variable, source: Variable) -> Step:
    """A follower has caught up with the leader."""
    return Step(
        requires=(leader(source), covers(replica, source)),
        updates=(in_sync.insert(replica), restarted.remove(replica), shortened.remove(replica)),
    )


@action(Replica, Offset, Epoch)
def append(replica: Variable, offset: Variable, epoch: Variable) -> Step:
    """The leader appends a record."""
    return Step(
        requires=(leader(replica), current(epoch), ~has(replica, offset)), updates=(log.insert(replica, offset, epoch),)
    )


@action(Replica, Replica, Offset, Epoch)
def fetch(replica: Variable, source: Variable, offset: Variable, written: Variable) -> Step:
    """A follower copies a record of the leader."""
    return Step(
        requires=(leader(source), log(source, offset, written), ~has(replica, offset)),
        updates=(log.insert(replica, offset, written),),
    )


def committing(offset: Variable, written: Variable) -> tuple[Update, ...]:
    """The record is committed. Each replica that has it must keep it from now on."""
    return (
        committed.insert(offset, written),
        held.insert(..., offset, written, where=lambda r: log(r, offset, written)),
    )


@action(Offset, Epoch)
def commit(offset: Variable, written: Variable) -> Step:
    """The high watermark of the leader passes a record."""
    return Step(
        requires=(exists(Replica, leader), forall(Replica, lambda r: in_sync(r) >> log(r, offset, written))),
        updates=committing(offset, written),
    )


@action(Replica, Offset, Epoch, only_without=Fix.ONE_NODE_FOR_EACH_ID)
def commit_with_clone(original: Variable, offset: Variable, written: Variable) -> Step:
    """A clone of a follower has fetched the record, and the leader takes it for the original."""
    others_have_it = forall(Replica, lambda r: (in_sync(r) & (r != original)) >> log(r, offset, written))
    return Step(
        requires=(exists(Replica, leader), ~leader(original), others_have_it), updates=committing(offset, written)
    )


@action(Replica, Replica, Offset, Epoch)
def truncate(replica: Variable, source: Variable, offset: Variable, written: Variable) -> Step:
    """A follower removes a record that the leader lacks, and that was never committed."""
    return Step(
        requires=(
            leader(source),
            ~log(source, offset, written),
            when(Fix.FOLLOWER_KEEPS_COMMITTED, ~passed_over(offset, written)),
        ),
        updates=(log.remove(replica, offset, written),),
    )


@action(Replica, Offset, Epoch, only_without=Fix.FOUNDING_IDENTITY)
def truncate_for_stranger(replica: Variable, offset: Variable, written: Variable) -> Step:
    """A node follows the leader of another founding with the same cluster id, which has none of its records."""
    return Step(requires=(~leader(replica),), updates=(log.remove(replica, offset, written),))


@action(Replica, Replica, Offset, Epoch)
def set_aside(replica: Variable, source: Variable, offset: Variable, written: Variable) -> Step:
    """The leader wins although it lacks a record that may be committed. The follower moves the record out of its log."""
    return Step(
        requires=(
            leader(source),
            ~log(source, offset, written),
            log(replica, offset, written),
            passed_over(offset, written),
        ),
        updates=(
            log.remove(replica, offset, written),
            only_with(Fix.SET_ASIDE, aside.insert(replica, offset, written)),
        ),
    )


@action(Offset)
def expire(offset: Variable) -> Step:
    """The retention of an offset ends."""
    return Step(requires=(TRUE,), updates=(expired.insert(offset),))


@action(Replica, Offset)
def delete_by_time(replica: Variable, offset: Variable) -> Step:
    """A replica deletes an offset by its own clock. That may be wrong, unless the replica compares it with the others."""
    return Step(
        requires=(
            when(Fix.RETENTION_FOLLOWS_LEADER, leader(replica)),
            when(Fix.CLOCK_SUSPENDS_EXPIRY, expired(offset) | away(replica)),
        ),
        updates=(log.remove(replica, offset, ...), deleted.insert(offset)),
    )


@action(Replica, Offset)
def follow_log_start(replica: Variable, offset: Variable) -> Step:
    """A follower deletes what a leader has deleted."""
    return Step(requires=(deleted(offset),), updates=(log.remove(replica, offset, ...),))


@action(Replica, Offset)
def return_shorter(replica: Variable, first_lost: Variable) -> Step:
    """A fault: a replica restarts without the end of its log, and does not know it."""
    return Step(
        requires=(away(replica),),
        updates=(
            log.remove(replica, ..., ..., where=lambda o, _: first_lost <= o),
            held.remove(replica, ..., ..., where=lambda o, _: first_lost <= o),
            restarted.insert(replica),
            shortened.insert(replica),
        ),
    )


@action(Replica, Offset, Epoch)
def return_with_old_record(replica: Variable, offset: Variable, written: Variable) -> Step:
    """A fault: an older copy of the directory has a record that the replica had removed."""
    return Step(
        requires=(shortened(replica), ~has(replica, offset), exists(Epoch, lambda e: current(e) & (written <= e))),
        updates=(log.insert(replica, offset, written), unlucky.insert()),
    )


@action(Replica)
def return_with_new_disk(replica: Variable) -> Step:
    """A fault: a replica restarts with an empty directory. The controller sees its new directory id."""
    return Step(
        requires=(away(replica),),
        updates=(
            log.remove(replica, ..., ...),
            aside.remove(replica, ..., ...),
            held.remove(replica, ..., ...),
            restarted.insert(replica),
            only_with(Fix.ONLY_REPLICA_WAITS, in_sync.remove(replica)),
        ),
    )


ACTIONS = (
    *(elect_leader, elect_by_logs, give_up, lose_contact, restart, come_back, leave_isr, join_isr),
    *(append, fetch, commit, commit_with_clone, truncate, truncate_for_stranger, set_aside),
    *(expire, delete_by_time, follow_log_start, return_shorter, return_with_old_record, return_with_new_disk),
)

RECORDS = Replica, Offset, Epoch

GUARANTEES = (
    safety(
        "copy_stays",
        forall(*RECORDS, lambda r, o, w: (held(r, o, w) & ~expired(o)) >> (log(r, o, w) | aside(r, o, w))),
        meaning="Until its retention ends, no automatic step takes a committed record from a disk. It is in the log, or set aside.",
        source="this design",
    ),
    safety(
        "loss_is_known",
        forall(*RECORDS, lambda r, o, w: (leader(r) & is_retained(o, w)) >> (log(r, o, w) | passed_over(o, w))),
        meaning="The leader lacks a committed record only if the metadata says that an election has passed it over.",
        source="this design",
    ),
    safety(
        "leader_is_complete",
        forall(*RECORDS, lambda r, o, w: (~unlucky() & leader(r) & is_retained(o, w)) >> log(r, o, w)),
        meaning="If each comparison has seen one intact in-sync replica, the leader has every committed record.",
        source="KIP-966",
    ),
)

LEMMAS = (
    auxiliary(
        "leader_runs",
        forall(Replica, lambda r: leader(r) >> (is_heard(r) & ~restarted(r))),
        meaning="The leader is in sync, talks to the others, and has not restarted.",
    ),
    auxiliary(
        "one_leader",
        forall(Replica, Replica, lambda r, s: (leader(r) & leader(s)) >> (r == s)),
        meaning="There is at most one leader.",
    ),
    auxiliary(
        "one_record",
        forall(*RECORDS, Epoch, lambda r, o, w, v: (log(r, o, w) & log(r, o, v)) >> (w == v)),
        meaning="A log has at most one record at an offset.",
    ),
    auxiliary(
        "written_by_now",
        forall(
            *RECORDS,
            lambda r, o, w: (
                (log(r, o, w) | committed(o, w))
                >> (exists(Epoch, current) & forall(Epoch, lambda e: current(e) >> (w <= e)))
            ),
        ),
        meaning="No record is of a later epoch than the current one.",
    ),
    auxiliary(
        "one_epoch",
        forall(Epoch, Epoch, lambda e, d: (current(e) & current(d)) >> (e == d)),
        meaning="The controller has one leader epoch.",
    ),
    auxiliary(
        "held_is_committed",
        forall(*RECORDS, lambda r, o, w: held(r, o, w) >> committed(o, w)),
        meaning="Only committed records must stay.",
    ),
    auxiliary(
        "deleted_has_expired",
        forall(Offset, lambda o: deleted(o) >> expired(o)),
        meaning="A leader deletes only what has expired.",
    ),
    auxiliary(
        "shortened_has_restarted",
        forall(Replica, lambda r: shortened(r) >> restarted(r)),
        meaning="A log gets shorter only while its broker is down.",
    ),
    auxiliary(
        "running_in_sync_is_complete",
        forall(
            *RECORDS,
            lambda r, o, w: (in_sync(r) & ~restarted(r) & is_retained(o, w)) >> (log(r, o, w) | passed_over(o, w)),
        ),
        meaning="A replica that has run since it was in sync has each committed record that is not passed over.",
    ),
    auxiliary(
        "intact_in_sync_is_complete",
        forall(
            *RECORDS,
            lambda r, o, w: (
                (~unlucky() & in_sync(r) & is_retained(o, w)) >> (log(r, o, w) | (shortened(r) & ~has(r, o)))
            ),
        ),
        meaning="With enough luck, an in-sync replica has each committed record, or has lost it and has no other at its offset.",
    ),
)

MODEL = Model(
    name="replication-healing",
    title="Replication with replicas that return with a shorter log",
    description=__doc__ or "",
    relations=RELATIONS,
    initial=(in_sync.insert(...),),
    actions=ACTIONS,
    invariants=(*GUARANTEES, *LEMMAS),
    reachable=(
        Reachable(
            "only_aside",
            exists(
                *RECORDS,
                lambda r, o, w: is_retained(o, w) & aside(r, o, w) & forall(Replica, lambda s: ~log(s, o, w)),
            ),
            "A committed record is in no log, but a replica has set it aside.",
        ),
        Reachable(
            "heals",
            exists(
                Replica,
                *RECORDS,
                lambda s, r, o, w: ~unlucky() & is_retained(o, w) & leader(r) & shortened(s) & ~log(s, o, w),
            ),
            "A replica has lost a committed record, and the leader has it.",
        ),
    ),
    configurations=(Configuration({"Replica": 2, "Offset": 1, "Epoch": 2}, distinct=91_054, depth=30, symmetric=True),),
    redundant={
        "elect_by_logs requires ¬away(base)": "safety needs only the log of the base; a replica that is away has not reported it",
        "truncate updates log": "a follower that keeps a record does no harm; it only never catches up",
        "return_with_new_disk updates aside": "no guarantee asks for the records of a disk that is gone",
    },
    proved=True,
)
