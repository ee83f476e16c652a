"""The worker loses nothing and doubles nothing, whatever handlers, messages and the operator do (`support.unruly`)."""

from __future__ import annotations

import pytest

from support.injected_bugs.workers import BUGS
from support.unruly.scenario import GUARANTEES, play
from tautolog.testing import simulated

FAULT_SECONDS = 12
QUICK_BUGS = [bug for bug in BUGS if not bug.slow]


def seed_of(world):
    return world._world.choices.seed


@pytest.mark.slow
@simulated(seeds=len(GUARANTEES), fault_seconds=FAULT_SECONDS, most_faults=3)
async def test_worker_keeps_its_guarantee(world):
    assert await play(world, seed_of(world)) == {}


@pytest.mark.nightly
@simulated(seeds=400, fault_seconds=2 * FAULT_SECONDS)
async def test_worker_keeps_its_guarantee_for_many_seeds(world):
    assert await play(world, seed_of(world)) == {}


async def assert_is_found(world, bug):
    bug.inject(pytest.MonkeyPatch())  # each run has a process of its own
    assert set(await play(world, bug.seed, patience=60)) == bug.anomalies, bug.name


@pytest.mark.nightly
@simulated(seeds=len(QUICK_BUGS), faults=())
async def test_seeds_find_bugs_of_the_worker(world):
    """Each run has another bug, because a test for each would start Python for each."""
    await assert_is_found(world, QUICK_BUGS[seed_of(world) % len(QUICK_BUGS)])


@pytest.mark.nightly
@pytest.mark.parametrize("bug", [bug for bug in BUGS if bug.slow], ids=lambda bug: bug.name)
@simulated(seeds=1, faults=())
async def test_seeds_find_bugs_that_stop_the_worker(world, bug):
    await assert_is_found(world, bug)
