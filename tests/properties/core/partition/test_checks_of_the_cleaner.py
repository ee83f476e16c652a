"""The checks of `swarm` demand that the cleaner visits a log, but only while the broker has that log."""

from random import Random

import pytest

from support.clusters.scripted_cluster import TOPIC, ScriptedCluster
from support.draws import Draws
from tautolog.core.partition.storage.maintenance import Maintenance
from tautolog.sim import requests
from tautolog.sim.guarantees import CheckFailed

pytestmark = pytest.mark.slow

BACKOFF_MS = 1030
"""No multiple of the time between two checks, so that some absences end before the next check."""


@pytest.fixture
def cluster(monkeypatch):
    monkeypatch.setattr("support.draws.note", lambda _text: None)
    # The checks take a long time between two steps for a pause, so the brokers need frequent heartbeats.
    settings = {"log.cleaner.backoff.ms": str(BACKOFF_MS), "broker.heartbeat.interval.ms": "20"}
    cluster = ScriptedCluster(Draws(Random(0)), 2, settings)
    cluster.start()
    cluster.create(TOPIC, [[1, 2]], {"cleanup.policy": "compact"})
    return cluster


def test_replica_may_be_away_during_a_round_of_the_cleaner(cluster, monkeypatch):
    rounds = []

    def compaction(maintenance, original=Maintenance._compaction):
        if maintenance._runtime.node_id == 2:
            rounds.append(len(maintenance._uncleaned))
        return original(maintenance)

    def next_round():
        count = len(rounds)
        assert cluster.run(2 * BACKOFF_MS, lambda: len(rounds) > count)

    monkeypatch.setattr(Maintenance, "_compaction", compaction)
    for _ in range(4):
        next_round()
        cluster.run(BACKOFF_MS - 50)
        cluster.admin(requests.reassign(TOPIC, 0, [1]))
        next_round()
        cluster.admin(requests.reassign(TOPIC, 0, [1, 2]))
    assert rounds == [1, 0] * 4


def test_checks_find_a_cleaner_that_stops(cluster, monkeypatch):
    monkeypatch.setattr(Maintenance, "_clean_later", lambda _: None)
    with pytest.raises(CheckFailed, match="the cleaner does not run again"):
        cluster.run(4 * BACKOFF_MS)
