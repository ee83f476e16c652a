"""The random plan of faults of a run."""

from __future__ import annotations

from itertools import pairwise

import attrs

from tautolog.campaign.faults import draw_plan
from tautolog.campaign.profiles import PROFILES
from tautolog.net.server.node import Fsync
from tautolog.sim.choices import Seeded

BROKERS = ["broker-1", "broker-2", "broker-3"]


def test_rolling_restart_stops_one_broker_at_a_time():
    profile = attrs.evolve(PROFILES["cluster"], faults=(), durable_faults=(), certain=("rolling-restart",))
    plan = draw_plan(Seeded(1).stream("faults"), profile, Fsync.ALWAYS, BROKERS, ["producer-1"], after_ms=0)
    assert [(fault.kind, fault.target) for fault in plan] == [("stop", (broker,)) for broker in BROKERS]
    assert all(fault.at_ms + fault.for_ms <= after.at_ms for fault, after in pairwise(plan))
