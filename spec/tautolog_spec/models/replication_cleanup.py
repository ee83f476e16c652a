"""Replication of logs that have lost their beginning to deletion, and have gaps from compaction.

In the other models of replication, a replica compares whole logs. Here it compares only what the messages carry. A
fetch has the follower's start offset, end offset and last epoch. A response has a batch, a diverging epoch with its end
offset, or the leader's start offset and *start epoch*: the epoch of the last deleted record, as in a snapshot of Raft.
A report to the controller has the offsets and the leader-epoch cache of a log.

The rules keep that cache exact from the last deleted record on (`epochs_match`). The cleaner keeps the first batch of
each epoch, so a gap has the epoch of the offset before it, and a gap at the start has the start epoch. Thus an emptied
or compacted log is compared like any other. A record expires, and not its offset: after an unclean election, a new
record may get an offset that an absent replica has deleted.

**This model is explored, not proved.** Its guarantees are known only for the listed sizes.

It assumes what `replication-elr` proves, so an election and a fetch are one step each, and `in_sync` stands for all
replicas that can be elected cleanly. Some of them may be `absent`: they have left an ISR that was then smaller than
`min.insync.replicas`. As in Apache Kafka, DeleteRecords does not wait for those, so the election of one gives up the
deletions that it has missed.

A batch has one record, an epoch without a record gets no number, and an election compares two logs. A start offset is
durable at once. A record stays superseded even if an unclean election gives up its successor. The model has no
producers, tombstones or tiered storage, and no logs of releases without a start epoch.
`replication-healing` says which of the records that a follower removes are set aside.
"""

from __future__ import annotations

from collections.abc import Callable

from tautolog_spec.fixes import Fix
from tautolog_spec.language import (
    FALSE,
    TRUE,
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
    both,
    exists,
    forall,
    ghost,
    only_with,
    relation,
    safety,
    when,
)
from tautolog_spec.language.formulas import resolve

Replica = Sort("Replica")
Epoch = Sort("Epoch", ordered=True)
Offset = Sort("Offset", ordered=True)

leader = relation("leader", Replica, meaning="the replica leads")
in_sync = relation("in_sync", Replica, meaning="the metadata says that the replica has all committed records")
absent = relation("absent", Replica, meaning="the replica is eligible, but has left the ISR")
used = relation("used", Epoch, meaning="a leader has written a record in the epoch")
ended = relation("ended", Epoch, meaning="an election has ended the epoch")
below_start = relation("below_start", Replica, Offset, meaning="the offset is below the start offset of the log")
below_end = relation("below_end", Replica, Offset, meaning="the offset is below the end offset of the log")
log = relation("log", Replica, Offset, Epoch, meaning="the replica has this record in its log")
cache = relation("cache", Replica, Offset, Epoch, meaning="the leader-epoch cache gives the offset this epoch")
committed = relation("committed", Offset, Epoch, meaning="the record was committed, and has not been given up")
lacked = relation(
    "lacked", Epoch, meaning="the last election that was not clean came after the epoch, and its winner ended before it"
)
shortened = relation("shortened", meaning="the last in-sync replica has lost the end of its log")
obsolete = ghost("obsolete", Offset, Epoch, meaning="the record has expired or is superseded")
acknowledged = ghost("acknowledged", Offset, meaning="DeleteRecords was acknowledged, and has not been given up")
unlucky = relation("unlucky", meaning="an election was unclean, or followed a power cut")

RELATIONS = (
    *(leader, in_sync, absent, used, ended, below_start, below_end, log, cache),
    *(committed, lacked, shortened, obsolete, acknowledged, unlucky),
)


# what a replica knows of its own log


def is_empty(replica: Variable) -> Formula:
    """The log starts at its end."""
    return forall(Offset, lambda o: below_end(replica, o) >> below_start(replica, o))


def is_last(replica: Variable, offset: Variable) -> Formula:
    """The log ends after the offset."""
    return forall(Offset, lambda o: below_end(replica, o).iff(o <= offset))


def has_last_epoch(replica: Variable, epoch: Variable) -> Formula:
    """The last record has this epoch, even if it is deleted."""
    return exists(Offset, lambda o: is_last(replica, o) & cache(replica, o, epoch))


def has_start_epoch(replica: Variable, epoch: Variable) -> Formula:
    """The last deleted record has this epoch."""
    return exists(Offset, lambda o: below_start(replica, o) & cache(replica, o, epoch))


