"""Collects the terms of a run, and checks each record with the model, in a trace of its own."""

from __future__ import annotations

from collections.abc import Callable, Container, Iterator, Mapping
from functools import lru_cache, partial
from typing import Any, Final, NamedTuple

from tautolog.core.broker import Broker
from tautolog.core.share.batches import Stored
from tautolog.core.share.in_flight import InFlight
from tautolog.core.share.leader import SharePartition
from tautolog.core.share.records import Key
from tautolog.invariants import Check
from tautolog.invariants.model_reports import ModelReport, combined
from tautolog.invariants.refinement.lines import Line, shortened
from tautolog.invariants.refinement.share.actions import actions_of
from tautolog.invariants.refinement.share.terms import Term
from tautolog.invariants.refinement.subjects import in_order
from tautolog.sim import probes
from tautolog.sim.disk import SimDisk
from tautolog.sim.guarantees import CheckFailed, Guarantee
from tautolog_modelcheck.conform.trace_file import recording_of
from tautolog_modelcheck.conform.validate import Conformance, Validator
from tautolog_spec.models import load

MAX_RECORDS: Final = 8
"""The number of records in a trace file, so that a check takes a second."""
_MIN_MEMBERS: Final = 4
_MIN_EPOCHS: Final = 8
_READ_AGAIN: Final = "a leader has read the state again in the same leader epoch, while a write had no answer"


class _Rank(NamedTuple):
    """How much a record shows in a trace file. A greater rank is better, and the first field decides first."""

    is_rejected: bool
    kinds_of_actions: int
    offset: int


class ShareTrace(Check):
    """The terms of the share-partitions of one run, or `only` of one group.

    The share-partitions must begin at offset 0, and none of their records may be deleted.
    """

    def __init__(self, now_ns: Callable[[], int], only: str | None = None) -> None:
        self._only = only
        self._now_ns = now_ns
        self._terms: dict[Key, list[Term]] = {}
        """The terms of each share-partition, in the order of their leader epochs."""
        self._fences: dict[tuple[Key, int], bool] = {}
        """For each read with a leader epoch, whether the share coordinator has taken over that epoch."""
        self._forgotten_events = 0

    def watch(self, broker: Broker, _disk: SimDisk) -> None:
        probes.SHARE_LEADER_BEGIN.around(broker.share_fetches.leader, partial(self._begin_term, broker.node_id))
        probes.SHARE_COORDINATOR_READ.around(broker.share_coordinator, self._read_state)

    def _read_state(self, read: Callable[..., Any], key: Key, leader_epoch: int) -> Any:
        state = read(key, leader_epoch)
        if isinstance(state, Stored):
            self._fences[key, leader_epoch] = state.leader_epoch == leader_epoch
        return state

    def _begin_term(
        self, node_id: int, begin: Callable[..., InFlight], shared: SharePartition, state: Stored
    ) -> InFlight:
        records = begin(shared, state)
        if self._only is None or self._only == shared.key.group_id:
            fences = self._fences[shared.key, state.leader_epoch]
            terms = self._terms.setdefault(shared.key, [])
            terms.append(Term(node_id, shared, state, records, self._now_ns, fences=fences))
            terms.sort(key=lambda term: term.read.leader_epoch)  # a former leader may get its response late
        return records

    def check(self, records: Mapping[int, Container[int]] | None = None) -> ModelReport:
        """Raise `CheckFailed` unless the model allows the events of each record.

        `records` has the offsets of each partition's records, if other offsets are markers or aborted.
        """
        reports = [ModelReport(unchecked={"a power cut has taken the stored state": self._forgotten_events})]
        for key, terms in self._terms.items():
            for offset in _offsets(terms):
                if records is not None and offset not in records.get(key.partition, ()):
                    continue
                lines = _lines(terms, [offset])
                if rejection := _rejection(terms, offset, lines):
                    raise rejection
                reports.append(_report(terms, offset, lines))
        return combined(reports)

    def end_at(self, key: Key, time_ns: int) -> None:
        """Forget the terms after a power cut that has taken the stored state, because the model loses none."""
        if key in self._terms:
            later = [term for term in self._terms[key] if term.began_ns >= time_ns]
            self._forgotten_events += sum(len(events) for term in later for events in term.events.values())
            self._terms[key] = [term for term in self._terms[key] if term.began_ns < time_ns]

    def has_acquired(self, partition: int, offset: int, since_ns: int) -> bool:
        """Whether a member has acquired the record at an offset since a time."""
        terms = (term for key, terms in self._terms.items() if key.partition == partition for term in terms)
        events = (event for term in terms for event in term.events.get(offset, ()))
        return any(event.action == "acquire" and event.time_ns >= since_ns for event in events)

    def document(self) -> list[Line]:
        """The lines of a trace file: the records with the best `_Rank`, of the share-partition that has the best."""
        best_ranks: list[_Rank] = []
        best_terms: list[Term] = []
        for terms in self._terms.values():
            ranks = sorted((_rank(terms, offset) for offset in _offsets(terms)), reverse=True)
            if ranks > best_ranks:
                best_ranks = ranks
                best_terms = terms
        if not best_ranks:
            return []
        return in_order(_lines(best_terms, sorted(rank.offset for rank in best_ranks[:MAX_RECORDS])))


