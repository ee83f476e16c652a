"""A committed offset that outlives its records, because a power cut takes the end of a partition and spares the log of the offsets.

The next leader gives the lost offsets to new records, and a group that resumed from its committed offset would skip them. So a commit
keeps the leader epoch in which the consumer has read, and the group resumes at the end of that epoch if this is lower.

The model has one partition and one consumer, which must resume after each power cut. A consumer that keeps running has to validate its
position itself (see `replication-consumer`). A position is the set of the offsets below it.

The limit has two gaps, and each is an action: `commit_late` and `resume_unchecked`. They expose only offsets that the group had passed
before a power cut took their records. The group skips no other record, and none at all if no record is lost, as with `--fsync always`.
"""

from __future__ import annotations

from tautolog_spec.fixes import Fix
from tautolog_spec.language import (
    Configuration,
    Formula,
    Model,
    Reachable,
    Sort,
    Step,
    Variable,
    action,
    auxiliary,
    exists,
    forall,
    relation,
    safety,
    when,
)

Offset = Sort("Offset", ordered=True)
Epoch = Sort("Epoch", ordered=True)

begun = relation("begun", Epoch, meaning="the leader epoch has begun")
current = relation("current", Epoch, meaning="the leader has this epoch")
log = relation("log", Offset, Epoch, meaning="the partition has a record of this epoch at the offset")
processed = relation("processed", Offset, Epoch, meaning="the group has processed this record")
position = relation("position", Offset, Epoch, meaning="the consumer is past the offset, and reads in this epoch")
committed = relation("committed", Offset, Epoch, meaning="the committed offset is past the offset, and has this epoch")
lost = relation("lost", Offset, Epoch, meaning="a power cut has taken a record at the offset in this epoch or later")
exposed = relation("exposed", Offset, meaning="a late commit or an unchecked position has passed this lost offset")


def stored(offset: Variable) -> Formula:
    """The offset is below the end of the log."""
    return exists(Epoch, lambda of: log(offset, of))


@action(Epoch, Offset)
def power_cut(epoch: Variable, first_lost: Variable) -> Step:
    """The log loses its end, if it has one, and a leader begins a new epoch."""
    return Step(
        requires=(forall(Epoch, lambda e: begun(e) >> (e < epoch)),),
        updates=(
            begun.insert(epoch),
            current.assign(..., to=lambda e: e == epoch),
            log.remove(..., ..., where=lambda o, _e: first_lost <= o),
            lost.insert(..., ..., where=lambda o, e: (first_lost <= o) & stored(o) & begun(e)),
        ),
    )


@action(Offset, Epoch)
def append(offset: Variable, epoch: Variable) -> Step:
    """The leader appends a record."""
    return Step(
        requires=(current(epoch), ~stored(offset), forall(Offset, lambda o: (o < offset) >> stored(o))),
        updates=(log.insert(offset, epoch),),
    )


@action(Offset, Epoch, Epoch)
def process(offset: Variable, of: Variable, epoch: Variable) -> Step:
    """The consumer processes its next record."""
    return Step(
        requires=(current(epoch), log(offset, of), forall(Offset, lambda o: (o < offset) >> position(o, epoch))),
        updates=(
            processed.insert(offset, of),
            position.assign(..., ..., to=lambda o, e: (o <= offset) & (e == epoch)),
        ),
    )


@action()
def commit() -> Step:
    """The coordinator stores the position, and waits for no sync. An earlier epoch stays if the commit precedes the election or is beyond the log."""
    return Step(updates=(committed.assign(..., ..., to=position),))


@action(Epoch)
def commit_late(epoch: Variable) -> Step:
    """The coordinator finds a position within the log, so it cannot tell that the consumer has read before a power cut."""
    return Step(
        requires=(current(epoch), forall(Offset, lambda o: exists(Epoch, lambda c: position(o, c)) >> stored(o))),
        updates=(
            committed.assign(..., ..., to=lambda o, e: (e == epoch) & exists(Epoch, lambda c: position(o, c))),
            exposed.insert(..., where=lambda o: exists(Epoch, lambda c: position(o, c) & lost(o, c))),
        ),
    )


