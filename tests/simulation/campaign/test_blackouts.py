"""Seeds cut the power with `--fsync interval`. They may lose what the power cut takes, and their checks find each other loss."""

import attrs
import pytest

from support.sizes import seeds
from tautolog.campaign.plans import known_bug, run_plan
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import Run, run_seed
from tautolog.campaign.swarm.features import Feature, Focus
from tautolog.core.groups import offset_limits
from tautolog.core.share.leader import ShareLeader
from tautolog.net.server.node import Fsync
from tautolog.sim.choices import Seeded
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.losses import Losses
from tautolog_checkers.guarantees import broken_guarantee

BLACKOUT = PROFILES["blackout"]
LOST = b'"lost-in-power-cut"'
pytestmark = pytest.mark.slow


def runs(*features, without=()):
    """Short runs of one broker, whose power fails just before a periodic sync."""
    plan = known_bug("TRANSACTION_SYNC_ORDER")
    clients = ["producer-1", "transactions-1", "copier-1", "classic-1", "worker-1"]
    workload = {**plan.workload, "features": list(features), "clients": clients}
    return (run_plan(attrs.evolve(plan, seed=seed, workload=workload, without=without)) for seed in range(100))


def first_that_breaks(guarantee, results):
    return next(result for result in results if result.outcome and broken_guarantee(result.verdict) == guarantee)


@pytest.mark.parametrize("seed", seeds(1, 20))
def test_seed_holds(seed):
    result = run_seed(seed, BLACKOUT)
    assert not result.outcome, f"{result.verdict.reason}; {result.replay}"


@pytest.mark.parametrize(
    ("feature", "protection", "guarantee"),
    [
        (Feature.COPYING, "TRANSACTION_SYNC_ORDER", Guarantee.ATOMIC_TRANSACTIONS),
        (Feature.CLASSIC_GROUP, "COMMITTED_OFFSET_LIMIT", Guarantee.NO_SKIPPED_RECORDS),
    ],
    ids=["offsets", "group"],
)
def test_seeds_find_the_bug_only_without_its_protection(feature, protection, guarantee):
    found = first_that_breaks(guarantee, runs(feature, without=(protection,)))
    assert not run_plan(attrs.evolve(found.plan, without=())).outcome


def test_share_state_that_outlives_its_records_is_a_failure(monkeypatch):
    def write_at_once(leader, shared, state, then):
        leader._states.write(shared.key, state, then)

    monkeypatch.setattr(ShareLeader, "_write_state", write_at_once)
    found = first_that_breaks(Guarantee.NO_SKIPPED_RECORDS, runs(Feature.SHARE_GROUP))
    assert "the share group has skipped" in found.verdict.reason


def test_share_group_need_not_finish_a_lost_record():
    results = runs(Feature.SHARE_GROUP, Feature.TRANSACTIONS)
    result = next(result for result in results if "unfinished" in result.verdict.anomalies)
    assert not result.outcome, result.verdict.reason


def test_loss_that_no_disk_has_recorded_is_a_failure(monkeypatch):
    monkeypatch.setattr(Losses, "compare", lambda *_: None)
    assert "which no power cut has taken" in first_that_breaks(Guarantee.RECORDS_SURVIVE, runs()).verdict.reason


def test_offset_that_goes_back_further_than_the_loss_is_a_failure(monkeypatch):
    lower = offset_limits._lower
    monkeypatch.setattr(offset_limits, "_lower", lambda result, epoch, end: lower(result, epoch, end - 1))
    assert (
        "OffsetFetch gets" in first_that_breaks(Guarantee.COMMITTED_OFFSETS, runs(Feature.CLASSIC_GROUP)).verdict.reason
    )


def test_fixed_workload_may_lose_records_only_if_its_plan_has_blackouts():
    """A plan of an earlier release lacks this entry."""
    profile = attrs.evolve(PROFILES["disk"], seconds=2)
    results = (run_seed(seed, profile, Fsync.INTERVAL) for seed in range(60))
    result = next(
        result for result in results if LOST in result.history and "inconsistent-offsets" in result.verdict.anomalies
    )
    assert not result.outcome, result.verdict.reason
    assert run_plan(result.plan).digest == result.digest
    workload = {name: value for name, value in result.plan.workload.items() if name != "blackouts"}
    assert run_plan(attrs.evolve(result.plan, workload=workload)).outcome


@pytest.mark.parametrize("fsync", [None, *Fsync])
def test_swarm_has_blackouts_unless_another_mode_is_chosen(fsync):
    focuses = (Run(Seeded(seed), PROFILES["swarm"], fsync, seed=seed).mix.focus for seed in range(30))
    assert (Focus.BLACKOUT in focuses) == (fsync in {None, Fsync.INTERVAL})
