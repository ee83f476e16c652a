"""Expresses the decisions of the controller in one part by the actions of the model. No decision is corrected.

A decision that takes several steps ends with the observed ISR, so the model rejects a translation that gets another.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import pairwise
from typing import NamedTuple, NoReturn

from tautolog.core.metadata.records import NO_LEADER
from tautolog.invariants.refinement.lines import Line
from tautolog.invariants.refinement.replication.history import Decision, Registration, ReplicaView
from tautolog.invariants.refinement.replication.parts import End, PartitionPart, Stop
from tautolog.invariants.refinement.subjects import UnknownStep


class Request(NamedTuple):
    """An accepted AlterPartition request, as the model has it: one replica joins or leaves."""

    node_id: int
    joins: bool


class Hooks(NamedTuple):
    """What the controller's steps need from the replicas."""

    lose: Callable[[Registration], int | None]
    """Removes the records that a process has started without, and returns the first of them, if there is one."""
    ask_again: Callable[[Request], None]
    """Repeats the leader's request for the current metadata record."""


class ControllerSteps:
    """The controller's state in the model. It writes to `lines`."""

    def __init__(self, part: PartitionPart, lines: list[Line], hooks: Hooks) -> None:
        self._part = part
        self._lines = lines
        self._hooks = hooks
        self._now = start = part.decisions[0]
        self.numbers = {node_id: number for number, node_id in enumerate(sorted(start.replicas))}
        self.epochs: dict[int, int] = {}
        """The model's number for each leader epoch."""
        self.records: dict[int, int] = {}
        """The model's number for each partition epoch."""
        self.last_epoch = self.last_record = -1
        self.last_broker_epoch = 0
        self.done = 1
        """The number of decisions in the trace."""
        self.requested: dict[int, int] = {}
        """For each partition epoch with a request in the trace: the metadata record on which it is based there."""
        self._leader = NO_LEADER
        self._isr = set(start.replicas)
        self._elr: set[int] = set()
        self._fenced: set[int] = set()
        self._restarted: dict[int, Registration] = {}
        """The processes that have registered, and whose losses the trace does not have yet."""
        self._has_lost_eligible = bool(start.crashed)
        self._behind = set(start.replicas - start.isr - start.elr - start.crashed)
        """The members of the model's ELR that are in it only because the part has begun with empty logs."""
        self._left_together = set(start.elr)
        """The eligible replicas that the model's ELR may lack."""
        decisions = [*part.decisions, *filter(None, [part.following])]
        self.accepted = {
            old.partition_epoch: request for old, new in pairwise(decisions) if (request := self._request(old, new))
        }
        """The request that was accepted in each partition epoch."""
        self._elect(start.leader)
        for node_id in sorted(start.replicas - start.isr, key=lambda node_id: (node_id not in self._behind, node_id)):
            self._fence(node_id)
        self._settle()

    # when the decisions enter the trace

    def take_while(self, is_needed: Callable[[Decision], bool]) -> None:
        """Write the next decisions, as long as `is_needed` says so for the state before each."""
        while self.done < len(self._part.decisions) and is_needed(self._now):
            self._take(self._part.decisions[self.done])
            self.done += 1

    def take_restart(self, view: ReplicaView) -> None:
        """A process acts, so its registration and its losses come first."""
        decisions, process = self._part.decisions, (view.node_id, view.process)
        for decision in decisions:
            if decision.time_ns <= view.time_ns and any(started[:2] == process for started in decision.registered):
                registered_end = decision.metadata_end
                break
        else:
            return
        self.take_while(lambda last: last.metadata_end < registered_end)
        self.take_while(lambda _: view.node_id in self._restarted and decisions[self.done].time_ns <= view.time_ns)
        if view.node_id in self._restarted:
            self._restart(view.node_id)

    def finish(self) -> None:
        """Write all other decisions. The request that completes a reassignment still belongs to this part."""
        self.take_while(lambda _: True)
        old, request = self._now, self.accepted.get(self._now.partition_epoch)
        if self._part.following is not None and request is not None and old.partition_epoch in self.requested:
            self._now = self._part.following
            self._alter(old, request)

    # one decision

    def _request(self, old: Decision, new: Decision) -> Request | None:
        """Return the request without which the controller may not make this change."""
        joined = self._joined(old, new)
        if old.leader == NO_LEADER or new.leader not in {*old.isr, *joined}:
            return None
        if joined:
            return Request(joined[0], joins=True)
        healthy = (old.isr - new.isr) & new.active - new.without_disk
        return Request(self._in_leaving_order(healthy, new)[0], joins=False) if healthy else None

    def _joined(self, old: Decision, new: Decision) -> list[int]:
        """The new members of the ISR. A leader that is its only member was elected from outside, and has not joined."""
        return [] if new.isr == {new.leader} and new.replicas == old.replicas else sorted(new.isr - old.isr)

    def _in_leaving_order(self, leaving: Iterable[int], new: Decision) -> list[int]:
        """In the model, replicas leave one by one, and only the last stay eligible. So a later leader goes last."""
        later = [decision.leader for decision in self._part.decisions if decision.epoch > new.epoch]
        return sorted(leaving, key=lambda node_id: ([*later, node_id].index(node_id), node_id), reverse=True)

    def _take(self, new: Decision) -> None:
        old, self._now = self._now, new
        first_line = len(self._lines)
        request = self.accepted.get(old.partition_epoch) if new.partition_epoch != old.partition_epoch else None
        if request is not None:
            self._alter(old, request)
        for node_id in self._in_leaving_order(self._isr - new.isr, new):
            self._fence(node_id)
        if new.leader == NO_LEADER and self._leader != NO_LEADER:
            self._fence(self._leader)
        if len(old.isr - new.isr) > 1:
            self._left_together |= old.isr - new.isr
        self._restarted.update((registration.node_id, registration) for registration in new.registered)
        for node_id in list(self._restarted):
            if node_id in new.active or node_id not in new.isr | new.elr:  # a large change takes several batches
                self._restart(node_id)
        if new.leader != NO_LEADER and new.epoch != old.epoch:
            self._follow_brokers()
            self._check_candidate(old, new)
            self._elect(new.leader)
        self._settle()
        if len(self._lines) > first_line:
            self._lines[-1]["state"] = {"isr": [[self.numbers[node_id]] for node_id in sorted(new.isr)]}
        if self._isr != new.isr:
            self._unknown(f"the controller has changed the ISR from {sorted(old.isr)} to {sorted(new.isr)}")
        if strangers := new.elr - self._elr - self._left_together:
            self._unknown(f"the controller takes broker {min(strangers)} for eligible, though it may lack records")

    def _settle(self) -> None:
        self._follow_brokers()
        self.epochs[self._now.epoch] = self.last_epoch
        self.records.setdefault(self._now.partition_epoch, self.last_record)
        self._left_together &= self._now.elr | self._now.crashed

    def _check_candidate(self, old: Decision, new: Decision) -> None:
        """End the part if a listed cause explains a leader that is not eligible. Otherwise the model rejects it."""
        if new.leader in self._isr | (self._elr - self._behind):
            return
        views = [change.view for change in self._part.changes if change.view.time_ns <= new.time_ns]
        cause: End | None = None
        if new.unclean:
            cause = End.UNCLEAN_ELECTION
        elif new.leader in self._left_together:
            cause = End.LEFT_TOGETHER
        elif self._has_lost_eligible or any(view.is_damaged for view in views):
            cause = End.ELIGIBLE_LOST
        elif new.by_logs and new.min_isr == 1 and new.leader in old.crashed:
            cause = End.LAST_FOLLOWER
        elif new.by_logs and (self._elr - self._behind) & new.active and _has_all_commits(new.leader, views):
            cause = End.LONGEST_LOG
        if cause is not None:
            raise Stop(cause, new.time_ns)
        self._elr -= self._behind

    def _unknown(self, text: str) -> NoReturn:
        raise Stop(UnknownStep(text, self._now.node_id, self._now.time_ns), self._now.time_ns)

    # the actions

    def _write(self, action: str, **values: int) -> None:
        now = self._now
        self._lines.append({"action": action, "values": values, "node": f"broker-{now.node_id}", "time": now.time_ns})

    def _next_record(self, *, new_epoch: bool = False) -> dict[str, int]:
        self.last_record += 1
        if new_epoch:
            self.last_epoch += 1
        return {"epoch": self.last_epoch, "number": self.last_record}

    def _set_isr(self, isr: set[int]) -> None:
        """The ISR changes, and the ELR with it (`eligible` in the model)."""
        self._elr = set() if len(isr) >= self._part.decisions[0].min_isr else (self._isr | self._elr) - isr
        self._isr = isr
        self._behind -= isr
        if len(isr) >= self._part.decisions[0].min_isr and self.done > 1:
            self._has_lost_eligible = False

    def _follow_brokers(self) -> None:
        """Fence and unfence the replicas outside the ISR. A member that shuts down counts as alive until it leaves."""
        for node_id, number in self.numbers.items():
            if node_id in self._fenced and node_id in self._now.active:
                self._fenced.remove(node_id)
                self._write("unfence_broker", back=number)
            elif node_id not in self._fenced | self._isr | self._now.active:
                self._fenced.add(node_id)
                self._write("fence_other_broker", gone=number)

    def _fence(self, node_id: int) -> None:
        if node_id == self._leader:
            self._write("fence_leader", **self._next_record(new_epoch=True), gone=self.numbers[node_id])
            self._leader = NO_LEADER
        else:
            self._write("fence_isr_member", **self._next_record(), gone=self.numbers[node_id])
        self._fenced.add(node_id)
        self._set_isr(self._isr - {node_id})

    def _elect(self, leader: int) -> None:
        is_eligible = leader in self._elr
        action = "elect_leader_from_elr" if is_eligible else "elect_leader"
        self._write(action, **self._next_record(new_epoch=True), chosen=self.numbers[leader])
        self._leader = leader
        if is_eligible:
            self._set_isr({leader})

    def _alter(self, old: Decision, request: Request) -> None:
        if self.requested.get(old.partition_epoch, self.last_record) != self.last_record:
            # A loss has taken a replica from the model's ELR. The controller had removed it before, and wrote nothing.
            self._hooks.ask_again(request)
        base = self.last_record
        self._write("alter_partition", base=base, **self._next_record())
        self._set_isr(self._isr ^ {request.node_id})

    def _restart(self, node_id: int) -> None:
        first_lost = self._hooks.lose(self._restarted.pop(node_id))
        if first_lost is None:
            return
        if node_id not in self._fenced | self._isr:
            self._fenced.add(node_id)
            self._write("fence_other_broker", gone=self.numbers[node_id])
        self.last_broker_epoch += 1
        values = {"replica": self.numbers[node_id], "born": self.last_broker_epoch, "first_lost": first_lost}
        if node_id in self._elr - self._now.elr:
            self._write("restart_unclean_from_elr", **values, **self._next_record())
            self._elr.remove(node_id)
            self._has_lost_eligible = True
        else:
            self._write("restart_unclean", **values, epoch=self.last_epoch)


def _has_all_commits(node_id: int, views: list[ReplicaView]) -> bool:
    """Whether the last observed log of a replica has the last committed record."""
    own = [view for view in views if view.node_id == node_id]
    if not own:
        return False
    log, newest = own[-1], max(views, key=lambda view: view.high_watermark)
    last = newest.high_watermark - 1
    if last < max(log.start, newest.start):  # it is deleted, so only the offsets can be compared
        return last < log.end
    return log.has(last, newest.epoch_at(last))
