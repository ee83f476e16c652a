"""Upgrades of three real nodes: rolling from the last release, and with a stop of all nodes from each release."""

import json
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from itertools import product

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from tools.releases import COMMITS

from support.asking import ask_until
from support.command import command
from support.released import released_command
from support.served import TIMEOUT_S, Program, wait_for
from support.sizes import size, sweep
from support.wire.raw_client import RawClient
from tautolog.local.ports import reserve
from tautolog.local.python import TAUTOLOG
from tautolog.local.served import Served
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest
from tautolog.protocol.messages.metadata import MetadataRequest
from tautolog.protocol.records.record import build
from tautolog.sim import requests


@pytest.fixture
def brokers(request, tmp_path):
    """Three running brokers of the commit in the parameter."""
    program = released_command(request.param)
    with ExitStack() as stack:
        ports, started = reserve(6, stack), []
        for node in (1, 2, 3):
            settings = {
                "cluster.id": "upgrade",
                "node.id": node,
                "listeners": f"PLAINTEXT://127.0.0.1:{ports[node - 1]},CONTROLLER://127.0.0.1:{ports[-node]}",
                "controller.quorum.voters": ",".join(f"{n}@127.0.0.1:{ports[-n]}" for n in (1, 2, 3)),
                "default.replication.factor": 3,
                "offsets.topic.num.partitions": 1,
                "offsets.topic.replication.factor": 3,
                "transaction.state.log.num.partitions": 3,
                "transaction.state.log.replication.factor": 3,
                "min.insync.replicas": 2,
                "log.initial.task.delay.ms": 0,
                "log.retention.check.interval.ms": 300,
                "log.cleaner.backoff.ms": 300,
            }
            broker = Served(tmp_path / str(node), settings, program=program)
            broker.port = ports[node - 1]
            stack.callback(broker.stop)
            broker.launch()
            started.append(broker)
        for broker in started:
            broker.await_ready()
        yield started


def wait_for_work(broker, history):
    """Wait until the group has committed again, and all replicas are in sync."""
    with history.open() as events:
        events.read()
        wait_for(lambda: '"type":"ok","f":"commit"' in events.read())
    with RawClient(broker.address) as client:
        ask_until(
            lambda: all(
                len(one.isr_nodes) == 3
                for topic in client.ask(3, 9, MetadataRequest(None)).topics
                for one in topic.partitions
            )
        )


@contextmanager
def transactions(bootstrap):
    """Write a number to three partitions in each transaction, and abort every third. At the end, check that each is whole or absent."""
    assert command("topic", "create", "bank", "--partitions", "3", "--bootstrap", bootstrap)[0] == 0
    settings = {"bootstrap.servers": bootstrap, "reconnect.backoff.max.ms": 200, "log_level": 0}
    committed, done = [], threading.Event()

    def transfer(group):
        producer, number = Producer(settings | {"transactional.id": "bank"}), 0
        producer.init_transactions(TIMEOUT_S)
        while not done.wait(0.02):
            number += 1
            producer.begin_transaction()
            try:
                for index in range(3):
                    producer.produce("bank", str(number), partition=index)
                producer.send_offsets_to_transaction([TopicPartition("bank", 0, 0, str(number))], group, TIMEOUT_S)
                producer.flush(TIMEOUT_S)
                if number % 3:
                    producer.commit_transaction(TIMEOUT_S)
                    committed.append(number)
                    continue
            except KafkaException as error:
                if not error.args[0].txn_requires_abort():
                    raise
            producer.abort_transaction(TIMEOUT_S)

    def wait_for_commits():
        before = len(committed)
        wait_for(lambda: running.result() if running.done() else len(committed) > before + 2)

    def has_read_all():
        for message in consumer.consume(1000, 0.1):
            if not message.error():
                read[message.partition()].append(int(message.value()))
        return all(committed[-1] in numbers for numbers in read)

    of_group = settings | {"group.id": "bank", "enable.auto.commit": False}
    with closing(Consumer(of_group)) as consumer:
        group = consumer.consumer_group_metadata()
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(transfer, group)
        try:
            yield wait_for_commits
        finally:
            done.set()
        running.result()
    with closing(Consumer(of_group)) as consumer:
        read = [[], [], []]
        consumer.assign([TopicPartition("bank", index, 0) for index in range(3)])
        wait_for(has_read_all)
        assert read == [committed] * 3
        assert consumer.committed([TopicPartition("bank", 0)], TIMEOUT_S)[0].metadata == str(committed[-1])


