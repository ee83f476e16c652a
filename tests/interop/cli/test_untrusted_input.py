"""The commands with names and records that a hostile client has stored."""

import json
import sys
import unicodedata

import pytest
from click.testing import CliRunner

from support.observed import commit, write
from support.wire.raw_client import PRODUCE, RawClient, produce_request
from tautolog.cli.main import tautolog
from tautolog.protocol.records import codecs
from tautolog.protocol.records.batch import parse
from tautolog.protocol.records.crc32c import crc32c
from tautolog.protocol.records.record import Record, build

NAME = "a\x1b[2J\nforged\t\r\x7f\x9b\u2028\u202e[/b][link=x]:smile:"
SHOWN = r"a\x1b[2J\nforged\t\r\x7f\x9b\u2028\u202e[/b][link=x]:smile:"
ABOUT = {"topic": NAME, "partition": "0", "offset": "0", "group": NAME, "message": NAME}
HEADERS = [(f"__dlq.errors.{name}", value.encode()) for name, value in ABOUT.items()]


@pytest.fixture(scope="module")
def served(serve_session):
    broker = serve_session({"log.retention.ms": "-1", "offsets.topic.num.partitions": "1"})
    with RawClient(broker.address) as client:
        client.create("dead")
        write(client, "dead", [Record(0, 1, NAME.encode(), NAME.encode(), [(NAME, b""), *HEADERS])])
        commit(client, NAME, "dead", {0: 0})
    assert run(broker, "quota", "set", "--client-id", NAME, "request_percentage=50").exit_code == 0
    return broker


def run(broker, *line):
    result = CliRunner().invoke(tautolog, [*line, "--bootstrap", broker.bootstrap], color=True, env={"COLUMNS": "900"})
    assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
    return result


def raw(text):
    return {sign for sign in text if unicodedata.category(sign) in {"Cc", "Cf", "Zl"}} - {"\n", "\t"}


COMMANDS = [
    ("group", "list"),
    ("group", "describe", NAME),
    ("quota", "list"),
    ("dead-letters", "list", "dead"),
    ("dead-letters", "show", "dead"),
]
ERRORS = [("group", "delete", f"{NAME}2"), ("topic", "create", NAME), ("group", "describe", f"{NAME}\udcff")]


@pytest.mark.parametrize("terminal", [False, True])
def test_names_are_escaped_in_tables_lines_and_errors(served, monkeypatch, terminal):
    class Terminal:
        def __getattr__(self, name):
            return self if name == "stdout" else getattr(sys, name)

        def isatty(self):
            return terminal

    monkeypatch.setattr("tautolog.cli.printing.sys", Terminal())
    monkeypatch.delenv("FORCE_COLOR", raising=False)
    for line in (*COMMANDS, *ERRORS):
        output = run(served, *line).output
        assert (SHOWN in output, "\nforged" in output, raw(output)) == (True, False, set()), line


def test_json_is_exact_and_has_no_control_characters(served):
    for line in (*COMMANDS, ("consume", "dead")):
        output = run(served, *line, "--json").stdout
        assert (json.dumps(NAME) in json.dumps(json.loads(output)), raw(output)) == (True, set()), line


def test_values_of_consume_stay_raw(served):
    assert run(served, "consume", "dead", "-f", "%k%s").stdout_bytes == 2 * NAME.encode()


def test_name_that_is_no_text_is_wrong_usage(served):
    for line in (("topic", "describe", "\udcff"), ("quota", "set", "--user", "\udcff", "request_percentage=1")):
        assert run(served, *line).exit_code == 64, line


def test_header_name_that_is_no_text_is_read(served, tmp_path):
    batch = build([Record(0, 1, b"k", b"v", [("a?", b"1"), *HEADERS])]).replace(b"a?", b"a\xff")
    batch[17:21] = crc32c(bytes(batch[21:])).to_bytes(4)
    with RawClient(served.address) as client:
        client.create("odd")
        client.ask(PRODUCE, 9, produce_request("odd", bytes(batch)))
    for line in (("consume", "odd"), ("consume", "odd", "--group", "odd"), ("dead-letters", "show", "odd")):
        assert json.loads(run(served, *line, "--json").stdout)["headers"]["a\ufffd"] == "1"
    assert run(served, "backup", "odd", str(tmp_path / "odd.gz")).stdout == "saved 1 record of topic odd\n"


def test_batch_beyond_the_limit_is_named_and_hides_no_other_record(served, tmp_path, monkeypatch):
    monkeypatch.setattr(codecs, "MOST_BYTES", 100_000)
    with RawClient(served.address) as client:
        client.create("bomb")
        for value in (b"before", bytes(200_000), b"after"):
            batch = build([Record(0, 1, None, value, HEADERS)])
            client.ask(
                PRODUCE, 9, produce_request("bomb", bytes(codecs.packed(batch, parse(batch), codecs.Codec.zstd)[0]))
            )
    lines = {
        ("consume", "bomb"): 2,
        ("dead-letters", "list", "bomb"): 2,
        ("consume", "bomb", "--group", "bomb"): 1,
        ("backup", "bomb", str(tmp_path / "bomb.gz")): 0,
    }
    for line, printed in lines.items():
        result = run(served, *line)
        assert (result.exit_code, result.stdout.count("\n")) == (64, printed), line
        assert "size limit at the offsets 1 to 1" in result.stderr
    assert run(served, "group", "describe", "bomb").stdout.split("\t")[3] == "1"
