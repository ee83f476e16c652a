"""The data of the console and of `tautolog top`, and who may read it."""

import json
import os
import signal
import socket
import threading
from pathlib import Path

import pytest
from click.testing import CliRunner
from rich.console import Console

from support.asking import ask_until
from support.observed import ATTACK, DEAD, ask, children, console_url, get, metrics_urls, scrape, shown_places, write
from support.served import wait_for
from support.wire.raw_client import RawClient
from tautolog.cli.main import tautolog
from tautolog.cli.operating import top
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed
from tautolog.client.protocol import Api
from tautolog.client.reading.overview import OverviewReader
from tautolog.common.web import WebServer
from tautolog.console.access import Access
from tautolog.console.application import Application
from tautolog.console.changes import CHANGES
from tautolog.console.watch import Watch
from tautolog.protocol.records.record import Record, records


def test_top_shows_topics_lag_and_clients(served):
    metrics = metrics_urls(served)[0].removeprefix("http://")
    command = ["top", "--bootstrap", served.bootstrap, "--interval", "0.1", "--metrics", metrics]
    summary = json.loads(CliRunner().invoke(tautolog, [*command, "--json"]).stdout)
    assert [(row["records"], row["rate"]) for row in summary["topics"] if row["topic"] == "orders"] == [(6, 0)]
    assert [row["lag"] for row in summary["groups"] if row["group"] == ATTACK] == [4]
    assert any(row["client"] == "tautolog" and row["bytes_out"] > 0 for row in summary["clients"])
    terminal = Console(width=200, color_system=None)
    with terminal.capture() as captured:
        terminal.print(top.drawn(summary | {"topics": summary["topics"] * 100}, 24))
    assert captured.get().count("\n") == 24
    for text in (captured.get(), CliRunner().invoke(tautolog, command, color=True).stdout):
        assert "onerror" in text
        assert "\x1b" not in text


def test_top_says_that_groups_may_be_missing(served, monkeypatch):
    command = ["top", "--bootstrap", served.bootstrap, "--interval", "0.1"]
    assert "may be missing" not in CliRunner().invoke(tautolog, command).stderr
    monkeypatch.setattr("tautolog.client.reading.groups.LIST_GROUPS", Api(16, 99, 99))  # the broker lacks this version
    result = CliRunner().invoke(tautolog, command)
    assert "some groups may be missing" in result.stderr
    assert "topic\torders" in result.stdout


@pytest.mark.parametrize("more", [(), ("--brokers=3",)])
def test_console_of_a_secured_listener_needs_client_configs(tmp_path, more):
    options = ["--set=listeners=OUT://127.0.0.1:0", "--set=listener.security.protocol.map=OUT:SASL_SSL", *more]
    result = CliRunner().invoke(tautolog, ["serve", f"--data={tmp_path}", "--console=127.0.0.1:0", *options])
    assert result.exit_code == 64
    assert "--console-config FILE with security.protocol=SASL_SSL" in result.output


def test_registry_needs_a_console_and_a_valid_address(tmp_path):
    for more, reason in (((), "needs --console"), (("--console=127.0.0.1:0",), "is not http")):
        result = CliRunner().invoke(tautolog, ["serve", f"--data={tmp_path}", "--schema-registry=registry", *more])
        assert (result.exit_code, reason in result.output) == (64, True)


def test_large_values_are_cut_between_characters(url):
    (record,) = ask(url, "records", topic="orders", text="€")[1]["records"]
    assert (record["cut"], record["size"], set(record["value"])) == (True, 150_000, {"€"})


def test_redrive_sends_the_whole_message_or_nothing(served, url):
    with RawClient(served.address) as client:
        before = client.end_offset("returned")
        (place,) = shown_places(url, "returned.dead", 0)
        assert ask(url, "redrive", topic="returned.dead", places=[place, [0, 1, place[2]]])[0] == 502
        assert ask(url, "redrive", topic="returned.dead", places=[place]) == (200, {"sent": {"returned": 1}})
        assert [record.value for record in records(client.fetch("returned", before).records)] == [b"x" * 100_000]


