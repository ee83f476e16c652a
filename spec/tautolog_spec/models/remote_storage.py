"""Tiered storage of one partition (KIP-405): old records move to an object store, and stay readable.

The leader uploads committed records under a key that no other upload has. When the store has confirmed the object, the
leader asks the controller to *publish* it: to add it to the partition's remote segments in the metadata log. The
controller does this only in the leader epoch of the upload, and only if the segment continues the remote end. Brokers
read the metadata log late. A replica deletes a local record only below the remote end that it has read. A request is a
fact that stays true. So an upload or a deletion may take effect late, twice or never, also after its sender has died.

An *orphan* is an object that is not published. It may be deleted only if it can never be published: its leader epoch
has ended, or no request for it is in flight and its leader sends none any more.

An unclean election loses exactly the committed records that are neither published nor on the disk of the new leader. It
never loses a published record. The new leader has read every publication, because they come before its own epoch in the
metadata log. It discards local records that disagree with them, and appends only from the remote end on. Apache Kafka
differs here: its unclean leader keeps its own log, and ignores the remote segments that disagree with it.

The model assumes what the replication models prove: a record is committed only when all replicas that can be elected
cleanly have it, and such a replica does not truncate it. Everything else about replication is left open, so a follower
may get any record and lose any other. A record is an offset and the leader epoch in which it was written. Transactions
only lower the limit of an upload to the last stable offset, so the model has none. The store does not lose an object.

The proof uses three facts. An upload of the current epoch has only committed records (`current_upload_is_committed`).
An object that is being deleted has expired or can never be published (`deleted_is_dead`). And the remote end that a
replica has read covers only published or expired offsets (`seen_is_remote`).
"""

from __future__ import annotations

from tautolog_spec.fixes import Fix
from tautolog_spec.language import (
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
    exists,
    forall,
    only_with,
    only_without,
    relation,
    safety,
    when,
)

Replica = Sort("Replica")
Upload = Sort("Upload")
Epoch = Sort("Epoch", ordered=True)
Offset = Sort("Offset", ordered=True)

current = relation("current", Epoch, meaning="the leader epoch in the controller")
leader = relation("leader", Replica, meaning="the replica leads in the current epoch")
in_sync = relation("in_sync", Replica, meaning="the replica can be elected cleanly: it is in the ISR or the ELR")
log = relation("log", Replica, Offset, Epoch, meaning="the replica has this record on its disk")
committed = relation("committed", Offset, Epoch, meaning="the record is committed, and no unclean election has lost it")
expired = relation("expired", Offset, meaning="retention or DeleteRecords has moved the start offset past the offset")
sent = relation("sent", Upload, meaning="messages: a leader has sent the upload to the store")
started = relation("started", Upload, Epoch, meaning="the upload belongs to this leader epoch")
content = relation("content", Upload, Offset, Epoch, meaning="the upload has this record")
stored = relation("stored", Upload, Offset, Epoch, meaning="the object under the key of the upload has this record")
requested = relation("requested", Upload, meaning="messages: the leader asks the controller to publish the upload")
published = relation("published", Upload, meaning="the metadata log has the upload as a remote segment")
remote = relation("remote", Offset, Epoch, meaning="a published segment has this record")
seen = relation("seen", Replica, Offset, meaning="the offset is below the remote end that the replica has read")
deleting = relation("deleting", Upload, meaning="messages: a broker has sent the deletion of the object")

RELATIONS = (
    *(current, leader, in_sync, log, committed, expired),
    *(sent, started, content, stored, requested, published, remote, seen, deleting),
)


def is_local(replica: Variable, offset: Variable) -> Formula:
    """The replica has a record at the offset."""
    return exists(Epoch, lambda w: log(replica, offset, w))


def is_remote(offset: Variable) -> Formula:
    """A published segment has the offset."""
    return exists(Epoch, lambda w: remote(offset, w))


def is_in(upload: Variable, offset: Variable) -> Formula:
    """The upload has the offset."""
    return exists(Epoch, lambda w: content(upload, offset, w))


def is_retained(offset: Variable, written: Variable) -> Formula:
    """The record is committed, and has not expired."""
    return committed(offset, written) & ~expired(offset)


def has_expired(upload: Variable) -> Formula:
    """All records of the upload are below the start offset."""
    return forall(Offset, Epoch, lambda o, w: content(upload, o, w) >> expired(o))


