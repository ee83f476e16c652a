"""The claims of the experiment `broker-crash`."""

from functools import partial

import pytest

from support.sizes import every, seeds
from tautolog.core.broker import Broker
from tautolog.core.runtime.protections import Protection
from tautolog.experiments import cluster
from tautolog.experiments.broker_crash import EXPERIMENT, advise, measure

SAFE = {"acks": "all", "min.insync.replicas": 2, "unclean.leader.election.enable": False, "replication.factor": 3}


def lost(seed, **changes):
    names = {name.replace("_", "."): value for name, value in changes.items()}
    return measure(seed, SAFE | {"failure": "leader last"} | names)["lost"]


@pytest.mark.slow
@pytest.mark.parametrize("failure", ["leader", "leader last"])
def test_safe_settings_lose_nothing(failure):
    row = measure(1, SAFE | {"failure": failure})
    assert row["lost"] == 0
    assert 1 < row["unavailable_s"] < 30
    assert row["errors"] > 0


@pytest.mark.slow
def test_safe_settings_lose_nothing_with_many_seeds():
    for seed in seeds(1, 20):
        for failure in ("leader", "leader last"):
            assert measure(seed, SAFE | {"failure": failure})["lost"] == 0, seed


@pytest.mark.slow
def test_each_weaker_setting_loses_records():
    assert lost(1, failure="leader", acks="1")
    assert lost(1, failure="leader", acks="0")
    assert lost(1, failure="leader", replication_factor=1)
    assert lost(1, min_insync_replicas=1, unclean_leader_election_enable=True)


@pytest.mark.slow
@pytest.mark.parametrize(
    "changes",
    every(
        4,
        [
            {"failure": "leader", "acks": "1"},
            {"failure": "leader", "replication_factor": 1},
            {"min_insync_replicas": 1, "unclean_leader_election_enable": True},
            {"acks": "1"},
        ],
    ),
)
def test_brakes_that_kafka_lacks_hide_no_loss(monkeypatch, changes):
    with_brakes = lost(0, **changes)
    names = ("FOLLOWER_KEEPS_COMMITTED", "ELECT_BY_LOGS", "ONLY_REPLICA_WAITS", "SET_ASIDE")
    monkeypatch.setattr(cluster, "Broker", partial(Broker, without=frozenset(map(Protection, names))))
    assert with_brakes == lost(0, **changes) > 0


@pytest.mark.slow
def test_partition_waits_for_its_last_leader_without_unclean_elections():
    row = measure(1, SAFE | {"failure": "leader last", "min.insync.replicas": 1})
    assert row["lost"] == 0
    assert row["unavailable_s"] > 30


@pytest.mark.slow
def test_same_seed_gives_the_same_row():
    settings = SAFE | {"failure": "leader", "acks": "1"}
    assert measure(7, settings) == measure(7, settings)


def test_advice_depends_on_the_rows():
    def row(acks, lost):
        return SAFE | {"failure": "leader", "acks": acks, "lost": lost, "unavailable_s": 1.0, "errors": 0}

    assert advise([row("1", 4), row("all", 0)])[0].startswith("Use acks=all")
    assert advise([row("1", 0), row("all", 4)])[0].startswith("Use acks=1")
    assert set(EXPERIMENT.axes) == set(SAFE) | {"failure"}
