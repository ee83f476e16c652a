"""`tautolog replay` repeats a run, and says in one sentence why a file is not a plan."""

import json
import re
from pathlib import Path

import attrs
import pytest
from click.testing import CliRunner

from tautolog import __version__
from tautolog.campaign.digests import old_digest_of
from tautolog.campaign.plans import differences, run_plan
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import run_seed
from tautolog.cli.errors import Usage
from tautolog.cli.evidence.replay import replay
from tautolog.sim.faults import Fault
from tautolog.sim.plan import Plan, read

FIX = "KIP_106_CLEAN_ELECTION"


def fault(kind, amount, *target):
    return {"at_ms": 1000, "kind": kind, "target": target, "for_ms": 100, "amount": amount}


@pytest.fixture(scope="module")
def violated():
    """The plan of a short run that violates a guarantee."""
    result = run_seed(5, attrs.evolve(PROFILES["control-unsynced"], seconds=3), without=[FIX])
    return result.plan


@pytest.fixture
def run(tmp_path):
    def command(content, *arguments):
        path = tmp_path / "plan.json"
        path.write_text(content if isinstance(content, str) else json.dumps(content), encoding="utf-8")
        return CliRunner().invoke(replay, [str(path), *arguments], standalone_mode=False)

    return command


@pytest.mark.slow
def test_plan_gives_the_same_run_again(violated, run):
    again = run(violated.text())
    assert again.return_value == 1, again.output
    assert f"seed 5: violated {violated.digest} " in again.output
    assert again.output.endswith("the replay matches the saved run\n")


@pytest.mark.slow
def test_page_shows_the_same_run(violated, run, tmp_path):
    page = tmp_path / "run.html"
    again = run(violated.text(), "--html", str(page))
    assert again.output.endswith("the replay matches the saved run\n")
    words = page.read_text(encoding="utf-8")
    assert "<h1>Violated</h1>" in words
    assert "this operation shows the violation" in words


@pytest.mark.slow
def test_replay_says_what_differs(violated, run):
    plan = {**violated.as_json(), "settings": {"fsync": "always", "constant": [], "tautolog": "0.0.1"}, "digest": "00"}
    answer = json.loads(run(plan, "--with", FIX, "--json", "--tries", "0").output)
    assert answer["verdict"] == "holds"
    assert answer["without"] == []
    fix, version = answer["differences"]
    assert FIX in fix
    assert "0.0.1" in version
    assert __version__ in version


@pytest.mark.slow
@pytest.mark.parametrize(
    ("edit", "difference"),
    [
        (lambda plan: plan["settings"].update(fsync="always"), "'fsync' was edited"),
        (lambda plan: plan["settings"].update(configs={"message.max.bytes": "100"}), "'configs' was edited"),
        (lambda plan: plan["workload"].update(clients=["producer-1"]), "'clients' was edited"),
        (lambda plan: plan["faults"].clear(), "'faults' was edited"),
        (lambda plan: plan["without"].clear(), "'without' was edited"),
        (lambda plan: plan.update(seed=6), "'seed' was edited"),
    ],
)
def test_replay_names_the_edited_entry(edit, difference, violated, run):
    plan = json.loads(violated.text())
    edit(plan)
    assert f"the replay differs from the saved run: {difference}\n" in run(plan, "--tries", "0").output


@pytest.mark.slow
def test_replay_names_the_code_only_if_the_checksums_show_no_edit(violated, run):
    plan = attrs.evolve(violated, digest="00").as_json()
    assert run(plan).output.endswith(": the plan was not edited, so the code of Tautolog has changed\n")
    del plan["settings"]["checksums"]
    assert run(plan).output.endswith(": the plan was edited, or the code of Tautolog has changed\n")


