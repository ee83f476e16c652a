"""The first phase of a run."""

from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import Run
from tautolog.core.controller import creation
from tautolog.net.server.node import Fsync
from tautolog.protocol.errors import ErrorCode
from tautolog.sim.choices import Seeded


def test_topic_that_comes_before_the_last_broker_is_created_later(monkeypatch):
    refusals, place = [creation.Refusal(ErrorCode.INVALID_REPLICATION_FACTOR, "too few brokers")], creation._place
    monkeypatch.setattr(creation, "_place", lambda *arguments: refusals.pop() if refusals else place(*arguments))
    run = Run(Seeded(1), PROFILES["cluster"], Fsync.ALWAYS)
    run._set_up()
    assert not refusals
    assert set(run.participants.topics()) <= set(run.participants.brokers[0].node.metadata.image.topics)
