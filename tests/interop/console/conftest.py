"""One broker with a console, and some records that a hostile producer could write."""

import pytest

from support.browser import open_tab
from support.observed import ATTACK, DEAD, commit, console_url, write
from support.servers.schema_registry import mock_registry
from support.wire.raw_client import RawClient
from tautolog.protocol.records.record import Record


@pytest.fixture(scope="session")
def registry():
    with mock_registry() as found:
        yield found


@pytest.fixture(scope="session")
def served(serve_session, registry):
    settings = {f"{name}.num.partitions": "1" for name in ("offsets.topic", "transaction.state.log")}
    settings["log.retention.ms"] = "-1"  # the records have times in 1970
    settings |= {
        "ssl.key.password": "s3cret",
        "sasl.oauthbearer.jwks.endpoint.url": registry.url.replace("//", "//a:s3cret@"),
    }
    arguments = ("--metrics=127.0.0.1:0", "--console=127.0.0.1:0", "--console-write")
    broker = serve_session(settings, arguments=(*arguments, f"--schema-registry={registry.url}"))
    attack = ATTACK.encode()
    with RawClient(broker.address) as client:
        for name in ("orders", "returned.dead", "returned"):
            client.create(name)
        values = [b"\xff\x00", None, b"[" * 3000 + b"]" * 3000, "€".encode() * 50_000, attack]
        headers = [(ATTACK, attack), *DEAD, ("__dlq.errors.offset", b"9" * 5000)]
        write(client, "orders", [Record(0, 5, attack, value, headers) for value in values])
        write(client, "orders", [Record(0, 6, b"big", b'{"id":9007199254740993,"a":[]}')])
        write(client, "returned.dead", [Record(0, 7, b"k", b"x" * 100_000, [*DEAD, ("nothing", None)])])
        commit(client, ATTACK, "orders", {0: 2})
    return broker


@pytest.fixture(scope="session")
def url(served):
    return console_url(served)


@pytest.fixture(scope="module")
def shared_tab(tmp_path_factory):
    with open_tab(tmp_path_factory.mktemp("browser")) as opened:
        yield opened


@pytest.fixture
def tab(shared_tab):
    shared_tab.visit("about:blank", "")  # the page of the last test may show the text that this one waits for
    shared_tab.errors.clear()
    yield shared_tab
    assert shared_tab.errors == []