@pytest.mark.slow
def test_plan_of_a_replay_has_new_checksums(violated):
    assert run_plan(attrs.evolve(violated, seed=6)).plan.edited() == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "problem"),
    [
        ({"version": 9}, "has version 9, but this version of Tautolog reads version 1"),
        ({"version": True}, "has version true"),
        ({"workload": {"profile": "calm", "brokers": 1, "seconds": 1, "clients": [1]}}, "without a list of 'clients'"),
        ({"workload": {"profile": "calm", "second": 1}}, "has a workload with an unknown entry: second"),
        ({"faults": [fault("clock-drift", -1_000_000, "broker-1")]}, "has a fault with a wrong time or amount"),
        ({"faults": [fault("latency", -500, "broker-1", "producer-1")]}, "has a fault with a wrong time or amount"),
        ({"faults": [fault("clock-forward", 10**30, "broker-1")]}, "exceeds the limit"),
        ({"faults": [fault("clock-back", -(10**30), "broker-1")]}, "exceeds the limit"),
        ({"faults": [fault("wipe", 0, "producer-1")]}, "wipe on the client producer-1, but it needs a broker"),
        ({"faults": [fault("fill-disk", 0, "producer-1")]}, "but it needs a broker"),
        ({"workload": {"profile": "calm", "brokers": 1, "seconds": 1, "clients": ["x"]}}, "has the client x, which"),
        ({"workload": {"test": "tests/test_x.py::test_x"}}, "belongs to a simulated test"),
        ({"workload": {"profile": "none"}}, "has an unknown profile: none"),
        ({"workload": {"profile": "calm", "brokers": 0}}, "has a workload with a wrong 'brokers': 0"),
        ({"settings": {"config": {}}}, "has an unknown setting: config"),
        ({"settings": {}}, "has a wrong setting 'fsync': None"),
        ({"settings": {"fsync": "never"}}, "has a wrong setting 'constant': None"),
        ({"settings": {"fsync": "never", "constant": [], "configs": {"x": "1"}}}, "Unknown broker config name: x"),
        ({"settings": {"fsync": "never", "constant": [], "configs": {"x": 1}}}, "has a wrong setting 'configs'"),
        ({"settings": {"fsync": "never", "constant": [], "models": ["x"]}}, "has a wrong setting 'models': ['x']"),
        ({"settings": {"fsync": "never", "constant": [], "members": {"a": {"x": 1}}}}, "has a wrong setting 'members'"),
        ({"settings": {"fsync": "never", "constant": [], "checksums": 1}}, "has a wrong setting 'checksums': 1"),
        ({"settings": {"fsync": "never", "constant": [], "guarantee": []}}, "has a wrong setting 'guarantee': []"),
        ({"without": ["X"]}, "disables X"),
        ({"faults": [{"at_ms": 1, "kind": "cut", "target": ["a"], "for_ms": 1, "amount": 0}]}, "wrong target"),
        ({"faults": [{"at_ms": 1, "kind": "kill", "target": ["a"], "for_ms": 1, "amount": 0}]}, "has a fault on a,"),
    ],
)
def test_wrong_plan_is_refused_in_one_sentence(change, problem, violated, run):
    refused = run(violated.as_json() | change).exception
    assert isinstance(refused, Usage)
    assert problem in refused.message
    assert "\n" not in refused.message


def test_plan_with_too_many_brokers_is_refused(violated, run):
    refused = run(violated.as_json() | {"workload": {**violated.workload, "brokers": 100}}).exception
    assert "100 brokers, but the limit is 99" in refused.message


def test_cut_file_is_refused(violated, run):
    refused = run(violated.text()[:200]).exception
    assert isinstance(refused, Usage)
    assert "not valid JSON" in refused.message


@pytest.mark.slow
def test_name_of_a_protection_runs_its_known_bug():
    name = "ISR_MAXIMALITY"
    shown = CliRunner().invoke(replay, [name], standalone_mode=False)
    assert shown.return_value == 1, shown.output
    assert "broken guarantee: " in shown.output
    assert "saved run" not in shown.output
    mended = CliRunner().invoke(replay, [name, "--with", name, "--tries", "0"], standalone_mode=False)
    assert mended.return_value == 0, mended.output


