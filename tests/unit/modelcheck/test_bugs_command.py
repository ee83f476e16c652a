"""The command `bugs`, and the files of `explore`: HTML pages, traces and random walks."""

import json

import attrs
import pytest
from click.testing import CliRunner

from support.small_models import TOKEN
from tautolog.cli.main import tautolog
from tautolog.core.runtime.protections import Protection
from tautolog_modelcheck.explore.liveness import check_liveness
from tautolog_modelcheck.explore.search import explore, with_liveness
from tautolog_modelcheck.html_report import violation_page
from tautolog_modelcheck.traces import cycle_lines
from tautolog_spec import bugs, models
from tautolog_spec.bugs import BUGS, Bug, Fix
from tautolog_spec.language import TRUE, Liveness
from tautolog_spec.language.models import LanguageError

pytestmark = pytest.mark.slow

KIP_101 = "KIP_101_TRUNCATE_BY_EPOCH"


def run(*arguments):
    result = CliRunner().invoke(tautolog, [str(one) for one in arguments], standalone_mode=False)
    return (result.exception or result.return_value), result.output


@pytest.fixture
def token(monkeypatch):
    """Replace every model by the token model."""
    monkeypatch.setattr(models, "load", lambda _: attrs.evolve(TOKEN, name="token"))


def test_the_list_has_a_row_for_every_bug():
    code, output = run("bugs")
    rows = [line.split("\t") for line in output.splitlines()]
    assert code == 0
    assert [(row[0], row[1], row[2], row[3]) for row in rows] == [
        (str(one.fix), one.model, one.guarantee, str(one.steps)) for one in BUGS
    ]
    assert all(row[4] == (one.failing or "-") for row, one in zip(rows, BUGS, strict=True))
    assert "consecution grant_vote chosen_votes (of quorum)" in output


def test_the_list_as_json():
    code, output = run("bugs", "--json")
    found = json.loads(output)["bugs"]
    assert code == 0
    assert [one["fix"] for one in found] == [str(one.fix) for one in BUGS]
    assert set(found[0]) == {
        *(
            "fix",
            "title",
            "description",
            "sources",
            "model",
            "guarantee",
            "bounds",
            "steps",
            "obligation",
            "proof",
            "in_broker",
        ),
    }
    assert {one["fix"] for one in found if one["in_broker"]} == set(Protection)
    proofs = {one["fix"]: one["proof"] for one in found}
    assert proofs["QUORUM_UP_TO_DATE_VOTE"] == "quorum"
    assert proofs[KIP_101] == "replication"
    assert proofs["KIP_279_EPOCH_LOOKUP"] is None


def test_the_failing_proof_may_belong_to_another_model():
    code, output = run("bugs", "QUORUM_UP_TO_DATE_VOTE")
    assert code == 0
    assert "this obligation fails: consecution grant_vote chosen_votes" in output
    assert "tautolog prove quorum --without QUORUM_UP_TO_DATE_VOTE" in output


def test_only_bugs_of_the_broker_can_be_simulated():
    code, output = run("bugs", "KAFKA_19859_START_NEVER_BACK")
    assert code == 0
    assert "run:" not in output


def test_one_bug_with_its_trace(tmp_path):
    page = tmp_path / "page.html"
    code, output = run("bugs", KIP_101, "--html", page)
    one = bugs.find_bug(KIP_101)
    assert code == 0
    assert one.title in output
    assert one.reported in output
    assert f"shortest trace: {one.steps} steps" in output
    assert f"tautolog explore {one.model}" in output
    assert f"tautolog replay {KIP_101}\n" in output
    assert "at   0.990 s for  0.100 s  kill: broker-1\n" in output
    assert page.read_text(encoding="utf-8").count('<g class="') == one.steps


def test_bug_with_the_options_that_its_plan_needs():
    assert "with session_timeout_ms=1800000 at group-1-member-1\n" in run("bugs", "REBALANCE_TIMEOUT")[1]
    assert "with offsets.retention.check.interval.ms=1000\n" in run("bugs", "KIP_211_ACTIVE_GROUP_OFFSETS")[1]


def test_one_bug_as_json():
    code, output = run("bugs", KIP_101, "--json")
    found = json.loads(output)
    assert code == 0
    assert len(found["trace"]) == found["steps"] == bugs.find_bug(KIP_101).steps
    assert found["cycle"] is None
    assert found["plan"]["without"] == [KIP_101]


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (("bugs", "KIP_1"), f"there is no bug KIP_1; the bugs are {BUGS[0].fix}, {BUGS[1].fix}"),
        (("bugs", "--html", "x.html"), "--html needs the name of a fix"),
        (("bugs", KIP_101, "--html", "/nowhere/x.html"), "/nowhere/x.html: No such file"),
    ],
)
def test_wrong_usage_is_explained(arguments, words):
    error, _ = run(*arguments)
    assert error.exit_code == 64
    assert words in str(error.message)