def is_current(upload: Variable) -> Formula:
    """The leader epoch of the upload has not ended."""
    return exists(Epoch, lambda e: started(upload, e) & current(e))


def may_be_published(upload: Variable) -> Formula:
    """A request for the upload is in flight, and its epoch has not ended."""
    return requested(upload) & is_current(upload)


def can_lead(chosen: Variable, epoch: Variable) -> tuple[Formula, ...]:
    """The epoch is new, and the replica has discarded the records that disagree with the remote segments."""
    return (
        forall(Epoch, lambda e: current(e) >> (e < epoch)),
        forall(Offset, Epoch, Epoch, lambda o, w, v: (log(chosen, o, w) & remote(o, v)) >> (w == v)),
    )


def lead(chosen: Variable, epoch: Variable) -> tuple[Update, ...]:
    """The replica reads the metadata log up to its own epoch, and leads."""
    return (
        current.assign(..., to=lambda e: e == epoch),
        leader.assign(..., to=lambda r: r == chosen),
        only_with(Fix.KAFKA_15351_REMOTE_START, seen.insert(chosen, ..., where=is_remote)),
        only_without(Fix.KAFKA_15351_REMOTE_START, seen.remove(chosen, ...)),
    )


@action(Replica, Epoch)
def elect_leader(chosen: Variable, epoch: Variable) -> Step:
    """An in-sync replica becomes the leader. It may be the former leader after a restart."""
    return Step(requires=(in_sync(chosen), *can_lead(chosen, epoch)), updates=lead(chosen, epoch))


@action(Replica, Epoch)
def elect_unclean_leader(chosen: Variable, epoch: Variable) -> Step:
    """Another replica becomes the leader, possibly with an empty disk.

    The committed records that are neither published nor on its disk are lost.
    """
    return Step(
        requires=(~in_sync(chosen), *can_lead(chosen, epoch)),
        updates=(
            *lead(chosen, epoch),
            in_sync.assign(..., to=lambda r: r == chosen),
            committed.remove(..., ..., where=lambda o, w: ~remote(o, w) & ~log(chosen, o, w)),
        ),
    )


@action(Replica)
def leave_isr(replica: Variable) -> Step:
    """A replica falls behind, or loses data in a crash. If it is the leader, the partition has none."""
    return Step(requires=(in_sync(replica),), updates=(in_sync.remove(replica), leader.remove(replica)))


@action(Replica)
def join_isr(replica: Variable) -> Step:
    """A replica has caught up. It needs only the local tail: the records that are not published."""
    has_tail = forall(Offset, Epoch, lambda o, w: is_retained(o, w) >> (log(replica, o, w) | remote(o, w)))
    return Step(requires=(has_tail,), updates=(in_sync.insert(replica),))


@action(Replica, Offset, Epoch)
def append(replica: Variable, offset: Variable, epoch: Variable) -> Step:
    """The leader appends a record, never below the remote end."""
    return Step(
        requires=(leader(replica), current(epoch), ~is_local(replica, offset), ~seen(replica, offset)),
        updates=(log.insert(replica, offset, epoch),),
    )


@action(Replica, Offset, Epoch)
def fetch(replica: Variable, offset: Variable, written: Variable) -> Step:
    """Another replica gets a record: it fetches it, or appends it as a leader that is deposed."""
    return Step(
        requires=(~leader(replica), ~is_local(replica, offset), exists(Epoch, lambda e: current(e) & (written <= e))),
        updates=(log.insert(replica, offset, written),),
    )


@action(Replica, Offset, Epoch)
def truncate(replica: Variable, offset: Variable, written: Variable) -> Step:
    """A replica loses a record: by a truncation, in a crash, with its disk, or because the record has expired."""
    return Step(
        requires=(in_sync(replica) >> ~is_retained(offset, written),),
        updates=(log.remove(replica, offset, written),),
    )


@action(Replica, Offset, Epoch)
def commit(replica: Variable, offset: Variable, written: Variable) -> Step:
    """The high watermark of the leader passes a record."""
    return Step(
        requires=(leader(replica), forall(Replica, lambda r: in_sync(r) >> log(r, offset, written))),
        updates=(committed.insert(offset, written),),
    )