def is_before_end_of(replica: Variable, offset: Variable, epoch: Variable) -> Formula:
    """The offset is below the end offset of the epoch, which is where the cache has the first later one."""
    later = exists(Offset, Epoch, lambda o, e: cache(replica, o, e) & (o <= offset) & (epoch < e))
    return below_end(replica, offset) & ~later


def is_below_watermark(replica: Variable, offset: Variable) -> Formula:
    """The high watermark of the replica may have passed the offset."""
    return exists(Offset, Epoch, lambda o, e: (offset <= o) & log(replica, o, e) & committed(o, e))


def remove_end(replica: Variable, removed: Callable[[Variable], Formula]) -> tuple[Update, ...]:
    """The log loses these offsets, which are its last ones."""
    return (
        below_end.remove(replica, ..., where=removed),
        log.remove(replica, ..., ..., where=lambda o, _: removed(o)),
        cache.remove(replica, ..., ..., where=lambda o, _: removed(o)),
    )


# what a leader concludes from a fetch


def follows(replica: Variable, source: Variable) -> Formula:
    """The replica is a follower, and the source is its leader."""
    return leader(source) & (replica != source)


def sends_epoch(replica: Variable, epoch: Variable) -> Formula:
    """The fetch names this last epoch."""
    return has_last_epoch(replica, epoch) & when(Fix.START_EPOCH_IN_FETCH, TRUE, ~is_empty(replica))


def responds_with(source: Variable, asked: Variable, found: Variable) -> Formula:
    """The leader names its newest epoch up to the follower's. If it has none, it repeats that of the follower."""
    newest = forall(Offset, Epoch, lambda o, e: (cache(source, o, e) & (e <= asked)) >> (e <= found))
    has_none = forall(Offset, Epoch, lambda o, e: cache(source, o, e) >> (asked < e))
    has_found = exists(Offset, lambda o: cache(source, o, found))
    return (has_found & (found <= asked) & newest) | (has_none & (found == asked))


def passes_start(replica: Variable, source: Variable) -> Formula:
    """The fetch offset is above the leader's start offset."""
    return exists(Offset, lambda o: below_end(replica, o) & ~below_start(source, o))


def matches(replica: Variable, source: Variable) -> Formula:
    """The leader accepts the position of the follower."""

    def has_last_record(epoch: Variable) -> Formula:
        reaches = forall(Offset, lambda o: below_end(replica, o) >> is_before_end_of(source, o, epoch))
        in_log = passes_start(replica, source) & responds_with(source, epoch, epoch) & reaches
        at_start = has_start_epoch(source, epoch) | when(Fix.START_EPOCHS_COMPARED, FALSE, is_empty(replica))
        return in_log | (~passes_start(replica, source) & at_start)

    return both(
        forall(Offset, lambda o: below_start(source, o) >> below_end(replica, o)),
        forall(Offset, lambda o: below_end(replica, o) >> below_end(source, o)),
        forall(Epoch, lambda e: sends_epoch(replica, e) >> has_last_record(e)),
    )


# elections


def lead(chosen: Variable) -> tuple[Update, ...]:
    """The controller begins an epoch with this leader."""
    return (
        leader.assign(..., to=lambda r: r == chosen),
        ended.insert(..., where=lambda e: used(e)),  # noqa: PLW0108  # the lambda names the variable
    )


def lead_alone(chosen: Variable) -> tuple[Update, ...]:
    """The log of the leader becomes the measure for the others, and the metadata remembers its last epoch."""
    return (
        *lead(chosen),
        in_sync.assign(..., to=lambda r: r == chosen),
        absent.remove(...),
        lacked.assign(..., to=lambda e: used(e) & forall(Epoch, lambda w: has_last_epoch(chosen, w) >> (w < e))),
        shortened.remove(),
    )


def continues(other: Variable, base: Variable) -> Formula:
    """By their reports, the other log has the last record of the base, and is longer."""

    def has(offset: Variable, epoch: Variable) -> Formula:
        unknown = ~exists(Epoch, lambda e: cache(other, offset, e))
        may_follow = forall(Epoch, lambda e: has_start_epoch(other, e) >> ((epoch == e) | ((epoch < e) & ~lacked(e))))
        return cache(other, offset, epoch) | (unknown & when(Fix.ELECTION_CHECKS_DELETED, may_follow))

    has_last = forall(Offset, Epoch, lambda o, e: (is_last(base, o) & cache(base, o, e)) >> has(o, e))
    # After a crash, the stored high watermark may be as low as the start offset.
    has_committed = forall(Offset, lambda o: below_end(base, o) >> below_start(other, o))
    return both(
        exists(Offset, lambda o: below_end(other, o) & ~below_end(base, o)),
        has_last | when(Fix.START_EPOCH_IN_REPORT, FALSE, is_empty(base)),
        when(Fix.EMPTIED_LOG_IS_CONTINUED, TRUE, is_empty(base) >> has_committed),
    )


