"""The page of the console in a real browser. Each test also fails for any error in the browser."""

import asyncio
import contextlib
import json
import os
import signal
from urllib.parse import quote

from click.testing import CliRunner

from support.observed import ATTACK, DEAD, ask, children, commit, console_url, write
from support.served import wait_for
from support.servers.schema_registry import ORDER, TEA
from support.sizes import size
from support.tiered import tiered_topics
from support.wire.raw_client import RawClient
from support.workers import Environment, running, until
from tautolog.cli.main import tautolog
from tautolog.client.cluster import Cluster
from tautolog.protocol.records.record import Record
from tautolog.sim import requests
from tautolog.worker import Retry
from tautolog.worker.store import WorkerStatus, open_store


def test_each_view_shows_hostile_data_as_text(tab, url):
    for view, text in (
        ("cluster", "onerror"),
        ("topics", "in sync"),
        (f"group?name={quote(ATTACK)}", "Offsets 1"),
        ("topic?name=orders", "Partitions 1"),
        ("groups", "classic"),
        ("dead-letters", "returned.dead"),
        ("workers", "--store"),
        ("quorum", "Voters 1"),
        ("acls", "has no authorizer"),
        ("configs?name=orders", "cleanup.policy"),
        ("broker?name=1", "log.retention.ms"),
        ("tail?name=orders", "6 received"),
        ("records?name=orders", "6 records found"),
    ):
        tab.visit(f"{url}#{view}", text)
    tab.run("document.querySelectorAll('details').forEach((one) => { one.open = true; })")
    tab.shows('{\n  "id": 9007199254740993,\n  "a": []\n}')
    tab.shows("0000  ff 00")
    assert tab.run("document.querySelectorAll('main img').length") == 0


def test_remote_size_is_shown_only_for_tiered_topics(tab, url, serve, tmp_path):
    broker = serve(arguments=("--console=127.0.0.1:0", "--remote-storage", str(tmp_path / "store")))
    tiered_topics.create(broker)
    tiered_topics.write(broker, range(300))
    tiered_topics.await_upload(broker, 300)
    for view in ("topics", "topic?name=events"):
        tab.visit(f"{console_url(broker)}#{view}", "Remote size")
        tab.shows(" MB")
    tab.visit(f"{url}#topics", "orders")
    assert "Remote size" not in tab.run("document.body.innerText")


def test_keyboard_alone_searches_and_redrives(tab, served, url):
    with RawClient(served.address) as client:  # other tests change the state of the letter in returned.dead
        for name in ("keyboard", "keyboard.dead"):
            client.create(name)
        write(client, "keyboard.dead", [Record(0, 7, b"k", b"v", [("__dlq.errors.topic", b"keyboard"), *DEAD[1:]])])
    tab.visit(f"{url}#cluster", "Brokers up")
    tab.press("4")
    tab.shows("Dead-letter topics")
    tab.press("/", *"keyboard", "Escape", "j", "Enter")
    tab.shows("1 record found")
    tab.press("/", "k", "Enter")
    tab.shows("1 record found")
    assert "key=k" in tab.run("location.hash")
    tab.press(*["Tab"] * 9, "Enter")
    tab.shows("This writes to keyboard")
    tab.press("Tab", "Enter")
    tab.shows("Redrove 1 message to keyboard")
    assert tab.run("document.querySelector('summary .badge').textContent") == "redriven"
    tab.run("document.querySelector('summary').click()")
    tab.shows("Attempts")
    assert "Discard" not in tab.run("document.querySelector('.record').innerText")
    click(tab, "Redrive again")
    tab.shows("Redrive 1 redriven dead letter?")
    tab.shows("other consumers get the message twice")


def test_question_names_the_state_of_a_discarded_letter(tab, served, url):
    with RawClient(served.address) as client:
        for name in ("asked", "asked.dead"):
            client.create(name)
        write(client, "asked.dead", [Record(0, 7, b"k", b"v", [("__dlq.errors.topic", b"asked"), *DEAD[1:]])])
    tab.visit(f"{url}#dead-letters?name=asked.dead", "1 record found")
    tab.run("document.querySelector('summary').click()")
    tab.shows("Attempts")
    click(tab, "Discard")
    tab.shows("Nothing is deleted")
    click(tab, "Discard")
    tab.shows("Discarded 1 dead letter")
    click(tab, "Redrive")
    tab.shows("This letter was discarded")
    click(tab, "Redrive")
    tab.shows("Redrove 1 message to asked")


