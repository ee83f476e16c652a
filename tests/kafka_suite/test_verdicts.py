"""The rules by which a run of Apache Kafka's tests passes or fails. These tests need no JVM."""

from dataclasses import replace
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from kafka_suite import failures, report
from kafka_suite.results import Result
from kafka_suite.verdicts import PASSED, SKIPPED, UNEXPECTED, Expected, scopes, verdicts

HERE = Path(__file__).parent


def result(status="finished", *, faults=(), crashes=(), method="testB", invocation=1):
    unique_id = f"[engine:junit-jupiter]/[class:k.ATest]/[test-template:{method}()]/[invocation:#{invocation}]"
    return Result(unique_id, status, list(faults), list(crashes))


def entry(cause, *tests, run="true", soft="false"):
    return f'[[entry]]\ncause = "{cause}"\nwhy = "a reason"\nrun = {run}\nsoft = {soft}\ntests = {list(tests)}\n'


def verdict(*attempts, listed=""):
    """The failures of `FAILED` and `SOFT` are recorded."""
    (only,) = verdicts(attempts, Expected(listed, {NAME: failures.of(FAILED) | failures.of(SOFT)}))
    return only


def trace(head, *lines):
    return "\n\tat ".join([head, "org.junit.Assert.fail(Assert.java:3)", *(f"kafka.A.b({line})" for line in lines)])


NAME = "k.ATest.testB[1]"
COMPARISON = trace("java.lang.AssertionError: expected: <1> but was: <0>", "ATest.scala:7")
FAILED = result("failed", faults=["an error"])
SOFT = result(faults=[COMPARISON])


@pytest.mark.parametrize("failure", [FAILED, SOFT], ids=["error", "soft assertion"])
def test_unlisted_failure_is_repeated_once_and_then_fails_the_run(failure):
    assert verdict(failure).needs_repeat
    repeated = verdict(failure, FAILED)
    assert (repeated.outcome, repeated.needs_repeat) == (UNEXPECTED, False)
    assert "fails, and is not listed (repeated once)\n    an error" in next(report.remarks([repeated]))


def test_report_names_a_test_that_passed_only_in_its_repeat():
    repeated = verdict(FAILED, result())
    assert repeated.outcome == PASSED
    assert list(report.remarks([repeated])) == ["REPEATED k.ATest.testB[1]: failed at first, and then passed"]
    assert list(report.remarks([verdict(result())])) == []


@pytest.mark.parametrize("name", ["k.ATest", "k.ATest.testB", "k.ATest.testB[1]"])
def test_listed_test_must_not_pass(name):
    for failure in (FAILED, SOFT):
        expected = verdict(failure, listed=entry("text", name))
        assert (expected.outcome, expected.needs_repeat) == ("text", False)
    passing = verdict(result(), listed=entry("text", name))
    assert (passing.outcome, passing.needs_repeat) == (UNEXPECTED, False)


def test_listed_test_with_soft_assertions_must_reach_its_end():
    listed = entry("text", "k.ATest.testB", soft="true")
    assert [Expected(listed).is_soft(name) for name in ("k.ATest.testB", "k.ATest.testC")] == [True, False]
    assert verdict(SOFT, listed=listed).outcome == "text"
    assert verdict(FAILED, listed=listed).needs_repeat
    assert verdict(FAILED, FAILED, listed=listed).outcome == UNEXPECTED


@pytest.mark.parametrize(
    "faults",
    [
        [COMPARISON.replace("scala:7", "scala:8")],
        [COMPARISON.replace("<0>", "<3>")],
        [COMPARISON.replace("AssertionError", "Error")],
        [COMPARISON + "\n\tat kafka.A.c(ATest.scala:20)"],
        [COMPARISON, COMPARISON.replace("scala:7", "scala:8")],
    ],
    ids=["line", "value", "exception", "caller", "one more"],
)
def test_entry_excuses_no_other_failure_of_its_test(faults):
    other = result(faults=faults)
    listed = entry("text", "k.ATest")
    assert verdict(other, listed=listed).needs_repeat
    assert "not recorded" in verdict(other, other, listed=listed).reason
    repeated = verdict(other, SOFT, listed=listed)
    assert repeated.outcome == "text"
    assert list(report.remarks([repeated])) == [f"REPEATED {NAME}: failed in another way at first"]


def test_description_has_the_cause_and_the_lines_of_the_test_but_no_message():
    outer = trace("java.util.ExecutionException: port 4711", "Utils.java:5", "ATest.scala:7", "BaseTest.scala:9")
    fault = f"{outer}\nCaused by: {trace('kafka.TimeoutException: after 30 ms', 'ATest.scala:99')}"
    assert failures.describe(fault) == "ExecutionException from TimeoutException at ATest.scala:7, BaseTest.scala:9"