def adopt_start(replica: Variable, source: Variable) -> tuple[Update, ...]:
    """The replica raises its start offset to that of the source."""
    return (
        below_start.insert(replica, ..., where=lambda o: below_start(source, o)),
        log.remove(replica, ..., ..., where=lambda o, _: below_start(source, o)),
        cache.remove(replica, ..., ..., where=lambda o, _: exists(Offset, lambda p: (o < p) & below_start(source, p))),
    )


@action(Replica)
def elect_leader(chosen: Variable) -> Step:
    """An in-sync replica that has lost nothing becomes the leader."""
    return Step(requires=(in_sync(chosen), ~absent(chosen), ~shortened()), updates=lead(chosen))


@action(Replica)
def elect_absent(chosen: Variable) -> Step:
    """An absent replica is elected alone. It has all committed records, and also those whose deletion it has missed."""
    return Step(
        requires=(absent(chosen),),
        updates=(
            *lead(chosen),
            absent.remove(chosen),
            acknowledged.remove(..., where=lambda o: ~below_start(chosen, o)),
        ),
    )


@action(Replica, Replica, Replica)
def elect_by_logs(chosen: Variable, base: Variable, other: Variable) -> Step:
    """The controller takes the log of an in-sync replica, unless the other reported log continues it.

    After a power cut, the records that neither log has are lost. If an earlier election was unlucky too, only the
    records of the winner are sure to stay.
    """
    wins = continues(other, base)
    return Step(
        requires=(in_sync(base), ~absent(base), (wins & (chosen == other)) | (~wins & (chosen == base))),
        updates=(
            *lead_alone(chosen),
            *(only_with(Fix.ELECTION_KEEPS_START, update) for update in adopt_start(chosen, base)),
            committed.remove(
                ...,
                ...,
                where=lambda o, e: (
                    shortened() & ~log(chosen, o, e) & (unlucky() | ~(log(base, o, e) | log(other, o, e)))
                ),
            ),
            unlucky.assign(to=lambda: unlucky() | shortened()),
        ),
    )


@action(Replica)
def give_up(chosen: Variable) -> Step:
    """An unclean election: a replica that is out of sync leads, and the records that it lacks are given up."""
    return Step(
        requires=(~in_sync(chosen),),
        updates=(
            *lead_alone(chosen),
            committed.remove(..., ..., where=lambda o, e: ~log(chosen, o, e)),
            acknowledged.remove(...),
            unlucky.insert(),
        ),
    )


@action(Replica, Offset)
def cut_power(replica: Variable, first_lost: Variable) -> Step:
    """A fault: all other replicas fail, and then the last in-sync one loses the end of its log."""
    return Step(
        requires=(in_sync(replica), ~absent(replica), exists(Epoch, lambda e: log(replica, first_lost, e))),
        updates=(
            *remove_end(replica, lambda o: first_lost <= o),
            leader.remove(...),
            in_sync.assign(..., to=lambda r: r == replica),
            absent.remove(...),
            shortened.insert(),
        ),
    )


# replication


@action(Replica)
def leave_isr(replica: Variable) -> Step:
    """A follower falls behind, and is not eligible, or no longer."""
    return Step(
        requires=(exists(Replica, lambda r: follows(replica, r)),),
        updates=(in_sync.remove(replica), absent.remove(replica)),
    )


@action(Replica)
def leave_small_isr(replica: Variable) -> Step:
    """A follower leaves an ISR that is then smaller than `min.insync.replicas`, so it stays eligible."""
    return Step(
        requires=(exists(Replica, lambda r: follows(replica, r)), in_sync(replica)),
        updates=(absent.insert(replica),),
    )