def test_double_click_on_redrive_asks_once(tab, served, url):
    with RawClient(served.address) as client:
        for name in ("clicked", "clicked.dead"):
            client.create(name)
        write(client, "clicked.dead", [Record(0, 7, b"k", b"v", [("__dlq.errors.topic", b"clicked"), *DEAD[1:]])])
    tab.visit(f"{url}#dead-letters?name=clicked.dead", "1 record found")
    requests_sent = tab.run("""{
        const [original, paths] = [window.fetch, []];
        window.fetch = (path, options) => { paths.push(path); return original(path, options); };
        const button = [...document.querySelectorAll('button')].find((button) => /^Redrive/.test(button.textContent));
        button.click();
        button.click();
        window.fetch = original;
        paths;
    }""")
    assert requests_sent == ["api/redrive"]
    tab.shows("This writes to clicked")
    click(tab, "Redrive")
    tab.shows("Redrove 1 message to clicked")


def test_letter_of_another_tool_can_only_be_discarded(tab, served, url):
    with RawClient(served.address) as client:
        client.create("sink-dlq")
        write(client, "sink-dlq", [Record(0, 7, b"k", b"v", [])])
    tab.visit(f"{url}#dead-letters?name=sink-dlq&state=open", "1 record found")
    tab.run("document.querySelector('summary').click()")
    tab.shows("only with the tool that has written this letter")
    assert tab.run("[...document.querySelectorAll('.record button:not([hidden])')][0].textContent") == "Discard"
    click(tab, "Discard")
    tab.shows("Nothing is deleted")
    click(tab, "Discard")
    tab.shows("Discarded 1 dead letter")


def click(tab, text):
    """Press the last button with this text or label. A dialog comes last."""
    named = f"(one) => [one.textContent, one.ariaLabel].includes({json.dumps(text)})"
    tab.run(f"[...document.querySelectorAll('button')].findLast({named}).click()")


def fill(tab, **values):
    for name, value in values.items():
        tab.run(f"""{{
            const field = document.querySelector('dialog [name={name}]:enabled');
            field.value = {json.dumps(value)};
            for (const kind of ['input', 'change']) field.dispatchEvent(new Event(kind, {{bubbles: true}}));
        }}""")


def test_topic_is_created_changed_written_and_followed(tab, url):
    tab.visit(f"{url}#topics", "Create topic")
    click(tab, "Create topic")
    fill(tab, topic="by-page", partitions="2", configs="retention.ms")
    click(tab, "Create")
    tab.shows("is not NAME=VALUE")
    fill(tab, configs="retention.ms = 3d\n")
    click(tab, "Create")
    tab.shows("Partitions 2")
    tab.visit(f"{url}#configs?name=by-page", "3 days")
    click(tab, "Change retention.ms")
    tab.shows("can delete records")
    fill(tab, value="2h")
    tab.press("Enter")
    tab.shows("2 hours")
    click(tab, "Change retention.ms")
    click(tab, "Use the default")
    wait_for(lambda: "2 hours" not in tab.run("document.body.innerText"))
    tab.visit(f"{url}#tail?name=by-page", "Waiting for records")
    click(tab, "Send record")
    fill(tab, key="k1", value=ATTACK, partition="1", headers="trace=abc")
    click(tab, "Send")
    tab.shows("Sent to partition 1 at offset 0")
    fill(tab, kind="base64", value="/wA=")
    click(tab, "Send")
    tab.shows("Sent to partition 1 at offset 1")
    click(tab, "Close")
    tab.shows("2 received")
    values = tab.run("[...document.querySelectorAll('summary > :last-child')].map((one) => one.textContent)")
    assert values == ["hex ff 00", ATTACK]


def test_topic_is_deleted_only_after_its_name_is_typed(tab, served, url):
    with RawClient(served.address) as client:
        client.create("doomed")
        tab.visit(f"{url}#tail?name=doomed", "Live.")
        click(tab, "Delete topic")
        tab.press(*"orders", "Enter")
        tab.shows("Nothing was deleted")
        fill(tab, confirmation="doomed")
        click(tab, "Delete")
        tab.shows("Create topic")
        assert client.create("doomed") == 0
    tab.errors.clear()  # the refused requests


