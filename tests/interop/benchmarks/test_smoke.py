"""Each benchmark runs at a tiny size. The tests look at which figures there are, not at how good they are."""

import json
import math
import re
import subprocess
import sys
from pathlib import Path

import pytest

from support.served import TIMEOUT_S
from support.servers import postgresql_server, s3_server
from support.sizes import size, sweep

ROOT = Path(__file__).parents[3]
TABLES = {  # the arguments, and the number of lines
    "benchmarks": ("--seconds 0.02 --alone --only single delay consume-1kb tls queues-read three-1mb", 6),
    "benchmarks.by_hand": ("--scale 0.002 --only route-small inbox-plain-large inbox-batches-small", 6),
    "benchmarks.checkers": ("--scale 0.002 --only cas-worst queue log-memory log-file kafka-memory edn", 6),
    "benchmarks.commands": (f"--environment {sys.prefix} --sizes 40", 12),
    "benchmarks.delay": ("--seconds 0.01 --longest 0.1 --only transactional", 1),
    "benchmarks.metrics": ("--starts 1 --only small pipelined", 2),
    "benchmarks.sending": ("--messages 200 --only loop-0 worker-20 faststream-20", 3),
    "benchmarks.simulated": ("--seconds 3 --seeds 1 --only speed seeds light", 3),
    "benchmarks.simulator": ("--seconds 5 --seeds 1", 4),
    "benchmarks.simulators": ("--seconds 5 --seeds 1", 2),
    "benchmarks.waiting_keys": ("--messages 200 --probes 2 --only one", 1),
    "benchmarks.wire": ("--seconds 0.0001", 18),
    "benchmarks.worker": ("--messages 200 --only aiokafka SQLite live keys", 9),
}
GATES = {  # they have goals and an exit code instead of a table of rounds
    "benchmarks.bugs": ("known KIP_106_CLEAN_ELECTION --seconds 0.1", "of 1 bugs found"),
    "benchmarks.growth": ("connections --size 20", "connections"),
    "benchmarks.stateful": ("--seconds 0.01 --rounds 1", "transactions"),
}


def run(module, *arguments):
    command = [sys.executable, "-m", module, *arguments]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=2 * TIMEOUT_S, check=False)


def assert_table(module, arguments, lines, folder):
    done = run(module, *arguments.split(), "--rounds", "1", "--json", folder / "figures.json")
    assert done.returncode == 0, done.stderr
    figures = json.loads((folder / "figures.json").read_text())["figures"]
    assert len(figures) == lines, done.stdout
    for name, columns in figures.items():
        assert columns, name
        assert all(math.isfinite(figure) for (figure,) in columns.values()), name


@sweep()
@pytest.mark.parametrize("module", TABLES)
def test_benchmark_measures_its_rows(module, tmp_path):
    assert_table(module, *TABLES[module], tmp_path)


@pytest.mark.parametrize(
    ("module", "arguments", "lines"),
    [
        *size([], [("benchmarks", "--seconds 0.02 --alone", 43)]),
        *size([], [("benchmarks.checkers", "--scale 0.002 --only CAS same queue log-memory log-file Kafka edn", 11)]),
        pytest.param(
            "benchmarks.by_hand",
            "--scale 0.002 --only write-small relay-large",
            4,
            marks=pytest.mark.skipif(not postgresql_server.find(), reason=postgresql_server.MISSING),
        ),
        ("benchmarks.worker", "--messages 200 --only faststream --profile", 1),
    ],
)
def test_benchmark_measures_its_slow_rows(module, arguments, lines, tmp_path, monkeypatch):
    monkeypatch.delenv("TAUTOLOG_HISTORIES", raising=False)
    assert_table(module, arguments, lines, tmp_path)


@pytest.mark.parametrize("module", GATES)
def test_gate_reaches_its_verdict(module):
    arguments, words = GATES[module]
    done = run(module, *arguments.split())
    assert done.returncode in {0, 1}  # the verdict depends on the speed of the machine
    assert "Traceback" not in done.stderr
    assert words in done.stdout


def test_limits_prints_a_table_for_each_part():
    done = run("benchmarks.limits", "--scale", "0.002")
    assert done.returncode == 0, done.stderr
    assert done.stdout.count("\n|---|") == 5


@pytest.mark.skipif(s3_server.find() is None, reason=s3_server.MISSING)
def test_tiered_storage_reaches_a_verdict_for_each_goal():
    done = run("benchmarks.tiered", "--scale", size("0.02", "0.05"), "--rounds", "1")
    assert done.returncode in {0, 1}
    assert "Traceback" not in done.stderr
    assert len(re.findall(r"\| (met|MISSED) \|", done.stdout)) == 7


def test_uploads_reach_a_store_that_discards_them():
    done = run("benchmarks.tiered", "--only", "lasting", "--scale", "0.25", "--rounds", "1")
    assert (done.returncode in {0, 1}, "Traceback" in done.stderr) == (True, False), done.stderr
    assert re.search(r"discards \| [1-9]\d* MB/s.*\n.*\| flat \|", done.stdout), done.stdout


def test_no_benchmark_lacks_a_smoke_test():
    programs = [path for path in ROOT.glob("benchmarks/*.py") if '__name__ == "__main__"' in path.read_text("utf-8")]
    names = {f"benchmarks.{path.stem}".removesuffix(".__main__") for path in programs} | {"benchmarks.bugs"}
    assert names - {"benchmarks.publish"} == {
        *TABLES,
        *GATES,
        "benchmarks.tiered",
    }  # it measures nothing, and has unit tests
