"""Each finding of each tool has a guarantee, and a user finds it on the page. The findings come from the tools."""

import ast
import re
from pathlib import Path

import pytest
from tools import guarantee_reference
from tools.guarantee_sections import HEADLINES, PARTS

from tautolog.sim.guarantees import Guarantee
from tautolog.testing import application, stateful
from tautolog.testing.application.check import NotProcessed, Unfinished
from tautolog.testing.conformance.report import known
from tautolog.testing.conformance.report.expected import ExpectedVerdicts
from tautolog.testing.conformance.report.rows import Totals
from tautolog.testing.stateful.findings.guarantee_names import (
    FURTHER_GUARANTEES,
    OF_APPLICATION_TEST,
    OF_CHECKERS,
    OF_SIMULATOR,
    guarantee_name,
)
from tautolog.testing.stateful.model.violations import GUARANTEES
from tautolog_checkers.guarantees import GUARANTEES as ANOMALIES
from tautolog_checkers.kafka.rules import CLASSES
from tautolog_spec.language import LanguageError
from tautolog_spec.models import MODULES, load

PAGE = Path(__file__).parents[2] / "docs/reference/guarantees.md"
SECTIONS = dict(re.findall(r"^### `(.+?)`\n(.+?)(?=^##|\Z)", PAGE.read_text("utf-8"), re.MULTILINE | re.DOTALL))

STORED_NAMES = {
    "lost-record": "vanished lost-write unseen unprocessed",
    "skipped-record": "poll-skip nonmonotonic-poll int-poll-skip int-nonmonotonic-poll",
    "moved-record": "inconsistent-offsets duplicate",
    "reordered-record": "nonmonotonic-send int-nonmonotonic-send log-nonlinearizable",
    "forbidden-record": "G1a phantom-read precommitted-read",
    "lost-commit": "committed-offset-regression",
    "torn-transaction": "torn-transaction",
    "zombie-write": "zombie-write",
    "zombie-commit": "zombie-commit",
    "two-owners": "two-owners",
    "unconverged": "unconverged",
    "broker-failed": "broker-failed",
}
"""The names under which the known-failure files of release 0.9 have anomalies. All others are `history-anomaly`."""


def sources(package):
    return [path.read_text("utf-8") for path in sorted(Path(package.__file__).parent.rglob("*.py"))]


def findings_of_application_test():
    """The classes are read from the source, so that one in a module which nothing has imported yet counts too."""
    classes = re.findall(r"^class (\w+)\((.+)\):", "\n".join(sources(application)), re.MULTILINE)
    bases = {name: set(re.findall(r"\w+", text)) for name, text in classes}

    def descendants(parent):
        children = {name for name in bases if parent in bases[name]}
        return children.union(*map(descendants, children))

    return descendants(NotProcessed.__name__) - descendants(Unfinished.__name__) - {Unfinished.__name__}


def test_each_anomaly_has_a_guarantee():
    assert set(OF_CHECKERS) == {*ANOMALIES, *CLASSES}


def test_each_guarantee_of_the_simulator_has_a_name():
    assert set(OF_SIMULATOR) == set(Guarantee.__members__)


def test_each_finding_of_the_application_test_has_a_guarantee():
    assert set(OF_APPLICATION_TEST) == set(HEADLINES) == findings_of_application_test()


@pytest.mark.slow
def test_stateful_test_reports_only_names_of_its_catalogue():
    reporters = {"Violation", "_violated", "_missing", "expect", "check"}
    calls = [node for source in sources(stateful) for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Call)]
    first_arguments = [
        call.args[0] for call in calls if call.args and ast.unparse(call.func).rpartition(".")[2] in reporters
    ]
    names = {argument.value for argument in first_arguments if isinstance(argument, ast.Constant)}
    assert "lost-record" in names
    assert names <= set(GUARANTEES)


def test_new_names_are_exactly_those_that_the_table_needs():
    used = {*OF_CHECKERS.values(), *OF_SIMULATOR.values(), *OF_APPLICATION_TEST.values()}
    assert set(FURTHER_GUARANTEES) == used - set(GUARANTEES)


