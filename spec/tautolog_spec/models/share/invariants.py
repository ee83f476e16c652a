"""The invariants of the share model: its guarantees, and the auxiliary invariants that the proof needs."""

from __future__ import annotations

from tautolog_spec.language import Invariant, auxiliary, exists, forall, safety
from tautolog_spec.models.reasons import BY_CONSTRUCTION
from tautolog_spec.models.share.actions import (
    Count,
    Epoch,
    Member,
    Offset,
    accepted_from_former_holder,
    acknowledged,
    acquired,
    allowed,
    archived,
    available,
    begun,
    being_written,
    below_end,
    below_start,
    confirmed,
    deleted,
    delivered,
    exhausted,
    fence,
    is_written,
    leads,
    sent,
    sent_accept,
    sent_reject,
    sent_release,
    stored_acknowledged,
    stored_archived,
    stored_count,
    stored_end,
    stored_start,
    timed_out,
    timer,
    was_below_start,
)

GUARANTEES: tuple[Invariant, ...] = (
    safety(
        "one_holder",
        forall(Offset, Member, Member, lambda o, m, n: (acquired(o, m) & acquired(o, n)) >> (m == n)),
        meaning="At most one member has a record at a time.",
        source="KIP-932",
    ),
    safety(
        "acknowledged_is_final",
        forall(Offset, Member, lambda o, m: confirmed(o) >> ~acquired(o, m)),
        meaning="A record whose acknowledgement was confirmed is never delivered again.",
        source="KIP-932",
    ),
    safety(
        "late_acknowledgement_is_refused",
        forall(Offset, lambda o: ~accepted_from_former_holder(o)),
        meaning="Only the member that has a record can acknowledge it. The acknowledgement of a former holder is "
        "refused.",
        source="KIP-932",
    ),
    safety(
        "within_delivery_limit",
        forall(Offset, Count, lambda o, c: delivered(o, c) >> allowed(c)),
        meaning="No delivery count exceeds the limit.",
        source="KIP-932",
    ),
    safety(
        "start_passes_finished",
        forall(Offset, lambda o: below_start(o) >> (acknowledged(o) | archived(o) | deleted(o))),
        meaning="Every record below the start offset is acknowledged, archived or deleted.",
        source="KIP-932",
    ),
    safety(
        "start_never_falls",
        forall(Offset, lambda o: was_below_start(o) >> below_start(o)),
        meaning="A leader never decreases the start offset. "
        f"{BY_CONSTRUCTION}: only the bug KAFKA-19859 adds an action that does so.",
        source="KIP-932",
    ),
    safety(
        "start_before_end",
        forall(Offset, lambda o: below_start(o) >> below_end(o)),
        meaning="The start offset is at most the end offset.",
        source="KIP-932",
    ),
)

LEADERS: tuple[Invariant, ...] = (
    auxiliary(
        "one_leader",
        forall(Epoch, Epoch, lambda e, x: (leads(e) & leads(x)) >> (e == x)),
        meaning="There is one leader at a time.",
    ),
    auxiliary("leader_begun", forall(Epoch, lambda e: leads(e) >> begun(e)), meaning="The leader's epoch has begun."),
    auxiliary(
        "leader_is_last",
        forall(Epoch, Epoch, lambda e, x: (leads(e) & begun(x)) >> (x <= e)),
        meaning="No epoch after the leader's has begun.",
    ),
    auxiliary(
        "begun_downward",
        forall(Epoch, Epoch, lambda e, x: (begun(e) & (x < e)) >> begun(x)),
        meaning="If an epoch has begun, all earlier epochs have begun.",
    ),
    auxiliary(
        "fence_is_leader",
        forall(Epoch, lambda e: leads(e).iff(fence(e))),
        meaning="The share coordinator knows the leader's epoch.",
    ),
    auxiliary(
        "sent_begun",
        forall(Epoch, Offset, lambda e, o: sent(e, o) >> begun(e)),
        meaning="Writes come only from leaders of epochs that have begun.",
    ),
    auxiliary(
        "begun_has_leader",
        exists(Epoch, begun) >> exists(Epoch, leads),
        meaning="If any epoch has begun, there is a leader.",
    ),
)

