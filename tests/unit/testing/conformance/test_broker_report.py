"""The rows of `tautolog test-broker` say what was tested, and one bug does not hide the others."""

import warnings
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from random import Random

import attrs
import pytest

from support.command import command
from support.served import wait_for
from tautolog.cli.testing.broker.running import Run
from tautolog.testing import ExternalKafka
from tautolog.testing.conformance.report import known
from tautolog.testing.conformance.report.examples import Example, Failure
from tautolog.testing.conformance.report.expected import ExpectedVerdicts
from tautolog.testing.conformance.report.rows import Totals
from tautolog.testing.conformance.report.suspects import Suspects
from tautolog.testing.stateful.brokers.real import shell
from tautolog.testing.stateful.findings.shrinking import remove_steps

FEATURES = frozenset("abcdefgh")


def example(work=(), failure=None, skipped=(), also_broken=()):
    found = failure and Failure(failure.partition(":")[0], failure, {"txt": b"the report\n"})
    broken = [(finding.partition(":")[0], finding) for finding in also_broken]
    return Example({}, Counter(dict(work)), frozenset(), dict(skipped), found, broken)


def rows_of(totals, *examples):
    for ended in examples:
        totals.add(ended)
    return {row.name: (row.verdict, row.detail) for row in totals.rows()}


def test_guarantee_holds_only_with_work_and_otherwise_has_a_reason():
    work = {("lost-record", "records"): 2}
    rows = rows_of(
        Totals([], is_real=True),
        example(work, skipped={"transactions": "no ACL"}),
        example(work, "moved-record: twice", also_broken=["skipped-record"]),
    )
    assert rows["lost-record"] == ("holds", "records: 4")
    assert rows["moved-record"] == ("violated", "new, in 1 of 2 examples: twice")
    assert rows["torn-transaction"] == ("not tested", "transactions: no ACL")
    assert rows["skipped-record"] == ("violated", "it broke only after moved-record, perhaps as a consequence")
    assert rows["broker-failed"] == ("not tested", "simulator: only there can the test look into a broker")
    assert rows["two-owners"] == ("not tested", "no example has exercised it")


def test_second_bug_of_a_guarantee_is_reported_too():
    totals = Totals([], is_real=True)
    findings = ["it lacks JoinGroup v5", "it lacks JoinGroup v6", "a wrong checksum"]
    rows_of(totals, *(example(failure=f"wrong-response: {finding}") for finding in findings))
    assert [(found.name, found.examples) for found in totals.findings] == [
        ("wrong-response", 2),
        ("wrong-response-2", 1),
    ]


def test_known_failure_excuses_only_findings_with_its_text():
    totals = Totals(known.parse("# ours\nmoved-record is at the offsets\nzombie-commit"), is_real=True)
    rows = rows_of(totals, example(failure="moved-record: 1 is at the offsets 0 and 1"), example(failure="KAFKA-17754"))
    assert (rows["moved-record"][0], totals.has_new_failure) == ("violated", False)
    assert list(map(str, totals.known_but_not_shown())) == ["zombie-commit"]
    assert [found.name for found in totals.add(example(failure="moved-record: 1 was replaced"))] == ["moved-record-2"]
    assert totals.has_new_failure


@pytest.mark.parametrize("label", ["new failure:", "known failure:", "found", "found:"])
@pytest.mark.parametrize(("kind", "name"), [("moved-record", "moved-record"), ("lost-record", "lost-write")])
def test_pasted_finding_excuses_the_same_one_with_other_numbers_and_no_other(label, kind, name):
    def add(text):
        totals.add(Example({}, Counter(), frozenset(), {}, Failure(kind, f"{name}: {text}", {})))

    totals = Totals(known.parse(f"{label} {name}: record 7 of orders-0 is at offset 3; reader saw it"), is_real=True)
    add("record 12 of orders-1 is at offset 5")
    assert (totals.has_new_failure, totals.known_but_not_shown()) == (False, [])
    add("record 12 of orders-1 was replaced")
    assert totals.has_new_failure


def test_pasted_consequence_is_excused_only_after_its_cause():
    pasted = "new failure: skipped-record: 1 again; after moved-record, perhaps as a consequence"
    totals = Totals(known.parse(f"moved-record\n{pasted}"), is_real=True)
    totals.add(example(failure="moved-record: 1 twice", also_broken=["skipped-record: 2 again"]))
    assert not totals.has_new_failure
    totals.add(example(failure="skipped-record: 1 again"))
    assert totals.has_new_failure


