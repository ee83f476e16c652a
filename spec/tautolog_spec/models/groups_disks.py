"""A committed offset that outlives its records, because a power cut takes the end of a partition and spares the log of the offsets.

The next leader gives the lost offsets to new records, and a group that resumed from its committed offset would skip them. So a commit
keeps the leader epoch in which the consumer has read, and the group resumes at the end of that epoch if this is lower.

The model has one partition and one consumer, which must resume after each power cut. A consumer that keeps running has to validate its
position itself (see `replication-consumer`). Its commit may still arrive after the power cut. If it names no epoch then, the broker
cannot know the right one, which is outside the model. A position is the set of the offsets below it.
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
    """The coordinator stores the position, and waits for no sync of the partition."""
    return Step(updates=(committed.assign(..., ..., to=position),))


@action(Epoch)
def resume(epoch: Variable) -> Step:
    """A consumer starts at the committed offset, or at the end of the epoch of that offset if this is lower."""

    def is_passed(o: Variable, c: Variable) -> Formula:
        return committed(o, c) & when(Fix.COMMITTED_OFFSET_LIMIT, exists(Epoch, lambda of: log(o, of) & (of <= c)))

    return Step(
        requires=(current(epoch),),
        updates=(position.assign(..., ..., to=lambda o, e: (e == epoch) & exists(Epoch, lambda c: is_passed(o, c))),),
    )


INVARIANTS = (
    safety(
        "nothing_skipped",
        forall(Offset, Epoch, Epoch, lambda o, e, of: (position(o, e) & log(o, of) & (of <= e)) >> processed(o, of)),
        meaning="A consumer that has resumed since the last power cut is past no record that its group has not processed.",
        source="KIP-320",
    ),
    auxiliary(
        "committed_is_processed",
        forall(Offset, Epoch, Epoch, lambda o, e, of: (committed(o, e) & log(o, of) & (of <= e)) >> processed(o, of)),
        meaning="The records below both the committed offset and the end of its epoch are processed.",
    ),
    auxiliary(
        "position_is_in_log",
        forall(
            Offset, Epoch, lambda o, e: (position(o, e) | committed(o, e)) >> (begun(e) & (current(e) >> stored(o)))
        ),
        meaning="Only a position of an earlier epoch can be beyond the end of the log.",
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
    relations=(begun, current, log, processed, position, committed),
    initial=(),
    actions=(power_cut, append, process, commit, resume),
    invariants=INVARIANTS,
    reachable=(
        Reachable(
            "offset_outlives_record",
            exists(Offset, Epoch, Epoch, lambda o, e, of: committed(o, e) & log(o, of) & (e < of)),
            "A new record has an offset below the committed one.",
        ),
    ),
    configurations=(Configuration({"Offset": 2, "Epoch": 3}, distinct=1_585, depth=18),),
    proved=True,
)
