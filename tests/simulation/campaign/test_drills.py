"""The drills hold for the shipped code, and find bugs that a cluster with clients rarely reaches."""

import re

import pytest

from support.injected_bugs.loading import Edit
from support.sizes import seeds
from tautolog.campaign import run as runs
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.swarm.drills import choice
from tautolog.campaign.swarm.features import draw_mix
from tautolog.core.controller.brokers import Brokers
from tautolog.core.controller.partitions import Partitions
from tautolog.core.metadata.acls import Acls
from tautolog.core.quorum.follower import Follower
from tautolog.core.quorum.leader import Leader
from tautolog.net.server.connection import Connection
from tautolog.sim.choices import Seeded
from tautolog.sim.steps import BrokenInvariant

pytestmark = pytest.mark.slow

BUGS = [
    Edit(Brokers.step_down, "self._stopping.clear()", "pass", "controller", "keeps sessions"),
    Edit(Brokers.register, "if refusal:", "if False:", "controller", "its write has failed"),
    Edit(Brokers._probe, " and result.kind is FailureKind.REFUSED", "", "controller", "may be alive"),
    Edit(Partitions._alter, "PartitionChangeRecord(index, topic.topic_id)", "None", "controller", "a late copy"),
    Edit(Leader._divergence, " or end_offset < offset", "", "quorum", "not in the leader's log|have synced it"),
    Edit(Follower._take, "min(own_end, ", "max(own_end, ", "quorum", "removes nothing"),
    Edit(Follower._installed, "self._retry()", "pass", "quorum", "nothing starts its next fetch"),
    Edit(Acls._changed, "if not self._lengths[length]:", "if step < 0:", "ACLs", "with the ACLs"),
    Edit(Connection._take_turn, "served >= TURN", "False", "connections", "does not serve|has no answer"),
    Edit(Connection.refuse, "self._send()", "pass", "connections", "takes the answers"),
]


def drill(name, seed):
    choice.run_drill(name, Seeded(seed).stream("drill"))


def first_failure(name):
    for seed in range(50):
        try:
            drill(name, seed)
        except BrokenInvariant as error:
            return str(error)
    return ""


@pytest.mark.parametrize("name", choice.DRILLS)
def test_drill_holds(name):
    for seed in seeds(3, 100):
        drill(name, seed)


@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.function.__qualname__)
def test_drill_finds_a_bug(monkeypatch, bug):
    bug.inject(monkeypatch)
    assert re.search(bug.message, first_failure(bug.profile))


def test_failure_of_a_drill_is_the_verdict_of_its_seed(monkeypatch):
    monkeypatch.setattr(choice, "run_drill", lambda *_: {}["bug"])
    mix = draw_mix(Seeded(1), features=[], brokers=1, seconds=1)
    reasons = (
        runs.Run(Seeded(seed), PROFILES["swarm"], None, seed=seed, mix=mix).execute().verdict.reason
        for seed in range(9)
    )
    assert any(re.search(r"in the drill of the \w+: KeyError", reason) for reason in reasons)
