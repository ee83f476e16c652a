"""The invariants of the classic group model: its guarantees, and the auxiliary invariants that the proof needs."""

from __future__ import annotations

from tautolog_spec.language import Formula, Invariant, Variable, auxiliary, exists, forall, safety
from tautolog_spec.models.groups.actions import (
    Generation,
    Member,
    Offset,
    Partition,
    assigned,
    at,
    begun,
    commit_request,
    committed,
    done,
    generation,
    in_generation,
    joined,
    listed,
    member,
    once_committed,
    overwritten,
    owns,
    position,
    processed,
    rebalancing,
    stale,
    written,
)


def may_consume(owner: Variable, partition: Variable) -> Formula:
    """A current member owns the partition, and no generation has begun without its join since it got the partition."""
    current = exists(Generation, lambda g: generation(g) & at(owner, g))
    return member(owner) & owns(owner, partition) & (~stale(owner, partition) | current)


GUARANTEES: tuple[Invariant, ...] = (
    safety(
        "one_owner_per_generation",
        forall(
            *(Generation, Partition, Member, Member),
            lambda g, p, m, n: (assigned(g, m, p) & assigned(g, n, p)) >> (m == n),
        ),
        meaning="A generation assigns each partition to at most one member.",
        source="KIP-62",
    ),
    safety(
        "one_owner",
        forall(
            *(Partition, Member, Member),
            lambda p, m, n: (may_consume(m, p) & may_consume(n, p)) >> (m == n),
        ),
        meaning="Among the current members of the group, no two own the same partition at the same time, whatever "
        "their generations. A static member that has missed a rebalance does not count until its next assignment.",
        source="KIP-429",
    ),
    safety(
        "no_zombie_commits",
        forall(Partition, lambda p: ~overwritten(p)),
        meaning="The coordinator accepts a commit only from the member that has the partition in the current "
        "generation.",
        source="KIP-447",
    ),
    safety(
        "at_least_once",
        forall(Partition, Offset, lambda p, o: committed(p, o) >> processed(p, o)),
        meaning="Every record below the committed offset was processed.",
        source="KafkaConsumer, offsets and consumer position",
    ),
    safety(
        "offsets_never_go_back",
        forall(Partition, Offset, lambda p, o: once_committed(p, o) >> committed(p, o)),
        meaning="While the group has members, a committed offset never decreases and is never deleted.",
        source="KIP-211",
    ),
)

GENERATIONS: tuple[Invariant, ...] = (
    auxiliary(
        "begun_up_to_current",
        forall(Generation, Generation, lambda g, x: generation(g) >> begun(x).iff(x <= g)),
        meaning="The coordinator's generation and all earlier ones have begun, and no others.",
    ),
    auxiliary(
        "one_generation",
        forall(Generation, Generation, lambda g, x: (generation(g) & generation(x)) >> (g == x)),
        meaning="The coordinator is in one generation.",
    ),
    auxiliary(
        "in_generation_begun",
        forall(Generation, Member, lambda g, m: in_generation(g, m) >> begun(g)),
        meaning="Only generations that have begun have members.",
    ),
    auxiliary(
        "assigned_in_generation",
        forall(Generation, Member, Partition, lambda g, m, p: assigned(g, m, p) >> in_generation(g, m)),
        meaning="A generation assigns partitions only to its members.",
    ),
    auxiliary(
        "at_begun",
        forall(Member, Generation, lambda m, g: at(m, g) >> begun(g)),
        meaning="Members are only in generations that have begun.",
    ),
    auxiliary(
        "begun_has_current",
        exists(Generation, begun) >> exists(Generation, generation),
        meaning="If any generation has begun, the coordinator is in one.",
    ),
    auxiliary(
        "owner_at",
        forall(Member, lambda m: exists(Partition, lambda p: owns(m, p)) >> exists(Generation, lambda g: at(m, g))),
        meaning="A member that owns a partition is in some generation.",
    ),
    auxiliary(
        "asker_at",
        forall(
            Member,
            lambda m: (
                exists(*(Generation, Partition, Offset), lambda g, p, o: commit_request(m, g, p, o))
                >> exists(Generation, lambda g: at(m, g))
            ),
        ),
        meaning="A member that has sent a commit is in some generation.",
    ),
    auxiliary(
        "at_one",
        forall(Member, Generation, Generation, lambda m, g, x: (at(m, g) & at(m, x)) >> (g == x)),
        meaning="A member is in one generation.",
    ),
)

