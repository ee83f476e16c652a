"""The verdict of the checkers decides the output and the exit code of the demo."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from tautolog.cli.testing.demo import demo
from tautolog.demo import run as demo_run

pytestmark = pytest.mark.slow

SENT = [["send", "orders-0", [0, 7]]]
READ = [["poll", {"orders-0": [[0, 7]]}]]


def history(*, read, problems):
    events = [
        (1, "invoke", "send", [["send", "orders-0", 7]]),
        (1, "ok", "send", SENT),
        (9, "invoke", "assign", ["orders-0"]),
        (9, "ok", "assign", ["orders-0"]),
        (9, "invoke", "poll", [["poll"]]),
        (9, "ok", "poll", READ if read else [["poll", {}]]),
        ("cluster", "info", "final-read", {"process": 9}),
        *(("cluster", "info", "incomplete", problem) for problem in problems),
    ]
    for process, kind, f, value in events:
        yield json.dumps({"process": process, "type": kind, "f": f, "value": value})


@pytest.mark.parametrize(
    ("read", "problems", "verdict", "code"),
    [
        (True, (), "holds", 0),
        (False, (), "violated", 1),
        (True, ("the workers ended with exit code 1",), "unknown", 2),
        (False, ("the workers ended with exit code 1",), "violated", 1),
    ],
)
def test_exit_code_follows_the_printed_verdict(read, problems, verdict, code, tmp_path, monkeypatch):
    def run(folder: Path, *_):
        path = folder / "history.jsonl"
        path.write_text("\n".join(history(read=read, problems=problems)), encoding="utf-8")
        return demo_run.Measurements(
            history=path,
            acknowledged=1,
            unknown=0,
            processed=1,
            unavailable_seconds=0.5,
            restart_seconds=0.25,
        )

    monkeypatch.setattr(demo_run, "run", run)
    result = CliRunner().invoke(demo, ["--out", str(tmp_path)], standalone_mode=False)
    assert result.return_value == code, result.output
    assert f"verdict: {verdict}" in result.output
    assert f"lost          {int(not read)}" in result.output