RECORDS: tuple[Invariant, ...] = (
    auxiliary(
        "acquired_is_open",
        forall(Offset, Member, lambda o, m: acquired(o, m) >> ~(acknowledged(o) | archived(o))),
        meaning="An acquired record is neither acknowledged nor archived.",
    ),
    auxiliary(
        "one_outcome",
        forall(Offset, lambda o: ~(acknowledged(o) & archived(o))),
        meaning="A record is not both acknowledged and archived.",
    ),
    auxiliary(
        "being_written_is_released",
        forall(Offset, Member, Member, lambda o, m, n: being_written(o, m) >> ~acquired(o, n)),
        meaning="While an acknowledgement is being written, no member has the record.",
    ),
    auxiliary(
        "one_being_written",
        forall(Offset, Member, Member, lambda o, m, n: (being_written(o, m) & being_written(o, n)) >> (m == n)),
        meaning="At most one acknowledgement of a record is being written.",
    ),
    auxiliary(
        "sent_is_being_written",
        forall(Epoch, Offset, lambda e, o: (sent(e, o) & leads(e)) >> ~is_written(o)),
        meaning="If a write of the leader is in flight, its acknowledgement is not settled.",
    ),
    auxiliary(
        "one_write",
        forall(
            *(Epoch, Offset),
            lambda e, o: (
                ~(
                    (sent_accept(e, o) & (sent_reject(e, o) | sent_release(e, o)))
                    | (sent_reject(e, o) & sent_release(e, o))
                )
            ),
        ),
        meaning="A leader writes one state of a record at a time.",
    ),
    auxiliary(
        "write_of_acknowledged",
        forall(Epoch, Offset, lambda e, o: (sent_accept(e, o) & leads(e)) >> acknowledged(o)),
        meaning="The leader writes Acknowledged only for records that are acknowledged in its memory.",
    ),
    auxiliary(
        "write_of_archived",
        forall(Epoch, Offset, lambda e, o: (sent_reject(e, o) & leads(e)) >> archived(o)),
        meaning="The leader writes Archived only for records that are archived in its memory.",
    ),
    auxiliary(
        "write_of_available",
        forall(Epoch, Offset, lambda e, o: (sent_release(e, o) & leads(e)) >> ~(acknowledged(o) | exhausted(o))),
        meaning="The leader writes Available only for records that have a delivery left.",
    ),
    auxiliary(
        "timed_out_is_being_written",
        forall(Offset, lambda o: timed_out(o) >> ~is_written(o)),
        meaning="The leader remembers an expired lock only while an acknowledgement is being written.",
    ),
    auxiliary(
        "timed_out_once",
        forall(Offset, lambda o: ~(timed_out(o) & timer(o))),
        meaning="An expired lock has no timer.",
    ),
    auxiliary(
        "acquired_has_timer",
        forall(Offset, Member, lambda o, m: acquired(o, m) >> timer(o)),
        meaning="While a record is acquired, its timer runs. So no member has it for ever.",
    ),
    auxiliary(
        "being_written_has_timer",
        forall(Offset, Member, lambda o, m: being_written(o, m) >> (timer(o) | timed_out(o))),
        meaning="The timer continues while an acknowledgement is being written.",
    ),
    auxiliary(
        "counts_downward",
        forall(Offset, Count, Count, lambda o, c, x: (delivered(o, c) & (x < c)) >> delivered(o, x)),
        meaning="Delivery counts have no gaps.",
    ),
    auxiliary(
        "available_within_limit",
        forall(Offset, lambda o: (available(o) & is_written(o) & ~below_start(o)) >> ~exhausted(o)),
        meaning="An available record has a delivery left.",
    ),
    auxiliary(
        "in_flight_below_end",
        forall(Offset, Member, lambda o, m: (acquired(o, m) | being_written(o, m)) >> below_end(o)),
        meaning="Acquired records are below the end offset.",
    ),
    auxiliary(
        "finished_below_end",
        forall(Offset, lambda o: (acknowledged(o) | archived(o)) >> below_end(o)),
        meaning="Acknowledged and archived records are below the end offset.",
    ),
    auxiliary(
        "end_downward",
        forall(Offset, Offset, lambda o, p: (below_end(p) & (o < p)) >> below_end(o)),
        meaning="If a record is below the end offset, all earlier ones are too.",
    ),
    auxiliary(
        "start_downward",
        forall(Offset, Offset, lambda o, p: (below_start(p) & (o < p)) >> below_start(o)),
        meaning="If a record is below the start offset, all earlier ones are too.",
    ),
    auxiliary(
        "deleted_downward",
        forall(Offset, Offset, lambda o, p: (deleted(p) & (o < p)) >> deleted(o)),
        meaning="If a record is below the log start offset, all earlier ones are too.",
    ),
    auxiliary(
        "deleted_below_start",
        forall(Offset, lambda o: deleted(o) >> below_start(o)),
        meaning="Deleted records are below the start offset.",
    ),
    auxiliary(
        "start_is_written",
        forall(Offset, Member, lambda o, m: (below_start(o) & ~deleted(o)) >> ~(acquired(o, m) | being_written(o, m))),
        meaning="Below the start offset, only deleted records can be acquired or have an acknowledgement in flight.",
    ),
)