MEMBERS: tuple[Invariant, ...] = (
    auxiliary(
        "joined_member",
        forall(Member, lambda m: joined(m) >> (member(m) & rebalancing())),
        meaning="Only members take part in a rebalance, and only while there is one.",
    ),
    auxiliary(
        "waiting_member_in_generation",
        forall(Member, Generation, lambda m, g: (member(m) & ~joined(m) & generation(g)) >> in_generation(g, m)),
        meaning="A member that has not joined the rebalance is in the current generation.",
    ),
    auxiliary(
        "joined_listed",
        forall(Member, Partition, lambda m, p: (joined(m) & owns(m, p) & ~stale(m, p)) >> listed(m, p)),
        meaning="A member that has joined the rebalance has sent the list of all its partitions, unless it has missed a rebalance.",
    ),
    auxiliary(
        "owner_assigned",
        forall(
            *(Member, Partition, Generation),
            lambda m, p, g: (member(m) & owns(m, p) & at(m, g)) >> assigned(g, m, p),
        ),
        meaning="A member owns only partitions that its generation assigned to it.",
    ),
    auxiliary(
        "assigned_is_free",
        forall(
            *(Member, Member, Partition, Generation),
            lambda m, n, p, g: (may_consume(m, p) & generation(g) & assigned(g, n, p)) >> (m == n),
        ),
        meaning="If the current generation assigns a partition to a member, no other member owns it.",
    ),
)

OFFSETS: tuple[Invariant, ...] = (
    auxiliary(
        "written_downward",
        forall(Partition, Offset, Offset, lambda p, o, x: (written(p, o) & (x <= o)) >> written(p, x)),
        meaning="Records are written in order.",
    ),
    auxiliary(
        "position_written",
        forall(Member, Partition, Offset, lambda m, p, o: position(m, p, o) >> written(p, o)),
        meaning="Only written records are fetched.",
    ),
    auxiliary(
        "processed_written",
        forall(Partition, Offset, lambda p, o: processed(p, o) >> written(p, o)),
        meaning="Only written records are processed.",
    ),
    auxiliary(
        "request_begun",
        forall(Member, Generation, Partition, Offset, lambda m, g, p, o: commit_request(m, g, p, o) >> begun(g)),
        meaning="Commit requests contain only generations that have begun.",
    ),
    auxiliary(
        "request_not_ahead",
        forall(
            *(Member, Generation, Partition, Offset, Generation),
            lambda m, g, p, o, x: (commit_request(m, g, p, o) & at(m, x)) >> (g <= x),
        ),
        meaning="A commit request contains the member's current generation or an earlier one.",
    ),
    auxiliary(
        "current_request_is_owners",
        forall(
            *(Member, Generation, Partition, Offset),
            lambda m, g, p, o: (commit_request(m, g, p, o) & member(m) & generation(g)) >> assigned(g, m, p),
        ),
        meaning="A member's commit request with the current generation is for a partition that this generation "
        "assigns to it.",
    ),
    auxiliary(
        "request_processed",
        forall(
            *(Member, Generation, Partition, Offset, Offset),
            lambda m, g, p, o, x: (commit_request(m, g, p, o) & (x <= o)) >> processed(p, x),
        ),
        meaning="Commit requests cover only records that were processed.",
    ),
    auxiliary(
        "done_processed",
        forall(Member, Partition, Offset, lambda m, p, o: done(m, p, o) >> processed(p, o)),
        meaning="Every record that a member considers done was processed.",
    ),
    auxiliary(
        "done_downward",
        forall(Member, Partition, Offset, Offset, lambda m, p, o, x: (done(m, p, o) & (x <= o)) >> done(m, p, x)),
        meaning="Members process records in order.",
    ),
    auxiliary(
        "committed_downward",
        forall(Partition, Offset, Offset, lambda p, o, x: (committed(p, o) & (x <= o)) >> committed(p, x)),
        meaning="If an offset is below the committed offset, all earlier offsets are too.",
    ),
    auxiliary(
        "owner_has_done_committed",
        forall(
            *(Member, Partition, Offset),
            lambda m, p, o: (may_consume(m, p) & committed(p, o)) >> done(m, p, o),
        ),
        meaning="The committed offset is not beyond the records that the owner has done.",
    ),
    auxiliary(
        "owner_has_done_requested",
        forall(
            *(Member, Generation, Partition, Offset),
            lambda m, g, p, o: (commit_request(m, g, p, o) & member(m) & at(m, g) & owns(m, p)) >> done(m, p, o),
        ),
        meaning="A commit request of the owner is not beyond the records that it has done.",
    ),
    auxiliary(
        "current_request_advances",
        forall(
            *(Member, Generation, Partition, Offset, Offset),
            lambda m, g, p, o, x: (
                (commit_request(m, g, p, o) & member(m) & generation(g) & committed(p, x)) >> (x <= o)
            ),
        ),
        meaning="A member's commit request with the current generation never decreases the committed offset.",
    ),
)

INVARIANTS = (*GUARANTEES, *GENERATIONS, *MEMBERS, *OFFSETS)