@action(Replica, Replica)
def join_isr(replica: Variable, source: Variable) -> Step:
    """A fetch shows that a follower has each record that may be committed, and has deleted what the leader has."""
    needed = forall(
        Offset, Epoch, lambda o, e: (cache(source, o, e) & (committed(o, e) | ended(e))) >> below_end(replica, o)
    )
    has_deleted = forall(Offset, lambda o: below_start(source, o) >> below_start(replica, o))
    return Step(
        requires=(
            follows(replica, source),
            matches(replica, source),
            needed,
            when(Fix.ISR_AFTER_LOG_START, has_deleted),
        ),
        updates=(in_sync.insert(replica), absent.remove(replica)),
    )


@action(Replica, Offset, Epoch)
def append(replica: Variable, offset: Variable, epoch: Variable) -> Step:
    """The leader appends a record."""
    return Step(
        requires=(
            leader(replica),
            forall(Offset, lambda o: below_end(replica, o).iff(o < offset)),
            forall(Epoch, lambda e: ended(e).iff(e < epoch)),
        ),
        updates=(
            log.insert(replica, offset, epoch),
            cache.insert(replica, offset, epoch),
            below_end.insert(replica, offset),
            used.insert(epoch),
        ),
    )


@action(Replica, Replica, Offset, Epoch)
def fetch(replica: Variable, source: Variable, offset: Variable, written: Variable) -> Step:
    """A follower copies the next batch of the leader. A gap before it continues the follower's last epoch."""

    def learns(o: Variable, e: Variable) -> Formula:
        in_gap = ~below_end(replica, o) & (o < offset)
        return ((o == offset) & (e == written)) | (in_gap & has_last_epoch(replica, e))

    return Step(
        requires=(
            follows(replica, source),
            log(source, offset, written),
            forall(Offset, Epoch, lambda o, e: log(source, o, e) >> below_end(replica, o).iff(o < offset)),
            matches(replica, source),
        ),
        updates=(
            log.insert(replica, offset, written),
            cache.insert(replica, ..., ..., where=learns),
            below_end.insert(replica, ..., where=lambda o: o <= offset),
        ),
    )


@action(Replica, Offset)
def commit(source: Variable, offset: Variable) -> Step:
    """The high watermark of the leader passes an offset."""
    fetched = forall(Replica, lambda r: in_sync(r) >> (below_end(r, offset) & ((r == source) | matches(r, source))))
    return Step(
        requires=(leader(source), fetched),
        updates=(committed.insert(..., ..., where=lambda o, e: (o <= offset) & log(source, o, e)),),
    )


def diverges(replica: Variable, source: Variable, asked: Variable, found: Variable) -> tuple[Formula, ...]:
    """The leader responds to the last epoch `asked` with the diverging epoch `found`."""
    return (
        follows(replica, source),
        sends_epoch(replica, asked),
        passes_start(replica, source),
        responds_with(source, asked, found),
        ~matches(replica, source),
    )


def is_common(replica: Variable, source: Variable, offset: Variable, found: Variable) -> Formula:
    """The offset is below the end of the diverging epoch in both logs."""
    return is_before_end_of(source, offset, found) & is_before_end_of(replica, offset, found)


def deleted_other_records(replica: Variable, source: Variable, found: Variable) -> Formula:
    """The logs diverge below the follower's start offset, so its last deleted record was not the leader's."""
    below = exists(Offset, lambda o: below_start(replica, o) & ~is_common(replica, source, o, found))
    return when(Fix.START_EPOCH_IN_FETCH, below, FALSE)


def install_start(replica: Variable, source: Variable) -> tuple[Update, ...]:
    """The log becomes empty, with the start offset and the start epoch of the leader."""

    def sent(o: Variable, e: Variable) -> Formula:
        return when(Fix.START_EPOCH_IN_RESPONSE, below_start(source, o) & cache(source, o, e), FALSE)

    return (
        below_start.assign(replica, ..., to=lambda o: below_start(source, o)),
        below_end.assign(replica, ..., to=lambda o: below_start(source, o)),
        log.remove(replica, ..., ...),
        cache.assign(replica, ..., ..., to=sent),
    )


@action(Replica, Replica, Epoch, Epoch)
def truncate(replica: Variable, source: Variable, asked: Variable, found: Variable) -> Step:
    """A follower removes the records after the end of the diverging epoch, and keeps its start."""
    return Step(
        requires=(*diverges(replica, source, asked, found), ~deleted_other_records(replica, source, found)),
        updates=remove_end(replica, lambda o: ~below_start(replica, o) & ~is_common(replica, source, o, found)),
    )


