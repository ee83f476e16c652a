"""KRaft with changes of the voter set: one voter at a time, by records in the replicated log itself (KIP-853).

A voter is a broker with its disk, identified by the pair (id, directory id). In this model it is a `Replica`. At the
beginning all replicas are voters. The leader changes the voter set: it appends a record that contains the whole new
set. Every replica uses the last such record in its own log, committed or not. The leader uses it to count fetches, and
a candidate to count votes. A replica that receives a vote request does not check whether it or the candidate is a
voter, because its own log may lag behind.

Why can two leaders not win with two different voter sets? A change adds or removes one voter, so each quorum of the old
set has a common member with each quorum of the new set. A leader starts a change only when the last change is
committed, and only when it has committed a record of its own epoch. The second rule is necessary: an earlier leader may
have started another change, and that leader could still win an election with its own set. Two changes of the same set
may have quorums without a common member. The Raft dissertation lacked the second rule (Ongaro on raft-dev, 2015).

A leader may remove itself. Until this change is committed, it leads voters that it does not belong to, and it does not
count its own log. (Kafka's leader then resigns. In this model it may continue, which does no harm.) A replica that is
not one of its own voters may also be a candidate, without counting its own vote. It may be the only one that has the
record of its removal, and then no other replica can win (Ongaro's dissertation, section 4.2.2).

An election, a fetch and a commit are one step each, as in `quorum-disks`. The model `quorum` has the single messages
and proves them. The leader counts a replica only if it has fetched the record from this leader. It is not enough that
the replica has the record: it may have got it from a later leader, after it voted for a leader that lacks it.

The proof needs only one fact about majorities: two of them have a common member if their sets are equal or differ by one
voter. At most two sets are *active*: the one at the last committed record, and that of the next change. A candidate with
any other set cannot win, because each of its majorities has a member with a later committed record
(`change_active_or_refused`). So each winner meets a member that knows the latest epoch and one that has the last
committed record. A former leader may still commit records with acknowledgements that it got before, and may then change
the voters once more. But it never commits a record that a later leader lacks (`lost_is_blocked`).

The model leaves out some things. Voters lose no data (see `quorum-disks`). A new voter need not have caught up before
the leader adds it. Kafka requires this for availability, not for safety.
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
from tautolog_spec.models.quorum_voters.actions import (
    ACTIONS,
    RELATIONS,
    Epoch,
    Offset,
    Quorum,
    Replica,
    Voters,
    active,
    chosen,
    committed,
    first,
    is_voter,
    leads,
    log,
    majority,
    member,
    one_apart,
    voter_change,
)
from tautolog_spec.models.quorum_voters.invariants import INVARIANTS
from tautolog_spec.models.quorum_voters.lemmas import LEMMAS

AXIOMS = (
    forall(Voters, Voters, lambda s, t: (first(s) & first(t)) >> (s == t)),
    forall(Voters, Voters, lambda s, t: one_apart(s, t) >> (one_apart(t, s) & (s != t))),
    forall(
        *(Quorum, Quorum),
        lambda q, p: (
            exists(Voters, Voters, lambda s, t: majority(q, s) & majority(p, t) & ((s == t) | one_apart(s, t)))
            >> exists(Replica, lambda r: member(r, q) & member(r, p))
        ),
    ),
)


def sets_of_voters(sizes: Sizes) -> tuple[Sizes, Facts]:
    """In a finite instance: all sets of replicas that are not empty, and the smallest majorities of each."""
    replicas = range(sizes[Replica.name])
    sets = [set(some) for size in range(1, len(replicas) + 1) for some in combinations(replicas, size)]
    quorums = [one for one in sets if len(one) <= len(replicas) // 2 + 1]
    facts = {
        is_voter.name: frozenset((one, number) for number, some in enumerate(sets) for one in some),
        one_apart.name: frozenset(
            (here, there) for here, one in enumerate(sets) for there, other in enumerate(sets) if len(one ^ other) == 1
        ),
        first.name: frozenset({(len(sets) - 1,)}),
        majority.name: frozenset(
            (number, of)
            for number, quorum in enumerate(quorums)
            for of, some in enumerate(sets)
            if quorum <= some and len(quorum) == len(some) // 2 + 1
        ),
        member.name: frozenset((one, number) for number, quorum in enumerate(quorums) for one in quorum),
    }
    return {Voters.name: len(sets), Quorum.name: len(quorums)}, facts


MODEL = Model(
    name="quorum-voters",
    title="Pull-based Raft with changes of the voter set",
    description=__doc__ or "",
    relations=RELATIONS,
    axioms=AXIOMS,
    initial=(active.insert(..., where=first),),
    actions=ACTIONS,
    invariants=INVARIANTS,
    lemmas=LEMMAS,
    reachable=(
        Reachable(
            "changes_voters",
            exists(Epoch, Offset, Voters, lambda e, o, s: chosen(o, e) & voter_change(e, o, s)),
            "A change of the voters is committed.",
        ),
        Reachable(
            "removes_itself",
            exists(
                *(Epoch, Offset, Voters, Replica),
                lambda e, o, s, r: leads(e, r) & committed(e, o) & voter_change(e, o, s) & ~is_voter(r, s),
            ),
            "A leader commits its own removal.",
        ),
        Reachable(
            "elects_removed",
            exists(
                *(Epoch, Offset, Voters, Epoch, Replica),
                lambda e, o, s, d, r: voter_change(e, o, s) & ~is_voter(r, s) & log(r, o, e) & (e < d) & leads(d, r),
            ),
            "A replica is elected although its log has its removal.",
        ),
        Reachable(
            "forgets_change",
            exists(
                *(Epoch, Offset, Voters, Epoch),
                lambda e, o, s, x: voter_change(e, o, s) & chosen(o, x) & (x != e),
            ),
            "A change of the voters is lost, because another record is committed at its offset.",
        ),
    ),
    configurations=(
        Configuration({"Replica": 2, "Epoch": 2, "Offset": 3}, distinct=1_155, depth=14),
        Configuration({"Replica": 3, "Epoch": 2, "Offset": 2}, distinct=5_641, depth=14),
        Configuration({"Replica": 3, "Epoch": 3, "Offset": 2}, distinct=81_595, depth=18, nightly=True),
        Configuration({"Replica": 3, "Epoch": 2, "Offset": 3}, distinct=54_109, depth=19, nightly=True),
    ),
    frame=sets_of_voters,
    bounds=(Bound("Replica", Replica, most=8),),  # every quorum is an element
    proved=True,
)
