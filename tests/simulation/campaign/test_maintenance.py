"""Reassignments, retention, compaction and snapshots in a cluster with faults."""

from __future__ import annotations

from unittest import mock

import attrs
import pytest

from support.clusters.traces import failures
from support.sizes import seeds, size
from tautolog.campaign.profiles import PROFILES
from tautolog.core.log.log import Log
from tautolog.core.log.segments.local import LocalLog
from tautolog.core.log.truncation.restart import LogRestarts
from tautolog.core.quorum.log import MetadataLog


@pytest.mark.slow
def test_runs_hold_and_do_each_kind_of_maintenance(monkeypatch):
    spies = {}
    for owner, name in [
        (Log, "abandon"),
        (LogRestarts, "restart_ahead"),
        (LocalLog, "replace_segments"),
        (MetadataLog, "install"),
    ]:
        spies[name] = mock.create_autospec(getattr(owner, name), side_effect=getattr(owner, name))
        monkeypatch.setattr(owner, name, spies[name])
    for seed in range(30):
        assert failures(PROFILES["maintenance"], [seed]) == []
        if all(spy.called for spy in spies.values()):
            break
    assert [name for name, spy in spies.items() if not spy.called] == []


@pytest.mark.slow
def test_seeds_that_once_failed_hold():
    """Unsynced records of a single replica, a reassignment during a shutdown, and a paused former controller."""
    assert failures(PROFILES["maintenance"], [308, 330, 523]) == []


@pytest.mark.slow
def test_seeds_hold_and_conform_to_the_models():
    assert failures(PROFILES["maintenance"], seeds(1, 20), traced=True) == []


@pytest.mark.slow
@pytest.mark.parametrize("name", size(["transactions"], ["transactions", "share-groups"]))
def test_other_workloads_hold_during_maintenance(name):
    profile = attrs.evolve(PROFILES[name], brokers=4, seconds=8, maintenance=True, traceable=False)
    assert failures(profile, seeds(1, 20)) == []