def test_tail_is_not_live_while_its_topic_is_deleted(tab, served, url):
    with RawClient(served.address) as client:
        client.create("reborn")
        client.produce("reborn", [b"old"])
        tab.visit(f"{url}#tail?name=reborn", "Live. 1 received")
        ask(url, "delete-topic", topic="reborn", confirmation="reborn")
        tab.shows("Interrupted")
        click(tab, "Pause")
        client.create("reborn")
        client.produce("reborn", [b"first", b"second"])
    click(tab, "Resume")
    tab.shows("Live. 3 received")
    tab.errors.clear()


def test_one_escape_closes_a_dialog(tab, url):
    tab.visit(f"{url}#topics", "Create topic")
    click(tab, "Create topic")
    tab.press("x", "Escape")  # the browser lets a page keep a dialog open only after an input of the user
    assert not tab.run("!!document.querySelector('dialog[open]')")


def test_size_is_shown_in_the_unit_in_which_it_was_given(tab, url):
    ask(url, "create-topic", topic="sized", configs={"retention.bytes": "3GB"})
    tab.visit(f"{url}#configs?name=sized", "3221225472 · 3 GB")


def test_whole_value_is_copied(tab, url):
    tab.call("Browser.grantPermissions", permissions=["clipboardReadWrite", "clipboardSanitizedWrite"])
    tab.visit(f"{url}#records?name=orders&text=€", "1 record found")
    tab.run("document.querySelector('details').open = true")
    tab.shows("only a part is shown")
    click(tab, "Copy value")
    tab.shows("Copied.")
    assert tab.run("navigator.clipboard.readText()") == "€" * 50_000


def test_page_searches_by_exact_key_header_and_reason(tab, served, url):
    def letter(number, key, trace, reason):
        return Record(number, 5, key, b"v", [("trace", trace), *DEAD, ("__dlq.errors.message", reason)])

    with RawClient(served.address) as client:
        client.create("filtered")
        letters = [(b"k", b"1", b"timeout"), (b"k2", b"1", b"timeout"), (b"k", b"2", b"timeout"), (b"k", b"1", b"no")]
        write(client, "filtered", [letter(number, *fields) for number, fields in enumerate(letters)])
    filters = "name=filtered&exact_key=k&header=trace%3D1&reason=time"
    tab.visit(f"{url}#dead-letters?{filters}", "1 record found. The search is complete.")
    tab.visit(f"{url}#tail?{filters}", "1 received")


def test_group_without_a_commit_has_a_lag_and_its_own_topic(tab, served, url):
    from confluent_kafka import Consumer

    preselected = "document.querySelector('dialog [name=topic]').value"
    config = {"bootstrap.servers": served.bootstrap, "group.id": "stuck", "group.protocol": "consumer"}
    with RawClient(served.address) as client:
        client.create("unread")
        client.produce("unread", [b"v"] * 7)
    with Consumer(config | {"enable.auto.commit": False}) as member:
        member.subscribe(["unread"])
        wait_for(lambda: member.poll(0.1) or member.assignment())
        tab.visit(f"{url}#group?name=stuck", "none\t7\t0\t7")
        click(tab, "Reset offsets")
        assert tab.run(preselected) == "unread"
        click(tab, "Close")
    tab.shows("has no partitions")
    click(tab, "Reset offsets")
    assert tab.run(preselected) == ""


def test_reset_needs_a_preview_of_the_same_values(tab, served, url):
    def committed():
        return ask(url, "reset-group", group="by-page", topic="orders", to="0", dry_run=True)[1]["offsets"][0]["before"]

    with RawClient(served.address) as client:
        commit(client, "by-page", "orders", {0: 4})
    tab.visit(f"{url}#group?name=by-page", "Offsets 1")
    click(tab, "Reset offsets")
    click(tab, "Preview")
    tab.shows("reads 4 again")
    fill(tab, to="offset", offset="5")
    click(tab, "Preview")
    tab.shows("skips 1")
    assert committed() == 4
    click(tab, "Reset")
    tab.shows("was reset in 1 partition")
    assert committed() == 5


def test_reset_keeps_the_records_that_arrive_after_its_preview(tab, served, url):
    with RawClient(served.address) as client:
        client.create("arriving")
        client.produce("arriving", [b"v"] * 2)
        commit(client, "arriving", "arriving", {0: 0})
        tab.visit(f"{url}#group?name=arriving", "Offsets 1")
        click(tab, "Reset offsets")
        fill(tab, to="latest")
        click(tab, "Preview")
        tab.shows("skips 2")
        client.produce("arriving", [b"later"])
    click(tab, "Reset")
    tab.shows("was reset in 1 partition")
    (row,) = ask(url, "reset-group", group="arriving", topic="arriving", to="latest", dry_run=True)[1]["offsets"]
    assert (row["before"], row["after"]) == (2, 3)


