"""`broker-crash` with real processes: a cluster of three brokers on this machine. The leader is killed with kill -9.

Each combination of settings has its own topic, and one broker leads all of them. So one crash measures all
combinations.
"""

from __future__ import annotations

import tempfile
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import attrs
from kafka import KafkaConsumer, KafkaProducer, TopicPartition
from kafka.admin import KafkaAdminClient
from kafka.errors import KafkaError

from tautolog.experiments import broker_crash
from tautolog.experiments.broker_crash import ACKS, FAILURE, KILLED, LEADER, MIN_INSYNC, REPLICAS, UNCLEAN
from tautolog.experiments.experiment import Row, Settings, spelled
from tautolog.local.load.clients import PATIENT, silence_client_log
from tautolog.local.served import QUICK_GROUPS, Served

VICTIM: Final = 2
"""The broker that leads all partitions and is killed."""
BEFORE_S, DOWN_S, AFTER_S = 5.0, 5.0, 5.0
PAUSE_S: Final = 0.05
READ_MS: Final = 5000


class Sender:
    """Sends numbered records to one topic, and stores which of them the producer regards as written."""

    def __init__(self, producer: Any, topic: str) -> None:
        self.topic = topic
        self.sent = 0
        self.written: list[int] = []
        self.errors = 0
        self.longest_gap_s = 0.0
        self._producer = producer
        self._last_s: float | None = None

    def send(self) -> None:
        self.sent += 1
        number = self.sent
        try:
            future = self._producer.send(self.topic, b"%d" % number, partition=0)
        except KafkaError:
            self.errors += 1
            return
        future.add_callback(lambda _: self._acknowledged(number))
        future.add_errback(lambda _: self._failed())

    def _acknowledged(self, number: int) -> None:
        self.written.append(number)
        now_s = time.monotonic()
        if self._last_s is not None:
            self.longest_gap_s = max(self.longest_gap_s, now_s - self._last_s)
        self._last_s = now_s

    def _failed(self) -> None:
        self.errors += 1


def measure(combinations: Sequence[Settings]) -> list[Row]:
    """Kill the leader, which leads one topic for each combination. At the end, all processes are stopped."""
    silence_client_log()
    with (
        tempfile.TemporaryDirectory(prefix="tautolog-experiment-") as folder,
        Served(Path(folder), QUICK_GROUPS, brokers=3, fsync="interval") as brokers,
    ):
        return _run(brokers, combinations)


def _run(brokers: Served, combinations: Sequence[Settings]) -> list[Row]:
    topics = [f"orders-{number}" for number in range(len(combinations))]
    _create(brokers.bootstrap, topics, combinations)
    producers = {
        acks: KafkaProducer(
            bootstrap_servers=brokers.bootstrap,
            acks=acks if acks == "all" else int(acks),
            enable_idempotence=acks == "all",
            request_timeout_ms=10_000,
            delivery_timeout_ms=60_000,
            **PATIENT,
        )
        for acks in dict.fromkeys(settings[ACKS] for settings in combinations)
    }
    senders = [Sender(producers[settings[ACKS]], topic) for topic, settings in zip(topics, combinations, strict=True)]
    for topic, settings in zip(topics, combinations, strict=True):
        producers[settings[ACKS]].partitions_for(topic)  # or the first records would wait for it
    stop = threading.Event()
    load = threading.Thread(target=_send_until, args=(stop, senders), daemon=True)
    load.start()
    try:
        time.sleep(BEFORE_S)
        brokers.kill(VICTIM)
        time.sleep(DOWN_S)
        brokers.restart(VICTIM)
        time.sleep(AFTER_S)
    finally:
        stop.set()
        load.join()
    for producer in producers.values():
        producer.flush(timeout=60)
        producer.close(timeout=5)
    held = _read(brokers.bootstrap, topics)
    return [
        {
            **settings,
            FAILURE: KILLED,
            "lost": len(set(sender.written) - held[sender.topic]),
            "unavailable_s": round(sender.longest_gap_s, 1),
            "errors": sender.errors,
        }
        for settings, sender in zip(combinations, senders, strict=True)
    ]


def _create(bootstrap: str, topics: Sequence[str], combinations: Sequence[Settings]) -> None:
    admin = KafkaAdminClient(bootstrap_servers=bootstrap, **PATIENT)
    admin.create_topics(
        {
            topic: {
                "assignments": {0: [VICTIM, 1, 3][: settings[REPLICAS]]},
                "configs": {name: spelled(settings[name]) for name in (MIN_INSYNC, UNCLEAN)},
            }
            for topic, settings in zip(topics, combinations, strict=True)
        }
    )
    admin.close()


def _send_until(stop: threading.Event, senders: Sequence[Sender]) -> None:
    """Send to all topics at a steady rate."""
    while not stop.wait(PAUSE_S):
        for sender in senders:
            sender.send()


def _read(bootstrap: str, topics: Sequence[str]) -> dict[str, set[int]]:
    """Read all records of all topics."""
    held: dict[str, set[int]] = {topic: set() for topic in topics}
    consumer = KafkaConsumer(bootstrap_servers=bootstrap, consumer_timeout_ms=READ_MS, **PATIENT)
    partitions = [TopicPartition(topic, 0) for topic in topics]
    consumer.assign(partitions)
    consumer.seek_to_beginning(*partitions)
    for record in consumer:
        held[record.topic].add(int(record.value))
    consumer.close()
    return held


EXPERIMENT: Final = attrs.evolve(
    broker_crash.EXPERIMENT, axes={**broker_crash.EXPERIMENT.axes, FAILURE: (LEADER,)}, measure_all=measure
)
