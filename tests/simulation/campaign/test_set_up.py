"""The first phase of a run."""

from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import Run
from tautolog.sim.choices import Seeded


def test_topic_that_comes_before_the_last_broker_is_created_later():
    run = Run(Seeded(6203979), PROFILES["swarm"], None, seed=6203979)
    run._set_up()
    assert any(
        set(run.participants.topics()) <= set(one.node.metadata.image.topics) for one in run.participants.brokers
    )