def test_pasted_verdict_of_a_fixed_test_is_expected():
    expected = ExpectedVerdicts("test seek: violated (wrong-offset: 3, not 2)\ntest acks-0: not tested (no ACL)")
    assert (expected.of("seek"), expected.of("acks-0")) == (["violated"], ["not tested"])


@pytest.mark.parametrize("keyword", ["", "difference ", "difference: "])
@pytest.mark.parametrize(
    "printed",
    [
        "new failure: wrong-data: {} (3 examples)",
        "found no-response: {}",
        "  other-error: {}  # bug 7",
        "  also shows as: {}",
        "known difference: {}",
        "  {} (1 example)",
    ],
)
@pytest.mark.parametrize("name", ["Fetch responses.partitions.high_watermark: is too high", "Fetch: does not respond"])
def test_pasted_difference_is_its_name(keyword, printed, name):
    line = keyword + printed.format(name)
    assert known.differences(line) == [known.KnownDifference(name, is_pasted=not keyword)]
    assert known.parse(line) == []


@pytest.mark.parametrize("line", ["difference", "difference:  # to do"])
def test_difference_without_a_name_is_refused(line):
    with pytest.raises(ValueError, match="line 1: write 'difference NAME'"):
        known.differences(line)


@pytest.mark.parametrize("second", ["forbidden-record: 2 was aborted", "moved-record: 2 was replaced"])
def test_known_failure_does_not_excuse_the_rest_of_its_example(second):
    totals, kind = Totals(known.parse("moved-record twice"), is_real=True), second.partition(":")[0]
    failed = example(failure="moved-record: 1 twice", also_broken=["moved-record: 3 twice", second])
    rows = rows_of(totals, example({(kind, "records"): 1}), failed)
    assert (rows[kind][0], totals.has_new_failure) == ("violated", True)
    assert rows[kind][1].endswith("; after moved-record, perhaps as a consequence")
    assert second.encode() in totals.findings[-1].failure.files["txt"]


def test_known_consequence_is_excused_only_after_its_cause():
    totals = Totals(known.parse("moved-record\nskipped-record after moved-record"), is_real=True)
    failed = example(failure="moved-record: 1 twice", also_broken=["skipped-record: 1 again"])
    rows = rows_of(totals, example({("skipped-record", "records"): 1}), failed)
    assert rows["skipped-record"] == ("violated", "it broke only after moved-record, perhaps as a consequence")
    assert (totals.has_new_failure, totals.known_but_not_shown()) == (False, [])
    totals.add(example(failure="skipped-record: 1 again"))
    assert totals.has_new_failure


@pytest.mark.parametrize(
    "bugs", [{"a": "lost"}, {"a": "lost", "b": "torn", "c": "moved"}, {"a": "lost", "b": "lost"}], ids=str
)
@pytest.mark.parametrize("seed", range(5))
def test_later_examples_find_each_bug_and_leave_out_only_the_guilty_features(bugs, seed):
    suspects, found = Suspects(Random(seed)), []
    for _ in range(100):
        used = FEATURES - suspects.left_out().keys()
        guilty = min(used & bugs.keys(), default=None)
        suspects.add(used, bugs.get(guilty))
        found.append((guilty, used))
    assert {guilty for guilty, _ in found} == {None, *bugs}
    assert found[1][0] is None
    assert found[50:].count((None, FEATURES - bugs.keys())) > 40


@pytest.mark.parametrize(
    ("lines", "is_new"),
    [
        ("lost-record of background-input-1 was at offset  # bug 7", False),
        ("lost-record of background-input-1 was acknowledged", True),
        ("lost-commit\nlost-record after lost-commit", False),
        ("lost-record after lost-commit", True),
    ],
)
def test_line_about_the_search_matches_the_same_bug_in_a_fixed_test(lines, is_new):
    totals = Totals(known.parse(lines), is_real=True)
    totals.add(attrs.evolve(example(failure="lost-record: record 1 of orders-0 was at offset 0"), test="seek"))
    assert totals.has_new_failure == is_new


@pytest.mark.parametrize(
    "line", ["sshpass -p s3cr3t ssh kafka-{id} stop", "curl -u admin:s3cr3t host/{id}", "echo s3cr3t | sudo -S stop"]
)
def test_command_that_repeats_a_failure_has_no_secret(line, tmp_path):
    target = ExternalKafka("127.0.0.1:1", stop=shell.ShellLine(line), start=shell.ShellLine("true"))
    files, repeat = Run(target, tmp_path, "", as_json=False)._save("lost", Failure("", "", {"txt": b"", "json": b""}))
    assert line.replace("s3cr3t", "***") in repeat
    assert "s3cr3t" not in files["report"].read_text(encoding="utf-8") + repr(target)


