"""Expresses the changes of the replicas by the actions of the model, and joins the parts of a partition's trace."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Final, NoReturn

import attrs

from tautolog.core.metadata.records import NO_LEADER
from tautolog.invariants.refinement.lines import Line
from tautolog.invariants.refinement.replication.controller import ControllerSteps, Hooks, Request
from tautolog.invariants.refinement.replication.history import PartitionHistory, Registration, ReplicaView
from tautolog.invariants.refinement.replication.parts import (
    DELETED,
    Cut,
    End,
    PartitionPart,
    ReplicaChange,
    Stop,
    can_begin,
    changes_of,
)
from tautolog.invariants.refinement.subjects import AFTER_UNKNOWN_STEP, SubjectTrace, UnknownStep
from tautolog.sim.losses import Cause

MODEL: Final = "replication-elr"


def trace_of(history: PartitionHistory) -> SubjectTrace:
    """Return the trace of one partition."""
    decisions, changes = history.decisions, changes_of(history)
    parts: list[list[Line]] = []
    checked: set[int] = set()
    causes: list[tuple[int, str]] = [(0, Cut.PENDING)]
    stops: Counter[str] = Counter()
    ended, unknown = "", None
    first = 0
    while first < len(decisions) and unknown is None:
        if not can_begin(decisions, first, changes):
            first += 1
            continue
        part = PartitionPart(decisions, first, changes)
        writer = _Writer(part, checked)
        try:
            writer.write()
            first += len(part.decisions)
            if part.following is not None:
                causes.append((part.following.time_ns, part.cut))
        except Stop as stop:
            if isinstance(stop.cause, UnknownStep):
                unknown = stop.cause
                causes.append((0, AFTER_UNKNOWN_STEP))
            else:
                ended = ended or str(stop.cause)
                causes.append((stop.time_ns, stop.cause))
                stops[str(stop.cause)] += 1
            first += 1
            while first < len(decisions) and decisions[first].time_ns < stop.time_ns:
                first += 1
        parts.append(writer.document())
    unchecked = Counter(
        str(next((cause for time_ns, cause in reversed(causes) if time_ns <= change.view.time_ns), Cut.PENDING))
        for change in changes
        if change.number not in checked
    )
    unchecked |= stops  # the step that ends a part may be a decision, and no change of a replica
    return SubjectTrace(MODEL, f"{history.topic}-{history.index}", parts, len(checked), unchecked, ended, unknown)


@attrs.define
class _ReplicaInModel:
    """One replica in the model. Epochs are those of the code."""

    number: int
    log: list[int] = attrs.field(factory=list)
    committed: int = 0
    epoch: int = -1
    """The epoch in which it leads, or follows a leader that it has reached."""
    process: int = -1
    """As a leader, the process that leads. As a follower, the last one that has lost records."""
    learned: int = -1
    """As a leader, the model's number of its metadata record."""
    is_truncating: bool = False
    """Whether it has removed only a part of the records that its leader lacks. The model removes all at once."""
    views: dict[int, ReplicaView] = attrs.field(factory=dict)
    """The last state of each of its processes so far."""


