"""A mistyped command, an option of Kafka's tools and the wrong file of a failure each get advice."""

import re
import sys

import click
import pytest

from support.command import command
from tautolog.cli import kafka_options
from tautolog.cli.errors import run
from tautolog.cli.main import tautolog
from tautolog.sim.plan import Plan


@pytest.fixture
def refusal(monkeypatch, capsys):
    def error_of(line):
        monkeypatch.setattr(sys, "argv", ["tautolog", *line.split()])
        with pytest.raises(SystemExit) as ended:
            run(tautolog)
        assert ended.value.code == 64
        return capsys.readouterr().err

    return error_of


def test_help_begins_with_proofs_simulation_and_replay():
    _, text = command("--help")
    assert "proved models" in " ".join(text.split("\n\n")[1].split())
    assert re.findall(r"^  ([a-z][a-z-]+)  ", text, re.MULTILINE)[:4] == ["prove", "explore", "simulate", "replay"]


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("server", "Did you mean 'serve'?"),
        ("topics list", "Did you mean 'topic'?"),
        ("kafka-topics", "Did you mean 'topic'?"),
        ("kafka-consumer-groups.sh --list", "Did you mean 'group'?"),
        ("share-groups", "Did you mean 'group'?"),
        ("kafka-console-consumer.sh", "Did you mean 'consume'?"),
        ("xyz", "No such command 'xyz' (see"),
        ("serve --port 9093", "Use --listen 127.0.0.1:PORT (see tautolog serve --help)"),
        ("consume orders --from-beginning", "Use --from earliest"),
        ("consume orders --max-messages=3", "Use --max N"),
        ("produce --topic orders", "Use `tautolog produce TOPIC`"),
        ("topic list --bootstrap-server 127.0.0.1:1", "Use --bootstrap HOST:PORT (see"),
        ("topic --bootstrap-server 127.0.0.1:1 --list", "Use --bootstrap HOST:PORT at the end"),
        ("group reset billing --to-earliest", "Use --to earliest"),
        ("consume orders --folow", "--follow"),
    ],
)
def test_mistake_gets_a_suggestion(refusal, line, advice):
    assert advice in refusal(line)


def test_command_without_an_address_is_not_advised_to_take_one(refusal):
    assert "Use --bootstrap" not in refusal("prove --bootstrap-server 127.0.0.1:1")


def options_of(words):
    current = tautolog
    for word in words:
        current = current.get_command(click.Context(current), word)
    return {option for parameter in current.params for option in parameter.opts}


@pytest.mark.parametrize(("name", "replacements"), kafka_options._OF_COMMANDS.items())
def test_advice_names_only_commands_and_options_that_exist(name, replacements):
    options = options_of(name.split())
    assert not options & replacements.keys()
    for advice in replacements.values():
        assert set(re.findall(r"--[a-z-]+", advice)) <= options
        for words in re.findall(r"`tautolog((?: [a-z]+)+)", advice):
            assert options_of(words.split())


@pytest.fixture
def saved_failure(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    contents = {
        "5.json": Plan(5).text(),
        "5.jsonl": '{"index":0,"time":1,"process":0,"type":"invoke","f":"send","value":[["send","orders-0",1]]}\n' * 2,
        "5.html": "<!doctype html>\n<html>\n",
        "5-quorum.jsonl": '{"model":"quorum","bounds":{"Replica":3}}\n{"action":"grant_pre_vote"}\n',
        "alone.json": Plan(6).text(),
        "cut.json": Plan(7).text()[:40],
        "other.txt": "some text\n",
    }
    for name, content in contents.items():
        (tmp_path / name).write_text(content)


@pytest.mark.usefixtures("saved_failure")
@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("check 5.json", "a plan, for `tautolog replay`; the history of this run is 5.jsonl"),
        ("check 5.html", "a picture, for a browser; the history of this run is 5.jsonl"),
        ("check alone.json", "a plan, for `tautolog replay`"),
        ("check 5-quorum.jsonl", "a trace, for `tautolog conform`"),
        ("conform 5.json", "`tautolog replay 5.json --trace DIR` writes the traces of this run"),
        ("conform 5.jsonl", "for `tautolog check`; `tautolog replay 5.json --trace DIR` writes the traces of this run"),
        ("replay 5.jsonl", "a history, for `tautolog check`; the plan of this run is 5.json"),
        ("replay 5-quorum.jsonl", "for `tautolog conform`; the plan is the .json file that the failed run has saved"),
    ],
)
def test_wrong_file_of_a_failure_leads_to_the_right_one(line, advice):
    code, message = command(*line.split())
    assert code == 64
    assert message.endswith(advice)


@pytest.mark.usefixtures("saved_failure")
@pytest.mark.parametrize("line", ["replay cut.json", "replay .", "check other.txt", "conform other.txt"])
def test_damaged_or_unknown_file_gets_only_its_error(line):
    code, message = command(*line.split())
    assert code == 64
    assert "this file is" not in message