@pytest.fixture(scope="module")
def missing():
    """A saved failure whose power cut now comes just before the first acknowledgement, so that it loses nothing."""
    workload = {"profile": "control-unsynced", "brokers": 1, "seconds": 1, "clients": ["producer-1"]}
    cut = Fault(900, "power-off", ("broker-1",), 100)
    failure = run_plan(Plan(0, (cut,), {"fsync": "never", "constant": []}, (FIX,), workload))
    assert failure.plan.settings["guarantee"]
    events = map(json.loads, failure.history.splitlines())
    sent_ms = next(event["time"] for event in events if event["type"] == "invoke") // 1_000_000
    return attrs.evolve(failure.plan, faults=(attrs.evolve(cut, at_ms=sent_ms),)).with_checksums()


def test_replay_that_differs_and_holds_tries_again(missing, run):
    found = run(missing.text())
    assert (found.return_value, "\nreproduced in try " in found.stdout) == (1, True)
    assert run(missing.text(), "--tries", "0").return_value == 0


@pytest.mark.slow
def test_try_that_finds_the_failure_is_saved_and_drawn(missing, run, tmp_path):
    out, page = tmp_path / "new.json", tmp_path / "new.html"
    found = run(missing.text(), "--out", str(out), "--html", str(page))
    assert found.return_value == 1
    assert "\nreproduced in try " in found.output
    assert "<h1>Violated</h1>" in page.read_text(encoding="utf-8")
    again = run(read(out).text())
    assert (again.return_value, again.output.splitlines()[-1]) == (1, "the replay matches the saved run")


@pytest.mark.slow
def test_fixed_failure_is_not_reproduced(missing, run, tmp_path):
    fixed = attrs.evolve(missing, settings={**missing.settings, "fsync": "always"})
    ended = run(fixed.text(), "--tries", "2", "--out", str(tmp_path / "new.json"))
    assert (ended.return_value, ended.stdout.splitlines()[-1]) == (0, "not reproduced in 2 tries")
    assert not (tmp_path / "new.json").exists()


@pytest.mark.slow
def test_saved_run_is_reproduced_without_a_try_even_if_its_guarantee_is_reworded(missing, run):
    saved = run_plan(attrs.evolve(missing, faults=(attrs.evolve(missing.faults[0], at_ms=900),))).plan
    ended = json.loads(run(saved.with_guarantee("an earlier wording").text(), "--tries", "1", "--json").stdout)
    assert (ended["reproduced"], ended["tries"]) == (True, 0)


@pytest.mark.slow
def test_replay_is_unknown_if_no_run_injects_any_fault(missing, run):
    waiting = attrs.evolve(missing.faults[0], on="vote", skip=50)
    ended = run(attrs.evolve(missing, faults=(waiting,)).text(), "--tries", "2")
    assert (ended.return_value, "no run has injected a fault" in ended.stdout) == (2, True)
    assert "faults that this run did not inject: power-off" in ended.stderr
    partly = attrs.evolve(missing, faults=(waiting, *missing.faults))
    assert run(partly.text(), "--tries", "0").return_value == 0


@pytest.mark.slow
def test_known_bug_gets_tries_and_is_unknown_if_it_does_not_show(missing, monkeypatch):
    monkeypatch.setattr("tautolog.campaign.plans.known_bug", lambda _: missing)
    assert CliRunner().invoke(replay, [FIX], standalone_mode=False).return_value == 1
    ended = CliRunner().invoke(replay, [FIX, "--tries", "0", "--json"], standalone_mode=False)
    assert (ended.return_value, json.loads(ended.output)["verdict"]) == (2, "unknown")


