"""The relations and actions of the classic group model."""

from __future__ import annotations

from tautolog_spec.fixes import Fix
from tautolog_spec.language import (
    Formula,
    Sort,
    Step,
    Update,
    Variable,
    action,
    choice,
    exists,
    forall,
    ghost,
    only_with,
    only_without,
    relation,
    when,
)

Member = Sort("Member")
Generation = Sort("Generation", ordered=True)
Partition = Sort("Partition")
Offset = Sort("Offset", ordered=True)

member = relation("member", Member, meaning="the member is in the coordinator's list")
joined = relation("joined", Member, meaning="the member has joined the current rebalance")
listed = relation("listed", Member, Partition, meaning="the partitions that the member listed when it joined")
rebalancing = relation("rebalancing", meaning="a rebalance is in progress")
new_member = relation("new_member", meaning="a new member has joined since the last rebalance")
generation = relation("generation", Generation, meaning="the coordinator's generation")
begun = relation("begun", Generation, meaning="the generation is not later than the coordinator's")
in_generation = relation("in_generation", Generation, Member, meaning="the member is in the generation")
assigned = relation(
    "assigned", Generation, Member, Partition, meaning="the generation assigns the partition to this member"
)
committed = relation("committed", Partition, Offset, meaning="the offset is below the committed offset")
membership_stable = relation(
    "membership_stable",
    meaning="the membership is stable: from now on no member joins, leaves, loses its session or misses a rebalance",
)

at = relation("at", Member, Generation, meaning="the member's own generation")
owns = relation("owns", Member, Partition, meaning="the member owns the partition, as far as it knows")
position = relation("position", Member, Partition, Offset, meaning="the offset is below the member's position")
done = relation("done", Member, Partition, Offset, meaning="the member considers all records up to this offset done")
must_rejoin = relation("must_rejoin", Member, meaning="the member has revoked partitions and must join again")
stale = relation(
    "stale",
    Member,
    Partition,
    meaning="the member has missed a rebalance with this partition, and has no new assignment yet",
)
commit_request = relation(
    "commit_request",
    *(Member, Generation, Partition, Offset),
    meaning="commit requests in flight: the member, its generation, and the last offset that is done",
)
written = relation("written", Partition, Offset, meaning="the offset is below the partition's high watermark")
chosen = choice("chosen", Member, Partition, meaning="the assignor's choice")

processed = ghost("processed", Partition, Offset, meaning="some member has processed the record")
once_committed = ghost(
    "once_committed",
    Partition,
    Offset,
    meaning="the committed offset was once beyond this offset, and the group was never empty since",
)
overwritten = ghost(
    "overwritten",
    Partition,
    meaning="the coordinator has accepted a commit from a member that did not have the partition",
)
RELATIONS = (
    *(
        member,
        joined,
        listed,
        rebalancing,
        new_member,
        generation,
        begun,
        in_generation,
        assigned,
        committed,
        membership_stable,
    ),
    *(
        at,
        owns,
        position,
        done,
        must_rejoin,
        stale,
        commit_request,
        written,
        chosen,
        processed,
        once_committed,
        overwritten,
    ),
)


@action(Partition, Offset)
def append(partition: Variable, offset: Variable) -> Step:
    """A producer's record is appended and committed.

    The group has subscribed before the first record.
    """
    earlier = forall(Offset, lambda o: (o < offset) >> written(partition, o))
    return Step(requires=(earlier,), updates=(written.insert(partition, offset),))


@action(Member)
def join(joining: Variable) -> Step:
    """A process joins with a new member id: after a start, or when it learns that it was removed.

    It has no partitions. No response to requests with its former member id will reach it.
    """
    lost = Fix.REJOIN_DROPS_PARTITIONS
    return Step(
        requires=(~membership_stable(), ~member(joining)),
        updates=(
            member.insert(joining),
            joined.insert(joining),
            rebalancing.insert(),
            new_member.insert(),
            only_with(lost, owns.remove(joining, ...)),
            only_without(lost, listed.insert(joining, ..., where=lambda p: owns(joining, p))),
            must_rejoin.remove(joining),
            stale.remove(joining, ...),
            commit_request.remove(joining, ..., ..., ...),
        ),
    )


def wants_to_rejoin(known: Variable) -> tuple[Formula, ...]:
    """A heartbeat response has announced a rebalance, or the member has revoked partitions and must join again."""
    return member(known), ~joined(known), rebalancing() | must_rejoin(known)


def rejoins(known: Variable) -> tuple[Update, ...]:
    """A member joins the next rebalance."""
    return joined.insert(known), rebalancing.insert(), must_rejoin.remove(known)


def revokes_all(owner: Variable) -> tuple[Update, ...]:
    """A member revokes all its partitions."""
    return owns.remove(owner, ...), stale.remove(owner, ...)


@action(Member)
def rejoin_eager(known: Variable) -> Step:
    """A member revokes all its partitions and joins the rebalance (eager protocol)."""
    return Step(requires=wants_to_rejoin(known), updates=(*rejoins(known), *revokes_all(known)))


