"""Runs the seeds of the check by ids: one long run, with a load that never ends, and one fault after the other.

A seed has several parts, each of which ends with a verdict; `schedule` says why.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import nullcontext
from functools import partial
from typing import Any, Final

from tautolog.local.programs.faults import Fault
from tautolog.local.programs.names import UNDER_LOAD
from tautolog.local.programs.state import ProgramState
from tautolog.testing.application import evidence
from tautolog.testing.application.check import LATE_START, RECOVERY
from tautolog.testing.application.comparison import id_of, ids_of
from tautolog.testing.application.coverage import Coverage
from tautolog.testing.application.driver import Driver
from tautolog.testing.application.forecast import Speed
from tautolog.testing.application.history import SETTLE_S, Earlier, Errors, Excused, LoadEnded, PartBegan, SeedEnded
from tautolog.testing.application.ids.feeder import Feeder
from tautolog.testing.application.ids.sequence import FaultSequence, Strike, expecting_commits
from tautolog.testing.application.ids.watcher import Watcher
from tautolog.testing.application.real import POLL_S
from tautolog.testing.application.schedule import ends_session, needs_a_batch
from tautolog.testing.fixtures.record import Record

SINGLE_ROUNDS: Final = 2
"""The number of rounds of the load for which a fault that strikes a single record waits."""
FIRST_ROUNDS: Final = 4
"""If the faults wait for a commit in each partition, this number of rounds may come first to give each partition a record."""


class Survival:
    """The seeds of a program that is ready. `announce` gets what the first records have shown of it."""

    def __init__(
        self,
        driver: Driver,
        watcher: Watcher,
        feeder: Feeder,
        announce: Callable[[ProgramState, Speed], None] | None = None,
        outages: Sequence[Fault] = (),
        last_outage: Callable[[], Sequence[Fault]] = tuple,
    ) -> None:
        self.coverage = Coverage(driver.settings.allow)
        self._driver, self._watcher, self._feeder, self._announce = driver, watcher, feeder, announce
        self._check = watcher.check
        self._sequence = FaultSequence(driver.refresh, self.coverage, driver.moment_s, outages, last_outage)
        self._start_s = driver.now() - driver.began
        self._retries_later = False
        """Whether a skipped record has got its result much later. Then the waits for further retries can overlap."""
        self._may_kill_retries = False
        """Whether this seed still has a kill for a service that has postponed a record."""

    def begin(self, earlier: Sequence[Record]) -> None:
        """Record the ids of the `earlier` records of the topic, and those of the earlier results."""
        __tracebackhide__ = True
        how = self._watcher.reading.how
        in_topic = [name for record in earlier if (name := id_of(record, how)) is not None]
        in_results = ids_of(self._first_results(), how)
        self._driver.record(Earlier(self._driver.now(), in_topic, in_results))

    def _first_results(self) -> Any:
        """A program may create its table with the first result, so an error that lasts means that there are none."""
        __tracebackhide__ = True
        driver = self._driver
        deadline = driver.now() + SETTLE_S
        while driver.now() < deadline:
            try:
                return self._watcher.results()
            except FileNotFoundError:
                break
            except Exception as error:  # noqa: BLE001  # it is raised, now or after the timeout
                self._watcher.reading.failed(driver.now(), error)
                driver.sleep(POLL_S)
        return []

    def run(self, seed: int, kinds: Sequence[str], moments: Sequence[str]) -> None:
        """Run one seed, or raise `NotProcessed`."""
        __tracebackhide__ = True
        driver, before = self._driver, len(self.coverage.faults)
        driver.record(Excused(driver.now(), f"seed {seed} begins"))
        self._may_kill_retries = "kill" in kinds and UNDER_LOAD in moments
        try:
            self._feeder.until_progress()
            if self._announce and not before:
                self._announce(*self._measure())
            if LATE_START in driver.settings.allow and not before:
                self._until_committed()
            for step in self._sequence.of_seed(seed, kinds, moments):
                if isinstance(step, Strike):
                    self._strike_and_repeat(step)
                else:
                    self._begin_part(step)
            self._begin_part("none")
        finally:
            self.coverage.records = self._feeder.records
            driver.control("disarm")
        driver.require(evidence.of_dependencies)
        self.coverage.require_faults(before, kinds, moments)
        driver.record(SeedEnded(driver.now(), seed))
        if failure := self._check.failure():
            raise failure

    def _until_committed(self) -> None:
        __tracebackhide__ = True
        for _ in range(FIRST_ROUNDS):
            if any(not standing.end for standing in self._driver.progress.backlog):
                self._feeder.until_progress()
        self._driver.until_committed(iter(self._feeder.work, StopIteration))

    def _measure(self) -> tuple[ProgramState, Speed]:
        """Give the idle program one record, to count its requests and to see whether its commit follows at once."""
        __tracebackhide__ = True
        driver, feeder = self._driver, self._feeder
        feeder.until_idle()
        driver.count_requests()
        began = driver.now()
        for _ in feeder.single_records(1):
            pass
        has_timer = not driver.progress.is_committed
        ended = feeder.moved_at - 2 * self._watcher.wait_s if has_timer else driver.last_event_at
        work_s = max(0, ended - began) / 2  # a part of it is a wait that the records of a batch share
        return expecting_commits(driver.refresh()), Speed(self._start_s, work_s, has_timer)

    def _begin_part(self, errors: Errors) -> None:
        """Wait for the verdict on all records until now, and begin the next part."""
        __tracebackhide__ = True
        driver, feeder = self._driver, self._feeder
        if self._check.facts.has_records:
            feeder.send(feeder.round)  # a later record of each key shows a loss at once
            driver.record(LoadEnded(driver.now()))
            driver.stopwatch.wait_for("the last results and commits after a group of faults")
            driver.expect_change()
            last = driver.progress.last_fault
            with driver.outside_deadline(last) if last else nullcontext():
                is_done = feeder.look()
                while not is_done:
                    is_done = feeder.wait_and_look()
            if repeat := driver.repeats.take():  # its dead letter has come late
                self._strike_and_repeat(
                    Strike(repeat, is_for_one_record=bool(repeat.dependency and not repeat.lasts_s))
                )
                self._begin_part(errors)
                return
            driver.topics_after_error.clear()
        driver.record(PartBegan(driver.now(), errors))

    def _strike_and_repeat(self, strike: Strike) -> None:
        """Inject a fault, and then repeat each error that has caused a dead letter."""
        __tracebackhide__ = True
        fault: Fault | None = strike.fault
        while fault is not None:
            with self._driver.outside_deadline(fault):
                self._strike(strike._replace(fault=fault))
            fault = self._driver.repeats.take()

    def _strike(self, strike: Strike) -> None:
        """Inject a fault if its moment comes, and wait until the program works again."""
        __tracebackhide__ = True
        driver, feeder, check, fault = self._driver, self._feeder, self._check, strike.fault
        while check.is_in_loop:  # a fault would excuse the repetitions, and more records make each round longer
            feeder.wait_and_look()
        singles = 1 if strike.is_for_one_record else SINGLE_ROUNDS * feeder.round * fault.is_alone
        if singles or needs_a_batch(fault):
            feeder.until_idle()
        feed = feeder.single_records(singles) if singles else feeder.steady_load(fault)
        if not driver.strike(fault, feed, partial(feeder.send, feeder.round)):
            return
        self.coverage.faults.append(fault)
        feeder.until_progress()
        if ends_session(fault) and RECOVERY in driver.settings.require:
            self._until_work_after_refusal()
        if driver.progress.is_after_error:
            with driver.outside_deadline():
                feeder.until_settled()
                if RECOVERY in driver.settings.require:  # a crash at the next fault would end the hang of a partition
                    feeder.until_idle()
        if self._may_kill_retries and check.has_postponed_record:
            self._kill_before_retry()
        began = driver.now()
        # Each further fault would begin the timeout again, and may need a slow start.
        while check.has_abandoned_record or (check.awaits_retry and not self._retries_later):
            feeder.wait_and_look()
        self._retries_later |= driver.now() > began + SETTLE_S

    def _until_work_after_refusal(self) -> None:
        """A refused commit comes after the results of its records, so only a later record shows a hang."""
        __tracebackhide__ = True
        self._feeder.until_idle()
        self._driver.refresh()
        if self._driver.progress.is_after_error:
            with self._driver.outside_deadline():
                self._feeder.until_progress()

    def _kill_before_retry(self) -> None:
        """Kill each command, to see whether a postponed record is only in memory. It is committed, so no redelivery can hide its loss."""
        __tracebackhide__ = True
        driver, feeder, commands = self._driver, self._feeder, list(self._driver.state.commands)
        for name in commands:
            for instance in range(driver.state.instances):
                share = (instance + 0.5) / driver.state.instances
                fault = Fault("kill", UNDER_LOAD, share=share, command=name * (len(commands) > 1))
                if driver.strike(fault, feeder.steady_load(fault)):
                    self.coverage.faults.append(fault)
        self._may_kill_retries = not self._check.has_postponed_record  # the retry may have come before the kill
        feeder.until_progress()