def can_upload(replica: Variable, upload: Variable, first: Variable, last: Variable) -> tuple[Formula, ...]:
    """The upload is new, and the replica has all its offsets."""
    return (
        ~sent(upload),
        first <= last,
        forall(Offset, lambda o: ((first <= o) & (o <= last)) >> is_local(replica, o)),
    )


def send(replica: Variable, upload: Variable, epoch: Variable, first: Variable, last: Variable) -> tuple[Update, ...]:
    """The replica sends its records from `first` to `last` to the store."""
    return (
        sent.insert(upload),
        started.insert(upload, epoch),
        content.insert(upload, ..., ..., where=lambda o, w: (first <= o) & (o <= last) & log(replica, o, w)),
    )


@action(Replica, Upload, Epoch, Offset, Offset)
def start_upload(replica: Variable, upload: Variable, epoch: Variable, first: Variable, last: Variable) -> Step:
    """The leader uploads committed records. Each replica may cut its log into other segments."""
    only_committed = forall(
        Offset, Epoch, lambda o, w: ((first <= o) & (o <= last) & log(replica, o, w)) >> committed(o, w)
    )
    return Step(
        requires=(
            leader(replica),
            current(epoch),
            *can_upload(replica, upload, first, last),
            when(Fix.REMOTE_COMMITTED_ONLY, only_committed),
        ),
        updates=send(replica, upload, epoch, first, last),
    )


@action(Replica, Upload, Epoch, Offset, Offset)
def start_stale_upload(replica: Variable, upload: Variable, epoch: Variable, first: Variable, last: Variable) -> Step:
    """A deposed leader uploads records in its old epoch. They may be lost already."""
    return Step(
        requires=(exists(Epoch, lambda e: current(e) & (epoch < e)), *can_upload(replica, upload, first, last)),
        updates=send(replica, upload, epoch, first, last),
    )


@action(Upload)
def finish_upload(upload: Variable) -> Step:
    """The store writes the object, at any later time."""
    return Step(requires=(TRUE,), updates=(stored.assign(upload, ..., ..., to=lambda o, w: content(upload, o, w)),))


@action(Upload, Upload, Offset, only_without=Fix.REMOTE_UNIQUE_KEYS)
def overwrite_object(upload: Variable, other: Variable, first: Variable) -> Step:
    """Two uploads with the same first offset have the same key, so one replaces the object of the other."""

    def begins(one: Variable) -> Formula:
        return is_in(one, first) & forall(Offset, Epoch, lambda o, w: content(one, o, w) >> (first <= o))

    return Step(
        requires=(begins(upload), begins(other)),
        updates=(stored.assign(other, ..., ..., to=lambda o, w: content(upload, o, w)),),
    )


@action(Upload)
def request_publication(upload: Variable) -> Step:
    """The store has confirmed the object, and the leader asks the controller to publish it.

    A deposed leader may ask although the object is gone, because it does not know what its successor has deleted.
    """
    return Step(
        requires=(
            sent(upload),
            is_current(upload) >> forall(Offset, Epoch, lambda o, w: content(upload, o, w).iff(stored(upload, o, w))),
            is_current(upload) >> ~deleting(upload),
        ),
        updates=(requested.insert(upload),),
    )


@action(Upload)
def end_request(upload: Variable) -> Step:
    """The leader learns that no request for the upload can succeed any more. A timeout does not tell it this."""
    return Step(requires=(TRUE,), updates=(requested.remove(upload),))


@action(Upload, Epoch)
def publish(upload: Variable, epoch: Variable) -> Step:
    """The controller adds a segment of the current epoch that continues the remote end."""
    no_gap = forall(
        Offset, Offset, lambda o, n: ((o < n) & is_in(upload, n)) >> (is_in(upload, o) | is_remote(o) | expired(o))
    )
    return Step(
        requires=(
            requested(upload),
            started(upload, epoch),
            current(epoch),
            no_gap,
            forall(Offset, lambda o: is_in(upload, o) >> ~is_remote(o)),
        ),
        updates=(published.insert(upload), remote.insert(..., ..., where=lambda o, w: content(upload, o, w))),
    )


@action(Replica, Offset)
def read_metadata(replica: Variable, offset: Variable) -> Step:
    """A replica reads in the metadata log that the remote end is above an offset."""
    return Step(requires=(is_remote(offset),), updates=(seen.insert(replica, ..., where=lambda o: o <= offset),))


