"""Each input of a consume-process-produce loop has exactly one output, although brokers and the client get kill -9.

The loops are in `tests/support/processors/`. Each copies at most ten records in a transaction. After each step, it prints the
name of the step and waits for a line. So the test can kill each process after each step. A loop ends at its first error, and
the test starts it again.
"""

import itertools
import select
import shutil
import subprocess
import sys
from contextlib import closing, suppress
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from support.sizes import size
from tautolog.experiments.systems.kafka import ApacheKafka, class_path
from tautolog.testing import Kafka

pytestmark = pytest.mark.slow

PROGRAMS = Path(__file__).parents[2] / "support" / "processors"
STEPS = ("produced", "offsets sent", "committed")
PARTITIONS = 3
INPUTS = [b"%03d" % number for number in range(size(200, 600))]
WAIT_S = 120.0
MAX_STARTS = 30


class Processor:
    """The process of a loop."""

    def __init__(self, command):
        self._command = command
        self._starts = 0
        self.start()

    def start(self):
        self._starts += 1
        assert self._starts <= MAX_STARTS, "the loop fails too often"
        self._process = subprocess.Popen(self._command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        self._waits = False

    def close(self):
        with self._process:
            self._process.kill()

    def kill_and_restart(self):
        self.close()
        self.start()

    def begin_next_step(self):
        if self._waits:
            self._waits = False
            with suppress(BrokenPipeError):
                self._process.stdin.write(b"\n")

    def run_until(self, step):
        line = None
        while line != f"{step}\n":
            self.begin_next_step()
            assert select.select([self._process.stdout], [], [], WAIT_S)[0], "the loop makes no progress"
            line = self._process.stdout.readline().decode()
            self._waits = line.strip() in STEPS
            if not line:
                self.kill_and_restart()


@pytest.fixture(params=["librdkafka", *size([], ["aiokafka"]), pytest.param("java", marks=pytest.mark.apache_kafka)])
def program(request, tmp_path):
    if request.param != "java":
        return [sys.executable, PROGRAMS / f"with_{request.param}.py"]
    if why := ApacheKafka.missing() or (shutil.which("javac") is None and "javac is not installed"):
        pytest.skip(why)
    subprocess.run(["javac", "-proc:none", "-cp", class_path(), "-d", tmp_path, PROGRAMS / "WithJava.java"], check=True)
    return ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{class_path()}:{tmp_path}", "WithJava"]


def consumer_of(cluster, isolation="read_committed"):
    settings = {"group.id": "processor", "enable.auto.commit": False, "enable.partition.eof": True}
    return closing(Consumer({"bootstrap.servers": cluster.bootstrap, "isolation.level": isolation} | settings))


def beginnings(topic):
    return [TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)]


def read(cluster, topic, isolation):
    values, ended = [], set()
    with consumer_of(cluster, isolation) as consumer:
        consumer.assign(beginnings(topic))
        while len(ended) < PARTITIONS:
            message = consumer.poll(WAIT_S)
            if message.error():
                assert message.error().name() == "_PARTITION_EOF"
                ended.add(message.partition())
            else:
                values.append(message.value())
    return sorted(values)


def kill_after_each_step(cluster, processor):
    for step in STEPS:
        processor.run_until(step)
        processor.kill_and_restart()
    # All three brokers are killed in turn, so both coordinators are among them.
    for step, broker in size(zip, itertools.product)(STEPS, cluster.brokers):
        processor.run_until(step)
        processor.begin_next_step()
        broker.kill()
        processor.run_until("committed")
        broker.restart()
    for step in size(STEPS[1:2], STEPS):
        processor.run_until(step)
        processor.begin_next_step()
        cluster.kill()
        processor.close()
        cluster.restart()
        processor.start()


def test_each_input_has_one_output(program, tmp_path):
    with Kafka(3, partitions=PARTITIONS, folder=tmp_path) as cluster:
        source, target = cluster.topic("source"), cluster.topic("target")
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "log_level": 0})
        for value in INPUTS:
            producer.produce(source, value, key=value)
        assert producer.flush(WAIT_S) == 0
        with closing(Processor([*program, cluster.bootstrap, source, target])) as processor:
            kill_after_each_step(cluster, processor)
            with consumer_of(cluster) as group:
                done = 0
                while done < len(INPUTS):
                    processor.run_until("committed")
                    done = sum(max(found.offset, 0) for found in group.committed(beginnings(source), WAIT_S))
        # This returns when all partitions have the markers of the last transaction.
        Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "processor"}).init_transactions(WAIT_S)
        assert read(cluster, target, "read_committed") == INPUTS
        assert len(read(cluster, target, "read_uncommitted")) > len(INPUTS), "no transaction was aborted"
