"""Seeds with faults beyond the guarantees hold, and their check blames the cluster for what it removes, but not for what a fault takes."""

import json
from functools import cache

import pytest

from support.sizes import seeds
from tautolog.campaign.healing.brakes import NOTICED_MS
from tautolog.campaign.healing.ending import HealingEnding
from tautolog.campaign.healing.leaders import Leaders
from tautolog.campaign.plans import run_plan
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import make_run, run_seed
from tautolog.campaign.runs.healing import HealingRun
from tautolog.campaign.swarm import ending
from tautolog.campaign.swarm.features import Feature, Focus, draw_mix
from tautolog.core.controller.last_followers import LastFollowers
from tautolog.core.log.checkpoints.manifest import Manifest
from tautolog.core.log.checkpoints.manifest_entry import ManifestEntry
from tautolog.core.log.log import Log
from tautolog.core.log.recovery import loader
from tautolog.core.log.retention.start_offset import Retention
from tautolog.core.partition.losses.synced_ends import SyncedEnds
from tautolog.core.peers import LEAST_INTERVAL_MS, SOON_MS, Peers
from tautolog.core.runtime.problems import OwnProblem, Problems
from tautolog.invariants.logs import LogCopy
from tautolog.invariants.replicas.durable import DurableRecords
from tautolog.net.server.node import Fsync
from tautolog.sim.choices import Seeded
from tautolog.sim.faults import Fault
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.losses import Cause
from tautolog.sim.plan import from_json
from tautolog_checkers.guarantees import broken_guarantee

HEALING = PROFILES["healing"]
pytestmark = pytest.mark.slow


def run(faults, *, brokers=1, focus=Focus.HEALING, clients=("producer-1",), without=(), features=(), **configs):
    mix = draw_mix(Seeded(1), Fsync.ALWAYS, focus=focus, features=features, brokers=brokers, seconds=3)
    configs = {name.replace("_", "."): str(value) for name, value in configs.items()}
    options = {"plan": faults, "clients": clients, "configs": configs, "without": without}
    return make_run(Seeded(1), HEALING, None, seed=1, mix=mix, **options).execute()


@cache
def healing(seed):
    return run_seed(seed, HEALING)


@pytest.mark.parametrize("seed", seeds(2, 20))
def test_seed_holds(seed):
    result = healing(seed)
    assert not result.outcome, f"{result.verdict.reason}; {result.replay}"


def test_saved_plan_gives_the_run_of_its_seed():
    result = healing(1)
    assert run_plan(from_json(json.loads(result.plan.text()))).digest == result.digest


def test_run_without_a_result_in_its_history_holds_only_if_it_has_checked_other_batches():
    assert str(run([], clients=("founder", "writer")).outcome) == "holds"
    assert str(run([], clients=("founder",)).outcome) == "unknown"


def test_fault_that_takes_the_last_copy_is_not_blamed_on_the_cluster():
    faults = [Fault(1000, "copy-directory", ("broker-1",)), Fault(2500, "restore-directory", ("broker-1",), 10)]
    result = run(faults)
    assert not result.outcome, result.verdict.reason
    assert result.verdict.anomalies["inconsistent-offsets"], "the clients have seen the loss"


@pytest.mark.parametrize("is_noted", [False, True])
def test_damage_in_a_power_cut_may_end_with_a_warning_only_beyond_the_synced_end(is_noted, monkeypatch):
    if is_noted:  # the broker ignores its note
        monkeypatch.setattr(loader, "_read_facts", without_the_synced_end(loader._read_facts))
    else:
        monkeypatch.setattr(ManifestEntry, "end_to_note", lambda log: setattr(log, "grows", False) or (0, 0))
    faults = [Fault(2500, "power-off", ("broker-1",), 10), Fault(2500, "bit-rot", ("broker-1",), repairable=True)]
    result = run(faults, log_flush_offset_checkpoint_interval_ms=60_000)
    assert b"has set aside the records" in result.history
    assert ("cannot serve the committed record" in result.verdict.reason, bool(result.outcome)) == (is_noted, is_noted)


def without_the_synced_end(read_facts):
    return lambda *arguments, **options: read_facts(*arguments, **options)._replace(synced_end=0, committed_end=0)


def test_partition_that_waits_for_a_machine_that_never_returns_is_a_failure(monkeypatch):
    faults = [Fault(2000, "power-off", (f"broker-{number}",), 10, lasting=number == 3) for number in (1, 2, 3)]
    options = {"min_insync_replicas": 1, "unclean_recovery_timeout_ms": 600, "broker_session_timeout_ms": 2000}
    result = run(faults, brokers=3, **options)
    assert not result.outcome, result.verdict.reason
    monkeypatch.setattr(LastFollowers, "note", lambda *_: [])
    result = run(faults, brokers=3, **options)
    assert broken_guarantee(result.verdict) == Guarantee.NO_OPERATOR
    assert "gets no leader, although broker" in result.verdict.reason


