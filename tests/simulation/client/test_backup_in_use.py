"""A backup of a topic that changes while it is read is whole, or it fails."""

import io
import time

import attrs
import pytest
from confluent_kafka import Producer

from tautolog.client import backup, backup_file, records, sending
from tautolog.client.admin.configs import change_broker, of_topics
from tautolog.client.admin.record_deletion import DELETE_RECORDS
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed
from tautolog.client.link import connect
from tautolog.client.reading import fetching
from tautolog.client.records import NewRecord
from tautolog.client.restore import restore
from tautolog.protocol.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from tautolog.testing import simulated

calm = simulated(seeds=1, faults=())
KEYS = [b"%d" % number for number in range(6)]


def write(cluster, keys, value=b""):
    """Write each record in a batch of its own."""
    with sending.sender(cluster) as sender:
        for key in keys:
            sender.send("t", NewRecord(key, value, []))
            sender.finish()


def saved(cluster):
    backup.save(cluster, "t", file := io.BytesIO())
    return list(backup_file.read(file, "backup"))


def while_saving(monkeypatch, act):
    """Let a backup fetch one batch at a time, and call `act` with each record that it saves."""
    to_json = records.to_json
    monkeypatch.setattr(fetching, "PARTITION_BYTES", 1)
    monkeypatch.setattr(records, "to_json", lambda record: act(record) or to_json(record))


def delete_before(cluster, offset):
    with connect(cluster) as link:
        request = DeleteRecordsRequest([DeleteRecordsTopic("t", [DeleteRecordsPartition(0, offset)])], 1000)
        link.ask(link.any_broker(), DELETE_RECORDS, request)


def compacted_topic(world, policy="compact"):
    kafka = world.kafka(1, {})
    kafka.create_topic("t", 1, {"cleanup.policy": policy, "segment.ms": 1000, "min.cleanable.dirty.ratio": 0.01})
    cluster = Cluster(kafka.bootstrap, {}, warn=lambda _: None)
    write(cluster, KEYS)
    return cluster


def update_and_compact(cluster, keys):
    write(cluster, keys, b"new")
    time.sleep(2)
    write(cluster, [b"roll"])
    time.sleep(60)


@calm
def test_key_whose_old_value_is_compacted_away_gets_its_new_one(world, monkeypatch):
    cluster = compacted_topic(world)
    while_saving(monkeypatch, lambda record: record.offset == 0 and update_and_compact(cluster, KEYS))
    values = [(record.key, record.value) for record in saved(cluster)]
    assert values == [(KEYS[0], b""), *((key, b"new") for key in KEYS), (b"roll", b"")]


@calm
def test_key_whose_old_value_expires_gets_its_new_one(world, monkeypatch):
    cluster = compacted_topic(world, "compact,delete")

    def update_and_expire(record):
        if record.offset == 0:
            write(cluster, KEYS, b"new")
            delete_before(cluster, len(KEYS))

    while_saving(monkeypatch, update_and_expire)
    assert {record.key for record in saved(cluster)} == set(KEYS)


@calm
def test_backup_fails_if_compaction_overtakes_each_pass(world, monkeypatch):
    cluster = compacted_topic(world)
    while_saving(monkeypatch, lambda record: record.key == KEYS[0] and update_and_compact(cluster, KEYS))
    with pytest.raises(Failed, match="could lack keys after 5 passes"):
        saved(cluster)


@calm
def test_expired_offsets_are_named_and_the_others_are_saved(world, monkeypatch):
    warnings = []
    cluster = Cluster(world.kafka(1, {"t": 1}).bootstrap, {}, warn=warnings.append)
    write(cluster, KEYS)
    while_saving(monkeypatch, lambda record: record.offset == 0 and delete_before(cluster, 4))
    assert [record.key for record in saved(cluster)] == [KEYS[0], *KEYS[4:]]
    assert ["no longer has the offsets 1 to 3" in text for text in warnings] == [True]


@pytest.mark.parametrize("ends", [True, False])
@calm
def test_backup_waits_for_a_transaction_that_hides_committed_records(world, monkeypatch, ends):
    cluster = Cluster(world.kafka(1, {"t": 1}).bootstrap, {}, warn=lambda _: None)
    timeout_ms = 20_000 if ends else 900_000
    crashed = Producer(
        {"bootstrap.servers": str(cluster), "transactional.id": "a", "transaction.timeout.ms": timeout_ms}
    )
    crashed.init_transactions()
    crashed.begin_transaction()
    crashed.produce("t", b"never committed")
    crashed.flush()
    write(cluster, KEYS)
    if ends:
        while_saving(monkeypatch, lambda record: write(cluster, [b"later"]))  # an aborted batch causes no second pass
        assert [record.key for record in saved(cluster)] == KEYS
    else:
        monkeypatch.setattr(fetching, "TRANSACTION_SECONDS", 10)
        with pytest.raises(Failed, match="after 10 s, because an open transaction hides t:0 from offset 0 on"):
            saved(cluster)


@calm
def test_restored_topic_keeps_the_configs_that_it_had_inherited(world):
    kafka = world.kafka(1, {"t": 1}, {"log.retention.ms": -1, "log.cleanup.policy": "compact"})
    cluster = Cluster(kafka.bootstrap, {})
    write(cluster, KEYS)
    backup.save(cluster, "t", file := io.BytesIO())
    content = backup_file.verify(file, "backup")
    with connect(cluster) as link:
        other_cluster = {"log.retention.ms": "3600000", "log.cleanup.policy": "delete", "message.max.bytes": "5000"}
        change_broker(link, None, other_cluster)
        time.sleep(1)
        restore(cluster, file, "backup", content, attrs.evolve(content.header, topic="copy"), is_retention_chosen=False)
        configs = of_topics(link, ["copy"])["copy"]
    own = {name: config.value for name, config in configs.items() if config.source == "topic"}
    assert own == {"retention.ms": "-1", "cleanup.policy": "compact", "max.message.bytes": "1048588"}
