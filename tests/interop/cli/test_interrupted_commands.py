"""A command that `timeout`, systemd or Kubernetes ends with SIGTERM cleans up, and does not report success."""

import json
import os
import signal

import pytest
from click.testing import CliRunner

from tautolog.cli.main import tautolog
from tautolog.client import sending
from tautolog.client.letters import marking
from tautolog.client.reading.fetching import TopicReader


@pytest.fixture(scope="module")
def served(serve_session):
    return serve_session({"log.retention.ms": "-1"})


@pytest.fixture
def topic(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return tmp_path.name


@pytest.fixture
def run(served, topic):
    def invoke(line, stdin=""):
        return CliRunner(env={"TAUTOLOG_BOOTSTRAP": served.bootstrap}).invoke(tautolog, line, input=stdin)

    before = signal.signal(signal.SIGTERM, lambda *_: pytest.fail("SIGTERM has ended the process at once"))
    assert invoke(f"produce {topic}", "a\nb\n").exit_code == 0
    yield invoke
    signal.signal(signal.SIGTERM, before)


def terminate_after(monkeypatch, owner, method):
    original = getattr(owner, method)

    def call_and_terminate(*arguments):
        original(*arguments)
        os.kill(os.getpid(), signal.SIGTERM)

    monkeypatch.setattr(owner, method, call_and_terminate)


def test_backup_leaves_no_file(run, topic, tmp_path, monkeypatch):
    terminate_after(monkeypatch, TopicReader, "poll")
    assert "Aborted" in run(f"backup {topic} saved.gz").output
    assert list(tmp_path.iterdir()) == []


def test_restore_says_that_its_topic_is_incomplete(run, topic, monkeypatch):
    run(f"backup {topic} saved.gz")
    terminate_after(monkeypatch, sending.Sender, "send")
    output = run(f"restore saved.gz --topic {topic}.copy").output
    assert "is incomplete" in output
    assert "Aborted" in output


@pytest.mark.parametrize(("option", "is_done"), [("", False), ("--follow", True)])
def test_consume_is_done_only_if_it_has_no_end(run, topic, monkeypatch, option, is_done):
    terminate_after(monkeypatch, TopicReader, "poll")
    assert (run(f"consume {topic} {option}").exit_code == 0) == is_done


def test_redrive_marks_what_it_has_sent(run, topic, monkeypatch):
    about = {"__dlq.errors.topic": topic, "__dlq.errors.partition": "0", "__dlq.errors.offset": "0"}
    run(f"produce {topic}.dead --json", json.dumps({"value": "a", "headers": about}))
    terminate_after(monkeypatch, marking.Marker, "add")
    assert "Aborted" in run(f"dead-letters redrive {topic}.dead --all").output
    assert run(f"dead-letters list {topic}.dead").output.endswith("redriven\n")
