"""An operator raises `min.insync.replicas` while a follower lags. The controller then calls that follower eligible, so it must miss no commit."""

import pytest
from tools.transcripts import TOPIC, Transcript

from tautolog.core.configs.definitions import Resource
from tautolog.core.runtime.control import METADATA_FETCHES
from tautolog.sim import requests


class LateMetadata(Transcript):
    """While `is_late`, broker 1 gets no metadata, but its proposals reach the controller."""

    is_late = False

    def carry(self, sender, call):
        if self.is_late and sender.node_id == 1 and call.channel == METADATA_FETCHES:
            sender.later(100, lambda: self.carry(sender, call))
        else:
            super().carry(sender, call)


@pytest.mark.slow
@pytest.mark.parametrize("late", ["metadata", "slice of the configs"])
@pytest.mark.parametrize(("kind", "name"), [(Resource.TOPIC, TOPIC), (Resource.BROKER, "")], ids=["topic", "cluster"])
def test_leader_does_not_commit_by_the_old_value(late, kind, name):
    world = LateMetadata()
    world.play("create 1 2\nproduce a\nwait 1")
    replicas = world.processes[1].broker.replicas
    if late == "metadata":
        world.is_late = True
        world.run(1000)  # until the fetch that was under way has ended
    else:
        replicas._configure_topics = lambda names: None
    assert not world.ask(3, requests.alter_configs(name, {"min.insync.replicas": 2}, kind)).responses[0].error_code
    assert "controller: leader 1, epoch 0, in sync 1, eligible 2" in world.play("wait 50")
    assert replicas.get(TOPIC, 0).high_watermark == 0

    world.is_late = False
    assert "a: acknowledged" not in world.play("wait 1")
    assert replicas.get(TOPIC, 0).isr == [1]
    assert "a: acknowledged" in world.play("fetch 2\nfetch 2")
