"""`consume` prints the committed records of a topic that changes, or says why it does not."""

import io
import sys
import time

import pytest
from confluent_kafka import Producer

from tautolog.cli.topics.consume import consume
from tautolog.client import positions, sending
from tautolog.client.admin import groups, topics
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed
from tautolog.client.link import connect
from tautolog.client.reading import fetching
from tautolog.client.reading.fetching import TopicReader
from tautolog.client.records import NewRecord
from tautolog.testing import simulated

calm = simulated(seeds=1, faults=())


def client(kafka, warnings):
    return Cluster(kafka.bootstrap, {}, warn=warnings.append)


def write(cluster, *values, partition=0):
    with sending.sender(cluster) as sender:
        for value in values:
            sender.send("t", NewRecord(None, value.encode(), [], partition))
            sender.finish()


def transact(kafka, outcomes, timeout_ms=60_000):
    """Write each value in a transaction of its own. None leaves it open."""
    config = {"bootstrap.servers": kafka.bootstrap, "transactional.id": "t", "transaction.timeout.ms": timeout_ms}
    producer = Producer(config)
    producer.init_transactions()
    for value, commits in outcomes.items():
        producer.begin_transaction()
        producer.produce("t", value, partition=0)
        producer.flush()
        if commits is not None:
            (producer.commit_transaction if commits else producer.abort_transaction)()
    time.sleep(1)  # for the last marker


def consumed(kafka, *options):
    """Return the printed values, the warnings, and the reason of a failure."""
    sys.stdout, sys.stderr = io.TextIOWrapper(out := io.BytesIO()), io.StringIO()
    failure = None
    try:
        consume.main(["t", "--bootstrap", kafka.bootstrap, *options], standalone_mode=False)
    except Failed as error:
        failure = error.message
    return out.getvalue().decode().split(), sys.stderr.getvalue(), failure


def follow(reader, seconds):
    deadline = time.monotonic() + seconds
    values = []
    while time.monotonic() < deadline:
        values += [record.value.decode() for record in reader.poll()]
    return values


@calm
def test_only_committed_records_are_printed_and_counted(world):
    kafka = world.kafka(1, {"t": 1})
    transact(kafka, {"a": True, "b": True, "x": False, "y": False, "c": True, "z": False})

    def printed(*options):
        values, _, failure = consumed(kafka, *options)
        assert failure is None
        return "".join(values)

    assert printed() == "abc"
    assert [printed("--from", f"-{count}") for count in (0, 1, 2, 3, 4, 99)] == ["", "c", "bc", "abc", "abc", "abc"]
    assert printed("--from", "-3", "--isolation", "read_uncommitted") == "ycz"
    with connect(client(kafka, [])) as link:
        assert groups.reset(link, "g", [("t", 0)], positions.parse("-2", ""), dry_run=True).changes["t", 0].after == 2


@pytest.mark.parametrize(
    ("options", "expected"),
    [((), "abc"), (("--from", "4"), "c"), (("--from", "-1"), "c"), (("--group", "g"), "abc")],
    ids=["all", "offset", "last", "group"],
)
@calm
def test_records_behind_an_open_transaction_are_printed_when_it_ends(world, options, expected):
    kafka = world.kafka(1, {"t": 1})
    transact(kafka, {"a": True, "open": None})
    write(client(kafka, []), "b", "c")
    values, warnings, failure = consumed(kafka, *options)
    assert (values, failure) == (list(expected), None)
    assert warnings.count("waiting up to 120 s, because an open transaction hides t:0 from offset 2 on") == 1


@calm
def test_open_transaction_that_does_not_end_is_named(world):
    kafka, warnings = world.kafka(1, {"t": 2}), []
    transact(kafka, {"a": True, "open": None}, timeout_ms=900_000)
    write(client(kafka, []), "b")
    assert consumed(kafka, "--max", "1") == (["a"], "", None)
    assert consumed(kafka, "--partition", "1") == ([], "", None)
    write(client(kafka, []), "other", partition=1)
    values, _, failure = consumed(kafka)
    assert sorted(values) == ["a", "other"]
    assert "incomplete after 120 s, because an open transaction hides t:0 from offset 2 on" in failure
    last_values, _, same_failure = consumed(kafka, "--from", "-1")
    assert (sorted(last_values), same_failure) == (["a", "other"], failure)
    with connect(client(kafka, warnings)) as link:
        reader = TopicReader(link, "t", None, committed=True, unreadable=pytest.fail)
        reader.positions = {0: 0}
        assert follow(reader, 25) == ["a"]
    assert [warning.partition(";")[0] for warning in warnings] == ["an open transaction hides t:0 from offset 2 on"]


@calm
def test_follower_reads_added_partitions_and_a_new_topic_of_that_name(world):
    warnings = []
    cluster = client(world.kafka(1, {"t": 1}), warnings)
    write(cluster, "a")
    with connect(cluster) as link:
        reader = TopicReader(link, "t", None, committed=True, unreadable=pytest.fail, grows=True)
        reader.positions = {0: 0}
        assert follow(reader, 1) == ["a"]
        topics.add_partitions(link, "t", 2)
        write(cluster, "b", partition=1)
        assert (follow(reader, 7), warnings) == (["b"], [])
        topics.delete_topics(link, ["t"]).check()
        topics.create_topic(link, "t", 1, None, {})
        write(cluster, "c", "d")
        time.sleep(fetching.METADATA_SECONDS)
        assert follow(reader, 2) == ["c", "d"]
    assert warnings == ["topic t was deleted and created again; reading continues at its start"]


@calm
def test_read_to_the_end_does_not_continue_in_a_new_topic_of_that_name(world):
    cluster = client(world.kafka(1, {"t": 1}), [])
    write(cluster, "a")
    with connect(cluster) as link:
        reader = TopicReader(link, "t", {0: 2}, committed=True, unreadable=pytest.fail)
        reader.positions = {0: 0}
        assert [record.value for record in reader.poll()] == [b"a"]
        topics.delete_topics(link, ["t"]).check()
        topics.create_topic(link, "t", 1, None, {})
        write(cluster, "c", "d")
        with pytest.raises(Failed, match="deleted and created again while it was being read"):
            follow(reader, 2)


@pytest.mark.parametrize("ends", [None, {0: 4}], ids=["follow", "to the end"])
@calm
def test_log_that_was_truncated_and_has_grown_again_is_noticed(world, ends):
    kafka, warnings = world.kafka(3, {}), []
    cluster = client(kafka, warnings)
    with connect(cluster) as link:
        topics.create_topic(link, "t", 1, 2, {"unclean.leader.election.enable": "true", "min.insync.replicas": "1"})
        (partition,) = link.metadata(["t"]).topics[0].partitions
        leader = kafka.leader("t", 0)
        (follower,) = (
            broker
            for broker in kafka.brokers
            if broker is not leader and int(broker.name[-1]) in partition.replica_nodes
        )
        write(cluster, "a")
        follower.stop()
        time.sleep(5)
        write(cluster, "lost", "lost")
        reader = TopicReader(link, "t", ends, committed=True, unreadable=pytest.fail)
        reader.positions = {0: 0}
        assert follow(reader, 1) == ["a", "lost", "lost"]
        follower.restart()
        follower.cut_off(leader)
        leader.kill()
        time.sleep(30)
        write(cluster, "b", "c", "d")
        if ends is None:
            assert follow(reader, 10) == ["b", "c", "d"]
            assert "partition 0 of t was truncated to offset 1; reading continues at that offset" in warnings
        else:
            with pytest.raises(Failed, match="truncated to offset 1 while it was being read"):
                follow(reader, 10)
