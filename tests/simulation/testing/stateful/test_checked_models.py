"""With `check_models`, the proved models check a simulated `Cluster`."""

import json
import re

import attrs
import pytest
from click.testing import CliRunner

from tautolog.cli.evidence.conform import conform
from tautolog.cli.evidence.replay import replay
from tautolog.invariants.refinement.cluster import DEFAULT_MODELS, ClusterTraces
from tautolog.sim.blame import SimulatorError
from tautolog.sim.plan import read
from tautolog.testing import Cluster, KafkaMachine, SimulatedKafka
from tautolog.testing.stateful.findings.replay import run_steps
from tautolog_checkers import Outcome

pytestmark = pytest.mark.slow

TIME = r"at \d+\.\d{3} s"


@pytest.fixture(autouse=True)
def in_a_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def kill_both_leaders(**options):
    return kill_both_leaders_of(Cluster(SimulatedKafka(**options)))


def kill_both_leaders_of(cluster):
    """The steps of the stateful test in the tutorial."""
    with cluster:
        cluster.create_topic("orders", replicas=2, config={"min.insync.replicas": 1})
        cluster.start_producer("shop")
        for turn in range(2):
            cluster.fault("kill", cluster.leader("orders").value, for_ms=2000)
            cluster.wait(1500)
            if not turn:
                cluster.send("shop", "orders")
    return cluster


def send_below_the_minimum_isr(**options):
    with Cluster(SimulatedKafka(**options)) as cluster:
        cluster.create_topic("orders", replicas=2)
        cluster.start_producer("shop", idempotent=False, acks=1)
        cluster.fault("stop", "follower", for_ms=2000)
        cluster.wait(1000)
        cluster.send("shop", "orders")


def failure(steps, **options):
    with pytest.raises(AssertionError) as raised:
        steps(**options)
    return str(raised.value).splitlines()


def test_lost_record_comes_first_and_the_forbidden_election_follows():
    plain = failure(kill_both_leaders, without=["KIP_106_CLEAN_ELECTION"])
    checked = failure(kill_both_leaders, without=["KIP_106_CLEAN_ELECTION"], check_models=True)
    assert plain[1].startswith("lost-record: ")
    assert checked[:2] == plain[:2]
    assert re.fullmatch(rf"also found: model replication-elr: elect_leader.* for orders-0 {TIME}", checked[2])


def test_forbidden_step_fails_a_run_that_loses_nothing_and_its_steps_fail_again(tmp_path):
    without = ["KIP_966_HIGH_WATERMARK_MIN_ISR"]
    send_below_the_minimum_isr(without=without)
    lines = failure(send_below_the_minimum_isr, without=without, check_models=True)
    assert re.search(rf"replication-elr: advance_high_watermark.* does not hold; .* broker-\d for \S+ {TIME}", lines[1])

    path = tmp_path / lines[-1].removeprefix("replay: tautolog replay ")
    assert json.loads(path.read_text(encoding="utf-8"))["settings"]["check_models"] == list(DEFAULT_MODELS)
    ended = CliRunner().invoke(replay, [str(path), "--trace", "traces"], standalone_mode=False)
    assert (ended.return_value, ended.output.splitlines()[-1]) == (1, "the replay matches the saved run")
    assert CliRunner().invoke(conform, ["traces/0-replication-elr.jsonl"], standalone_mode=False).return_value == 1

    plan = read(path)
    older = {name: value for name, value in plan.settings.items() if name != "check_models"}
    assert run_steps(attrs.evolve(plan, settings=older))[0].outcome is Outcome.HOLDS


def test_run_that_holds_says_what_each_model_has_checked():
    reports = kill_both_leaders(check_models=True).model_reports
    assert list(reports) == list(DEFAULT_MODELS)
    assert reports["replication-elr"].checked > 0


def test_report_names_an_unclean_election_that_the_config_allows():
    cluster = Cluster(SimulatedKafka(config={"unclean.leader.election.enable": True}, check_models=True))
    with pytest.raises(AssertionError, match="lost-record"):
        kill_both_leaders_of(cluster)
    report = cluster.model_reports["replication-elr"]
    assert report.rejection is None
    assert re.search(r"steps checked; .*because .*unclean", str(report))


def test_exception_of_a_translator_is_no_broken_guarantee(monkeypatch):
    monkeypatch.setattr(ClusterTraces, "traces", lambda _: {}["missing"])
    with pytest.raises(SimulatorError, match="not a broker: KeyError"):
        Cluster(SimulatedKafka(1, check_models=True)).assert_holds()


def test_each_machine_has_the_models_unless_its_target_chooses():
    class Own(KafkaMachine):
        target = SimulatedKafka(1)

    assert Own()._rule_options.target.check_models is True
    assert Own(SimulatedKafka(check_models=["quorum"]))._rule_options.target.check_models == ["quorum"]


@pytest.mark.parametrize("value", ["quorum", ["groups"], 1])
def test_wrong_choice_of_models_is_refused(value):
    with pytest.raises(ValueError, match=r"check_models=.*: expected true, false, or a list of names among quorum"):
        SimulatedKafka(check_models=value)
