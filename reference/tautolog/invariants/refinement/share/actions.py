"""Turns the events of one record into actions of the model.

An event says what the leader believes, but the model must be told what the share coordinator has stored. The two
differ in two cases:

* The leader has no successful response to a write. The state that the next leader reads shows whether it was stored.
* The share coordinator never makes a finished record available again. It confirms such a write, but ignores it.
"""

from __future__ import annotations

from collections.abc import Iterator

from tautolog.core.share.batches import Batch, RecordState
from tautolog.invariants.refinement.share.terms import ShareEvent, Term


def actions_of(term: Term, next_term: Term | None, offset: int) -> Iterator[tuple[ShareEvent, str]]:
    """The actions for the record at an offset in one term, each with its event."""
    events = term.events.get(offset, [])
    is_finished = False  # in the state that the share coordinator has
    for event in events:
        if event.batch is None or not event.write:
            yield event, event.action
            continue
        is_confirmed = event.write not in term.unconfirmed_writes
        has_arrived = is_confirmed or _is_read_by(next_term, offset, event.batch)
        makes_available = event.batch.state == RecordState.AVAILABLE
        is_ignored = is_finished and makes_available
        if has_arrived and not is_ignored:
            actions = _of_stored_write(event.action, is_last=event is events[-1])
            if not makes_available:
                is_finished = True
        else:
            actions = _of_lost_write(event.action)
        for action in actions:
            yield event, action


def _is_read_by(next_term: Term | None, offset: int, written: Batch) -> bool:
    """Whether the next leader has read the written state. After the last term, a record counts as never delivered."""
    deliveries = 0 if next_term is None else next_term.deliveries_at_start(offset)
    if written.state == RecordState.AVAILABLE:
        return deliveries == written.deliveries
    return deliveries is None


def _of_stored_write(action: str, *, is_last: bool) -> list[str]:
    """The actions for an event whose write the share coordinator has stored."""
    if action == "store_write":
        return [action]
    if action == "fail_write":
        return ["lose_write_response"]  # the leader is wrong about the failure
    if action in {"expire_lock", "end_session"}:
        return [action, "write_state"]  # the result of such a write has no event of its own
    if is_last:
        return [action, "lose_write_response"]  # the term has ended before the result of this acknowledgement came
    return [action]


def _of_lost_write(action: str) -> list[str]:
    """The actions for an event whose write has not changed the stored state."""
    if action == "store_write":
        # The write was ignored, but the leader has made the record available. These two actions have that effect.
        return ["fail_write", "expire_lock"]
    return [action]
