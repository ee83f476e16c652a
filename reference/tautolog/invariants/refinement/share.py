"""Turns the work of the leaders of share-partitions into events of the model `share`, and checks each record with this model.

A *term* begins when a leader has read the state of a share-partition. It is an epoch of the model. The trace has all events of a term before
the next term, although a former leader may still run: its writes are fenced, so it changes nothing that the next leader can see.

The trace observes the leaders, and the leader epoch that the share coordinator has after a read.
If a leader has no answer to a write, the state that the next leader reads shows whether it was stored.

The share coordinator never makes a finished record available again. In the trace, such a write fails and the lock expires.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Any, Final, NamedTuple

from tautolog.core.broker import Broker
from tautolog.core.share.batches import Batch, RecordState, Stored
from tautolog.core.share.in_flight import Acknowledged, AcknowledgeType, AcquireLimits, InFlight, StateChanges
from tautolog.core.share.leader import SharePartition
from tautolog.core.share.records import Key
from tautolog.invariants import Check
from tautolog.invariants.model_reports import ModelReport, combined
from tautolog.invariants.refinement.lines import Line, shortened
from tautolog.sim import probes
from tautolog.sim.disk import SimDisk
from tautolog.sim.guarantees import CheckFailed, Guarantee
from tautolog_modelcheck.conform.trace_file import recording_of
from tautolog_modelcheck.conform.validate import Validator
from tautolog_spec.models import load

MOST_RECORDS: Final = 8
"""The number of records in a trace file, so that a check takes a second."""


class ShareEvent(NamedTuple):
    """A step of a leader with one record. `write` is the number of the write that has the new state, `batch`."""

    order: int
    time_ns: int
    action: str
    member: str | None = None
    batch: Batch | None = None
    write: int = 0


class Term:
    """Observes the records in flight of one leader. `events` has the events of each offset."""

    def __init__(
        self, node_id: int, shared: SharePartition, read: Stored, records: InFlight, now_ns: Callable[[], int]
    ) -> None:
        self.node_id = node_id
        self.name = f"group {shared.key.group_id} at {shared.partition.topic}-{shared.key.partition}"
        self.read = read
        self.limit = records.limits.deliveries
        self.fences = True
        """Whether the share coordinator has taken over the leader epoch of the read."""
        self.began_ns = now_ns()
        self.events: dict[int, list[ShareEvent]] = {}
        self.unconfirmed: set[int] = set()
        """The writes without a successful answer."""
        self._records = records
        self._now_ns = now_ns
        self._order = self._start_offset = 0
        self._acknowledged: dict[int, list[Batch]] = {}
        self._advanced()
        probes.IN_FLIGHT_ACQUIRE.around(records, self._acquire)
        probes.IN_FLIGHT_ACKNOWLEDGE.around(records, self._acknowledge)
        probes.IN_FLIGHT_SETTLE.around(records, self._settle)
        probes.IN_FLIGHT_EXPIRE.around(records, self._expire)
        probes.IN_FLIGHT_END_SESSION.around(records, self._end_session)
        probes.IN_FLIGHT_ARCHIVE.around(records, self._archive)

    def deliveries(self, offset: int) -> int | None:
        """The delivery count of a record at the start of the term, or None if the record was not available."""
        for first, last, state, deliveries in self.read.batches:
            if first <= offset <= last:
                return deliveries if state == RecordState.AVAILABLE else None
        return None if offset < self.read.start_offset else 0

    def _note(self, offset: int, action: str, *details: Any) -> None:
        self._order += 1
        self.events.setdefault(offset, []).append(ShareEvent(self._order, self._now_ns(), action, *details))

    def _advanced(self) -> None:
        for offset in range(self._start_offset, self._records.start_offset):
            self._note(offset, "advance_start_offset")
        self._start_offset = self._records.start_offset

    def _acquire(self, acquire: Callable[..., list[Batch]], request: AcquireLimits, *others: Any) -> list[Batch]:
        acquired = acquire(request, *others)
        for offset, batch in _each(acquired):
            self._note(offset, "acquire", request.member_id, batch)
        self._advanced()
        return acquired

    def _acknowledge(
        self, acknowledge: Callable[..., Any], member: str, batches: Sequence[Acknowledged], now_ms: int
    ) -> Any:
        changes = acknowledge(member, batches, now_ms)
        if isinstance(changes, StateChanges):
            answers = {first + at: answer for first, _, given in batches for at, answer in enumerate(given)}
            self._acknowledged[changes.number] = changes.batches
            self._changed(changes, lambda offset: AcknowledgeType(answers[offset]).name.lower(), member)
        return changes

    def _expire(self, expire: Callable[..., StateChanges], now_ms: int) -> StateChanges:
        return self._changed(expire(now_ms), lambda _: "expire_lock", None)

    def _end_session(self, end_session: Callable[..., StateChanges], member: str) -> StateChanges:
        return self._changed(end_session(member), lambda _: "end_session", member)

    def _archive(self, archive: Callable[..., StateChanges], *arguments: Any) -> StateChanges:
        changes = archive(*arguments)
        self.unconfirmed.add(changes.number)
        self._advanced()
        return changes

    def _changed(self, changes: StateChanges, action: Callable[[int], str], member: str | None) -> StateChanges:
        for offset, batch in _each(changes.batches):
            self.unconfirmed.add(changes.number)
            self._note(offset, action(offset), member, batch, changes.number)
        self._advanced()
        return changes

    def _settle(self, settle: Callable[..., None], number: int, now_ms: int, *, stored: bool) -> None:
        late = [one.stored() for one in self._records.stretches if one.before and one.before.deadline_ms <= now_ms]
        expired = dict(_each(late))
        settle(number, now_ms, stored=stored)
        if stored:
            self.unconfirmed.discard(number)
        for offset, batch in _each(self._acknowledged.pop(number, [])):
            if offset in expired and not stored:
                self._note(offset, "expire_lock")
            self._note(offset, "store_write" if stored else "fail_write", None, batch, number)
        self._advanced()


class ShareTrace(Check):
    """The terms of the share-partitions of one run, or `only` of one group. They begin at offset 0, and no records are deleted."""

    def __init__(self, now_ns: Callable[[], int], only: str | None = None) -> None:
        self._only = only
        self._now_ns = now_ns
        self._terms: dict[Key, list[Term]] = {}
        self._fences: dict[tuple[Key, int], bool] = {}
        self._forgotten = 0

    def watch(self, broker: Broker, _disk: SimDisk) -> None:
        def observed_read(read: Callable[..., Any], key: Key, leader_epoch: int) -> Any:
            state = read(key, leader_epoch)
            if isinstance(state, Stored):
                self._fences[key, leader_epoch] = state.leader_epoch == leader_epoch
            return state

        def observed(begin: Callable[..., InFlight], shared: SharePartition, state: Stored) -> Any:
            records = begin(shared, state)
            if self._only not in {None, shared.key.group_id}:
                return records
            terms = self._terms.setdefault(shared.key, [])
            terms.append(Term(broker.node_id, shared, state, records, self._now_ns))
            terms[-1].fences = self._fences[shared.key, state.leader_epoch]
            terms.sort(key=lambda term: term.read.leader_epoch)
            return records

        probes.SHARE_LEADER_BEGIN.around(broker.share_fetches.leader, observed)
        probes.SHARE_COORDINATOR_READ.around(broker.share_coordinator, observed_read)

    def check(self, records: Mapping[int, Container[int]] | None = None) -> ModelReport:
        """Raise `CheckFailed` unless the model allows the events of each record.

        `records` has the offsets of each partition's records, if other offsets are markers or aborted.
        """
        reports = [ModelReport(unchecked={"a power cut has taken the stored state": self._forgotten})]
        for key, terms in self._terms.items():
            for offset in _offsets(terms):
                if records is not None and offset not in records.get(key.partition, ()):
                    continue
                lines = _lines(terms, [offset])
                if rejected := _rejected(terms, offset, lines):
                    raise rejected
                reports.append(_report(terms, offset, lines))
        return combined(reports)

    def end_at(self, key: Key, time_ns: int) -> None:
        """Forget the terms of a share-partition after a power cut has taken its stored state, because the model loses none."""
        if key in self._terms:
            later = [term for term in self._terms[key] if term.began_ns >= time_ns]
            self._forgotten += sum(len(events) for term in later for events in term.events.values())
            self._terms[key] = [term for term in self._terms[key] if term.began_ns < time_ns]

    def has_acquired(self, partition: int, offset: int, since_ns: int) -> bool:
        """Whether a member has acquired the record at an offset since a time."""
        terms = (term for key, terms in self._terms.items() if key.partition == partition for term in terms)
        events = (event for term in terms for event in term.events.get(offset, ()))
        return any(event.action == "acquire" and event.time_ns >= since_ns for event in events)

    def document(self) -> list[Line]:
        """The lines of a trace with some records of one share-partition: those that the model rejects, or that have most kinds of events."""

        def rank(terms: list[Term], offset: int) -> tuple[bool, int]:
            lines = _lines(terms, [offset])
            return _rejected(terms, offset, lines) is not None, len({line.get("action") for line in lines})

        ranked = [
            (sorted(((rank(terms, offset), offset) for offset in _offsets(terms)), reverse=True), terms)
            for terms in self._terms.values()
        ]
        best, terms = max(ranked, key=lambda one: one[0], default=([], []))
        return _lines(terms, sorted(offset for _, offset in best[:MOST_RECORDS])) if best else []


def _each(batches: Sequence[Batch]) -> Iterator[tuple[int, Batch]]:
    return ((offset, batch) for batch in batches for offset in range(batch.first_offset, batch.last_offset + 1))


def _offsets(terms: list[Term]) -> list[int]:
    return sorted({offset for term in terms for offset in term.events})


def _steps(term: Term, following: Term | None, offset: int) -> Iterator[tuple[ShareEvent, str]]:
    """The actions of the model for the events of one record in one term."""
    read = 0 if following is None else following.deliveries(offset)
    events = term.events.get(offset, [])
    finished = False  # the share coordinator then ignores a write that makes the record available
    for event in events:
        action, batch = event.action, event.batch
        if batch is None or not event.write:
            yield event, action
            continue
        available = batch.state == RecordState.AVAILABLE
        seen = read == (batch.deliveries if available else None)
        stored = (seen or event.write not in term.unconfirmed) and not (finished and available)
        finished = finished or (stored and not available)
        if action == "store_write":
            actions = [action] if stored else ["fail_write", "expire_lock"]
        elif action == "fail_write":
            actions = ["lose_write_response" if stored else action]
        elif action in {"expire_lock", "end_session"}:
            actions = [action, "write_state"] if stored else [action]
        else:  # an acknowledgement: the leader may end before it has the result
            actions = [action, "lose_write_response"] if stored and event is events[-1] else [action]
        yield from ((event, one) for one in actions)


def _lines(terms: list[Term], offsets: list[int]) -> list[Line]:
    """The trace of some records."""
    members: dict[str | None, int] = {}
    lines: list[Line] = []
    for epoch, (term, following) in enumerate(zip(terms, [*terms[1:], None], strict=True)):
        node = f"broker-{term.node_id}"
        if epoch:
            lines.append({"action": "change_leader", "values": {"epoch": epoch}, "node": node, "time": term.began_ns})
            lines[-1]["state"] = {"fence": [[epoch if term.fences else epoch - 1]]}
        steps = [(*step, record) for record, offset in enumerate(offsets) for step in _steps(term, following, offset)]
        for event, action, record in sorted(steps, key=lambda step: step[0].order):
            known = {"record": record, "epoch": epoch, "count": event.batch.deliveries - 1 if event.batch else 0}
            if event.member is not None:
                known["member"] = members.setdefault(event.member, len(members))
            values = {name: known[name] for name in _parameters(action)}
            lines.append({"action": action, "values": values, "node": node, "time": event.time_ns})
        before = terms[epoch - 1]
        if epoch and following and before.unconfirmed and before.read.leader_epoch == term.read.leader_epoch:
            # a read in the same leader epoch fences nothing, so the next term may begin with a late write
            lines += shortened(
                "a leader has read the state again in the same leader epoch, while a write had no answer"
            )
            break
    bounds = {
        "Member": max(len(members), 4),
        "Offset": len(offsets),
        "Limit": terms[0].limit,
        "Epoch": max(len(terms), 8),
    }
    return [{"model": "share", "bounds": bounds}, *lines]


def _report(terms: list[Term], offset: int, lines: list[Line]) -> ModelReport:
    """Count the events of a record in the terms that its trace has, and in the later ones."""
    followed = 1 + sum(line.get("action") == "change_leader" for line in lines)
    events = [len(term.events.get(offset, ())) for term in terms]
    ended = lines[-1].get("shortened", "")
    return ModelReport(sum(events[:followed]), {ended: sum(events[followed:])}, ended)


def _rejected(terms: list[Term], offset: int, lines: list[Line]) -> CheckFailed | None:
    """The first event of a record that the model does not allow, or None."""
    bare = [{name: value for name, value in line.items() if name != "time"} for line in lines]  # the order is known
    recording = recording_of(bare)
    found = _validator(**recording.bounds).run(recording)
    if found.verdict != "violated":
        return None
    node_id = int(lines[found.line - 1]["node"].removeprefix("broker-"))
    before = ", ".join(line["action"] for line in lines[1 : found.line - 1])
    text = f"{terms[0].name}, offset {offset}, after [{before}]: model share: {found.reason}"
    return CheckFailed(node_id, text, Guarantee.SHARED_RECORDS)


@lru_cache
def _parameters(action: str) -> list[str]:
    return [parameter.name for parameter in load("share").action(action).parameters]


@lru_cache
def _validator(**bounds: int) -> Validator:
    """The bounds have minimums, so that most records use the same validator."""
    return Validator(load("share"), bounds)
