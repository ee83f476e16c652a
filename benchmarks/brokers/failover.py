"""Ends the leader of a partition under load, and measures how long a producer gets no acknowledgement."""

from __future__ import annotations

import itertools
import signal
import threading
import time
from typing import Self

from benchmarks.brokers.servers import Brokers
from benchmarks.brokers.topics import new_topic, wait_for
from tautolog.experiments.systems.harness import Load, Meter, Work, without_preparation

TIMEOUT_S = 60.0
AROUND_S = 1.0
"""The load runs for so long before the leader ends, and with the new leader."""


class Sending:
    """Sends messages with acks=all and the defaults of librdkafka, in a thread, until the block ends.

    `acknowledged` has the time of each acknowledgement, and `failed` the error of each message that failed.
    """

    def __init__(self, bootstrap: str, topic: str) -> None:
        self.acknowledged: list[float] = []
        self.failed: list[object] = []
        self._bootstrap = bootstrap
        self._topic = topic
        self._ending = False
        self._news = threading.Condition()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._ending = True
        self._thread.join()

    @property
    def longest_gap(self) -> float:
        """The longest time between two acknowledgements, in seconds."""
        return max(after - before for before, after in itertools.pairwise(self.acknowledged))

    def go_on(self, seconds: float) -> None:
        """Return when messages have been acknowledged for `seconds` from now on."""
        with self._news:
            first = len(self.acknowledged)
            if not self._news.wait_for(lambda: self._span(first) >= seconds, TIMEOUT_S):
                raise TimeoutError(f"{self._bootstrap} acknowledged nothing for a long time")

    def _span(self, first: int) -> float:
        return self.acknowledged[-1] - self.acknowledged[first] if first < len(self.acknowledged) else -1.0

    def _run(self) -> None:
        from confluent_kafka import Producer

        producer = Producer({"bootstrap.servers": self._bootstrap, "acks": "all", "linger.ms": 1, "log_level": 0})
        while not self._ending:
            producer.produce(self._topic, bytes(100), on_delivery=self._delivered)
            producer.poll(0.002)
        producer.flush(TIMEOUT_S)

    def _delivered(self, error: object, _: object) -> None:
        with self._news:
            if error is None:
                self.acknowledged.append(time.monotonic())
            else:
                self.failed.append(error)
            self._news.notify_all()


def leader_ends(how: signal.Signals) -> Load:
    """The broker starts again after the measurement, and the turn ends when it is in sync."""

    def turn(brokers: Brokers, seconds: float, meter: Meter) -> Work:
        with new_topic(brokers) as topic:
            leader = topic.leader()
            with meter, Sending(brokers.bootstrap, topic.name) as load:
                load.go_on(min(seconds, AROUND_S))
                brokers.end(leader, how)
                load.go_on(AROUND_S)
            brokers.restart(leader)
            wait_for(topic.in_sync, TIMEOUT_S, lambda: "the broker did not catch up")
            count = len(load.acknowledged)  # a retry may have stored a record twice
            wait_for(lambda: topic.count() >= count, TIMEOUT_S, lambda: f"{topic.count()} of {count} records exist")
        if load.failed:
            raise OSError(f"{len(load.failed)} records failed: {load.failed[0]}")
        return Work(figures={"s": load.longest_gap})

    return without_preparation(turn)
