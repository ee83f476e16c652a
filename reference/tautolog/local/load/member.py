"""A member of a consumer group that writes its partitions, polls and commits into the history.

It commits only records that it has polled. After an error of the cluster, the result of the call is unknown, and the member
continues.
"""

from __future__ import annotations

import threading
import time
from contextlib import suppress
from math import inf
from typing import Any, Final

from kafka import ConsumerRebalanceListener, KafkaConsumer, OffsetAndMetadata, TopicPartition
from kafka.errors import KafkaError

from tautolog.history.file import HistoryFile
from tautolog.local.load.clients import PATIENT, key_of, polled

CONSUMING: Final = {
    "auto_offset_reset": "earliest",
    "heartbeat_interval_ms": 1000,
    "session_timeout_ms": 6000,
    "request_timeout_ms": 7000,
    "max_poll_interval_ms": 20_000,
    **PATIENT,
}
"""The configs of a member. The session is the shortest one that Kafka allows by default, so faults cause rebalances."""
CALL_MS: Final = 3000
"""The timeout of a call. It is shorter than that of a request. Otherwise the client could repeat a commit and report success,
and the first request could arrive later and overwrite a newer commit."""
COMMIT_SECONDS: Final = 0.5
PAUSE_SECONDS: Final = 0.1


class Member(ConsumerRebalanceListener):  # type: ignore[misc]  # a class of an untyped library
    """Reads `topic` in its `thread`, until `stopping` is set. `consumer` needs a group and the configs `CONSUMING`."""

    def __init__(self, consumer: KafkaConsumer, recorder: HistoryFile, topic: str) -> None:
        self.name: str = consumer.config["client_id"]
        self.polled = 0
        self.last_error = ""
        self.ends: dict[TopicPartition, int] = {}
        """The offset after the last polled record of each partition."""
        self.committed_at = -inf
        """When the last successful commit began, on the monotonic clock."""
        self.finishing = threading.Event()
        """While it is set, the member commits its positions even without new records."""
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self._run, name=self.name, daemon=True)
        self._consumer = consumer
        self._recorder = recorder
        self._topic = topic
        self._group = consumer.config["group_id"]
        self._uncommitted: dict[TopicPartition, int] = {}
        self._commits = 0

    def on_partitions_revoked(self, _revoked: Any) -> None:
        """Forget the polled offsets. The next owner of a partition reads these records again."""
        self._uncommitted = {}

    def on_partitions_assigned(self, assigned: Any) -> None:
        """Record the new partitions. A poll is open now, so the operation needs another process."""
        fields = {"group": self._group, "member": self.name, "generation": self._generation()}
        for kind in ("invoke", "ok"):
            self._recorder.event(f"{self.name}.group", kind, "assigned", sorted(map(key_of, assigned)), **fields)

    def _generation(self) -> int | None:
        generation: int = self._consumer.group_metadata().generation_id
        return generation if generation > 0 else None

    def _event(self, kind: str, function: str, value: Any, **fields: Any) -> None:
        self._recorder.event(self.name, kind, function, value, group=self._group, **fields)

    def _unknown(self, function: str, value: Any, error: KafkaError) -> None:
        self.last_error = str(error)
        self._event("info", function, value, error=type(error).__name__)

    def _run(self) -> None:
        try:
            self._event("invoke", "subscribe", [])
            self._consumer.subscribe([self._topic], listener=self)
            self._event("ok", "subscribe", [])
            due = 0.0
            while not self.stopping.wait(PAUSE_SECONDS):
                self._poll()
                offsets = self._positions() if self.finishing.is_set() else dict(self._uncommitted)
                if offsets and time.monotonic() > due:
                    self._read_committed(list(offsets)[self._commits % len(offsets)])
                    self._commit(offsets)
                    due = time.monotonic() + COMMIT_SECONDS
        except Exception as error:  # noqa: BLE001  # the verdict reports the error of this thread
            with suppress(OSError):  # the history cannot be written, and the main thread gets the same error
                self._recorder.event("cluster", "info", "incomplete", f"{self.name} failed: {error!r}")

    def _positions(self) -> dict[TopicPartition, int]:
        positions = {}
        with suppress(KafkaError):  # the next poll records the error
            for partition in self._consumer.assignment():
                if (offset := self._consumer.position(partition, timeout_ms=CALL_MS)) is not None:
                    positions[partition] = offset
        return positions

    def _poll(self) -> None:
        self._event("invoke", "poll", [["poll"]])
        try:
            batches = self._consumer.poll(timeout_ms=500, max_records=5000)
        except KafkaError as error:
            self._unknown("poll", [["poll"]], error)
            return
        self._event("ok", "poll", [["poll", polled(batches)]])
        for partition, records in batches.items():
            self.polled += len(records)
            self.ends[partition] = self._uncommitted[partition] = records[-1].offset + 1

    def _read_committed(self, partition: TopicPartition) -> None:
        """Ask for a committed offset, so that the checkers find a lost commit."""
        self._event("invoke", "committed", None)
        try:
            # After a timeout, kafka-python gives the late answer to the next call. So only the second answer is surely new.
            self._consumer.committed(partition, timeout_ms=CALL_MS)
            offset = self._consumer.committed(partition, timeout_ms=CALL_MS)
        except KafkaError as error:
            self._unknown("committed", None, error)
        else:
            self._event("ok", "committed", {key_of(partition): offset})

    def _commit(self, offsets: dict[TopicPartition, int]) -> None:
        self._uncommitted = {}
        self._commits += 1
        began = time.monotonic()
        value, generation = {key_of(partition): offset for partition, offset in offsets.items()}, self._generation()
        self._event("invoke", "commit", value)
        try:
            self._consumer.commit(
                {partition: OffsetAndMetadata(at, "", -1) for partition, at in offsets.items()}, CALL_MS
            )
        except KafkaError as error:
            self._unknown("commit", value, error)
        else:  # after a rebalance in the meantime, the generation of the request is unknown
            self._event("ok", "commit", value, generation=generation if generation == self._generation() else None)
            self.committed_at = began
