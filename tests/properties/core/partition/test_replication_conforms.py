"""Under faults, whole brokers behave like the models. Without a protection they do not."""

from __future__ import annotations

from contextlib import suppress

import pytest

from properties.core import test_cluster_faults
from support.clusters.cluster_world import ClusterWorld
from support.clusters.traces import traced_brokers, validated
from support.sizes import seeds
from tautolog.core.errors import InvariantBroken
from tautolog.core.quorum.voter_changes import remove_voter
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.protections import Protection
from tautolog.sim.guarantees import CheckFailed


def traced(monkeypatch, seed, *without):
    """Run producers with faults, and check the traces of the quorum and of one partition."""
    traces = traced_brokers(monkeypatch, ClusterWorld, "make_broker", "quorum", "replication-elr")
    with suppress(*(AssertionError, CheckFailed, InvariantBroken) if without else ()):
        test_cluster_faults.play(seed, without=frozenset(without))
    return {model: validated(trace.decode().splitlines()) for model, trace in traces.files().items()}


@pytest.mark.parametrize("seed", [1])
def test_brokers_conform_to_their_models(monkeypatch, seed):
    found = traced(monkeypatch, seed)
    assert {model: one.reason for model, one in found.items()} == {"quorum": "", "replication-elr": ""}
    assert found["replication-elr"].events > 30


@pytest.mark.slow
def test_failed_start_is_not_part_of_the_trace(monkeypatch):
    traces = traced_brokers(monkeypatch, ClusterWorld, "make_broker", "quorum", "replication-elr")
    world = ClusterWorld(1).start()
    process = world.processes[1]
    process.kill()
    process.disk.fail("read")
    with pytest.raises(StorageError):
        process.start()
    process.start()
    world.run(5000)
    assert validated(traces.files()["quorum"].decode().splitlines()).verdict == "holds"


@pytest.mark.slow
def test_brokers_conform_to_their_models_in_random_runs(monkeypatch):
    found = {seed: traced(monkeypatch, seed) for seed in seeds(1, 40)}
    wrong = {(seed, model): one.reason for seed, run in found.items() for model, one in run.items()}
    assert {place: reason for place, reason in wrong.items() if reason} == {}


@pytest.mark.slow
def test_partition_without_a_protection_is_rejected_at_the_wrong_step(monkeypatch):
    protection = Protection.KIP_966_HIGH_WATERMARK_MIN_ISR
    runs = (traced(monkeypatch, seed, protection)["replication-elr"] for seed in range(30))
    found = next(one for one in runs if one.verdict == "violated")
    assert found.reason.startswith("advance_high_watermark(")
    assert "member(group, r) → leader_isr(replica, r)" in found.reason


def test_voters_change_only_on_request(monkeypatch):
    traces = traced_brokers(monkeypatch, ClusterWorld, "make_broker", "quorum")
    world = ClusterWorld(3).start()
    quorum = next(process.broker.quorum for process in world.processes.values() if process.broker.quorum.leader)
    voter = quorum.voters.get(quorum.others()[0])
    quorum.runtime.after(0, lambda: remove_voter(quorum, None, voter.voter_id, voter.voter_directory_id))
    world.run(1000)
    (trace,) = traces.traces()
    assert (trace.ended, "nobody has asked for that" in trace.unknown.text) == ("", True)


def test_fault_that_removes_a_voter_ends_the_trace_also_if_the_leader_dies_at_once(monkeypatch):
    traces = traced_brokers(monkeypatch, ClusterWorld, "make_broker", "quorum")
    world = ClusterWorld(3).start()
    process = next(process for process in world.processes.values() if process.broker.quorum.leader)
    quorum = process.broker.quorum
    voter = quorum.voters.get(quorum.others()[0])
    remove_voter(quorum, None, voter.voter_id, voter.voter_directory_id)
    process.kill()
    process.start()
    (trace,) = traces.traces()
    assert (trace.ended, trace.unknown) == ("the voters change", None)
