"""Seeds cut the power with `--fsync interval`. They may lose what the power cut takes, and their checks find each other loss."""

from types import SimpleNamespace

import attrs
import pytest

from support.sizes import seeds
from tautolog.campaign import blackouts
from tautolog.campaign.plans import known_bug, run_plan
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import make_run, run_seed
from tautolog.campaign.swarm.features import Feature, Focus
from tautolog.core.groups import offset_limits
from tautolog.core.share.leader import ShareLeader
from tautolog.invariants.coordinators.offsets import CommittedOffsets
from tautolog.net.server.node import Driver, Fsync
from tautolog.sim.choices import Seeded
from tautolog.sim.disk import SimDisk
from tautolog.sim.faults import Fault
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
@pytest.mark.parametrize("profile", ["blackout", "mixed-fsync"])
def test_seed_holds(profile, seed):
    result = run_seed(seed, PROFILES[profile])
    assert not result.outcome, f"{result.verdict.reason}; {result.replay}"


def test_mixed_modes_differ_between_brokers_and_between_the_starts_of_one():
    run, modes = make_run(Seeded(0), PROFILES["mixed-fsync"], Fsync.INTERVAL), []
    brokers = run.participants.brokers
    with run.world:
        for _ in range(6):
            for broker in brokers:
                broker.start()
            run.world.run_for(10)
            modes.append(tuple(broker.node.syncs_at_intervals for broker in brokers))
            for broker in brokers:
                broker.kill()
    assert any(len(set(of_start)) == 2 for of_start in modes)
    assert any(len(set(of_broker)) == 2 for of_broker in zip(*modes, strict=True))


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


def variant(seed, features, faults, *, brokers=1, configs=None):
    """A short run with one member of a classic group."""
    plan = known_bug("TRANSACTION_SYNC_ORDER")
    workload = {
        **plan.workload,
        "brokers": brokers,
        "seconds": 6,
        "features": features,
        "clients": ["producer-1", "classic-1"],
    }
    settings = {**plan.settings, "configs": plan.settings["configs"] | (configs or {})}
    return attrs.evolve(plan, seed=seed, workload=workload, settings=settings, faults=faults, without=())


def rewind_each_resume(monkeypatch):
    """A bug that only the history shows: OffsetFetch returns 0 instead of each committed offset."""

    def limit(_limits, _group, _topic, _committed, result, **_):
        result.committed_offset = 0
        return []

    monkeypatch.setattr(offset_limits.OffsetLimits, "limit", limit)
    monkeypatch.setattr(CommittedOffsets, "answered", lambda *_: None)


def test_lost_commit_excuses_no_rewind_below_the_surviving_one(monkeypatch):
    rewind_each_resume(monkeypatch)
    cut = [Fault(2950, "power-off", ("broker-1",), 10)]
    results = (run_plan(variant(seed, [Feature.CLASSIC_GROUP], cut)) for seed in range(40))
    with_lost_commits = (result for result in results if b'"classes":["committed-offset-regression"' in result.history)
    found = next(result for result in with_lost_commits if "committed-offset-regression" in result.verdict.forbidden)
    monkeypatch.undo()
    assert not run_plan(found.plan).outcome


def test_group_may_start_again_only_if_its_offsets_have_expired(monkeypatch):
    def rewound(*faults):
        features = [Feature.CLASSIC_GROUP, Feature.GROUP_EXPIRY]
        # Few seeds let the offsets expire. 27 does, and the others may do so after a change of the broker.
        results = (run_plan(variant(seed, features, faults)) for seed in (27, *range(40)))
        return next(result for result in results if "committed-offset-regression" in result.verdict.anomalies)

    away = Fault(1500, "kill", ("classic-1",), 4000)
    assert not rewound(away, Fault(4500, "clock-forward", ("broker-1",), 0, 61_000)).outcome
    rewind_each_resume(monkeypatch)
    assert "committed-offset-regression" in rewound(away).verdict.forbidden


def test_group_may_skip_while_its_leader_is_away_only_without_the_wait(monkeypatch):
    # The power cut takes all records of the broker, and the consumer is back before it.
    monkeypatch.setattr(Driver, "_sync_again", lambda *_: None)
    power_cut = SimDisk.power_cut
    monkeypatch.setattr(SimDisk, "power_cut", lambda disk: power_cut(disk, SimpleNamespace(below=lambda _: 0)))
    monkeypatch.setattr(blackouts, "_MOST_DOWN_MS", 2)

    def plan(seed, wait_ms):
        configs = {"default.replication.factor": "1", "min.insync.replicas": "1", "offsets.leader.wait.ms": wait_ms}
        cut = [Fault(1500, "power-off", ("broker-3",), 3500)]
        return variant(seed, [Feature.CLASSIC_GROUP], cut, brokers=3, configs=configs)

    with monkeypatch.context() as broken:
        broken.setattr(offset_limits.OffsetLimits, "_waited_ms", lambda *_: 15_000)
        seed = first_that_breaks(
            Guarantee.NO_SKIPPED_RECORDS, (run_plan(plan(seed, "15000")) for seed in range(40))
        ).seed
    for wait_ms in ("0", "15000"):
        result = run_plan(plan(seed, wait_ms))
        assert not result.outcome, result.verdict.reason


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
    focuses = (make_run(Seeded(seed), PROFILES["swarm"], fsync, seed=seed).mix.focus for seed in range(30))
    assert (Focus.BLACKOUT in focuses) == (fsync in {None, Fsync.INTERVAL})
