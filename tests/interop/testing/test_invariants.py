"""The user's own invariant finds a bug that the results do not show."""

import json
import shlex
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from support.application_histories import same_verdict_from_the_file  # noqa: F401  # a fixture for all tests
from support.command import command
from tautolog.local.python import TAUTOLOG
from tautolog.testing.application.check import InvariantBroken, Unfinished

pytestmark = pytest.mark.kafka(partitions=1)

STOCK = [sys.executable, "-P", str(Path(__file__).parents[2] / "support" / "services" / "stock_program.py")]


def query(sql):
    """Like `psql -Atc`, it exits with 0 whatever it finds."""
    code = f"import sqlite3; [print(*row) for row in sqlite3.connect('shop.db').execute({sql!r})]"
    return shlex.join([sys.executable, "-SIc", code])


WITHOUT_STOCK = query("SELECT 'no stock for', id FROM paid WHERE id NOT IN holds")


@pytest.fixture
def survive(kafka, tmp_path):
    for topic in ("orders", "sold"):
        kafka.topic(topic, exact=True)

    def paid():
        with closing(sqlite3.connect(tmp_path / "shop.db")) as database:
            return [order for (order,) in database.execute("SELECT id FROM paid ORDER BY rowid")]

    def run(mode, **options):
        usual = {"faults": "kill", "moments": "before_produce", "seeds": 1, "timeout": 3, "reset": "rm -f shop.db*"}
        return kafka.run([*STOCK, mode], cwd=tmp_path).assert_survives("orders", paid, **usual | options)

    return run


def test_correct_service_holds(survive, tmp_path):
    assert survive("whole", invariant=[WITHOUT_STOCK, "echo >> checks"])
    assert (tmp_path / "checks").exists()


def test_comparison_checks_the_state_of_the_run_with_faults(survive):
    with pytest.raises(InvariantBroken, match=r"(?s)end of seed 0, run 1, when the service is killed.*no stock for \d"):
        survive("split", invariant=WITHOUT_STOCK, compare=True, records=8)


def test_command_that_always_prints_gets_no_verdict(survive):
    with pytest.raises(Unfinished, match=r"(?s)prints this before any fault.*>&2.*\n  ok"):
        survive("whole", invariant="echo ok")


def test_command_reports_a_violation_with_its_output(tmp_path, monkeypatch):
    options = {
        "command": [*STOCK, "split"],
        "topic": "orders",
        "create": "sold",
        "results-command": query("SELECT id FROM paid ORDER BY rowid"),
        "invariant": WITHOUT_STOCK,
        "faults": "kill",
        "moments": "before_produce",
        "timeout": 3,
        "partitions": 1,
    }
    lines = [f"{name} = {json.dumps(value)}" for name, value in options.items()]
    (tmp_path / "tautolog.toml").write_text("\n".join(lines), encoding="utf-8")
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    done = subprocess.run([*TAUTOLOG, "test", "--json"], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 1, done.stdout + done.stderr
    verdict = json.loads(done.stdout)
    expected = "the invariant is broken at the end of seed 0: its command prints a counterexample\n  no stock for "
    assert verdict["failure"].startswith(expected)
    code, report = command("check", verdict["history"])
    assert (code, expected in report) == (1, True)