def _offsets(terms: list[Term]) -> list[int]:
    return sorted({offset for term in terms for offset in term.events})


def _rank(terms: list[Term], offset: int) -> _Rank:
    lines = _lines(terms, [offset])
    is_rejected = _rejection(terms, offset, lines) is not None
    return _Rank(is_rejected, len({line.get("action") for line in lines}), offset)


def _lines(terms: list[Term], offsets: list[int]) -> list[Line]:
    """The trace of some records. It ends early only if the model rejects it, and a late write may be the reason."""
    for epoch in range(1, len(terms) - 1):
        if _lets_a_late_write_pass(terms[epoch - 1], terms[epoch]):
            whole = _lines_of_terms(terms, offsets, len(terms))
            if _conformance(whole).verdict == "holds":
                return whole
            return _lines_of_terms(terms, offsets, epoch + 1) + shortened(_READ_AGAIN)
    return _lines_of_terms(terms, offsets, len(terms))


def _lines_of_terms(terms: list[Term], offsets: list[int], count: int) -> list[Line]:
    """The trace of the first `count` terms. The model numbers the terms, the records and the members from 0."""
    members: dict[str, int] = {}
    lines: list[Line] = []
    for epoch, (term, next_term) in enumerate(zip(terms[:count], [*terms[1:], None], strict=False)):
        if epoch:
            lines.append(_change_of_leader(term, epoch))
        lines += _lines_of_term(term, next_term, epoch, offsets, members)
    bounds = {
        "Member": max(len(members), _MIN_MEMBERS),
        "Offset": len(offsets),
        "Limit": terms[0].max_deliveries,
        "Epoch": max(len(terms), _MIN_EPOCHS),
    }
    return [{"model": "share", "bounds": bounds}, *lines]


def _change_of_leader(term: Term, epoch: int) -> Line:
    """The line states the epoch that the share coordinator has after the read, so the model rejects a missing fence."""
    fence = epoch if term.fences else epoch - 1
    line = _line("change_leader", {"epoch": epoch}, term, term.began_ns)
    return {**line, "state": {"fence": [[fence]]}}


def _lines_of_term(
    term: Term, next_term: Term | None, epoch: int, offsets: list[int], members: dict[str, int]
) -> Iterator[Line]:
    """The actions of some records, in the order of their events. Each new member gets its number in `members`."""
    steps = [
        (event, action, record)
        for record, offset in enumerate(offsets)
        for event, action in actions_of(term, next_term, offset)
    ]
    steps.sort(key=lambda step: step[0].order)
    for event, action, record in steps:
        arguments = {"record": record, "epoch": epoch, "count": 0}
        if event.batch is not None:
            arguments["count"] = event.batch.deliveries - 1  # the model numbers the deliveries from 0, too
        if event.member is not None:
            arguments["member"] = members.setdefault(event.member, len(members))
        yield _line(action, {name: arguments[name] for name in _parameters(action)}, term, event.time_ns)


def _line(action: str, values: dict[str, int], term: Term, time_ns: int) -> Line:
    return {"action": action, "values": values, "node": f"broker-{term.node_id}", "time": time_ns}


def _lets_a_late_write_pass(previous: Term, term: Term) -> bool:
    """Whether a write of the previous term may be stored during this one, because the same leader epoch fences nothing.

    The term after this one may then begin with a state that the model cannot explain.
    """
    return bool(previous.unconfirmed_writes) and previous.read.leader_epoch == term.read.leader_epoch


def _report(terms: list[Term], offset: int, lines: list[Line]) -> ModelReport:
    """Count the events of a record in the terms that its trace has, and in the later ones."""
    checked_terms = 1 + sum(line.get("action") == "change_leader" for line in lines)
    counts = [len(term.events.get(offset, ())) for term in terms]
    reason = lines[-1].get("shortened", "")
    return ModelReport(sum(counts[:checked_terms]), {reason: sum(counts[checked_terms:])}, reason)


def _rejection(terms: list[Term], offset: int, lines: list[Line]) -> CheckFailed | None:
    """The failure for the first action of a record that the model does not allow, or None."""
    result = _conformance(lines)
    if result.verdict != "violated":
        return None
    node_id = int(lines[result.line - 1]["node"].removeprefix("broker-"))
    allowed = ", ".join(line["action"] for line in lines[1 : result.line - 1])
    text = f"{terms[0].name}, offset {offset}, after [{allowed}]: model share: {result.reason}"
    return CheckFailed(node_id, text, Guarantee.SHARED_RECORDS)


def _conformance(lines: list[Line]) -> Conformance:
    recording = recording_of(in_order(lines))
    return _validator(**recording.bounds).run(recording)


@lru_cache
def _parameters(action: str) -> list[str]:
    return [parameter.name for parameter in load("share").action(action).parameters]


@lru_cache
def _validator(**bounds: int) -> Validator:
    """The bounds have minimums, so that most records use the same validator."""
    return Validator(load("share"), bounds)
