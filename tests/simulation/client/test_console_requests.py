"""Lags, resets, tails and changes tell the truth while a cluster changes or fails."""

import io
import json
import time

import pytest
from confluent_kafka import Producer

from support.simulated_commands import Commands
from tautolog.client import positions, sending
from tautolog.client.admin import groups, topics
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed
from tautolog.client.link import connect
from tautolog.client.reading.overview import OverviewReader
from tautolog.client.records import NewRecord
from tautolog.console import changes, records, transactions
from tautolog.console.access import Access
from tautolog.console.application import Application
from tautolog.console.watch import Watch
from tautolog.testing import simulated

calm = simulated(seeds=1, faults=())


def write(cluster, partition, *values):
    with sending.sender(cluster) as sender:
        for value in values:
            sender.send("t", NewRecord(None, value.encode(), [], partition))
        sender.finish()


def reset(cluster, to, **more):
    return changes.reset_group(cluster, {"visitor": "", "group": "g", "topic": "t", "to": to, **more})["offsets"]


def create_again(cluster):
    with connect(cluster) as link:
        topics.delete_topics(link, ["t"]).check()
        topics.create_topic(link, "t", 1, None, {})


def follower_of(cluster):
    """Return a function that polls a new tail."""
    asked = {"topic": "t"}

    def follow():
        page = json.loads(json.dumps(records.tail(cluster, None, asked)))
        asked.update(page)
        return [record["value"] for record in page["records"]], page["jumps"]

    return follow


def committed(cluster):
    with connect(cluster) as link:
        return groups.committed_offsets(link, "g", positions.partitions_of(link, "t"))


@calm
def test_lag_includes_the_partitions_without_a_commit(world):
    cluster = Cluster(world.kafka(1, {"t": 3, "unread": 1}).bootstrap, {})
    write(cluster, 0, "a")
    reset(cluster, "latest", partition=0)
    write(cluster, 2, *"bcd")
    with connect(cluster) as link:
        rows = groups.describe(link, "g")["partitions"]
    assert [(row["committed"], row["lag"]) for row in rows] == [(1, 0), (None, 0), (None, 3)]
    summary = OverviewReader(cluster).read().summary
    assert (summary["groups"][0]["lag"], summary["totals"]["lag"]) == (3, 3)


@calm
def test_reset_goes_to_the_offsets_of_its_preview(world):
    cluster = Cluster(world.kafka(1, {"t": 1}).bootstrap, {})
    write(cluster, 0, *"ab")
    preview = reset(cluster, "latest", dry_run=True)
    with connect(cluster) as link:
        topics.add_partitions(link, "t", 2)
    write(cluster, 0, "later")
    write(cluster, 1, "later")
    reset(cluster, "latest", previewed=preview)
    assert committed(cluster) == {("t", 0): 2}


@calm
def test_reset_is_refused_if_its_preview_no_longer_holds(world):
    kafka = world.kafka(1, {"t": 1})
    cluster = Cluster(kafka.bootstrap, {})
    write(cluster, 0, *"ab")
    preview = reset(cluster, "latest", dry_run=True)
    reset(cluster, "1")
    with pytest.raises(Failed, match="t:0 has changed since the preview"):
        reset(cluster, "latest", previewed=preview)
    assert committed(cluster) == {("t", 0): 1}
    preview = reset(cluster, "earliest", dry_run=True)
    Commands(kafka).ok("topic", "delete-records", "t", "--before", "1")
    with pytest.raises(Failed, match="t:0 no longer has offset 0"):
        reset(cluster, "earliest", previewed=preview)


@calm
def test_reset_and_search_do_not_continue_in_another_topic_of_the_same_name(world):
    cluster = Cluster(world.kafka(1, {"t": 1}).bootstrap, {})
    write(cluster, 0, *"a" * 60)
    preview = reset(cluster, "latest", dry_run=True)
    page = records.search(cluster, None, {"topic": "t"})
    create_again(cluster)
    write(cluster, 0, *"b" * 60)
    with pytest.raises(Failed, match="t was created again"):
        reset(cluster, "latest", previewed=preview)
    assert committed(cluster) == {}
    with pytest.raises(Failed, match="t was created again"):
        records.search(cluster, None, {"topic": "t"} | page)


