"""An operator can tell which dead letters are open, and a redrive replaces no newer value."""

import json
import math
import time
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from support.observed import ask, console_url, get, scrape, shown_places, write
from support.served import wait_for
from support.wire.raw_client import RawClient
from tautolog.cli.main import tautolog
from tautolog.client.cluster import Cluster
from tautolog.client.letters import marking, sending_back, superseding
from tautolog.console import open_letters
from tautolog.protocol.records.record import Record


@pytest.fixture(scope="module")
def served(serve_session):
    return serve_session({"log.retention.ms": "-1"}, arguments=("--console=127.0.0.1:0", "--console-write"))


@pytest.fixture
def shop(served, tmp_path):
    source, dead = tmp_path.name, f"{tmp_path.name}.dead"

    def run(*line, code=0):
        result = CliRunner().invoke(tautolog, [*map(str, line), "--bootstrap", served.bootstrap])
        assert result.exit_code == code, (result.output, result.exception)
        return result.output

    def put(key, value, timestamp=1):
        offset = client.end_offset(source)
        write(client, source, [Record(0, timestamp, key, value, [])])
        return offset

    def put_in_second_partition(key, value, timestamp):
        line = json.dumps({"key": key, "value": value, "partition": 1, "timestamp": timestamp})
        result = CliRunner().invoke(tautolog, ["produce", source, "--json", "--bootstrap", served.bootstrap], line)
        assert result.exit_code == 0, result.output

    def bury(key, value, offset, timestamp=1):
        about = {"topic": source, "partition": 0, "offset": offset, "group": "g"}
        headers = [(f"__dlq.errors.{name}", str(text).encode()) for name, text in about.items()]
        write(client, dead, [Record(0, timestamp, key, value, headers)])

    with RawClient(served.address) as client:
        client.create(source)
        client.create(dead)
        yield SimpleNamespace(
            source=source,
            dead=dead,
            client=client,
            run=run,
            put=put,
            put_in_second_partition=put_in_second_partition,
            bury=bury,
            fail=lambda key, value: bury(key, value, put(key, value)),
            compact=lambda: run("topic", "alter", source, "--config", "cleanup.policy=compact"),
            letters=lambda verb, *more, code=0: run("dead-letters", verb, dead, *more, code=code),
            states=lambda: [line.split("\t")[-1] for line in run("dead-letters", "list", dead).splitlines()],
            values=lambda: [json.loads(line)["value"] for line in run("consume", source, "--json").splitlines()],
        )


@pytest.mark.quick
def test_redrive_takes_only_open_letters(shop):
    for name in (b"a", b"b", b"c"):
        shop.fail(name, name)
    shop.letters("redrive", "--all", "--dry-run")
    shop.letters("discard", "--all", "--dry-run")
    assert shop.states() == ["open"] * 3
    shop.letters("discard", "--offset", 1)
    shop.letters("redrive", "--filter", "key=[ab]")
    assert shop.states() == ["redriven", "discarded", "open"]
    assert json.loads(shop.letters("list", "--state", "open", "--json"))["key"] == "c"
    shop.letters("redrive", "--all")
    assert "--state redriven selects 2" in shop.letters("redrive", "--all")
    assert shop.values()[3:] == ["a", "c"]
    shop.letters("redrive", "--state", "discarded")
    assert (shop.values()[5:], shop.states()) == (["b"], ["redriven"] * 3)


def test_states_are_kept_for_ever_but_not_for_a_new_topic_of_that_name(shop):
    shop.fail(b"a", b"a")
    shop.letters("discard", "--all")
    (described,) = json.loads(shop.run("topic", "describe", f"{shop.dead}.state", "--json"))
    assert described["configs"]["retention.ms"] == {"value": "-1", "source": "DYNAMIC_TOPIC_CONFIG"}
    shop.run("topic", "delete", shop.dead)
    wait_for(lambda: shop.client.create(shop.dead) == 0)
    shop.bury(b"a", b"a", 0, timestamp=2)
    assert shop.states() == ["open"]


