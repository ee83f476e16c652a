"""`@simulated` and its options, in pytest processes of their own."""

from __future__ import annotations

from pathlib import Path

import pytest

pytest_plugins = ["pytester"]


def run(pytester, *options):
    """Run pytest, and return what it printed."""
    return pytester.runpytest_subprocess("-p", "no:cacheprovider", *options).stdout.str()


@pytest.mark.slow
def test_doublecheck_finds_a_test_that_reads_the_real_world(pytester):
    pytester.makepyfile("""
import asyncio
from pathlib import Path

import pytest
from tautolog.testing import simulated

@simulated(faults=())
async def test_other_run_each_time(world):
    with Path(__file__).with_name("runs").open("a") as file:
        file.write("x")
    await asyncio.sleep(Path(__file__).with_name("runs").stat().st_size)
""")
    output = run(pytester, "--sim-seeds", "2", "--sim-doublecheck")
    assert "The same seed gave two different runs. This happened with the seeds 0, 1." in output
    assert Path("runs").read_text("utf-8") == "xxxx"