@action(Replica, Offset)
def delete_local(replica: Variable, offset: Variable) -> Step:
    """Local retention deletes a record from the disk of a replica."""
    return Step(
        requires=(when(Fix.REMOTE_COPY_BEFORE_DELETE, seen(replica, offset)),),
        updates=(log.remove(replica, offset, ...),),
    )


@action(Offset)
def expire(offset: Variable) -> Step:
    """Retention or DeleteRecords moves the start offset past an offset."""
    return Step(requires=(TRUE,), updates=(expired.insert(..., where=lambda o: o <= offset),))


@action(Upload)
def delete_segment(upload: Variable) -> Step:
    """A broker sends the deletion of a published segment, after the start offset has passed it."""
    return Step(
        requires=(published(upload), when(Fix.KAFKA_15352_START_BEFORE_DELETE, has_expired(upload))),
        updates=(deleting.insert(upload),),
    )


@action(Upload)
def delete_orphan(upload: Variable) -> Step:
    """A broker sends the deletion of an object that can never be published."""
    return Step(
        requires=(sent(upload), ~published(upload), ~may_be_published(upload)),
        updates=(deleting.insert(upload),),
    )


@action(Upload)
def finish_delete(upload: Variable) -> Step:
    """The store deletes the object, at any later time."""
    return Step(requires=(deleting(upload),), updates=(stored.remove(upload, ..., ...),))


ACTIONS = (
    *(elect_leader, elect_unclean_leader, leave_isr, join_isr, append, fetch, truncate, commit),
    *(start_upload, start_stale_upload, finish_upload, overwrite_object, request_publication, end_request, publish),
    *(read_metadata, delete_local, expire, delete_segment, delete_orphan, finish_delete),
)


def in_store(offset: Variable, written: Variable) -> Formula:
    """The object of a published segment has the record."""
    return exists(Upload, lambda u: published(u) & stored(u, offset, written))


GUARANTEES = (
    safety(
        "committed_is_readable",
        forall(
            Replica, Offset, Epoch, lambda r, o, w: (in_sync(r) & is_retained(o, w)) >> (log(r, o, w) | in_store(o, w))
        ),
        meaning="Until it expires, a committed record is in a published object, or on the disk of every in-sync replica.",
        source="KIP-405",
    ),
    safety(
        "published_is_stored",
        forall(
            Upload,
            Offset,
            Epoch,
            lambda u, o, w: (published(u) & ~expired(o)) >> content(u, o, w).iff(stored(u, o, w)),
        ),
        meaning="Until a published record expires, its object exists and has it.",
        source="KIP-405",
    ),
    safety(
        "published_is_committed",
        forall(Offset, Epoch, lambda o, w: remote(o, w) >> committed(o, w)),
        meaning="Only committed records are published, and no election loses them, not even an unclean one.",
        source="this design",
    ),
    safety(
        "leader_serves_committed",
        forall(
            Replica,
            Offset,
            Epoch,
            lambda r, o, w: (
                (leader(r) & is_retained(o, w)) >> (log(r, o, w) | (~is_local(r, o) & seen(r, o) & remote(o, w)))
            ),
        ),
        meaning="The leader answers with each committed record: from its disk, or else from a segment that it knows.",
        source="KIP-405",
    ),
    safety(
        "one_record_at_an_offset",
        forall(Offset, Epoch, Epoch, lambda o, w, v: (is_retained(o, w) & committed(o, v)) >> (w == v)),
        meaning="No leader commits a second record at the offset of a published one.",
        source="this design",
    ),
    safety(
        "no_remote_gap",
        forall(Offset, Offset, Epoch, lambda o, n, w: (remote(n, w) & (o < n)) >> (is_remote(o) | expired(o))),
        meaning="The remote segments have every offset between the start offset and the remote end.",
        source="this design",
    ),
)