@action(Replica, Replica, Epoch, Epoch)
def truncate_below_start(replica: Variable, source: Variable, asked: Variable, found: Variable) -> Step:
    """A follower whose deleted records have diverged starts again at the leader's start. Only this lowers a start."""
    return Step(
        requires=(*diverges(replica, source, asked, found), deleted_other_records(replica, source, found)),
        updates=install_start(replica, source),
    )


@action(Replica, Replica)
def restart_at_log_start(replica: Variable, source: Variable) -> Step:
    """A follower that ends before the leader's start, or there with another epoch, starts again at that offset."""
    return Step(
        requires=(follows(replica, source), ~passes_start(replica, source), ~matches(replica, source)),
        updates=install_start(replica, source),
    )


# deletion and compaction


@action(Replica, Offset)
def delete(replica: Variable, last: Variable) -> Step:
    """The records of a replica expire up to an offset, by its own retention or by DeleteRecords."""
    return Step(
        requires=(is_below_watermark(replica, last),),
        updates=(
            below_start.insert(replica, ..., where=lambda o: o <= last),
            log.remove(replica, ..., ..., where=lambda o, _: o <= last),
            cache.remove(replica, ..., ..., where=lambda o, _: o < last),
            obsolete.insert(..., ..., where=lambda o, e: (o <= last) & log(replica, o, e)),
        ),
    )


@action(Replica, Replica)
def follow_log_start(replica: Variable, source: Variable) -> Step:
    """A follower deletes the offsets that its leader has deleted."""
    return Step(requires=(follows(replica, source), matches(replica, source)), updates=adopt_start(replica, source))


@action(Offset)
def acknowledge_deletion(last: Variable) -> Step:
    """The leader acknowledges DeleteRecords, because all members of the ISR have reported the new start."""
    has_deleted = forall(Replica, lambda r: (in_sync(r) & ~absent(r)) >> below_start(r, last))
    return Step(
        requires=(exists(Replica, leader), has_deleted),
        updates=(acknowledged.insert(..., where=lambda o: o <= last),),
    )


@action(Replica, Offset, Epoch)
def compact(replica: Variable, offset: Variable, written: Variable) -> Step:
    """The cleaner removes a batch that a later committed one supersedes, unless it is the first one of its epoch."""
    is_not_first = exists(Offset, lambda o: (o < offset) & cache(replica, o, written))
    return Step(
        requires=(
            log(replica, offset, written),
            exists(Offset, lambda o: (offset < o) & is_below_watermark(replica, o)),
            when(Fix.CLEANER_KEEPS_EPOCH_START, is_not_first),
        ),
        updates=(log.remove(replica, offset, written), obsolete.insert(offset, written)),
    )


ACTIONS = (
    *(elect_leader, elect_absent, elect_by_logs, give_up, cut_power, leave_isr, leave_small_isr, join_isr),
    *(append, fetch, commit, truncate, truncate_below_start, restart_at_log_start),
    *(delete, follow_log_start, acknowledge_deletion, compact),
)

RECORDS = Replica, Offset, Epoch


def is_in_all_logs(offset: Variable, written: Variable) -> Formula:
    """Each in-sync replica has the record, unless it is obsolete, or the election after a power cut is still due."""
    return obsolete(offset, written) | shortened() | forall(Replica, lambda s: in_sync(s) >> log(s, offset, written))


def knows_epoch(replica: Variable, offset: Variable, written: Variable) -> Formula:
    """The cache has this epoch at the offset. Below the start, it may have none."""
    has_none = ~exists(Epoch, lambda e: cache(replica, offset, e))
    return cache(replica, offset, written) | (below_start(replica, offset) & has_none)


