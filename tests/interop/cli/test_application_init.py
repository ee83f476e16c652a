"""`tautolog test --init`."""

import json
import re
import socket
import socketserver
import sys
import tempfile
import threading
import tomllib
from contextlib import ExitStack, suppress
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest
from click.testing import CliRunner
from confluent_kafka import Consumer

from tautolog.cli.main import tautolog
from tautolog.local.ports import free_port, reserve

SERVICES = Path(__file__).parents[2] / "support" / "services"
PICKY = ["--", sys.executable, "-P", str(SERVICES / "picky_program.py")]
ORDER = ["--topic", "orders", "--value", '{"id": "{uuid}"}']
HOOKED = [*ORDER, "--id", "id", "--results", "got", "--dead-letters", "none", "--reset", ": > got"]
RESET = ["--faults", "reset", "--moments", "before_request", "--seeds", "1", "--timeout", "8"]
traces = pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows short connections")
LISTS_TOPICS = """if True:
    import os, confluent_kafka
    producer = confluent_kafka.Producer({"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]})
    producer.list_topics().topics["orders"]
"""
QUICK = ["--faults", "kill", "--moments", "after_commit", "--seeds", "1"]


@pytest.fixture
def tautolog_test(tmp_path, tmp_path_factory, monkeypatch):
    """Runs the command in this process, which saves its start, and returns its exit code and its output."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path_factory.mktemp("logs")))
    monkeypatch.chdir(tmp_path)

    def run(*arguments, **variables):
        monkeypatch.setattr(sys, "argv", ["tautolog", "test", *arguments])
        done = CliRunner().invoke(tautolog, sys.argv[1:], env=variables, standalone_mode=False, catch_exceptions=False)
        return done.return_value, done.stdout, done.stderr

    return run


def options(folder):
    return tomllib.loads((folder / "tautolog.toml").read_text())


def answer(folder, *keys):
    """Take the first example for each key."""
    text = (folder / "tautolog.toml").read_text()
    for key in keys:
        assert f"\n# {key} = " in text, text
        text = text.replace(f"\n# {key} = ", f"\n{key} = ", 1)
    (folder / "tautolog.toml").write_text(text)


def test_service_with_replicas_and_a_server_gets_from_its_command_to_a_verdict(tautolog_test, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = f"127.0.0.1:{server.getsockname()[1]}"
        habits = ["replicas", "server", "auto.offset.reset=latest"]
        code, said, warned = tautolog_test("--init", "--env", f"SERVER=cache://{address}", *PICKY, *habits)
        assert (code, "Fill in a sample record" in said) == (0, True), said + warned
        assert "would reach your real servers" in warned
        seen = options(tmp_path)
        expected = {"command", "env", "topic", "start-timeout", "dependency", "seeds"}
        assert (seen.keys(), seen["seeds"]) == (expected, 1), said + warned
        assert (seen["topic"], seen["dependency"]) == ("orders", {"cache": address})
        answer(tmp_path, "value", "allow")
        assert options(tmp_path)["allow"] == ["duplicates", "late-start"]
        assert tautolog_test("--init")[0] == 0
        answer(tmp_path, "results-topic", "id")
        assert options(tmp_path).items() >= {"results-topic": "invoices", "id": "id", **seen}.items()
    text = (tmp_path / "tautolog.toml").read_text()
    (tmp_path / "tautolog.toml").write_text(text.replace("dependency.", "# ").replace(', "server"', ""))
    code, said, warned = tautolog_test(*QUICK)
    assert (code, warned.count("asks for 3 replicas and gets 1")) == (0, 1), said + warned
    assert "only briefly" in said


@pytest.fixture
def hook(tmp_path):
    """The address of a server that appends the line of each connection to the file `got`."""

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            with (tmp_path / "got").open("ab") as got:
                got.write(self.rfile.readline())

    with socketserver.TCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.05]).start()
        yield f"127.0.0.1:{server.server_address[1]}"
        server.shutdown()


@traces
def test_server_with_short_connections_becomes_a_dependency_without_a_question(tautolog_test, tmp_path, hook):
    code, said, warned = tautolog_test("--init", *HOOKED, "--env", f"HOOK=http://{hook}/", *PICKY, "hook", "idle")
    assert (code, "It exits when it is idle" in said) == (0, True), said + warned
    assert list(options(tmp_path)["dependency"].values()) == [hook]


@traces
def test_verdict_names_a_server_from_a_config_file_and_its_advice_finds_the_loss(tautolog_test, tmp_path, hook):
    (tmp_path / "hook.conf").write_text(f"http://{hook}/")
    traced = ["--env", "TAUTOLOG_TRACE_CONNECTS=1", "--junit-xml", "report.xml"]
    code, said, warned = tautolog_test(*HOOKED, *QUICK, *traced, *PICKY, "hook", "idle")
    assert "only briefly" not in said
    advice = re.search(
        rf"(?m)^holds.*; but (no faults were injected at {hook}.* add --dependency (\S+), .* to (\S+) .*)", said
    )
    assert (code, bool(advice)) == (0, True), said + warned
    assert [case.get("message") for case in ET.parse(tmp_path / "report.xml").iter("skipped")] == [advice[1]]
    (tmp_path / "hook.conf").write_text(f"http://{advice[3]}/")
    code, said, warned = tautolog_test(*HOOKED, *RESET, "--json", "--dependency", advice[2], *PICKY, "hook")
    assert (code, json.loads(said)["servers_without_faults"]) == (1, []), said + warned


@traces
def test_undeclared_server_leaves_no_verdict_unless_its_errors_are_left_out(tautolog_test, tmp_path, hook):
    """Of the errors of dependencies, the test keeps `reset`. Of the other faults, it keeps only a quick one."""
    (tmp_path / "hook.conf").write_text(f"http://{hook}/")
    others = "kill,stop,pause,cut-off,refuse-produce,reject-produce,restart-broker"
    given = ["--env", "TAUTOLOG_TRACE_CONNECTS=1", "--seeds", "1", "--allow", "duplicates", "--exclude-faults", others]
    code, said, warned = tautolog_test(*HOOKED, *given, *PICKY, "hook")
    doubt = rf"(?m)^unknown: the program uses {hook} without faults.*--allow untested-servers"
    assert (code, bool(re.search(doubt, said))) == (2, True), said + warned


def test_password_in_a_variable_is_not_saved(tautolog_test, tmp_path):
    command = ["--", "sh", "-c", "echo $DB_PASSWORD > seen; exit 1"]
    _, said, warned = tautolog_test("--init", "--env", "DB_PASSWORD=s3cret", *command)
    assert options(tmp_path)["env"] == {"DB_PASSWORD": "$DB_PASSWORD"}
    assert ("export it" in said, "seems to have a password" in warned) == (True, False), said + warned
    tautolog_test("--init", DB_PASSWORD="from-the-shell")
    assert (tmp_path / "seen").read_text() == "from-the-shell\n"


def test_fields_that_vary_are_ignored_and_only_a_written_reset_runs(tautolog_test, tmp_path):
    fails_at_first = "echo $KAFKA_BOOTSTRAP_SERVERS >> resets; test $(wc -l < resets) -gt 1"
    given = ["--results-topic", "invoices", "--reset", fails_at_first]
    code, said, warned = tautolog_test("--init", *ORDER, *given, *PICKY, "timed")
    assert code == 0, said + warned
    assert options(tmp_path).items() >= {"compare": True, "ignore": ["invoices:at"]}.items()
    assert "The file service.log has got 24 lines" in said
    assert len((tmp_path / "resets").read_text().split()) == 2


def test_web_service_of_two_commands_offers_its_outputs(tautolog_test, tmp_path):
    port = free_port()
    request = f"curl -fsS http://127.0.0.1:{port}/{{n}}"
    given = ["--env", f"PORT={port}", "--process", "idle=sleep 600", "--load-command", request]
    code, said, warned = tautolog_test("--init", *given, sys.executable, str(SERVICES / "shaped_program.py"), "web")
    assert code == 0, said + warned
    text = (tmp_path / "tautolog.toml").read_text()
    assert '# results-topic = "events"\n# compare = true' in text
    assert '# reset = "rm -f shop.db' in text
    assert (tmp_path / "shop.db").exists()
    assert options(tmp_path)["process"] == {"idle": "sleep 600"}


def test_login_is_offered_with_its_user_and_then_accepted(tautolog_test, tmp_path):
    login = [
        "security.protocol=SASL_PLAINTEXT",
        "sasl.mechanism=SCRAM-SHA-512",
        "sasl.username=shop",
        "sasl.password=s3cret",
    ]
    code, said, warned = tautolog_test("--init", "--topic", "orders", *PICKY, *login)
    assert (code, "Fill in the login" in said, "s3cret" in said) == (2, True, False), said + warned
    assert said.startswith("unknown: the program logs in with SCRAM-SHA-512")
    assert "seems to have a password" in warned
    answer(tmp_path, "login")
    assert options(tmp_path)["login"] == "shop:$KAFKA_PASSWORD"
    code, said, _ = tautolog_test("--init", KAFKA_PASSWORD="another")
    assert (code, said.startswith("unknown: the broker refuses the program's login")) == (2, True), said
    code, said, warned = tautolog_test("--init", KAFKA_PASSWORD="s3cret")
    assert (code, "It reads orders" in said) == (0, True), said + warned


@pytest.mark.parametrize(
    ("arguments", "first", "evidence"),
    [
        ([*PICKY, "security.protocol=SSL"], "the program connects with TLS", "Switch TLS off"),
        ([*PICKY, "wrong-topic"], "picky_program ends with exit code 1", "CreateTopics for state: INVALID_CONFIG"),
        (
            ["--topic", "orders", "--value", "{n}", *PICKY],
            "picky_program ends with exit code 1 with the sample",
            "TypeError",
        ),
        (["true"], "true ends with exit code 0 at its start, again and again", "write 127.0.0.1:PORT"),
        (["--start-timeout", "1", "sh", "-c", "echo waiting; sleep 600"], "the program has not connected", "  waiting"),
        ([sys.executable, "-c", LISTS_TOPICS], "python ends with exit code 1", "name that topic with --topic"),
    ],
)
def test_trouble_comes_first_with_its_evidence(tautolog_test, tmp_path, arguments, first, evidence):
    code, said, warned = tautolog_test("--init", *arguments)
    assert (code, said.startswith(f"unknown: {first}"), evidence in said) == (2, True, True), said + warned
    assert "command" in options(tmp_path)


def test_program_that_crashes_before_it_connects_has_its_last_lines_before_any_advice(tautolog_test):
    code, said, warned = tautolog_test("--init", sys.executable, "-c", "import no_such_module")
    end, _, advice = said.partition("No module named 'no_such_module'")
    assert (code, "ends with exit code 1" in end.splitlines()[0]) == (2, True), said + warned
    assert ("KAFKA_BOOTSTRAP_SERVERS" in end, "KAFKA_BOOTSTRAP_SERVERS" in advice) == (False, True), said


def test_fixed_port_in_the_output_gets_the_broker(tautolog_test, tmp_path):
    port = free_port()
    line = (
        f'test "$KAFKA_BOOTSTRAP_SERVERS" = 127.0.0.1:{port} && exec "$@"; echo cannot bootstrap from localhost:{port}'
    )
    code, said, warned = tautolog_test("--init", "--topic", "orders", "sh", "-c", line, "sh", *PICKY[1:])
    assert (code, options(tmp_path).get("port")) == (0, port), said + warned


def test_topic_of_another_client_is_not_taken_for_one_that_the_program_needs(tautolog_test, tmp_path):
    """Such a client may have been retrying since an earlier broker had this port."""
    with ExitStack() as stack:
        (port,) = reserve(1, stack)
        other = Consumer({"bootstrap.servers": f"127.0.0.1:{port}", "group.id": "g", "reconnect.backoff.max.ms": 100})
        stack.callback(other.close)
        other.subscribe(["payments"])
        code, said, warned = tautolog_test("--init", "--port", str(port), *PICKY)
    found = options(tmp_path)
    assert (code, found.get("topic"), found.get("create")) == (0, "orders", None), said + warned


@pytest.mark.parametrize("habit", ["gives-up", "repartition"])
def test_program_that_needs_its_input_at_its_start_gets_that_topic_and_no_other(tautolog_test, tmp_path, habit):
    code, said, warned = tautolog_test("--init", *PICKY, habit)
    found = options(tmp_path)
    assert (code, found.get("topic")) == (0, "orders"), said + warned
    assert "orders-repartition" not in found.get("create", ())


def test_test_itself_names_tls(tautolog_test):
    given = ["--results-topic", "invoices", "--start-timeout", "5"]
    code, said, _ = tautolog_test(*ORDER, *given, *PICKY, "security.protocol=SSL")
    assert (code, "The program connects with TLS" in said) == (2, True), said


def test_program_with_a_connection_to_another_kafka_gets_no_sample(tautolog_test, tmp_path):
    """The server only has a port that looks like Kafka's."""
    with socket.socket() as server:
        assert any(_binds(server, port) for port in (59092, 59093, 59094, 49092, 49093, 49094))
        server.listen()
        address = f"127.0.0.1:{server.getsockname()[1]}"
        code, said, warned = tautolog_test("--init", *ORDER, "--env", f"SERVER={address}", *PICKY, "server", "timed")
    assert (code, said.startswith(f"unknown: the program has connected to {address}")) == (2, True), said
    assert ("again" in warned, (tmp_path / "service.log").exists()) == (False, False)


def _binds(server, port):
    with suppress(OSError):
        server.bind(("127.0.0.1", port))
        return True
    return False