class OldTopics:
    """`expiring` loses all but its last segment to retention. `purged` is compacted, and starts inside a batch."""

    CONFIGS = (("expiring", "retention.bytes=1"), ("purged", "cleanup.policy=compact,delete"))

    def __init__(self, bootstrap):
        self._settings = {"bootstrap.servers": bootstrap, "reconnect.backoff.max.ms": 200, "log_level": 0}
        for topic, config in self.CONFIGS:
            configs = "--config", config, "--config", "segment.ms=1", "--config", "min.cleanable.dirty.ratio=0"
            assert command("topic", "create", topic, "--partitions", "3", *configs, "--bootstrap", bootstrap)[0] == 0
        self._producer = Producer(self._settings | {"enable.idempotence": True})
        self._start = self._end = 0

    def age(self):
        """Move the start of each partition past the end that a stopped replica has. Each value is its own offset."""
        self._start = self._end + 4
        for _ in range(5):
            for (topic, _), index, offset in product(self.CONFIGS, range(3), range(self._end, self._end + 3)):
                self._producer.produce(topic, str(offset), str(offset) if offset % 3 else "replaced", index)
            assert not self._producer.flush(TIMEOUT_S)
            self._end += 3
        admin = AdminClient(self._settings)
        for deletion in admin.delete_records([TopicPartition("purged", n, self._start) for n in range(3)]).values():
            assert deletion.result(TIMEOUT_S).low_watermark == self._start
        self.check()

    def check(self):
        ask_until(self._are_clean)

    def _are_clean(self):
        """Assert that no live record is missing. Return whether retention and compaction have done their work."""
        read = {(topic, index): [] for topic, _ in self.CONFIGS for index in range(3)}

        def has_read_all():
            for message in consumer.consume(1000, 0.1):
                if not message.error():
                    assert int(message.value()) == message.offset()
                    read[message.topic(), message.partition()].append(message.offset())
            return all(self._end - 1 in offsets for offsets in read.values())

        with closing(Consumer(self._settings | {"group.id": "old", "auto.offset.reset": "earliest"})) as consumer:
            consumer.assign([TopicPartition(*key, OFFSET_BEGINNING) for key in read])
            wait_for(has_read_all)
        live = [offset for offset in range(self._start, self._end) if offset % 3]
        for index in range(3):
            assert [offset for offset in read["purged", index] if offset % 3] == live
        return all(self._start + 2 not in offsets for offsets in read.values())


def stop(brokers):
    """Stop these brokers at the same time, because the last one would wait in vain to hand its partitions over."""
    with ThreadPoolExecutor() as pool:
        list(pool.map(Served.stop, brokers))


def start_upgraded(brokers):
    for broker in brokers:
        broker.program = TAUTOLOG
        broker.launch()
    for broker in brokers:
        broker.await_ready()


def send_in_transaction(producer, value):
    """Begin a transaction, and write the value to each partition of `orders`."""
    producer.begin_transaction()
    for index in range(3):
        producer.produce("orders", value, partition=index)
    assert not producer.flush(TIMEOUT_S)


@sweep()
@pytest.mark.parametrize("brokers", COMMITS[1:], indirect=True)  # 0.1 was a single broker
def test_stopped_cluster_of_each_release_starts_with_all_its_data(brokers):
    bootstrap = "--bootstrap", ",".join(broker.bootstrap for broker in brokers)
    settings = {"bootstrap.servers": bootstrap[1], "transactional.id": "shop", "log_level": 0}
    assert command("topic", "create", "orders", "--partitions", 3, "--config", "retention.ms=-1", *bootstrap)[0] == 0
    producer = Producer(settings)
    producer.init_transactions(TIMEOUT_S)
    send_in_transaction(producer, "old")
    producer.commit_transaction(TIMEOUT_S)
    send_in_transaction(producer, "aborted")
    producer.abort_transaction(TIMEOUT_S)
    send_in_transaction(producer, "left open")
    assert command("group", "reset", "billing", "--topic", "orders", "--to", 1, *bootstrap)[0] == 0
    stop(brokers)
    start_upgraded(brokers)
    producer = Producer(settings)
    producer.init_transactions(TIMEOUT_S)  # aborts the open transaction, if the coordinator still knows it
    send_in_transaction(producer, "new")
    producer.commit_transaction(TIMEOUT_S)
    assert command("cluster", "health", "--wait", TIMEOUT_S, *bootstrap)[0] == 0

    def committed_values():
        options = "--from", "earliest", "--isolation", "read_committed"
        return sorted(command("consume", "orders", *options, *bootstrap)[1].splitlines())

    wait_for(lambda: committed_values().count("new") == 3)
    assert committed_values() == ["new"] * 3 + ["old"] * 3
    (topic,) = json.loads(command("topic", "describe", "orders", "--json", *bootstrap)[1])
    assert topic["configs"]["retention.ms"]["value"] == "-1"
    (group,) = json.loads(command("group", "describe", "billing", "--json", *bootstrap)[1])
    assert [row["committed"] for row in group["partitions"]] == [1] * 3
    for broker in brokers:
        assert broker.stop() == 0
        code, text = command("fsck", broker.data)
        assert code == 0, text


