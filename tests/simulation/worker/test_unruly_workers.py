"""The worker loses nothing and doubles nothing, whatever handlers, messages and the operator do (`support.unruly`)."""

from __future__ import annotations

import pytest
from benchmarks.bugs import edits
from benchmarks.bugs.sets import bugs_of

from support.sizes import seeds, size
from support.unruly.scenario import GUARANTEES, play
from tautolog.testing import simulated

FAULT_SECONDS = size(12, 24)
CHOSEN_BUGS = [bug for bug in bugs_of("workers").values() if size(not bug.slow, True)]


def seed_of(world):
    return world._world.choices.seed


@pytest.mark.slow
@simulated(seeds=seeds(len(GUARANTEES), 20), fault_seconds=FAULT_SECONDS, most_faults=size(3, 8))
async def test_worker_keeps_its_guarantee(world):
    assert await play(world, seed_of(world)) == {}


async def assert_is_found(world, bug):
    edits.inject(bug, setattr)  # each run has a process of its own
    assert set(await play(world, bug.run.seed, patience=60)) == set(bug.anomalies), bug.name


@pytest.mark.slow
@simulated(seeds=len(CHOSEN_BUGS), faults=())
async def test_seeds_find_bugs_of_the_worker(world):
    """Each run has another bug, because a test for each would start Python for each."""
    await assert_is_found(world, CHOSEN_BUGS[seed_of(world) % len(CHOSEN_BUGS)])
