"""Hypothesis draws plans for the simulated brokers. `tautolog replay` runs a plan that fails again."""

import inspect
from pathlib import Path

import attrs
import pytest
from click.testing import CliRunner
from hypothesis import Phase, given, settings

from support.sizes import size, sweep
from tautolog.campaign.plans import run_plan
from tautolog.cli.evidence.replay import replay
from tautolog.sim.faults import Fault
from tautolog.sim.plan import read
from tautolog.testing import Scenario, assert_plan_holds, plans

pytestmark = pytest.mark.slow


@settings(max_examples=size(3, 50), phases=[Phase.generate, Phase.shrink])
@given(plan=plans("cluster"))
def test_three_brokers_keep_their_guarantees(plan):
    assert_plan_holds(plan)


def test_failing_plan_is_saved_and_fails_again(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    @settings(max_examples=50, phases=[Phase.generate], database=None)
    @given(plan=plans("control-unsynced"))
    def check(plan):
        assert_plan_holds(plan)

    with pytest.raises(AssertionError, match="broken guarantee: ") as failure:
        check()
    path = str(failure.value).rpartition("\nreplay: tautolog replay ")[2]
    again = CliRunner().invoke(replay, [path], standalone_mode=False)
    assert again.return_value == 1
    assert again.output.endswith("the replay matches the saved run\n")


@sweep()
@pytest.mark.parametrize("profile", ["calm", "transactions", "share-groups"])
def test_plan_has_only_clients_of_its_profile(profile):
    @settings(max_examples=2, phases=[Phase.generate], database=None)
    @given(plan=plans(profile))
    def check(plan):
        assert plan.settings["constant"] == [], "only the shrinker may take the chance out of a run"
        pauses = [Fault(500, "pause", (name,), 100) for name in plan.workload["clients"]]
        assert run_plan(attrs.evolve(plan, faults=pauses)).faults == {"pause": len(pauses)}

    check()


def test_scenario_of_maintenance_has_the_clients_that_move_and_update():
    scenario = Scenario("maintenance")
    for client in ("operator", "updater"):
        scenario.fault("pause", client, for_ms=1)  # a machine that is not in the run is refused
    scenario.assert_holds()


def test_unknown_profile_is_refused():
    @given(plan=plans("none"))
    def check(plan):
        assert_plan_holds(plan)

    with pytest.raises(ValueError, match="there is no profile 'none'; choose one of default, "):
        check()


def test_scenario_without_a_protection_goes_on_until_a_client_has_lost_a_record(tmp_path, monkeypatch):
    def kill_three_leaders(**options):
        scenario = Scenario(brokers=5, **options)
        for _ in range(3):
            scenario.fault("kill", "@leader", for_ms=2000)
            scenario.wait(600)
        scenario.assert_holds()

    monkeypatch.chdir(tmp_path)
    kill_three_leaders()
    with pytest.raises(AssertionError, match=r"(?m)^(vanished|lost-write): ") as failure:
        kill_three_leaders(without=["KIP_106_CLEAN_ELECTION"])
    assert "broker-failed" not in str(failure.value)
    plan = read(Path(str(failure.value).rpartition("tautolog replay ")[2]))
    assert run_plan(plan).digest == plan.digest


def test_loss_in_a_scenario_drops_only_its_share_of_the_segments(monkeypatch):
    results = []
    monkeypatch.setattr(inspect.getmodule(Scenario), "assert_plan_holds", lambda plan: results.append(run_plan(plan)))
    for per_million in (1, 1_000_000):
        scenario = Scenario("default")
        scenario.fault("loss", "producer-1", "broker-1", for_ms=2500, amount=per_million)
        scenario.assert_holds()
    small_loss, blackout = (result.history.count(b'"send"') for result in results)
    assert small_loss > 2 * blackout > 0


@pytest.mark.parametrize(
    ("step", "text"),
    [
        (lambda scenario: scenario.fault("explode", "broker-1", for_ms=1), "no fault 'explode'"),
        (lambda scenario: scenario.fault("cut", "broker-1", for_ms=1), "cut"),
        (lambda scenario: scenario.fault("cut", "broker-1", "broker-1", for_ms=1), "two different machines"),
        (lambda scenario: scenario.fault("wipe", "@node", for_ms=1), "no role @node"),
        (lambda scenario: scenario.fault("clock-jump", "@brokers", for_ms=1), "needs an amount"),
        (lambda scenario: scenario.fault("kill", "@leader", for_ms=1, amount=3), "has no amount"),
        (lambda _: Scenario("swarm"), "draws its own"),
        (lambda scenario: scenario.wait(-1), "cannot go back"),
    ],
)
def test_wrong_step_of_a_scenario_is_refused_at_once(step, text):
    with pytest.raises(ValueError, match=text):
        step(Scenario())


def test_each_failing_test_keeps_its_files_and_names_only_what_has_happened(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    messages = {}
    for seed in (1, 2):
        monkeypatch.setenv("PYTEST_CURRENT_TEST", f"test_mine.py::test_wipe[{seed}] (call)")
        scenario = Scenario("default", seed=seed)
        scenario.fault("pause", "@follower", for_ms=1)  # a single broker has none
        scenario.fault("wipe", "@leader", for_ms=100)
        with pytest.raises(AssertionError) as failure:
            scenario.assert_holds()
        messages[seed] = str(failure.value)
    for seed, message in messages.items():
        assert read(Path(message.rpartition("tautolog replay ")[2])).seed == seed
        assert Path(message.partition("\npicture: ")[2].partition("\n")[0]).is_file()
        assert "wipe: broker-1" in message
        assert "pause" not in message
        assert "broker-failed" in message
        assert "never polled" not in message  # the run has ended before the last reads
