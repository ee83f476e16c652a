"""`benchmarks.bugs` counts a bug only if its edit makes a run violated that holds without it."""

import json
import math
import subprocess
import sys

import pytest
from benchmarks.bugs import measuring, models, score
from benchmarks.bugs.__main__ import main
from benchmarks.bugs.measuring import Source
from benchmarks.bugs.search import CRASH, HOLDS, TIME_OVER, VIOLATED, Order, Stop
from benchmarks.bugs.sets import ROOT, Bug, Runs

from support.sizes import size

RECEIVE = "    def receive(self, now: Instant, sender: Peer, message: Request) -> None:\n"
POPULATE = "    def populate(self) -> None:\n"


@pytest.fixture
def measure(tmp_path, monkeypatch, capsys):
    """Measures a set with these edits. Returns the exit code and the lines of the output."""

    def command(edits, *arguments):
        tables = (
            f"[[bug]]\nname = '{name}'\nfile = '{file}'\nold = {json.dumps(old)}\nnew = {json.dumps(new)}\nharm = 'much'\n"
            for name, (file, old, new) in edits.items()
        )
        (tmp_path / "set.toml").write_text("".join(tables), encoding="utf-8")
        monkeypatch.setattr(sys, "argv", ["bugs", str(tmp_path / "set.toml"), *arguments])
        return main(), capsys.readouterr().out.splitlines()

    return command


def test_plan_counts_only_if_a_model_rejects_its_bug_and_not_its_protection(monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", ["bugs", "models", "QUORUM_PRE_VOTE"])
    assert main() == 0
    assert "the models reject 1 of 1 plans, and 0 with the protection on\n    quorum: 1" in capsys.readouterr().out

    alarm = models.Measurement("FIX", {"quorum": "wrong"}, {"quorum": "wrong"}, has_inner_checks=True)
    assert not models.report([alarm], is_complete=False)
    assert "the models reject 0 of 1 plans, and 1 with the protection on" in capsys.readouterr().out
    assert not models.report([alarm._replace(false_alarms={})], is_complete=True)


def test_bug_is_found_and_an_edit_that_does_not_apply_is_not_counted(measure):
    edits = {
        "raises": ("core/broker.py", RECEIVE, RECEIVE + "        raise KeyError('injected')\n"),
        "gone": ("core/broker.py", "text that is not there", ""),
        "outside": ("../../pyproject.toml", "[project]", ""),
    }
    code, (found, gone, outside, total) = measure(edits)
    assert code == 0
    assert " s  seed 0: " in found
    assert gone == "gone     does not apply  the old text occurs 0 times in core/broker.py"
    assert "does not apply  there is no file" in outside
    assert total.startswith("1 of 1 bugs found (100 %), median ")
    assert total.endswith("; does not apply: 2")


def test_run_without_a_verdict_is_reported_and_not_counted(measure, monkeypatch):
    monkeypatch.setattr(measuring, "MOST_STOPS", 1)
    edits = {
        "crash": ("campaign/swarm/clients.py", POPULATE, POPULATE + "        raise KeyError('injected')\n"),
        "syntax": ("core/broker.py", RECEIVE, "def\n"),
    }
    code, lines = measure(edits)
    said = "\n".join(lines)
    assert code == 1
    assert "crash of the simulator: KeyError: 'injected' in populate (campaign/swarm/clients.py:" in said
    assert "syntax  crash of the simulator  SyntaxError" in said
    assert lines[-1] == "0 of 2 bugs found (0 %); crash of the simulator: 2"


def test_seed_that_fails_without_the_bug_does_not_count_and_runs_once(tmp_path, monkeypatch):
    baselines = []

    def search(source, order):
        first, seconds = order.first, order.seconds
        if not order.without:
            baselines.append(first)
            return Stop(VIOLATED if first == 0 else HOLDS, first, 1, "an old bug")
        return (
            Stop(CRASH if first == 1 else VIOLATED, first, 2, "lost") if seconds > 2 else Stop(TIME_OVER, first, 2, "")
        )

    monkeypatch.setattr(measuring, "search", search)
    monkeypatch.setattr(measuring.shutil, "copytree", lambda *_: None)
    source = Source(tmp_path)
    status, seconds, text, notes, _ = source.measure(Bug("FIX"), Order([Runs()], 0, 60))
    assert (status, seconds, text) == ("found", 6, "seed 2: lost")
    assert notes == [
        "seed 0 does not hold without the bug either: an old bug",
        "seed 1, after 4.0 s, crash of the simulator: lost",
    ]
    assert source.measure(Bug("FIX"), Order([Runs()], 0, 5))[:2] == (CRASH, math.inf)
    assert baselines == [0, 1, 2]


def test_profiles_take_turns_and_the_failure_is_made_smaller(measure):
    edits = {"raises": ("core/broker.py", RECEIVE, RECEIVE + "        raise KeyError('injected')\n")}
    code, (found, shrunk, total) = measure(edits, "--profiles", "small,calm", "--first-seed", "2", "--shrink")
    assert code == 0
    assert " s  seed 2 of small: " in found
    assert shrunk.endswith(" to 0 faults")
    assert total.endswith("; 1 of 1 failures end with at most 3 faults")


def test_conditions_that_no_test_misses_are_listed():
    test = "tests/unit/core/replication/test_truncation.py::test_signs_of_a_commit"
    command = [sys.executable, "-m", "benchmarks.bugs.conditions", "core/replication/truncation.py", test]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert "a test fails without 2 of " in done.stdout
    assert "leader_committed > offset  ->  False" in done.stdout
    assert "offset < high_watermark" not in done.stdout


HARMFUL = [
    ("_by_rack", "racks.setdefault(candidate.rack, []).append(candidate)  ->  pass"),
    ("config_records", "resource not in image.topics  ->  False"),
]
"""These fail in the set-up of an example, so that no child comes near its time limit."""
UNREACHED = [("Journal.reload", "self.resume()  ->  pass"), ("Journal.resume", "RELOAD_AGAIN_MS)  ->  pass")]


@pytest.mark.parametrize("control", size([False], [False, True]))
def test_score_tells_noticed_mutants_from_those_that_no_example_reaches(control):
    known = {(mutant.function, str(mutant)): name for name, mutant in score.population(score.parse_core()).items()}
    harmful, unreached = (
        [name for (function, text), name in known.items() if any(function == at and end in text for at, end in places)]
        for places in (HARMFUL, UNREACHED)
    )
    command = [sys.executable, "-m", "benchmarks.bugs.score", "--seconds", "0.01", *harmful, *unreached]
    done = subprocess.run([*command, *["--control"][:control]], cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert f"not reached: 2\n  {unreached[0]}" in done.stdout
    assert f"{0 if control else 2} of 4 mutants noticed" in done.stdout
