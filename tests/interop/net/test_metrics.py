"""`serve --metrics`, `--log-format` and `--slow-request-ms` with real brokers."""

import asyncio
import contextlib
import json
import re
import resource
import socket
from pathlib import Path
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from support.forking import Served
from support.observed import commit, get, metrics_urls, scrape, write
from support.served import wait_for
from support.wire.raw_client import FETCH, RawClient, batch, fetch_request
from tautolog.cli.main import tautolog
from tautolog.common.web import MOST_CONNECTIONS
from tautolog.experiments.systems.kafka import KafkaClient
from tautolog.net.monitor import monitor
from tautolog.net.monitor.meter import MOST_SKIPPED
from tautolog.protocol.records.record import Record

TOPICS = "kafka_server_brokertopicmetrics_"


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    arguments = ("--metrics", "127.0.0.1:0", "--log-format", "json", "--slow-request-ms", "1")
    with Served(tmp_path_factory.mktemp("metrics"), {"offsets.topic.num.partitions": "1"}, arguments=arguments) as one:
        yield one


@pytest.fixture
def url(served):
    return metrics_urls(served)[0]


@pytest.mark.quick
def test_counts_are_exact(served, url):
    values = [bytes(50_000)] * 3
    size = len(batch(values))
    with RawClient(served.address) as client, RawClient(served.address) as waiting:
        client.create("counted")
        client.produce("counted", values)
        wanted = fetch_request("counted", 0, wait_ms=100_000)
        wanted.min_bytes = size + 1  # the broker reads the first batch twice, and sends it once
        sent = waiting.send(FETCH, 11, wanted)
        assert client.produce("counted", [bytes(2_000_000)])[0] != 0
        client.produce("counted", values)
        waiting.receive(sent)
        client.fetch("counted", 3)
        commit(client, 'a "group"\n', "counted", {0: 2})
    found = scrape(url)
    totals = [
        found[f"{TOPICS}{name}_total", "counted"] for name in ("messagesin", "bytesin", "messagesout", "bytesout")
    ]
    assert totals == [6, 2 * size, 9, 3 * size]
    assert found["kafka_log_log_size", "0", "counted"] == 2 * size
    assert found["kafka_consumergroup_lag", 'a "group"\n', "0", "counted"] == 4
    assert found["kafka_network_requestmetrics_totaltimems_bucket", "+Inf", "Produce"] == 3
    assert found["kafka_network_requestmetrics_totaltimems_count", "FetchConsumer"] == 2


def test_lag_leaves_out_deleted_records(served, url):
    with RawClient(served.address) as client:
        client.create("trimmed")
        client.produce("trimmed", [b"v"] * 10)
        commit(client, "slow", "trimmed", {0: 2})
    line = f"topic delete-records trimmed --before 6 --bootstrap {served.bootstrap}"
    assert CliRunner().invoke(tautolog, line).exit_code == 0
    assert scrape(url)["kafka_consumergroup_lag", "slow", "0", "trimmed"] == 4


def test_lag_includes_the_partitions_without_a_commit(served, url):
    with RawClient(served.address) as client:
        client.create("partly", 2)
        write(client, "partly", [Record(at, -1, None, b"v", []) for at in range(3)], 1)
        commit(client, "partly", "partly", {0: 0})
    found = scrape(url)
    assert [found["kafka_consumergroup_lag", "partly", index, "partly"] for index in "01"] == [0, 3]


def test_requests_of_a_busy_connection_are_counted(serve):
    broker = serve(arguments=("--metrics=127.0.0.1:0",))
    with KafkaClient(broker.port, "busy") as client:
        client.produce(100, count=3000)
    found = scrape(metrics_urls(broker)[0])
    assert found[f"{TOPICS}messagesin_total", "busy"] == 3000
    assert 3000 - MOST_SKIPPED <= found["kafka_network_requestmetrics_requests_total", "Produce"] <= 3000


def test_share_groups_have_a_lag(serve):
    from confluent_kafka import ShareConsumer

    broker = serve(arguments=("--metrics=127.0.0.1:0",))
    (url,), lag = metrics_urls(broker), ("kafka_consumergroup_lag", "g", "0", "jobs")
    config = {"bootstrap.servers": broker.bootstrap, "group.id": "g", "share.acknowledgement.mode": "explicit"}
    with RawClient(broker.address) as client, contextlib.closing(ShareConsumer(config)) as member:
        client.create("jobs")
        member.subscribe(["jobs"])
        wait_for(lambda: not member.poll(0.2) and lag in scrape(url))
        client.produce("jobs", [b"a", b"b"])
        wait_for(lambda: member.poll(0.2))
        found = scrape(url)
    assert (found[lag], found[f"{TOPICS}messagesout_total", "jobs"]) == (2, 2)
    runner = CliRunner(env={"TAUTOLOG_BOOTSTRAP": broker.bootstrap})
    assert runner.invoke(tautolog, "topic alter jobs --partitions 2").exit_code == 0
    assert runner.invoke(tautolog, "produce jobs --json", input='{"value": "c", "partition": 1}').exit_code == 0
    assert scrape(url)["kafka_consumergroup_lag", "g", "1", "jobs"] == 1
    assert "g\tjobs\t1\t-\t1\t1\t" in runner.invoke(tautolog, "group describe g").stdout


