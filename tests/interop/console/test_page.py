"""The page of the console in a real browser. Each test also fails for any error in the browser."""

import asyncio
from urllib.parse import quote

import pytest

from support.browser import open_tab
from support.observed import ATTACK, console_url, write
from support.raw_client import RawClient
from tautolog.core.messages.create_partitions import CreatePartitionsRequest, CreatePartitionsTopic
from tautolog.core.records.record import Record
from tautolog.worker.store import WorkerStatus, open_store


@pytest.fixture(scope="module")
def shared_tab(tmp_path_factory):
    with open_tab(tmp_path_factory.mktemp("browser")) as opened:
        yield opened


@pytest.fixture
def tab(shared_tab):
    shared_tab.errors.clear()
    yield shared_tab
    assert shared_tab.errors == []


@pytest.mark.slow
def test_each_view_shows_hostile_data_as_text(tab, url):
    for view, text in (
        ("cluster", "onerror"),
        ("topics", "in sync"),
        (f"group?name={quote(ATTACK)}", "Offsets 1"),
        ("topic?name=orders", "Partitions 1"),
        ("groups", "classic"),
        ("dead-letters", "returned.dead"),
        ("workers", "--store"),
        ("records?name=orders", "6 records found"),
    ):
        tab.visit(f"{url}#{view}", text)
    tab.run("document.querySelectorAll('details').forEach((one) => { one.open = true; })")
    tab.shows('{\n  "id": 9007199254740993,\n  "a": []\n}')
    tab.shows("0000  ff 00")
    assert tab.run("document.querySelectorAll('main img').length") == 0


@pytest.mark.nightly
def test_keyboard_alone_searches_and_redrives(tab, url):
    tab.visit(f"{url}#cluster", "returned.dead")
    tab.press("4")
    tab.shows("Dead-letter topics 1")
    tab.press("j", "Enter")
    tab.shows("1 record found")
    tab.press("/", "k", "Enter")
    tab.shows("1 record found")
    assert "key=k" in tab.run("location.hash")
    tab.press("Tab", "Tab", "Tab", "Tab", "Tab", "Enter")
    tab.shows("This writes to returned")
    tab.press("Tab", "Enter")
    tab.shows("Redrove 1 message to returned")


@pytest.mark.nightly
def test_dark_mode_follows_the_system_and_the_button(tab, url):
    brightness = r"Number(getComputedStyle(document.body).backgroundColor.match(/\d+/))"
    tab.visit(f"{url}#cluster", "Brokers up")
    tab.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": "dark"}])
    assert tab.run(brightness) < 50
    assert tab.run(f"document.querySelector('#theme').click(); {brightness}") > 200


@pytest.mark.nightly
def test_another_host_name_gets_no_data(tab, url):
    tab.visit(url.replace("127.0.0.1", "evil.test"), "Open the console at localhost")
    assert "orders" not in tab.run("document.body.innerText")
    tab.visit("about:blank", "")
    tab.errors.clear()


@pytest.mark.nightly
def test_token_opens_the_page_with_the_workers(tab, serve, tmp_path, monkeypatch):
    from confluent_kafka import Consumer

    async def report():
        async with open_store(store, "billing") as opened:
            opened._clock = lambda: 1e12  # the report does not expire
            await opened.report(WorkerStatus("host-7", lag={"t-0": 1200, "t-1": 34}))

    store, token = f"sqlite:///{tmp_path}/store", "0123456789abcdef"
    asyncio.run(report())
    monkeypatch.setenv("TAUTOLOG_CONSOLE_TOKEN", token)
    broker = serve(arguments=("--console=127.0.0.1:0", f"--console-store={store}"))
    with Consumer(
        {"bootstrap.servers": broker.bootstrap, "group.id": "billing", "group.protocol": "consumer"}
    ) as member:
        member.subscribe(["t"])
        tab.visit(f"{console_url(broker)}#workers", "needs its token")
        assert "host-7" not in tab.run("document.body.innerText")
        tab.errors.clear()
        tab.press(*token, "Enter")
        tab.shows("1,234")
        assert "host-7" in tab.run("document.body.innerText")
    tab.visit("about:blank", "")


@pytest.mark.nightly
def test_ten_thousand_partitions(tab, serve):
    broker = serve({"log.retention.ms": "-1"}, fsync="never", arguments=("--console=127.0.0.1:0",))
    with RawClient(broker.address) as client:
        client.create("wide", 5000)  # one request may not create all of them
        more = CreatePartitionsRequest([CreatePartitionsTopic("wide", 10_000, None)], 100_000)
        assert client.ask(37, 3, more).results[0].error_code == 0
        for index in range(9, 10_000, 10):
            write(client, "wide", [Record(0, index, b"key-%d" % index, b"v")], index)
    tab.visit(f"{console_url(broker)}#topic?name=wide", "1–50 of 10,000")
    assert tab.run("document.querySelectorAll('*').length") < 2000
    tab.press("/", *"9999", "Escape", "j", "Enter")
    tab.shows("key-9999")
    tab.visit(f"{console_url(broker)}#records?name=wide&key=key-5009", "key-5009")
    tab.visit("about:blank", "")
