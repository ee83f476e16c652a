"""Runs one seed as the `run` of a bug describes it."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple
from unittest.mock import patch

from benchmarks.bugs.sets import ROOT, Runs
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import Result, make_run
from tautolog.campaign.runs.base import BaseRun
from tautolog.campaign.swarm.features import Feature, Focus, draw_mix
from tautolog.invariants.choice import Checks
from tautolog.net.server.node import Fsync
from tautolog.sim.choices import Seeded
from tautolog.sim.faults import Fault
from tautolog_checkers import Outcome


class Finding(NamedTuple):
    """How a run has ended. Only the run of a profile has a `result`."""

    outcome: Outcome
    reason: str = ""
    result: Result | None = None


def prepare(runs: Runs, seed: int, **options: Any) -> BaseRun:
    """The run of a profile. `options` are more arguments of `make_run`."""
    mix = plan = None
    if (runs.brokers, runs.features, runs.focus, runs.seconds) != (None,) * 4:
        features = None if runs.features is None else list(map(Feature, runs.features))
        focus = None if runs.focus is None else Focus(runs.focus)
        mix = draw_mix(Seeded(seed), focus=focus, features=features, brokers=runs.brokers, seconds=runs.seconds)
    if runs.faults is not None:
        plan = [Fault(**{**fault, "target": tuple(fault["target"])}) for fault in runs.faults]
    checks = None if runs.checks is None else Checks(runs.checks)
    options = {"checks": checks, "mix": mix, "plan": plan, "clients": runs.clients, "configs": runs.configs} | options
    profile = PROFILES[runs.profile]
    return make_run(
        Seeded(seed), profile, None if profile.fsync is None else Fsync(profile.fsync), seed=seed, **options
    )


def run(runs: Runs, seed: int, without: Sequence[str] = ()) -> Finding:
    """Run a seed of any kind, without some protections."""
    if runs.test is not None:
        return _test(runs.test, seed)
    if runs.workers:
        return _workers(seed)
    if runs.machine:
        return _machine(runs, seed, without)
    result = prepare(runs, seed, without=without).execute()
    return Finding(result.outcome, result.verdict.reason, result)


def _test(names: str, seed: int) -> Finding:
    """The process of pytest inherits the path of the source. It does not shrink a failure, because that can take minutes."""
    done = subprocess.run(  # the command is a constant
        [sys.executable, "-m", "pytest", "-x", "--tb=no", "-rfE", "--hypothesis-profile=unshrunk", *(f"tests/{one}" for one in names.split())],
        cwd=ROOT, env=os.environ | {"COLUMNS": "300"} | ({"TAUTOLOG_TEST_SEED": str(seed)} if seed else {}),
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    if done.returncode not in {0, 1}:
        raise RuntimeError(f"pytest ends with code {done.returncode}: {(done.stdout + done.stderr)[-300:]}")
    failed = re.search(r"^(?:FAILED|ERROR) (.*)", done.stdout, re.MULTILINE)
    return Finding(Outcome.VIOLATED, failed[1] if failed else "timeout") if done.returncode else Finding(Outcome.HOLDS)


def _workers(seed: int) -> Finding:
    from support.unruly.scenario import play  # only this kind needs the libraries of the worker
    from tautolog.testing import simulated

    with TemporaryDirectory() as folder:
        path = Path(folder, "broken.json")

        @simulated(seeds=1, faults=())
        async def in_a_process(world: Any) -> None:
            found = json.dumps(sorted(await play(world, seed, patience=60)))
            path.write_text(found, encoding="utf-8")  # noqa: ASYNC240  # the run is over

        in_a_process()
        broken = json.loads(path.read_text(encoding="utf-8"))
    return Finding(Outcome.VIOLATED if broken else Outcome.HOLDS, ", ".join(broken))


def _machine(runs: Runs, seed: int, without: Sequence[str]) -> Finding:
    """The time counts only until the finding. So a failure gets no files, whose picture would repeat the run."""
    from tautolog.testing import KafkaMachine, SimulatedKafka  # only this kind needs Hypothesis
    from tautolog.testing.stateful.findings import failures

    target = SimulatedKafka(without=without, check_invariants=runs.check_invariants, check_models=runs.check_invariants)
    try:
        with patch.object(failures, "report", lambda findings, _: "\n".join(failures.message(findings))):
            KafkaMachine.search(target, examples=1, seed=seed)
    except AssertionError as failure:
        return Finding(Outcome.VIOLATED, str(failure).splitlines()[:2][-1])
    return Finding(Outcome.HOLDS)