def restore(shop, file):
    shop.run("topic", "delete", shop.dead)
    shop.run("restore", file)


@pytest.mark.quick
def test_backup_has_the_states_of_its_letters(shop, tmp_path):
    for name in (b"expired", b"fraud", b"paid", b"honest"):
        shop.fail(name, name)
    shop.letters("discard", "--offset", 1)
    shop.letters("redrive", "--offset", 2)
    shop.run("topic", "delete-records", shop.dead, "--before", "1")  # so the restored letters get other offsets
    for file in (tmp_path / "first.gz", tmp_path / "second.gz"):
        shop.run("backup", shop.dead, file)
        restore(shop, file)
        if file.name == "first.gz":
            shop.run("topic", "delete", f"{shop.dead}.state")
        assert shop.states() == ["discarded", "redriven", "open"]
    shop.letters("redrive", "--all")
    assert (shop.values()[4:], shop.states()) == (["paid", "honest"], ["discarded", "redriven", "redriven"])
    assert "__dlq" not in shop.run("consume", shop.source, "--json"), "its next dead letter must be open"


def test_letter_that_was_discarded_after_the_backup_stays_discarded(shop, tmp_path):
    for name in (b"fraud", b"honest"):
        shop.fail(name, name)
    shop.run("backup", shop.dead, tmp_path / "dead.gz")
    shop.letters("discard", "--offset", 0)
    restore(shop, tmp_path / "dead.gz")
    assert shop.states() == ["discarded", "open"]


def test_second_restore_of_a_backup_reopens_no_letter(shop, tmp_path):
    for name in (b"old", b"fraud"):
        shop.fail(name, name)
    shop.letters("discard", "--offset", 0)
    shop.run("backup", shop.dead, tmp_path / "dead.gz")
    restore(shop, tmp_path / "dead.gz")
    shop.run("backup", shop.dead, tmp_path / "later.gz")
    restore(shop, tmp_path / "later.gz")
    assert shop.states() == ["discarded", "open"]
    shop.letters("discard", "--all")
    restore(shop, tmp_path / "dead.gz")
    assert shop.states() == ["discarded", "unknown"]


def test_letters_that_are_restored_without_their_states_are_unknown(shop):
    shop.fail(b"fraud", b"fraud")
    shop.letters("discard", "--all")
    shop.run("topic", "delete", shop.dead)
    wait_for(lambda: shop.client.create(shop.dead) == 0)
    shop.bury(b"fraud", b"fraud", 0)
    shop.bury(b"new", b"new", 1, timestamp=2)
    assert "select them with --state unknown" in shop.letters("redrive", "--all", code=1)
    assert (shop.values(), shop.states()) == (["fraud", "new"], ["unknown", "redriven"])
    shop.letters("redrive", "--state", "open")
    shop.letters("discard", "--state", "unknown")
    assert shop.states() == ["discarded", "redriven"]


def test_topic_that_would_forget_the_states_is_refused(shop):
    shop.fail(b"a", b"a")
    shop.run("topic", "create", f"{shop.dead}.state", "--config", "retention.ms=7d")
    assert "its retention would delete them" in shop.letters("redrive", "--all", code=1)
    assert shop.values() == ["a"]