def test_test_broker_keeps_its_names_for_anomalies():
    stored = {anomaly: name for name, anomalies in STORED_NAMES.items() for anomaly in anomalies.split()}
    expected = dict.fromkeys(ANOMALIES, "history-anomaly") | stored
    assert {anomaly: guarantee_name(anomaly) for anomaly in ANOMALIES} == expected


def test_new_names_get_no_row_and_no_known_failure():
    assert {row.name for row in Totals([], is_real=True).rows()}.isdisjoint(FURTHER_GUARANTEES)
    for name in FURTHER_GUARANTEES:
        with pytest.raises(ValueError, match="there is no guarantee"):
            known.parse(name)


def test_each_guarantee_has_one_section():
    assert sorted(name for part in PARTS.values() for name in part) == sorted([*GUARANTEES, *FURTHER_GUARANTEES])


def test_search_for_a_name_or_a_sentence_finds_its_section():
    entries = [
        *((name, name, sentence) for name, sentence in GUARANTEES.items()),
        *((OF_SIMULATOR[member.name], member.name, member.value) for member in Guarantee),
        *((OF_APPLICATION_TEST[name], name, headline) for name in HEADLINES for headline in HEADLINES[name]),
    ]
    for guarantee, name, sentence in entries:
        assert f"`{name}`" in SECTIONS[guarantee]
        assert sentence.lower() in SECTIONS[guarantee].lower()


def test_search_for_an_anomaly_finds_its_section():
    """The checkers print the name beside the sentence, so the page needs only the name."""
    assert [name for name in ANOMALIES if f"`{name}`" not in SECTIONS[OF_CHECKERS[name]]] == []


def test_guarantees_that_a_late_request_excuses_name_that_exception():
    limits = PAGE.with_name("stateful-test.md").read_text("utf-8")
    names = re.search(r"^- ([^:]+): See \[KAFKA-17754\]", limits, re.MULTILINE)[1]
    excepted = {name for name, text in SECTIONS.items() if re.search(r"\*\*Exceptions:.*KAFKA-17754", text)}
    assert excepted == set(re.findall(r"`(.+?)`", names))


def test_page_has_the_default_of_fsync():
    commands = PAGE.with_name("cli.md").read_text("utf-8")
    default = re.search(r"## tautolog serve\n.*?`--fsync .*?\[default: (\w+)", commands, re.DOTALL)[1]
    assert f"default `--fsync {default}`" in PAGE.read_text("utf-8")


def test_headlines_are_those_of_the_application_test():
    source = "\n".join(sources(application)).replace("{_times(facts.comparison.counts[name])}", "twice")
    parts = [part.strip() for headlines in HEADLINES.values() for headline in headlines for part in headline.split("…")]
    assert [part for part in parts if part not in source] == []


def test_each_model_covers_a_guarantee():
    properties = [name for part in PARTS.values() for section in part.values() for name in section.properties]
    assert {name.partition(".")[0] for name in properties} == set(MODULES)


def test_page_names_only_guarantees_of_models_and_says_which_are_not_proved():
    describe = guarantee_reference.describe_property
    assert describe("groups.one_owner") == "`groups.one_owner`"
    assert describe("groups.converges").endswith("(only explored)")
    assert describe("replication-cleanup.replicas_agree").endswith("(only explored)")
    auxiliary = next(invariant.name for invariant in load("groups").invariants if not invariant.is_safety)
    with pytest.raises(ValueError, match="auxiliary"):
        describe(f"groups.{auxiliary}")
    with pytest.raises(LanguageError, match="has no guarantee"):
        describe("groups.nothing")


def test_sample_of_known_failures_is_valid():
    page = PAGE.with_name("stateful-test.md").read_text("utf-8")
    sample = re.search(r"## Known failures.*?```text\n(.+?)```", page, re.DOTALL)[1]
    assert [entry.kind for entry in known.parse(sample)] == ["wrong-response", "moved-record", "skipped-record"]
    assert ExpectedVerdicts(sample).of("long-poll") == ["holds", "violated"]
