"""Repeats, with the oldest psycopg and redis-py that we allow, the tests whose bugs only old versions have.

`tests/lowest_versions.py` runs all tests of the worker with them, which takes too long for each commit.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[3]
PSYCOPG = "3.2.1" if sys.version_info < (3, 13) else "3.2.13"  # the first has no wheel for a later Python
LIBRARIES = [f"psycopg=={PSYCOPG}", f"psycopg-binary=={PSYCOPG}", "redis==5.0.1"]
TESTS = [
    "test_postgresql_store.py::test_result_can_be_read_after_its_attempt",
    "test_postgresql_store.py::test_result_may_arrive_after_the_end_of_its_attempt",
    "test_redis_store.py::test_no_call_gets_a_connection_that_is_being_closed",
    "test_redis_store.py::test_long_handler_commits_after_redis_has_closed_its_idle_connections",
]


def test_worker_survives_with_old_libraries(tmp_path):
    install = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--no-compile", "--target", tmp_path]
    subprocess.run([*install, *LIBRARIES], check=True)
    tests = [f"tests/interop/worker/{test}" for test in TESTS]
    environment = os.environ | {"PYTHONPATH": str(tmp_path), "PYTEST_ADDOPTS": ""}
    subprocess.run([sys.executable, "-m", "pytest", *tests], cwd=ROOT, env=environment, check=True)
