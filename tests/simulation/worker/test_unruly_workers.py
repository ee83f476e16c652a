"""The worker loses nothing and doubles nothing, whatever handlers, messages and the operator do (`support.unruly`)."""

from __future__ import annotations

import pytest

from support.injected_bugs.workers import BUGS
from support.sizes import seeds, size
from support.unruly.scenario import GUARANTEES, play
from tautolog.testing import simulated

FAULT_SECONDS = size(12, 24)
CHOSEN_BUGS = size([bug for bug in BUGS if not bug.slow][:2], BUGS)


def seed_of(world):
    return world._world.choices.seed


@pytest.mark.slow
@simulated(seeds=seeds(len(GUARANTEES), 20), fault_seconds=FAULT_SECONDS, most_faults=size(3, 8))
async def test_worker_keeps_its_guarantee(world):
    assert await play(world, seed_of(world)) == {}


async def assert_is_found(world, bug):
    bug.inject(pytest.MonkeyPatch())  # each run has a process of its own
    assert set(await play(world, bug.seed, patience=60)) == bug.anomalies, bug.name


@pytest.mark.slow
@simulated(seeds=len(CHOSEN_BUGS), faults=())
async def test_seeds_find_bugs_of_the_worker(world):
    """Each run has another bug, because a test for each would start Python for each."""
    await assert_is_found(world, CHOSEN_BUGS[seed_of(world) % len(CHOSEN_BUGS)])