@pytest.mark.parametrize("brokers", COMMITS[-2:-1], indirect=True)
def test_rolling_upgrade_from_an_old_release_is_refused_and_the_advice_works(brokers):
    bootstrap = "--bootstrap", ",".join(broker.bootstrap for broker in brokers)
    way_out = "whose release of Tautolog is too old. Stop all nodes, install the same release on each, and start them."
    assert command("topic", "create", "orders", *bootstrap)[0] == 0
    assert command("produce", "orders", *bootstrap, stdin=b"tea\n")[0] == 0
    first, second, last = brokers

    # The controller is old, so the new broker must refuse.
    first.stop()
    wait_for(lambda: command("topic", "create", "more", "--replication-factor", 1, *bootstrap)[0] == 0)
    first.program = TAUTOLOG
    first.settings["broker.session.timeout.ms"] = 1000
    first.launch()
    wait_for(lambda: f"it cannot work with broker 2 and broker 3, {way_out}" in first.log_text())

    # The controller is new, so it refuses the old broker.
    stop(brokers)
    del first.settings["broker.session.timeout.ms"]
    start_upgraded([first, second])
    last.launch()
    refusal = f"this controller cannot work with broker 3, {way_out}"
    wait_for(lambda: refusal in first.log_text() + second.log_text())
    code, health = command("cluster", "health", "--bootstrap", first.bootstrap)
    assert (code, "[release-too-old]" in health) == (1, True), health

    stop(brokers)
    start_upgraded(brokers)
    assert command("cluster", "health", "--wait", TIMEOUT_S, *bootstrap)[0] == 0
    assert command("consume", "orders", "--from", "earliest", *bootstrap) == (0, "tea\n")


@pytest.mark.parametrize("brokers", COMMITS[-1:], indirect=True)
def test_brokers_of_the_last_release_are_killed_and_upgraded_under_transactions_retention_and_compaction(
    brokers, tmp_path
):
    history, bootstrap = tmp_path / "history.jsonl", ",".join(broker.bootstrap for broker in brokers)
    options = ["--bootstrap", bootstrap, "--out", history, "--seconds", "3600", "--rate", size("20", "100"), "--json"]
    with (
        Program([*TAUTOLOG, "record", *options], stdout=subprocess.PIPE) as record,
        transactions(bootstrap) as wait_for_commits,
    ):
        wait_for(history.exists)
        wait_for_work(brokers[0], history)
        wait_for_commits()
        old_topics = OldTopics(bootstrap)
        old_topics.age()
        # The last broker also returns once with the old release, so each release restarts its logs behind the other.
        for broker, program in [
            (brokers[0], TAUTOLOG),
            (brokers[2], brokers[2].program),
            *product(brokers[1:], [TAUTOLOG]),
        ]:
            broker.kill()
            broker.stop()
            old_topics.age()
            broker.program = program
            wait_for_work(broker.start(), history)
            # The new broker leads again, so that both versions lead and follow.
            with RawClient(broker.address) as client:
                assert client.ask(43, 2, ElectLeadersRequest(topic_partitions=None)).error_code == 0
            wait_for_commits()
            old_topics.check()
        record.terminate()
        output = record.communicate(timeout=TIMEOUT_S)[0]
    assert record.returncode == 0, output
    assert command("cluster", "health", "--wait", str(TIMEOUT_S), "--bootstrap", bootstrap)[0] == 0


def test_old_records_of_the_last_release_outlive_a_kill_and_forgotten_settings(tmp_path):
    """First its `--set` is forgotten. Then one of this version is, which has overridden a line of the file."""
    config = tmp_path / "server.properties"
    config.write_text("log.initial.task.delay.ms=0\nlog.flush.offset.checkpoint.interval.ms=100\n")
    program = released_command(COMMITS[-1])
    broker = Served(tmp_path / "1", {"log.retention.ms": -1}, arguments=["--config", str(config)], program=program)

    def keeps_them():
        wait_for(
            lambda: "without log.retention.ms=-1" in command("cluster", "health", "--bootstrap", broker.bootstrap)[1]
        )
        assert command("consume", "ledger", "--bootstrap", broker.bootstrap) == (0, "old\nold\n")

    with broker, RawClient(broker.address) as client:
        assert command("topic", "create", "ledger", "--bootstrap", broker.bootstrap)[0] == 0
        for _ in range(2):
            answer = client.ask(0, 9, requests.produce("ledger", build([(None, b"old")], timestamp=1000), 0))
            assert not answer.responses[0].partition_responses[0].error_code
            wait_for(lambda: list(broker.data.glob("ledger-0*/log-checkpoint")))
        broker.kill()
    broker.program, broker.settings = TAUTOLOG, {}
    with broker:
        keeps_them()
    config.write_text(config.read_text() + "log.retention.ms=7d\n")
    broker.settings = {"log.retention.ms": -1}
    assert broker.start().stop() == 0
    broker.settings = {}
    with broker:
        keeps_them()
