"""Seeds of the profile `swarm` hold, and a seed, its command and its plan give the same run in any process."""

import json
import os
import re
import signal
import subprocess
import sys
from functools import cache

import attrs
import pytest

from support.sizes import seeds, size
from tautolog.campaign.plans import run_plan
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import make_run, run_seed
from tautolog.campaign.swarm.features import Feature, Focus, draw_mix
from tautolog.cli.evidence import campaigns
from tautolog.drawing.page import render_page
from tautolog.drawing.watching import Watch
from tautolog.invariants import steps
from tautolog.invariants.choice import Checks
from tautolog.net.server.node import Fsync
from tautolog.sim.choices import Seeded
from tautolog.sim.faults import Fault
from tautolog.sim.plan import from_json
from tautolog_checkers import Outcome

SWARM = PROFILES["swarm"]
TAUTOLOG = [sys.executable, "-m", "tautolog"]


@cache
def swarm(seed):
    return run_seed(seed, SWARM)


def first_seed(wanted):
    return next(seed for seed in range(1000) if wanted(draw_mix(Seeded(seed))))


@pytest.mark.slow
def test_saved_plan_gives_the_run_of_its_seed_also_when_it_is_watched():
    result, watch = swarm(0), Watch()
    again = run_plan(from_json(json.loads(result.plan.text())), watch)
    assert again.digest == result.digest
    assert again.plan.edited() == []
    assert f"Features: {', '.join(result.plan.workload['features'])}." in render_page(watch, again, "seed 0")


@pytest.mark.slow
def test_command_of_a_result_repeats_it_in_a_process_with_another_hash_seed(tmp_path):
    result = swarm(first_seed(lambda mix: mix.fsync is not Fsync.ALWAYS and mix.brokers == 3))
    assert result.fsync != "always"
    command = [*TAUTOLOG, *result.replay.split()[1:], "--json"]
    environment = os.environ | {"PYTHONHASHSEED": "4242"}
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=True)
    assert [entry["digest"] for entry in json.loads(done.stdout)["seeds"]] == [result.digest]


@pytest.mark.slow
def test_checks_do_not_take_a_switch_for_its_bug():
    """A single broker has no follower, so it does not need this protection."""
    runs = (make_run(Seeded(seed), SWARM, None, seed=seed, without=["KIP_279_EPOCH_LOOKUP"]) for seed in seeds(20, 100))
    for run in [run for run in runs if run.mix.brokers == 1][: size(1, None)]:
        result = run.execute()
        assert not result.outcome, f"{result.verdict.reason}; {result.replay}"


def test_given_fsync_replaces_the_choice_of_each_seed():
    for fsync in Fsync:
        assert {draw_mix(Seeded(seed), fsync).fsync for seed in range(50)} == {fsync}


@pytest.mark.slow
def test_page_shows_when_and_where_a_triggered_fault_struck():
    plan, watch = swarm(0).plan, Watch()
    faults = [
        Fault(0, "pause", ("@node",), 200, on="handled:produce"),
        Fault(0, "kill", ("@node",), on="sync", skip=10**6),
    ]
    result = run_plan(attrs.evolve(plan, faults=faults, workload={**plan.workload, "brokers": 1, "seconds": 1}), watch)
    (struck,) = result.struck
    page = render_page(watch, result, "triggered")
    assert f'{struck.at_ms / 1000:.3f} s</time><a href="#m' in page
    assert "pause: broker-1 for 0.2 s, on handled:produce" in page
    assert "@node" not in page


@pytest.mark.slow
def test_ctrl_c_ends_a_campaign_with_its_workers_and_prints_its_totals(tmp_path):
    """The log has a line of progress at the start and after each seed, so that the test need not wait a minute for one."""
    program = f"import {campaigns.__name__} as it, tautolog.cli.main as cli; it.PROGRESS_SECONDS = 0; cli.main()"
    # A shell ignores Ctrl-C for a job in the background, and its children inherit that.
    program = f"import signal; signal.signal(signal.SIGINT, signal.default_int_handler); {program}"
    count = size(1, 3)
    command = [
        sys.executable,
        "-c",
        program,
        "simulate",
        "--minutes",
        "60",
        "--jobs",
        "2",
        "--out",
        str(tmp_path),
        "--json",
    ]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, text=True, start_new_session=True, **pipes) as process:
        for _ in range(count + 1):
            assert process.stderr.readline().startswith("after ")
        os.killpg(process.pid, signal.SIGINT)
        out, err = process.communicate()
    assert (process.returncode, re.sub(r"(?m)^(after|interrupted while running) .*\n", "", err)) == (130, "")
    entries = json.loads(out)["seeds"]
    assert [entry["digest"] for entry in entries[:count]] == [swarm(seed).digest for seed in range(count)]


@pytest.mark.slow
def test_many_seeds_hold_and_their_plans_repeat_them():
    for seed in seeds(2, 20):
        result = swarm(seed)
        assert not result.outcome, f"{result.verdict.reason}; {result.replay}"
        if seed and seed % 10 == 0:  # the test of the saved plan repeats seed 0
            assert run_plan(result.plan).digest == result.digest, result.replay


@pytest.mark.parametrize("checks", [Checks.CLIENTS, Checks.DAMAGE])
def test_seed_runs_with_fewer_checks(monkeypatch, checks):
    monkeypatch.setattr(steps, "observer", None)  # nothing may create the rules
    mix = draw_mix(Seeded(1), focus=Focus.ANY, features=[Feature.GROUP_EXPIRY], brokers=1, seconds=1)
    result = make_run(Seeded(1), SWARM, None, seed=1, mix=mix, checks=checks).execute()
    assert result.outcome is Outcome.HOLDS, result.verdict.reason
    if checks is Checks.CLIENTS:
        assert run_plan(result.plan).digest == result.digest
