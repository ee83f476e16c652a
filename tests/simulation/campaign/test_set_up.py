"""The first phase of a run."""

from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import make_run
from tautolog.core.controller import creation
from tautolog.net.server.node import Fsync
from tautolog.protocol.errors import ErrorCode
from tautolog.sim.choices import Seeded
from tautolog.sim.clients.admin import Admin


def test_topic_that_comes_before_the_last_broker_is_created_later(monkeypatch):
    run, asked = make_run(Seeded(1), PROFILES["cluster"], Fsync.ALWAYS), []
    topics, create, place = run.participants.topics(), Admin.create_topic, creation._place
    early = creation.Refusal(ErrorCode.INVALID_REPLICATION_FACTOR, "too few brokers")
    monkeypatch.setattr(Admin, "create_topic", lambda *arguments: asked.append(arguments[2]) or create(*arguments))
    monkeypatch.setattr(
        creation,
        "_place",
        lambda *arguments, **options: place(*arguments, **options) if asked[len(topics) :] else early,
    )
    run._set_up()
    assert sorted(asked) == sorted([*topics, *topics])
    assert set(topics) <= set(run.participants.brokers[0].node.metadata.image.topics)
