"""The model of one partition for the drill of the elections: the logs of its replicas, and the rules for the election of its leader.

A log is the list of the leader epochs of its records. An epoch has one leader, so two logs with the same record are equal up to there.

* An election waits as long as the table in `core/controller/by_logs.py` says, and no longer.
* The winner has each record that a candidate knows to be committed, and no candidate continues its log. If all candidates that should be
  complete are so, nothing is lost.
* Afterwards the metadata tells each replica whether its records may have been committed, and names a loss until an operator accepts it.
"""

from __future__ import annotations

from collections.abc import Mapping
from copy import copy
from typing import Final, NamedTuple

import attrs

from support.drills.expecting import expect, fail
from tautolog.core.controller.by_logs import LOOK_MS, SKIPPED_EPOCHS
from tautolog.core.metadata.image import PartitionImage
from tautolog.sim.guarantees import Guarantee

_LATE_MS: Final = 2 * LOOK_MS + 10
"""One look begins a wait, and another one ends it."""


class Copy(NamedTuple):
    """One log. `lost_end` is not 0 if its broker knows that it has had more records."""

    epochs: tuple[int, ...] = ()
    high_watermark: int = 0
    was_in_sync: bool = False
    lost_end: int = 0

    @property
    def end(self) -> tuple[int, int]:
        """The last epoch, and the end offset."""
        return self.epochs[-1] if self.epochs else -1, len(self.epochs)

    def has(self, epochs: tuple[int, ...]) -> bool:
        """Whether this log begins with these records."""
        return self.epochs[: len(epochs)] == epochs


class Waits(NamedTuple):
    """The configs of the elections."""

    short_ms: int
    long_ms: int
    unclean: bool
    min_isr: int