def test_reset_of_a_share_group_tells_of_its_finished_records(tab, serve):
    from confluent_kafka import ShareConsumer

    settings = {f"{name}.num.partitions": 1 for name in ("offsets.topic", "share.coordinator.state.topic")}
    broker = serve(settings, arguments=("--console=127.0.0.1:0", "--console-write"))
    url = console_url(broker)

    def partitions():
        group = ask(url, "state", group="jobs")[1].get("reading", {}).get("group") or {}
        return [(row["committed"], row["end"], row["lag"]) for row in group.get("partitions", [])]

    config = {"bootstrap.servers": broker.bootstrap, "group.id": "jobs"}
    with RawClient(broker.address) as client, contextlib.closing(ShareConsumer(config)) as member:
        client.create("jobs")
        member.subscribe(["jobs"])
        wait_for(lambda: not member.poll(0.2) and partitions() == [(0, 0, 0)])
        client.produce("jobs", [b"job"] * 10)
        wait_for(lambda: member.poll(0.2))
        member.commit_sync()
    wait_for(lambda: partitions() == [(0, 10, 0)])
    tab.visit(f"{url}#group?name=jobs", "Start offset")
    assert "Committed" not in tab.run("document.body.innerText")
    click(tab, "Reset offsets")
    click(tab, "Preview")
    tab.shows("0\t0\treads up to 10 again")
    fill(tab, to="latest")
    click(tab, "Preview")
    tab.shows("0\t10\tno change")
    fill(tab, to="earliest")
    click(tab, "Preview")
    tab.shows("reads up to 10 again")
    click(tab, "Reset")
    tab.shows("was reset in 1 partition")
    tab.shows("gets up to 10 finished records again")
    tab.visit("about:blank", "")
    assert "is a share group" in ask(url, "reset-group", group="jobs", topic="jobs", to="current")[1]["error"]


def test_topic_and_group_name_their_open_transaction(tab, served, url):
    with RawClient(served.address) as client:
        client.create("held")
        commit(client, "held", "held", {0: 0})
    with Cluster(served.bootstrap, {}).producer(transactional_id="stuck-billing") as producer:
        producer.init_transactions()
        producer.begin_transaction()
        producer.send("held", b"v").get()
        for view in ("records", "group"):
            tab.visit("about:blank", "")
            tab.visit(f"{url}#{view}?name=held", "stuck-billing")
        producer.abort_transaction()


def test_change_without_a_response_has_an_unknown_outcome(tab, url):
    tab.visit(f"{url}#topic?name=orders", "Send record")
    tab.run("window.fetch = () => Promise.reject(new DOMException('', 'TimeoutError'))")
    click(tab, "Send record")
    click(tab, "Send")
    tab.shows("The outcome is unknown")


def test_tail_pauses_and_shows_decoded_values(tab, served, url, registry):
    prefix = registry.add(ORDER)
    with RawClient(served.address) as client:
        client.create("followed")
        tab.visit(f"{url}#tail?name=followed", "Waiting for records")
        write(client, "followed", [Record(0, 5, None, prefix + b"\x0e", [])])
        tab.shows("cannot be decoded")
        click(tab, "Pause")
        write(client, "followed", [Record(0, 6, None, prefix + TEA, [])])
    tab.shows("Paused. 1 received")
    click(tab, "Resume")
    tab.shows('{"id": 7, "item": "tea"}')
    tab.run("document.querySelectorAll('details').forEach((one) => { one.open = true; })")
    tab.shows(f"Avro, id {int.from_bytes(prefix)}")
    tab.shows("It does not match schema")


def test_page_of_another_site_changes_nothing(tab, served, url, registry):
    tab.visit(f"{registry.url}/another/page", "error_code")
    tab.run(f"""Promise.allSettled(["cors", "no-cors"].map((mode) => fetch("{url}api/create-topic", {{
        mode, method: "POST", headers: {{"Content-Type": "application/json"}}, body: '{{"topic": "by-another-site"}}'
    }})))""")
    with RawClient(served.address) as client:
        assert client.create("by-another-site") == 0
    tab.visit("about:blank", "")
    assert "api/create-topic" in str(tab.errors)
    tab.errors.clear()