STORED: tuple[Invariant, ...] = (
    auxiliary(
        "confirmed_is_acknowledged",
        forall(Offset, lambda o: confirmed(o) >> (acknowledged(o) & stored_acknowledged(o))),
        meaning="A confirmed acknowledgement is in the leader's memory and is stored.",
    ),
    auxiliary(
        "confirmed_is_written",
        forall(Offset, Member, lambda o, m: confirmed(o) >> ~being_written(o, m)),
        meaning="The write of a confirmed acknowledgement is finished.",
    ),
    auxiliary(
        "stored_one_outcome",
        forall(Offset, lambda o: ~(stored_acknowledged(o) & stored_archived(o))),
        meaning="No record is stored as both acknowledged and archived.",
    ),
    auxiliary(
        "stored_counts_allowed",
        forall(Offset, Count, lambda o, c: stored_count(o, c) >> allowed(c)),
        meaning="No stored delivery count exceeds the limit.",
    ),
    auxiliary(
        "stored_counts_downward",
        forall(Offset, Count, Count, lambda o, c, x: (stored_count(o, c) & (x < c)) >> stored_count(o, x)),
        meaning="Stored delivery counts have no gaps.",
    ),
    auxiliary(
        "stored_counts_behind",
        forall(Offset, Count, lambda o, c: stored_count(o, c) >> delivered(o, c)),
        meaning="No stored count is higher than the leader's.",
    ),
    auxiliary(
        "stored_within_limit",
        forall(
            Offset,
            lambda o: (
                ~(stored_acknowledged(o) | stored_archived(o) | stored_start(o) | deleted(o))
                >> exists(Count, lambda c: allowed(c) & ~stored_count(o, c))
            ),
        ),
        meaning="A record that is stored as available has a delivery left.",
    ),
    auxiliary(
        "stored_start_passes_finished",
        forall(Offset, lambda o: stored_start(o) >> (stored_acknowledged(o) | stored_archived(o) | deleted(o))),
        meaning="Every record below the stored start offset is stored as acknowledged or archived, or is deleted.",
    ),
    auxiliary(
        "stored_start_behind",
        forall(Offset, lambda o: stored_start(o) >> below_start(o)),
        meaning="The stored start offset is at most the leader's.",
    ),
    auxiliary(
        "stored_start_downward",
        forall(Offset, Offset, lambda o, p: (stored_start(p) & (o < p)) >> stored_start(o)),
        meaning="If a record is below the stored start offset, all earlier ones are too.",
    ),
    auxiliary(
        "stored_end_downward",
        forall(Offset, Offset, lambda o, p: (stored_end(p) & (o < p)) >> stored_end(o)),
        meaning="If a record is below the stored end offset, all earlier ones are too.",
    ),
    auxiliary(
        "stored_end_behind",
        forall(Offset, lambda o: stored_end(o) >> below_end(o)),
        meaning="The stored end offset is at most the leader's.",
    ),
    auxiliary(
        "stored_finished_before_end",
        forall(Offset, lambda o: (stored_acknowledged(o) | stored_archived(o)) >> stored_end(o)),
        meaning="Records that are stored as acknowledged or archived are below the stored end offset.",
    ),
    auxiliary(
        "stored_start_before_end",
        forall(Offset, lambda o: stored_start(o) >> stored_end(o)),
        meaning="The stored start offset is at most the stored end offset.",
    ),
)

INVARIANTS = (*GUARANTEES, *LEADERS, *RECORDS, *STORED)
