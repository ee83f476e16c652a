"""The copies of the schemas in the data directories."""

import json
import sys

import pytest

from tautolog.registry import api
from tautolog.registry.files import SchemaFiles
from tautolog.registry.store import Store


class Started:
    """A registry on these data directories, which is never stopped in order."""

    def __init__(self, *nodes):
        self.store = Store()
        self.files = SchemaFiles(nodes)
        self.files.load(self.store)

    def ask(self, request, **fields):
        response = api.respond(self.store, *request.split(), json.dumps(fields).encode())
        self.files.save(self.store)
        return json.loads(response.body)

    def register(self, name, kind="AVRO"):
        schema = {"type": "record", "name": name, "fields": []}
        return self.ask(f"POST /subjects/{name}/versions", schema=json.dumps(schema), schemaType=kind)

    def state(self):
        requests = ["/schemas?deleted=true", "/subjects", "/config", "/config/A", "/config/C?defaultToGlobal=true"]
        return [self.ask(f"GET {request}") for request in requests]


def file_of(node):
    return node / "schema-registry" / "schemas.json"


def test_each_change_survives_a_crash_and_a_stop(tmp_path):
    changes = [
        lambda: registry.register("A"),
        lambda: registry.register("B"),
        lambda: registry.register("C", "JSON"),
        lambda: registry.ask("PUT /config/A", compatibility="FULL", normalize=True),
        lambda: registry.ask("PUT /config", compatibility="BACKWARD"),
        lambda: registry.ask("DELETE /config"),
        lambda: registry.ask("DELETE /subjects/A"),
        lambda: registry.ask("DELETE /subjects/A?permanent=true"),
    ]
    running, crashed = tmp_path / "running", tmp_path / "crashed"
    file_of(crashed).parent.mkdir(parents=True)
    running.mkdir()
    registry = Started(running)
    for change in changes:
        before = registry.state()
        change()
        assert registry.state() != before
        file_of(crashed).write_bytes(file_of(running).read_bytes())
        assert Started(crashed).state() == registry.state()
    registry.files.merge(registry.store)
    assert len(json.loads(file_of(running).read_bytes())["versions"]) == 2
    assert Started(running).state() == registry.state()


def test_torn_last_line_is_dropped_but_a_damaged_one_is_named(tmp_path):
    registry = Started(tmp_path)
    for name in "ABC":
        registry.register(name)
    whole = file_of(tmp_path).read_bytes()
    for kept_lines, subjects in ((1, ["A", "D"]), (2, ["A", "B", "D"])):
        file_of(tmp_path).write_bytes(b"".join(whole.splitlines(keepends=True)[: kept_lines + 1])[:-9])
        Started(tmp_path).register("D")
        assert Started(tmp_path).ask("GET /subjects") == subjects
    file_of(tmp_path).write_bytes(whole.replace(b'"revision": 2', b"\0" * 13))
    with pytest.raises(ValueError, match=r"schemas\.json cannot be read"):
        Started(tmp_path)


def test_copy_that_has_missed_a_change_is_replaced_and_an_unsaved_change_is_undone(tmp_path):
    def fail(node):
        file_of(node).rename(node / "kept")
        file_of(node).mkdir()

    def recover(node):
        file_of(node).rmdir()
        (node / "kept").rename(file_of(node))

    first, second = tmp_path / "1", tmp_path / "2"
    first.mkdir()
    second.mkdir()
    registry = Started(first, second)
    registry.register("A")
    fail(first)
    registry.register("B")
    fail(second)
    with pytest.raises(OSError, match=r"schemas\.json"):
        registry.register("C")
    assert registry.ask("GET /subjects") == ["A", "B"]
    recover(first)
    registry.register("D")
    assert Started(first).ask("GET /subjects") == ["A", "B", "D"]
    recover(second)
    Started(second, first)
    assert Started(second).ask("GET /subjects") == ["A", "B", "D"]


def test_cost_of_a_registration_does_not_grow_with_the_number_of_schemas(tmp_path, monkeypatch):
    def cost(name):
        """The executed lines of Python, and the written bytes."""
        events = []

        def trace(_frame, event, _argument):
            events.append(event)
            return trace

        before = file_of(tmp_path).stat()
        former_trace = sys.gettrace()
        sys.settrace(trace)
        try:
            registry.register(name)
            registry.ask(f"PUT /config/{name}", compatibility="FULL")
        finally:
            sys.settrace(former_trace)
        after = file_of(tmp_path).stat()
        assert after.st_ino == before.st_ino
        return events.count("line"), after.st_size - before.st_size

    monkeypatch.setattr("tautolog.registry.files.full_sync", lambda _: None)
    registry = Started(tmp_path)
    registry.register("First")
    costs = [cost(f"Event{number:03}") for number in range(100)]
    assert costs[-1] == pytest.approx(costs[1], rel=0.02)


@pytest.mark.parametrize("tail", [b'{"revision": 2, "ver', b"\0" * 30, b"\0" * 30 + b'"normalize": []}\n'])
def test_start_removes_what_a_power_failure_has_left_of_an_append(tmp_path, tail, caplog):
    Started(tmp_path).register("A")
    document = file_of(tmp_path).read_bytes()
    file_of(tmp_path).write_bytes(document + tail)
    assert Started(tmp_path).ask("GET /subjects") == ["A"]
    assert file_of(tmp_path).read_bytes() == document
    assert "incomplete last line" in caplog.text


@pytest.mark.parametrize("kept_lines", [0, 1])
def test_copy_that_was_overwritten_beside_a_running_registry_loses_no_schema(tmp_path, kept_lines):
    registry = Started(tmp_path)
    for name in "AB":
        registry.register(name)
    lines = file_of(tmp_path).read_bytes().splitlines(keepends=True)
    file_of(tmp_path).write_bytes(b"".join(lines[:kept_lines]))
    registry.register("C")
    assert Started(tmp_path).ask("GET /subjects") == ["A", "B", "C"]


def test_copy_with_a_missing_line_is_named(tmp_path):
    registry = Started(tmp_path)
    for name in "ABC":
        registry.register(name)
    document, _, last = file_of(tmp_path).read_bytes().splitlines(keepends=True)
    file_of(tmp_path).write_bytes(document + last)
    with pytest.raises(ValueError, match="revision 2 is missing"):
        Started(tmp_path)


def test_stop_merges_the_lines_that_the_start_could_not_merge(tmp_path):
    crashed = Started(tmp_path)
    for name in "AB":
        crashed.register(name)
    obstacle = file_of(tmp_path).with_suffix(".new")
    obstacle.mkdir()
    registry = Started(tmp_path)
    obstacle.rmdir()
    registry.files.merge(registry.store)
    assert len(json.loads(file_of(tmp_path).read_bytes())["versions"]) == 2
