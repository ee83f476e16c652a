"""`broker-crash` with real processes."""

from tautolog.experiments.broker_crash import EXPERIMENT
from tautolog.experiments.broker_crash_tcp import DOWN_S, measure


def test_three_replicas_go_on_and_one_does_not():
    chosen = {"failure": "leader", "acks": "all", "min.insync.replicas": "2", "unclean.leader.election.enable": "false"}
    three, one = measure(EXPERIMENT.combinations(chosen))
    assert (three["replication.factor"], three["lost"], one["replication.factor"]) == (3, 0, 1)
    assert three["unavailable_s"] < DOWN_S <= one["unavailable_s"]
