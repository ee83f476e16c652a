"""Runs the steps of a failed `Cluster` again in the simulator, for `tautolog replay`. No code of the test runs.

The `workload` of such a plan has the number of `brokers`, the `steps`, and perhaps the `failure` that the test itself has raised, and `fail_on_known_flaws`.
The `settings` are `fsync`, `configs`, `check_invariants`, `small_limits` and the version of Tautolog. With `real`, the steps come from real brokers, and `finding` is the kind of their failure.
The `workload` may then have an `excerpt`: fewer steps that are more likely to fail there again (`real/excerpt.py`).
With the setting `test`, they come from that fixed test, whose single requests are not steps.
`check_models` has the names of the models that check the run, so that saved steps get no model of a later release.
The `placement` of the workload has the replicas of each created topic, and the setting `timing` the number of a try.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from itertools import count
from typing import Final

import attrs

from tautolog.campaign.run import Result
from tautolog.drawing.watching import Watch
from tautolog.invariants.models import OF_BROKERS, chosen_models
from tautolog.sim.plan import Plan, PlanError
from tautolog.testing.stateful.brokers.real.transport import faults_of
from tautolog.testing.stateful.brokers.simulator import SimulatorTransport
from tautolog.testing.stateful.brokers.targets import ExternalKafka, SimulatedKafka
from tautolog.testing.stateful.cluster import STEPS, Cluster, Replay
from tautolog_checkers import Outcome

_SETTINGS: Final = (
    "fsync",
    "configs",
    "check_invariants",
    "check_models",
    "small_limits",
    "timing",
    "tautolog",
    "checksums",
    "real",
    "finding",
    "test",
)
_WORKLOAD: Final = ("brokers", "steps", "placement", "excerpt", "failure", "fail_on_known_flaws")


def run_steps(plan: Plan, watch: Watch | None = None, *, traced: bool = False) -> tuple[Result, list[str]]:
    """Return the result, and the lines that tell the steps. Raises `PlanError`."""
    target = _target(plan)
    findings = Replay(target, plan, watch, traced=traced).run()
    result, own_failure = findings.result(), findings.own_failure
    if traced and isinstance(transport := findings.session.transport, SimulatorTransport):
        result = attrs.evolve(result, traces=transport.models.files() | transport.models.rejected_files())
    if own_failure is not None and not findings.is_violated and findings.plan.digest != plan.digest:
        reason = (
            f"the test had failed by itself ({own_failure}), and only the test can tell whether it fails in another run"
        )
        result = attrs.evolve(
            result, verdict=attrs.evolve(findings.of_checkers, outcome=Outcome.UNKNOWN, reason=reason)
        )
    elif "real" in plan.settings and not findings.is_violated:
        reason = (
            "the steps have failed on other brokers, and have now run only on Tautolog's own in the simulator; "
            "`tautolog test-broker HOST:PORT --replay FILE` runs them there"
        )
        result = attrs.evolve(result, verdict=attrs.evolve(result.verdict, outcome=Outcome.UNKNOWN, reason=reason))
    flaw = [f"excused: {findings.known_flaw}"] if findings.known_flaw and not findings.is_violated else []
    return result, [*flaw, *findings.story]


def tries_of(plan: Plan, replayed: Plan) -> Iterator[Plan]:
    """Endless plans with other timings. A plan of release 0.8 has no placement, and gets that of its replay."""
    workload = {"placement": replayed.workload.get("placement", {}), **plan.workload}
    for timing in count(plan.settings.get("timing", 0) + 1):
        yield attrs.evolve(plan, settings={**plan.settings, "timing": timing}, workload=workload)


def target_for(plan: Plan, real: ExternalKafka | None) -> SimulatedKafka | ExternalKafka:
    """The Kafka on which the steps of a plan can fail again. Raises `PlanError`."""
    if "steps" not in plan.workload:
        raise PlanError("has no 'steps' of a stateful test; `tautolog replay` runs it")
    simulated = _target(plan)
    if real is None and "real" in plan.settings:
        raise PlanError("comes from real brokers, so it needs their HOST:PORT")
    if "failure" in plan.workload and "real" in plan.settings and "finding" not in plan.settings:
        raise PlanError("shows an assertion of a test, which only that test can check again")
    faults = [step["arguments"]["fault"] for step in plan.workload["steps"] if step["call"] == "fault"]
    if real is not None and (absent := [fault for fault in faults if fault not in faults_of(real)]):
        remedy = {"stop": "needs --stop and --start", "pause": "needs --pause and --resume"}
        raise PlanError(f"has the fault {absent[0]}, which {remedy.get(str(absent[0]), 'these brokers lack')}")
    return simulated if real is None else real


def _target(plan: Plan) -> SimulatedKafka:
    if "models" in plan.settings:
        raise PlanError("has the setting 'models', but steps name their models in 'check_models'")
    try:
        chosen_models(plan.settings.get("check_models", False), OF_BROKERS)
    except ValueError as error:
        raise PlanError(f"has a wrong setting 'check_models': {plan.settings['check_models']}; {error}") from None
    if unknown := (plan.settings.keys() - _SETTINGS) | (plan.workload.keys() - _WORKLOAD):
        raise PlanError(f"has an unknown entry: {min(unknown)}")
    if plan.faults:
        raise PlanError("has both 'steps' and 'faults'; write each fault as a step")
    for name in ("configs", "checksums"):
        if not isinstance(plan.settings.get(name, {}), dict):
            raise PlanError(f"has a wrong setting {name!r}: {plan.settings[name]}")
    if type(timing := plan.settings.get("timing", 0)) is not int or timing < 0:
        raise PlanError(f"has a wrong setting 'timing': {timing}")
    placement = plan.workload.get("placement", {})
    if not isinstance(placement, dict) or not all(_has_node_ids(saved, 3) for saved in placement.values()):
        raise PlanError("""has a wrong 'placement': expected node ids, as in {"orders": [[[1, 2], [2, 3]]]}""")
    _check_steps(plan.workload["steps"])
    _check_steps(plan.workload.get("excerpt", []))
    options = {"config": plan.settings.get("configs", {}), "fsync": plan.settings.get("fsync", "always")}
    options |= {name: plan.settings.get(name, False) for name in ("check_invariants", "check_models", "small_limits")}
    try:
        return SimulatedKafka(plan.workload.get("brokers", 0), without=plan.without, **options)
    except ValueError as error:
        raise PlanError(f"has wrong brokers: {error}") from error


def _has_node_ids(value: object, depth: int) -> bool:
    if not depth:
        return type(value) is int and 0 <= value < 2**31
    return isinstance(value, list) and all(_has_node_ids(inner, depth - 1) for inner in value)


def _check_steps(steps: object) -> None:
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
