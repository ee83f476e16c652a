"""Resets of a group whose worker has the guarantee "inbox": each message has its effect once, and none is left out.

A message can have several records, in any partitions: its sender writes it twice, or an operator redrives its dead
letter. The store has the id of each message that has had its effect. To rebuild a table, an operator undoes the effects
of some records, and resets the offsets. Their ids stay in the store, which has only hashes and cannot tell which are
undone.

So each reset begins a *pass*, and the store has each id together with the pass of its effect. For each record, only the
ids from a certain pass on count. That is the first pass, until a reset takes back the effect of this very record. A
record that was skipped, or became a dead letter, keeps its pass, because another record may have an effect that stays.
A dead letter names the pass of its record, and so does its redriven copy. A record without an id gets one when a reset
takes it back, because it may have a copy by then.

A reset takes back any set of records, and the worker takes records in any order, or never. This includes resets to each
offset of any partitions, also forward. A *rebuild* takes back all records. Only then may records be gone, as after
compaction, and may the store be new.

The model leaves out: ids that expire, ids from `id=`, which no reset takes back, a message whose last record is
deleted, and records that are deleted while the group still needs them. The effect, the id and the finished offset are
one step, as the model `delivery` allows.

The proof uses two facts. While a message has an effect, its id counts for all its records and letters
(`effect_counts_for_records`, `effect_counts_for_letters`). And a record without an id is the only one of its message
(`without_id_is_alone`).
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
    choice,
    exists,
    forall,
    only_with,
    relation,
    safety,
    when,
)

Message = Sort("Message")
Record = Sort("Record")
Pass = Sort("Pass", ordered=True)

used = relation("used", Record, meaning="the record is in the topic")
holds = relation("holds", Record, Message, meaning="the record has the message")
without_id = relation("without_id", Record, meaning="the worker neither looks up nor saves an id for the record")
finished = relation("finished", Record, meaning="the worker needs to do nothing more for the record")
effect = relation("effect", Record, meaning="the handler's effect for the record is committed, and not undone")
begun = relation("begun", Pass, meaning="the pass has begun")
known = relation("known", Message, Pass, meaning="the store has the id of the message from this pass or a later one")
void = relation("void", Record, Pass, meaning="the ids from this pass do not count for the record")
letter = relation("letter", Message, Pass, meaning="a dead letter has the message, and names this pass")
chosen = choice("chosen", Record, meaning="the records that a reset takes back, or that a rebuild no longer finds")

RELATIONS = (used, holds, without_id, finished, effect, begun, known, void, letter, chosen)


def is_written(message: Variable) -> Formula:
    """A record has the message."""
    return exists(Record, lambda r: holds(r, message))


def is_next(new: Variable) -> Formula:
    """The pass is the next one to begin."""
    return ~begun(new) & forall(Pass, lambda p: (p < new) >> begun(p))


def is_copy(record: Variable, message: Variable) -> Formula:
    """The store has the id of the message from a pass that counts for the record."""
    return exists(Pass, lambda p: known(message, p) & ~void(record, p))


def will_run(record: Variable, message: Variable) -> Formula:
    """The handler is still to get the record."""
    return holds(record, message) & ~finished(record) & ~is_copy(record, message)


@action(Record, Message)
def produce(record: Variable, message: Variable) -> Step:
    """An ordinary producer writes a new message, which has no id."""
    return Step(
        requires=(~used(record), ~is_written(message), exists(Pass, lambda p: begun(p))),  # noqa: PLW0108  # the lambda names the variable
        updates=(used.insert(record), holds.insert(record, message), without_id.insert(record)),
    )


@action(Record, Message)
def send(record: Variable, message: Variable) -> Step:
    """A worker sends a message with an automatic id, perhaps not for the first time."""
    return Step(
        requires=(
            ~used(record),
            forall(Record, lambda r: holds(r, message) >> ~without_id(r)),
            exists(Pass, lambda p: begun(p)),  # noqa: PLW0108  # the lambda names the variable
        ),
        updates=(used.insert(record), holds.insert(record, message)),
    )


@action(Record, Message)
def run(record: Variable, message: Variable) -> Step:
    """One transaction commits the effect, the finished offset, and the id with the newest pass."""
    return Step(
        requires=(will_run(record, message),),
        updates=(
            effect.insert(record),
            finished.insert(record),
            known.insert(message, ..., where=lambda p: begun(p) & ~without_id(record)),
        ),
    )


@action(Record, Message)
def skip(record: Variable, message: Variable) -> Step:
    """The worker skips a copy."""
    return Step(requires=(holds(record, message), is_copy(record, message)), updates=(finished.insert(record),))


@action(Record, Message, Pass)
def fail(record: Variable, message: Variable, named: Variable) -> Step:
    """The handler fails for the last time. The dead letter names a pass that counts for the record."""
    return Step(
        requires=(will_run(record, message), begun(named), when(Fix.RESET_PASS_IN_LETTER, ~void(record, named))),
        updates=(
            finished.insert(record),
            letter.insert(message, named),
            void.insert(record, ..., where=lambda p: p < named),
        ),
    )


@action(Record, Message, Pass)
def redrive(record: Variable, message: Variable, named: Variable) -> Step:
    """An operator redrives any dead letter, perhaps not for the first time."""
    return Step(
        requires=(~used(record), letter(message, named)),
        updates=(
            used.insert(record),
            holds.insert(record, message),
            void.insert(record, ..., where=lambda p: p < named),
        ),
    )


@action(Pass)
def reset(new: Variable) -> Step:
    """An operator undoes the effects of some records, and resets the offsets so that the worker reads them again.

    The first start of the group is a reset of no records.
    """

    def is_taken_back(record: Variable) -> Formula:
        return chosen(record) & when(Fix.RESET_KEEPS_COPIES_SKIPPED, effect(record), finished(record))

    return Step(
        requires=(is_next(new),),
        updates=(
            begun.insert(new),
            effect.remove(..., where=lambda r: chosen(r)),  # noqa: PLW0108  # the lambda names the variable
            finished.remove(..., where=lambda r: chosen(r)),  # noqa: PLW0108  # the same
            only_with(Fix.RESET_VOIDS_IDS, void.insert(..., ..., where=lambda r, p: is_taken_back(r) & (p < new))),
            only_with(Fix.RESET_GIVES_IDS, without_id.remove(..., where=lambda r: chosen(r) & finished(r))),
        ),
    )


def rebuilt(new: Variable) -> Step:
    """All effects are undone, and all records that still exist are read again."""
    return Step(
        requires=(
            is_next(new),
            forall(Message, lambda m: is_written(m) >> exists(Record, lambda r: holds(r, m) & ~chosen(r))),
        ),
        updates=(
            begun.insert(new),
            used.remove(..., where=lambda r: chosen(r)),  # noqa: PLW0108  # the lambda names the variable
            effect.remove(...),
            finished.remove(...),
            without_id.remove(...),
            holds.remove(..., ..., where=lambda r, _m: chosen(r)),
            void.assign(..., ..., to=lambda r, p: used(r) & ~chosen(r) & (p < new)),
        ),
    )


@action(Pass)
def rebuild(new: Variable) -> Step:
    """An operator undoes all effects, and resets each partition to its start. Compaction has deleted some copies."""
    return rebuilt(new)


@action(Pass)
def replace_store(new: Variable) -> Step:
    """A rebuild with an empty store."""
    step = rebuilt(new)
    return Step(requires=step.requires, updates=(*step.updates, known.remove(..., ...)))


ACTIONS = (produce, send, run, skip, fail, redrive, reset, rebuild, replace_store)

GUARANTEES = (
    safety(
        "effect_once",
        forall(
            Record, Record, Message, lambda r, s, m: (holds(r, m) & holds(s, m) & effect(r) & effect(s)) >> (r == s)
        ),
        meaning="A message has at most one effect that is not undone, however many records it has.",
        source="Tautolog's worker",
    ),
    safety(
        "none_left_out",
        forall(
            Message,
            lambda m: (
                is_written(m)
                >> (
                    exists(Record, lambda r: (holds(r, m) & effect(r)) | will_run(r, m))
                    | exists(Pass, lambda p: letter(m, p) & ~known(m, p))
                )
            ),
        ),
        meaning="Each message has its effect, or the handler is still to get it, or gets it after a redrive.",
        source="Tautolog's worker",
    ),
)

LEMMAS = (
    auxiliary(
        "one_message",
        forall(Record, Message, Message, lambda r, m, n: (holds(r, m) & holds(r, n)) >> (used(r) & (m == n))),
        meaning="A record with a message is in the topic, and has no other.",
    ),
    auxiliary(
        "only_written_records",
        forall(Record, Pass, lambda r, p: (finished(r) | without_id(r) | void(r, p)) >> used(r)),
        meaning="Nothing is known about a record before it is written.",
    ),
    auxiliary(
        "effect_is_finished",
        forall(Record, lambda r: effect(r) >> finished(r)),
        meaning="A record with an effect is finished.",
    ),
    auxiliary(
        "passes_in_order",
        forall(Pass, Pass, lambda p, q: ((p < q) & begun(q)) >> begun(p)),
        meaning="The passes begin in their order.",
    ),
    auxiliary(
        "only_begun_passes",
        forall(Message, Pass, lambda m, p: (known(m, p) | letter(m, p)) >> (begun(p) & is_written(m))),
        meaning="Ids and letters name written messages, and passes that have begun.",
    ),
    auxiliary(
        "known_in_earlier_passes",
        forall(Message, Pass, Pass, lambda m, p, q: ((p < q) & known(m, q)) >> known(m, p)),
        meaning="An id from a pass also counts as one from each earlier pass.",
    ),
    auxiliary(
        "earlier_passes_are_void",
        forall(Record, Pass, Pass, lambda r, p, q: ((p < q) & void(r, q)) >> void(r, p)),
        meaning="The passes that count for a record are those from one pass on.",
    ),
    auxiliary(
        "newest_pass_counts",
        forall(Record, lambda r: used(r) >> exists(Pass, lambda p: begun(p) & ~void(r, p))),
        meaning="The newest pass counts for each record.",
    ),
    auxiliary(
        "without_id_is_alone",
        forall(
            *(Record, Record, Message, Pass),
            lambda r, s, m, p: (
                (holds(r, m) & without_id(r) & (effect(r) | ~finished(r)))
                >> ((holds(s, m) >> (r == s)) & ~letter(m, p) & ~known(m, p))
            ),
        ),
        meaning="A record without an id has no copy, unless it has become a dead letter.",
    ),
    auxiliary(
        "effect_counts_for_records",
        forall(
            *(Record, Record, Message),
            lambda r, s, m: (holds(r, m) & effect(r) & ~without_id(r) & holds(s, m)) >> is_copy(s, m),
        ),
        meaning="While a message has an effect, the worker skips all its records.",
    ),
    auxiliary(
        "effect_counts_for_letters",
        forall(Record, Message, Pass, lambda r, m, p: (holds(r, m) & effect(r) & letter(m, p)) >> known(m, p)),
        meaning="While a message has an effect, the worker skips the copies of all its dead letters.",
    ),
)

MODEL = Model(
    name="delivery-resets",
    title="Resets and redriven dead letters of a worker",
    description=__doc__ or "",
    relations=RELATIONS,
    initial=(),
    actions=ACTIONS,
    invariants=(*GUARANTEES, *LEMMAS),
    reachable=(
        Reachable(
            "effect_again",
            exists(Record, Pass, lambda r, p: effect(r) & void(r, p)),
            "A record has an effect although the ids of an earlier pass do not count for it.",
        ),
        Reachable(
            "copy_skipped",
            exists(
                *(Record, Record, Message, Pass),
                lambda r, s, m, p: holds(r, m) & holds(s, m) & letter(m, p) & effect(r) & finished(s) & ~effect(s),
            ),
            "A message has a dead letter, a record with an effect, and another finished record.",
        ),
    ),
    configurations=(Configuration({"Message": 1, "Record": 3, "Pass": 3}, distinct=7_097, depth=14),),
    redundant={"replace_store updates known": "the guarantees hold whether a rebuild keeps the ids or not"},
    proved=True,
)
