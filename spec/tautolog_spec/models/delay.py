"""Delayed messages of a worker: no handler gets a message before its time, none is lost, and each has its effect once.

A worker writes a delayed message to the *wait topic*, and then commits its offset. After a crash between the two, the
next worker writes it again. The *mover* copies a record to another place in the wait topic, or to the *due topic* when
its clock says that the message is due. One transaction has the copy and the mover's new position. Each worker may
become the mover at any time: it fences the earlier ones, and then reads the positions. A worker that reads the due topic
looks at its own clock again. It commits the effect together with the id of the message, and skips a known id. Records
before the positions are deleted.

Each worker has its own clock, which may jump to any value. A transaction is one step, as the model `transactions`
allows. A crash needs no action, because a worker may stop for ever, write a message again, or fence again.

The model has no levels: the mover may copy any record at any time. This includes each order that levels allow, so the
guarantees do not depend on the lengths of the levels. How late a message comes does depend on them, and is only
simulated. With the guarantee "transactional", a message is written in the transaction of its offset, and so only once.
Then `due_once` alone gives one effect, without ids.

The proof uses two facts. The mover that is not fenced knows the stored positions (`mover_knows_positions`). So each
write has one copy that is not passed or is in the due topic (`one_open_copy`).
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

Worker = Sort("Worker")
Message = Sort("Message")
Record = Sort("Record", ordered=True)
Time = Sort("Time", ordered=True)

deliver_at = relation("deliver_at", Message, Time, meaning="the message was sent, with this time in its header")
committed = relation("committed", Message, meaning="the group's offset in the source topic is after the message")
clock = relation("clock", Worker, Time, meaning="the worker's time of day")
used = relation("used", Record, meaning="the record was written")
holds = relation("holds", Record, Message, meaning="the record of the wait topic or the due topic has the message")
due = relation("due", Record, meaning="the record is in the due topic")
passed = relation("passed", Record, meaning="the stored position of its partition is after the record")
deleted = relation("deleted", Record, meaning="the record is deleted")
unfenced = relation("unfenced", Worker, meaning="the worker has the latest epoch of the mover's transactional id")
moving = relation("moving", Worker, meaning="the worker has read the positions")
seen = relation("seen", Worker, Record, meaning="the position in the worker's memory is after the record")
known = relation("known", Message, meaning="the store has the id of the message")
descends = ghost(
    "descends",
    Record,
    Record,
    meaning="the first record is the second one or a copy of it, which a worker wrote from the source topic",
)
effect = ghost("effect", Record, Time, meaning="a handler has run for the record, at this time of its worker's clock")

RELATIONS = (
    deliver_at,
    committed,
    clock,
    used,
    holds,
    due,
    passed,
    deleted,
    unfenced,
    moving,
    seen,
    known,
    descends,
    effect,
)


def is_next(record: Variable) -> Formula:
    """The record is the next one to be written."""
    return ~used(record) & forall(Record, lambda r: (r < record) >> used(r))


def reached(message: Variable, now: Variable) -> Formula:
    """The message is due at this time."""
    return forall(Time, lambda t: deliver_at(message, t) >> (t <= now))


def waits(message: Variable) -> Formula:
    """A record with the message exists, and will be read."""
    return exists(Record, lambda r: holds(r, message) & ~passed(r) & ~deleted(r))


def is_open(record: Variable) -> Formula:
    """The record has no copy."""
    return due(record) | ~passed(record)


@action(Message, Time)
def send(message: Variable, time: Variable) -> Step:
    """A producer sends a message with the header `tautolog.deliver_at`."""
    return Step(
        requires=(forall(Time, lambda t: ~deliver_at(message, t)),), updates=(deliver_at.insert(message, time),)
    )


@action(Worker, Time)
def set_clock(worker: Variable, time: Variable) -> Step:
    """The clock of a worker goes on, or jumps forward or back."""
    return Step(requires=(), updates=(clock.assign(worker, ..., to=lambda t: t == time),))


@action(Message, Record)
def write(message: Variable, record: Variable) -> Step:
    """A worker writes a message from the source topic to the wait topic, perhaps not for the first time."""
    return Step(
        requires=(exists(Time, lambda t: deliver_at(message, t)), is_next(record)),
        updates=(used.insert(record), holds.insert(record, message), descends.insert(record, record)),
    )


@action(Message)
def commit(message: Variable) -> Step:
    """A worker commits the offset of a message whose write was acknowledged. Then retention may delete the original."""
    return Step(requires=(exists(Record, lambda r: holds(r, message)),), updates=(committed.insert(message),))


@action(Worker)
def fence(worker: Variable) -> Step:
    """A worker begins as the mover: it takes a new epoch, and forgets the positions that it had."""
    return Step(
        requires=(),
        updates=(
            unfenced.assign(..., to=lambda w: w == worker),
            only_with(Fix.DELAY_READ_AFTER_FENCE, moving.remove(worker)),
        ),
    )


@action(Worker)
def read_positions(worker: Variable) -> Step:
    """The worker reads the stored positions."""
    return Step(
        requires=(),
        updates=(moving.insert(worker), seen.assign(worker, ..., to=lambda r: passed(r) & ~due(r))),
    )


def may_move(worker: Variable, record: Variable, copy: Variable, message: Variable) -> tuple[Formula, ...]:
    """The mover has read a record of the wait topic, and Kafka accepts its transaction."""
    fetched = holds(record, message), ~due(record), ~seen(worker, record)
    return unfenced(worker), moving(worker), *fetched, is_next(copy)


def moved(worker: Variable, record: Variable, copy: Variable, message: Variable) -> tuple[Update, ...]:
    """The transaction has the copy and the position."""
    return (
        used.insert(copy),
        holds.insert(copy, message),
        descends.assign(copy, ..., to=lambda r: descends(record, r)),
        seen.insert(worker, record),
        only_with(Fix.DELAY_POSITION_IN_TRANSACTION, passed.insert(record)),
    )


@action(Worker, Record, Record, Message)
def hop(worker: Variable, record: Variable, copy: Variable, message: Variable) -> Step:
    """The mover copies a record to another level of the wait topic."""
    return Step(requires=may_move(worker, record, copy, message), updates=moved(worker, record, copy, message))


@action(Worker, Record, Record, Message, Time)
def release(worker: Variable, record: Variable, copy: Variable, message: Variable, now: Variable) -> Step:
    """The mover copies a record to the due topic, because its clock has reached the time of the message."""
    return Step(
        requires=(*may_move(worker, record, copy, message), clock(worker, now), reached(message, now)),
        updates=(*moved(worker, record, copy, message), due.insert(copy)),
    )


@action(Worker, only_without=Fix.DELAY_POSITION_IN_TRANSACTION)
def save_positions(worker: Variable) -> Step:
    """The mover stores its positions from time to time."""
    return Step(requires=(unfenced(worker),), updates=(passed.insert(..., where=lambda r: seen(worker, r)),))


@action(Worker, Record, Message, Time)
def handle(worker: Variable, record: Variable, message: Variable, now: Variable) -> Step:
    """A worker runs the handler for a record of the due topic. The store commits the effect and the id together."""
    return Step(
        requires=(
            due(record),
            holds(record, message),
            ~known(message),
            clock(worker, now),
            when(Fix.DELAY_CHECK_BEFORE_RUN, reached(message, now)),
        ),
        updates=(effect.insert(record, now), known.insert(message)),
    )


@action(Record, Message)
def finish(record: Variable, message: Variable) -> Step:
    """A worker commits the offset of a record of the due topic, whose id the store has."""
    return Step(requires=(due(record), holds(record, message), known(message)), updates=(passed.insert(record),))


@action(Record)
def delete(record: Variable) -> Step:
    """A worker deletes a record before the stored position. The two topics have no retention."""
    return Step(
        requires=(when(Fix.DELAY_NO_RETENTION, passed(record), used(record)),), updates=(deleted.insert(record),)
    )


ACTIONS = (send, set_clock, write, commit, fence, read_positions, hop, release, save_positions, handle, finish, delete)

GUARANTEES = (
    safety(
        "never_early",
        forall(Record, Message, Time, lambda r, m, t: (effect(r, t) & holds(r, m)) >> reached(m, t)),
        meaning="When a handler gets a message, the clock of its worker has reached the time of the message.",
        source="Tautolog's worker",
    ),
    safety(
        "never_lost",
        forall(
            Message,
            lambda m: committed(m) >> (waits(m) | exists(Record, Time, lambda r, t: holds(r, m) & effect(r, t))),
        ),
        meaning="A message whose offset is committed still waits, or has had its effect.",
        source="Tautolog's worker",
    ),
    safety(
        "due_once",
        forall(
            *(Record, Record, Record), lambda r, s, f: (due(r) & due(s) & descends(r, f) & descends(s, f)) >> (r == s)
        ),
        meaning="Each write to the wait topic gives at most one record in the due topic.",
        source="Tautolog's worker",
    ),
    safety(
        "effect_once",
        forall(
            *(Record, Record, Message, Time, Time),
            lambda r, s, m, t, u: (holds(r, m) & holds(s, m) & effect(r, t) & effect(s, u)) >> ((r == s) & (t == u)),
        ),
        meaning="A message has at most one effect, even if it was written to the wait topic twice.",
        source="Tautolog's worker",
    ),
)

LEMMAS = (
    auxiliary(
        "one_message",
        forall(Record, Message, Message, lambda r, m, n: (holds(r, m) & holds(r, n)) >> (used(r) & (m == n))),
        meaning="A record with a message was written, and has no other.",
    ),
    auxiliary(
        "only_written_records",
        forall(
            *(Record, Record, Time),
            lambda r, s, t: (due(r) | passed(r) | effect(r, t) | descends(r, s) | descends(s, r)) >> used(r),
        ),
        meaning="Nothing is known about a record before it is written.",
    ),
    auxiliary(
        "written_was_sent",
        forall(Record, Message, lambda r, m: holds(r, m) >> exists(Time, lambda t: deliver_at(m, t))),
        meaning="Each written message has its time.",
    ),
    auxiliary(
        "deleted_is_passed",
        forall(Record, lambda r: deleted(r) >> passed(r)),
        meaning="Only records before the stored positions are deleted.",
    ),
    auxiliary(
        "mover_knows_positions",
        forall(Worker, Record, lambda w, r: (unfenced(w) & moving(w) & passed(r) & ~due(r)) >> seen(w, r)),
        meaning="The mover that is not fenced is not behind the stored positions.",
    ),
    auxiliary(
        "one_unfenced",
        forall(Worker, Worker, lambda w, v: (unfenced(w) & unfenced(v)) >> (w == v)),
        meaning="Kafka accepts the transactions of one mover.",
    ),
    auxiliary(
        "one_open_copy",
        forall(
            *(Record, Record, Record),
            lambda r, s, f: (is_open(r) & is_open(s) & descends(r, f) & descends(s, f)) >> (r == s),
        ),
        meaning="Of the records that come from one write, all but one were copied and passed.",
    ),
    auxiliary(
        "written_waits",
        forall(Record, Message, lambda r, m: holds(r, m) >> (waits(m) | known(m))),
        meaning="A written message waits until the store has its id.",
    ),
    auxiliary(
        "id_with_effect",
        forall(Message, lambda m: known(m).iff(exists(Record, Time, lambda r, t: holds(r, m) & effect(r, t)))),
        meaning="The store has the ids of exactly the messages with an effect.",
    ),
)

MODEL = Model(
    name="delay",
    title="Delayed messages of a worker",
    description=__doc__ or "",
    relations=RELATIONS,
    initial=(),
    actions=ACTIONS,
    invariants=(*GUARANTEES, *LEMMAS),
    reachable=(
        Reachable(
            "written_twice",
            exists(
                Record,
                Record,
                Message,
                lambda r, s, m: (r < s) & descends(r, r) & descends(s, s) & holds(r, m) & holds(s, m),
            ),
            "A message is written to the wait topic twice.",
        ),
        Reachable(
            "due_after_hop",
            exists(
                Record, Record, Record, lambda f, r, s: (f < r) & (r < s) & descends(r, f) & descends(s, f) & due(s)
            ),
            "A message hops, and then comes to the due topic.",
        ),
        Reachable(
            "all_deleted",
            exists(Message, lambda m: committed(m) & known(m) & forall(Record, lambda r: deleted(r))),  # noqa: PLW0108  # the lambda names the variable
            "A message has had its effect, and all its records are deleted.",
        ),
    ),
    configurations=(Configuration({"Worker": 2, "Message": 1, "Record": 3, "Time": 2}, distinct=54_228, depth=19),),
    redundant={
        "release requires ∀ t: Time. deliver_at(message, t) → t ≤ now": "the worker that runs the handler looks at the "
        "clock again; but it keeps an early message in memory, and with it the later ones of its key",
        "handle requires clock(worker, now)": "the clock could jump to that time before the step, and back after it",
    },
    proved=True,
)
