"""The seeds in which leaders move and messages are late meet bugs of replication and transactions, and the checks report them."""

import re

import pytest

from support.injected_bugs.partitions import MORE, QUICK
from support.sizes import size
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import Run
from tautolog.campaign.swarm.features import Focus, draw_mix
from tautolog.sim.choices import Seeded

pytestmark = pytest.mark.slow


def run(seed):
    mix = draw_mix(Seeded(seed), focus=Focus.MOVES)
    return Run(Seeded(seed), PROFILES["swarm"], None, seed=seed, mix=mix).execute()


@pytest.mark.parametrize("name", size([*QUICK], [*QUICK, *MORE]))
def test_a_bug_is_found(monkeypatch, name):
    bug = (QUICK | MORE)[name]
    bug.inject(monkeypatch)
    assert any(re.search(bug.message, run(seed).verdict.reason) for seed in range(60))