def test_only_a_failure_that_comes_twice_is_recorded():
    expected = Expected(entry("text", "k.ATest"), {"k.GoneTest.testC": ["an error"], "k.ATest.testD": ["an error"]})
    expected.record(verdicts([result(faults=[COMPARISON, "a timeout"]), SOFT], expected))
    assert expected.failures == {NAME: [*failures.of(SOFT)], "k.ATest.testD": ["an error"]}
    expected.record(verdicts([SOFT], expected))  # a recorded one is not repeated
    assert expected.failures[NAME] == [*failures.of(SOFT)]


def test_each_listed_test_that_runs_has_its_failures_recorded():
    expected = Expected((HERE / "expected.toml").read_text("utf-8"), failures.read(HERE / "failures.json"))
    recorded = {scope for name in expected.failures for scope in scopes(name)}
    assert [name for name in expected.entries if expected.needs_record(name) and name not in recorded] == []
    assert [name for name in expected.failures if not expected.needs_record(name)] == []


def test_entry_excuses_no_other_test():
    assert verdict(FAILED, listed=entry("text", "k.ATest.testB[2]", "k.ATest.test", "k.A")).outcome == UNEXPECTED


def test_unstable_test_may_pass_or_fail_and_never_counts_as_passed():
    listed = entry("unstable", "k.ATest.testB")
    assert [verdict(attempt, listed=listed).outcome for attempt in (result(), FAILED)] == ["unstable", "unstable"]


@pytest.mark.parametrize("listed", ["", entry("internals", "k.ATest"), entry("unstable", "k.ATest")])
def test_nothing_excuses_a_crash(listed):
    crashed = result(crashes=["0.log"])
    assert not verdict(crashed, listed=listed).needs_repeat
    assert verdict(crashed, listed=listed).outcome == UNEXPECTED
    assert verdict(FAILED, crashed, listed=listed).outcome == UNEXPECTED


def test_failure_is_not_excused_by_a_repeat_that_starts_no_node():
    assert verdict(FAILED, result("no node")).outcome == UNEXPECTED


def test_control_must_pass_each_test_that_runs():
    control = Expected(entry("text", "k.ATest") + entry("lacking", "k.CTest", run="false")).for_control()
    assert [verdict.outcome for verdict in verdicts([FAILED], control)] == [UNEXPECTED]
    assert control.is_left_out("k.CTest.testD")


def test_list_must_name_tests_that_exist():
    names = ["k.ATest", "k.ATest.testB[1]", "k.ATest.testB[2]", "k.ATest.testGone", "k.ATest.testNotChosen[1]"]
    methods = ["k.ATest.testB", "k.ATest.testNotChosen"]
    unknown = Expected(entry("text", *names)).unknown_names(methods, [FAILED])
    assert unknown == ["k.ATest.testB[2]", "k.ATest.testGone"]


@pytest.mark.parametrize(
    ("listed", "message"),
    [
        (entry("luck", "k.ATest"), "is not one of"),
        (entry("text", "k.ATest") * 2, "listed twice"),
        (entry("text", "k.ATest.testB[1]", run="false"), "whole methods"),
    ],
)
def test_wrong_list_is_refused(listed, message):
    with pytest.raises(ValueError, match=message):
        Expected(listed)


def test_reports_count_each_test_of_a_broker(tmp_path):
    results = [
        result(method="testPasses"),
        replace(result(method="testSkipsHelper"), adaptations=["helper"]),
        replace(result(method="testHasOtherLevel"), adaptations=["level"]),
        result("failed", faults=["a \0 byte"], method="testFails"),
        result("left out", method="testLeftOut"),
        result("left out", method="testLeftOut", invocation=2),
        result("skipped", method="testDisabled"),
        result("no node", method="testUnit"),
    ]
    final = verdicts(results, Expected(entry("internals", "k.ATest.testLeftOut", run="false")))
    assert final[0].outcome == SKIPPED
    assert report.table(final).splitlines()[2:] == [
        "| passed unchanged | 1 | 0 | 1 |",
        "| passed at another feature level | 1 | 0 | 1 |",
        "| passed without a helper that reads metrics | 1 | 0 | 1 |",
        "| reads the broker's internals | 0 | 2 | 2 |",
        "| disabled by Kafka | 0 | 1 | 1 |",
        "| unexpected | 1 | 0 | 1 |",
        "| **all** | 4 | 3 | 7 |",
    ]
    report.write_xml(tmp_path / "junit.xml", final)
    suite = ET.parse(tmp_path / "junit.xml").getroot()
    assert [suite.get(count) for count in ("tests", "failures", "skipped")] == ["7", "1", "3"]
    assert suite.find("*[failure]").get("name") == "testFails[1]"


def test_each_listed_difference_quotes_the_manual():
    page = (HERE.parents[1] / "docs/reference/differences.md").read_text("utf-8")
    entries = Expected((HERE / "expected.toml").read_text("utf-8")).entries.values()
    quotes = {entry.why for entry in entries if entry.cause == "difference"}
    assert quotes
    assert [quote for quote in quotes if quote not in page] == []
