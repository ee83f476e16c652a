"""The share consumer of confluent-kafka (librdkafka) with a real broker that is killed."""

from __future__ import annotations

import time

import pytest
from confluent_kafka import AcknowledgeType, Producer, ShareConsumer
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewTopic,
    ResourceType,
)

from support.served import TIMEOUT_S

COUNT = 30


def accept(bootstrap, released, count):
    """Accept `count` records with a new member, and release those in `released` once. Return the offsets of the accepted ones."""
    consumer = ShareConsumer(
        {
            "bootstrap.servers": bootstrap,
            "group.id": "sharers",
            "share.acknowledgement.mode": "explicit",
            "log_level": 0,
        }
    )
    consumer.subscribe(["shared"])
    accepted, deadline = [], time.monotonic() + TIMEOUT_S
    while len(accepted) < count and time.monotonic() < deadline:
        for message in consumer.poll(0.2):
            assert message.error() is None
            if message.offset() in released:
                released.remove(message.offset())
                consumer.acknowledge(message, AcknowledgeType.RELEASE)
            else:
                accepted.append(message.offset())
                consumer.acknowledge(message)
        consumer.commit_sync()
    consumer.close()
    return accepted


@pytest.mark.slow
def test_accepted_records_are_not_delivered_again_after_a_crash(serve):
    broker = serve()
    admin = AdminClient({"bootstrap.servers": broker.bootstrap, "log_level": 0})
    admin.create_topics([NewTopic("shared", 1)])["shared"].result(TIMEOUT_S)
    earliest = ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=AlterConfigOpType.SET)
    group = ConfigResource(ResourceType.GROUP, "sharers", incremental_configs=[earliest])
    admin.incremental_alter_configs([group])[group].result(TIMEOUT_S)
    producer = Producer({"bootstrap.servers": broker.bootstrap, "log_level": 0})
    for number in range(COUNT):
        producer.produce("shared", b"%d" % number)
    assert producer.flush(TIMEOUT_S) == 0
    released = set(range(0, COUNT, 2))
    first = accept(broker.bootstrap, released, 1)
    broker.kill()
    broker.restart()
    second = accept(broker.bootstrap, released, COUNT - len(first))
    assert sorted(first + second) == list(range(COUNT))