def test_option_writes_the_changes_of_all_brokers_into_the_audit_log(tmp_path):
    path = tmp_path / "audit.log"
    with Served(tmp_path, brokers=2, arguments=("--audit-changes", f"--audit-log={path}")) as cluster:
        for number in (1, 2):
            with RawClient(cluster.address_of(number)) as client:
                client.create(f"via-{number}")
        wait_for(lambda: re.findall(r"changed .* resource=(\S+)", path.read_text()) == ["Topic:via-1", "Topic:via-2"])


def test_health_checks_pass_beside_silent_and_invalid_peers(served, url):
    address = "127.0.0.1", int(url.rpartition(":")[2])
    with contextlib.ExitStack() as stack:
        silent = [stack.enter_context(socket.create_connection(address, 20)) for _ in range(MOST_CONNECTIONS + 5)]
        assert silent[0].recv(1) == b""
        silent[-1].sendall(b"\xff\x00 nonsense\r\n\r\n")
        assert [get(url + path)[0] for path in ("/health", "/ready", "/other")] == [200, 200, 404]
    assert "Traceback" not in served.log_text()


@pytest.mark.quick("False-expected0", "True-expected1")
@pytest.mark.parametrize(("started", "expected"), [(False, ["200", "503"]), (True, ["503", "503"])])
def test_blocked_event_loop_is_healthy_only_during_the_start(monkeypatch, started, expected):
    async def statuses():
        application, found = monitor.Monitor(Mock(), Mock(started=started), Mock(), Mock(), Mock()), []
        for path in ("/health", "/ready"):
            application({"PATH_INFO": path}, lambda status, _: found.append(status[:3]))
        return found

    monkeypatch.setattr(monitor, "ANSWER_S", 0)
    assert asyncio.run(statuses()) == expected


def test_log_lines_are_json_and_name_slow_requests(served):
    def slow():
        client.create(f"slow-{len(served.log_text())}", 50)
        lines = map(json.loads, served.log_text().split("\n")[:-1])
        return [line for line in lines if line["logger"] == "tautolog.request"]

    with RawClient(served.address) as client:
        line = wait_for(slow)[0]
    assert (line["level"], line["client_host"]) == ("warning", "127.0.0.1")
    assert line["total_ms"] == pytest.approx(line["local_ms"] + line["remote_ms"] + line["sync_ms"], abs=0.3)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("--metrics 9404", "expected HOST:PORT"),
        ("--metrics USED", "address already in use"),
        ("--metrics 127.0.0.1:65535 --brokers 2", "lower port"),
        ("--set log.format=xml", "choose plain, json"),
        ("--set slow.request.ms=0", "at least 1"),
    ],
)
def test_wrong_options_are_refused_before_anything_is_written(served, tmp_path, arguments, message):
    given = arguments.replace("USED", served.bootstrap).split()
    result = CliRunner().invoke(tautolog, ["serve", "--data", str(tmp_path / "data"), *given])
    assert (result.exit_code, list(tmp_path.iterdir())) == (64, [])
    assert message in result.output


def test_docs_and_dashboard_name_the_served_metrics(served, url):
    docs = Path(__file__).parents[3] / "docs" / "how-to"
    names = set(re.findall(r"# TYPE ((?:kafka|tautolog)_\w+)", get(f"{url}/metrics")[1]))
    rows = re.findall(r"^\| `(\w+_)` \|(.*?)\|", (docs / "monitor-a-cluster.md").read_text("utf-8"), re.MULTILINE)
    assert {start + end for start, ends in rows for end in re.findall(r"\w+", ends)} == names
    panels = json.loads((docs / "grafana-dashboard.json").read_text("utf-8"))["panels"]
    assert {name.removesuffix("_bucket") for name in re.findall(r"(?:kafka|tautolog)_\w+", str(panels))} <= names
    rules = (docs.parents[1] / "deploy" / "alerts.yaml").read_text("utf-8")
    assert set(re.findall(r"(?:kafka|tautolog)_\w+", rules)) <= names


@pytest.mark.skipif(not hasattr(resource, "prlimit"), reason="only Linux limits another process")
def test_broker_that_cannot_write_is_alive_but_not_ready(serve, monkeypatch):
    monkeypatch.setenv("PYTHONDONTWRITEBYTECODE", "1")  # the limit would leave truncated .pyc files for later brokers
    broker = serve(arguments=("--metrics=127.0.0.1:0", "--set=disk.stall.timeout.ms=1000"))
    (url,) = metrics_urls(broker)
    found = scrape(url)
    assert 0 < found["tautolog_disk_free_bytes",] < found["tautolog_disk_size_bytes",]
    assert found["tautolog_disk_writable",] == 1
    limit = resource.prlimit(broker.pid, resource.RLIMIT_FSIZE)
    resource.prlimit(broker.pid, resource.RLIMIT_FSIZE, (100, limit[1]))
    wait_for(lambda: get(f"{url}/ready")[1].startswith("the disk is full: File too large"))
    assert get(f"{url}/ready")[0] == 503
    assert (get(f"{url}/health")[0], scrape(url)["tautolog_disk_writable",]) == (200, 0)
    resource.prlimit(broker.pid, resource.RLIMIT_FSIZE, limit)
    wait_for(lambda: get(f"{url}/ready")[0] == 200)
