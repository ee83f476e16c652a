"""Each real client reads the logs of `support/old_logs.py`: with both isolation levels, in large and in small fetches.

The logs are compacted across leader epochs, and have tombstones, aborted transactions, markers without their records,
and a start inside a batch. Each client reads from several offsets.

`make nightly-kafka` checks the expected records against Apache Kafka.
"""

import asyncio
import shutil
import subprocess
from contextlib import ExitStack, closing
from itertools import product
from random import Random

import pytest
from aiokafka import AIOKafkaConsumer
from kafka import KafkaConsumer

from conformance import runner
from support import drivers
from support.forking import Served
from support.old_logs import END, MARKERS, SETTINGS, TOPIC, OldLogs, Start
from support.served import TIMEOUT_S
from support.servers import apache_kafka
from support.sizes import FIRST_SEED, size
from tautolog.experiments.systems.kafka import VERSION
from tautolog.protocol.records.batch import batches

pytestmark = pytest.mark.slow

DRAWN = Random(FIRST_SEED).sample(range(1, END), 12)
STARTS = [
    # After a batch's last record, in a row of empty batches, at a lone marker, in an empty segment, in a transaction.
    *(Start(offset, is_log_start=False) for offset in size([1, 3, 14, 17, 30], DRAWN[:6])),
    # Inside an empty batch, a compressed batch with gaps, and an aborted batch.
    *(Start(offset, is_log_start=True) for offset in size([0, 4, 8, 27], [0, *DRAWN[6:]])),
]
LEVELS = ("read_committed", "read_uncommitted")
READS = list(product(LEVELS, [16384, 70]))
"""The small limit has room for an empty batch, but for no other."""


@pytest.fixture(scope="module")
def logs(tmp_path_factory):
    with Served(tmp_path_factory.mktemp("broker"), SETTINGS) as broker:
        written = OldLogs(broker, STARTS).write(broker.restart)
        first_segment = min(broker.data.glob(f"{TOPIC}-0*/*.log"))
        assert [batch.record_count for batch in batches(first_segment.read_bytes())][:5] == [1, 0, 0, 0, 2]
        yield written


@pytest.fixture
def start_driver(tmp_path):
    drivers.build()
    with ExitStack() as stack:

        def start(library, logs):
            driver = drivers.Driver(library, logs.broker.bootstrap, tmp_path / "log")
            stack.callback(driver.end)
            return driver

        yield start


def check_consumers(logs, driver):
    consumers = {}
    for isolation, limit in READS:
        group = logs.create_group(f"{driver.name}.{isolation}.{limit}")
        settings = {"group": group, "isolation": isolation, "bytes": limit}
        consumers[drivers.Client(driver, "consumer", group, TOPIC, **settings)] = isolation
    for consumer, isolation in consumers.items():
        consumer.wait_for(lambda records=consumer.records: logs.has_ended(records))
        records, expected = consumer.records, logs.expected(isolation)
        if driver.name == "kafka-go":  # it skips neither markers nor aborted records, also on Apache Kafka
            records = [record for record in records if record.offset not in MARKERS]
            expected = logs.expected("read_uncommitted")
        assert logs.by_start(records) == expected, consumer.name


@pytest.mark.parametrize("library", ["java", "librdkafka"])
def test_share_group(logs, start_driver, library):
    driver, members = start_driver(library, logs), {}
    for isolation, limit in product(LEVELS, [500, 1]):
        group = logs.create_share_group(f"share.{driver.name}.{isolation}.{limit}", isolation)
        members[drivers.Client(driver, "share-consumer", group, TOPIC, group=group, records=limit)] = isolation
    for member, isolation in members.items():
        member.wait_for(lambda records=member.records: logs.has_ended(records))
        # A lock may expire on a busy machine, and then its record is delivered again.
        assert logs.by_start(sorted(set(member.records))) == logs.expected(isolation), member.name


@pytest.mark.parametrize("library", drivers.COMMANDS)
def test_consumer_of_a_driver(logs, start_driver, library):
    check_consumers(logs, start_driver(library, logs))


def python_settings(logs, group, isolation, limit):
    return {
        "bootstrap_servers": logs.broker.bootstrap,
        "group_id": group,
        "auto_offset_reset": "earliest",
        "isolation_level": isolation,
        "max_partition_fetch_bytes": limit,
        "fetch_max_wait_ms": 50,
    }


def with_kafka_python(logs, *settings):
    records = []
    consumer = KafkaConsumer(TOPIC, consumer_timeout_ms=1000 * TIMEOUT_S, **python_settings(logs, *settings))
    with closing(consumer):
        while not logs.has_ended(records):
            record = next(consumer)
            records.append((record.partition, record.offset, record.key.decode()))
    return records


def with_aiokafka(logs, *settings):
    async def read():
        records = []
        async with asyncio.timeout(TIMEOUT_S), AIOKafkaConsumer(TOPIC, **python_settings(logs, *settings)) as consumer:
            while not logs.has_ended(records):
                record = await consumer.getone()
                records.append((record.partition, record.offset, record.key.decode()))
        return records

    return asyncio.run(read())


def with_kcat(logs, group, isolation, limit):
    if shutil.which("kcat") is None:
        pytest.skip("kcat is not installed (apt-get install kcat)")
    command = ["kcat", "-b", logs.broker.bootstrap, "-G", group, "-e", "-q", "-f", "%p %o %k\n"]
    command += ["-Xauto.offset.reset=earliest", "-Xfetch.wait.max.ms=50"]
    command += [f"-Xisolation.level={isolation}", f"-Xmax.partition.fetch.bytes={limit}", TOPIC]
    lines = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=True).stdout.splitlines()
    return [(int(partition), int(offset), key) for partition, offset, key in map(str.split, lines)]


@pytest.mark.parametrize("read", [with_kafka_python, with_aiokafka, with_kcat])
def test_other_consumer(logs, read):
    for isolation, limit in READS:
        group = logs.create_group(f"{read.__name__}.{isolation}.{limit}")
        assert logs.by_start(read(logs, group, isolation, limit)) == logs.expected(isolation), group


@pytest.mark.apache_kafka
def test_apache_kafka_delivers_the_expected_records(start_driver, tmp_path):
    """Its share groups are no oracle here, because they can stall where a log starts inside a batch."""
    runner.need_kafka()
    with apache_kafka.Release(VERSION, tmp_path / "kafka", settings=SETTINGS) as kafka:

        def restart():
            kafka.stop()
            kafka.start()

        written = OldLogs(kafka, STARTS).write(restart)
        check_consumers(written, start_driver("java", written))
