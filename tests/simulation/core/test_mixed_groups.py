"""A group changes between the classic protocol and that of KIP-848, in a cluster with faults."""

from __future__ import annotations

import pytest

from support.clusters.traces import failures
from support.sizes import seeds
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import make_run
from tautolog.core.broker import Broker
from tautolog.net.server.node import Fsync
from tautolog.sim.choices import Seeded
from tautolog.sim.steps import after_each_step
from tautolog_checkers import Outcome

PROFILE = PROFILES["mixed-groups"]


@pytest.mark.slow
def test_runs_hold_while_a_group_with_members_changes_in_both_directions():
    changes = set()

    def make_broker(*arguments, **options):
        broker, before = Broker(*arguments, **options), None

        def observe(_):
            nonlocal before
            group = broker.groups.groups.get("group-1")
            now = group.type if group is not None and group.members else None
            changes.add((before, now))
            before = now

        after_each_step(broker, observe)
        return broker

    for seed in range(6):
        assert make_run(Seeded(seed), PROFILE, Fsync.ALWAYS, make_broker=make_broker).execute().outcome is Outcome.HOLDS
    assert {("classic", "consumer"), ("consumer", "classic")} <= changes


@pytest.mark.slow
def test_seeds_hold():
    assert failures(PROFILE, seeds(1, 20)) == []