@action(Member)
def rejoin_cooperative(known: Variable) -> Step:
    """A member joins the rebalance with the list of its partitions.

    It continues to consume (cooperative protocol, KIP-429).
    """
    claim = listed.assign(known, ..., to=lambda p: owns(known, p))
    return Step(requires=wants_to_rejoin(known), updates=(*rejoins(known), claim))


def removed(gone: Variable) -> tuple[Update, ...]:
    """The coordinator removes a member.

    The others must rebalance.
    """
    return member.remove(gone), joined.remove(gone), listed.remove(gone, ...), rebalancing.insert()


@action(Member, Generation)
def leave(leaving: Variable, now: Variable) -> Step:
    """A member of the generation revokes all its partitions and leaves the group."""
    return Step(
        requires=(~membership_stable(), member(leaving), generation(now), at(leaving, now)),
        updates=(*removed(leaving), *revokes_all(leaving)),
    )


@action(Member)
def expire_session(silent: Variable) -> Step:
    """The session timeout of a member expires, and the coordinator removes it.

    The member may not know this and continues as a zombie.
    """
    return Step(requires=(~membership_stable(), member(silent)), updates=removed(silent))


@action(Member, only_with=Fix.REBALANCE_TIMEOUT)
def expire_rebalance(late: Variable) -> Step:
    """A member sends heartbeats but does not rejoin within the rebalance timeout.

    The coordinator removes it (KIP-62).
    """
    return Step(requires=wants_to_rejoin(late), updates=removed(late))


@action(Member)
def miss_rebalance(late: Variable) -> Step:
    """A static member does not rejoin within the rebalance timeout. It stays in the group until its session ends (KIP-345).

    The coordinator counts it as joined, and the assignor does not learn its partitions. It continues to consume them.
    """
    unknown = stale.insert(late, ..., where=lambda p: owns(late, p))
    return Step(requires=(~membership_stable(), *wants_to_rejoin(late)), updates=(*rejoins(late), unknown))


def assignment_is_sound() -> tuple[Formula, ...]:
    """The rules for an assignor.

    It assigns every partition, only to members, and to one member each. It does not give a listed partition to another
    member. Without a new member it changes nothing.
    """
    none_forgotten = forall(Partition, lambda p: exists(Member, lambda m: chosen(m, p) | listed(m, p)))
    given_away = forall(Member, Member, Partition, lambda m, n, p: (listed(m, p) & chosen(n, p)) >> (m == n))
    sticky = new_member() | forall(Member, Partition, lambda m, p: listed(m, p) >> chosen(m, p))
    return (
        forall(Member, Partition, lambda m, p: chosen(m, p) >> member(m)),
        forall(Member, Member, Partition, lambda m, n, p: (chosen(m, p) & chosen(n, p)) >> (m == n)),
        when(Fix.REVOKE_BEFORE_ASSIGN, given_away),
        none_forgotten,
        when(Fix.STICKY_ASSIGNMENT, sticky),
    )


@action(Generation, Member)
def complete_join(new: Variable, witness: Variable) -> Step:
    """All members have joined.

    A new generation begins, and the group's leader assigns the partitions.
    """
    return Step(
        requires=(
            rebalancing(),
            member(witness),
            forall(Generation, lambda g: begun(g).iff(g < new)),
            forall(Member, lambda m: member(m) >> joined(m)),
            *assignment_is_sound(),
        ),
        updates=(
            generation.assign(..., to=lambda g: g == new),
            begun.insert(new),
            in_generation.insert(new, ..., where=member),
            assigned.insert(new, ..., ..., where=chosen),
            joined.remove(...),
            listed.remove(..., ...),
            rebalancing.remove(),
            new_member.remove(),
        ),
    )


def start(partition: Variable, offset: Variable) -> Formula:
    """The offset is below the one at which a new owner starts.

    This is the committed offset, or the one that the reset policy gives.
    """
    none = forall(Offset, lambda o: ~committed(partition, o))
    latest = committed(partition, offset) | (none & written(partition, offset))
    return when(Fix.OFFSET_RESET_NEW_PARTITIONS, committed(partition, offset), latest)


@action(Member, Generation)
def sync(learning: Variable, new: Variable) -> Step:
    """A member receives its assignment in the latest generation that it belongs to. The response may come late.

    The member continues with the partitions that it keeps, starts the new ones at their committed offset, and drops the
    others. If it has missed a rebalance, it keeps none.
    """

    def goes_on(so_far: Formula, p: Variable, o: Variable) -> Formula:
        keeps = owns(learning, p) & ~stale(learning, p)
        return assigned(new, learning, p) & ((keeps & so_far) | (~keeps & start(p, o)))

    gives_up = exists(Partition, lambda p: owns(learning, p) & ~assigned(new, learning, p))
    return Step(
        requires=(
            in_generation(new, learning),
            forall(Generation, lambda g: in_generation(g, learning) >> (g <= new)),
            forall(Generation, lambda g: at(learning, g) >> (g < new)),
            ~joined(learning),
        ),
        updates=(
            at.replace(learning, new),
            owns.assign(learning, ..., to=lambda p: assigned(new, learning, p)),
            position.assign(learning, ..., ..., to=lambda p, o: goes_on(position(learning, p, o), p, o)),
            done.assign(learning, ..., ..., to=lambda p, o: goes_on(done(learning, p, o), p, o)),
            must_rejoin.insert(learning, where=lambda: gives_up),
            stale.remove(learning, ...),
        ),
    )