LEMMAS = (
    auxiliary(
        "stored_was_sent",
        forall(Upload, Offset, Epoch, lambda u, o, w: stored(u, o, w) >> content(u, o, w)),
        meaning="An object has only the records of its own upload.",
    ),
    auxiliary(
        "one_epoch",
        forall(Epoch, Epoch, lambda e, d: (current(e) & current(d)) >> (e == d)),
        meaning="The controller has one leader epoch.",
    ),
    auxiliary(
        "one_leader",
        forall(Replica, Replica, lambda r, s: leader(r) >> (in_sync(r) & (leader(s) >> (r == s)))),
        meaning="There is at most one leader, and it is in sync.",
    ),
    auxiliary(
        "one_local_record",
        forall(Replica, Offset, Epoch, Epoch, lambda r, o, w, v: (log(r, o, w) & log(r, o, v)) >> (w == v)),
        meaning="A replica has at most one record at an offset.",
    ),
    auxiliary(
        "started_once",
        forall(Upload, Epoch, Epoch, lambda u, e, d: (started(u, e) & started(u, d)) >> (e == d)),
        meaning="An upload belongs to one epoch.",
    ),
    auxiliary(
        "started_by_now",
        forall(
            Upload,
            Epoch,
            lambda u, e: started(u, e) >> (exists(Epoch, current) & forall(Epoch, lambda d: current(d) >> (e <= d))),
        ),
        meaning="No upload belongs to a later epoch than the current one.",
    ),
    auxiliary(
        "used_is_sent",
        forall(
            Upload,
            Offset,
            Epoch,
            lambda u, o, w: (started(u, w) | content(u, o, w) | requested(u) | published(u) | deleting(u)) >> sent(u),
        ),
        meaning="Nothing happens to an upload before it is sent.",
    ),
    auxiliary(
        "current_upload_is_committed",
        forall(
            *(Upload, Epoch, Offset, Epoch),
            lambda u, e, o, w: (started(u, e) & current(e) & content(u, o, w)) >> committed(o, w),
        ),
        meaning="An upload of the current epoch has only committed records.",
    ),
    auxiliary(
        "requested_is_stored",
        forall(
            Upload,
            Offset,
            Epoch,
            lambda u, o, w: (may_be_published(u) & ~deleting(u)) >> content(u, o, w).iff(stored(u, o, w)),
        ),
        meaning="The object of a request that can still succeed exists, until a broker deletes it.",
    ),
    auxiliary(
        "deleted_is_dead",
        forall(
            Upload,
            lambda u: deleting(u) >> ((published(u) & has_expired(u)) | (~published(u) & ~may_be_published(u))),
        ),
        meaning="An object that is being deleted has expired, or can never be published.",
    ),
    auxiliary(
        "remote_is_published",
        forall(Offset, Epoch, lambda o, w: remote(o, w).iff(exists(Upload, lambda u: published(u) & content(u, o, w)))),
        meaning="The remote records are those of the published uploads.",
    ),
    auxiliary(
        "seen_is_remote",
        forall(Replica, Offset, lambda r, o: seen(r, o) >> (is_remote(o) | expired(o))),
        meaning="Each offset below the remote end that a replica has read is published or has expired.",
    ),
)

MODEL = Model(
    name="remote-storage",
    title="Tiered storage",
    description=__doc__ or "",
    relations=RELATIONS,
    initial=(in_sync.insert(...),),
    actions=ACTIONS,
    invariants=(*GUARANTEES, *LEMMAS),
    reachable=(
        Reachable(
            "only_remote",
            exists(
                Offset,
                Epoch,
                lambda o, w: is_retained(o, w) & in_store(o, w) & forall(Replica, lambda r: ~is_local(r, o)),
            ),
            "A committed record is only in the store.",
        ),
        Reachable(
            "late_upload",
            exists(Upload, Offset, Epoch, lambda u, o, w: stored(u, o, w) & ~committed(o, w)),
            "The store has an orphan with a record that is not committed.",
        ),
    ),
    configurations=(
        Configuration(
            {"Replica": 2, "Offset": 1, "Epoch": 2, "Upload": 1},
            distinct=9_421,
            depth=25,
            symmetric=True,
            unreached=("premise of no_remote_gap",),
        ),
    ),
    redundant={
        "leave_isr requires in_sync(replica)": "to leave twice would change nothing",
        "append requires leader(replica)": "another replica may get any record with `fetch`",
        "start_upload requires leader(replica)": "all replicas have the same committed records; only the leader uploads "
        "them, so that the store gets them once",
        "start_upload requires first ≤ last": "an empty segment would change nothing",
        "start_stale_upload requires first ≤ last": "an empty segment would change nothing",
        "publish requires ∀ o: Offset. (∃ w: Epoch. content(upload, o, w)) → ¬(∃ w: Epoch. remote(o, w))": "segments that "
        "overlap would have the same records; without an overlap, each offset has one object, and its size counts once",
    },
    proved=True,
)