def test_letter_whose_mark_was_deleted_is_not_open_again(shop):
    shop.fail(b"fraud", b"fraud")
    shop.letters("discard", "--all")
    shop.run("topic", "delete-records", f"{shop.dead}.state", "--before", "latest")
    assert "left out 1 letter" in shop.letters("redrive", "--all", code=1)
    shop.fail(b"seen", b"seen")
    shop.letters("discard", "--offset", 1)
    shop.bury(b"new", b"new", shop.put(b"new", b"new"), timestamp=time.time_ns() // 1_000_000 + 1)
    assert shop.states() == ["unknown", "discarded", "open"]


def test_letter_that_its_source_refuses_stays_open(shop):
    shop.fail(b"a", b"a")
    shop.run("topic", "alter", shop.source, "--config", "max.message.bytes=70")
    shop.letters("redrive", "--all", code=1)
    assert shop.states() == ["open"]


def test_later_record_is_named_and_the_letter_is_sent(shop):
    shop.fail(b"order", b"placed")
    shop.fail(b"other", b"alone")
    shop.put(b"order", b"cancelled")
    assert shop.letters("redrive", "--all", "--dry-run").count("is superseded") == 1
    shop.letters("redrive", "--all", "--superseded", "skip")
    assert shop.states() == ["open", "redriven"]
    assert f"{shop.dead}:0:0 is superseded: {shop.source}:0:2 is a later" in shop.letters("redrive", "--all")
    assert shop.values()[3:] == ["alone", "placed"]


@pytest.mark.quick
def test_compacted_topic_keeps_its_newer_value(shop):
    shop.compact()
    shop.fail(b"tea", b"4")
    shop.fail(b"tea", b"5")
    shop.fail(b"milk", b"1")
    shop.put(b"milk", None)
    assert "skipped 2 dead letters" in shop.letters("redrive", "--all", code=1)
    assert (shop.values()[4:], shop.states()) == (["5"], ["open", "redriven", "open"])
    shop.letters("redrive", "--offset", 1)  # its own copy does not supersede it
    shop.letters("redrive", "--offset", 0, "--superseded", "send")
    assert shop.values()[5:] == ["5", "4"]


@pytest.mark.quick
def test_later_record_in_another_partition_supersedes_a_letter(shop):
    shop.compact()
    shop.run("topic", "alter", shop.source, "--partitions", 2)
    for key, value, timestamp in (("older", "0", 40), ("later", "2", 20), ("same", "1", 60), ("deleted", None, 60)):
        shop.put_in_second_partition(key, value, timestamp)
    for key, timestamp in ((b"later", 10), (b"older", 50), (b"same", 50), (b"deleted", 50)):
        shop.bury(key, b"1", shop.put(key, b"1", timestamp), timestamp=100)
    output = shop.letters("redrive", "--all", code=1)
    assert f"{shop.dead}:0:0 is skipped: {shop.source}:1:1 is a later record" in output
    assert shop.states() == ["open", "redriven", "redriven", "open"]


def test_later_record_before_the_first_letter_of_another_partition_is_found(shop):
    shop.run("topic", "alter", shop.source, "--partitions", 2)
    shop.put_in_second_partition("order", "placed", 10)
    shop.put(b"order", b"cancelled", 20)
    shop.bury(b"other", b"1", shop.put(b"other", b"1", 30))
    about = {"topic": shop.source.encode(), "partition": b"1", "offset": b"0"}
    headers = [(f"__dlq.errors.{name}", text) for name, text in about.items()]
    write(shop.client, shop.dead, [Record(0, 40, b"order", b"placed", headers)])
    assert f":0:1 is superseded: {shop.source}:0:0 is a later" in shop.letters("redrive", "--all", "--dry-run")


def test_any_record_in_another_partition_may_be_later_than_a_deleted_message(shop):
    shop.compact()
    shop.run("topic", "alter", shop.source, "--partitions", 2)
    shop.bury(b"tea", b"4", shop.put(b"tea", b"4", 10), timestamp=100)
    shop.put_in_second_partition("tea", "5", 20)
    shop.run("topic", "alter", shop.source, "--config", "cleanup.policy=compact,delete")
    shop.run("topic", "delete-records", shop.source, "--before", "latest", "--partition", 0)
    assert f"{shop.source}:1:0 may be a later record" in shop.letters("redrive", "--all", code=1)


@pytest.mark.parametrize("expired", [1, 5], ids=["at the offset of the message", "before it"])
def test_restored_source_keeps_its_newer_value(shop, tmp_path, expired):
    for _ in range(expired):
        shop.put(b"other", b"")
    shop.fail(b"tea", b"4")
    shop.put(b"tea", b"5")
    shop.fail(b"coffee", b"7")
    shop.put(b"milk", b"1")
    shop.run("topic", "delete-records", shop.source, "--before", expired)
    shop.run("backup", shop.source, tmp_path / "source.gz")
    shop.run("topic", "delete", shop.source)
    shop.run("restore", tmp_path / "source.gz", "--config", "cleanup.policy=compact")
    assert f"{shop.source}:0:1 may be a later record" in shop.letters("redrive", "--all", code=1)
    assert (shop.values(), shop.states()) == (["4", "5", "7", "1", "7"], ["open", "redriven"])


def test_key_whose_tombstone_is_gone_stays_deleted(shop):
    shop.compact()
    shop.bury(b"tea", b"4", shop.put(b"in place of the compacted records", b""))
    assert "tombstone" in shop.letters("redrive", "--all", code=1)


def test_open_transaction_hides_no_later_record(shop, served):
    shop.compact()
    shop.fail(b"tea", b"4")
    with Cluster(served.bootstrap, {}).producer(transactional_id=shop.source) as producer:
        producer.init_transactions()
        producer.begin_transaction()
        producer.send(shop.source, b"5", key=b"tea").get()
        assert f"is skipped: {shop.source}:0:1 is a later record" in shop.letters("redrive", "--all", code=1)
        producer.abort_transaction()
    wait_for(lambda: "would go" in shop.letters("redrive", "--all", "--dry-run", "--superseded", "skip"))


@pytest.mark.parametrize(("fresh_seconds", "finding"), [(0, "is skipped"), (math.inf, "has overtaken")])
@pytest.mark.parametrize("partition", ["same", "new"])
def test_record_that_arrives_during_the_redrive_is_noticed(shop, monkeypatch, fresh_seconds, finding, partition):
    shop.compact()
    shop.fail(b"tea", b"4")
    catch_up, later = superseding.LaterRecords.catch_up, [b"5"]

    def catch_up_and_write(*arguments):
        catch_up(*arguments)
        if later and partition == "same":
            shop.put(b"tea", later.pop())
        elif later:
            shop.run("topic", "alter", shop.source, "--partitions", 2)
            shop.put_in_second_partition("tea", later.pop().decode(), 2)

    monkeypatch.setattr(superseding.LaterRecords, "catch_up", catch_up_and_write)
    monkeypatch.setattr(sending_back, "FRESH_SECONDS", fresh_seconds)
    assert finding in shop.letters("redrive", "--all", code=1)


def interrupt(monkeypatch, owner, method, act):
    """Let another operator act once, after the first call of a method."""
    original, acts = getattr(owner, method), [act]

    def call_and_act(*arguments, **options):
        result = original(*arguments, **options)
        if acts:
            acts.pop()()
        return result

    monkeypatch.setattr(owner, method, call_and_act)


@pytest.mark.parametrize(("verb", "state"), [("discard", "discarded"), ("redrive", "redriven")])
def test_redrive_leaves_out_a_letter_that_another_operator_has_taken(shop, monkeypatch, verb, state):
    for name in (b"a", b"b", b"c"):
        shop.fail(name, name)
    interrupt(monkeypatch, marking.Marker, "prepare", lambda: shop.letters(verb, "--offset", 1))
    output = shop.letters("redrive", "--all", "--rate", 4)
    assert shop.states() == ["redriven", state, "redriven"]
    assert shop.values()[3:].count("b") == {"discard": 0, "redrive": 1}[verb]
    assert f"left out 1 dead letter whose state another operator has changed to {state}" in output


@pytest.mark.parametrize(
    ("ours", "theirs", "finding"),
    [
        ("redrive", "discard", "was sent although it was being discarded"),
        ("discard", "redrive", "was sent although it was being discarded"),
        ("redrive", "redrive", "was sent twice"),
    ],
)
def test_operators_who_take_a_letter_at_the_same_moment_are_told(shop, monkeypatch, ours, theirs, finding):
    shop.fail(b"a", b"a")
    interrupt(monkeypatch, marking.Marker, "prepare", lambda: shop.letters(theirs, "--all"))
    assert f"{shop.dead}:0:0 {finding}" in shop.letters(ours, "--all", code=1)
    assert shop.states() == ["redriven"]


def test_slow_redrive_marks_a_letter_before_it_waits_and_does_not_wait_for_skipped_ones(shop, monkeypatch):
    for key, value in ((b"a", b"1"), (b"b", b"1"), (b"b", b"2"), (b"b", b"3")):
        shop.fail(key, value)
    waits = []

    def sleep(seconds):
        waits.append(shop.states())
        clock.monotonic = lambda before=clock.monotonic: before() + seconds

    clock = SimpleNamespace(monotonic=time.monotonic, sleep=sleep)
    monkeypatch.setattr(sending_back, "time", clock)
    shop.letters("redrive", "--all", "--superseded", "skip", "--rate", 0.01)
    assert waits == [["redriven", "open", "open", "open"]]


def test_console_shows_changes_and_counts_the_states(shop, served):
    url = console_url(served)

    def gauge():
        return scrape(url.rstrip("/"))["tautolog_dead_letters_open", shop.dead]

    def change(method, offset, **more):
        return ask(url, method, topic=shop.dead, places=shown_places(url, shop.dead, offset), **more)

    for name in (b"a", b"b", b"c"):
        shop.fail(name, name)
    shop.put(b"a", b"later")
    assert gauge() == 3
    assert "is superseded" in change("redrive", 0, dry_run=True)[1]["notes"][0]
    assert (change("discard", 0)[0], change("redrive", 1)[0], gauge()) == (200, 200, 1)
    assert "is now discarded" in change("redrive", 0)[1]["error"]
    assert "is now redriven" in change("redrive", 1, state="discarded")[1]["error"]
    assert "is already redriven" in change("discard", 1, state="redriven")[1]["error"]
    listed = ask(url, "records", topic=shop.dead, start="earliest")[1]["records"]
    assert [record.get("state") for record in listed] == ["discarded", "redriven", "open"]
    assert [record["key"] for record in ask(url, "records", topic=shop.dead, state="open")[1]["records"]] == ["c"]
    rows = {row["topic"]: row["open"] for row in ask(url, "dead-letters")[1]["topics"]}
    assert (rows[shop.dead], f"{shop.dead}.state" in rows) == (1, False)
    shop.compact()
    assert "an old value could replace" in change("redrive", 0, state="discarded")[1]["error"]
    shop.run("topic", "delete-records", shop.dead, "--before", "latest")
    assert gauge() == 0


def test_discard_does_not_relabel_a_redriven_letter(shop):
    shop.fail(b"a", b"a")
    shop.letters("redrive", "--all")
    assert "is already redriven" in shop.letters("discard", "--offset", 0, code=1)
    assert shop.states() == ["redriven"]


@pytest.mark.quick
def test_letters_of_other_tools_are_open_until_they_are_discarded(shop, served):
    url = console_url(served)
    spring = {"original-topic": b"pay", "original-partition": (2).to_bytes(4), "original-offset": (48).to_bytes(8)}
    spring["exception-message"] = b"no such card"
    connect = {"topic": b"sink", "partition": b"1", "offset": b"7", "exception.message": b"no JSON"}
    for prefix, headers in (("kafka_dlt-", spring), ("__connect.errors.", connect), ("", {})):
        write(shop.client, shop.dead, [Record(0, 1, b"k", b"v", [(prefix + name, headers[name]) for name in headers])])
    assert scrape(url.rstrip("/"))["tautolog_dead_letters_open", shop.dead] == 3
    assert shop.letters("list").splitlines() == [
        "0\t0\tpay:2:48\t-\t-\tk\tno such card\topen",
        "0\t1\tsink:1:7\t-\t-\tk\tno JSON\topen",
        "0\t2\t-\t-\t-\tk\t-\topen",
    ]
    shown = ask(url, "records", topic=shop.dead, state="open")[1]["records"]
    assert [(record["state"], record["foreign"]) for record in shown] == [("open", True)] * 3
    assert shop.letters("redrive", "--all", code=1).count("the dead letter of another tool") == 3
    assert ask(url, "discard", topic=shop.dead, places=shown_places(url, shop.dead, 2))[0] == 200
    assert "discarded 2 dead letters" in shop.letters("discard", "--all")
    assert scrape(url.rstrip("/"))["tautolog_dead_letters_open", shop.dead] == 0


def test_records_of_another_topic_are_no_letters(shop):
    shop.put(b"a", b"a")
    assert "skipped 1 record" in shop.run("dead-letters", "list", shop.source)


def test_count_is_unknown_behind_an_open_transaction(shop, served):
    def row():
        return next(row for row in ask(console_url(served), "dead-letters")[1]["topics"] if row["topic"] == shop.dead)

    with Cluster(served.bootstrap, {}).producer(transactional_id=shop.source) as producer:
        producer.init_transactions()
        producer.begin_transaction()
        producer.send(shop.dead, b"aborted").get()
        shop.fail(b"a", b"a")
        assert math.isnan(scrape(console_url(served).rstrip("/"))["tautolog_dead_letters_open", shop.dead])
        assert "an open transaction hides" in row()["why"]
        producer.abort_transaction()
    wait_for(lambda: row()["open"] == 1)


def test_count_stops_at_its_limit_until_letters_are_discarded(shop, served, monkeypatch):
    monkeypatch.setattr(open_letters, "MAX_OPEN", 1)
    counter = open_letters.OpenLetters(Cluster(served.bootstrap, {}))
    for name in (b"a", b"b", b"c"):
        shop.fail(name, name)
        count = counter.counts()[shop.dead]
    assert count == {"open": None, "why": "it has more than 1 open letters"}
    shop.letters("discard", "--filter", "key=[ab]")
    assert counter.counts()[shop.dead] == {"open": 1}


def test_redrive_without_the_right_to_store_states_sends_nothing(serve, tmp_path):
    for user in ("admin", "operator"):
        text = f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username={user}\nsasl.password=secret"
        (tmp_path / user).write_text(text, "utf-8")
    settings = {
        "listeners": "SASL_PLAINTEXT://127.0.0.1:0",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.jaas.config": 'PlainLoginModule required user_admin="secret" user_operator="secret";',
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin",
    }
    broker = serve(settings, arguments=("--console=127.0.0.1:0", f"--console-config={tmp_path / 'operator'}"))

    def run(user, line, stdin="", code=0):
        environment = {"TAUTOLOG_BOOTSTRAP": broker.bootstrap, "TAUTOLOG_COMMAND_CONFIG": str(tmp_path / user)}
        result = CliRunner(env=environment).invoke(tautolog, line, input=stdin)
        assert result.exit_code == code, (result.output, result.exception)
        return result.output

    about = {"__dlq.errors.topic": "t", "__dlq.errors.partition": "0", "__dlq.errors.offset": "0"}
    run("admin", "topic create t")
    run("admin", "produce t.dead --json", json.dumps({"value": "v", "headers": about}))
    run("admin", "acl add operator --operation read --operation write --topic t --topic t.dead")
    assert "\tunknown" in run("operator", "dead-letters list t.dead")
    url, _, token = console_url(broker).partition("#token=")
    assert get(f"{url}metrics")[0] == 401
    assert (
        'tautolog_dead_letters_open{topic="t.dead"} NaN'
        in get(f"{url}metrics", {"Authorization": f"Bearer {token}"})[1]
    )
    advice = "acl add USER --topic t.dead.state --operation read --operation write --operation create"
    for operation in ("read", "create", "write"):
        assert advice in run("operator", "dead-letters redrive t.dead --all", code=1)
        assert run("admin", "consume t") == ""
        run("admin", f"acl add operator --operation {operation} --topic t.dead.state")
    run("operator", "dead-letters redrive t.dead --all")
    assert run("admin", "consume t") == "v\n"
