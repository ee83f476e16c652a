"""KRaft voters whose logs are damaged, as in "Protocol-Aware Recovery for Consensus-Based Storage".

This model uses the text of the model `quorum-disks`, and adds damage. A voter starts again, finds an invalid record,
and loses it together with all later ones, although it may have flushed and acknowledged them. If it forgot them, it
could form a quorum with a voter that has never had them, and a committed record would be lost.

So the voter keeps the end that its log has had. In the model, a lost record stays in `log` and is marked as `damaged`.
It still counts when the voter compares its log with that of a candidate. But the voter does not stand for election,
and neither acknowledges such a record nor appends behind it, until it has fetched it again or truncated it. So the
guarantees hold for damage on any number of voters. One intact voter can lead. If there is none, no leader is elected.

The model assumes that a voter notices each loss of a flushed record. The broker knows of flushed records only a moment
after their commit. Until then, damage during a power cut passes for a torn write.
"""

from __future__ import annotations

import attrs

from tautolog_spec.fixes import Fix
from tautolog_spec.language import (
    Configuration,
    Formula,
    Reachable,
    Step,
    Update,
    Variable,
    action,
    exists,
    forall,
    only_with,
    only_without,
    relation,
    safety,
)
from tautolog_spec.language.models import Action
from tautolog_spec.models.quorum_disks import MODEL as UNDAMAGED
from tautolog_spec.models.quorum_disks.actions import (
    Epoch,
    Offset,
    Replica,
    Value,
    agree,
    at,
    chosen,
    fetches_from,
    has,
    is_current_leader,
    leads,
    resigned,
    truncated,
)

damaged = relation("damaged", Replica, Offset, meaning="the voter has lost its record at the offset, and knows that")


def intact(voter: Variable) -> Formula:
    """The voter can read all records of its log."""
    return forall(Offset, lambda o: ~damaged(voter, o))


@action(Replica, Offset)
def damage(voter: Variable, offset: Variable) -> Step:
    """A voter starts again, and has lost its records from an offset on, also flushed ones.

    If it was the leader, it has resigned.
    """
    return Step(
        requires=(has(voter, offset),),
        updates=(
            only_with(Fix.QUORUM_KNOWN_LOSS, damaged.insert(voter, ..., where=lambda o: (offset <= o) & has(voter, o))),
            *(only_without(Fix.QUORUM_KNOWN_LOSS, update) for update in truncated(voter, offset)),
            resigned.insert(..., where=lambda e: leads(e, voter) & at(voter, e)),
        ),
    )


@action(Replica, Replica, Epoch, Offset)
def fetch_again(follower: Variable, leader: Variable, epoch: Variable, offset: Variable) -> Step:
    """A voter fetches a record that it has lost, and that the leader has."""
    return Step(
        requires=(*fetches_from(follower, leader, epoch), agree(follower, leader, offset)),
        updates=(damaged.remove(follower, offset),),
    )


def with_damage(act: Action) -> Action:
    """An action of `quorum-disks`, with what it requires of damage and does to it. Its first parameter is a voter."""
    voter, offset = act.parameters[0], act.parameters[-1]
    requires: tuple[Formula, ...] = ()
    updates: tuple[Update, ...] = ()
    match act.name:
        case "elect_leader" | "fetch":
            requires = (intact(voter),)
        case "acknowledge":
            requires = (~damaged(voter, offset),)
        case "truncate" | "restart":
            updates = (damaged.remove(voter, ..., where=lambda o: offset <= o),)
        case "replace_disk":
            updates = (damaged.remove(voter, ...),)
    return attrs.evolve(act, requires=(*act.requires, *requires), updates=(*act.updates, *updates))


MODEL = attrs.evolve(
    UNDAMAGED,
    name="quorum-damage",
    title="Pull-based Raft with damaged logs",
    description=__doc__ or "",
    relations=(*UNDAMAGED.relations, damaged),
    actions=(*map(with_damage, UNDAMAGED.actions), damage, fetch_again),
    invariants=(
        safety(
            "leader_is_intact",
            forall(Epoch, Replica, lambda e, r: is_current_leader(r, e) >> intact(r)),
            meaning="A leader can read all records of its log, and so each committed one.",
            source="Alagappan and others 2018",
        ),
        *UNDAMAGED.invariants,
    ),
    reachable=(
        *UNDAMAGED.reachable,
        Reachable(
            "leads_after_damage",
            exists(
                *(Offset, Epoch, Value, Epoch, Replica, Replica),
                lambda o, e, v, d, r, n: chosen(o, e, v) & (e < d) & leads(d, r) & at(n, d) & damaged(n, o),
            ),
            "A voter that has lost a committed record follows a later leader.",
        ),
    ),
    configurations=(
        Configuration(
            {"Replica": 2, "Epoch": 2, "Offset": 2, "Value": 1},
            distinct=34_067,
            depth=21,
            unreached=("action truncate",),
        ),
    ),
    redundant={
        **UNDAMAGED.redundant,
        **dict.fromkeys(
            ("truncate updates log", "acknowledge updates at"),
            "only the count of states shows it in `quorum-disks`, with three voters; this model is explored with two",
        ),
        "truncate updates damaged": "a voter that keeps the mark of a truncated record only does less than it may",
        "damage requires ∃ e: Epoch, v: Value. log(voter, offset, e, v)": "a restart that loses nothing does no harm",
        **dict.fromkeys(
            (
                "fetch_again requires leads(epoch, leader)",
                "fetch_again requires at(leader, epoch)",
                "fetch_again requires ∀ e: Epoch. at(follower, e) → e ≤ epoch",
                "fetch_again requires ∃ e: Epoch, v: Value, w: Value. log(follower, offset, e, v) ∧ log(leader, offset, e, w)",
            ),
            "the model keeps a lost record in `log`, so it cannot get a wrong one back; this says where a real voter gets it from",
        ),
    },
)
