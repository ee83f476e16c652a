"""The worker loses nothing and doubles nothing, whatever handlers, messages and the operator do (`support.unruly`)."""

from __future__ import annotations

import pytest
from benchmarks.bugs import edits

from support.bugs import chosen_bugs
from support.sizes import seeds, size
from support.unruly.scenario import GUARANTEES, play
from tautolog.testing import simulated

FAULT_SECONDS = size(12, 24)


def seed_of(world):
    return world._world.choices.seed


@pytest.mark.slow
@simulated(seeds=seeds(len(GUARANTEES), 20), fault_seconds=FAULT_SECONDS, most_faults=size(3, 8))
async def test_worker_keeps_its_guarantee(world):
    assert await play(world, seed_of(world)) == {}


@pytest.mark.slow
@simulated(seeds=1, faults=())
async def test_seed_finds_a_bug_of_the_worker(world):
    (bug,) = chosen_bugs("workers")
    edits.inject(bug, setattr)  # the run has a process of its own
    assert set(await play(world, bug.run.seed, patience=60)) == set(bug.anomalies), bug.name
