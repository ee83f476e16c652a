"""Sends records for the commands and the console, and knows which of them the cluster has acknowledged.

    with sending.sender(cluster, on_acknowledged=note) as sender:
        for letter in letters:
            sender.send(letter.source, letter.record, token=letter)
        sender.flush()

Each record is written once and in the order of its partition, also if a leader changes or a response is lost. A thread
sends (`delivering.py`), so a record does not wait while the command waits for input. Callbacks run in the caller's
thread.

A failure ends only its topic. The partition drops its later records, so that none overtakes the failed one. The other
partitions still write what they were given, and the topic takes no more.
"""

from __future__ import annotations

import itertools
import math
import random
import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cached_property
from typing import Any, Final, NamedTuple

from tautolog.client import managed, partitioners
from tautolog.client.cluster import Cluster
from tautolog.client.delivering import ALL, HINT, Deliverer, SendSettings
from tautolog.client.errors import Failed, Unconfirmed
from tautolog.client.link import CHANGE_MS, Link
from tautolog.client.partition_queue import PartitionQueue, QueuedRecord, size_in_batch
from tautolog.client.reading.partitions import NOBODY
from tautolog.client.records import NewRecord
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.records.codecs import Codec

DELIVERY_MS: Final = 60_000
"""The default of `delivery.timeout.ms`: how long a batch is repeated."""
NOTICE_SECONDS: Final = 3.0
"""The time between two checks for late acknowledgements."""
CLOSE_SECONDS: Final = 1.0
"""How long a command that has failed waits for the response to its last request."""
BATCH_BYTES: Final = 256 << 10
"""The default of `batch.size`. If the topic's limit is lower, the batch is refused and then halved."""
WINDOW_BYTES: Final = 16 << 20
"""After this much data, a sender waits for its acknowledgements, so that its memory has a limit."""
MEMORY_BYTES: Final = 300
"""The approximate memory of a waiting record, besides its content."""

OnAcknowledged = Callable[[Any, int, int], None]
"""Gets the token of a record, its partition and its offset."""


class Progress(NamedTuple):
    """What has become of the records for a topic, by their tokens, which must increase.

    Attributes:
        acknowledged: The number of acknowledged records.
        last: The highest token among them.
        missing: The tokens of the other records.
        is_certain: Whether none of those is written, or will be.

    """

    acknowledged: int
    last: Any
    missing: list[Any]
    is_certain: bool


@contextmanager
def sender(
    cluster: Cluster,
    *,
    acks: int = ALL,
    is_idempotent: bool = True,
    codec: Codec = Codec.uncompressed,
    is_codec_required: bool = False,
    on_acknowledged: OnAcknowledged | None = None,
    on_created: Callable[[str, int], None] | None = None,
) -> Iterator[Sender]:
    """Open a sender. At the end it drops the records that still wait, so call `flush` or `finish` in the block.

    Only with `on_created` may the cluster create a missing topic. It gets the name and the number of partitions.
    A topic that refuses the `codec` gets its records without compression, unless the user has required it.
    """
    settings = SendSettings(
        acks=acks,
        codec=codec,
        is_codec_required=is_codec_required,
        is_idempotent=is_idempotent and acks != 0,
        batch_bytes=cluster.use("batch.size", BATCH_BYTES),
        request_bytes=cluster.use("max.request.size", managed.SAFE_REQUEST_BYTES),
        linger=cluster.use("linger.ms", 5) / 1000,
        delivery_timeout=cluster.use("delivery.timeout.ms", DELIVERY_MS) / 1000,
        # An application may never wait, and send again later. A command has to wait for its first metadata.
        metadata_timeout=max(cluster.use("max.block.ms", 0) / 1000, cluster.retry_seconds),
        metadata_max_age=cluster.use("metadata.max.age.ms", 300_000) / 1000,
    )
    cluster.use("partitioner", "")
    opened = Sender(cluster, settings, on_acknowledged, on_created)
    try:
        yield opened
    finally:
        opened.close()