def test_broker_that_is_killed_for_good_before_it_leads_again_need_not_lead(monkeypatch):
    def note_logs_without_leader(leaders):
        replicas = leaders.observer.nodes[3].replicas.values()
        not_led.update(replica.name for replica in replicas if not replica.partition.leads)
        return without_leader(leaders)

    not_led = set()
    without_leader = Leaders.without_leader
    monkeypatch.setattr(Leaders, "without_leader", note_logs_without_leader)
    faults = [
        Fault(2000, "kill", ("broker-3",), 300),
        Fault(2000, "kill", ("broker-3",), on="recovering", lasting=True),
    ]
    result = run(faults, brokers=3, clients=("producer-1", "founder"), unclean_recovery_timeout_ms=600)
    assert "single-2" in not_led, "the last process has opened the only replica, and has not led it"
    assert not result.outcome, result.verdict.reason


def test_broker_that_removes_the_last_copy_is_blamed():
    result = run([Fault(1500, "clock-jump", ("broker-1",), 1500, 10**9)], brokers=3, without=["CLOCK_SUSPENDS_EXPIRY"])
    assert broken_guarantee(result.verdict) == Guarantee.LAST_COPY


def test_records_that_a_healthy_cluster_does_not_serve_are_a_failure(monkeypatch):
    faults = [Fault(2500, kind, ("broker-1",), 10) for kind in ("copy-directory", "restore-directory")]
    found = []

    def hide_at_the_second_start(log, now, **options):
        if log.folder in found and "@" in log.folder:
            log.local.storage.rename(log.folder, f"{log.folder}-stray")
        found.append(log.folder)
        return opening(log, now, **options)

    opening = Log.opening
    monkeypatch.setattr(Log, "opening", hide_at_the_second_start)
    monkeypatch.setattr(SyncedEnds, "leads", lambda *_: None)  # else the metadata shows the loss
    monkeypatch.setattr(Manifest, "grown", lambda *_: None)  # and so does the manifest
    monkeypatch.setattr(ManifestEntry, "check_invariants", lambda _: None)  # it would notice the previous patch
    monkeypatch.setattr(LogCopy, "intact_end", lambda _: 0)  # the check of the recovery would fail first
    monkeypatch.setattr(DurableRecords, "due", lambda *_: ())  # it would name the hidden folder first
    result = run(faults)
    assert broken_guarantee(result.verdict) == Guarantee.NO_SILENT_LOSS, result.verdict.reason
    assert "the cluster is healthy, but broker-1 cannot serve" in result.verdict.reason


@pytest.mark.parametrize("focus", [Focus.HEALING, Focus.ANY])
def test_brake_that_stops_a_cluster_after_a_crash_is_a_failure(monkeypatch, focus):
    monkeypatch.setattr(Problems, "now", lambda _: [OwnProblem("replica-lost", "waits", "give up")])
    monkeypatch.setattr(ending.SwarmEnding, "finish_ms", 5000)
    result = run([Fault(1500, "power-off", ("broker-1",), 10)], focus=focus)
    assert result.outcome
    assert "replica-lost" in result.verdict.reason


@pytest.mark.parametrize("focus", [Focus.HEALING, Focus.ANY])
def test_checks_of_logs_stay_on_after_damage(monkeypatch, focus):
    """After the damage, retention deletes records that are not old."""
    retaining = Retention.retaining

    def too_early(retention, now, _expiry, **options):
        log = retention._local
        if log.storage.losses.ever(Cause.WRONG_READ):
            log.config, config = log.config._replace(retention_ms=0), log.config
            yield from retaining(retention, now, by_time=options["by_time"])
            log.config = config

    monkeypatch.setattr(Retention, "retaining", too_early)
    faults = [Fault(1500, "bit-rot-on-read", ("@brokers",), 1000, 1, repairable=True)]
    result = run(faults, brokers=3, focus=focus, log_retention_check_interval_ms=600, min_insync_replicas=2)
    assert broken_guarantee(result.verdict) == Guarantee.RETENTION


def test_damage_is_not_taken_for_a_write_that_the_power_cut_has_torn():
    damage = [Fault(2500, "bit-rot", ("broker-1",), amount=0, repairable=True)]
    result = run([Fault(2500, "power-off", ("broker-1",), 10), *damage], log_flush_offset_checkpoint_interval_ms=60_000)
    assert not result.outcome, result.verdict.reason
    assert b"they may have been acknowledged" in result.history


