"""Stored records behave as in the models `replication-healing` and `replication-disks`. Without a protection, the wrong step is named."""

from __future__ import annotations

import json
from types import SimpleNamespace

import pytest

from support.clusters.cluster_world import ClusterWorld
from support.clusters.one_partition import OTHER, World
from support.clusters.traces import failures, validated
from support.sizes import seeds
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import run_seed
from tautolog.core.broker import Broker
from tautolog.core.log.checkpoints.manifest import Manifest
from tautolog.core.partition.follower.fetcher import Fetcher
from tautolog.core.partition.losses.log_reports import LogReports
from tautolog.core.repair.confirming import Confirmations
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.runtime import Runtime
from tautolog.invariants.refinement.stored_records import StoredRecords
from tautolog.invariants.refinement.traces import documents_of
from tautolog.sim import requests

pytestmark = pytest.mark.slow

HEALING, DISKS = "replication-healing", "replication-disks"


@pytest.fixture
def traces(monkeypatch):
    """Returns the actions of both traces of a `World`, and why a model rejects its trace."""
    stored = StoredRecords()

    def make_broker(disk, *arguments, **options):
        broker = Broker(disk, *arguments, **options)
        stored.watch(broker, disk)
        return broker

    monkeypatch.setattr(ClusterWorld, "make_broker", staticmethod(make_broker))

    def checked():
        documents = documents_of(stored)
        found = {model: validated(list(map(json.dumps, documents[model]))) for model in (HEALING, DISKS)}
        actions = {line.get("action") for lines in documents.values() for line in lines}
        return actions, {model: one.reason for model, one in found.items() if one.verdict != "holds"}

    return checked


def move():
    """Only the old replica has synced the records."""
    world = World([1, 3], synced=False, min_insync_replicas=1)
    world.write(3)
    world.processes[1].disk.sync_all()
    world.ask(OTHER, requests.reassign("t", 0, [2, 3], timeout_ms=5000), 0)
    world.run(3000)


def test_move_conforms(traces):
    move()
    actions, rejected = traces()
    assert not rejected
    assert actions >= {"remove_replica", "confirm", "delete"}


def test_move_without_a_sync_is_rejected_at_the_confirmation(traces, monkeypatch):
    monkeypatch.setattr(Confirmations, "may_confirm", lambda *_: True)
    monkeypatch.setattr(Fetcher, "_sync_copy", lambda *_: None)
    move()
    reason = traces()[1][DISKS]
    assert reason.startswith("confirm(")
    assert "synced(source, offset)" in reason


def cut_power():
    world = World([1], synced=False, min_insync_replicas=1)
    world.write(3)
    world.run(1000)
    world.processes[1].disk.power_cut(SimpleNamespace(below=lambda _: 0))  # it loses all that is not synced
    world.kill(1, power=True)
    world.restart(1)


def test_power_cut_conforms(traces):
    cut_power()
    actions, rejected = traces()
    assert not rejected
    assert actions >= {"power_cut", "give_up"}


def test_note_before_its_sync_is_rejected(traces, monkeypatch):
    monkeypatch.setattr(Runtime, "when_synced", lambda runtime, action: runtime.after(0, action))
    cut_power()
    assert traces()[1][DISKS].startswith("note(")


def damage_last_record():
    """The only replica has noted three records. Its operator accepts the loss of the last one."""
    world = World([1], min_insync_replicas=1)
    world.write(3)
    world.run(1000)
    segment = world.processes[1].broker.replicas.get("t", 0).log.segments[-1]
    world.kill(1)
    world.processes[1].disk.rot(segment.log_path, segment.size - 1)
    world.restart(1)
    world.run(1000)
    world.give_up()
    world.run(1000)


def test_loss_that_is_reported_conforms(traces):
    damage_last_record()
    actions, rejected = traces()
    assert not rejected
    assert actions >= {"note", "damage", "end_before", "report", "accept_loss"}


def test_leader_that_has_not_reported_its_loss_is_rejected(traces, monkeypatch):
    monkeypatch.setattr(LogReports, "permitted", lambda _reports, _partition, state: state)
    monkeypatch.setattr(LogReports, "placed", lambda *_: None)
    damage_last_record()
    assert traces()[1][DISKS].startswith("lead(")


def test_opening_that_finds_no_loss_is_rejected(traces, monkeypatch):
    monkeypatch.setattr(Manifest, "load", lambda *_, **__: None)
    monkeypatch.setattr(Manifest, "note_loss", lambda *_, **__: None)
    damage_last_record()
    assert traces()[1][DISKS] == "after open_log, missing of [0] cannot be []"


def restore_older_copy(*without):
    """Broker 3 stops last, returns first with an older copy, and commits other records."""
    world = World(without=frozenset(without), min_insync_replicas=1)
    world.write(2)
    disk = world.processes[3].disk
    older = disk.directory()
    world.write(3)
    world.stop(1, 2, 3)
    disk.exchange(older)
    world.restart(3)
    assert world.run(5000, lambda: world.state.leader == 3)
    world.run(100)
    world.acknowledged.clear()
    world.write(1)
    world.restart(1, 2)
    world.in_sync(1, 2, 3)


def test_older_copy_that_leads_conforms(traces):
    restore_older_copy()
    actions, rejected = traces()
    assert not rejected
    assert actions >= {"return_shorter", "give_up", "set_aside", "announce_removal", "truncate"}


@pytest.mark.parametrize(
    ("protection", "action", "words"),
    [
        (Protection.ELECT_BY_LOGS, "elect_leader(", "¬restarted(chosen)"),
        (Protection.FOLLOWER_KEEPS_COMMITTED, "truncate(", "¬passed_over(offset, written)"),
        (Protection.SET_ASIDE, "truncate(", "¬passed_over(offset, written)"),
    ],
)
def test_older_copy_without_a_protection_is_rejected_at_the_wrong_step(traces, protection, action, words):
    restore_older_copy(protection)
    rejected = traces()[1]
    assert rejected[HEALING].startswith(action)
    assert words in rejected[HEALING]
    assert ("aside(replica, offset)" in rejected.get(DISKS, "")) == (action == "truncate(")


@pytest.mark.parametrize("seed", seeds(1, 20))
def test_seed_with_mistakes_of_operators_conforms(seed):
    assert failures(PROFILES["healing"], [seed], traced=True) == []


def test_traces_do_not_change_a_run():
    plain, traced = (run_seed(1, PROFILES["healing"], traced=traced) for traced in (False, True))
    assert (plain.digest, plain.traces.keys(), traced.traces.keys()) == (traced.digest, set(), {HEALING, DISKS})
