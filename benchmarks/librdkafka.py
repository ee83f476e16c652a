"""Creates load with librdkafka, the C library in the package confluent-kafka, which is called with ctypes.

Python does very little. It sends a thousand records in one call, from one shared buffer. A consumer fills its own
queue, and Python only reads the length of this queue. So the figures show the broker and the C client.
"""

from __future__ import annotations

import ctypes
import time
from functools import cache
from pathlib import Path
from typing import Any

PRODUCER, CONSUMER = 0, 1
NO_CONSUMER_CLOSE = 8
CHUNK = 1000
SETTINGS = {
    "queue.buffering.max.messages": "10000000",
    "queue.buffering.max.kbytes": "2097151",
    "delivery.report.only.error": "true",
    "socket.nagle.disable": "true",
    "log_level": "0",
    "topic.metadata.refresh.interval.ms": "-1",
}


class Record(ctypes.Structure):
    """The C structure rd_kafka_message_t."""

    _fields_ = (
        ("err", ctypes.c_int),
        ("topic", ctypes.c_void_p),
        ("partition", ctypes.c_int32),
        ("payload", ctypes.c_void_p),
        ("size", ctypes.c_size_t),
        ("key", ctypes.c_void_p),
        ("key_size", ctypes.c_size_t),
        ("offset", ctypes.c_int64),
        ("private", ctypes.c_void_p),
    )


@cache
def _load() -> Any:
    """Raises `OSError` or `ImportError` if the library is not installed."""
    import confluent_kafka  # loads what the library itself needs

    package = Path(confluent_kafka.__file__).parent
    found = sorted([*package.parent.glob("confluent_kafka.libs/librdkafka*"), *package.glob(".dylibs/librdkafka*")])
    library = ctypes.CDLL(str(found[0]) if found else "librdkafka.so.1")
    pointer, text, number = ctypes.c_void_p, ctypes.c_char_p, ctypes.c_int
    for name, result, arguments in (
        ("conf_new", pointer, []),
        ("conf_set", number, [pointer, text, text, text, ctypes.c_size_t]),
        ("new", pointer, [number, pointer, text, ctypes.c_size_t]),
        ("topic_new", pointer, [pointer, text, pointer]),
        ("topic_destroy", None, [pointer]),
        ("produce_batch", number, [pointer, ctypes.c_int32, number, ctypes.POINTER(Record), number]),
        ("outq_len", number, [pointer]),
        ("destroy_flags", None, [pointer, number]),
        ("queue_new", pointer, [pointer]),
        ("queue_destroy", None, [pointer]),
        ("queue_length", ctypes.c_size_t, [pointer]),
        ("consume_start_queue", number, [pointer, ctypes.c_int32, ctypes.c_int64, pointer]),
        ("consume_stop", number, [pointer, ctypes.c_int32]),
    ):
        function = getattr(library, f"rd_kafka_{name}")
        function.restype, function.argtypes = result, arguments
    return library


class Client:
    """One client of librdkafka with one topic."""

    def __init__(self, kind: int, bootstrap: str, topic: str, settings: dict[str, str]) -> None:
        self.lib = _load()
        conf = self.lib.rd_kafka_conf_new()
        error = ctypes.create_string_buffer(512)
        wanted = {"bootstrap.servers": bootstrap, **settings}
        if kind == PRODUCER:
            wanted = SETTINGS | wanted
        for name, value in wanted.items():
            if self.lib.rd_kafka_conf_set(conf, name.encode(), value.encode(), error, 512):
                raise ValueError(error.value.decode())
        self.handle = self.lib.rd_kafka_new(kind, conf, error, 512)
        if not self.handle:
            raise ValueError(error.value.decode())
        self.topic = self.lib.rd_kafka_topic_new(self.handle, topic.encode(), None)

    def close(self) -> None:
        self.lib.rd_kafka_topic_destroy(self.topic)
        self.lib.rd_kafka_destroy_flags(self.handle, NO_CONSUMER_CLOSE)


def produce(
    bootstrap: str,
    topic: str,
    *,
    size: int,
    seconds: float,
    ahead: int,
    settings: dict[str, str],
    count: int | None = None,
) -> tuple[int, float]:
    """Produce records of `size` bytes for some seconds, or `count` records.

    Return their number, and the seconds until the last answer. At most `ahead` records wait in the client at a time.
    """
    client = Client(PRODUCER, bootstrap, topic, settings)
    lib = client.lib
    payload = ctypes.create_string_buffer((bytes(range(33, 97)) * (size // 64 + 1))[:size], size)
    records = (Record * CHUNK)()
    for record in records:
        record.payload = ctypes.cast(payload, ctypes.c_void_p)
        record.size = size
    _warm(client, records)
    sent = 0
    began = time.perf_counter()
    deadline = began + seconds
    while (sent < count) if count is not None else (time.perf_counter() < deadline):
        if lib.rd_kafka_outq_len(client.handle) > ahead - CHUNK:
            time.sleep(0.0005)
            continue
        sent += lib.rd_kafka_produce_batch(client.topic, 0, 0, records, CHUNK)
    _drain(client)
    took = time.perf_counter() - began
    client.close()
    return sent, took


def _warm(client: Client, records: Any) -> None:
    """Send one record, so that the connection and the metadata exist before the measurement."""
    client.lib.rd_kafka_produce_batch(client.topic, 0, 0, records, 1)
    _drain(client)


def _drain(client: Client) -> None:
    """Wait until all records are acknowledged."""
    waiting = client.lib.rd_kafka_outq_len(client.handle)
    deadline = time.perf_counter() + 60
    while waiting:
        time.sleep(0.0005)
        before, waiting = waiting, client.lib.rd_kafka_outq_len(client.handle)
        if waiting < before:
            deadline = time.perf_counter() + 60
        elif time.perf_counter() > deadline:
            raise TimeoutError("the broker did not answer for 60 s")


def consume(bootstrap: str, topic: str, *, count: int, settings: dict[str, str]) -> float:
    """Return the seconds from the first record to record number `count` in the queue of the client."""
    everything = {
        "queued.min.messages": "10000000",
        "queued.max.messages.kbytes": "2097151",
        "log_level": "0",
        **settings,
    }
    client = Client(CONSUMER, bootstrap, topic, everything)
    lib = client.lib
    queue = lib.rd_kafka_queue_new(client.handle)
    if lib.rd_kafka_consume_start_queue(client.topic, 0, 0, queue):
        raise OSError("the consumer did not start")
    length = lib.rd_kafka_queue_length
    asked = time.perf_counter()
    deadline = asked + 60
    while not length(queue):
        time.sleep(0.0002)
        if time.perf_counter() > deadline:
            raise TimeoutError("nothing came for 60 s")
    began = time.perf_counter()
    first = length(queue)
    while length(queue) < count:
        time.sleep(0.0005)
        if time.perf_counter() > deadline:
            raise TimeoutError("the records did not come in 60 s")
    took = time.perf_counter() - began
    got = length(queue)
    lib.rd_kafka_consume_stop(client.topic, 0)
    lib.rd_kafka_queue_destroy(queue)
    client.close()
    return took * count / (got - first) if got > first else began - asked  # few records can come all at once