def test_start_that_removes_intact_batches_is_blamed_although_other_replicas_have_them():
    faults = [Fault(2500, "power-off", ("broker-1",), 10), Fault(2500, "bit-rot", ("broker-1",), repairable=True)]
    result = run(faults, brokers=3, without=["SET_ASIDE"], log_flush_offset_checkpoint_interval_ms=60_000)
    assert "does not set it aside" in result.verdict.reason


def test_first_disk_of_a_replica_that_has_missed_all_records_is_not_new():
    """Broker 3 is away while the topics of the workload are created. Then the other replica of `pairs-1` loses its disk."""
    faults = [Fault(0, "kill", ("broker-3",), 2600), Fault(2500, "wipe", ("broker-2",), 10)]
    result = run(faults, brokers=3, clients=("producer-1", "founder", "writer"))
    assert not result.outcome, result.verdict.reason
    assert b"pairs-1: broker 3 is now the leader, and may lack committed records" in result.history


def test_restore_of_one_replica_does_not_excuse_the_silent_reuse_of_its_offsets(monkeypatch):
    def reuse_a_restored_offset(ending, problems):
        ledger = ending._ledger
        losses = ledger._world.machine("broker-2").disk.losses
        ledger.reused += [batch for batch in ledger.owed() if losses.took(Cause.OLDER_COPY, batch.folder, batch.place)]
        return silent_reuse(ending, problems)

    silent_reuse = HealingEnding._silent_reuse
    monkeypatch.setattr(HealingEnding, "_silent_reuse", reuse_a_restored_offset)
    monkeypatch.setattr(HealingRun, "_reported", lambda *_: None)
    faults = [Fault(1000, "copy-directory", ("broker-2",)), Fault(2500, "restore-directory", ("broker-2",), 10)]
    assert "another record has reused the offset" in run(faults, brokers=3).verdict.reason


def test_copy_is_not_the_last_one_after_the_other_replica_has_fetched_it_again(monkeypatch):
    def look(ending, problems):
        ledger = ending._ledger
        disks = [ledger._world.machine(name).disk for name in ("broker-2", "broker-3")]
        batches = [batch for batch in ledger.owed() if batch.folder.startswith("pairs-1")]
        last.extend(ledger.had_last_copy(disk, batch) for disk in disks for batch in batches)
        return silent_reuse(ending, problems)

    last, silent_reuse = [], HealingEnding._silent_reuse
    monkeypatch.setattr(HealingEnding, "_silent_reuse", look)
    result = run([Fault(2500, "wipe", ("broker-2",), 10)], brokers=3, clients=("producer-1", "founder", "writer"))
    assert not result.outcome, result.verdict.reason
    assert set(last) == {False}


@pytest.mark.parametrize(("missed_rounds", "guarantee"), [(0, None), (1, Guarantee.UNIQUE_IDS)])
def test_clone_that_learns_of_its_original_late_must_reject_itself_in_the_next_round(
    monkeypatch, missed_rounds, guarantee
):
    def late_namesakes(peers):
        is_due = peers._runtime.clock.running_ms >= SOON_MS + (missed_rounds + 1) * LEAST_INTERVAL_MS
        return namesakes(peers) if is_due else []

    namesakes = Peers._namesakes
    monkeypatch.setattr(Peers, "_namesakes", late_namesakes)
    result = run([Fault(1000, "clone", ("broker-3",), 2000, 0)], brokers=3)
    assert (broken_guarantee(result.verdict) if result.outcome else None) == guarantee, result.verdict.reason


def test_clone_is_not_blamed_while_no_controller_can_name_its_original(monkeypatch):
    """The controllers end after the clone has found the cluster, and before it has fetched the metadata."""

    def noting(peers, address, other):
        met_namesake(peers, address, other)
        if peers._identity.first is not None:
            rejected_ms.append(peers._runtime.clock.running_ms)

    rejected_ms, met_namesake = [], Peers._met_namesake
    monkeypatch.setattr(Peers, "_met_namesake", noting)
    for delay_ms in range(2, 30, 3):
        rejected_ms.clear()
        faults = [Fault(1000 + delay_ms, "kill", (f"broker-{number}",), 1800) for number in (1, 2)]
        faults.append(Fault(1000, "clone", ("broker-4",), 3500, 0))
        result = run(faults, brokers=4, features=[Feature.BOOTSTRAP_SERVERS])
        assert not result.outcome, result.verdict.reason
        if rejected_ms and rejected_ms[0] > NOTICED_MS:
            return
    pytest.fail("no clone has waited for a controller")
