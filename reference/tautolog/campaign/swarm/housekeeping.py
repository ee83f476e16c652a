"""The clients that give the cleaner, retention and reassignments their work. They are not in the history."""

from __future__ import annotations

from typing import Final

from tautolog.campaign.applications import AdminApplication, Application, SharedState
from tautolog.campaign.swarm.features import Feature, Focus, Mix
from tautolog.core.configs.definitions import Resource
from tautolog.core.configs.throttles import FOLLOWER_REPLICAS, LEADER_REPLICAS, RATES
from tautolog.core.metadata.names import OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC
from tautolog.sim.choices import Stream
from tautolog.sim.clients.admin import Admin
from tautolog.sim.clients.consumer import Consumer
from tautolog.sim.clients.producer import Producer

EXPIRING: Final = "expiring"
"""The topic with retention. It has one partition."""


class FillingApplication(Application):
    """Writes values and tombstones for a few keys. It pauses for at most `pause_ms`."""

    client: Producer

    def __init__(self, client: Producer, shared: SharedState, stream: Stream, owner: str, pause_ms: int) -> None:
        super().__init__(client, shared, stream, owner)
        self._pause_ms = pause_ms

    def _begin(self) -> None:
        self._every(lambda: self.stream.between(5, self._pause_ms * self.stream.pick([1, 2, 6])), self._send)

    def _send(self) -> None:
        for _ in range(0 if self.shared.quiet else self.stream.between(1, 4)):
            self.shared.send_filler(self.client, self.stream)

    def _look(self) -> None:
        for delivery in self.client.take():
            if delivery.offset >= 0:
                self.shared.filled_to[delivery.topic, delivery.partition] = delivery.offset


class TailingApplication(Application):
    """Reads the topic with retention so slowly that its records disappear under it. It often returns to the start of the log."""

    client: Consumer

    def __init__(self, client: Consumer, shared: SharedState, stream: Stream, owner: str, pause_ms: int) -> None:
        super().__init__(client, shared, stream, owner)
        self._pause_ms = pause_ms

    def _begin(self) -> None:
        self.client.assign(self.client.now, [(EXPIRING, 0)])
        self._every(lambda: self.stream.between(5, self._pause_ms), self._poll)

    def _poll(self) -> None:
        self.client.poll(self.client.now, 3)
        if not self.shared.quiet and self.stream.happens(400_000):
            self.client.rewind(self.client.now)

    def _look(self) -> None:
        self.client.take_events()


class MovingApplication(AdminApplication):
    """Moves partitions to other brokers, replaces and cancels such moves, and deletes records of the topic with retention.

    With a stream for `throttles`, it also sets, changes and removes replication throttles.
    """

    def __init__(
        self, client: Admin, shared: SharedState, stream: Stream, owner: str, mix: Mix, throttles: Stream | None
    ) -> None:
        super().__init__(client, shared, stream, owner)
        self._throttles = throttles
        self._has_rates = False
        self._mix = mix
        topics = [OFFSETS_TOPIC] + [TRANSACTIONS_TOPIC] * mix.transactions
        topics += [SHARE_STATE_TOPIC] * (Feature.SHARE_GROUP in mix) + [EXPIRING] * (Feature.RETENTION in mix)
        self._partitions = shared.partitions() + [(topic, 0) for topic in topics]
        if mix.focus is Focus.GROUPS:  # a move gives a coordinator a new leader epoch, often on the same broker
            self._partitions += [(OFFSETS_TOPIC, 0)] * len(self._partitions)
        self._partition = self._partitions[0]

    def _begin(self) -> None:
        timeout = self._mix.pause_ms
        self._every(lambda: self.stream.between(1, self.stream.pick([2 * timeout, 2 * timeout, 50])), self._do)

    def _do(self) -> None:
        mix, now, stream = self._mix, self.client.now, self.stream
        if self.shared.quiet:
            return
        if Feature.RETENTION in mix and stream.happens(300_000):
            end = self.shared.filled_to.get((EXPIRING, 0), 0)
            near = max(0, end - stream.below(8))  # a start near the end often falls into a batch or a transaction
            self.client.delete_records(now, (EXPIRING, 0), stream.pick([near, near, near, -1, stream.below(end + 5)]))
        elif Feature.REASSIGNMENT in mix:
            if stream.happens(600_000):
                self._partition = stream.pick(self._partitions)
            if self._throttles is not None:
                self._throttle(self._throttles)
            self.client.reassign(now, self._partition, None if stream.happens(150_000) else self._replicas())

    def _throttle(self, stream: Stream) -> None:
        now, (topic, index) = self.client.now, self._partition
        if not self._has_rates or stream.happens(150_000):
            self._has_rates = True
            rates = {name: stream.pick(["20", "200", "200", "2000", None]) for name in RATES}
            self.client.alter_config(now, "", rates, Resource.BROKER)
        if stream.happens(700_000):
            listed = ",".join(f"{index}:{node_id}" for node_id in range(1, self._mix.brokers + 1))
            lists = {name: stream.pick(["*", "*", listed, None]) for name in (LEADER_REPLICAS, FOLLOWER_REPLICAS)}
            self.client.alter_config(now, topic, lists)

    def _replicas(self) -> list[int]:
        # with fewer replicas, one broker that loses its data could lose acknowledged records
        least = int(self._mix.settings["min.insync.replicas"])
        free = list(range(1, self._mix.brokers + 1))
        return [free.pop(self.stream.below(len(free))) for _ in range(self.stream.between(least, len(free)))]
