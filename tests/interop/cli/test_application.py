"""`tautolog test`."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from support.command import command
from tautolog.local.python import TAUTOLOG

BILLING = [sys.executable, "-P", str(Path(__file__).parents[2] / "support" / "billing_program.py")]


def run(folder, *arguments):
    environment = os.environ | {"TMPDIR": str(folder)}
    return subprocess.run(
        [*TAUTOLOG, *arguments], cwd=folder, env=environment, capture_output=True, text=True, check=False
    )


@pytest.mark.slow
def test_printed_line_finds_the_loss_again_without_a_cleanup(tmp_path):
    options = [
        "--topic",
        "orders",
        "--results",
        "charged",
        "--moments",
        "after_commit",
        "--faults",
        "kill",
        "--seeds",
        "2",
    ]
    first = run(tmp_path, "test", *options, "--", *BILLING, "commit-first")
    assert first.returncode == 1, first.stderr
    assert "is lost" in first.stdout
    assert "run 1 starts" in first.stderr
    again = shlex.split(first.stdout.rpartition("Run it again:")[2])
    assert again[:4] == ["tautolog", "test", "--seed", "0"]
    second = run(tmp_path, *again[1:])
    assert (second.returncode, "is lost" in second.stdout) == (1, True), second.stderr


@pytest.mark.slow
def test_correct_program_holds_and_leaves_no_files(tmp_path):
    options = [
        "--topic",
        "orders",
        "--results-command",
        "cat charged || true",
        "--moments",
        "after_commit",
        "--faults",
        "kill",
    ]
    program = [*BILLING, "commit-last", "bootstrap.servers={bootstrap}"]
    done = run(tmp_path, "test", *options, "--value", "order-{n}", "--seed", "5", "--json", *program)
    assert done.returncode == 0, done.stdout + done.stderr
    assert json.loads(done.stdout).items() >= {"outcome": "holds", "passed_seeds": [5], "faults": 1}.items()
    assert [path.name for path in tmp_path.iterdir()] == ["charged"]
    assert "order-1\n" in (tmp_path / "charged").read_text()


@pytest.mark.slow
def test_program_that_never_fetches_is_unknown(tmp_path):
    done = run(tmp_path, "test", "--topic", "orders", "--results-topic", "invoices", "--timeout", "1", "sleep", "600")
    assert done.returncode == 2, done.stderr
    assert done.stdout.startswith("unknown: the program has fetched nothing from orders")


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ([], "give one of --results"),
        (["--results", "a", "--results-topic", "b"], "give one of --results"),
        (["--results", "a", "--seed", "1", "--seeds", "2"], "leave out --seeds"),
        (["--results", "a", "--allow", "loss,twice"], "--allow: there is no 'twice'"),
    ],
)
def test_wrong_options_are_refused(options, message):
    code, text = command("test", "--topic", "orders", *options, "true")
    assert code == 64
    assert message in text
