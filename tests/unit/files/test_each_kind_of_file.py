"""Histories, traces, plans and backups mean the same, however they were saved."""

import gzip
import io
import json
from types import SimpleNamespace

import pytest

from support.saved import WAYS
from tautolog.campaign.plans import known_bug
from tautolog.client import backup_file
from tautolog.client.errors import InvalidInput
from tautolog.sim import plan
from tautolog_checkers import Outcome, check_history
from tautolog_checkers.history.formats import read_history
from tautolog_checkers.history.jsonl import read_jsonl
from tautolog_checkers.history.packed import write_packed
from tautolog_modelcheck.conform.trace_file import read_trace

ROWS = [(0, "invoke", "write", 1), (0, "ok", "write", 1), (1, "invoke", "read", None), (1, "ok", "read", 2)]
EVENTS = [dict(zip(("process", "type", "f", "value"), row, strict=True)) for row in ROWS]
TRACE = [{"model": "token", "bounds": {"Node": 2}}, {"action": "ask", "node": "ä"}, {"hidden": 1}]
JQ = [{"separators": (",", ":")}, {"indent": 2}, {"indent": "\t", "sort_keys": True}]


def json_lines(objects, **layout):
    return "".join(json.dumps(one, ensure_ascii=False, **layout) + "\n" for one in objects)


STALE_READS = {
    "jsonl": json_lines(EVENTS),
    "elle-json": json.dumps(EVENTS, indent=1),
    "edn": "[" + "\n".join(f"{{:process {p}, :type :{t}, :f :{f}, :value {v or 'nil'}}}" for p, t, f, v in ROWS) + "]",
    "porcupine-etcd": "".join(f"INFO  jepsen.util - {p}\t:{t}\t:{f}\t{v or 'nil'}\n" for p, t, f, v in ROWS),
    "porcupine-kv": "".join(
        f'{{:process {p}, :type :{t}, :f :{"get" if p else "put"}, :key "ä", :value "{v}"}}\n' for p, t, _, v in ROWS
    ),
    "polylin": "# @object register\n[0] call write(1)\n[0] return\n[1] call read\n[1] return 2\n",
}


@pytest.fixture
def saved(tmp_path):
    def save(data):
        (tmp_path / "FILE").write_bytes(data)
        return tmp_path / "FILE"

    return save


@pytest.fixture(scope="module")
def backup():
    """The objects of a backup, and its records."""
    record = SimpleNamespace(
        topic="t", partition=0, offset=0, timestamp=5, key=b"\xff", value="ä\r\n\u2028".encode(), headers=[("a", b"1")]
    )
    file = io.BytesIO()
    backup_file.write(file, backup_file.Header("t", 1, 1, {}), [record] * 2)
    sent = (record.key, record.value, record.headers, 0, 5)
    return [json.loads(line) for line in gzip.decompress(file.getvalue()).splitlines()], [sent] * 2


@pytest.mark.slow
@pytest.mark.parametrize("way", WAYS)
def test_history(saved, way):
    for name, text in STALE_READS.items():
        events = read_history(saved(text.encode())).events
        path = saved(WAYS[way](text))
        history = read_history(path)
        assert (history.format, len(history), history.events) == (name, 4, events)
        assert check_history(path).outcome is Outcome.VIOLATED


def test_packed_history_is_not_text(saved, tmp_path):
    events = read_history(saved(json_lines([{"process": 13, "type": "invoke", "f": "append", "value": 13}]).encode()))
    write_packed(events, tmp_path / "a")
    assert read_history(saved(gzip.compress((tmp_path / "a").read_bytes()))).events == events.events


def test_joined_files_keep_their_events(saved):
    data = WAYS["bom"](json_lines(EVENTS[:2])) + WAYS["bom"](json_lines(EVENTS[2:]))
    assert [event.value for event in read_jsonl(saved(data))] == [1, 1, None, 2]


@pytest.mark.parametrize("way", WAYS)
def test_plan(saved, way):
    known = known_bug("ISR_MAXIMALITY")
    assert plan.read(saved(WAYS[way](known.text()))) == known


@pytest.mark.parametrize(("way", "layout"), [(way, {}) for way in WAYS] + [("crlf", layout) for layout in JQ])
def test_json_lines_of_a_trace_a_backup_and_a_history(saved, backup, way, layout):
    recording = read_trace(saved(WAYS[way](json_lines(TRACE, **layout))))
    assert [(one.actions, one.node, one.hidden) for one in recording.events] == [(("ask",), "ä", 0), ((), "", 1)]
    objects, records = backup
    file = io.BytesIO(WAYS[way](json_lines(objects, **layout)))
    assert backup_file.verify(file, "f").records == 2
    assert list(backup_file.read(file, "f")) == records
    assert [event.value for event in read_history(saved(WAYS[way](json_lines(EVENTS, **layout))))] == [1, 1, None, 2]


@pytest.mark.parametrize("layout", JQ)
def test_damage_of_a_formatted_backup_is_found(backup, layout):
    objects, _ = backup
    data = json_lines(objects, **layout).encode().rstrip()
    cuts = [data[:at] for at in range(len(data))]
    for damaged in (*cuts, data + b"\n" + data, json_lines(objects[:1] + objects[2:], **layout).encode()):
        with pytest.raises(InvalidInput):
            backup_file.verify(io.BytesIO(damaged), "f")