@attrs.define(eq=False)
class Copies:
    """`state` is the partition in the committed metadata, and `before` is what it was before the last write."""

    state: PartitionImage
    waits: Waits
    before: PartitionImage
    logs: dict[int, Copy]
    committed: tuple[int, ...] = ()
    has_lost_records: bool = False
    """After a loss, replicas may know different committed records."""
    reported: dict[int, Copy] = attrs.field(factory=dict)
    """What the active controller has got from the running processes in this leader epoch."""
    crashed: set[int] = attrs.field(factory=set)
    lost: dict[int, tuple[int, int]] = attrs.field(factory=dict)
    """For each replica that has lost its log: the disk that had it, and its end if that is known."""
    _led_in: int = 0
    """The last epoch with a leader."""
    _first_ms: dict[int | None, int] = attrs.field(factory=dict)
    """Since when each wait may have been running."""
    _waiting: tuple[int | None, int] = None, 0
    """The current wait, and since when it surely runs."""

    def forget(self) -> None:
        """The controller or the leader epoch is a new one."""
        self.reported, self._first_ms = {}, {}
        self.delay()

    def delay(self) -> None:
        """A write has failed, so the election may be late."""
        self._waiting = None, 0

    def _trusted(self) -> set[int]:
        return {*self.before.elr, *self.crashed, *self.before.last_known_elr} - self.lost.keys()

    def _eligible(self) -> set[int]:
        return {*self.before.elr} - self.lost.keys()

    def _candidates(self, live: Mapping[int, int]) -> dict[int, Copy]:
        logs = self.reported.items()
        return {node: log for node, log in logs if node in live and (log.epochs or node not in self.lost)}

    def _proven(self, live: Mapping[int, int]) -> set[int]:
        found = {node for node, log in self._candidates(live).items() if log.was_in_sync and node in self.before.elr}
        return set() if self.before.doubts.disputed else found

    def _wait_ms(self, live: Mapping[int, int]) -> int | None:
        state, candidates, trusted = self.before, self._candidates(live).keys(), self._trusted()
        away = {node for node in state.replicas if node not in self.reported or node not in live}
        if len(state.replicas) == 1:
            return 0 if state.replicas[0] in live and not self.lost else None
        if not candidates:
            return None
        if not away or self._proven(live):
            return 0
        if candidates <= self.lost.keys():
            return None
        if self.waits.unclean or (candidates & self._eligible() and state.doubts.disputed):
            return self.waits.short_ms if away & live.keys() else 0
        if candidates & self._eligible() or not away & trusted:
            return self.waits.short_ms
        return self.waits.long_ms if candidates & trusted else None

    def _described(self) -> str:
        state = self.before
        return f"the replicas are {state.replicas}, {state.elr} are eligible, {sorted(self._trusted())} should be complete, and the reports are {self.reported}"

    def look(self, now_ms: int, live: Mapping[int, int]) -> None:
        """Check that no election is overdue. `live` has the epochs of the active brokers."""
        if self.state.leader < 0:
            wait_ms = self._wait_ms(live)
            self._first_ms.setdefault(wait_ms, now_ms)
            if wait_ms != self._waiting[0]:
                self._waiting = wait_ms, now_ms
            if wait_ms is not None and now_ms > self._waiting[1] + wait_ms + _LATE_MS:
                fail(f"no leader is elected after {wait_ms} ms; {self._described()}", Guarantee.NO_OPERATOR)

    def changed(self, now_ms: int, live: Mapping[int, int], *, asked: bool) -> None:
        """Follow a write of the controller. `asked` says that an operator wants an unclean election."""
        before, state = self.before, self.state
        if before.leader >= 0:
            self._led_in = before.leader_epoch
        if before.leader < 0 <= state.leader:
            self._check_election(now_ms, live, asked=asked)
            self.has_lost_records |= not self.logs[state.leader].has(self.committed)
            if self.has_lost_records:
                self.committed = ()
        if set(state.isr) - set(before.isr):
            expect(
                "the dispute after a replica has joined",
                state.doubts.disputed,
                expected=False,
                guarantee=Guarantee.PROGRESS,
            )
            self.crashed = set()
            self.lost = {node: one for node, one in self.lost.items() if node not in state.isr}
        if state.leader_epoch != before.leader_epoch:
            self.forget()
        for node in state.isr:
            if node in live:
                self.logs[node] = self.logs[node]._replace(was_in_sync=True, lost_end=0)
        self.before = copy(state)

    def _check_election(self, now_ms: int, live: Mapping[int, int], *, asked: bool) -> None:
        leader, wait_ms, candidates = self.state.leader, self._wait_ms(live), self._candidates(live)
        if not asked and (wait_ms is None or now_ms < self._first_ms.get(wait_ms, now_ms) + wait_ms):
            when = "without waiting for the others" if wait_ms is None else f"before the wait of {wait_ms} ms"
            fail(f"broker {leader} is elected {when}; {self._described()}", Guarantee.RECORDS_SURVIVE)
        if len(self.state.replicas) == 1 and not self.lost:
            return
        if proven := self._proven(live):
            expect(
                f"whether the leader is among {proven}",
                leader in proven,
                expected=True,
                guarantee=Guarantee.RECORDS_SURVIVE,
            )
        elif candidates and len(self.state.replicas) > 1:
            if leader not in candidates:
                fail(f"broker {leader} is elected without a log; {self._described()}", Guarantee.NO_SILENT_LOSS)
            self._check_notes(live, asked=asked)
            if not self.has_lost_records:
                self._check_winner(candidates)
        if asked and not proven:
            expect("the losses after an operator's election", self.state.doubts.losses, [], Guarantee.ADMIN_CHANGES)

    def _is_surely_kept(self, commit: tuple[int, ...]) -> bool:
        """Whether the metadata shows that the last unclean election has not given up these records.

        It has only the end of that leader's log, and not even that if an operator has asked before any report.
        """
        unclean = self.before.doubts.unclean
        had = commit[-1] == unclean.last_epoch and len(commit) <= unclean.end_offset
        return had or commit[-1] >= unclean.leader_epoch

    def _check_winner(self, candidates: Mapping[int, Copy]) -> None:
        state, winner, trusted = self.state, candidates[self.state.leader], self._trusted()
        commits = (log.epochs[: log.high_watermark] for log in candidates.values())
        known = max((one for one in commits if one and self._is_surely_kept(one)), key=len, default=())
        best = candidates.keys() & self._eligible() or candidates.keys() & trusted
        needed = self.committed if best and all(candidates[node].has(self.committed) for node in best) else known
        if not winner.has(needed) or any(
            log.has(winner.epochs) and log.end != winner.end for log in candidates.values()
        ):
            fail(
                f"broker {state.leader} is elected with too few records; {self._described()}", Guarantee.RECORDS_SURVIVE
            )
        if short := [node for node in state.elr if node in candidates and not candidates[node].has(known)]:
            fail(f"{short} stay eligible without committed records; {self._described()}", Guarantee.RECORDS_SURVIVE)
        whole = {node for node in candidates.keys() & trusted if candidates[node].has(known)}
        noted = state.doubts.elections[-1]
        found, expected = (noted.seemed_complete, noted.after_crash), (bool(whole), whole.isdisjoint(self.before.elr))
        expect("whether the election seemed complete, and followed a crash,", found, expected, Guarantee.NO_SILENT_LOSS)
        for node, log in self.logs.items():
            if log.has(self.committed) and not winner.has(self.committed) and not state.doubts.passed_over(*log.end):
                fail(f"broker {node} would cut the last copy of {log}; {self._described()}", Guarantee.LAST_COPY)

    def _check_notes(self, live: Mapping[int, int], *, asked: bool) -> None:
        before, state, doubts = self.before, self.state, self.state.doubts
        heard, end = [node for node in self.reported if node in live], self.reported[state.leader].end
        eligible = self._candidates(live).keys() & self._eligible()
        found = [(*one[:3], set(one.trusted)) for one in doubts.elections[-1:]], sorted(doubts.heard)
        expected = [(state.leader_epoch, *end, self._trusted())], sorted(live[node] for node in heard)
        expect("the note of an election that is not provably clean", found, expected, Guarantee.LAST_COPY)
        if len(heard) < len(state.replicas) and state.leader_epoch <= before.leader_epoch + SKIPPED_EPOCHS:
            fail("an election without a replica uses an epoch that this replica may have", Guarantee.UNIQUE_IDS)
        if end[0] < self._led_in and not doubts.elections[-1].leaders_between:
            fail(f"an election forgets the leader of epoch {self._led_in}; {self._described()}", Guarantee.LAST_COPY)
        unclean = (asked or self.waits.unclean) and not eligible
        expect(
            "whether the election gives up other records",
            doubts.unclean != before.doubts.unclean,
            unclean,
            Guarantee.LAST_COPY,
        )
        if not eligible:
            expect(
                "the eligible replicas beside a leader that was not eligible", state.elr, [], Guarantee.RECORDS_SURVIVE
            )
        blind, once_complete = self._trusted().isdisjoint(heard), {*before.elr, *self.crashed, *before.last_known_elr}
        losses = {node for node, (_, had) in self.lost.items() if node in once_complete and (blind or had > end[1])}
        if not asked:
            losses |= {one.node_id for one in before.doubts.losses}
            expect(
                "the replicas whose loss is named",
                {one.node_id for one in doubts.losses},
                losses,
                Guarantee.NO_SILENT_LOSS,
            )
