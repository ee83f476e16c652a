"""The files of a failed `Cluster` tell the truth: to `tautolog check`, and in each try of a replay."""

import json
from pathlib import Path

import attrs
import pytest

from support.command import command
from support.lies import sets
from tautolog.protocol.messages import api_keys as keys
from tautolog.sim.plan import Plan
from tautolog.testing import Cluster, SimulatedKafka
from tautolog.testing.stateful.findings.failures import Findings

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(("retention_ms", "is_checked"), [(604_800_000, True), (1, False)])
def test_check_says_what_it_has_found_what_it_quotes_and_what_it_lacks(retention_ms, is_checked, lie):
    cluster = Cluster(SimulatedKafka(1))
    cluster.create_topic("audit")
    cluster.create_topic("orders", config={"retention.ms": retention_ms})
    cluster.start_producer("shop")
    lie(keys.PRODUCE, sets(base_offset=0))
    for topic in ("audit", "orders", "orders"):
        cluster.send("shop", topic)
    with pytest.raises(AssertionError, match="moved-record"):
        cluster.assert_holds()
    (history,) = Path().glob("*/*.jsonl")
    code, text = command("check", history, "--html", "page.html")
    assert code == 1
    assert any("quoted from the run" in line and "moved-record" in line for line in text.splitlines())
    assert ("found in the operations: no forbidden anomaly" not in text) is is_checked
    assert ("not checked: the topic orders, because retention may" not in text) is is_checked
    assert ("orders, because retention may" not in Path("page.html").read_text("utf-8")) is is_checked
    (result,) = json.loads(command("check", history, "--json")[1])["files"]
    assert (result["quoted"].startswith("moved-record"), "left_out" not in result) == (True, is_checked)


def test_history_of_a_failed_assertion_of_the_test_does_not_hold():
    with pytest.raises(KeyError), Cluster(SimulatedKafka(1)):
        raise KeyError
    code, text = command("check", *Path().glob("*/*.jsonl"))
    assert (code, "test-failed: KeyError (quoted from the run" in text) == (1, True)


def check_with_finding(finding, *, polls):
    calls = [("send", ["send", "t-0", 1], ["send", "t-0", [0, 1]])]
    if polls:
        calls.append(("poll", ["poll"], ["poll", {"t-0": [[0, 1]]}]))
    events = [
        {"process": 0, "type": kind, "f": function, "value": [value]}
        for function, *values in calls
        for kind, value in zip(("invoke", "ok"), values, strict=True)
    ]
    events.append({"process": "cluster", "type": "info", "f": "finding", "value": finding})
    Path("run.jsonl").write_text("\n".join(map(json.dumps, events)), encoding="utf-8")
    return command("check", "run.jsonl", "--rules", "at-least-once", "--html", "page.html")


@pytest.mark.parametrize("finding", [{"name": "lost", "text": "it is gone"}, "it is gone"])
def test_finding_of_any_shape_is_quoted(finding):
    code, text = check_with_finding(finding, polls=True)
    assert (code, "it is gone (quoted" in text) == (1, True)


def test_records_that_a_run_had_no_time_to_read_are_not_called_a_finding():
    code, text = check_with_finding({"name": "wrong", "text": "a step", "guarantee": "steps are right"}, polls=False)
    assert (code, "found in the operations: no forbidden anomaly" in text) == (1, True)
    assert "1 record was" not in Path("page.html").read_text("utf-8")


@pytest.mark.filterwarnings("ignore:this Kafka refuses")
def test_unread_partition_is_not_blamed_on_a_transaction_in_a_run_without_any(monkeypatch):
    monkeypatch.setattr("tautolog.testing.stateful.checks.inspection.RECOVERY_MS", 2000)
    cluster = Cluster(SimulatedKafka(1, config={"group.max.size": 1}))
    for topic in ("orders", "other"):
        cluster.create_topic(topic)
    cluster.start_producer("shop")
    cluster.start_consumer("first", "billing", ["orders"])
    cluster.wait(1000)
    cluster.pause_consumer("first")
    cluster.wait(7000)
    cluster.start_consumer("second", "billing", ["other"])
    cluster.poll("first")
    cluster.send("shop", "orders")
    assert "orders-0 is not read to its end;" in cluster._finish(None).cause.text


def steps_of_release_0_8():
    """They have no placement."""
    steps = [
        {"call": "create_topic", "arguments": {"topic": "orders", "replicas": 2}},
        {"call": "leader", "arguments": {"topic": "orders"}},
        {"call": "committed", "arguments": {"group": "billing", "topic": "orders"}},
    ]
    return Plan(
        0, settings={"fsync": "always", "configs": {}, "tautolog": "0.8.0"}, workload={"brokers": 3, "steps": steps}
    )


def test_both_commands_make_the_same_tries_with_one_placement_and_other_timings(monkeypatch):
    runs, finish = [], Findings.__init__
    monkeypatch.setattr(Findings, "__init__", lambda run, *args, **more: runs.append(run) or finish(run, *args, **more))
    Path("steps.json").write_text(steps_of_release_0_8().text(), encoding="utf-8")
    assert command("replay", "steps.json", "--tries", 2)[0] == 0
    command("test-broker", "--replay", "steps.json", "--tries", 3)
    digests, placement = [run.plan.digest for run in runs], runs[0].plan.workload["placement"]
    assert (digests[:3], len({*digests})) == (digests[3:], 3)
    assert placement.keys() == {"orders", "__consumer_offsets"}
    for run in runs:
        assert run.plan.workload["placement"] == placement
        assert run.story[1].endswith(f"ok: {placement['orders'][0][0][0]}")
    Path("try.json").write_text(runs[-1].plan.text(), encoding="utf-8")
    assert "the replay matches the saved run" in command("replay", "try.json")[1]


@pytest.mark.parametrize(
    ("part", "name", "value"), [("workload", "placement", {"orders": [1]}), ("settings", "timing", -1)]
)
def test_wrong_placement_or_timing_is_named(part, name, value):
    plan = steps_of_release_0_8()
    plan = attrs.evolve(plan, **{part: getattr(plan, part) | {name: value}})
    Path("steps.json").write_text(plan.text(), encoding="utf-8")
    code, text = command("replay", "steps.json")
    assert (code, f"'{name}'" in text) == (64, True)
