"""`tautolog test`."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest
from click.testing import CliRunner

from support.command import command
from tautolog.cli.main import tautolog
from tautolog.local.python import TAUTOLOG

BILLING = [sys.executable, "-P", str(Path(__file__).parents[2] / "support" / "services" / "billing_program.py")]
SHAPED = [sys.executable, "-P", str(Path(__file__).parents[2] / "support" / "services" / "shaped_program.py")]


def run(folder, *arguments):
    environment = os.environ | {"TMPDIR": str(folder)}
    return subprocess.run(
        [*TAUTOLOG, *arguments], cwd=folder, env=environment, capture_output=True, text=True, check=False
    )


def test_printed_line_finds_the_loss_again_without_a_cleanup(tmp_path):
    options = [
        "--topic",
        "orders",
        "--results",
        "charged",
        "--moments",
        "after_commit",
        "--faults",
        "kill",
        "--seeds",
        "2",
    ]
    first = run(tmp_path, "test", *options, "--", *BILLING, "commit-first")
    assert first.returncode == 1, first.stderr
    assert "is lost" in first.stdout
    assert first.stdout.startswith("violated: ")
    assert "#1 starts" in Path(first.stderr.rpartition("output is in ")[2].strip()).read_text(encoding="utf-8")
    report, history = re.match(r"(?s)(.*)Picture:.*History: +(\S+)", first.stdout).groups()
    assert command("check", history) == (1, report)
    again = shlex.split(first.stdout.rpartition("Run it again:")[2])
    assert again[:4] == ["tautolog", "test", "--seed", "0"]
    second = run(tmp_path, *again[1:])
    assert (second.returncode, "is lost" in second.stdout) == (1, True), second.stderr


def test_correct_program_holds_and_leaves_no_files(tmp_path):
    options = [
        "--topic",
        "orders",
        "--results-command",
        "cat charged || true",
        "--moments",
        "after_commit",
        "--faults",
        "kill",
    ]
    program = [*BILLING, "commit-last", "bootstrap.servers={bootstrap}"]
    done = run(tmp_path, "test", *options, "--value", "order-{n}", "--seed", "5", "--json", *program)
    assert done.returncode == 0, done.stdout + done.stderr
    document = json.loads(done.stdout)
    assert document.items() >= {"outcome": "holds", "passed_seeds": [5], "faults": 1}.items()
    assert any("--instances 2" in text for text in document["not_tried"])
    assert [path.name for path in tmp_path.iterdir()] == ["charged"]
    assert "order-1\n" in (tmp_path / "charged").read_text()


def test_file_of_options_finds_a_difference_and_the_reports_have_it(tmp_path):
    options = f"""
        command = {json.dumps([*SHAPED, "lines"])}
        topic = "orders"
        results-topic = ["lines"]
        ignore = "at"
        faults = "kill"
        moments = ["after_produce"]
        seeds = 2
        records = 6
        set = {{ log.retention.hours = 1 }}
    """
    (tmp_path / "test.toml").write_text(options, encoding="utf-8-sig")
    done = run(tmp_path, "test", "--config", "test.toml", "--json", "--junit-xml", "reports/test.xml")
    assert done.returncode == 1, done.stdout + done.stderr
    document = json.loads(done.stdout)
    assert "differ when the service is killed between a produce and its answer" in document["failure"]
    assert 'too many in lines: {"order": ' in document["failure"]
    assert "tautolog test --seed 0 --config test.toml --json" in document["failure"]
    assert (document["faults"] > 0, "#2 starts" in document["output"]) == (True, True)
    [suite] = ET.parse(tmp_path / "reports/test.xml").getroot()
    assert (suite.get("tests"), suite.get("failures")) == ("1", "1")
    assert suite.find("testcase/failure").text == document["failure"]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('topics = "orders"', "there is no option 'topics'"),
        ("value = {id = 1}", "value: expected a text or a number"),
        ('results_topic = "a"\nresults-topic = "b"', "results-topic is there twice"),
        ("topic = ", "not valid TOML"),
        ('topic = "orders"', "say which program to test"),
    ],
)
def test_wrong_file_of_options_is_refused(tmp_path, text, message):
    (tmp_path / "test.toml").write_text(text)
    code, said = command("test", "--config", tmp_path / "test.toml")
    assert (code, message in said) == (64, True), said


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ([], "give --results"),
        (["--results", "a", "--header", "h=1", "--header", "h=2"], "--header: each needs a name of its own"),
        (["--results", "a", "--seed", "1", "--seeds", "2"], "leave out --seeds"),
        (["--results", "a", "--allow", "loss,twice"], "--allow: there is no 'twice'"),
    ],
)
def test_wrong_options_are_refused(options, message):
    code, text = command("test", "--topic", "orders", *options, "true")
    assert code == 64
    assert message in text


def test_last_value_of_a_repeated_option_counts_with_a_warning():
    arguments = ["test", "--topic", "orders", "--seeds", "0", "--seeds", "2", "true"]
    result = CliRunner().invoke(tautolog, arguments, standalone_mode=False)
    assert "--seeds is given 2 times, and only the last value counts" in result.stderr
    assert "give --results" in result.exception.message, "the first value would be refused"


def test_lines_reach_the_broker_of_the_test_and_reports_have_no_passwords(tmp_path, monkeypatch):
    monkeypatch.setenv("KAFKA_BOOTSTRAP_SERVERS", "127.0.0.1:1")
    monkeypatch.setenv("API_TOKEN", "first-secret")
    note = "echo $KAFKA_BOOTSTRAP_SERVERS $TAUTOLOG_BOOTSTRAP {bootstrap} | tr ' ' '\\n' >>"
    options = [
        "--topic",
        "orders",
        "--moments",
        "after_commit",
        "--faults",
        "kill",
        "--json",
        "--junit-xml",
        "report.xml",
    ]
    options += ["--env", "DB_PASSWORD=second-secret", "--env", "UNNAMED=unnamed", "--reset", f"{note} of-reset"]
    options += ["--results-command", f"{note} of-results; URL=sql://shop:third-secret@db cat charged || true"]
    options += ["--dead-letters-command", f"{note} of-letters"]
    line = f'echo $API_TOKEN $DB_PASSWORD; {note} of-program; exec "$@"'
    done = run(tmp_path, "test", *options, "--", "sh", "-c", line, "sh", *BILLING, "commit-first")
    assert done.returncode == 1, done.stdout + done.stderr
    [address] = set((tmp_path / "of-program").read_text().split())
    assert address != "127.0.0.1:1"
    for name in ("reset", "results", "letters"):
        assert set((tmp_path / f"of-{name}").read_text().split()) == {address}
    report = (tmp_path / "report.xml").read_text()
    history = Path(json.loads(done.stdout)["history"]).read_text(encoding="utf-8")
    assert "unnamed" not in history
    assert "-secret" not in history + report + done.stdout + done.stderr
    assert ("*** ***" in report, "unnamed" in report, "the same command with --seed" in report) == (True, False, True)
