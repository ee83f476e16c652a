"""KRaft voters that lose data: unflushed records, restarts and replaced disks.

This is the quorum of the model `quorum`, but an election, a fetch and a commit are one step each. So the explorer can
cover more: records that were written but not flushed, processes that crash and restart, disks that are replaced.

A voter keeps its epoch, its vote and its log on disk. It flushes epoch and vote before it answers. It does not flush
each record at once: a follower appends the records that it fetches, and flushes them before its next fetch. This next
fetch tells the leader that the records are safe. The leader counts itself by the same rule, but it makes records
available to others before its own flush. So a leader that crashes may come back without records that others have. It
must not append in its old epoch again, because it would use the same offsets and epochs for other records. After a
restart it has therefore resigned, and the voters elect a new leader.

A disk may fail, and the voter may come back with an empty disk under the same name. It no longer knows its votes and
the records that it has acknowledged. With KIP-853 the directory id of the disk is part of the voter's identity. So the
voter with the new disk does not count until the leader adds it to the voters (see `quorum-voters`; this model never
adds it).

The proof calls a record *lost* if a later leader lacks it. A voter that has acknowledged a record keeps it until it is
lost (`acknowledged_stays`). So an election loses a record only if none of its voters has acknowledged it, and then no
quorum ever will (`lost_is_blocked`). A voter with a new disk may have forgotten its acknowledgement, but it does not
vote. So the guarantees hold for any number of lost disks. If no quorum is left, no leader is elected.

The model leaves out damaged disks: flushed data stays intact until the whole disk is lost (see `quorum-damage`).
"""

from __future__ import annotations

from itertools import combinations

from tautolog_spec.language import (
    Configuration,
    Model,
    Reachable,
    exists,
    forall,
)
from tautolog_spec.language.models import Bound, Facts, Sizes
from tautolog_spec.models.quorum_disks.actions import (
    ACTIONS,
    RELATIONS,
    Epoch,
    Offset,
    Quorum,
    Replica,
    Value,
    chosen,
    leads,
    log,
    member,
    replaced,
    resigned,
)
from tautolog_spec.models.quorum_disks.invariants import INVARIANTS, LEMMAS


def majorities(sizes: Sizes) -> tuple[Sizes, Facts]:
    """In a finite instance the quorums are the smallest majorities."""
    voters = sizes[Replica.name]
    quorums = list(combinations(range(voters), voters // 2 + 1))
    rows = frozenset((voter, number) for number, quorum in enumerate(quorums) for voter in quorum)
    return {Quorum.name: len(quorums)}, {member.name: rows}


MODEL = Model(
    name="quorum-disks",
    title="Pull-based Raft with disk failures",
    description=__doc__ or "",
    relations=RELATIONS,
    axioms=(forall(Quorum, Quorum, lambda q, p: exists(Replica, lambda r: member(r, q) & member(r, p))),),
    initial=(),
    actions=ACTIONS,
    invariants=INVARIANTS,
    lemmas=LEMMAS,
    reachable=(
        Reachable("commits", exists(Offset, Epoch, Value, chosen), "A record is committed."),
        Reachable(
            "commits_of_earlier_epoch",
            exists(
                *(Offset, Epoch, Value, Epoch, Replica),
                lambda o, e, v, d, r: chosen(o, e, v) & leads(d, r) & (e < d) & log(r, o, e, v),
            ),
            "A later leader has a committed record.",
        ),
        Reachable("resigns", exists(Epoch, resigned), "A leader has restarted."),
        Reachable("loses_disk", exists(Replica, replaced), "A voter has lost its disk."),
    ),
    configurations=(
        Configuration(
            {"Replica": 2, "Epoch": 2, "Offset": 2, "Value": 2},
            distinct=23_293,
            depth=18,
            unreached=("action truncate",),
        ),
        Configuration({"Replica": 3, "Epoch": 2, "Offset": 1, "Value": 1}, distinct=61_975, depth=21),
        Configuration({"Replica": 3, "Epoch": 3, "Offset": 1, "Value": 1}, distinct=1_523_617, depth=27, nightly=True),
        Configuration({"Replica": 3, "Epoch": 2, "Offset": 2, "Value": 1}, distinct=2_568_367, depth=30, nightly=True),
    ),
    frame=majorities,
    bounds=(Bound("Replica", Replica, most=12),),  # every quorum is an element
    redundant={
        "fetch requires ¬resigned(epoch)": "without it a follower could copy a record from a leader that has "
        "resigned, but no such record is committed",
        "advance_high_watermark requires ¬resigned(epoch)": "the leader counts only flushed records of a quorum; a restarted leader "
        "does harm when it appends in its old epoch, not when it commits",
        "restart requires ∃ e: Epoch, v: Value. log(voter, offset, e, v)": "a restart that loses nothing does no "
        "harm; the leader resigns, as if it had appended one more record and lost it",
        "restart updates flushed": "if a record is not flushed, later records are not flushed either",
        "replace_disk requires ¬replaced(voter)": "such a voter does not count any more; it is as if it had lost its "
        "first disk only now",
        "truncate updates flushed": "among three voters two have the flushed record, and neither of them truncates it",
    },
    proved=True,
)
