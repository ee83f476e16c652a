"""Producers and consumers of librdkafka, the C library in the package confluent-kafka, which is called with ctypes.

No Python code runs for a record: one call sends a thousand records, and a function of the C library receives them. So the figures show
the broker and the C client. librdkafka's own `rdkafka_performance` works in the same way, but packages have only its source.
"""

from __future__ import annotations

import ctypes
import json
import math
import random
import time
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Any, Self

from tautolog.experiments.systems.client import TIMEOUT_S

PRODUCER, CONSUMER = 0, 1
NO_CONSUMER_CLOSE = 8
PURGE_ALL = 3
BY_KEY = -1
CHUNK = 1000
PAUSE_S = 0.001
OBSERVING = {"statistics.interval.ms": "100", "log_level": "0"}
"""The statistics count the requests."""
CONSUMING = {
    "enable.auto.commit": "false",
    "fetch.queue.backoff.ms": "1",  # by default, a consumer whose queue was full once pauses for a second
}
Statistics = ctypes.CFUNCTYPE(ctypes.c_int, ctypes.c_void_p, ctypes.c_void_p, ctypes.c_size_t, ctypes.c_void_p)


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
        ("version_str", text, []),
        ("conf_new", pointer, []),
        ("conf_set", number, [pointer, text, text, text, ctypes.c_size_t]),
        ("conf_set_stats_cb", None, [pointer, Statistics]),
        ("new", pointer, [number, pointer, text, ctypes.c_size_t]),
        ("poll", number, [pointer, number]),
        ("topic_new", pointer, [pointer, text, pointer]),
        ("topic_destroy", None, [pointer]),
        ("produce_batch", number, [pointer, ctypes.c_int32, number, ctypes.POINTER(Record), number]),
        ("outq_len", number, [pointer]),
        ("purge", number, [pointer, number]),
        ("destroy_flags", None, [pointer, number]),
        ("queue_new", pointer, [pointer]),
        ("queue_destroy", None, [pointer]),
        ("consume_start_queue", number, [pointer, ctypes.c_int32, ctypes.c_int64, pointer]),
        ("consume_callback_queue", number, [pointer, number, pointer, pointer]),
        ("consume_queue", ctypes.POINTER(Record), [pointer, number]),
        ("consume_stop", number, [pointer, ctypes.c_int32]),
        ("message_destroy", None, [ctypes.POINTER(Record)]),
    ):
        function = getattr(library, f"rd_kafka_{name}")
        function.restype, function.argtypes = result, arguments
    return library


def version() -> str:
    return _load().rd_kafka_version_str().decode()