class _Partition:
    """The queue of a partition, and the `Delivery` of all its records. Its methods run in the sending thread."""

    def __init__(self, owner: Sender, queue: PartitionQueue) -> None:
        self.queue = queue
        self.unacknowledged: deque[Any] = deque()
        """The tokens of the records that wait or were given up. The caller's thread appends."""
        self.last_acknowledged: Any = None
        self.acknowledged = 0
        self.failure: Failed | None = None
        self._owner = owner

    def is_over(self) -> bool:
        return self.failure is not None

    def acknowledge(self, token: Any, partition: int, offset: int) -> None:
        self.last_acknowledged = token
        self.acknowledged += 1
        self.unacknowledged.popleft()
        if token is not None and self._owner.on_acknowledged is not None:
            self._owner.unreported.append((token, partition, offset))

    def refuse(self, entry: QueuedRecord, code: int, message: str | None) -> None:
        size = NewRecord(entry.key, entry.value, entry.headers).size
        if code == ErrorCode.MESSAGE_TOO_LARGE:
            message = f"it is above max.message.bytes of topic {self.queue.topic}"
        self.fail(Failed(self._owner.cluster.refusal(f"a record of {size} bytes", code, message)))

    def fail(self, error: Failed) -> None:
        self.failure = error
        failures = self._owner.failures
        if self.queue.topic not in failures or isinstance(error, Unconfirmed):  # a refusal must not hide a doubt
            failures[self.queue.topic] = error


class _OpenTopic:
    """The partitions of a topic, as of one lookup of its `leaders`."""

    def __init__(self, leaders: list[int], partitions: list[_Partition]) -> None:
        self.leaders = leaders
        self.partitions = partitions
        available = [number for number, leader in enumerate(leaders) if leader != NOBODY] or [*range(len(leaders))]
        random.shuffle(available)  # or else each command with one record would choose the first partition
        self.turns = itertools.cycle(available)


