"""A consumer group with the classic protocol, for any number of members, partitions, generations and records.

A coordinator keeps the list of members. When a member joins, leaves, or sends no heartbeat within the session timeout,
the group rebalances: every member sends JoinGroup, and when all have joined, a new *generation* begins. The assignor,
which runs in one of the members, assigns each partition to one member. A member learns its assignment from the
SyncGroup response, which may arrive late. Until then it keeps its old partitions.

A member rejoins in one of two ways. With the eager protocol it first revokes all its partitions. With the cooperative
protocol (KIP-429) it sends the list of its partitions and continues to consume. The assignor must not assign such a
partition to another member in the same generation. It can only leave the partition out. Then the member revokes it and
joins once more, and the next generation can assign it to another member. In this model both protocols work side by
side, as in a group during an upgrade. The start of a generation and its assignment are one step here. This is a valid
simplification, because between the two no commit is accepted and no member receives partitions.

A member may not know that the coordinator has removed it. It continues as a zombie: it fetches, processes and sends
commits. Nothing can stop its processing, but the coordinator can refuse its commits. A commit request contains the
generation and the member id. The coordinator compares the generation with its own, and looks for the member id in its
list. Each start of a process creates a new member id. This is also true for a process that replaces another one with
the same `group.instance.id` (KIP-345). It gets the partitions of the old process without a rebalance, and only the
member id distinguishes the two.

A static member stays in the group if it misses a rebalance. The assignor does not know what it still consumes, and may
give these partitions to another member. So two members of the group can process one partition at the same time, as in
Kafka, and `one_owner` does not count the static one. But its commits have an old generation, so all guarantees about
offsets hold for it too. It drops its partitions before it takes its next assignment.

A commit request may arrive late or never. But a connection keeps the order of its requests, and the client does not
send a failed commit again after a later one. A member commits the records that it has processed. It starts a new
partition at the committed offset, or at the beginning if there is none, because the group has subscribed before the
first record was written.

The model leaves out some things: seek, commits of other offsets, commits from outside the group (Kafka accepts them
while the group is empty), and a coordinator that moves to another broker, which reads group and offsets from its log.

Three invariants carry the proof. `assigned_is_free`: if the current generation assigns a partition to a member, no
other member owns it, whatever generation that member is in. So `one_owner` needs no special case for late responses.
`current_request_is_owners`: a commit that the coordinator would accept is for a partition of its sender.
`current_request_advances`: such a commit is not behind the committed offset.
"""

from __future__ import annotations

from tautolog_spec.language import FALSE, Bound, Configuration, Liveness, Model, Reachable, both, exists, forall
from tautolog_spec.models.groups.actions import (
    ACTIONS,
    RELATIONS,
    Generation,
    Member,
    Offset,
    Partition,
    at,
    begun,
    committed,
    generation,
    member,
    membership_stable,
    must_rejoin,
    owns,
    rebalancing,
)
from tautolog_spec.models.groups.invariants import INVARIANTS
from tautolog_spec.models.reasons import REACHED, TWICE

TWO_LEFT = exists(Generation, Generation, lambda g, x: ~begun(g) & ~begun(x) & (g != x))
CONVERGED = both(
    ~rebalancing(),
    forall(Member, Generation, lambda m, g: (member(m) & generation(g)) >> (at(m, g) & ~must_rejoin(m))),
    forall(Partition, lambda p: exists(Member, lambda m: member(m) & owns(m, p))),
)

FEWER = "once the membership is stable, the group can only lose members, so every run still converges"
REDUNDANT = {
    "rejoin_cooperative requires ¬joined(known)": "a member that has joined would only send the same list again",
    "leave requires ¬membership_stable": FEWER,
    "expire_session requires ¬membership_stable": FEWER,
    "expire_rebalance requires ¬joined(late)": f"for a member that has joined, this step would do the same as `expire_session`; {FEWER}",
    "expire_rebalance requires rebalancing ∨ must_rejoin(late)": f"for a member that is not late, this step would do the same as `expire_session`; {FEWER}",
    "miss_rebalance requires ¬membership_stable": "`converges` is about groups whose members rejoin or are removed; "
    "each other run reaches the same states before the membership becomes stable",
    "expire_rebalance updates listed": "a member that has not joined has sent no list of partitions",
    "complete_join requires member(witness)": "every partition is assigned to a member or owned by one, so there is a "
    "member",
    "replace_static_member requires ¬membership_stable": "the new process takes the place within the generation, and one SyncGroup "
    "response restores the state",
    "poll requires ¬position(owner, partition, offset)": TWICE,
    "poll requires ∀ o: Offset. o < offset → position(owner, partition, o)": "a skipped record is polled later, and "
    "no later record is processed before that",
    "process requires owns(owner, partition)": "a record that is processed once more violates no guarantee of this "
    "model; the model `delivery` counts effects",
    "process requires ¬done(owner, partition, offset)": TWICE,
    "commit_offset updates once_committed": REACHED,
    "stabilize_membership requires ¬membership_stable": TWICE,
}

MODEL = Model(
    name="groups",
    title="Classic consumer groups",
    description=__doc__ or "",
    relations=RELATIONS,
    initial=(),
    actions=ACTIONS,
    invariants=INVARIANTS,
    reachable=(
        Reachable(
            "commits",
            exists(Partition, Offset, committed) | forall(Offset, lambda _: FALSE),
            "If there are records, an offset is committed.",
        ),
        Reachable(
            "zombie",
            exists(
                *(Member, Member, Partition),
                lambda m, n, p: ~member(m) & owns(m, p) & member(n) & owns(n, p),
            ),
            "A removed member does not know it, and works at the same time as the new owner.",
        ),
        Reachable(
            "misses_rebalance",
            exists(
                *(Member, Member, Partition), lambda m, n, p: (m != n) & member(m) & owns(m, p) & member(n) & owns(n, p)
            ),
            "A static member has missed a rebalance, and works at the same time as the new owner.",
        ),
        Reachable(
            "gives_up",
            exists(
                *(Member, Member, Generation),
                lambda m, n, g: (m != n) & member(m) & must_rejoin(m) & generation(g) & at(m, g) & at(n, g),
            ),
            "A member has revoked a partition, so that the next generation can assign it to another member.",
        ),
    ),
    liveness=(
        Liveness(
            "converges",
            trigger=membership_stable() & TWO_LEFT & exists(Member, member),
            goal=CONVERGED | forall(Member, lambda m: ~member(m)),
            fair=("complete_join", "sync", "expire_rebalance"),
            meaning="When the membership is stable, at most two more generations begin, even if some members never "
            "rejoin. Then every remaining member is in the latest generation, and every partition has an owner.",
            source="KIP-429, KIP-62",
        ),
    ),
    configurations=(
        Configuration(
            {"Member": 2, "Generation": 2, "Partition": 1, "Offset": 1}, distinct=136_844, depth=25, live=True
        ),
        Configuration(
            {"Member": 2, "Generation": 2, "Partition": 1, "Offset": 2},
            distinct=602_150,
            depth=35,
            symmetric=True,
            nightly=True,
        ),
    ),
    redundant=REDUNDANT,
    bounds=(Bound("Offset", Offset, least=0),),
    proved=True,
)