@action(Member, Member, Generation)
def replace_static_member(new: Variable, old: Variable, now: Variable) -> Step:
    """A process starts with the `group.instance.id` of a member and takes its place, without a rebalance (KIP-345)."""
    return Step(
        requires=(~membership_stable(), ~rebalancing(), member(old), ~member(new), generation(now)),
        updates=(
            member.assign(..., to=lambda m: (m == new) | (member(m) & (m != old))),
            in_generation.assign(now, ..., to=lambda m: (m == new) | (in_generation(now, m) & (m != old))),
            assigned.assign(
                now,
                ...,
                ...,
                to=lambda m, p: ((m == new) & assigned(now, old, p)) | (assigned(now, m, p) & (m != old) & (m != new)),
            ),
            at.remove(new, ...),
            *revokes_all(new),
            must_rejoin.remove(new),
            commit_request.remove(new, ..., ..., ...),
        ),
    )


@action(Member, Partition, Offset)
def poll(owner: Variable, partition: Variable, offset: Variable) -> Step:
    """A member fetches the record at its position and passes it to the application."""
    earlier = forall(Offset, lambda o: (o < offset) >> position(owner, partition, o))
    return Step(
        requires=(
            owns(owner, partition),
            written(partition, offset),
            ~position(owner, partition, offset),
            earlier,
        ),
        updates=(position.insert(owner, partition, offset),),
    )


@action(Member, Partition, Offset)
def process(owner: Variable, partition: Variable, offset: Variable) -> Step:
    """The application has processed the next record."""
    earlier = forall(Offset, lambda o: (o < offset) >> done(owner, partition, o))
    return Step(
        requires=(
            owns(owner, partition),
            position(owner, partition, offset),
            ~done(owner, partition, offset),
            earlier,
        ),
        updates=(done.insert(owner, partition, offset), processed.insert(partition, offset)),
    )


def last(owner: Variable, partition: Variable, offset: Variable) -> Formula:
    """The offset is the last one that the owner may commit: that of the last processed record."""
    is_done = done(owner, partition, offset) & forall(Offset, lambda o: (offset < o) >> ~done(owner, partition, o))
    polled = forall(Offset, lambda o: (offset < o) >> ~position(owner, partition, o))
    return when(Fix.COMMIT_AFTER_PROCESSING, is_done, position(owner, partition, offset) & polled)


@action(Member, Generation, Partition, Offset)
def send_offset_commit(owner: Variable, now: Variable, partition: Variable, offset: Variable) -> Step:
    """A member sends a commit request for its processed records, with its generation."""
    return Step(
        requires=(at(owner, now), owns(owner, partition), last(owner, partition, offset)),
        updates=(commit_request.insert(owner, now, partition, offset),),
    )


@action(Member, Generation, Partition, Offset)
def commit_offset(owner: Variable, of: Variable, partition: Variable, offset: Variable) -> Step:
    """The coordinator accepts a commit request with the current generation from a current member.

    A connection keeps the order of its requests, and the client does not send a failed commit again after a later one.
    """
    own = exists(Generation, lambda g: generation(g) & assigned(g, owner, partition))
    overtaken = commit_request.remove(owner, of, partition, ..., where=lambda o: o < offset)
    return Step(
        requires=(
            commit_request(owner, of, partition, offset),
            when(Fix.GROUP_GENERATION_FENCE, generation(of)),
            when(Fix.STATIC_MEMBER_FENCE, member(owner)),
        ),
        updates=(
            committed.assign(partition, ..., to=lambda o: o <= offset),
            only_with(Fix.OFFSET_COMMIT_ORDER, overtaken),
            once_committed.insert(partition, ..., where=lambda o: o <= offset),
            overwritten.insert(partition, where=lambda: ~own),
        ),
    )


@action(Partition)
def expire_offset(partition: Variable) -> Step:
    """The retention time of a committed offset is over, and the group is empty (KIP-211)."""
    empty = forall(Member, lambda m: ~member(m))
    return Step(
        requires=(when(Fix.KIP_211_ACTIVE_GROUP_OFFSETS, empty),),
        updates=(committed.remove(partition, ...), once_committed.remove(partition, ..., where=lambda _: empty)),
    )


@action()
def stabilize_membership() -> Step:
    """The membership becomes stable: from now on only late members are removed."""
    return Step(requires=(~membership_stable(),), updates=(membership_stable.insert(),))


ACTIONS = (
    *(
        append,
        join,
        rejoin_eager,
        rejoin_cooperative,
        leave,
        expire_session,
        expire_rebalance,
        miss_rebalance,
        complete_join,
        sync,
        replace_static_member,
    ),
    *(poll, process, send_offset_commit, commit_offset, expire_offset, stabilize_membership),
)
