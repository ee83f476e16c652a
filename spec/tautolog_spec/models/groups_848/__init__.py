"""A consumer group with the protocol of KIP-848, for any number of members, partitions, epochs and records.

With this protocol the members never all stop at the same time. The coordinator counts the changes of the membership and
of the subscriptions in the *group epoch*. It computes a *target assignment*. The *assignment epoch* is the group epoch
that the target assignment was computed for. With its heartbeat responses the coordinator then moves each member from
its current assignment to the target.

If a member owns a partition that the target takes away, the coordinator first asks it to revoke this partition. The
member stays in its *member epoch*. When it has confirmed the revocation, it moves to the assignment epoch and receives
the free partitions of its target. Partitions that other members have not yet released follow later, in the same epoch.
If the target changes again before that, the member must revoke more and stays in its epoch. Since KAFKA-19974 a
revocation does not change the member epoch. So a partition may move to another member while the epoch of its former
owner stays the same.

A response may arrive after the coordinator has removed its receiver. So a zombie may own partitions that it never owned
as a member. A fenced member keeps its member id when it joins again with epoch 0 and without partitions, and its
earlier requests may still arrive. The *assignment epoch of a partition* (KIP-1251) protects against them: the epoch in
which the member received the partition. A commit is accepted if its sender has had the partition since an epoch that is
not later than the epoch in the request. The older rule compares the request's epoch with the member epoch. It is too
strict, because it refuses an owner that has not yet learned its new epoch. And it is not sufficient: a member that
revoked a partition, or that joined again while the target lags behind, may still be in the epoch in which it owned the
partition (see `tautolog bugs KIP_1251_ASSIGNMENT_EPOCH`).

The coordinator also stores which partitions are in use (Kafka's partition epochs). This must agree with the members'
assignments. It is an invariant here, and was once a bug in Kafka.

`given_in` divides the commit requests for a partition by the periods in which the member had it. This is the core of the
proof: from the time a member is given a partition until it starts it, all its requests for this partition have earlier
epochs (`not_started_has_no_request`). The reason is that a member receives new partitions only when it moves to an epoch in
which it has not sent a request (`target_request_given`). The model leaves out seek, static members and server-side
regular expressions. Fetching and processing a record are one step here; the classic model has two steps.
"""

from __future__ import annotations

from tautolog_spec.language import FALSE, Bound, Configuration, Liveness, Model, Reachable, exists, forall
from tautolog_spec.models.groups_848.actions import (
    ACTIONS,
    RELATIONS,
    Epoch,
    Member,
    Offset,
    Partition,
    at,
    committed,
    given,
    group_epoch,
    in_use,
    member,
    membership_stable,
    owns,
    revoking,
    target,
    target_epoch,
)
from tautolog_spec.models.groups_848.invariants import INVARIANTS
from tautolog_spec.models.reasons import REACHED, TWICE

JOINS_END = "in a finite instance the epochs are used up, so every run ends with a stable membership"

MODEL = Model(
    name="groups-848",
    title="Consumer groups with the protocol of KIP-848",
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
            "waits",
            exists(
                *(Member, Member, Partition, Epoch),
                lambda m, n, p, e: (
                    revoking(m, p) & owns(m, p) & target(n, p) & target_epoch(e) & at(n, e) & ~given(n, p) & in_use(p)
                ),
            ),
            "A member is in the assignment epoch and waits for a partition that another member has not released.",
        ),
    ),
    liveness=(
        Liveness(
            "converges",
            trigger=membership_stable() & exists(Member, member),
            goal=forall(
                *(Member, Epoch, Partition),
                lambda m, e, p: (
                    (member(m) & group_epoch(e)) >> (target_epoch(e) & at(m, e) & owns(m, p).iff(target(m, p)))
                ),
            )
            & forall(Partition, lambda p: exists(Member, lambda m: member(m) & owns(m, p))),
            fair=(
                "compute_target_assignment",
                "request_revocation",
                "advance_member_epoch",
                "revoke_partition",
                "apply_assignment",
            ),
            meaning="When the membership is stable, every member finally owns its target assignment in the group "
            "epoch, and every partition has an owner.",
            source="KIP-848",
        ),
    ),
    configurations=(
        Configuration({"Member": 2, "Epoch": 3, "Partition": 1, "Offset": 1}, distinct=23_426, depth=28, live=True),
        Configuration({"Member": 2, "Epoch": 3, "Partition": 2, "Offset": 0}, distinct=16_166, depth=22, live=True),
        Configuration({"Member": 2, "Epoch": 4, "Partition": 1, "Offset": 1}, distinct=182_282, depth=34, nightly=True),
        Configuration(
            {"Member": 2, "Epoch": 3, "Partition": 2, "Offset": 1},
            distinct=161_494,
            depth=37,
            symmetric=True,
            nightly=True,
        ),
    ),
    redundant={
        "apply_assignment requires ∀ p: Partition. owns(learning, p) → response_partitions(learning, p)": "revoking and taking partitions in "
        "one step is the same as `revoke_partition` and then this action",
        "advance_member_epoch requires ¬member_epoch(known, now) ∨ (∃ p: Partition. target(known, p) ∧ "
        "(given(known, p) ∨ ¬in_use(p)) ∧ ¬(target(known, p) ∧ given(known, p) ∧ ¬revoking(known, p)))": "the action "
        "could happen for a member that has nothing new to get, but it would reach no new state",
        "revoke_partition requires owns(owner, lost)": TWICE,
        "process requires ¬done(owner, partition, offset)": TWICE,
        "commit_offset updates once_committed": REACHED,
        "stabilize_membership requires ¬membership_stable": TWICE,
        "join requires ¬membership_stable": JOINS_END,
        "change_subscription requires ¬membership_stable": JOINS_END,
        "leave requires member(leaving)": "for a process that is not a member, this step would do the same as "
        "`change_subscription` and stop a zombie",
        "expire_session requires member(silent)": "for a process that is not a member, this step would do the same as "
        "`change_subscription`",
    },
    bounds=(Bound("Offset", Offset, least=0),),
    proved=True,
)
