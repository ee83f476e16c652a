"""Notes what one leader does with each record of a share-partition. Events are named after actions of the model."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

from tautolog.core.share.batches import Batch, RecordState, Stored
from tautolog.core.share.in_flight import Acknowledged, AcknowledgeType, AcquireLimits, InFlight, StateChanges
from tautolog.core.share.leader import SharePartition
from tautolog.sim import probes


class ShareEvent(NamedTuple):
    """A step of a leader with one record."""

    order: int
    """Its position among the events of all records of its term."""
    time_ns: int
    action: str
    member: str | None = None
    batch: Batch | None = None
    """The new state of the record."""
    write: int = 0
    """The number of the write that has this state, or 0 if the step writes nothing."""


class Term:
    """Observes the records in flight of one leader, from its read of the stored state on."""

    def __init__(
        self,
        node_id: int,
        shared: SharePartition,
        read: Stored,
        records: InFlight,
        now_ns: Callable[[], int],
        *,
        fences: bool,
    ) -> None:
        self.node_id = node_id
        self.name = f"group {shared.key.group_id} at {shared.partition.topic}-{shared.key.partition}"
        self.read = read
        """The state that the leader has read from the share coordinator."""
        self.fences = fences
        """Whether the share coordinator has taken over the leader epoch of the read."""
        self.max_deliveries = records.limits.deliveries
        self.began_ns = now_ns()
        self.events: dict[int, list[ShareEvent]] = {}
        """The events of each offset."""
        self.unconfirmed_writes: set[int] = set()
        """The numbers of the writes without a successful response."""
        self._records = records
        self._now_ns = now_ns
        self._event_count = 0
        self._start_offset = 0
        self._acknowledged: dict[int, list[Batch]] = {}
        """The states that wait for the result of their write, by its number."""
        self._note_start_offset()
        probes.IN_FLIGHT_ACQUIRE.around(records, self._acquire)
        probes.IN_FLIGHT_ACKNOWLEDGE.around(records, self._acknowledge)
        probes.IN_FLIGHT_SETTLE.around(records, self._settle)
        probes.IN_FLIGHT_EXPIRE.around(records, self._expire)
        probes.IN_FLIGHT_END_SESSION.around(records, self._end_session)
        probes.IN_FLIGHT_ARCHIVE.around(records, self._archive)

    def deliveries_at_start(self, offset: int) -> int | None:
        """The delivery count of a record in the state that was read, or None if the record was finished."""
        for first, last, state, deliveries in self.read.batches:
            if first <= offset <= last:
                return deliveries if state == RecordState.AVAILABLE else None
        return None if offset < self.read.start_offset else 0

    def _acquire(self, acquire: Callable[..., list[Batch]], request: AcquireLimits, *others: Any) -> list[Batch]:
        acquired = acquire(request, *others)
        for offset, batch in _each_record(acquired):
            self._note(offset, "acquire", request.member_id, batch)
        self._note_start_offset()
        return acquired

    def _acknowledge(
        self, acknowledge: Callable[..., Any], member: str, batches: Sequence[Acknowledged], now_ms: int
    ) -> Any:
        """The type of the acknowledgement is the action: `accept`, `release` or `reject`. A refused one is no event."""
        changes = acknowledge(member, batches, now_ms)
        if not isinstance(changes, StateChanges):
            return changes
        types: dict[int, int] = {}
        for acknowledged in batches:
            types.update(enumerate(acknowledged.answers, acknowledged.first_offset))
        self._acknowledged[changes.number] = changes.batches
        self._note_write(changes, lambda offset: AcknowledgeType(types[offset]).name.lower(), member)
        return changes

    def _expire(self, expire: Callable[..., StateChanges], now_ms: int) -> StateChanges:
        changes = expire(now_ms)
        self._note_write(changes, lambda _offset: "expire_lock", None)
        return changes

    def _end_session(self, end_session: Callable[..., StateChanges], member: str) -> StateChanges:
        changes = end_session(member)
        self._note_write(changes, lambda _offset: "end_session", member)
        return changes

    def _archive(self, archive: Callable[..., StateChanges], *arguments: Any) -> StateChanges:
        """Dead letters were written. That is no event, because for the model their records were archived already."""
        changes = archive(*arguments)
        self.unconfirmed_writes.add(changes.number)
        self._note_start_offset()
        return changes

    def _settle(self, settle: Callable[..., None], number: int, now_ms: int, *, stored: bool) -> None:
        """The leader learns the result of a write. Only that of an acknowledgement is an event."""
        expired = self._offsets_with_expired_locks(now_ms)
        settle(number, now_ms, stored=stored)
        if stored:
            self.unconfirmed_writes.discard(number)
        for offset, batch in _each_record(self._acknowledged.pop(number, [])):
            if stored:
                self._note(offset, "store_write", None, batch, number)
                continue
            if offset in expired:  # the leader notices that only now, but the model needs it before the failure
                self._note(offset, "expire_lock")
            self._note(offset, "fail_write", None, batch, number)
        self._note_start_offset()

    def _offsets_with_expired_locks(self, now_ms: int) -> set[int]:
        """The records whose acknowledgement is being written, and whose former lock has expired meanwhile."""
        stretches = self._records.stretches
        states = [stretch.stored() for stretch in stretches if stretch.before and stretch.before.deadline_ms <= now_ms]
        return {offset for offset, _ in _each_record(states)}

    def _note_write(self, changes: StateChanges, action_of: Callable[[int], str], member: str | None) -> None:
        """Note an event for each record of a write that has just begun."""
        for offset, batch in _each_record(changes.batches):
            self.unconfirmed_writes.add(changes.number)
            self._note(offset, action_of(offset), member, batch, changes.number)
        self._note_start_offset()

    def _note_start_offset(self) -> None:
        """Note an event for each record that the start offset has passed since the last call."""
        for offset in range(self._start_offset, self._records.start_offset):
            self._note(offset, "advance_start_offset")
        self._start_offset = self._records.start_offset

    def _note(
        self, offset: int, action: str, member: str | None = None, batch: Batch | None = None, write: int = 0
    ) -> None:
        self._event_count += 1
        event = ShareEvent(self._event_count, self._now_ns(), action, member, batch, write)
        self.events.setdefault(offset, []).append(event)


def _each_record(batches: Sequence[Batch]) -> Iterator[tuple[int, Batch]]:
    for batch in batches:
        for offset in range(batch.first_offset, batch.last_offset + 1):
            yield offset, batch