@pytest.mark.slow
def test_digest_of_an_earlier_release_is_recognized(missing, run, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr("tautolog.campaign.runs.base.digest_of", old_digest_of)
        old = run_plan(missing).plan
    assert old.digest != run_plan(missing).digest
    assert run(old.text()).output.endswith("the replay matches the saved run\n")


def test_untouched_plan_of_a_release_is_not_called_edited():
    saved = [read(path) for path in (Path(__file__).parents[2] / "fixtures" / "releases").glob("*/plan.json")]
    with_drill = attrs.evolve(saved[0], workload={**saved[0].workload, "drill": "store"})
    for plan in [*saved, with_drill]:
        assert "was edited" not in "".join(differences(plan, attrs.evolve(plan, digest="00")))


def test_wrong_out_is_refused_before_any_run(run, tmp_path):
    for out in (tmp_path, tmp_path / "absent" / "new.json", "-"):
        assert "expected the name of a file" in run("{}", "--out", str(out)).exception.message
    assert "is not a plan" in run("{}", "--out", str(tmp_path / "plan.json")).exception.message
    assert "need different files" in run("{}", "--out", "same", "--html", "same").exception.message


def test_page_must_not_replace_the_plan_or_the_json(run, tmp_path):
    assert "is not an HTML page" in run("{}", "--html", str(tmp_path / "plan.json")).exception.message
    assert "both need standard output" in run("{}", "--html", "-", "--json").exception.message


@pytest.mark.parametrize(
    ("name", "advice"),
    [("5.jsonl", "the plan of this run is 5.json"), ("kip_101", "prints the full names"), ("6.json", "directory$")],
)
def test_something_else_than_a_plan_gets_advice(name, advice, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for saved in ("5.json", "5.jsonl"):
        (tmp_path / saved).write_text("{}\n{}\n")
    with pytest.raises(Usage, match=advice):
        replay.main([name], standalone_mode=False)


def test_client_that_the_run_does_not_have_is_named(run):
    workload = {"profile": "swarm", "brokers": 1, "seconds": 1, "features": [], "clients": ["producer-1", "prodcer-2"]}
    ended = run(Plan(0, settings={"fsync": "always", "constant": []}, workload=workload).text())
    assert ended.stderr == "tautolog: the plan names clients that this run does not have: prodcer-2\n"


@pytest.mark.parametrize(
    ("member", "clients", "notices"),
    [
        ("group-1-member-7", ["group-1-member-7"], []),
        ("group-1-member-7", [], ["members"]),
        ("producer-1", ["producer-1"], ["members"]),
        ("group-9-member-1", ["group-9-member-1"], ["clients", "members"]),
    ],
)
def test_member_that_the_run_does_not_have_is_named(run, member, clients, notices):
    workload = {"profile": "default", "brokers": 1, "seconds": 1, "clients": clients}
    settings = {"fsync": "always", "constant": [], "members": {member: {"instance_id": "one"}}}
    ended = run(Plan(0, settings=settings, workload=workload).text())
    assert ended.return_value in {0, 2}, ended.exception
    assert re.findall(f"the plan names (.+) that this run does not have: {member}", ended.stderr) == notices


@pytest.mark.slow
def test_saved_plan_may_keep_clients_for_other_seeds(run):
    workload = {"profile": "default", "brokers": 1, "seconds": 1, "clients": ["producer-1", "producer-9"]}
    plan = Plan(0, settings={"fsync": "always", "constant": []}, workload=workload)
    assert run(plan.with_checksums().text()).stderr == ""


@pytest.mark.slow
def test_plan_with_a_drill_opens_and_is_unknown(run):
    workload = {"profile": "swarm", "brokers": 1, "seconds": 1, "clients": [], "focus": "groups", "features": []}
    plan = {"version": 1, "seed": 0, "settings": {"fsync": "always", "constant": []}, "without": [], "faults": []}
    done = run(plan | {"workload": workload | {"drill": "relay"}, "digest": ""})
    assert done.return_value == 2, done.exception
    assert "the drill 'relay' that found it is now a test\n" in done.output
    done = run(plan | {"workload": workload | {"drill": "store"}, "digest": ""})
    assert (Path(__file__).parents[3] / re.search(r"`pytest (.*?)`", done.output)[1]).is_file()
