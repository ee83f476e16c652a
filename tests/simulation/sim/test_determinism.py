"""The same seed gives the same history and the same disk, in any process, hash seed, time zone, language and folder."""

import json
import os
import subprocess
import sys
from functools import cache

import attrs
import pytest

from support.sizes import size, sweep
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import run_seed
from tautolog.campaign.runs.base import BaseRun


def short(name):
    return attrs.evolve(PROFILES[name], seconds=size(4, PROFILES[name].seconds))


@cache
def calm_run():
    return run_seed(21, short("calm"))


def simulate(arguments, folder, out, **environment):
    folder.mkdir()
    clean = {name: value for name, value in os.environ.items() if not name.startswith(("LC_", "PYTHON"))}
    command = [sys.executable, "-m", "tautolog", "simulate", *arguments.split(), "--out", str(out), "--json"]
    done = subprocess.run(command, cwd=folder, env=clean | environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    seeds = json.loads(done.stdout)["seeds"]
    return [(one["seed"], one["verdict"], one["digest"]) for one in seeds], [
        (out / f"{one['seed']}.jsonl").read_bytes() for one in seeds
    ]


@sweep(each=["profile"])
@pytest.mark.slow
@pytest.mark.parametrize(("profile", "seed"), [("cluster", 3), ("swarm", 3), ("swarm", 4)])
def test_result_does_not_depend_on_environment_or_folder(profile, seed, tmp_path):
    arguments = f"--seeds {seed} --profile {profile}"
    here = simulate(arguments, tmp_path / "a", tmp_path / "out-a", PYTHONHASHSEED="1", TZ="UTC", LANG="C")
    there = simulate(
        arguments,
        tmp_path / "some where else",
        tmp_path / "out-b",
        PYTHONHASHSEED="4242",
        TZ="Asia/Kathmandu",
        LANG="tr_TR.UTF-8",
        LC_ALL="tr_TR.UTF-8",
    )
    assert here == there


@sweep()
@pytest.mark.slow
@pytest.mark.parametrize("profile", ["default", "process", "disk"])
def test_earlier_run_in_the_same_process_has_no_effect(profile):
    first = run_seed(21, short(profile))
    run_seed(22, short(profile))
    again = run_seed(21, short(profile))
    assert (first.history, first.digest) == (again.history, again.digest)


@pytest.mark.slow
def test_another_seed_gives_another_run():
    assert calm_run().digest != run_seed(22, short("calm")).digest


@pytest.mark.slow
def test_digest_depends_on_the_disk(monkeypatch):
    plain = calm_run()
    monkeypatch.setattr("tautolog.sim.disk.SimDisk.digest", lambda self: "other bytes")
    other = run_seed(21, short("calm"))
    assert other.history == plain.history
    assert other.digest != plain.digest


@pytest.mark.slow
def test_digest_does_not_depend_on_log_messages(monkeypatch):
    plain, report = calm_run(), BaseRun._reported

    def reworded(run, process, level, text):
        report(run, process, level, text.upper())
        report(run, process, "info", "one more message")

    monkeypatch.setattr(BaseRun, "_reported", reworded)
    other = run_seed(21, short("calm"))
    assert other.history != plain.history
    assert other.digest == plain.digest


@pytest.mark.slow
def test_histories_contain_only_virtual_time():
    lines = [json.loads(line) for line in calm_run().history.splitlines()]
    assert [line["index"] for line in lines] == list(range(len(lines)))
    assert lines[0]["time"] == 0
    assert lines == sorted(lines, key=lambda line: line["time"])
    assert lines[-1]["time"] < 3_600_000_000_000
