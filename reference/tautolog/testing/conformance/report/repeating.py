"""Runs saved steps again on the broker that has failed, and shrinks them there.

A real run is not deterministic, so one try proves little, and each takes real time. But each has its own topics, groups and
connections. So several tries run at once, unless their steps stop or pause a broker.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import cycle, islice
from math import inf
from typing import Final

import attrs

from tautolog.sim.plan import Plan, PlanError
from tautolog.testing.conformance.report.trial import Stopped, Target, TrialCluster
from tautolog.testing.stateful.arguments import ArgumentError
from tautolog.testing.stateful.brokers.real.transport import OF_CONNECTIONS
from tautolog.testing.stateful.brokers.targets import ExternalKafka
from tautolog.testing.stateful.brokers.unusable import UnusableKafkaError
from tautolog.testing.stateful.findings import shrinking
from tautolog.testing.stateful.findings.failures import Findings
from tautolog.testing.stateful.findings.replay import tries_of
from tautolog.testing.stateful.findings.shrinking import Steps

AT_ONCE: Final = 5


class Repeating:
    """The tries of one plan. `on_turn` is as for `TrialCluster`, and other threads call it, too. Raises `UnusableKafkaError`."""

    def __init__(self, target: Target, plan: Plan, on_turn: Callable[[], None]) -> None:
        self._target, self._plan, self._on_turn = target, plan, on_turn

    def tries(self, steps: Steps, times: int) -> list[Findings]:
        """Take the steps so many times. Raises `PlanError` if one does not fit this target."""
        if isinstance(self._target, ExternalKafka):  # their timing varies by itself
            return self._run_all(self._target, [steps] * times, inf)
        first = self._try(self._target, self._plan, steps, inf)
        others = islice(tries_of(self._plan, first.plan), times - 1)
        return [first, *(self._try(self._target, plan, steps, inf) for plan in others)]

    def shrink(self, failure: Findings, seconds: float, progress: Callable[[Findings], None]) -> None:
        """Call `progress` with each run that has a failure of the same kind in fewer steps."""
        end, target = time.monotonic() + seconds, self._target
        if isinstance(target, ExternalKafka):
            target = attrs.evolve(target, keep_topics=False)
        else:
            self._plan = failure.plan  # it has the timing of the try that has failed

        def shortest_failure(candidates: Sequence[Steps]) -> Steps | None:
            # Free places go to second tries, because a failure need not return at the first.
            places = self._at_once(candidates[0])
            runs = self._run_all(target, list(islice(cycle(candidates), max(places, len(candidates)))), end)
            if not (failed := [findings for findings in runs if findings.kind == failure.kind]):
                return None
            progress(shortest := min(failed, key=lambda findings: len(findings.steps)))
            return shortest.steps

        def at_once(steps: Steps) -> int:
            return self._at_once(steps) if time.monotonic() < end else 0

        steps = failure.steps
        with suppress(_TimeIsUp):
            while len(shorter := shrinking.remove_steps(steps, shortest_failure, at_once)) < len(steps):
                steps = shorter  # a step may have stayed only because its try had bad luck

    def _at_once(self, steps: Steps) -> int:
        faults = {step["arguments"].get("fault") for step in steps if step["call"] == "fault"}
        return AT_ONCE if isinstance(self._target, ExternalKafka) and faults <= {*OF_CONNECTIONS} else 1

    def _run_all(self, target: Target, candidates: Sequence[Steps], end: float) -> list[Findings]:
        if (threads := min(map(self._at_once, candidates))) == 1:
            return [self._try(target, self._plan, steps, end) for steps in candidates]
        with ThreadPoolExecutor(threads, "tautolog-tries") as pool:
            return list(pool.map(lambda steps: self._try(target, self._plan, steps, end), candidates))

    def _try(self, target: Target, plan: Plan, steps: Steps, end: float) -> Findings:
        """Take the steps up to the first violation. While shrinking, a step that needs a removed one is left out, too."""

        def on_turn() -> None:
            self._on_turn()
            if time.monotonic() >= end:
                raise _TimeIsUp

        on_turn()
        trial = TrialCluster(
            target,
            plan.seed,
            on_turn,
            known_flaw=bool(plan.workload.get("fail_on_known_flaws")),
            strict=plan.settings.get("finding") in {"wrong-response", None},
            repeats=plan,
        )
        try:
            with trial:
                for number, step in enumerate(steps, 1):
                    try:
                        getattr(trial, step["call"])(**step["arguments"])
                    except ArgumentError as error:
                        if end == inf:
                            trial.abandon()
                            raise PlanError(f"has a wrong step {number}: {error}") from error
                    if trial.has_finding:
                        break
        except (AssertionError, UnusableKafkaError):
            if trial.findings is None:
                raise
        assert trial.findings is not None
        return trial.findings


class _TimeIsUp(Stopped):
    """The time for shrinking is over."""
