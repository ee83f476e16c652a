"""Brokers take more than their disks hold, also if the local retention would keep everything."""

import subprocess
from contextlib import contextmanager

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from support.served import TIMEOUT_S, wait_for
from support.sizes import size
from support.storage import disks
from tautolog.local.python import TAUTOLOG
from tautolog.local.served import Served

pytestmark = pytest.mark.skipif(disks.missing() is not None, reason=str(disks.missing()))

VALUE_BYTES = 100_000


@contextmanager
def on_small_disks(folder, brokers, megabytes):
    with disks.Disk(folder / "data", 1) as disk:
        for number in range(1, brokers + 1):
            script = f'mkdir "$0" && mount -t tmpfs -o size={megabytes}m none "$0"'
            subprocess.run([*disk.prefix, "sh", "-c", script, folder / "data" / str(number)], check=True)
        arguments = ["--remote-storage", str(folder / "store")]
        with Served(folder, brokers=brokers, arguments=arguments, program=(*disk.prefix, *TAUTOLOG)) as cluster:
            yield cluster


def write_and_read(cluster, configs, count):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    topic = NewTopic("events", 1, 3, config={"remote.storage.enable": "true", "retention.ms": "-1"} | configs)
    admin.create_topics([topic])["events"].result(TIMEOUT_S)
    errors, value = [], bytes(VALUE_BYTES)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True})
    for number in range(count):
        producer.produce("events", value, b"%d" % number, on_delivery=lambda error, _: error and errors.append(error))
        while len(producer) > 200:
            producer.poll(0.01)
    assert (producer.flush(TIMEOUT_S), errors) == (0, [])
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "reader", "check.crcs": True})
    try:
        consumer.assign([TopicPartition("events", 0, 0)])
        for number in range(count):
            message = consumer.poll(TIMEOUT_S)
            assert (message.offset(), message.key(), len(message)) == (number, b"%d" % number, VALUE_BYTES)
    finally:
        consumer.close()
    assert "Traceback" not in cluster.log_text()


def test_disks_that_are_full_of_active_segments_get_room_again(tmp_path):
    with on_small_disks(tmp_path, 3, 60) as cluster:
        write_and_read(cluster, {}, size(800, 1200))  # a segment would end at 128 MiB


def test_full_disk_gives_up_its_copies_of_remote_records(tmp_path):
    with on_small_disks(tmp_path, 3, 60) as cluster:
        write_and_read(cluster, {"segment.bytes": str(4 << 20)}, size(800, 1200))
        # A disk becomes full only if the uploads fall behind. Then its broker waits before it trusts the disk again.
        wait_for(lambda: "the disk is full" not in (log := cluster.log_text()) or "the disk works again" in log)