def test_redrive_invents_no_message_and_keeps_nulls(served, url):
    with RawClient(served.address) as client:
        client.create("empty")
        client.create("empty.dead")
        about = [("__dlq.errors.topic", b"empty"), *DEAD[1:]]
        of_worker = [*about, ("tautolog.id", b"1"), ("nothing", None)]
        write(client, "empty.dead", [Record(0, 7, None, None, of_worker), Record(1, 7, None, None, about)])
        places = shown_places(url, "empty.dead", 0, 1)
        assert "has no copy" in ask(url, "redrive", topic="empty.dead", places=places)[1]["error"]
        ask(url, "redrive", topic="empty.dead", places=places[:1])
        (record,) = records(client.fetch("empty", 0).records)
        assert (record.value, record.headers[0]) == (None, ("nothing", None))


def test_redrive_does_not_believe_a_header(served, url):
    with RawClient(served.address) as client:
        client.create("forged")
        write(client, "forged", [Record(0, 7, b"k", b"pay me", DEAD)])
        before = client.end_offset("returned")
        places = shown_places(url, "forged", 0)
        assert "--allow-topic returned" in ask(url, "redrive", topic="forged", places=places)[1]["error"]
        assert client.end_offset("returned") == before


@pytest.mark.parametrize("method", ["state", "records", "tail", "value", "configs", "acls", "workers", *CHANGES])
@pytest.mark.parametrize(
    "headers",
    [
        {"Content-Type": "text/plain"},
        {"Origin": "http://evil.test"},
        {"Origin": "null"},
        {"Host": "evil.test:80", "Origin": "http://evil.test:80"},
        {"Host": "127.0.0.1.evil.test"},
    ],
)
def test_other_sites_are_refused(url, method, headers):
    assert ask(url, method, headers, topic="returned.dead", places=[[0, 0]])[0] == 403


@pytest.mark.parametrize(("host", "has_login"), [("0.0.0.0", False), ("127.0.0.1", True)])
def test_token_is_needed_and_does_not_allow_writes(served, host, has_login):
    cluster, access = Cluster(served.bootstrap, {}), Access(host, None, has_login=has_login)
    application = Application(cluster, Watch(OverviewReader(cluster)), access, None, write=False)
    with WebServer("127.0.0.1", 0) as server, server.serving(application):
        link = access.link(server.url)
        assert [ask(one, "state")[0] for one in (f"{server.url}/", f"{server.url}/#token=é", link)] == [401, 401, 200]
        assert ask(link, "redrive", topic="returned.dead", places=[[0, 0]])[0] == 403


@pytest.mark.parametrize(
    "body",
    [
        {"topic": 1},
        {"start": "soon"},
        {"start": "9" * 30},
        {"partition": -1},
        {"header": "=value"},
        {"left": [[0, 1]]},
        {"left": [[0, 0, "1"]]},
    ],
)
def test_invalid_searches_are_refused(url, body):
    assert ask(url, "records", **{"topic": "orders"} | body)[0] == 400


def test_search_creates_no_topic(served, url):
    assert "does not exist" in ask(url, "records", topic="missing")[1]["error"]
    with RawClient(served.address) as client:
        assert client.create("missing") == 0


def test_only_the_files_of_the_page_are_served(url):
    assert "default-src 'none'" in get(url)[2]["Content-Security-Policy"]
    assert get(f"{url}../access.py")[0] == 404


