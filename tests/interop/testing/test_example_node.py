"""The service in `examples/node_kafkajs` passes its test, and the test finds each of its bugs."""

from __future__ import annotations

import os
import runpy
import shutil
import subprocess
import sys
from functools import partialmethod
from pathlib import Path

import pytest

from support.inner_pytest import AS_A_USER
from support.sizes import needs_minutes, size
from tautolog.testing.application.program import Program

EXAMPLE = Path(__file__).parents[3] / "examples" / "node_kafkajs"
pytestmark = [
    pytest.mark.skipif(
        not (shutil.which("node") and (EXAMPLE / "node_modules").exists()),
        reason="it needs Node.js, and `npm ci` in examples/node_kafkajs",
    ),
]


def run(folder, bug):
    command = [
        sys.executable,
        "-m",
        "pytest",
        *AS_A_USER,
        "test_shipping.py",
        f"--basetemp={folder}",
        "--timeout=0",
    ]
    return subprocess.run(
        command, cwd=EXAMPLE, env=os.environ | {"BUG": bug}, capture_output=True, text=True, check=False
    )


@pytest.mark.parametrize("bug", size(["no-await"], ["no-await", "mark-first"]))
def test_bug_is_found(bug, tmp_path):
    done = run(tmp_path, bug)
    assert done.returncode == 1, done.stdout
    assert "is lost" in done.stdout
    assert "Run it again:  pytest test_shipping.py::test_each_order_is_shipped --fault-seed" in done.stdout


@needs_minutes(15)
@pytest.mark.kafka(partitions=3)
def test_correct_service_passes(kafka, tmp_path, monkeypatch):
    """Each start of Node.js is costly, so the small size has only two faults.

    Both bugs lose a record at the kill, and KafkaJS stops its consumer after the rejected produce.
    """
    options = size({"seeds": 1, "faults": ["kill", "reject-produce"], "moments": "before_produce"}, {"seeds": 20})
    monkeypatch.setattr(Program, "assert_survives", partialmethod(Program.assert_survives, **options))
    monkeypatch.delenv("BUG", raising=False)
    runpy.run_path(str(EXAMPLE / "test_shipping.py"))["test_each_order_is_shipped"](kafka, tmp_path)
    assert "--- kill: " in kafka.programs[0].output
