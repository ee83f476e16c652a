"""The clients of `tautolog record`: producers and one consumer group work on a topic, then a consumer reads all of it.

If the run cannot finish, the history gets the event `incomplete`. Then the verdict is never "holds".
"""

from __future__ import annotations

import time
from typing import Final

from kafka import KafkaConsumer, KafkaProducer, TopicPartition
from kafka.errors import KafkaError

from tautolog.history.file import HistoryFile
from tautolog.local.load.clients import OrderProducer, read_everything
from tautolog.local.load.member import Member

WAIT_SECONDS: Final = 60.0
"""At the end, the run waits this long for a cluster that makes no progress."""
IDEMPOTENT: Final = "producer=idempotent,allow=unseen"
"""The rules of the checkers. `vanished` finds each loss. `unseen` would also report a cluster that is only down."""
PLAIN: Final = "producer=plain,allow=unseen+int-poll-skip+int-nonmonotonic-poll"
"""The rules without idempotence. A loss is still a violation. A retry may store a record twice, so it has no single position."""
ORDERS: Final = 10**9
"""The orders of producer n have the numbers from n times this."""


class Load:
    """All clients of a run. The producers send `rate` orders per second together. The clients work inside a `with` block."""

    def __init__(
        self,
        recorder: HistoryFile,
        partitions: list[TopicPartition],
        producers: list[KafkaProducer],
        consumers: list[KafkaConsumer],
        rate: float,
    ) -> None:
        self._recorder = recorder
        self._partitions = partitions
        self._producers = [
            OrderProducer(client, recorder, partitions, range(n * ORDERS, (n + 1) * ORDERS), rate / len(producers))
            for n, client in enumerate(producers, 1)
        ]
        self._members = [Member(client, recorder, partitions[0].topic) for client in consumers]
        self._clients: list[OrderProducer | Member] = [*self._producers, *self._members]
        recorder.event("cluster", "info", "rules", IDEMPOTENT if producers[0].config["enable_idempotence"] else PLAIN)

    def __enter__(self) -> None:
        for client in self._clients:
            client.thread.start()

    def __exit__(self, *error: object) -> None:
        for client in self._clients:
            client.stopping.set()

    def counts(self) -> dict[str, int]:
        """Return the numbers of records until now. A record is unknown if its send ended with an error."""
        return {
            "acknowledged": sum(producer.acknowledged for producer in self._producers),
            "unknown": sum(producer.unknown for producer in self._producers),
            "polled": sum(member.polled for member in self._members),
        }

    def finish(self, reader: KafkaConsumer) -> None:
        """Stop the producers, let the group read the remaining records and commit, and read everything again with `reader`."""
        for producer in self._producers:
            producer.stopping.set()
        for producer in self._producers:
            producer.thread.join()
            if producer.failure is not None:
                self._incomplete(f"a producer failed: {producer.failure!r}")
            elif not producer.acknowledged:
                self._incomplete(f"a producer got no acknowledgement: {producer.last_error or 'it sent nothing'}")
        if self._wait_for_group():
            self._wait_for_commit()
        for member in self._members:
            member.stopping.set()
        for member in self._members:
            member.thread.join(WAIT_SECONDS)
        try:
            read_everything(reader, self._recorder, self._partitions, WAIT_SECONDS)
        except KafkaError as error:
            self._incomplete(f"the last read failed: {error}")

    def _wait_for_group(self) -> bool:
        polled, deadline = -1, 0.0
        while any(map(self._behind, self._partitions)):
            if polled != (polled := self.counts()["polled"]):
                deadline = time.monotonic() + WAIT_SECONDS
            elif time.monotonic() > deadline:
                error = max(member.last_error for member in self._members) or "none"
                self._incomplete(f"the group did not read all acknowledged records (last error: {error})")
                return False
            time.sleep(0.05)
        return True

    def _wait_for_commit(self) -> None:
        """A cluster that refuses every commit would break no other guarantee."""
        began = time.monotonic()
        for member in self._members:
            member.finishing.set()
        while all(member.committed_at < began for member in self._members):
            if time.monotonic() > began + WAIT_SECONDS:
                error = max(member.last_error for member in self._members) or "none"
                self._incomplete(f"the group could not commit an offset at the end (last error: {error})")
                return
            time.sleep(0.05)

    def _behind(self, partition: TopicPartition) -> bool:
        end = max(producer.ends[partition] for producer in self._producers)
        return all(member.ends.get(partition, 0) < end for member in self._members)

    def _incomplete(self, why: str) -> None:
        self._recorder.event("cluster", "info", "incomplete", why)