@calm
def test_tail_tells_of_records_that_were_deleted_between_two_polls(world):
    kafka = world.kafka(1, {"t": 1})
    cluster = Cluster(kafka.bootstrap, {})
    follow = follower_of(cluster)
    assert follow() == ([], [])
    write(cluster, 0, *"abcd")
    Commands(kafka).ok("topic", "delete-records", "t", "--before", "3")
    assert follow() == (["d"], ["the tail has missed 3 offsets of partition 0, whose records were deleted"])
    Commands(kafka).ok("topic", "delete-records", "t", "--before", "4")
    assert follow() == follower_of(cluster)() == ([], [])
    write(cluster, 0, "missed")
    create_again(cluster)
    write(cluster, 0, "new")
    assert follow() == (["new"], ["topic t was created again, and is followed from its start"])


@calm
def test_tail_shows_no_old_record_of_a_partition_that_returns(world):
    kafka = world.kafka(3, {})
    cluster = Cluster(kafka.bootstrap, {})
    with connect(cluster) as link:
        topics.create_topic(link, "t", 3, 1, {})
    write(cluster, 1, "old")
    follow = follower_of(cluster)
    leader = kafka.leader("t", 1)
    leader.stop()
    time.sleep(20)
    assert follow()[0] == follow()[0] == []
    leader.restart()
    time.sleep(20)
    assert follow() == ([], ["partition 1 has returned, and is followed from offset 1 on"])
    write(cluster, 1, "new")
    leader.stop()
    time.sleep(20)
    assert follow() == ([], [])
    leader.restart()
    time.sleep(20)
    assert follow() == (["new"], [])


@calm
def test_transaction_is_named_while_it_stays_open(world):
    cluster = Cluster(world.kafka(1, {"t": 2, "other": 1}).bootstrap, {})
    write(cluster, 1, "a")
    producer = Producer({"bootstrap.servers": str(cluster), "transactional.id": "billing"})
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce("t", "open", partition=1)
    producer.flush()

    def listed(*names):
        rows = transactions.blocking(cluster, {"topics": list(names)})["transactions"]
        return [(row["id"], row["topic"], row["partition"], row["offset"], row["timeout_ms"]) for row in rows]

    assert listed("t") == []
    time.sleep(6)
    assert (listed("t", "missing"), listed("other")) == ([("billing", "t", 1, 1, 60_000)], [])
    producer.commit_transaction()
    time.sleep(1)
    assert listed("t") == []


@calm
def test_send_that_times_out_has_an_unknown_outcome(world):
    kafka = world.kafka(3, {"t": 1}, {"replica.lag.time.max.ms": 300_000, "broker.session.timeout.ms": 300_000})
    cluster = Cluster(kafka.bootstrap, {}, warn=lambda _: None)
    write(cluster, 0, "a")
    leader = kafka.leader("t")
    follower = next(broker for broker in kafka.brokers if broker is not leader)
    follower.cut_off(leader)
    application = Application(
        cluster, Watch(OverviewReader(cluster)), Access("127.0.0.1", None, has_login=False), None, write=True
    )
    body = json.dumps({"topic": "t", "record": {"value": "b"}}).encode()
    request = {"PATH_INFO": "/api/send", "REQUEST_METHOD": "POST", "HTTP_HOST": "127.0.0.1"}
    request |= {"CONTENT_TYPE": "application/json", "CONTENT_LENGTH": len(body), "wsgi.input": io.BytesIO(body)}
    (response,) = application(request, lambda _status, _headers: None)
    assert json.loads(response)["error"].startswith("the outcome is unknown")