@action(Epoch)
def resume_unchecked(epoch: Variable) -> Step:
    """A consumer gets the stored offset while the leader is away, and reads on in the next epoch without validating it."""
    return Step(
        requires=(current(epoch),),
        updates=(
            position.assign(..., ..., to=lambda o, e: (e == epoch) & exists(Epoch, lambda c: committed(o, c))),
            exposed.insert(..., where=lambda o: exists(Epoch, lambda c: committed(o, c) & lost(o, c))),
        ),
    )


@action(Epoch)
def resume(epoch: Variable) -> Step:
    """A consumer starts at the committed offset, or at the end of the epoch of that offset if this is lower."""

    def is_passed(o: Variable, c: Variable) -> Formula:
        return committed(o, c) & when(Fix.COMMITTED_OFFSET_LIMIT, exists(Epoch, lambda of: log(o, of) & (of <= c)))

    return Step(
        requires=(current(epoch),),
        updates=(position.assign(..., ..., to=lambda o, e: (e == epoch) & exists(Epoch, lambda c: is_passed(o, c))),),
    )


def intact(offset: Variable, epoch: Variable) -> Formula:
    """The consumer or its commit has passed the offset in this epoch, and it is neither lost since then nor exposed."""
    return (position(offset, epoch) | committed(offset, epoch)) & ~lost(offset, epoch) & ~exposed(offset)


INVARIANTS = (
    safety(
        "nothing_skipped",
        forall(
            Offset,
            Epoch,
            Epoch,
            lambda o, e, of: (position(o, e) & log(o, of) & (of <= e)) >> (processed(o, of) | exposed(o)),
        ),
        meaning="A consumer that has resumed since the last power cut is past no record that its group has not processed, except at an exposed offset.",
        source="KIP-320",
    ),
    auxiliary(
        "committed_is_processed",
        forall(
            Offset,
            Epoch,
            Epoch,
            lambda o, e, of: (committed(o, e) & log(o, of) & (of <= e)) >> (processed(o, of) | exposed(o)),
        ),
        meaning="The records below both the committed offset and the end of its epoch are processed or exposed.",
    ),
    auxiliary(
        "position_is_in_log",
        forall(Offset, lambda o: exists(Epoch, lambda e: intact(o, e)) >> stored(o)),
        meaning="Only a lost or exposed offset of a position can be beyond the end of the log.",
    ),
    auxiliary(
        "only_lost_offsets_are_reused",
        forall(Offset, Epoch, Epoch, lambda o, e, of: (intact(o, e) & log(o, of)) >> (of <= e)),
        meaning="Only a lost or exposed offset of a position can have a record of a later epoch.",
    ),
    auxiliary(
        "epochs_have_begun",
        forall(Offset, Epoch, lambda o, e: (position(o, e) | committed(o, e) | log(o, e)) >> begun(e)),
        meaning="Positions and records have epochs that have begun.",
    ),
    auxiliary(
        "loss_ends_epoch",
        forall(Offset, Epoch, lambda o, e: lost(o, e) >> (begun(e) & ~current(e))),
        meaning="The leader has lost nothing in its own epoch.",
    ),
    auxiliary(
        "current_is_latest",
        forall(Epoch, Epoch, lambda e, x: current(e) >> (begun(e) & (begun(x) >> (x <= e)))),
        meaning="No epoch has begun after the leader's.",
    ),
    auxiliary(
        "one_record",
        forall(Offset, Epoch, Epoch, lambda o, e, x: (log(o, e) & log(o, x)) >> (e == x)),
        meaning="An offset has one record at a time.",
    ),
)

MODEL = Model(
    name="groups-disks",
    title="Committed offsets with power cuts",
    description=__doc__ or "",
    relations=(begun, current, log, processed, position, committed, lost, exposed),
    initial=(),
    actions=(power_cut, append, process, commit, commit_late, resume, resume_unchecked),
    invariants=INVARIANTS,
    reachable=(
        Reachable(
            "offset_outlives_record",
            exists(Offset, Epoch, Epoch, lambda o, e, of: committed(o, e) & log(o, of) & (e < of)),
            "A new record has an offset below the committed one.",
        ),
        Reachable(
            "exposed_record_is_skipped",
            exists(Offset, Epoch, lambda o, e: position(o, e) & log(o, e) & ~processed(o, e)),
            "The group skips a new record through one of the two gaps.",
        ),
    ),
    configurations=(Configuration({"Offset": 2, "Epoch": 3}, distinct=7_094, depth=20),),
    proved=True,
)
