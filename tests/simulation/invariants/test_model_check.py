"""The models check runs: what a user sees of them, and that they change nothing else."""

import json
import re
from itertools import islice

import attrs
import pytest
from click.testing import CliRunner

from tautolog.campaign.executor import smaller
from tautolog.campaign.plans import known_bug, run_plan
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import make_run
from tautolog.campaign.swarm.features import Focus, draw_mix
from tautolog.campaign.tries import variations
from tautolog.cli.evidence.conform import conform
from tautolog.cli.evidence.replay import replay
from tautolog.invariants.refinement.cluster import DEFAULT_MODELS, ClusterTraces
from tautolog.net.server.node import Fsync
from tautolog.sim.blame import SimulatorError
from tautolog.sim.choices import Seeded
from tautolog.sim.faults import Fault
from tautolog.sim.plan import Plan, PlanError
from tautolog_checkers import Outcome, check_history
from tautolog_checkers.history.jsonl import read_lines
from tautolog_checkers.history.problems import Problems

pytestmark = pytest.mark.slow

CONSTANT = ["network", "disk", "cuts", "character", "workload"]
PLACE = r"this is a step of broker-\d( for \S+)? at \d+\.\d{3} s"


def with_settings(plan, **settings):
    return attrs.evolve(plan, settings={**plan.settings, **settings})


def small_plan(faults=(), brokers=3, clients=(), **settings):
    workload = {"profile": "cluster", "brokers": brokers, "seconds": 1, "clients": list(clients)}
    return Plan(0, faults, {"fsync": "always", "constant": CONSTANT, **settings}, workload=workload)


def drawn(focus=Focus.ANY, fsync=Fsync.ALWAYS, **options):
    mix = draw_mix(Seeded(1), fsync, focus=focus, features=[], brokers=2, seconds=1)
    return make_run(Seeded(1), PROFILES["swarm"], None, seed=1, mix=mix, plan=[], clients=["producer-1"], **options)


@pytest.fixture
def replayed(tmp_path):
    """Replays a plan, and returns the exit code and the output."""

    def run(plan, *options):
        (tmp_path / "plan.json").write_text(plan.text(), encoding="utf-8")
        arguments = [str(tmp_path / "plan.json"), *map(str, options)]
        ended = CliRunner().invoke(replay, arguments, standalone_mode=False, catch_exceptions=False)
        return ended.return_value, ended.output

    return run


def test_later_fetch_does_not_justify_a_commit(replayed, tmp_path):
    plan = with_settings(known_bug("ISR_MAXIMALITY"), models=["replication-elr"], checks="clients")
    code, output = replayed(plan, "--trace", tmp_path)
    assert code == 1
    assert re.search(rf"model replication-elr: advance_high_watermark\(.* is false for r=\d; {PLACE}", output), output
    trace = tmp_path / f"{plan.seed}-replication-elr.jsonl"
    assert "advance_high_watermark" in CliRunner().invoke(conform, [str(trace)], standalone_mode=False).output
    assert replayed(plan, "--with", "ISR_MAXIMALITY", "--tries", 0)[0] == 0


def test_single_voter_may_lose_the_epochs_that_it_has_not_synced():
    ends = [(300, "kill"), (320, "kill"), (340, "power-off")]
    faults = Fault(200, "disk-slow", ("broker-1",), 600, 300), *(Fault(*end, ("broker-1",), 1) for end in ends)
    plan = small_plan(faults, brokers=1, check_models=["quorum"], constant=["network", "workload"])
    for seed in range(24):  # the seed decides what the power cut keeps
        result = run_plan(attrs.evolve(plan, seed=seed))
        assert result.outcome is Outcome.HOLDS, result.verdict.reason


def test_named_model_checks_the_whole_run_with_its_minimum_isr(replayed):
    kills = [(500, "broker-2", 2500), (2000, "broker-3", 1000), (2000, "broker-4", 1000)]
    faults = [Fault(at_ms, "kill", (broker,), for_ms) for at_ms, broker, for_ms in kills]
    plan = small_plan(faults, 5, ["producer-1"], configs={"min.insync.replicas": "1"}, models=["replication-elr"])
    code, output = replayed(plan)
    assert code == 0, output
    assert re.search(r"^  model replication-elr: [1-9][\d,]* steps checked$", output, re.MULTILINE), output


def test_early_end_makes_the_verdict_unknown_only_if_the_plan_names_the_model(monkeypatch, replayed):
    monkeypatch.setattr("tautolog.invariants.refinement.quorum.MOST_EPOCHS", 1)
    faults = [Fault(600, "kill", ("@controller",), 3000)]
    usual = run_plan(small_plan(faults, check_models=["quorum"]))
    assert usual.outcome is Outcome.HOLDS
    assert sum(usual.models["quorum"].unchecked.values()) > 0
    code, output = replayed(small_plan(faults, models=["quorum"]))
    assert code == 2
    assert f"unknown: the trace of quorum ends early: {usual.models['quorum'].ended}" in output
    assert usual.digest in output