class Sender:
    """Takes records from one thread. Use `sender` to open it.

    Attributes:
        failures: Why a topic has ended. After `Unconfirmed`, it may have records that were not acknowledged.

    """

    def __init__(
        self,
        cluster: Cluster,
        settings: SendSettings,
        on_acknowledged: OnAcknowledged | None,
        on_created: Callable[[str, int], None] | None,
    ) -> None:
        self.cluster = cluster
        self.failures: dict[str, Failed] = {}
        self.unreported: deque[tuple[Any, int, int]] = deque()
        self._settings = settings
        self.on_acknowledged = on_acknowledged
        self._on_created = on_created
        self._topics: dict[str, _OpenTopic] = {}
        self._window_bytes = 0
        self._link = Link(cluster, CHANGE_MS)
        try:
            self._link.metadata([])  # a missing login shows now, and not with a first record that may come much later
        except BaseException:
            self._link.close()
            raise
        self._deliverer = Deliverer(self._link, settings)
        # The two threads share these.
        self._link_lock = threading.Lock()
        self._new: deque[tuple[PartitionQueue, QueuedRecord]] = deque()
        self._has_work = threading.Event()
        self._flushed: threading.Event | None = None
        self._hurry = threading.Event()
        self._closed = threading.Event()
        self._crash: BaseException | None = None
        self._thread = threading.Thread(target=self._run, name="sender", daemon=True)
        self._thread.start()
        threading.Thread(target=self._watch, name="late acknowledgements", daemon=True).start()

    @property
    def acknowledged(self) -> Counter[str]:
        """The number of acknowledged records for each topic."""
        topics = self._topics.copy()
        return Counter({name: sum(part.acknowledged for part in topic.partitions) for name, topic in topics.items()})

    def has_failed(self) -> bool:
        """Whether a topic has ended, or the next call raises an error of the sending thread."""
        return bool(self.failures) or self._crash is not None

    def send(self, topic: str, record: NewRecord, token: Any = None) -> None:
        """Queue a record. Raises `Failed` if its topic has ended. `on_acknowledged` gets each token other than None."""
        if self.unreported or self._crash:
            self._report()
        if topic in self.failures:
            raise self.failures[topic].with_traceback(None)
        key, value, headers, number, timestamp = record
        try:
            partition = self._partition(topic, key, number)
        except Failed as error:
            self.failures.setdefault(topic, error)
            raise
        size = size_in_batch(key, value, headers)
        partition.unacknowledged.append(token)
        # The constructor of a named tuple is a Python function, which takes twice as long.
        entry = tuple.__new__(QueuedRecord, (key, value, headers, timestamp, size, 0.0, partition, token))
        self._new.append((partition.queue, entry))
        if not self._has_work.is_set():
            self._has_work.set()
        self._window_bytes += size + MEMORY_BYTES
        # Only the broker knows whether a large record fits. If it does not, no later record has been written.
        if size > BATCH_BYTES or self._window_bytes > WINDOW_BYTES:
            self.flush()

    def flush(self, seconds: float = math.inf) -> None:
        """Wait until each record is acknowledged or given up, so that `failures` is complete, or for this time."""
        deadline = time.monotonic() + seconds
        self._window_bytes = 0
        self._flushed = flushed = threading.Event()
        self._hurry.set()
        self._has_work.set()
        while self._crash is None and not flushed.wait(0.1) and time.monotonic() < deadline:
            self._report()
        self._report()

    def finish(self) -> None:
        """Flush, and raise the first failure."""
        self.flush()
        for failure in self.failures.values():
            raise failure

    def close(self) -> None:
        """Send no further request, because a console must not write a record after it has reported its failure."""
        for event in (self._closed, self._hurry, self._has_work):
            event.set()
        self._thread.join(CLOSE_SECONDS)
        self._report()

    def progress(self, topic: str) -> Progress:
        """Return what is written. Call this after `flush` or `close`."""
        partitions = self._partitions(topic)
        is_certain = not isinstance(self.failures.get(topic), Unconfirmed)
        if any(partition.unacknowledged and partition.failure is None for partition in partitions):
            is_certain = is_certain and not self._thread.is_alive() and not self._deliverer.has_doubts()
        last = max((partition.last_acknowledged for partition in partitions if partition.acknowledged), default=None)
        missing = [token for partition in partitions for token in partition.unacknowledged.copy()]
        return Progress(self.acknowledged[topic], last, missing, is_certain)

    def first_failure(self, topic: str) -> tuple[Any, Failed] | None:
        """Return the lowest token of a record that was queued and then given up, and the reason."""
        failures = [(part.unacknowledged[0], part.failure) for part in self._partitions(topic) if part.failure]
        return min(failures, key=lambda failure: failure[0], default=None)

    def _partitions(self, topic: str) -> list[_Partition]:
        return self._topics[topic].partitions if topic in self._topics else []

    def _report(self) -> None:
        while self.unreported:
            acknowledgement = self.unreported.popleft()
            if self.on_acknowledged is not None:
                self.on_acknowledged(*acknowledgement)
        if self._crash is not None:
            raise self._crash

    def _partition(self, name: str, key: bytes | None, number: int | None) -> _Partition:
        topic = self._topics.get(name)
        if topic is None or topic.leaders is not self._deliverer.leaders[name]:
            topic = self._topics[name] = self._current(name, topic)
        count = len(topic.partitions)
        if number is None and key is not None:
            number = partitioners.partition_of_key(key, count, self._partitioner)
        if number is None:
            number = next(topic.turns)
        elif number >= count:
            missing = f"has no partition {number}: its partitions are 0 to {count - 1}"
            raise Failed(f"topic {name} on {self.cluster} {missing}")
        return topic.partitions[number]

    @cached_property
    def _partitioner(self) -> str:
        """Only a key needs it, so a partitioner that we do not have stops no other record."""
        return partitioners.configured(self.cluster.config)

    def _current(self, name: str, earlier: _OpenTopic | None) -> _OpenTopic:
        """Return a topic with its latest leaders, and with the partitions that it has gained."""
        is_created = False
        if earlier is None:
            with self._link_lock:
                is_created = self._deliverer.look_up(name, create=self._on_created is not None)
        leaders = self._deliverer.leaders[name]
        if is_created and self._on_created is not None:
            self._on_created(name, len(leaders))
        partitions = [] if earlier is None else earlier.partitions
        for number in range(len(partitions), len(leaders)):
            partitions.append(_Partition(self, PartitionQueue(name, number, self._settings.batch_bytes)))
        return _OpenTopic(leaders, partitions)

    def _run(self) -> None:
        try:
            while not self._closed.is_set():
                self._has_work.wait()
                self._hurry.wait(self._settings.linger)
                self._deliver_all()
        except BaseException as error:  # noqa: BLE001  # the caller's thread raises it
            self._crash = error
        finally:
            with self._link_lock:
                self._link.close()

    def _deliver_all(self) -> None:
        while True:
            # The caller first stores and then signals, so what it stores after these lines causes another call.
            self._hurry.clear()
            self._has_work.clear()
            flushed = self._flushed
            if self._closed.is_set():
                return
            for _ in range(len(self._new)):
                queue, entry = self._new.popleft()
                queue.add(entry)
                self._deliverer.queues[queue] = None
            with self._link_lock:
                pause = self._deliverer.step()
            if pause is None:
                break
            self._closed.wait(pause)
        if flushed is not None:
            flushed.set()

    def _watch(self) -> None:
        """Say once that acknowledgements are late. Both other threads may be blocked then."""
        waiting_at = None
        while not self._closed.wait(NOTICE_SECONDS):
            count = sum(self.acknowledged.values())
            is_waiting = bool(self._deliverer.queues)
            if is_waiting and count == waiting_at:
                self.cluster.warn(f"still waiting for acknowledgements. {HINT}")
                return
            waiting_at = count if is_waiting else None
