"""The loads for brokers with Kafka's protocol. Each turn has a new topic, and checks that the counted records arrived."""

from __future__ import annotations

import resource
import selectors
import signal
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial

from benchmarks.brokers.librdkafka import CHUNK, Consumer, Producer, requests, values
from benchmarks.brokers.servers import Brokers
from benchmarks.brokers.topics import Connection, new_topic
from tautolog.experiments.systems.client import TIMEOUT_S
from tautolog.experiments.systems.harness import Load, Meter, Turn, Work, without_preparation
from tautolog.experiments.systems.loads import percentile

MAX_BYTES = 2_000_000_000
"""A turn ends early when the brokers together have written so much."""


def produce(size: int, settings: Mapping[str, str], *, ahead: int, partitions: int = 1, tls: bool = False) -> Load:
    """One producer sends as fast as it can. `ahead` records wait in it: enough for full batches, but few enough to end soon."""

    def turn(brokers: Brokers, seconds: float, meter: Meter) -> Work:
        keyed = partitions > 1
        client_settings = {**settings, **(brokers.tls_client if tls else {})}
        with (
            new_topic(brokers, partitions) as topic,
            Producer(brokers.bootstrap, topic.name, size, client_settings, keyed=keyed) as producer,
        ):
            producer.run(CHUNK if keyed else 1, ahead)  # now it has its connections, and the followers fetch
            before = requests(producer.statistics(), "Produce")
            with meter:
                count = producer.run(MAX_BYTES // size // brokers.count, ahead, seconds)
            sent_requests = requests(producer.statistics(), "Produce") - before
            topic.check(producer.sent, values(size))
        return Work(count, count * size, sent_requests)

    return without_preparation(turn)


def consume(size: int, stored: int) -> Load:
    """One consumer reads a topic of `stored` records from the page cache, from its begin again and again."""

    @contextmanager
    def load(brokers: Brokers) -> Iterator[Turn]:
        with new_topic(brokers) as topic:
            with Producer(brokers.bootstrap, topic.name, size, {}) as producer:
                producer.run(stored, 32_000)
            topic.check(stored, values(size))
            yield partial(_read, brokers, topic.name, stored, size)

    return load


def _read(brokers: Brokers, topic: str, stored: int, size: int, seconds: float, meter: Meter) -> Work:
    # At the end of the log a fetch waits, and the first fetch of the next pass would wait behind it.
    with Consumer(brokers.bootstrap, topic, {"fetch.wait.max.ms": "1"}) as consumer:
        consumer.start(stored - 1)
        if consumer.receive() != (stored - 1, values(size)[(stored - 1) % CHUNK]):
            raise OSError("the last record is not the one that was sent")
        consumer.stop()
        before, count = consumer.statistics(), 0
        with meter:
            end = time.perf_counter() + seconds
            while not count or time.perf_counter() < end:
                consumer.start(0)
                consumer.skip(stored)
                consumer.stop()
                count += stored
        after = consumer.statistics()
    if (came := after["rxmsg_bytes"] - before["rxmsg_bytes"]) != count * size:
        raise OSError(f"{count * size} bytes were counted, but {came} arrived")
    return Work(count, count * size, requests(after, "Fetch") - requests(before, "Fetch"))


def delay(size: int, rate: int) -> Load:
    """A producer sends `rate` records in a second, and a consumer reads them.

    The delay of a record begins at its time in the schedule, not when it was sent. The producer never waits for an answer. So a pause of the
    broker or of the producer counts for each record that it delays: there is no coordinated omission.
    """

    def turn(brokers: Brokers, seconds: float, meter: Meter) -> Work:
        count = max(1, round(rate * seconds))
        with (
            new_topic(brokers) as topic,
            Producer(brokers.bootstrap, topic.name, size, {"acks": "all", "linger.ms": "0"}) as producer,
            Consumer(brokers.bootstrap, topic.name, {}) as consumer,
            ThreadPoolExecutor(1) as pool,
        ):
            producer.run(1, CHUNK)
            consumer.start(0)
            consumer.receive()  # now both have their connections
            with meter:
                arrivals = pool.submit(_arrivals, consumer, size, count)
                schedule = on_schedule(lambda _: producer.send(1), count, rate)
                delays = sorted(1000 * (came - due) for came, due in zip(arrivals.result(), schedule, strict=True))
            sent_requests = requests(producer.statistics(), "Produce") + requests(consumer.statistics(), "Fetch")
        figures = {f"p{percent}, ms": percentile(delays, percent) for percent in (50, 99, 99.9)}
        return Work(count, count * size, sent_requests, figures)

    return without_preparation(turn)


def on_schedule(send: Callable[[int], object], count: int, rate: int) -> list[float]:
    """Call `send` with each number below `count`, `rate` times in a second. Return the times at which the calls were due."""
    began = time.perf_counter()
    schedule = [began + (number + 1) / rate for number in range(count)]
    for number, due in enumerate(schedule):
        time.sleep(max(0.0, due - time.perf_counter()))
        send(number)
    return schedule


def _arrivals(consumer: Consumer, size: int, count: int) -> list[float]:
    """The time at which each record from offset 1 on has come."""
    times = []
    for offset in range(1, count + 1):
        record = consumer.receive()
        times.append(time.perf_counter())
        if record != (offset, values(size)[offset % CHUNK]):
            raise OSError(f"the record at offset {offset} is not the one that was sent")
    return times


class Sender(Connection):
    """One of many connections. It has one request with one record in flight."""

    def fileno(self) -> int:
        return self._socket.fileno()

    def send(self) -> None:
        self._socket.sendall(self._publication)

    def await_answer(self) -> None:
        confirmed, rest = 0, b""
        while not confirmed:
            confirmed, rest = self._confirmed(rest + self._complete(self._socket.recv(4096), 1))


def connections(number: int) -> Load:
    """Many connections send prepared bytes. As many clients of librdkafka would have three threads each, and would be the limit."""

    def turn(brokers: Brokers, seconds: float, meter: Meter) -> Work:
        with new_topic(brokers) as topic, selectors.DefaultSelector() as selector, ExitStack() as stack:
            senders = []
            for _ in range(number):
                senders.append(stack.enter_context(Sender(brokers.bootstrap, topic.name)))
                selector.register(senders[-1], selectors.EVENT_READ)
                senders[-1].send()
                senders[-1].await_answer()  # the broker has accepted it, so its backlog cannot overflow
            count, waiting = 0, number
            with meter:
                end = time.perf_counter() + seconds
                for sender in senders:
                    sender.send()
                while waiting:
                    if not (ready := selector.select(TIMEOUT_S)):
                        raise TimeoutError(f"{waiting} connections got no answer in {TIMEOUT_S:g} s")
                    goes_on = time.perf_counter() < end
                    for key, _ in ready:
                        key.fileobj.await_answer()
                        if goes_on:
                            key.fileobj.send()
                    count += len(ready)
                    waiting -= 0 if goes_on else len(ready)
            topic.check(number + count, [senders[0].value])
        return Work(count, count * len(senders[0].value), count)

    return without_preparation(turn)


def allow_many_connections() -> None:
    """Raise the limit of open files, often 1,024, for this process and the servers that it starts."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = 10_000 if hard == resource.RLIM_INFINITY else min(10_000, hard)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


@without_preparation
def start(brokers: Brokers, _seconds: float, meter: Meter) -> Work:
    """Stop the broker with SIGTERM, and measure its next start until it has answered a request."""
    brokers.end(1, signal.SIGTERM)
    with meter:
        began = time.perf_counter()
        brokers.restart(1)
        with Connection(brokers.bootstrap, "none") as connection:
            connection.metadata()
        took = time.perf_counter() - began
    return Work(figures={"s": took})