def test_named_model_that_has_nothing_to_check_makes_the_verdict_unknown():
    result = run_plan(small_plan(models=["transactions"]))
    assert (result.outcome, result.verdict.reason) == (Outcome.UNKNOWN, "the model transactions has checked no step")


def test_swarm_has_the_models_and_a_saved_plan_gets_no_new_one(replayed):
    result = drawn().execute()
    assert result.outcome is Outcome.HOLDS
    assert result.plan.settings["check_models"] == list(DEFAULT_MODELS)
    document = json.loads(replayed(result.plan, "--json")[1])
    assert document["models"]["replication-elr"]["checked"] == result.models["replication-elr"].checked > 0

    older = {name: value for name, value in result.plan.settings.items() if name != "check_models"}
    again = run_plan(attrs.evolve(result.plan, settings=older))
    assert (again.models, again.digest) == ({}, result.digest)
    assert "check_models" not in again.plan.settings


@pytest.mark.parametrize("focus", [Focus.HEALING, Focus.BLACKOUT])
def test_run_that_loses_records_on_purpose_has_no_model_of_a_whole_protocol(focus):
    result = drawn(focus, Fsync.INTERVAL).execute()
    assert result.models.keys().isdisjoint(DEFAULT_MODELS)


def test_rejection_is_the_finding_of_a_run_that_has_no_other_one():
    plan = with_settings(known_bug("QUORUM_PRE_VOTE"), models=[], check_models=["quorum"], checks="clients")
    assert run_plan(with_settings(plan, check_models=False)).outcome is Outcome.HOLDS
    result = run_plan(plan)
    assert result.outcome is Outcome.VIOLATED
    assert re.search(rf"model quorum: \w+\(.*\) is not enabled: .* does not hold; .*{PLACE}", result.verdict.reason)
    assert check_history(read_lines(result.history, Problems("run"))).reason == result.verdict.reason
    assert run_plan(result.plan).digest == result.digest


def test_rejection_shrinks():
    plan = with_settings(known_bug("QUORUM_PRE_VOTE"), models=[], check_models=["quorum"], checks="clients")
    needless = Fault(100, "pause", ("broker-2",), 10)
    shrunk = smaller(run_plan(attrs.evolve(plan, faults=[needless, *plan.faults])))
    assert "pause" not in shrunk.faults
    assert "model quorum: " in shrunk.verdict.reason


def test_trace_of_a_client_is_rejected_without_a_broker():
    """The model notices the loss only if the same producer goes on writing, so the test searches for such a run."""
    plan = with_settings(known_bug("KIP_106_CLEAN_ELECTION"), models=["idempotence"], checks="clients")
    reasons = (run_plan(variation).verdict.reason for variation in islice(variations(plan), 30))
    assert any(re.search(r"model idempotence: .*; this is a step at \d", reason) for reason in reasons)


def test_other_finding_comes_first_and_keeps_its_text_and_its_digest(replayed):
    plan = known_bug("KIP_106_CLEAN_ELECTION")
    plain = run_plan(plan)
    code, output = replayed(with_settings(plan, check_models=["replication-elr"]))
    assert code == 1
    assert plain.digest in output
    assert f"  found: {plain.verdict.reason}\n  also found: model replication-elr: " in output


def test_exception_of_a_translator_is_no_violation_and_hides_none(monkeypatch):
    monkeypatch.setattr(ClusterTraces, "traces", lambda _: {}["missing"])
    with pytest.raises(SimulatorError, match="not a broker: KeyError"):
        run_plan(small_plan(check_models=True))
    violated = run_plan(with_settings(known_bug("KIP_106_CLEAN_ELECTION"), check_models=["quorum"]))
    assert violated.outcome is Outcome.VIOLATED
    assert "KeyError" in violated.models["quorum"].ended


def test_replay_writes_traces_that_conform_and_keeps_its_digest(replayed, tmp_path):
    plan = run_plan(small_plan(clients=["producer-1"])).plan
    code, output = replayed(plan, "--trace", tmp_path / "traces")
    assert (code, output.splitlines()[-1]) == (0, "the replay matches the saved run")
    files = sorted((tmp_path / "traces").iterdir())
    assert {"0-quorum.jsonl", "0-replication-elr.jsonl", "0-idempotence.jsonl"} <= {file.name for file in files}
    assert {CliRunner().invoke(conform, [str(file)], standalone_mode=False).return_value for file in files} == {0}


def test_swarm_cannot_have_a_model_of_the_clients():
    with pytest.raises(PlanError, match="names the model groups, which can follow only the clients of a fixed"):
        run_plan(with_settings(known_bug("KAFKA_15351_REMOTE_START"), models=["groups"]))


@pytest.mark.parametrize("value", ["quorum", ["delay"], 1, [["quorum"]]])
def test_wrong_names_of_models_are_refused(value):
    with pytest.raises(PlanError, match=r"wrong setting 'check_models'.* a list of names among quorum, "):
        run_plan(small_plan(check_models=value))