def test_a_wrong_number_of_steps_in_the_catalogue_is_an_internal_error(monkeypatch):
    right = bugs.find_bug(KIP_101)
    wrong = attrs.evolve(right, steps=3)
    monkeypatch.setattr(bugs, "BUGS", (wrong,))
    error, _ = run("bugs", KIP_101)
    assert isinstance(error, AssertionError)
    assert f"takes 3 steps, but the search found {right.steps}" in str(error)


def test_a_violated_liveness_guarantee_is_printed_with_its_cycle(monkeypatch):
    entry = Bug(Fix.KIP_101_TRUNCATE_BY_EPOCH, "t", "s", "r", "token", "all_served", {"Node": 2}, steps=0)
    monkeypatch.setattr(models, "load", lambda _: _AnyFix())
    monkeypatch.setattr(bugs, "BUGS", (entry,))
    code, output = run("bugs", KIP_101)
    assert code == 0
    assert "shortest trace: 0 steps; then the system can stay in its last state for ever" in output
    assert "the system can stay in this state for ever" in output


class _AnyFix:
    """The token model, which accepts every fix."""

    def without(self, *_fixes):
        return TOKEN.without()


def test_explore_prints_the_cycle(token, tmp_path):
    page, trace = tmp_path / "page.html", tmp_path / "trace.jsonl"
    code, output = run("explore", "token", "Node=2", "--html", page, "--trace", trace, "--json")
    found = json.loads(output)
    assert code == 1
    assert (found["verdict"], found["violated"], found["trace"], found["cycle"]) == ("violated", "all_served", [], [])
    assert "the system stays in this state for ever" in page.read_text(encoding="utf-8")
    assert trace.read_text(encoding="utf-8").count("\n") == 1
    assert run("explore", "token", "Node=2", "--safety")[0] == 0


def test_the_json_of_explore_has_the_documented_keys():
    output = run("explore", "replication", "--json")[1]
    assert set(json.loads(output)) == {
        *("model", "distinct", "depth", "seconds", "verdict", "trace", "cycle", "violated", "unreached"),
    }


def test_random_walks_and_traces_conform(tmp_path):
    walk, trace = tmp_path / "walk.jsonl", tmp_path / "trace.jsonl"
    assert run("explore", "replication", "--walk", "3", "--steps", "15", "--trace", walk)[0] == 0
    assert run("conform", walk) == (0, f"{walk}: 15 events, conforms to replication\n")
    assert run("explore", "replication", "--without", KIP_101, "--trace", trace)[0] == 1
    assert run("conform", trace, "--without", KIP_101, "--steps-only")[0] == 0
    assert run("conform", trace)[0] == 1
    assert "  1  elect_leader(" in run("explore", "replication", "--walk", "3")[1]


def test_path_and_cycle_are_the_shortest():
    """The node takes the token for ever. Its first round changes `served`, so it is the path. The next round is the cycle."""
    guarantee = Liveness("an_end", TRUE, ~TRUE, ("ask", "grant", "release"), "It ends.", "wishful thinking")
    found = check_liveness(TOKEN, {"Node": 1}, guarantee).lasso
    assert [event.action for event, _ in found.path.steps] == ["ask", "grant", "release"]
    assert [event.action for event, _ in found.cycle.steps] == ["ask", "grant", "release"]
    page = violation_page(TOKEN, found.path, "words", found.cycle)
    assert 'class="bar"' in page
    assert page.count('<g class="cycle">') == 3
    assert "the following steps can repeat for ever:" in "\n".join(cycle_lines(TOKEN, found.path, found.cycle))


def test_liveness_is_checked_only_if_safety_holds():
    broken = TOKEN.without("ONE_HOLDER")
    found = explore(broken, {"Node": 2})
    assert with_liveness(found, broken, {"Node": 2}) == found
    assert with_liveness(explore(TOKEN, {"Node": 3}), TOKEN, {"Node": 3}, limit=5).verdict == "unknown"


def test_an_unknown_guarantee_is_refused():
    with pytest.raises(LanguageError, match="has no guarantee peace; it has exclusive, token_returns, all_served"):
        TOKEN.guarantee("peace")