def test_console_has_only_the_permissions_of_its_login(serve, tmp_path, monkeypatch):
    for user in ("admin", "viewer"):
        text = f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username={user}\nsasl.password=secret"
        (tmp_path / user).write_text(text, "utf-8")
    settings = {
        "listeners": "SASL_PLAINTEXT://127.0.0.1:0",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.jaas.config": 'PlainLoginModule required user_admin="secret" user_viewer="secret";',
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin",
    }
    arguments = ("--console=127.0.0.1:0", "--console-write", f"--console-config={tmp_path / 'viewer'}")
    broker = serve(settings, arguments=(*arguments, "--metrics=127.0.0.1:0"))
    admin = CliRunner(env={"TAUTOLOG_BOOTSTRAP": broker.bootstrap, "TAUTOLOG_COMMAND_CONFIG": str(tmp_path / "admin")})
    letter = json.dumps({"value": "v", "headers": {name: value.decode() for name, value in DEAD}})
    for line in (
        *(f"produce {topic} --json" for topic in ("dead", "returned", "hidden")),
        "group reset g --topic hidden --to earliest",
        "acl add viewer --operation read --topic dead",
        "acl add viewer --operation describe --topic returned",
    ):
        assert admin.invoke(tautolog, line, input=letter).exit_code == 0
    ask_until(lambda: scrape(metrics_urls(broker)[0]).get(("kafka_consumergroup_lag", "g", "0", "hidden")) == 1)
    url = console_url(broker)
    assert ask(url.partition("#")[0], "state")[0] == 401
    assert len(ask(url, "records", topic="dead")[1]["records"]) == 1
    for topic in ("returned", "hidden"):
        assert "TOPIC_AUTHORIZATION_FAILED" in ask(url, "records", topic=topic)[1]["error"]
    status, answer = ask(url, "redrive", topic="dead", places=shown_places(url, "dead", 0))
    assert status == 502, answer
    for method, body in (
        ("send", {"topic": "dead", "record": {"value": "v"}}),
        ("create-topic", {"topic": "new"}),
        ("alter-topic", {"topic": "dead", "configs": {"retention.ms": "1"}}),
        ("delete-topic", {"topic": "dead", "confirmation": "dead"}),
        ("reset-group", {"group": "g", "topic": "dead", "to": "latest"}),
        ("configs", {"topic": "dead"}),
        ("acls", {}),
    ):
        status, answer = ask(url, method, **body)
        assert (status, "refused" in answer["error"]) == (502, True), answer
    wait_for(
        lambda: [t["topic"] for t in ask(url, "state")[1].get("reading", {}).get("topics", ())] == ["dead", "returned"]
    )
    threads = set(threading.enumerate())
    monkeypatch.setattr("tautolog.client.cluster.ANSWER_SECONDS", 1)
    with pytest.raises(Failed):
        OverviewReader(Cluster(broker.bootstrap, {})).read()
    assert set(threading.enumerate()) <= threads


def test_broker_does_not_depend_on_its_console_and_the_console_ends_with_it(serve):
    broker = serve(arguments=("--console=127.0.0.1:0",))
    port = int(console_url(broker).rpartition(":")[2].rstrip("/"))
    broker.kill()

    def closed():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port))

    wait_for(closed)
    (console,) = children(broker.restart().pid)
    os.kill(console, signal.SIGSTOP)
    with RawClient(broker.address) as client:
        assert client.create("still") == 0
    assert broker.stop() == 0


def test_login_of_the_registry_needs_the_token_and_stays_secret(serve, registry):
    address = registry.url.replace("//", "//ann:s3cret@")
    broker = serve(arguments=("--console=127.0.0.1:0", f"--schema-registry={address}"))
    url = console_url(broker)
    assert ask(url.partition("#")[0], "state")[0] == 401
    assert ask(url, "state")[1]["registry"] == registry.url
    (console,) = children(broker.pid)
    assert "s3cret" not in broker.log_text() + Path(f"/proc/{console}/cmdline").read_text("utf-8")


def test_failures_of_a_cluster_are_visible(serve):
    cluster = serve(arguments=("--brokers=3", "--metrics=127.0.0.1:0", "--console=127.0.0.1:0"))
    url = console_url(cluster)
    first, second, _ = (cluster.log_text().split(f"node {n}: metrics at ")[1].split("/metrics")[0] for n in (1, 2, 3))
    CliRunner().invoke(tautolog, ["topic", "create", "t", "--partitions", "3", "--bootstrap", cluster.bootstrap])
    brokers = children(cluster.pid)
    os.kill(brokers[2], signal.SIGKILL)
    expected = {"broker 3 is down", "3 under-replicated partitions"}
    ask_until(lambda: expected <= set(ask(url, "state")[1].get("reading", {}).get("problems", ())))
    for name in ("underreplicatedpartitions", "isrshrinks_total"):
        key = (f"kafka_server_replicamanager_{name}",)
        ask_until(lambda key=key: scrape(first)[key] + scrape(second)[key] == 3)
    assert get(f"{first}/ready")[0] == 200

    def counted():
        samples = [*scrape(first).items(), *scrape(second).items()]
        return {key[1] for key, number in samples if key[0] == "tautolog_cluster_problems" and number}

    def reported():
        result = CliRunner().invoke(tautolog, ["cluster", "health", "--json", "--bootstrap", cluster.bootstrap])
        return {problem["kind"] for problem in json.loads(result.stdout)["problems"]}

    ask_until(lambda: counted() == {"broker-down", "under-replicated", "voter-silent"} == reported())
    os.kill(brokers[1], signal.SIGKILL)
    wait_for(lambda: get(f"{first}/ready")[0] == 503)
    assert get(f"{first}/health")[0] == 200
