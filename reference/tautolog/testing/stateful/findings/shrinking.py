"""Removes the calls that a broken guarantee does not need, by delta debugging.

Hypothesis tries to lower each small argument before it removes any rule. A busy example takes seconds, so the five minutes that
Hypothesis allows for shrinking are often over by then.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final, TypeAlias

import attrs

from tautolog.sim.blame import SimulatorError
from tautolog.sim.plan import Plan, PlanError
from tautolog.testing import terminal
from tautolog.testing.stateful.findings.failures import Findings

MOST_REPLAYS: Final = 60
"""A limit in seconds would give another report on a slower machine."""
_MIN_WAIT_MS: Final = 3000
_MAX_WAIT_MS: Final = 30_000
_SET_UP: Final = ("create_topic", "start_producer", "start_consumer", "start_workload")
_KEPT: Final = ("accept_loss", "leave_out")
"""Without these steps, the run could fail for another reason."""
Steps: TypeAlias = list[dict[str, Any]]


def fewer_steps(failure: Findings, replay: Callable[[Plan], Findings]) -> Findings:
    """A simulated run with a part of the steps and of the features that breaks the same guarantee."""
    assert failure.cause is not None
    broken, replays = (failure.cause.name, failure.cause.guarantee), 0

    def shortest_failure(candidates: Sequence[Steps]) -> Steps | None:
        nonlocal failure, replays
        replays += 1
        terminal.show_activity(f"shrinking a failure, which has {len(failure.plan.workload['steps'])} steps now")
        # A step may need a client or a topic of a removed one. And a bug of the simulator must not hide this failure.
        with suppress(PlanError, SimulatorError):
            again = replay(attrs.evolve(failure.plan, workload={**failure.plan.workload, "steps": candidates[0]}))
            if again.cause is not None and (again.cause.name, again.cause.guarantee) == broken:
                failure = again
                return candidates[0]
        return None

    def at_once(_: Steps) -> int:
        return int(replays < MOST_REPLAYS)

    steps = failure.plan.workload["steps"]
    seen_ms = 0 if failure.sighting is None else math.ceil(failure.sighting.at_ms)
    remove_steps(_only_waiting(steps, seen_ms, shortest_failure, at_once), shortest_failure, at_once)
    return failure


def _only_waiting(
    steps: Steps,
    seen_ms: int,
    shortest_failure: Callable[[Sequence[Steps]], Steps | None],
    at_once: Callable[[Steps], int],
) -> Steps:
    """The set-up and one `wait`, if they fail, too. Otherwise all steps.

    The clients of a workload run on their own, so the other steps may only pass the time that they need. Then none of
    these can go alone, not even a fault. Without them the timing is another one, so a longer wait gets a try, too.
    """
    set_up = [step for step in steps if step["call"] in (*_SET_UP, *_KEPT)]
    if len(steps) <= len(set_up) + 1 or all(step["call"] != "start_workload" for step in set_up):
        return steps
    first_ms = min(max(seen_ms, _MIN_WAIT_MS), _MAX_WAIT_MS)
    for wait_ms in sorted({first_ms, min(4 * first_ms, _MAX_WAIT_MS)}):
        if at_once(steps) and (
            shorter := shortest_failure([[*set_up, {"call": "wait", "arguments": {"ms": wait_ms}}]])
        ):
            return shorter
    return steps


def remove_steps(
    steps: Steps, shortest_failure: Callable[[Sequence[Steps]], Steps | None], at_once: Callable[[Steps], int]
) -> Steps:
    """Remove ever smaller runs of steps. Later steps go first and the set-up last, because the other steps depend on it.

    Finally the workload loses the features and the misbehaving clients that the failure does not need.
    `shortest_failure` gets up to `at_once(steps)` candidates, and returns the steps of one that fails. If that is 0, the work ends.
    """
    for is_set_up in (False, True):
        size = len(_positions(steps, is_set_up=is_set_up))
        while size := (min(size, len(_positions(steps, is_set_up=is_set_up))) + 1) // 2:
            end = len(steps)
            while (end := min(end, len(positions := _positions(steps, is_set_up=is_set_up)))) > 0:
                if not (ends := range(end, 0, -size)[: at_once(steps)]):
                    return steps
                runs = [positions[max(0, last - size) : last] for last in ends]
                shorter = shortest_failure([[step for at, step in enumerate(steps) if at not in run] for run in runs])
                if shorter is None or len(ends) == 1:
                    end = ends[-1] - size
                steps = steps if shorter is None else shorter
            if size == 1:
                break
    for argument in ("features", "misbehaving"):
        for name in [name for step in steps for name in _listed(step, argument)]:
            fewer = [_without(step, argument, name) for step in steps]
            steps = (at_once(steps) and shortest_failure([fewer])) or steps
    return steps


def _listed(step: dict[str, Any], argument: str) -> list[str]:
    return list(step["arguments"].get(argument, ())) if step["call"] == "start_workload" else []


def _without(step: dict[str, Any], argument: str, gone: str) -> dict[str, Any]:
    kept = [name for name in _listed(step, argument) if name != gone]
    return step | {"arguments": step["arguments"] | {argument: kept}} if _listed(step, argument) else step


def _positions(steps: Steps, *, is_set_up: bool) -> list[int]:
    calls = [step["call"] for step in steps]
    return [at for at, call in enumerate(calls) if call not in _KEPT and (call in _SET_UP) == is_set_up]