def test_acls_quorum_and_problems_of_a_read_only_cluster(tab, serve):
    settings = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
    cluster = serve(settings | {"super.users": "User:ANONYMOUS"}, arguments=("--brokers=3", "--console=127.0.0.1:0"))
    url = console_url(cluster)
    for line in (["topic", "create", "t"], ["acl", "add", "ann", "--operation", "read", "--group", ATTACK[:-4]]):
        assert CliRunner().invoke(tautolog, [*line, "--bootstrap", cluster.bootstrap]).exit_code == 0
    tab.visit(f"{url}#acls", "User:ann\tAllow\tRead\tGroup\tLiteral\t<img")
    tab.visit(f"{url}#topics", "Read-only")
    tab.shows("Create topic")
    assert tab.run("document.querySelector('.heading button').disabled")
    tab.press("6")
    tab.shows("3 of 3")
    os.kill(children(cluster.pid)[2], signal.SIGKILL)
    for text in ("2 of 3", "does not count", "another failure"):
        tab.shows(text)
    tab.press("1")
    tab.shows("tautolog cluster drain 3")
    tab.visit("about:blank", "")


def test_dark_mode_follows_the_system_and_the_button(tab, url):
    brightness = r"Number(getComputedStyle(document.body).backgroundColor.match(/\d+/))"
    tab.visit(f"{url}#cluster", "Brokers up")
    tab.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": "dark"}])
    assert tab.run(brightness) < 50
    assert tab.run(f"document.querySelector('#theme').click(); {brightness}") > 200


def test_another_host_name_gets_no_data(tab, url):
    tab.visit(url.replace("127.0.0.1", "evil.test"), "Open the console at localhost")
    assert "orders" not in tab.run("document.body.innerText")
    tab.visit("about:blank", "")
    tab.errors.clear()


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


def test_many_partitions(tab, serve):
    count = size(1000, 10_000)
    last, middle = count - 1, count // 2 + 9
    broker = serve({"log.retention.ms": "-1"}, fsync="never", arguments=("--console=127.0.0.1:0",))
    with RawClient(broker.address) as client:
        client.create("wide", count // 2)  # one request may not create all of them
        more = requests.create_partitions("wide", count, timeout_ms=100_000)
        assert client.ask(37, 3, more).results[0].error_code == 0
        for index in range(9, count, 10):
            write(client, "wide", [Record(0, index, b"key-%d" % index, b"v")], index)
    tab.visit(f"{console_url(broker)}#topic?name=wide", f"1–50 of {count:,}")
    assert tab.run("document.querySelectorAll('*').length") < 2000
    tab.press("/", *str(last), "Escape", "j", "Enter")
    tab.shows(f"key-{last}")
    tab.visit(f"{console_url(broker)}#records?name=wide&key=key-{middle}", f"key-{middle}")
    tab.visit("about:blank", "")


def test_page_is_not_green_while_the_console_hangs(tab, url):
    tab.visit(f"{url}#topics", "Create topic")
    tab.run("""{
        // A minute passes at once, and no request gets a response.
        AbortSignal.timeout = (ms) => ms < 60_000 ? AbortSignal.abort() : new AbortController().signal;
        window.fetch = (_, { signal }) => new Promise((_, fail) => signal.aborted && fail(signal.reason));
    }""")
    tab.shows("Not connected")
    tab.shows("These numbers are from")


def test_waiting_keys_are_listed_retried_and_given_up(tab, served, url):
    env = Environment(served.bootstrap)
    worker = env.worker()

    @worker.on(env.topic)
    async def deliver(_message):
        raise Retry(ATTACK, after=3600)

    def operate():
        tab.visit(f"{url}#group?name={env.group}", "Offsets 1")
        click(tab, "List waiting keys")
        tab.shows("Waiting keys 1")
        click(tab, "Retry now")
        click(tab, "Retry")
        tab.shows("was retried, and waits again")
        tab.errors.clear()  # the failed request
        click(tab, "Close")
        click(tab, "Give up")
        tab.shows("They were 2 in this partition")
        tab.run("document.querySelector('dialog .danger').click()")
        tab.shows("The key was given up: 2 dead letters")
        tab.shows("No key waits")
        assert tab.run("document.querySelectorAll('main img').length") == 0

    async def scenario():
        await env.create()
        await env.send(*[(ATTACK.encode(), b"")] * 2)
        async with running(worker):
            await until(env.committed)
            await asyncio.to_thread(operate)

    asyncio.run(scenario())
