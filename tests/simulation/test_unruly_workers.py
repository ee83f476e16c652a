"""The worker loses nothing and doubles nothing, whatever handlers, messages and the operator do (`support.unruly`)."""

from __future__ import annotations

import pytest

from support.unruly.scenario import GUARANTEES, play
from tautolog.testing import simulated

FAULT_SECONDS = 12


def seed_of(world):
    return world._world.choices.seed


@simulated(seeds=len(GUARANTEES), fault_seconds=FAULT_SECONDS, most_faults=3)
async def test_worker_keeps_its_guarantee(world):
    assert await play(world, seed_of(world)) == {}


@pytest.mark.nightly
@simulated(seeds=400, fault_seconds=2 * FAULT_SECONDS)
async def test_worker_keeps_its_guarantee_for_many_seeds(world):
    assert await play(world, seed_of(world)) == {}
