"""The commands dead-letters list, show and redrive with a running broker."""

from __future__ import annotations

import json
import re

import pytest
from click.testing import CliRunner

from tautolog.cli.main import tautolog
from tautolog.client.cluster import Cluster


@pytest.fixture
def shell(broker):
    runner = CliRunner(env={"TAUTOLOG_BOOTSTRAP": broker.bootstrap})

    def call(*args, stdin="", code=0):
        result = runner.invoke(tautolog, list(map(str, args)), input=stdin)
        assert result.exit_code == code, result.output
        return result.stderr if code else result.stdout

    return call


def letter(number, reason, **more):
    about = {"topic": "SOURCE", "partition": number % 2, "offset": 100 + number, "group": "billing"}
    about |= {"delivery.count": 6, "message": reason}
    headers = {"trace": f"t{number}", "tautolog.id": f"id:{number}"}
    headers |= {f"__dlq.errors.{name}": str(value) for name, value in about.items()}
    return {"key": f"k{number}", "value": f"v{number}", "headers": headers, "partition": number % 2, **more}


@pytest.fixture
def topics(shell, tmp_path):
    """A topic and its dead-letter topic: three dead letters in partition 0, two in partition 1, and a foreign one."""
    source = tmp_path.name  # unique, also if the test runs again
    for name in (source, f"{source}.dead"):
        shell("topic", "create", name, "--partitions", 2)
    lines = [letter(number, "timeout" if number % 3 else "no such customer") for number in range(5)]
    lines.append({"value": "without headers", "partition": 1})
    text = "\n".join(map(json.dumps, lines)).replace("SOURCE", source)
    shell("produce", f"{source}.dead", "--json", stdin=text)
    return source, f"{source}.dead"


def test_list_fails_if_an_open_transaction_hides_dead_letters(shell, topics, broker, monkeypatch):
    _, dead = topics
    with Cluster(broker.bootstrap, {}).producer(transactional_id=dead) as producer:
        producer.init_transactions()
        producer.begin_transaction()
        producer.send(dead, b"v", partition=0).get()
        shell("produce", dead, "--json", stdin=json.dumps(letter(6, "hidden")))
        with monkeypatch.context() as patched:
            patched.setattr("tautolog.client.cluster.TIMEOUT_SECONDS", 0)
            assert f"an open transaction hides {dead}:0 from offset 3 on" in shell("dead-letters", "list", dead, code=1)
            assert "k0" in shell("dead-letters", "list", dead, "--partition", 0, "--offset", 0)
        producer.abort_transaction()
    assert "hidden" in shell("dead-letters", "list", dead)


def consumed(shell, topic):
    return sorted(
        (json.loads(line) for line in shell("consume", topic, "--json").splitlines()), key=lambda one: one["key"]
    )


def test_list_names_source_and_reason(shell, topics):
    source, dead = topics
    lines = sorted(shell("dead-letters", "list", dead).splitlines())
    assert len(lines) == 6
    assert lines[0].split("\t") == ["0", "0", f"{source}:0:100", "billing", "6", "k0", "no such customer", "open"]


def test_json_has_one_object_for_each_dead_letter(shell, topics):
    source, dead = topics
    (found,) = map(
        json.loads, shell("dead-letters", "list", dead, "--offset", 1, "--partition", 0, "--json").splitlines()
    )
    assert found["key"] == "k2"
    assert found["headers"]["trace"] == "t2"
    assert found["source"] == {"topic": source, "partition": 0, "offset": 102}
    assert (found["id"], found["attempts"], found["reason"]) == ("id:2", 6, "timeout")


def test_filters_are_patterns_and_all_must_match(shell, topics):
    _, dead = topics
    assert len(shell("dead-letters", "list", dead, "--filter", "reason=time*").splitlines()) == 3
    assert len(shell("dead-letters", "list", dead, "--filter", "reason=time*", "--filter", "key=k1").splitlines()) == 1
    assert len(shell("dead-letters", "list", dead, "--filter", "trace=t4").splitlines()) == 1
    assert shell("dead-letters", "list", dead, "--filter", "reason=time") == ""


def test_show_prints_value_and_headers(shell, topics):
    _, dead = topics
    shown = shell("dead-letters", "show", dead, "--partition", 1, "--offset", 0)
    assert re.search(r"^value +v1$", shown, re.MULTILINE)
    assert '"trace": "t1"' in shown


@pytest.mark.quick
def test_redriven_message_has_its_key_headers_and_id(shell, topics):
    source, dead = topics
    assert "1 dead letter of" in shell("dead-letters", "redrive", dead, "--all", code=1)
    found = consumed(shell, source)
    assert [(one["key"], one["value"], one["partition"]) for one in found] == [
        (f"k{n}", f"v{n}", n % 2) for n in range(5)
    ]
    ours = {"tautolog.id": "id:2", "tautolog.id.topic": source, "tautolog.redriven": f"{dead}:0:1"}
    assert found[2]["headers"] == {"trace": "t2", **ours, "tautolog.redriven.group": "billing"}


def test_redrive_one_message_or_a_selection(shell, topics):
    source, dead = topics
    assert "redrove 1 message to" in shell("dead-letters", "redrive", dead, "--offset", 2, "--partition", 0)
    shell("dead-letters", "redrive", dead, "--filter", "reason=no such*", "--rate", 1000)
    assert [one["key"] for one in consumed(shell, source)] == ["k0", "k3", "k4"]


def test_dry_run_sends_nothing(shell, topics):
    source, dead = topics
    assert len(shell("dead-letters", "redrive", dead, "--filter", "group=billing", "--dry-run").splitlines()) == 5
    assert consumed(shell, source) == []


def test_wrong_usage_gives_one_sentence(shell, topics):
    _, dead = topics
    assert "give --offset or --filter, or else --all" in shell("dead-letters", "redrive", dead, code=64)
    assert "give --partition, too" in shell("dead-letters", "redrive", dead, "--offset", 0, code=64)
    assert "has no offset 99" in shell("dead-letters", "show", dead, "--offset", 99, code=1)
    assert "is not FIELD=PATTERN" in shell("dead-letters", "list", dead, "--filter", "timeout", code=64)
    assert "does not exist" in shell("dead-letters", "list", "nowhere", code=1)
