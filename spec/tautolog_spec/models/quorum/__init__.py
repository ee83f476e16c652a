"""Raft as KRaft implements it, for any number of voters: candidates request votes, and followers fetch from the leader.

Voters move from epoch to epoch. In each epoch a candidate requests votes, and its request contains the end of its log.
A voter gives at most one vote in an epoch, and only to a candidate whose log is at least as up to date as its own. A
candidate with the votes of a quorum is the leader.

Before a voter becomes a candidate for the next epoch, it requests *pre-votes* (KIP-996). A voter that has recently
heard from a leader refuses. So a voter that lost its connection cannot force the others out of an epoch with a working
leader: the leader stays as long as no member of some quorum has lost contact with it. Pre-votes are not binding and are
not written to disk. The safety of the log does not depend on them. (The model has no time: a voter may lose contact
with its leader at any moment. Kafka also compares the logs before it grants a pre-vote. Without this, a candidate may
start an epoch and win no election, which does no other harm.)

The leader does not send records by itself. Followers fetch from it, and each fetch tells the leader up to which offset
the two logs match. The leader commits the records that a quorum has fetched, but only up to a record of its own epoch.
This commits records of earlier epochs too. If the leader does not have the follower's last record, the follower first
truncates its log. All messages are facts that stay true. So they may be late, lost, repeated or reordered.

The proof compares logs epoch by epoch. The relation `epoch_log` contains every record that the leader of an epoch has
ever made available to others. Every record in any log was first made available by the leader of its own epoch. Log
matching follows from this. The invariants `chosen_stays`, `chosen_votes` and `chosen_leads` carry the proof. Take a
record that a quorum has acknowledged or still can acknowledge: a voter that has acknowledged it keeps it, a candidate
without it cannot win, and every later leader has it.

A leader makes a record available before it has flushed it, so it can lose a record in a crash that followers have. The
model leaves out some things: other data that a voter loses (`quorum-disks`), changes of the voter set (`quorum-voters`),
snapshots, and observers, which fetch but do not count. A leader that resigns without a loss takes no further step.
"""

from __future__ import annotations

from itertools import combinations

from tautolog_spec.language import Configuration, Model, Reachable, exists, forall
from tautolog_spec.language.models import Bound, Facts, Sizes
from tautolog_spec.models.quorum.actions import (
    ACTIONS,
    RELATIONS,
    Epoch,
    Offset,
    Quorum,
    Replica,
    at,
    committed,
    leads,
    log,
    member,
)
from tautolog_spec.models.quorum.invariants import INVARIANTS


def majorities(sizes: Sizes) -> tuple[Sizes, Facts]:
    """In a finite instance the quorums are the smallest majorities."""
    voters = sizes[Replica.name]
    quorums = list(combinations(range(voters), voters // 2 + 1))
    rows = frozenset((voter, number) for number, quorum in enumerate(quorums) for voter in quorum)
    return {Quorum.name: len(quorums)}, {member.name: rows}


MODEL = Model(
    name="quorum",
    title="Pull-based Raft",
    description=__doc__ or "",
    relations=RELATIONS,
    axioms=(forall(Quorum, Quorum, lambda q, p: exists(Replica, lambda r: member(r, q) & member(r, p))),),
    initial=(at.assign(..., ..., to=lambda _, e: forall(Epoch, lambda x: e <= x)),),
    actions=ACTIONS,
    invariants=INVARIANTS,
    reachable=(
        Reachable("commits", exists(Epoch, Offset, committed), "A record is committed."),
        Reachable(
            "moves_on",
            exists(*(Epoch, Epoch, Replica, Offset), lambda e, d, r, o: leads(e, r) & log(r, o, d) & (d < e)),
            "A leader has a record of an earlier epoch.",
        ),
    ),
    configurations=(
        Configuration(
            {"Replica": 2, "Epoch": 3, "Offset": 1},
            distinct=3_140,
            depth=22,
            unreached=("action fetch", "action truncate", "premise of state_machines_agree"),
        ),
        Configuration({"Replica": 2, "Epoch": 3, "Offset": 2}, distinct=50_356, depth=29),
        Configuration({"Replica": 2, "Epoch": 4, "Offset": 1}, distinct=46_812, depth=29),
        Configuration({"Replica": 3, "Epoch": 3, "Offset": 1}, distinct=3_497_784, depth=31, nightly=True),
    ),
    frame=majorities,
    bounds=(Bound("Replica", Replica, most=12),),  # every quorum is an element
    redundant={
        "fetch requires end < offset": "the follower already has this record; fetching it again changes nothing",
        "truncate updates has": "without this update a voter would take its log to be longer than it is; it would "
        "fetch nothing and win no election, which is safe. Two voters never have different logs, so only the nightly "
        "instance with three voters has other states",
        "restart_leader requires leads(epoch, leader)": "a follower may also lose records that it has not "
        "acknowledged; it is as if it had never fetched them",
        "advance_high_watermark requires leads(epoch, leader)": "a replica that knows what a quorum has acknowledged knows as much "
        "as the leader",
        "advance_high_watermark requires at(leader, epoch)": "messages stay true: a leader that has left its epoch could have "
        "received them earlier",
    },
    proved=True,
)
