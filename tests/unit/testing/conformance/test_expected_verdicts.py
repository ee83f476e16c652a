"""With the verdicts in `--known`, only a fixed test that has become worse fails `tautolog test-broker`."""

import errno
import gzip
import json
from collections import Counter
from pathlib import Path
from xml.etree import ElementTree as ET

import attrs
import pytest
from markdown_it import MarkdownIt

from support.command import command
from tautolog.cli.testing.broker import running
from tautolog.protocol.messages import api_keys as keys
from tautolog.testing.conformance.fixed import EXTENDED, TESTS
from tautolog.testing.conformance.report.examples import Example, Failure
from tautolog.testing.conformance.report.trial import Stopped

KNOWN = Path("known.txt")
UPDATE = ["--known", KNOWN, "--update-known"]
BEST_TO_WORST = ["holds", "not tested", "violated", "unknown"]


def result(test, verdict, text="it is gone", **fields):
    failure = Failure("lost-record", f"lost-record: {text}", {"txt": b"", "json": b""})
    by_verdict = {
        "holds": {"work": Counter({("lost-commit", "commits"): 1})},
        "not tested": {"not_tested": text},
        "violated": {"failure": failure},
        "unknown": {"problem": text},
    }
    return attrs.evolve(Example({}, Counter(), frozenset(), {}, test=test), **by_verdict[verdict], **fields)


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Runs the command with these results in place of a broker. An exception among them is raised."""

    def run_command(results, *options):
        def run_tests(*_):
            for ended in results:
                if isinstance(ended, BaseException):
                    raise ended
                yield ended

        monkeypatch.setattr(running, "run_tests", run_tests)
        minutes = [] if "--minutes" in options else ["--minutes", 0]
        return command("test-broker", "127.0.0.1:1", *minutes, *options)

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(running.Run, "_check_brokers", lambda *_: None)
    return run_command


@pytest.mark.parametrize("expected", BEST_TO_WORST)
@pytest.mark.parametrize("verdict", BEST_TO_WORST)
def test_only_a_worse_verdict_fails_the_run_and_its_report(expected, verdict, run):
    KNOWN.write_text(f"test seek: {expected}\n")
    code, text = run([result("seek", verdict)], "--known", KNOWN, "--junit-xml", "junit.xml")
    steps = BEST_TO_WORST.index(verdict) - BEST_TO_WORST.index(expected)
    assert (code, "worse tests: seek" in text) == (steps > 0, steps > 0)
    assert ("improved tests: seek" in text) == (steps < 0 and verdict != "not tested")
    assert ("untested tests: seek" in text) == (steps < 0 and verdict == "not tested")
    cases = ET.parse("junit.xml")
    assert bool(cases.findall(".//failure") + cases.findall(".//error")) == (steps > 0)


@pytest.mark.parametrize(
    ("lines", "verdict", "code"),
    [
        ("test seek: holds, violated", "violated", 0),
        ("test seek holds,violated # flaky", "unknown", 1),
        ("test seek: holds\nlost-record", "violated", 1),
        ("test acks-0: holds\nlost-record", "violated", 0),
        ("test acks-0: violated", "violated", 1),
        ("test acks-0: unknown", "unknown", 2),
        ("lost-record", "violated", 0),
    ],
)
def test_line_of_a_test_decides_alone_and_a_test_without_one_counts_as_before(lines, verdict, code, run):
    KNOWN.write_text(lines)
    ended, text = run([result("seek", verdict)], "--known", KNOWN)
    assert (ended, "new tests: seek" in text) == (code, "acks-0" in lines)
    assert f"test seek: {verdict} (" in text


def test_one_finding_is_new_if_any_of_its_tests_is_worse(run):
    KNOWN.write_text("test acks-0: violated\ntest seek: holds\n")
    code, text = run([result("acks-0", "violated"), result("seek", "violated")], "--known", KNOWN, "--json")
    report = json.loads(text)
    assert (code, [failure["known"] for failure in report["failures"]]) == (1, [False])
    assert [test["change"] for test in report["tests"]] == [None, "worse"]


def test_line_of_a_test_excuses_nothing_in_the_search(run, monkeypatch):
    monkeypatch.setattr(running, "run_example", lambda *_, **__: result(None, "violated"))
    options = ["--minutes", "1ms", "--junit-xml", "junit.xml"]
    assert run([result("seek", "violated")], *UPDATE, *options)[0] == 1
    assert KNOWN.read_text() == "test seek: violated\n"
    failed = ET.parse("junit.xml").findall(".//failure/..")
    assert [case.get("name") for case in failed] == ["lost-record"]


def test_line_may_quote_the_advice_that_the_command_has_printed(run):
    advice = "to find out whether an older version works, try ExternalKafka(..., max_versions={'Fetch': 10})"
    KNOWN.write_text("lost-record works, try --max-version Fetch=10")
    assert run([result("seek", "violated", f"in Fetch v11; {advice}")], "--known", KNOWN)[0] == 0


@pytest.mark.parametrize(("name", "code"), [("serves-fetch", 0), ("seek", 1)])
def test_new_test_may_meet_a_known_bug_in_another_version(name, code, run):
    KNOWN.write_text("lost-record in Fetch v11")
    assert run([result(name, "violated", "in Fetch v4")], "--known", KNOWN)[0] == code


@pytest.mark.parametrize(
    ("lines", "is_shared", "verdict"),
    [
        ("test acks-0: violated\ntest seek: not tested", True, "not tested"),
        ("test acks-0: violated\ntest seek: not tested", False, "violated"),
        ("test acks-0: violated\ntest seek: holds", True, "violated"),
        ("test acks-0: holds\ntest seek: not tested", True, "violated"),
        ("test long-poll: violated\ntest seek: not tested", True, "violated"),
    ],
)
def test_part_of_a_pass_is_not_worse_for_the_set_up_defect_of_an_earlier_test(lines, is_shared, verdict, run):
    KNOWN.write_text(lines)
    code, text = run([result("seek", "violated", is_in_shared_step=is_shared)], "--known", KNOWN, "--json")
    report = json.loads(text)
    [test] = report["tests"]
    assert (test["verdict"], "it is gone" in test["detail"]) == (verdict, True)
    assert (code, report["verdict"]) == ((1, "violated") if verdict == "violated" else (0, "known"))


@pytest.mark.parametrize(("first", "verdict"), [("record-contents", "not tested"), ("compression", "violated")])
def test_same_loss_in_the_last_read_has_the_same_cause_only_after_the_plainest_test(first, verdict, run):
    _, text = run([result(name, "violated", is_in_last_read=True) for name in (first, "move-partition")], "--json")
    assert [test["verdict"] for test in json.loads(text)["tests"]] == ["violated", verdict]


def test_new_set_up_defect_is_worse_if_the_earlier_violated_test_has_run(run):
    KNOWN.write_text("test acks-0: violated\ntest seek: not tested")
    results = [result("acks-0", "violated", "another bug"), result("seek", "violated", is_in_shared_step=True)]
    assert run(results, "--known", KNOWN)[0] == 1


@pytest.mark.usefixtures("run")
def test_skipped_test_takes_those_along_that_repeat_its_steps(monkeypatch):
    def run_tests(tests, *_):
        yield from (result(test.name, "holds") for test in tests)

    monkeypatch.setattr(running, "run_tests", run_tests)
    command("test-broker", "127.0.0.1:1", "--minutes", 0, "--skip-test", "delete-topic", *UPDATE)
    assert [name for name in TESTS if f" {name}:" not in KNOWN.read_text()] == ["delete-topic", "recreated-topic"]
    assert {*EXTENDED, *(name for older in EXTENDED.values() for name in older)} <= TESTS.keys()


@pytest.mark.parametrize(
    ("mark", "encoding", "end"),
    [("", "utf-8", "\n"), ("", "utf-8", "\r\n"), ("\ufeff", "utf-8", "\r\n"), ("\ufeff", "utf-16-le", "\r\n")],
)
def test_update_changes_only_the_verdicts_of_the_tests_that_ran(mark, encoding, end, run):
    before = [f"{mark}# größe", "lost-commit", "", " test seek  violated  # bug 7", "test long-poll: holds, violated"]
    before += ["test pipelining: violated, holds", "test acks-0: unknown"]
    Path("real.txt").write_bytes(end.join(before).encode(encoding))
    Path("real.txt").chmod(0o640)
    KNOWN.symlink_to("real.txt")
    verdicts = {"seek": "holds", "long-poll": "unknown", "pipelining": "holds", "compression": "violated"}
    code, text = run([result(*entry) for entry in verdicts.items()], *UPDATE)
    after = [*before[:3], " test seek  holds  # bug 7", "test long-poll: holds, violated, unknown", *before[5:]]
    assert Path("real.txt").read_bytes() == end.join([*after, "test compression: violated", ""]).encode(encoding)
    assert (code, KNOWN.is_symlink(), KNOWN.stat().st_mode & 0o777) == (0, True, 0o640)
    assert [line for line in text.splitlines() if line.startswith("updated")] == [
        "updated: test seek: violated -> holds",
        "updated: test long-poll: holds, violated -> holds, violated, unknown",
        "updated: test compression: no line -> violated",
    ]


@pytest.mark.parametrize(("last", "code"), [(Stopped(), 130), (result("acks-0", "unknown", is_fatal=True), 2)])
def test_update_writes_nothing_after_an_interrupt_or_a_death(last, code, run):
    KNOWN.write_text(content := "test seek: violated\ntest acks-0: unknown\n")
    assert run([result("seek", "holds"), last], *UPDATE, "--junit-xml", "junit.xml")[0] == code
    assert KNOWN.read_text() == content
    assert ET.parse("junit.xml").findall(".//error")


@pytest.mark.parametrize(
    ("spoil", "problem"),
    [
        (lambda: KNOWN.chmod(0o444), "read-only"),
        (lambda: KNOWN.write_bytes(gzip.compress(KNOWN.read_bytes())), "not compressed"),
    ],
)
def test_update_refuses_a_file_that_it_must_not_replace_before_any_test_runs(spoil, problem, run):
    KNOWN.write_text("test seek: violated\n")
    spoil()
    saved = KNOWN.read_bytes()
    assert run([result("seek", "holds")], "--known", KNOWN)[0] == 0
    code, message = run([AssertionError("a test has run")], *UPDATE)
    assert (code, problem in message, KNOWN.read_bytes()) == (64, True, saved)


def test_link_to_itself_is_wrong_usage(run):
    KNOWN.symlink_to(KNOWN)
    assert run([], *UPDATE)[0] == 64


def test_update_that_fails_keeps_the_file_and_the_results(run, monkeypatch):
    def replace(*_):
        raise OSError(errno.EBUSY, "it is mounted")

    KNOWN.write_text(content := "test seek: violated\n")
    monkeypatch.setattr(Path, "replace", replace)
    assert run([result("seek", "holds")], *UPDATE, "--markdown", "page.md")[0] == 64
    page = Path("page.md").read_text(encoding="utf-8")
    assert ("holds, better than violated" in page, "it is mounted" in page) == (True, True)
    assert (KNOWN.read_text(), list(Path().glob(".known*"))) == (content, [])


def test_text_of_a_broker_stays_text_in_both_reports(run):
    text = r"<b>x</b> | *a* _b_ `c` [d](e) ![f](g) ~~h~~ &amp; \| ]]> http://i.example A_B"
    versions = {"advertised": {keys.FETCH: (4, 18), 999: (0, 0)}, "exercised": {(keys.FETCH, n) for n in (4, 5, 9)}}
    run([result("seek", "not tested", f"{text}\x00\n# j", **versions)], "--junit-xml", "a/b.xml", "--markdown", "c.md")
    shown = rf"{text}\x00\n# j"
    assert ET.parse("a/b.xml").find(".//skipped").get("message") == f"not tested: {shown}"
    tokens = MarkdownIt().enable(["table", "strikethrough"]).parse(Path("c.md").read_text(encoding="utf-8"))
    parts = [part for token in tokens for part in token.children or ()]
    assert {part.type for part in parts} == {"text"}
    cells = "\t".join(part.content for part in parts)
    assert f"seek\tnot tested\t{shown}\t" in cells
    assert cells.endswith("Fetch\t4-18\t4-5, 9\tAPI 999\t0\tnone")


def test_run_that_ends_without_a_verdict_leaves_no_old_report(run):
    run([result("seek", "holds")], *(options := ["--junit-xml", "junit.xml", "--markdown", "page.md"]))
    assert run([], *options, "--test", "absent")[0] == 64
    assert ET.parse("junit.xml").findall(".//error")
    assert "holds" not in Path("page.md").read_text(encoding="utf-8")


@pytest.mark.parametrize(
    ("lines", "options", "problem"),
    [
        ("test seek", UPDATE, "line 1: write 'test NAME: VERDICT'"),
        ("test sek: holds", UPDATE, "there is no fixed test 'sek'"),
        ("test seek: fails", UPDATE, "there is no verdict 'fails'"),
        ("test seek: holds\ntest seek: violated", UPDATE, "line 2: the test seek is in line 1"),
        ("# mine", ["--update-known"], "needs --known"),
        ("# mine", [*UPDATE, "--no-tests", "--minutes", 1], "needs fixed tests"),
        ("# mine", ["--known", "absent/known.txt", "--update-known"], "there is no folder"),
        ("# mine", ["--known", KNOWN, "--markdown", KNOWN], "--known and --markdown need different files"),
        ("# mine", ["--junit-xml", KNOWN / "junit.xml"], "--junit-xml"),
        ("# mine", ["--replay", "steps.json", "--markdown", KNOWN], "has no effect with --replay"),
    ],
)
def test_wrong_line_or_option_is_refused_and_the_file_stays(lines, options, problem, run):
    KNOWN.write_text(lines)
    code, message = run([], *options)
    assert (code, problem in message, KNOWN.read_text()) == (64, True, lines), message
