"""The service in `examples/node_kafkajs` passes its test, and the test finds each of its bugs."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from support.inner_pytest import AS_A_USER
from support.sizes import needs_minutes, size

EXAMPLE = Path(__file__).parents[3] / "examples" / "node_kafkajs"
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(
        not (shutil.which("node") and (EXAMPLE / "node_modules").exists()),
        reason="it needs Node.js, and `npm ci` in examples/node_kafkajs",
    ),
]


def run(folder, bug, *options):
    command = [
        sys.executable,
        "-m",
        "pytest",
        *AS_A_USER,
        "test_shipping.py",
        f"--basetemp={folder}",
        "--timeout=0",
        *options,
    ]
    return subprocess.run(
        command, cwd=EXAMPLE, env=os.environ | {"BUG": bug}, capture_output=True, text=True, check=False
    )


@pytest.mark.parametrize("bug", ["no-await", "mark-first"])
def test_bug_is_found(bug, tmp_path):
    done = run(tmp_path, bug)
    assert done.returncode == 1, done.stdout
    assert "is lost" in done.stdout
    assert "Run it again:  pytest test_shipping.py::test_each_order_is_shipped --fault-seed" in done.stdout


@needs_minutes(15)
def test_correct_service_passes(tmp_path):
    done = run(tmp_path, "", f"--fault-seeds={size(1, 20)}")
    assert done.returncode == 0, done.stdout
