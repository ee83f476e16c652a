"""Ordinary tests in `examples/found_bugs` fail with a library's version that has a published bug, and pass with the fixed one."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from support.inner_pytest import AS_A_USER
from support.sizes import size

EXAMPLES = Path(__file__).parents[3] / "examples" / "found_bugs"
BUGS = {
    "test_redis.py": ("redis==4.5.3", "redis==4.5.5"),
    "test_faststream.py": ("faststream==0.6.2", "faststream==0.6.3"),
    "test_faststream_nack.py": ("faststream==0.5.17 pydantic==2.9.2", "faststream==0.5.18 pydantic==2.9.2"),
}


def run(example, libraries, folder, *options):
    """Run a test with other versions of libraries. Return pytest's exit code and its output."""
    place = folder / libraries
    install = [sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", "--disable-pip-version-check"]
    subprocess.run([*install, "--target", place, *libraries.split()], check=True)
    shutil.copy(EXAMPLES / example, folder)
    done = subprocess.run(
        [sys.executable, "-m", "pytest", *AS_A_USER, example, *options],
        cwd=folder,
        env={**os.environ, "PYTHONPATH": str(place)},
        stdout=subprocess.PIPE,
        text=True,
        check=False,
    )
    return done.returncode, done.stdout


@pytest.mark.parametrize("example", size(["test_redis.py"], [*BUGS]))
def test_bug_is_found_only_in_the_version_that_has_it(example, tmp_path):
    broken, fixed = BUGS[example]
    code, output = run(example, broken, tmp_path)
    assert code == pytest.ExitCode.TESTS_FAILED, output
    assert re.search(r"^E +(AssertionError: )?assert ", output, re.MULTILINE), output
    code, output = run(example, fixed, tmp_path, f"--sim-seeds={size(2, 20)}")
    assert code == pytest.ExitCode.OK, output
