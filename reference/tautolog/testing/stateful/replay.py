"""Runs the steps of a failed `Cluster` again in the simulator, for `tautolog replay`. No code of the test runs.

The `workload` of such a plan has the number of `brokers`, the `steps`, and perhaps the `failure` that the test itself has raised, and `fail_on_known_flaws`.
The `settings` are `fsync`, `configs`, `check_invariants` and the version of Tautolog. With `real`, the steps come from real brokers.
"""

from __future__ import annotations

import inspect
from typing import Final

import attrs

from tautolog.campaign.run import Result
from tautolog.drawing.watching import Watch
from tautolog.sim.plan import Plan, PlanError
from tautolog.testing.stateful.cluster import STEPS, Cluster, Replay
from tautolog.testing.stateful.targets import SimulatedKafka
from tautolog_checkers import Outcome

_SETTINGS: Final = ("fsync", "configs", "check_invariants", "tautolog", "checksums", "real")
_WORKLOAD: Final = ("brokers", "steps", "failure", "fail_on_known_flaws")


def run_steps(plan: Plan, watch: Watch | None = None) -> tuple[Result, list[str]]:
    """Return the result, and the lines that tell the steps. Raises `PlanError`."""
    target = _target(plan)
    _check_steps(plan)
    findings = Replay(target, plan, watch).run()
    result, own_failure = findings.result(), findings.own_failure
    if own_failure is not None and not findings.is_violated and findings.plan.digest != plan.digest:
        reason = (
            f"the test had failed by itself ({own_failure}), and only the test can tell whether it fails in another run"
        )
        result = attrs.evolve(
            result, verdict=attrs.evolve(findings.of_checkers, outcome=Outcome.UNKNOWN, reason=reason)
        )
    flaw = [f"excused: {findings.known_flaw}"] if findings.known_flaw and not findings.is_violated else []
    return result, [*flaw, *findings.story]


def _target(plan: Plan) -> SimulatedKafka:
    if unknown := (plan.settings.keys() - _SETTINGS) | (plan.workload.keys() - _WORKLOAD):
        raise PlanError(f"has an unknown entry: {min(unknown)}")
    if plan.faults:
        raise PlanError("has both 'steps' and 'faults'; write each fault as a step")
    for name in ("configs", "checksums"):
        if not isinstance(plan.settings.get(name, {}), dict):
            raise PlanError(f"has a wrong setting {name!r}: {plan.settings[name]}")
    options = {"config": plan.settings.get("configs", {}), "fsync": plan.settings.get("fsync", "always")}
    options["check_invariants"] = plan.settings.get("check_invariants", False)
    try:
        return SimulatedKafka(plan.workload.get("brokers", 0), without=plan.without, **options)
    except ValueError as error:
        raise PlanError(f"has wrong brokers: {error}") from error


def _check_steps(plan: Plan) -> None:
    steps = plan.workload["steps"]
    if not isinstance(steps, list):
        raise PlanError("has a workload without a list of 'steps'")
    for number, step in enumerate(steps, 1):
        if not isinstance(step, dict) or step.keys() != {"call", "arguments"} or step["call"] not in sorted(STEPS):
            raise PlanError(
                f"has a wrong step {number}: expected 'arguments', and a 'call' among {', '.join(sorted(STEPS))}"
            )
        try:
            inspect.signature(getattr(Cluster, step["call"])).bind(None, **step["arguments"])
        except TypeError as error:
            raise PlanError(f"has a wrong step {number}: {error}") from error
