"""Each pair of features meets within the first seeds of a campaign."""

from itertools import combinations

import pytest

from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import make_run
from tautolog.campaign.swarm.features import Feature
from tautolog.campaign.swarm.pairs import SEEDS_FOR_ALL_PAIRS, planned_mix
from tautolog.sim.choices import Seeded


@pytest.mark.parametrize("block", [0, 1, 77])
def test_each_pair_that_is_possible_meets(block):
    seeds = range(block * SEEDS_FOR_ALL_PAIRS, (block + 1) * SEEDS_FOR_ALL_PAIRS)
    mixes = list(filter(None, (planned_mix(Seeded(seed), seed, None) for seed in seeds)))
    apart = [pair for pair in combinations(Feature, 2) if not any(mix.features >= set(pair) for mix in mixes)]
    assert apart == [(Feature.COPYING, Feature.GROUP_EXPIRY)]


def test_only_swarm_has_the_planned_mix():
    drawn = {name: make_run(Seeded(3), PROFILES[name], None, seed=3).mix.features for name in ("swarm", "healing")}
    assert drawn["swarm"] == planned_mix(Seeded(3), 3, None).features != drawn["healing"]
