"""What the console changes with `--console-write`, and that nobody else can make it do so."""

import pytest

from support.observed import ask, commit, get, write
from support.wire.raw_client import RawClient
from tautolog.client.admin.groups import _read
from tautolog.client.cluster import Cluster
from tautolog.client.link import connect
from tautolog.client.reading.overview import OverviewReader
from tautolog.common.web import WebServer
from tautolog.console.access import Access
from tautolog.console.application import Application
from tautolog.console.changes import CHANGES
from tautolog.console.watch import Watch
from tautolog.protocol.records.record import Record, records


@pytest.fixture
def client(served):
    with RawClient(served.address) as opened:
        yield opened


def own_configs(url, topic):
    return {
        row["name"]: row["value"] for row in ask(url, "configs", topic=topic)[1]["configs"] if row["source"] == "topic"
    }


def test_nothing_changes_without_the_flag(served, client):
    cluster = Cluster(served.bootstrap, {})
    access = Access("127.0.0.1", None, has_login=False)
    application = Application(cluster, Watch(OverviewReader(cluster)), access, None, write=False)
    with WebServer("127.0.0.1", 0) as server, server.serving(application):
        for method in CHANGES:
            status, answer = ask(f"{server.url}/", method, topic="refused")
            assert (status, "--console-write" in answer["error"]) == (403, True)
    assert client.create("refused") == 0


def test_link_or_form_of_another_site_changes_nothing(url, client):
    assert get(f"{url}api/create-topic?topic=linked")[0] == 403
    other_port = {"Origin": "http://127.0.0.1:1"}
    for headers in (
        {"Content-Type": "application/x-www-form-urlencoded"},
        {"Content-Type": "text/plain;application/json"},
        other_port,
    ):
        status, _, answered = get(
            f"{url}api/create-topic", {"Content-Type": "application/json"} | headers, b'{"topic": "linked"}'
        )
        assert (status, answered["Access-Control-Allow-Origin"]) == (403, None)
    assert client.create("linked") == 0


def test_topic_is_created_and_only_the_named_configs_change(url):
    configs = {"retention.ms": "7d", "cleanup.policy": "compact"}
    status, made = ask(url, "create-topic", topic="made", partitions=2, configs=configs)
    assert (status, made["partitions"], made["replication_factor"]) == (200, 2, 1)
    assert "already exists" in ask(url, "create-topic", topic="made")[1]["error"]
    assert ask(url, "alter-topic", topic="made", configs={"cleanup.policy": None, "segment.bytes": "1GB"})[0] == 200
    assert ask(url, "alter-topic", topic="made", configs={"retention.ms": "1", "segment.ms": "soon"})[0] == 502
    assert own_configs(url, "made") == {"retention.ms": "604800000", "segment.bytes": "1073741824"}


def test_record_is_sent_exactly_and_stays_out_of_the_log(served, url, client):
    client.create("sent", 2)
    headers = [["a", "1"], ["a", "private"]]
    for offset, value in enumerate(("private €\n", {"base64": "/wA="}, None, "")):
        record = {"key": "private", "value": value, "headers": headers, "partition": 1}
        assert ask(url, "send", topic="sent", record=record) == (
            200,
            {"topic": "sent", "partition": 1, "offset": offset},
        )
    found = list(records(client.fetch("sent", 0, partition=1).records))
    assert [record.value for record in found] == ["private €\n".encode(), b"\xff\0", None, b""]
    assert (found[0].key, found[0].headers) == (b"private", [("a", b"1"), ("a", b"private")])
    assert "127.0.0.1 sends a record to 'sent'" in served.log_text()
    assert "private" not in served.log_text()


def test_send_creates_no_topic_and_names_a_refusal(url, client):
    assert "does not exist" in ask(url, "send", topic="unborn", record={"value": "v"})[1]["error"]
    assert client.create("unborn", configs={"max.message.bytes": "100"}) == 0
    assert "no partition 1" in ask(url, "send", topic="unborn", record={"value": "v", "partition": 1})[1]["error"]
    assert "MESSAGE_TOO_LARGE" in ask(url, "send", topic="unborn", record={"value": "v" * 200})[1]["error"]


def test_group_is_reset_only_without_dry_run(url, client, served):
    client.create("again", 2)
    write(client, "again", [Record(offset, 10 * offset, None, b"v", []) for offset in range(5)])
    commit(client, "again", "again", {0: 4})

    def reset(**more):
        rows = ask(url, "reset-group", group="again", topic="again", **more)[1]["offsets"]
        return [(row["before"], row["after"]) for row in rows]

    assert reset(to="earliest", dry_run=True) == [(4, 0), (None, 0)]
    assert reset(to="@20ms", partition=0) == [(4, 2)]
    assert reset(to="latest", dry_run=True) == [(2, 5), (None, 0)]
    assert reset(to="current", later="keep") == [(2, 2)]
    with connect(Cluster(served.bootstrap, {}), 10_000) as link:
        assert _read(link, "again").metadata == {("again", 0): "reset keep told current"}


@pytest.mark.parametrize(
    ("method", "body"),
    [
        ("send", {}),
        ("send", {"record": {"value": {"base64": "?"}}}),
        ("send", {"record": {"value": "v", "partition": -1}}),
        ("create-topic", {"topic": ""}),
        ("create-topic", {"partitions": 0}),
        ("create-topic", {"replication_factor": 2**15}),
        ("create-topic", {"configs": ["a=b"]}),
        ("alter-topic", {}),
        ("alter-topic", {"configs": {"retention.ms": 1}}),
        ("alter-topic", {"configs": {"retention.ms": "1GB"}}),
        ("alter-topic", {"configs": {"": "1"}}),
        ("delete-topic", {}),
        ("delete-topic", {"confirmation": "returned"}),
        ("delete-topic", {"topic": "__consumer_offsets", "confirmation": "__consumer_offsets"}),
        ("value", {"partition": 0}),
        ("value", {"places": []}),
        ("redrive", {"places": [[0, 0]]}),
        ("discard", {"places": [[0, 0, ["x"]]]}),
        ("reset-group", {"to": "earliest"}),
        ("reset-group", {"group": "g"}),
        ("reset-group", {"group": "g", "to": "earliest", "dry_run": "no"}),
        ("reset-group", {"group": "g", "to": "earliest", "previewed": []}),
        ("reset-group", {"group": "g", "to": "earliest", "previewed": [{"partition": 0}]}),
        (
            "reset-group",
            {"group": "g", "to": "earliest", "previewed": [{"partition": 9, "after": 0, "end": 0, "finished": 0}]},
        ),
        ("transactions", {"topics": "orders"}),
        ("tail", {"unseen": 1}),
        ("configs", {"broker": "one"}),
        ("tail", {"after": [[0]]}),
    ],
)
def test_invalid_requests_are_refused(url, method, body):
    assert ask(url, method, **{"topic": "orders"} | body)[0] == 400
