"""`@simulated` and its options, in pytest processes of their own."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

PAGE = Path(__file__).parents[3] / "docs/how-to/simulate-my-application.md"

pytest_plugins = ["pytester"]


def run(pytester, *options):
    """Run pytest, and return what it printed."""
    return pytester.runpytest_subprocess("-p", "no:cacheprovider", *options).stdout.str()


@pytest.mark.nightly
def test_guide_finds_the_lost_order_and_mends_the_service(pytester):
    service, test, mended = re.findall(r"^```python\n(.*?)^```", PAGE.read_text("utf-8"), re.DOTALL | re.MULTILINE)
    pytester.makepyfile(billing=service, test_billing=test)
    output = run(pytester)
    assert re.search(r"Seed \d+ fails", output)
    assert "test_billing.py:21: in test_every_order_is_charged" in output
    assert "E   assert 19 == 20" in output

    replay = re.search(r"Run it again:  pytest (.*)", output)[1]
    assert "The plan fails again, in the same run as before." in run(pytester, *replay.split())

    pytester.makepyfile(billing=service.partition("        async for")[0] + mended)
    assert "1 passed" in run(pytester, *replay.split())


def test_doublecheck_finds_a_test_that_reads_the_real_world(pytester):
    pytester.makepyfile("""
import asyncio
from pathlib import Path

import pytest
from tautolog.testing import simulated

@simulated(faults=())
async def test_other_run_each_time(world):
    with Path("runs").open("a") as file:
        file.write("x")
    await asyncio.sleep(Path("runs").stat().st_size)
""")
    output = run(pytester, "--sim-seeds", "2", "--sim-doublecheck")
    assert "The same seed gave two different runs. This happened with the seeds 0, 1." in output
    assert Path("runs").read_text("utf-8") == "xxxx"
