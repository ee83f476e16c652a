"""The service in `examples/django_confluent` passes its test, and the test finds each of its bugs."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from support.sizes import size

EXAMPLE = Path(__file__).parents[3] / "examples" / "django_confluent"
pytestmark = pytest.mark.slow


def run(folder, bug, *options):
    copy = shutil.copytree(EXAMPLE, folder / "example")
    command = [sys.executable, "-m", "pytest", *options]
    return subprocess.run(command, cwd=copy, env=os.environ | {"BUG": bug}, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("bug", ["auto-commit", "no-flush"])
def test_bug_is_found(bug, tmp_path):
    done = run(tmp_path, bug)
    assert done.returncode == 1, done.stdout
    assert "is lost" in done.stdout


def test_correct_service_passes(tmp_path):
    done = run(tmp_path, "", f"--sim-seeds={size(3, 200)}")
    assert done.returncode == 0, done.stdout