def test_rare_bug_hides_no_feature_for_ever():
    suspects = Suspects(Random(0))
    suspects.add(FEATURES - {"a"}, None)
    suspects.add(FEATURES, "lost")
    assert suspects.left_out() == {"a": "lost"}
    suspects.add(FEATURES - {"a"}, None)
    assert not all(suspects.left_out() for _ in range(10))


@pytest.mark.parametrize("at_once", [1, 5])
def test_shrinking_keeps_only_the_needed_steps_and_those_that_excuse(at_once):
    calls = ["leave_out", "create_topic", "create_topic", "start_producer", *["send"] * 30]
    steps = [{"call": call, "arguments": {"number": number}} for number, call in enumerate(calls)]
    needed = [steps[2], steps[3], steps[9], steps[30]]

    def shortest_failure(candidates):
        assert len(candidates) <= at_once
        return next((kept for kept in candidates if all(step in kept for step in needed)), None)

    assert remove_steps(steps, shortest_failure, lambda _: at_once) == [steps[0], *needed]


def test_shrinking_removes_the_features_that_are_not_needed():
    def with_codecs(candidates):
        return candidates[0] if "codecs" in repr(candidates[0]) else None

    steps = [{"call": "start_workload", "arguments": {"features": ["old versions", "codecs", "share groups"]}}]
    assert remove_steps(steps, with_codecs, lambda _: 1)[0]["arguments"] == {"features": ["codecs"]}


def test_shell_line_that_hangs_is_named_and_the_second_signal_ends_it(tmp_path, monkeypatch):
    monkeypatch.setattr(shell, "PATIENCE_SECONDS", 0)
    line = shell.ShellLine("sleep 60")
    run = Run(ExternalKafka("127.0.0.1:1", pause=line, resume=line), tmp_path, "", as_json=False)
    with warnings.catch_warnings(record=True, action="always") as said, ThreadPoolExecutor() as threads:
        running = threads.submit(line, 1)
        wait_for(lambda: said)
        assert "`sleep 60` is still running" in str(said[0].message)
        run._interrupt()
        with pytest.raises(KeyboardInterrupt):
            run._interrupt()
        assert "exit code -9" in str(running.exception())


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        ("127.0.0.1:1 --jobs 2", "--jobs is for the simulator"),
        ("--stop true --start true", "--stop needs the address"),
        ("127.0.0.1:1 --stop true", "give both --stop and --start"),
        ("127.0.0.1:1 --max-version Join=1", "--max-version: there is no API 'Join'"),
        ("127.0.0.1:1 --max-version Fetch", "write API=N"),
        ("127.0.0.1:1 --prefix a/b", "--prefix 'a/b'"),
        ("127.0.0.1:1 --command-config absent", "--command-config"),
        ("127.0.0.1:1 --test absent", "there is no fixed test 'absent'"),
        ("127.0.0.1:1 --test seek --no-tests", "give only one of"),
        ("127.0.0.1:1 --test seek --stop true --start true", "--stop is for the search"),
        ("127.0.0.1:1 --no-tests --minutes 0", "a search needs some time"),
        ("127.0.0.1:1 --replay steps.json --test seek", "--test has no effect with --replay"),
        ("--test seek", "--test needs the address"),
        ("--list-tests --minutes 1", "--minutes has no effect"),
        ("--tries 2", "--tries needs --replay"),
        ("--replay steps.json --known known.txt", "--known has no effect"),
        ("--replay steps.json", "comes from real brokers"),
        ("127.0.0.1:1 --replay steps.json", "has the fault stop, which needs --stop and --start"),
        ("--known known.txt", "line 2: there is no guarantee 'lost'"),
        ("--executor localhost", "expected dask://HOST:PORT"),
    ],
)
def test_wrong_option_is_refused(arguments, problem, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "known.txt").write_text("\nlost\n")
    (tmp_path / "steps.json").write_text(
        '{"version": 1, "seed": 0, "settings": {"real": true}, "without": [], "faults": [], "digest": "", "workload": '
        '{"brokers": 1, "steps": [{"call": "fault", "arguments": {"fault": "stop", "broker": 1}}]}}'
    )
    code, message = command("test-broker", *arguments.split())
    assert (code, problem in message) == (64, True), message


def test_secret_with_the_node_id_is_hidden_in_the_output_of_its_line():
    with pytest.raises(ConnectionError, match=r"exit code 3: \*\*\* is refused$"):
        shell.ShellLine("TOKEN=s3cret-{id}; echo $TOKEN is refused; exit 3")(1)
