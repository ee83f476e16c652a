"""The searches to which `make nightly` gives a third of its time. Each case is one fresh example or seed."""

from random import Random

import pytest

from support.sizes import nightly_search, seeds, size
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import run_seed
from tautolog.testing import KafkaMachine, SimulatedKafka

pytestmark = pytest.mark.slow


@nightly_search("examples of KafkaMachine")
@pytest.mark.parametrize("seed", seeds(1, 20))
def test_example_of_the_machine_holds(seed):
    chance = Random(seed)

    class Machine(KafkaMachine):
        target = SimulatedKafka(chance.choice([1, 3, 3, 3, 5]), check_invariants=True, check_models=True)
        group_protocol = chance.choice(["classic", "consumer"])
        example_kinds = (chance.choice(["busy", "busy", "narrow", "quiet", "misbehaving"]),)

    assert Machine.search(examples=1, steps=size(3, 50), seed=seed)["examples"] == 1


@nightly_search("seeds of swarm")
@pytest.mark.parametrize("seed", seeds(1, 30))
def test_seed_of_swarm_holds(seed):
    result = run_seed(seed, PROFILES["swarm"])
    assert not result.outcome, f"{result.verdict.reason}; {result.replay}"
