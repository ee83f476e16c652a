"""Several clients share a history file, and the checkers read what they wrote."""

import json

import pytest

from tautolog.history.file import HistoryFile
from tautolog.history.operations import Operations
from tautolog_checkers.history.jsonl import read_jsonl


def written(path, *names):
    return [tuple(json.loads(line)[name] for name in names) for line in path.read_bytes().splitlines()]


def test_a_new_history_replaces_the_old_one_and_an_appended_one_keeps_it(tmp_path):
    path = tmp_path / "history.jsonl"
    path.write_text('{"process": "of an earlier run"}\n')
    with HistoryFile(path) as first:
        first.event("nemesis", "info", "kill", 1)
        with HistoryFile(path, append=True) as second:
            second.event("nemesis", "info", "kill", 2)
        first.event("nemesis", "info", "kill", 3)
    first.event("nemesis", "info", "kill", "too late")
    assert written(path, "value") == [(1,), (2,), (3,)]


def test_a_process_is_used_again_only_after_a_known_result(tmp_path):
    with HistoryFile(tmp_path / "history.jsonl") as file:
        operations = Operations(file, "worker", group="shop")
        unknown, failed, done = (operations.begin("commit", {}) for _ in range(3))
        operations.end(done)
        operations.end(failed, "fail")
        operations.end(unknown, "info")
        for _ in range(3):
            operations.begin("commit", {})
    assert written(file.path, "process", "group")[-3:] == [(f"worker/{lane}", "shop") for lane in (1, 2, 3)]


def test_the_checkers_read_any_text(tmp_path):
    text = "é \u2028 \x85 \n \udc80"
    with HistoryFile(tmp_path / "history.jsonl") as file:
        file.event("cluster", "info", "incomplete", text)
    assert [event.value for event in read_jsonl(file.path).events] == [text]


def test_events_are_not_added_to_a_file_of_another_kind(tmp_path):
    routes = tmp_path / "routes.toml"
    routes.write_text('group = "router"\n')
    with pytest.raises(OSError, match="is not a history"):
        HistoryFile(routes, append=True)
    assert routes.read_text() == 'group = "router"\n'
