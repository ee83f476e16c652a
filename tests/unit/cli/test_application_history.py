"""The file with the history of a failed `tautolog test`, and `tautolog check` on it."""

from __future__ import annotations

import json

import pytest

from support.application_histories import TIMEOUT, ById, Compared, stored
from support.command import command
from tautolog.testing.application import history_file
from tautolog.testing.application.check import Different, Lost
from tautolog.testing.application.history import GaveUp, PartBegan, Searched, Sent
from tautolog.testing.application.passwords import Passwords

KILL = "kill@after_commit"


def losing(script):
    return script.fault(KILL, lambda: script.process(1, skip=[3])).process(5).wait(TIMEOUT + 1)


def saved(script, path, *texts):
    history_file.write(path, script.check.history, Passwords(texts))
    return path


def test_check_gives_the_verdict_of_the_test_again(tmp_path):
    script = losing(ById())
    code, text = command("check", saved(script, tmp_path / "lost.jsonl"), "--html", tmp_path / "lost.html")
    assert (code, text) == (1, f"violated: {script.check.failure()}\n")
    assert "just after a commit" in (tmp_path / "lost.html").read_text(encoding="utf-8")
    assert command("check", saved(ById().add(GaveUp, "no start"), tmp_path / "unknown.jsonl")) == (
        2,
        "unknown: no start\n",
    )
    assert command("check", saved(ById().fault(KILL).process(2), tmp_path / "whole.jsonl"))[0] == 0
    code, text = command("check", tmp_path, "--json")
    assert (code, [file["verdict"] for file in json.loads(text)["files"]]) == (1, ["violated", "unknown", "holds"])
    assert command("check", tmp_path)[1].count("\n") == 4
    assert command("check", tmp_path / "lost.jsonl", "--rules", "at-least-once")[0] == 64


def test_history_that_has_tolerated_doubts_opens_and_does_not_hold(tmp_path):
    script = ById(knows_dead_letters=False).add(PartBegan, "kafka")
    script.fault("reject_produce@before_produce", lambda: script.process(1, skip=[3])).process(5)
    path = saved(script.add(Searched, "3", possible=["service.log"]).wait(TIMEOUT + 5), tmp_path / "old.jsonl")
    path.write_text(path.read_text().replace('"version": 1,', '"version": 1, "tolerates_doubts": true,', 1))
    code, text = command("check", path)
    assert (code, "unless there are dead letters in service.log" in text) == (2, True), text


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ('{"type": "sold", "seconds": 1}', "there is no type 'sold'"),
        ('{"type": "excused", "seconds": 1}', "the field 'reason' is missing"),
        ('{"type": "load-ended", "seconds": 1, "size": 2}', "the field 'size' is unknown"),
        ('{"type": "load-ended", "seconds": "1"}', "is no valid float"),
        ('{"type": "part-began", "seconds": 1, "errors": "all"}', '"all" is no valid'),
        ('{"type": "ids-read", "seconds": 1, "places": [{"inserted": {"x": {"id": "1"}}}]}', "'x'"),
        ("[]", "expected a JSON object"),
        ('{"type": "load-e', "JSON"),
    ],
)
def test_damaged_file_is_refused_with_its_line(tmp_path, line, words):
    path = saved(ById(), tmp_path / "history.jsonl")
    path.write_text(f"{path.read_text().splitlines()[0]}\n{line}\n")
    code, text = command("check", path)
    assert (code, "2" in text.replace(str(path), ""), words in text) == (64, True, True), text


def test_file_that_is_truncated_between_two_lines_does_not_hold(tmp_path):
    path = saved(losing(ById()), tmp_path / "history.jsonl")
    before_the_fault = path.read_text().partition('{"type": "fault-armed"')[0]
    path.write_text(before_the_fault)
    code, text = command("check", path)
    assert (code, "truncated" in text) == (64, True), text


@pytest.mark.parametrize("line", ["password=s3cret-{}", '{{"user": "ann", "token": "s3cret-{}"}}'])
def test_masks_keep_different_passwords_different(tmp_path, line):
    """With one mask for all, the second result of record 4 would stand in for the lost one of record 3."""
    script = Compared(KILL, line=line.format)
    script.results.append(4)
    assert "s3cret" not in saved(losing(script).confirm(), tmp_path / "history.jsonl").read_text()
    assert isinstance(stored(script.check.history), Different)


def test_message_picture_and_history_of_a_failure_are_masked_together(tmp_path):
    script = ById()
    script.fault(KILL, lambda: script.process(1, skip=[3]).event("noted", "calls a<b&s3cret")).process(5).wait(3)
    failure = script.failure()
    assert "s3cret" in failure.story.picture()
    history_file.add_files(failure, script.check.history, Passwords([], {"DB_PASSWORD": "a<b&s3cret"}), tmp_path)
    texts = [str(failure), str(failure.story), *(path.read_text(encoding="utf-8") for path in tmp_path.iterdir())]
    assert [("s3cret" in text, "calls ***" in text) for text in texts] == [(False, True)] * 4


def test_password_that_is_a_word_of_the_history_changes_no_verdict():
    assert isinstance(stored(losing(ById(allow=["duplicates"])).check.history, "committed", "orders", "kill"), Lost)


def test_binary_keys_and_values_are_stored_exactly(tmp_path):
    script = ById().add(Sent, "orders", 0, 2, bytes(range(256)), "ä\u2028".encode() + b"\xed\xa0\x80", "3")
    assert history_file.read(saved(script, tmp_path / "history.jsonl")).entries[-1] == script.check.history.entries[-1]