INVARIANTS = (
    safety(
        "no_record_is_lost",
        forall(Offset, Epoch, lambda o, e: committed(o, e) >> is_in_all_logs(o, e)),
        meaning="Each in-sync replica has each committed record that is neither expired nor superseded.",
        source="this design",
    ),
    safety(
        "replicas_agree",
        forall(
            *RECORDS, lambda r, o, e: (in_sync(r) & log(r, o, e) & is_below_watermark(r, o)) >> is_in_all_logs(o, e)
        ),
        meaning="Below the high watermark, in-sync replicas agree on each record that is neither expired nor superseded.",
        source="KIP-101",
    ),
    safety(
        "leader_knows_epochs",
        forall(*RECORDS, lambda r, o, e: (leader(r) & committed(o, e)) >> knows_epoch(r, o, e)),
        meaning="The leader has the epoch of each committed record from its start on, also in a gap, and no wrong one.",
        source="KIP-101",
    ),
    safety(
        "deletion_stays",
        forall(Replica, Offset, lambda r, o: (leader(r) & acknowledged(o)) >> below_start(r, o)),
        meaning="Only an unclean election, or that of a replica that was absent, undoes an acknowledged deletion.",
        source="KIP-107",
    ),
    auxiliary(
        "absent_is_eligible",
        forall(Replica, lambda r: absent(r) >> (in_sync(r) & ~leader(r))),
        meaning="An absent replica has all committed records, and does not lead.",
        source="KIP-966",
    ),
    auxiliary(
        "epochs_match",
        forall(
            Replica,
            *RECORDS,
            lambda s, r, o, e: (
                (cache(r, o, e) & cache(s, o, e))
                >> forall(
                    Offset, Epoch, Epoch, lambda p, v, w: ((p <= o) & cache(r, p, v) & cache(s, p, w)) >> (v == w)
                )
            ),
        ),
        meaning="Two caches that agree at an offset agree at each earlier offset that both know, also in a gap.",
        source="KIP-101",
    ),
)

# These conjuncts are too long to be spelled out in `redundant`.
_, _, _PASSES_START, _, _DIFFERS, _KEEPS_START = (resolve(conjunct, frozenset()) for conjunct in truncate.requires)
_ONE_RESPONSE = "a fetch gets one response; a diverging epoch would also be safe for a follower behind the start"

MODEL = Model(
    name="replication-cleanup",
    title="Replication with deletion and compaction",
    description=__doc__ or "",
    relations=RELATIONS,
    initial=(in_sync.insert(...),),
    actions=ACTIONS,
    invariants=INVARIANTS,
    reachable=(
        Reachable(
            "deleted_offset_is_reused",
            exists(
                *RECORDS,
                Epoch,
                lambda r, o, e, w: (
                    obsolete(o, w) & (w < e) & committed(o, e) & leader(r) & forall(Replica, lambda s: log(s, o, e))
                ),
            ),
            "All replicas have a new record at an offset that one of them had deleted.",
        ),
        Reachable(
            "deletion_is_acknowledged",
            exists(Offset, acknowledged) & forall(Replica, in_sync),
            "A deletion is acknowledged, and all replicas are in sync.",
        ),
        Reachable(
            "absent_replica_misses_deletion",
            exists(Replica, Offset, lambda r, o: absent(r) & acknowledged(o) & ~below_start(r, o)),
            "A deletion is acknowledged, although a replica that can be elected still has the record.",
        ),
    ),
    configurations=(
        Configuration(
            {"Replica": 2, "Offset": 2, "Epoch": 2},
            distinct=10_895,
            depth=24,
            symmetric=True,
            unreached=("action compact",),
        ),
        *(
            Configuration(bounds, distinct, depth, symmetric=True, nightly=True)
            for bounds, distinct, depth in (
                ({"Replica": 2, "Offset": 3, "Epoch": 2}, 150_520, 31),
                ({"Replica": 2, "Offset": 2, "Epoch": 3}, 74_081, 31),
                ({"Replica": 3, "Offset": 2, "Epoch": 2}, 100_992, 29),
            )
        ),
    ),
    redundant={
        "give_up requires ¬in_sync(chosen)": "an operator has no reason to give up records that the winner has",
        "elect_absent updates leader": "the replica is then in the ISR, so `elect_leader` can choose it next",
        "join_isr updates absent": "this is the same as a replica that joins, and leaves again at once",
        "join_isr requires replica ≠ source": "the leader is in sync anyway",
        f"truncate requires {_PASSES_START}": _ONE_RESPONSE,
        f"truncate requires {_DIFFERS}": "a follower that matches its leader would remove nothing",
        f"truncate requires {_KEEPS_START}": "the emptied log would still diverge, and start again in the next round",
        f"truncate_below_start requires {_PASSES_START}": _ONE_RESPONSE,
        f"restart_at_log_start requires {_DIFFERS}": "with a matching follower, this is `follow_log_start`",
        "follow_log_start requires leader(source)": "only a leader responds, though any matching log would do",
        "follow_log_start requires replica ≠ source": "a leader has its own start anyway",
        "acknowledge_deletion requires ∃ replica: Replica. leader(replica)": "only a leader responds to DeleteRecords",
    },
)
