"""The campaigns reach the rare situations that the core names, so they test the code that handles them."""

import attrs
import pytest

from support.sizes import needs_minutes, size
from tautolog.campaign.plans import known_bug, run_plan
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import run_seed
from tautolog.campaign.tries import reproduce
from tautolog.core.runtime.situations import Situation


@pytest.mark.slow
def test_run_reports_the_situations_that_its_faults_cause():
    # a leader gets records that no follower has, and ends; when it comes back, there is another leader
    plan = attrs.evolve(reproduce(known_bug("KIP_101_TRUNCATE_BY_EPOCH")).plan, without=())
    assert Situation.TRUNCATION in run_plan(plan).reached
    assert run_plan(attrs.evolve(plan, faults=())).reached == ()


@pytest.mark.slow
@needs_minutes(30)
def test_campaign_reaches_every_situation():
    missing = size({Situation.TRUNCATION}, set(Situation))
    swarm = attrs.evolve(PROFILES["swarm"], all_features=False)
    for seed in range(1000):
        missing -= set(run_seed(seed, swarm).reached)
        if not missing:
            break
    assert missing == set()
