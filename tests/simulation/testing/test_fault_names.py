"""Each fault has one name in all tools, and stored plans keep their meanings."""

import json
import time
import zlib
from unittest.mock import Mock

import attrs
import pytest

from support.command import command
from tautolog.local import chaos
from tautolog.local.programs import names
from tautolog.local.programs.faults import choose
from tautolog.sim import faults, plan
from tautolog.testing import Cluster, Scenario, SimulatedKafka
from tautolog.testing.scenarios.drawn_plans import empty_plan
from tautolog.testing.simulation.exploring import Explorer
from tautolog.testing.simulation.run import Settings
from tautolog.testing.stateful.brokers.simulator import EFFECTS

SPELLINGS = ["cut-off", "cut_off"]


@pytest.mark.slow
@pytest.mark.parametrize("tool", [chaos.NAMES, names.NAMES, faults.NAMES, ", ".join(EFFECTS)])
def test_each_tool_offers_the_common_faults_under_the_same_names(tool):
    assert {"kill", "pause", "cut-off"} <= set(str(tool).split(", "))
    assert "_" not in str(tool)


def test_a_fault_of_cluster_that_is_one_fault_of_the_simulator_has_its_name():
    """The clocks are left out, because `Cluster` has a name for each direction of `clock-jump`."""
    for name, (effect, *more) in EFFECTS.items():
        if not more and not effect.peers and not name.startswith("clock-"):
            assert effect.kind == name


@pytest.mark.parametrize("name", SPELLINGS)
def test_chaos_cuts_off_and_reports_the_word_that_it_was_given(name):
    cluster, recorder = Mock(), Mock()
    stopping = Mock(wait=lambda _: cluster.cause.called)
    causing = chaos.Chaos(cluster, 1, [name], recorder)
    causing.run(lambda: 1, 3600, stopping)
    assert [call.args for call in cluster.cause.call_args_list] == [("cut_off", [1]), ("resume", [1])]
    assert causing.counts == {name: 1}
    recorder.event.assert_any_call("nemesis", "info", name, ["broker-1"])


@pytest.mark.parametrize("given", [["cut-off", "fail-commit"], ["cut_off", "fail_commit"]])
def test_application_test_keeps_the_keys_of_its_results(given):
    assert choose(given, None)[0] == ["cut_off", "fail_commit"]
    code, text = command("test", "--topic", "orders", "--faults", ",".join(given), "true")
    assert (code, "give --results" in text) == (64, True), "the command has not gone past the faults"


@pytest.mark.parametrize(
    "arguments",
    [("test", "--faults", "isolate", "true"), ("record", "--chaos", "isolate")],
    ids=lambda arguments: arguments[0],
)
def test_unknown_fault_is_refused_with_the_names(arguments):
    code, text = command(*arguments)
    assert code == 64
    assert "there is no fault 'isolate'; choose from kill, " in text
    assert "cut-off" in text


@pytest.mark.parametrize(
    ("name", "former"), [("cut-off", "isolate"), ("fill-disk", "disk-full"), ("fail-sync", "sync-error")]
)
def test_stored_plan_gets_the_current_name_and_does_not_look_edited(name, former):
    fault = faults.Fault(9, name, ("broker-1",), 5, 1)
    current = attrs.evolve(empty_plan("cluster", 0, 1, ()), faults=(fault,)).with_checksums()
    stored = json.loads(current.text())
    stored["faults"][0]["kind"] = former
    stored["settings"]["checksums"]["faults"] = f"{zlib.crc32(json.dumps(stored['faults']).encode()):08x}"
    assert plan.from_json(stored).text() == current.text()
    stored["faults"][0]["at_ms"] += 1
    assert plan.from_json(stored).edited() == ["faults"]


def test_isolate_is_a_fault_of_cluster_only():
    with pytest.raises(ValueError, match=r"there is no fault 'isolate'; choose from .*cut-off"):
        Scenario().fault("isolate", "broker-1", for_ms=10)
    with pytest.raises(ValueError, match=r"expected a list with some of .*cut-off"):
        Settings(1, ["isolate"])


def test_cut_of_the_simulator_still_needs_two_machines():
    scenario = Scenario()
    scenario.fault("cut-off", "broker-1", for_ms=10)
    with pytest.raises(ValueError, match="cut needs two different machines"):
        scenario.fault("cut", "broker-1", for_ms=10)


@pytest.mark.parametrize(("name", "is_reached"), [("cut-off", False), ("cut_off", False), ("isolate", True)])
def test_cluster_cuts_off_from_clients_and_isolates_from_brokers(name, is_reached):
    with Cluster(SimulatedKafka(1)) as cluster:
        cluster.create_topic("orders")
        cluster.start_producer("shop")
        cluster.fault(name, 1)
        assert cluster.send("shop", "orders").ok == is_reached


@pytest.mark.slow
def test_simulated_test_has_the_same_run_with_each_spelling(tmp_path):
    def sleeps(world):
        world.host("shop").run(lambda: time.sleep(2))
        world.healed()

    first, *others = (
        Explorer(sleeps, Settings(1, [name], fault_seconds=1), "test", tmp_path).explore() for name in SPELLINGS
    )
    assert (first.failure, first.faults > 0) == ("", True)
    assert [report.digests for report in others] == [first.digests]