class _Writer:
    """Writes one part. It adds the number of each change that it has followed to `checked`."""

    def __init__(self, part: PartitionPart, checked: set[int]) -> None:
        self._part = part
        self._checked = checked
        self._lines: list[Line] = []
        self._controller = ControllerSteps(part, self._lines, Hooks(self._lose, self._ask_again))
        self._replicas = {node_id: _ReplicaInModel(number) for node_id, number in self._controller.numbers.items()}
        self._leading: dict[int, ReplicaView] = {}
        """The last state of the leader of each epoch so far."""
        self._committed_log: list[int] = []
        """The records that any leader has committed."""
        self._deleted = 0
        """How many records any leader has deleted."""
        self._starts = {
            (change.view.node_id, change.view.process): change
            for change in part.changes
            if change.before is not None and change.before.process != change.view.process
        }
        self._processes = {
            (registration.node_id, registration.broker_epoch): registration.process
            for decision in part.decisions
            for registration in decision.registered
        }

    def write(self) -> None:
        """Write all steps. Raises `Stop`."""
        for _, _, view, _ in self._part.earlier:
            self._replicas[view.node_id].views[view.process] = view
        for change in self._part.changes:
            self._change(change)
            self._checked.add(change.number)
        self._controller.finish()

    def document(self) -> list[Line]:
        """Return the header and the events."""
        bounds = {
            "Replica": len(self._replicas),
            "MinIsr": self._part.decisions[0].min_isr,
            "Epoch": self._controller.last_epoch + 1,
            "PartitionEpoch": self._controller.last_record + 1,
            "Offset": max(len(self._part.selected), 1),
            "BrokerEpoch": self._controller.last_broker_epoch + 1,
        }
        return [{"model": MODEL, "bounds": bounds}, *self._lines]

    def _write(self, view: ReplicaView, action: str, **values: int) -> None:
        self._lines.append({"action": action, "values": values, "node": f"broker-{view.node_id}", "time": view.time_ns})

    def _unknown(self, view: ReplicaView, text: str) -> NoReturn:
        raise Stop(UnknownStep(text, view.node_id, view.time_ns), view.time_ns)

    def _epoch(self, view: ReplicaView, epoch: int) -> int:
        """Return the model's number for a leader epoch that a replica knows."""
        self._controller.take_while(lambda decision: decision.epoch < epoch)
        if epoch not in self._controller.epochs:
            self._unknown(view, f"the replica knows the leader epoch {epoch}, which the controller has not begun")
        return self._controller.epochs[epoch]

    def _change(self, change: ReplicaChange) -> None:
        _, _, view, before = change
        replica = self._replicas[view.node_id]
        replica.views[view.process] = view
        old, new = self._part.log_of(before), self._part.log_of(view)
        has_shrunk = _common(old, new) < len(old)
        if has_shrunk and view.is_damaged:
            raise Stop(End.DAMAGE, view.time_ns)
        if before is not None and before.process != view.process:
            self._check_start(view, old, new)
            before, has_shrunk = None, False
        if view.epoch not in self._part.leaders:
            return
        still_leads = (replica.epoch, replica.process) == (view.epoch, view.process)  # it may have resigned
        if view.leader == view.node_id or (self._part.leaders[view.epoch] == view.node_id and still_leads):
            self._as_leader(replica, view)
        elif view.leader != NO_LEADER and before is not None:
            self._as_follower(replica, view, before, has_shrunk=has_shrunk)
        elif has_shrunk and before is not None:
            self._begin_truncation(replica, view, before)

    # restarts

    def _check_start(self, view: ReplicaView, old: list[int], new: list[int]) -> None:
        """Compare the log of a new process with the last one of its predecessor."""
        same = _common(old, new)
        if same < len(old) and not view.faults:
            self._unknown(view, f"the replica has started without offset {self._part.selected[same]}, without a fault")
        if any(epoch != DELETED for epoch in new[same:]):
            if view.is_damaged:
                raise Stop(End.DAMAGE, view.time_ns)
            if Cause.POWER_CUT in view.faults:
                raise Stop(End.TRUNCATION_UNDONE, view.time_ns)
            self._unknown(
                view, f"the replica has started with offset {self._part.selected[same]}, which it had removed"
            )

    def _has_lost(self, node_id: int, process: int) -> bool:
        start = self._starts.get((node_id, process))
        if start is None:
            return False
        old = self._part.log_of(start.before)
        return _common(old, self._part.log_of(start.view)) < len(old)

    def _lose(self, registration: Registration) -> int | None:
        node_id, process, _ = registration
        if not self._has_lost(node_id, process):
            return None
        replica, view = self._replicas[node_id], self._starts[node_id, process].view
        if view.is_damaged:
            raise Stop(End.DAMAGE, view.time_ns)
        kept = _common(replica.log, self._part.log_of(view))
        if kept == len(replica.log):
            return None
        del replica.log[kept:]
        replica.committed = min(replica.committed, kept)
        replica.epoch, replica.process, replica.is_truncating = -1, process, False
        return kept

    def _restarted(self, view: ReplicaView) -> None:
        """Let the trace have the losses with which this process, or an earlier one, has started."""
        for node_id, process in self._starts:
            if node_id == view.node_id and process <= view.process and self._has_lost(node_id, process):
                self._controller.take_restart(view._replace(process=process))

    # a leader

    def _as_leader(self, replica: _ReplicaInModel, view: ReplicaView) -> None:
        epoch = self._epoch(view, view.epoch)
        self._controller.take_while(lambda decision: decision.partition_epoch < view.partition_epoch)
        if view.partition_epoch not in self._controller.records:
            self._unknown(view, f"the controller has not committed the partition epoch {view.partition_epoch}")
        record = self._controller.records[view.partition_epoch]
        before = self._leading.get(view.epoch)
        self._leading[view.epoch] = view
        self._deleted = max(self._deleted, self._part.count_below(view.start))
        if (replica.epoch, replica.process) != (view.epoch, view.process):
            self._lead(replica, view, epoch, record)
        self._learn(replica, view, record)
        log = self._part.log_of(view)
        if (same := _common(replica.log, log)) < len(replica.log):
            self._unknown(view, f"the leader has removed its record at offset {self._part.selected[same]}")
        for offset in range(len(replica.log), len(log)):
            self._write(view, "append", replica=replica.number, epoch=epoch, offset=offset)
            replica.log.append(view.epoch)
        if before is None or view.counted != before.counted:
            for node_id, broker_epoch in view.counted:
                self._count(view, node_id, broker_epoch)
        committed = self._part.count_below(view.high_watermark)
        # A new leader has its high watermark from earlier ones, and the model may have forgotten a part of that.
        has_advanced = before is not None and view.high_watermark > before.high_watermark
        if committed > len(self._committed_log) or has_advanced:
            self._commit(replica, view, committed)
        request = self._controller.accepted.get(view.partition_epoch)
        is_new = view.partition_epoch not in self._controller.requested
        if is_new and request and view.proposal and (request.node_id in view.proposal) == request.joins:
            self._ask(replica, view, request)

    def _lead(self, replica: _ReplicaInModel, view: ReplicaView, epoch: int, record: int) -> None:
        self._restarted(view)
        log = [written for written in self._part.log_of(view) if written != view.epoch]
        log = _filled(log, replica.log)
        if replica.is_truncating and log != replica.log:
            raise Stop(End.TRUNCATION_INTERRUPTED, view.time_ns)
        rows = [[replica.number, offset, self._epoch(view, written)] for offset, written in enumerate(log)]
        self._write(view, "become_leader", replica=replica.number, epoch=epoch, number=record)
        self._lines[-1]["state"] = {"log": {"of": [replica.number], "rows": rows}}
        replica.epoch, replica.process, replica.learned = view.epoch, view.process, record
        replica.log, replica.is_truncating = log, False

    def _learn(self, replica: _ReplicaInModel, view: ReplicaView, record: int) -> None:
        if replica.learned < record:
            values = {"replica": replica.number, "epoch": self._epoch(view, view.epoch)}
            self._write(view, "learn_partition_record", **values, old=replica.learned, new=record)
            replica.learned = record

    def _count(self, leader: ReplicaView, node_id: int, broker_epoch: int) -> None:
        """The leader knows the position of a follower, so the follower has finished its truncation."""
        follower = self._replicas.get(node_id)
        if follower is None or not follower.views:
            return
        view = follower.views.get(self._processes.get((node_id, broker_epoch), max(follower.views)))
        if view is None or view.epoch != leader.epoch or view.process < follower.process:
            return
        view = view._replace(time_ns=leader.time_ns, leader=leader.node_id)
        self._restarted(view)
        if follower.epoch != leader.epoch:
            self._follow(follower, view, view)
            self._fetch(follower, view)

    def _commit(self, replica: _ReplicaInModel, view: ReplicaView, end: int) -> None:
        values = {"replica": replica.number, "epoch": self._epoch(view, view.epoch)}
        for offset in range(replica.committed, min(end, len(replica.log))):
            written = self._epoch(view, replica.log[offset])
            self._write(view, "advance_high_watermark", **values, offset=offset, written=written)
            replica.committed = offset + 1
        self._committed_log += replica.log[len(self._committed_log) : replica.committed]

    def _ask(self, replica: _ReplicaInModel, view: ReplicaView, request: Request) -> None:
        values = {"replica": replica.number, "epoch": self._epoch(view, view.epoch), "base": replica.learned}
        other = self._replicas[request.node_id].number
        if request.joins:
            self._write(view, "request_isr_expansion", **values, joining=other)
        else:
            self._write(view, "request_isr_shrink", **values, gone=other)
        self._controller.requested[view.partition_epoch] = replica.learned

    def _ask_again(self, request: Request) -> None:
        view = self._leading[max(self._leading)]
        replica = self._replicas[view.node_id]
        self._learn(replica, view, self._controller.last_record)
        self._ask(replica, view, request)

    # a follower

    def _as_follower(
        self, replica: _ReplicaInModel, view: ReplicaView, before: ReplicaView, *, has_shrunk: bool
    ) -> None:
        source = self._replicas[view.leader]
        observed = self._part.log_of(view)
        log = _filled(observed, source.log)
        has_fetched = any(epoch != DELETED for epoch in observed[_common(self._part.log_of(before), observed) :])
        has_heard = view.epoch == before.epoch and view.high_watermark > max(before.high_watermark, view.start)
        is_truncated = has_shrunk and log == source.log[: len(log)]
        if has_shrunk and not is_truncated:
            self._begin_truncation(replica, view, before)
        if has_fetched or has_heard or is_truncated:
            self._restarted(view)
            if replica.epoch != view.epoch or self._kept(replica, view, before) < len(replica.log):
                self._follow(replica, view, before)
        if replica.epoch == view.epoch:
            self._fetch(replica, view)
            if has_heard:
                self._hear_watermark(replica, view)

    def _begin_truncation(self, replica: _ReplicaInModel, view: ReplicaView, before: ReplicaView) -> None:
        """An election may interrupt a truncation, which ends the part. That must not excuse a committed record."""
        old = self._part.log_of(before)
        first = _common(old, self._part.log_of(view))
        if first < len(self._committed_log) and old[first] == self._committed_log[first]:
            self._epoch(view, view.epoch)  # an unclean election ends the part first
            self._unknown(
                view, f"the replica has truncated the committed record at offset {self._part.selected[first]}"
            )
        replica.is_truncating = True

    def _kept(self, replica: _ReplicaInModel, view: ReplicaView, before: ReplicaView) -> int:
        """Return how many of its records a follower has kept. Nobody can tell that for deleted ones."""
        source = self._replicas[view.leader]
        kept = min(_common(replica.log, _filled(self._part.log_of(seen), source.log)) for seen in (before, view))
        return max(kept, min(_common(replica.log, source.log), self._deleted))

    def _follow(self, replica: _ReplicaInModel, view: ReplicaView, before: ReplicaView) -> None:
        """The follower has reached its leader, and had the log of `before` when it sent its first accepted position."""
        epoch = self._epoch(view, view.epoch)
        source, kept = self._replicas[view.leader], self._kept(replica, view, before)
        if replica.is_truncating and kept < _common(replica.log, source.log):
            raise Stop(End.TRUNCATION_INTERRUPTED, view.time_ns)
        values = {"follower": replica.number, "source": source.number, "epoch": epoch}
        if kept:
            written = self._epoch(view, replica.log[kept - 1])
            self._write(view, "become_follower", **values, last=kept - 1, written=written)
        else:
            self._write(view, "become_follower_with_empty_log", **values)
        del replica.log[kept:]
        replica.committed = min(replica.committed, kept)
        replica.epoch, replica.is_truncating = view.epoch, False

    def _fetch(self, replica: _ReplicaInModel, view: ReplicaView) -> None:
        source = self._replicas[view.leader]
        log = _filled(self._part.log_of(view), source.log)
        for offset in range(len(replica.log), len(log)):
            values = {"follower": replica.number, "source": source.number, "epoch": self._epoch(view, view.epoch)}
            self._write(view, "fetch", **values, offset=offset, written=self._epoch(view, log[offset]))
            replica.log.append(log[offset])
            replica.committed = min(source.committed, offset + 1)

    def _hear_watermark(self, replica: _ReplicaInModel, view: ReplicaView) -> None:
        source = self._replicas[view.leader]
        heard = min(self._part.count_below(view.high_watermark), len(replica.log))
        is_behind_part = self._part.is_capped and view.epoch == self._part.decisions[-1].epoch
        if heard > len(self._committed_log) and not is_behind_part:
            self._unknown(view, f"the follower has the high watermark {view.high_watermark}, which no leader has had")
        if replica.committed < min(heard, source.committed):
            values = {"follower": replica.number, "source": source.number, "epoch": self._epoch(view, view.epoch)}
            self._write(view, "fetch_high_watermark", **values)
            replica.committed = min(source.committed, len(replica.log))


def _common(first: Sequence[int], second: Sequence[int]) -> int:
    """Return the length of the common beginning of two logs. A deleted record is equal to each other one."""
    if first is not second:
        for offset, (left, right) in enumerate(zip(first, second, strict=False)):
            if left != right and DELETED not in {left, right}:
                return offset
    return min(len(first), len(second))


def _filled(log: list[int], known: list[int]) -> list[int]:
    """Return a log in which the deleted records are those of `known`. It ends where that has none."""
    deleted = log.count(DELETED)
    return known[:deleted] + log[deleted:] if deleted <= len(known) else list(known)
