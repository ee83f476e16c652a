"""No command overwrites its input, or removes a file that it has not written."""

import os
import shlex
import stat

import click
import pytest

from support.command import command
from tautolog.cli import option_types
from tautolog.cli.evidence import runs
from tautolog.cli.main import tautolog
from tautolog.demo import run as demo
from tautolog.history.file import HistoryFile

HISTORY = '{"process":0,"type":"invoke","f":"write","value":1}\n{"process":0,"type":"ok","f":"write","value":1}\n'
FILES = {
    "history.jsonl": HISTORY,
    "other.jsonl": HISTORY,
    "lock.py": "MODEL = None\n",
    "orders.jsonl": '{"topic": "orders", "value": "1"}\n',
    "tautolog.toml": 'command = ["true"]\ntopic = "orders"\nresults = "done.txt"\n',
    "node.properties": "num.partitions=2\n",
    "routes.toml": 'group = "g"\n',
    "steps.json": '{"version": 1, "seed": 1}\n',
    "pom.xml": '<?xml version="1.0"?>\n<project/>\n',
    "known.txt": "# mine\n",
}


@pytest.fixture(autouse=True)
def _files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name, content in FILES.items():
        (tmp_path / name).write_text(content)
    (tmp_path / "link.jsonl").symlink_to("history.jsonl")
    yield
    assert {name: (tmp_path / name).read_text() for name in FILES} == FILES


@pytest.mark.parametrize(
    "line",
    [
        "check history.jsonl --html history.jsonl",
        "check --html history.jsonl other.jsonl",
        "bugs FIX --html lock.py",
        "experiment burst --html orders.jsonl",
        "explore lock.py --html lock.py",
        "explore lock.py:MODEL --trace lock.py",
        "explore replication --html new --trace ./new",
        "convert history.jsonl history.jsonl --lenient",
        "convert history.jsonl link.jsonl",
        "replay steps.json --out steps.json",
        "replay steps.json --out history.jsonl",
        "test --load orders.jsonl --results done.txt --junit-xml orders.jsonl -- true",
        "test --results done.txt --junit-xml done.txt -- true",
        "test --junit-xml tautolog.toml",
        "test --junit-xml pom.xml",
        "check history.jsonl --html pom.xml",
        "test --no-such-option --junit-xml tautolog.toml",
        "test-broker --replay steps.json --markdown steps.json",
        "test-broker --known known.txt --junit-xml known.txt",
        "serve --config node.properties --ready-file node.properties -- true",
        "serve --ready-file lock.py -- true",
        "serve --config node.properties --audit-log node.properties -- true",
        "record",
        "route routes.toml --history routes.toml",
        "work lock:worker --history lock.py",
    ],
)
def test_output_that_would_destroy_a_file_is_refused(line):
    code, text = command(*shlex.split(line))
    assert code == 64
    assert "need different files" in text or "delete it or choose another name" in text


def test_output_replaces_an_earlier_one_an_empty_file_and_no_device(tmp_path):
    (tmp_path / "page.html").touch()
    for page in ("page.html", "page.html", os.devnull):
        assert command("check", "history.jsonl", "--html", page)[0] == 0
    os.mkfifo(pipe := tmp_path / "pipe")
    reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    runs.write(pipe, b"plan")
    assert (os.read(reader, 10), stat.S_ISFIFO(pipe.stat().st_mode)) == (b"plan", True)
    os.close(reader)


def test_demo_removes_only_the_data_of_an_earlier_demo(tmp_path, monkeypatch):
    monkeypatch.setattr(demo, "run_with", lambda *_: None)
    monkeypatch.setattr(demo, "Served", lambda *_, **__: None)
    monkeypatch.setattr(demo, "silence_client_log", lambda: None)
    earlier = tmp_path / "earlier"
    for folder in (tmp_path, earlier):
        (folder / "data").mkdir(parents=True)
    with HistoryFile(earlier / demo.HISTORY) as history:
        history.event("cluster", "info", "rules", demo.RULES)
    demo.run(earlier, print)
    with pytest.raises(demo.ForeignFolderError):
        demo.run(tmp_path, print)
    assert ((earlier / "data").exists(), (tmp_path / "data").exists()) == (False, True)


def test_each_option_that_writes_a_file_is_an_output():
    def parameters(parent):
        yield from parent.params
        if isinstance(parent, click.Group):
            context = click.Context(parent)
            for name in parent.list_commands(context):
                yield from parameters(parent.get_command(context, name))

    writing = [
        option
        for option in parameters(tautolog)
        if isinstance(option, click.Option)
        and isinstance(option.type, click.Path)
        and option.metavar not in {"DIR", "DIRECTORY"}
        and any(word in (option.help or "").lower() for word in ("write ", "append ", "save ", "draw "))
    ]
    assert len(writing) > 10
    assert [option.opts for option in writing if not isinstance(option.type, option_types.Output)] == []
