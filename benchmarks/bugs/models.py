"""Counts the saved plans of known bugs that the formal models reject by themselves: `python -m benchmarks.bugs models`.

Each plan runs with all models that fit its workload, also those that are off by default. If an inner check ends that
run before a model has rejected a step, the plan runs again without the inner checks. It counts if a model rejects a
step of one of these runs, and no model rejects a step of the same run with the protection on.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

import attrs

from tautolog.campaign.plans import known_bug, run_plan
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import Result
from tautolog.campaign.swarm.features import Focus
from tautolog.campaign.tries import reproduce
from tautolog.core.runtime.protections import Protection
from tautolog.invariants.models import OF_BROKERS
from tautolog.invariants.refinement.cluster import DEFAULT_MODELS, MODELS
from tautolog.sim.blame import SimulatorError
from tautolog.sim.plan import Plan
from tautolog_modelcheck.conform.trace_file import parse_trace
from tautolog_modelcheck.conform.validate import Validator
from tautolog_spec.models import load

MIN_REJECTED: Final = 40
"""Of all plans."""


class Measurement(NamedTuple):
    """What the models say about one plan. Both mappings have the reason of each model that rejects a step."""

    fix: str
    rejections: dict[str, str]
    false_alarms: dict[str, str]
    has_inner_checks: bool
    crash: str = ""
    """The exception of a translator, which leaves the plan without a result."""

    @property
    def is_rejected(self) -> bool:
        """Whether the models tell the bug from the correct broker."""
        return bool(self.rejections) and not self.false_alarms


def plans() -> dict[str, Plan]:
    """The saved plans that show a bug, by the name of their protection."""
    saved = {str(fix): known_bug(fix) for fix in sorted(Protection)}
    return {fix: plan for fix, plan in saved.items() if plan is not None and "guarantee" in plan.settings}


def _run(plan: Plan) -> Result:
    follows_clients = PROFILES[plan.workload["profile"]].traceable and not plan.workload.get("blackouts")
    models = list(MODELS if follows_clients else OF_BROKERS)
    return run_plan(attrs.evolve(plan, settings={**plan.settings, "check_models": models}), traced=True)


def _rejections(result: Result) -> dict[str, str]:
    """The models that follow single records have no rejection in their report, but a trace."""
    reasons = {model: str(report.rejection) for model, report in result.models.items() if report.rejection}
    for model in sorted(result.traces.keys() - set(MODELS)):
        recording = parse_trace(result.traces[model].decode().splitlines())
        conformance = Validator(load(model), recording.bounds).run(recording)
        if conformance.verdict == "violated":
            reasons[model] = f"model {model}: {conformance.reason}"
    return reasons


def _can_go_on(plan: Plan, result: Result) -> bool:
    """Whether an inner check has ended the run, and the plan can do without them."""
    needs_checks = plan.workload.get("blackouts") or plan.workload.get("focus") in {Focus.HEALING, Focus.BLACKOUT}
    return "broker-failed" in result.verdict.forbidden and not needs_checks and "checks" not in plan.settings


def measure(fix: str, saved: Plan) -> Measurement:
    """Run a plan with and without its bug. If the saved run misses the bug, the first try that shows it counts."""
    try:
        return _measure(fix, saved)
    except SimulatorError as bug:
        return Measurement(fix, {}, {}, has_inner_checks=True, crash=str(bug))


def _measure(fix: str, saved: Plan) -> Measurement:
    reproduction = reproduce(saved, run=_run)
    plan = reproduction.plan
    rejections = _rejections(reproduction.result)
    if not rejections and _can_go_on(plan, reproduction.result):
        plan = attrs.evolve(plan, settings={**plan.settings, "checks": "clients"})
        rejections = _rejections(_run(plan))
    false_alarms = _rejections(_run(attrs.evolve(plan, without=())))
    return Measurement(fix, rejections, false_alarms, plan is reproduction.plan)


def _show(measurement: Measurement) -> None:
    status = "rejected" if measurement.is_rejected else "missed"
    if measurement.crash:
        status = f"CRASH: {measurement.crash}"
    elif measurement.is_rejected and not measurement.has_inner_checks:
        status += ", without the inner checks"
    lines = [f"{measurement.fix}  {status}"]
    lines += [f"    {reason}" for reason in measurement.rejections.values()]
    lines += [f"    FALSE ALARM with the protection: {reason}" for reason in measurement.false_alarms.values()]
    print("\n".join(lines), flush=True)


def report(measurements: Iterable[Measurement], *, is_complete: bool) -> bool:
    """Print each measurement and the totals. Return whether they are good enough."""
    shown = []
    for measurement in measurements:
        _show(measurement)
        shown.append(measurement)
    rejected = [measurement for measurement in shown if measurement.is_rejected]
    false_alarms = sum(bool(measurement.false_alarms) for measurement in shown)
    print(f"the models reject {len(rejected)} of {len(shown)} plans, and {false_alarms} with the protection on")
    _show_models(rejected)
    is_sound = not false_alarms and not any(measurement.crash for measurement in shown)
    return is_sound and (len(rejected) >= MIN_REJECTED or not is_complete)


def _show_models(rejected: Sequence[Measurement]) -> None:
    for model in sorted({model for measurement in rejected for model in measurement.rejections}):
        number = sum(model in measurement.rejections for measurement in rejected)
        is_on = model in {*DEFAULT_MODELS, "share", "remote-storage"}
        print(f"    {model}: {number}" + ("" if is_on else " (off by default)"))