@cache
def values(size: int) -> tuple[bytes, ...]:
    """`CHUNK` different values: events in JSON with random ids, so that they compress as real records do, not as zeros."""
    chance = random.Random(size)

    def event() -> str:
        fields = {
            "id": f"{chance.getrandbits(64):016x}",
            "customer": chance.randrange(10**6),
            "status": chance.choice(("created", "paid", "shipped", "returned")),
            "amount": chance.randrange(10**5) / 100,
        }
        return json.dumps(fields)

    return tuple(", ".join(event() for _ in range(size // 60 + 1)).encode()[:size] for _ in range(CHUNK))


class Client:
    """One client of librdkafka with one topic."""

    def __init__(self, kind: int, bootstrap: str, topic: str, settings: Mapping[str, str]) -> None:
        self._lib = _load()
        self._statistics: bytes | None = None
        self._callback = Statistics(self._keep_statistics)
        conf = self._lib.rd_kafka_conf_new()
        self._lib.rd_kafka_conf_set_stats_cb(conf, self._callback)
        error = ctypes.create_string_buffer(512)
        for name, value in {"bootstrap.servers": bootstrap, **OBSERVING, **settings}.items():
            if self._lib.rd_kafka_conf_set(conf, name.encode(), value.encode(), error, 512):
                raise ValueError(error.value.decode())
        self._handle = self._lib.rd_kafka_new(kind, conf, error, 512)
        if not self._handle:
            raise ValueError(error.value.decode())
        self._topic = self._lib.rd_kafka_topic_new(self._handle, topic.encode(), None)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self._lib.rd_kafka_topic_destroy(self._topic)
        self._lib.rd_kafka_destroy_flags(self._handle, NO_CONSUMER_CLOSE)

    def _keep_statistics(self, _handle: int, text: int, size: int, _opaque: int) -> int:
        self._statistics = ctypes.string_at(text, size)
        return 0

    def statistics(self) -> dict[str, Any]:
        """Wait for statistics that are newer than this call."""
        self._lib.rd_kafka_poll(self._handle, 0)
        self._statistics = None
        deadline = time.monotonic() + TIMEOUT_S
        while self._statistics is None:
            if time.monotonic() > deadline:
                raise TimeoutError("librdkafka gave no statistics")
            self._lib.rd_kafka_poll(self._handle, 5)
        return json.loads(self._statistics)


def requests(statistics: Mapping[str, Any], api: str) -> int:
    return sum(broker["req"].get(api, 0) for broker in statistics["brokers"].values())


class Producer(Client):
    """Sends `values(size)` again and again: to partition 0, or with `keyed` to the partition of each key."""

    def __init__(
        self, bootstrap: str, topic: str, size: int, settings: Mapping[str, str], *, keyed: bool = False
    ) -> None:
        super().__init__(PRODUCER, bootstrap, topic, settings)
        self.sent = 0
        self._partition = BY_KEY if keyed else 0
        self._keys = [b"key-%d" % number for number in range(CHUNK)]
        self._records = (Record * CHUNK)()
        for record, key, value in zip(self._records, self._keys, values(size), strict=True):
            record.payload, record.size = ctypes.cast(value, ctypes.c_void_p), size
            if keyed:
                record.key, record.key_size = ctypes.cast(key, ctypes.c_void_p), len(key)

    def __exit__(self, *error: object) -> None:
        self._lib.rd_kafka_purge(self._handle, PURGE_ALL)  # after an error, records may still wait
        super().__exit__()

    def send(self, count: int) -> None:
        """Hand the next records to the client, at most until the end of `values`."""
        first = self.sent % CHUNK
        count = min(count, CHUNK - first)
        if self._lib.rd_kafka_produce_batch(self._topic, self._partition, 0, self._records[first], count) != count:
            raise OSError("librdkafka refused a record")
        self.sent += count

    def run(self, count: int, ahead: int, seconds: float = math.inf) -> int:
        """Send `count` records or until the time is over, with at most `ahead` in the client. Wait for the answers; return the number."""
        before, end = self.sent, time.perf_counter() + seconds
        while (left := count - (self.sent - before)) and (self.sent == before or time.perf_counter() < end):
            self._await_queue(ahead - CHUNK)
            self.send(left)
        self.flush()
        return self.sent - before

    def flush(self) -> None:
        self._await_queue(0)

    def _await_queue(self, length: int) -> None:
        shortest, deadline = math.inf, math.inf
        while (waiting := self._lib.rd_kafka_outq_len(self._handle)) > length:
            if waiting < shortest:  # a cold broker is slow, but has not failed
                shortest, deadline = waiting, time.monotonic() + TIMEOUT_S
            elif time.monotonic() > deadline:
                raise TimeoutError(f"no record was acknowledged for {TIMEOUT_S:g} s")
            time.sleep(PAUSE_S)
            self._lib.rd_kafka_poll(self._handle, 0)  # the length includes statistics that nobody has read


class Consumer(Client):
    """Reads partition 0, without a group."""

    def __init__(self, bootstrap: str, topic: str, settings: Mapping[str, str]) -> None:
        super().__init__(CONSUMER, bootstrap, topic, {**CONSUMING, **settings})
        self._queue = self._lib.rd_kafka_queue_new(self._handle)
        self._started = False
        self._ignore = ctypes.cast(ctypes.CDLL(None).labs, ctypes.c_void_p)  # a C function without an effect

    def __exit__(self, *error: object) -> None:
        self.stop()
        self._lib.rd_kafka_queue_destroy(self._queue)
        super().__exit__()

    def stop(self) -> None:
        if self._started:
            self._lib.rd_kafka_consume_stop(self._topic, 0)
            self._started = False

    def start(self, offset: int) -> None:
        if self._lib.rd_kafka_consume_start_queue(self._topic, 0, offset, self._queue):
            raise OSError("the consumer did not start")
        self._started = True

    def skip(self, count: int) -> None:
        """Receive `count` records, and drop them."""
        deadline = time.monotonic() + TIMEOUT_S
        while count > 0:
            if time.monotonic() > deadline:
                raise TimeoutError(f"{count} records did not come in {TIMEOUT_S:g} s")
            count -= self._lib.rd_kafka_consume_callback_queue(self._queue, 100, self._ignore, None)

    def receive(self) -> tuple[int, bytes]:
        """Return the offset and the value of the next record."""
        found = self._lib.rd_kafka_consume_queue(self._queue, int(1000 * TIMEOUT_S))
        if not found:
            raise TimeoutError(f"no record came in {TIMEOUT_S:g} s")
        try:
            record = found.contents
            if record.err:
                raise OSError(f"the consumer got the error {record.err}")
            return record.offset, ctypes.string_at(record.payload, record.size)
        finally:
            self._lib.rd_kafka_message_destroy(found)
