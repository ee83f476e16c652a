"""The disks of replicas, with power cuts and moves: durable stays durable, and a loss is not silent. It adds to `replication-healing`.

A replica first has a record in its page cache, then synced, and then *noted* in its manifest. The code keeps a synced end and a noted
end. The model has both for each single record, because no rule needs their order. A power cut takes records that are not synced.

Each opening of a log compares the files with the notes. A noted record that the files lack is *missing*, unless the log keeps its place
for a repair. A replica with a missing record leads only after it has reported that (`loss_is_reported`). A note follows its sync, so a
power cut alone never gives this verdict (`no_false_loss`), and never stops a partition.

A move takes the partition from a replica, but not yet its files. That replica deletes a record only after a leader has confirmed it, and
a leader confirms only what it has synced. The leader may itself be moved away before its response arrives (`durable_stays`).

Any replica of the partition may lead here, also several at once. `replication-healing` says which one should, and which records a follower
gives up. An offset stands for one record. Retention and compaction are outside the model. So is the window in which a record is synced but
not noted: a fault that takes it then passes for a torn write.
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
    relation,
    safety,
    when,
)

Replica = Sort("Replica")
Offset = Sort("Offset", ordered=True)

member = relation("member", Replica, meaning="the metadata gives the partition to the replica")
opened = relation("opened", Replica, meaning="the log of the replica is open")
leader = relation("leader", Replica, meaning="the replica acts as a leader")
committed = relation("committed", Offset, meaning="the record was committed")
log = relation("log", Replica, Offset, meaning="the files of the log have the record, perhaps only in the page cache")
synced = relation("synced", Replica, Offset, meaning="the record is below the synced end")
noted = relation("noted", Replica, Offset, meaning="the record is below the end in the manifest or in the checkpoint")
aside = relation("aside", Replica, Offset, meaning="the replica has a synced copy of the record outside of its log")
damaged = relation("damaged", Replica, Offset, meaning="the log keeps the place of the record for a repair")
missing = relation("missing", Replica, Offset, meaning="the verdict of the opening: the log has lost the record")
reported = relation("reported", Replica, meaning="the controller or the operator knows the verdict of this opening")
confirmed = relation("confirmed", Replica, Offset, meaning="messages: a leader tells a former replica that it has it")
durable = ghost("durable", Offset, meaning="the record was committed, and a member had synced it")
struck = ghost("struck", Offset, meaning="a fault other than a power cut has hit a copy of the record")
lost = ghost("lost", Replica, Offset, meaning="a fault has taken the noted record, and the loss has not ended")

RELATIONS = (
    *(member, opened, leader, committed, log, synced, noted, aside, damaged, missing, reported, confirmed),
    *(durable, struck, lost),
)


def closing(replica: Variable) -> tuple[Update, ...]:
    """The next opening finds its own verdict."""
    return opened.remove(replica), leader.remove(replica), missing.remove(replica, ...), reported.remove(replica)


def removing(replica: Variable, offset: Variable) -> tuple[Update, ...]:
    """The record leaves the files of the log."""
    return log.remove(replica, offset), synced.remove(replica, offset)


def forgetting(replica: Variable, offset: Variable) -> tuple[Update, ...]:
    """The replica no longer expects the record."""
    return noted.remove(replica, offset), missing.remove(replica, offset), lost.remove(replica, offset)


# records and notes


@action(Replica, Offset)
def store(replica: Variable, offset: Variable) -> Step:
    """The files get a record: by an append, a fetch or a repair, or with a copy of the directory."""
    return Step(
        updates=(
            log.insert(replica, offset),
            *(damaged.remove(replica, offset), missing.remove(replica, offset), lost.remove(replica, offset)),
        ),
    )


@action(Replica, Offset)
def commit(replica: Variable, offset: Variable) -> Step:
    """The high watermark of a leader passes a record. That needs no sync."""
    is_synced = exists(Replica, lambda r: member(r) & synced(r, offset))
    return Step(
        requires=(leader(replica), log(replica, offset)),
        updates=(committed.insert(offset), durable.insert(offset, where=lambda: is_synced)),
    )


@action(Replica, Offset)
def sync(replica: Variable, offset: Variable) -> Step:
    """A record reaches the disk."""
    return Step(
        requires=(log(replica, offset),),
        updates=(
            synced.insert(replica, offset),
            durable.insert(offset, where=lambda: committed(offset) & member(replica)),
        ),
    )


@action(Replica, Offset)
def note(replica: Variable, offset: Variable) -> Step:
    """The noted end passes a record, at any time after its sync."""
    return Step(
        requires=(log(replica, offset), when(Fix.NOTE_AFTER_SYNC, synced(replica, offset))),
        updates=(noted.insert(replica, offset),),
    )


@action(Replica, Offset)
def announce_removal(replica: Variable, offset: Variable) -> Step:
    """A replica lowers its noted end, because it will give up a record. That must not hide a loss."""
    return Step(
        requires=(log(replica, offset) | damaged(replica, offset),),
        updates=(noted.remove(replica, offset),),
    )


@action(Replica, Offset)
def set_aside(replica: Variable, offset: Variable) -> Step:
    """A replica copies a record out of its log, and syncs the copy."""
    return Step(requires=(log(replica, offset),), updates=(aside.insert(replica, offset),))


@action(Replica, Offset)
def truncate(replica: Variable, offset: Variable) -> Step:
    """A replica gives up a record. It sets one aside first that may be committed, as `replication-healing` proves."""
    return Step(
        requires=(~noted(replica, offset), (committed(offset) & synced(replica, offset)) >> aside(replica, offset)),
        updates=removing(replica, offset),
    )


@action(Replica, Offset)
def remove_aside(replica: Variable, offset: Variable) -> Step:
    """The log has the record again, so its copy goes."""
    return Step(requires=(member(replica), synced(replica, offset)), updates=(aside.remove(replica, offset),))


# openings and their verdicts


@action(Replica)
def open_log(replica: Variable) -> Step:
    """An opening compares the files with the notes."""
    return Step(
        requires=(member(replica), ~opened(replica)),
        updates=(
            opened.insert(replica),
            missing.assign(replica, ..., to=lambda o: noted(replica, o) & ~log(replica, o) & ~damaged(replica, o)),
        ),
    )


@action(Replica)
def close_log(replica: Variable) -> Step:
    """The process ends, or closes the log. The page cache stays."""
    return Step(updates=closing(replica))


@action(Replica)
def report(replica: Variable) -> Step:
    """The controller notes the loss. An only replica that has set the records aside lets health name them instead."""
    return Step(requires=(exists(Offset, lambda o: missing(replica, o)),), updates=(reported.insert(replica),))


@action(Replica)
def lead(replica: Variable) -> Step:
    """A replica begins to lead."""
    return Step(
        requires=(opened(replica), forall(Offset, lambda o: missing(replica, o) >> reported(replica))),
        updates=(leader.insert(replica),),
    )


@action(Replica)
def resign(replica: Variable) -> Step:
    """A replica no longer leads."""
    return Step(updates=(leader.remove(replica),))


@action(Replica, Offset)
def accept_loss(replica: Variable, offset: Variable) -> Step:
    """The partition goes on without a record whose loss is reported."""
    return Step(requires=(missing(replica, offset), reported(replica)), updates=forgetting(replica, offset))


@action(Replica, Offset)
def catch_up(replica: Variable, offset: Variable) -> Step:
    """A follower is in sync without the record, or has copied another one. Its log is then as good as that of its leader."""
    return Step(requires=(missing(replica, offset), ~leader(replica)), updates=forgetting(replica, offset))


# moves


@action(Replica)
def add_replica(replica: Variable) -> Step:
    """A move gives the partition to a replica. One that is moved back ignores the responses to its earlier questions."""
    return Step(updates=(member.insert(replica), confirmed.remove(replica, ...)))


@action(Replica)
def remove_replica(replica: Variable) -> Step:
    """A move takes the partition from a replica. Its files stay."""
    return Step(requires=(~opened(replica),), updates=(member.remove(replica),))


@action(Replica, Replica, Offset)
def confirm(source: Variable, former: Variable, offset: Variable) -> Step:
    """A leader tells a former replica that it has a record. It may not know that its own copy is damaged."""
    has_it = log(source, offset) & when(Fix.MOVE_WAITS_FOR_SYNC, synced(source, offset))
    return Step(
        requires=(leader(source), ~member(former), has_it | damaged(source, offset)),
        updates=(confirmed.insert(former, offset),),
    )


@action(Replica, Offset)
def delete(replica: Variable, offset: Variable) -> Step:
    """A former replica deletes its copy, at any later time."""
    return Step(
        requires=(confirmed(replica, offset),),
        updates=(*removing(replica, offset), noted.remove(replica, offset), lost.remove(replica, offset)),
    )


@action(Replica, Offset)
def forget_folder(replica: Variable, offset: Variable) -> Step:
    """A former replica drops its note of a record."""
    return Step(requires=(~member(replica),), updates=(noted.remove(replica, offset), lost.remove(replica, offset)))


# faults


@action(Replica, Offset)
def power_cut(replica: Variable, first_lost: Variable) -> Step:
    """The power fails, and the records from `first_lost` on are gone unless they were synced."""
    return Step(
        updates=(*closing(replica), log.remove(replica, ..., where=lambda o: (first_lost <= o) & ~synced(replica, o)))
    )


@action(Replica, Offset)
def damage(replica: Variable, offset: Variable) -> Step:
    """A fault takes a record from the log, also a synced one: it hits its bytes, its file, or a record before it in the tail."""
    return Step(
        requires=(log(replica, offset),),
        updates=(*removing(replica, offset), damaged.insert(replica, offset), struck.insert(offset)),
    )


@action(Replica, Offset)
def end_before(replica: Variable, offset: Variable) -> Step:
    """The damage is such that the log cannot keep the place of the record, and ends before it."""
    return Step(
        requires=(~opened(replica), damaged(replica, offset)),
        updates=(damaged.remove(replica, offset), lost.insert(replica, offset, where=lambda: noted(replica, offset))),
    )


@action(Replica, Offset)
def lose_note(replica: Variable, offset: Variable) -> Step:
    """A power cut takes a note that was not synced, or a fault takes the manifest or puts an older one in its place."""
    return Step(updates=(noted.remove(replica, offset), lost.remove(replica, offset)))


@action(Replica, Offset)
def lose_aside(replica: Variable, offset: Variable) -> Step:
    """A fault takes a record that was set aside, or an operator discards it."""
    return Step(requires=(aside(replica, offset),), updates=(aside.remove(replica, offset), struck.insert(offset)))


ACTIONS = (
    *(store, commit, sync, note, announce_removal, set_aside, truncate, remove_aside),
    *(open_log, close_log, report, lead, resign, accept_loss, catch_up),
    *(add_replica, remove_replica, confirm, delete, forget_folder),
    *(power_cut, damage, end_before, lose_note, lose_aside),
)


def is_owed(offset: Variable) -> Formula:
    """The record was durable, and only power cuts have happened to it."""
    return durable(offset) & ~struck(offset)


GUARANTEES = (
    safety(
        "durable_stays",
        forall(Offset, lambda o: is_owed(o) >> exists(Replica, lambda r: synced(r, o) | aside(r, o))),
        meaning="A committed record that was durable stays durable on some disk, through all moves and power cuts.",
        source="this design",
    ),
    safety(
        "loss_is_found",
        forall(Replica, Offset, lambda r, o: (lost(r, o) & opened(r)) >> missing(r, o)),
        meaning="Each opening finds a loss below the noted end, until that loss has ended.",
        source="Protocol-Aware Recovery for Consensus-Based Storage (FAST 2018)",
    ),
    safety(
        "loss_is_reported",
        forall(Replica, Offset, lambda r, o: (lost(r, o) & leader(r)) >> reported(r)),
        meaning="A replica that has lost a noted record leads only after it has reported that.",
        source="this design",
    ),
    safety(
        "no_false_loss",
        forall(Replica, Offset, lambda r, o: missing(r, o) >> struck(o)),
        meaning="After crashes and power cuts alone, no opening finds a loss.",
        source="this design",
    ),
)

LEMMAS = (
    auxiliary(
        "leader_is_member",
        forall(Replica, lambda r: (leader(r) >> opened(r)) & (opened(r) >> member(r))),
        meaning="Only a member opens its log, and only an open log leads.",
    ),
    auxiliary(
        "confirmed_is_former",
        forall(Replica, Offset, lambda r, o: confirmed(r, o) >> ~member(r)),
        meaning="No member has the permission to delete.",
    ),
    auxiliary(
        "durable_is_committed",
        forall(Offset, lambda o: durable(o) >> committed(o)),
        meaning="Only committed records must stay.",
    ),
    auxiliary(
        "one_copy_is_needed",
        forall(
            Offset, lambda o: is_owed(o) >> exists(Replica, lambda r: aside(r, o) | (synced(r, o) & ~confirmed(r, o)))
        ),
        meaning="No leader has allowed the deletion of the last durable copy.",
    ),
    auxiliary(
        "synced_is_stored",
        forall(Replica, Offset, lambda r, o: synced(r, o) >> log(r, o)),
        meaning="The synced end is not beyond the end of the log.",
    ),
    auxiliary(
        "noted_is_synced",
        forall(Replica, Offset, lambda r, o: (damaged(r, o) | (noted(r, o) & ~synced(r, o))) >> struck(o)),
        meaning="Without a fault, nothing is damaged, and the noted end is not beyond the synced end.",
    ),
    auxiliary(
        "damaged_is_not_stored",
        forall(Replica, Offset, lambda r, o: damaged(r, o) >> ~log(r, o)),
        meaning="A damaged record is no copy.",
    ),
    auxiliary(
        "lost_is_noted",
        forall(Replica, Offset, lambda r, o: lost(r, o) >> (noted(r, o) & ~log(r, o) & ~damaged(r, o))),
        meaning="The note of a lost record stays, so the next opening finds the loss again.",
    ),
)

_ANY_COMMIT = "the guarantees hold for any record that counts as committed; the other models say which ones may"
_ENDS_A_LOSS = "this says when a loss may end, so no guarantee can ask for it; traces check that the code keeps to it"
_VERDICT_STAYS = "a verdict that stays does no harm; the replica only needs a report before it leads"
_COPY_STAYS = "a copy that stays does no harm; it only costs space"
_FAULT_EXCUSES = "after this fault, no guarantee asks for a copy of the record"

MODEL = Model(
    name="replication-disks",
    title="Replication with power cuts and moves",
    description=__doc__ or "",
    relations=RELATIONS,
    initial=(),
    actions=ACTIONS,
    invariants=(*GUARANTEES, *LEMMAS),
    reachable=(
        Reachable(
            "moved",
            exists(Replica, Offset, lambda r, o: is_owed(o) & confirmed(r, o) & ~log(r, o)),
            "A former replica has no copy of a durable record, and a leader has confirmed it.",
        ),
        Reachable(
            "leads_with_a_loss",
            exists(Replica, Offset, lambda r, o: leader(r) & lost(r, o)),
            "A replica leads although it has lost a noted record.",
        ),
    ),
    configurations=(Configuration({"Replica": 2, "Offset": 1}, distinct=25_511, depth=28, symmetric=True),),
    redundant={
        "commit requires leader(replica)": _ANY_COMMIT,
        "commit requires log(replica, offset)": _ANY_COMMIT,
        "set_aside requires log(replica, offset)": "one more copy does no harm",
        "open_log requires ¬opened(replica)": "a second comparison of an open log would do no harm",
        "accept_loss requires missing(replica, offset)": _ENDS_A_LOSS,
        "accept_loss requires reported(replica)": _ENDS_A_LOSS,
        "catch_up requires missing(replica, offset)": _ENDS_A_LOSS,
        "catch_up requires ¬leader(replica)": _ENDS_A_LOSS,
        "forget_folder requires ¬member(replica)": _ENDS_A_LOSS,
        "accept_loss updates missing": _VERDICT_STAYS,
        "catch_up updates missing": _VERDICT_STAYS,
        "announce_removal updates noted": "a note that stays only keeps the record in the log",
        "forget_folder updates noted": "the note of a former replica matters only if it is moved back",
        "truncate updates log": _COPY_STAYS,
        "delete updates log": _COPY_STAYS,
        "remove_aside updates aside": _COPY_STAYS,
        "lose_aside requires aside(replica, offset)": _FAULT_EXCUSES,
        "lose_aside updates aside": _FAULT_EXCUSES,
    },
    proved=True,
)
