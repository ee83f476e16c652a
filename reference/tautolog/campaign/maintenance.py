"""The workload of the profile `maintenance`: work that a real cluster does once in hours happens several times a second.

The brokers roll segments, apply retention, compact logs, write checkpoints and snapshots, and elect preferred leaders. An operator moves
partitions and deletes records. Only the topics in `TOPICS` lose records on purpose. They are not in the history, but the invariants of the
cluster cover them.
"""

from __future__ import annotations

from typing import Final

from tautolog.campaign.applications import AdminApplication, Application, SharedState
from tautolog.core.metadata.names import INTERNAL
from tautolog.sim.choices import Stream
from tautolog.sim.clients.admin import Admin
from tautolog.sim.clients.producer import Producer

TOPICS: Final = {
    "expiring": {"retention.ms": "1000"},
    "compacted": {"cleanup.policy": "compact,delete", "delete.retention.ms": "500"},
}
"""Topics with one partition, and their configs."""

BROKER_SETTINGS: Final = {
    "auto.create.topics.enable": "false",
    "leader.imbalance.check.interval.seconds": "2",
    "log.cleaner.backoff.ms": "300",
    "log.cleaner.min.cleanable.ratio": "0.01",
    "log.flush.offset.checkpoint.interval.ms": "700",
    "log.retention.check.interval.ms": "400",
    "log.retention.ms": "-1",
    "log.roll.ms": "500",
    "metadata.log.max.record.bytes.between.snapshots": "2000",
}


class OperatorApplication(AdminApplication):
    """Moves partitions to other brokers, also those of the coordinators. It replaces and cancels moves that have not ended."""

    def __init__(self, client: Admin, shared: SharedState, stream: Stream, owner: str, brokers: int) -> None:
        super().__init__(client, shared, stream, owner)
        self._brokers = brokers
        self._partitions = shared.partitions() + [(topic, 0) for topic in [*TOPICS, *TOPICS, *sorted(INTERNAL)]]
        self._partition = self._partitions[0]

    def _begin(self) -> None:
        for topic, configs in TOPICS.items():
            self.client.create_topic(self.client.now, topic, 1, configs)
        self._every(lambda: self.stream.between(1, self.stream.pick([800, 50])), self._do)

    def _do(self) -> None:
        if self.shared.quiet:
            return
        now, stream = self.client.now, self.stream
        if stream.happens(600_000):
            self._partition = stream.pick(self._partitions)
        if self._partition[0] in TOPICS and stream.happens(400_000):
            self.client.delete_records(now, self._partition, stream.pick([-1, stream.below(100)]))
        elif stream.happens(150_000):
            self.client.reassign(now, self._partition, None)
        else:
            free = list(range(1, self._brokers + 1))
            count = stream.between(1, len(free))
            self.client.reassign(now, self._partition, [free.pop(stream.below(len(free))) for _ in range(count)])


class UpdatingApplication(Application):
    """Writes values and tombstones for a few keys to `TOPICS`."""

    client: Producer

    def _begin(self) -> None:
        self._every(lambda: self.stream.between(20, 300), self._send)

    def _send(self) -> None:
        stream = self.stream
        topic = stream.pick(list(TOPICS))
        for _ in range(0 if self.shared.quiet else stream.between(1, 5)):
            self.client.send(self.client.now, topic, stream.pick([b"value", None]), key=b"%d" % stream.below(4))

    def _look(self) -> None:
        self.client.take()
