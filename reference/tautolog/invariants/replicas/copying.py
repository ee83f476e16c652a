"""The fetches between a follower and its leader do not stop, and no answer is applied in another state than that of its request.

A fetch names only the partitions that have changed, and its answer has only those with news. So one forgotten change stops the
replication of a partition, until a new leader epoch or a lost connection hides this.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

import attrs

from tautolog.core.partition.follower.fetcher import RETRY_MS, Fetcher
from tautolog.core.partition.losses.truncation_guard import DISPUTE_MS
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.control import METADATA_TOPIC_ID
from tautolog.core.runtime.node import Failure, Outcome
from tautolog.core.runtime.timers import Action
from tautolog.invariants.observer import Asked, Node, Observer, Replica, Rule
from tautolog.protocol.messages.fetch import FetchRequest, FetchTopic, PartitionData
from tautolog.protocol.records.batch import parse
from tautolog.sim import probes
from tautolog.sim.guarantees import Guarantee


@attrs.define
class _Position:
    """What a follower has told its leader in one epoch."""

    leader_epoch: int
    due_ms: int | None
    """From this time on, a fetch must name the partition."""
    offset: int | None = None
    """The end of the log to which the next answer belongs. None until a fetch has named the partition."""


class FollowerFetches(Rule):
    """Checks the follower's side."""

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._positions: dict[Replica, _Position] = {}
        self._truncating: set[Replica] = set()

    def watch(self, node: Node) -> None:
        """Observe each fetcher."""
        observed: set[Fetcher] = set()

        def fetcher(create: Callable[[int], Fetcher], leader_id: int) -> Fetcher:
            if (found := create(leader_id)) not in observed:
                observed.add(found)
                probes.FETCHER_POSITIONS.around(found, partial(self._fetching, node, found, leader_id))
                probes.FETCHER_FETCHED.around(found, partial(self._fetched, node, leader_id))
                probes.FETCHER_APPLY.around(found, partial(self._take, node))
            return found

        probes.REPLICATION_FETCHER.around(node.broker.replicas.replication, fetcher)

    def opened(self, replica: Replica) -> None:
        """Note the time between a truncation and its sync."""

        def truncate(truncate: Callable[..., None], offset: int, then: Action, **options: Any) -> None:
            def done() -> None:
                self._truncating.discard(replica)
                then()

            truncate(offset, done, **options)
            self._truncating.add(replica)

        probes.LOG_TRUNCATE.around(replica.log, truncate)

    def _position(self, replica: Replica) -> _Position:
        known = self._positions.get(replica)
        if known is None or known.leader_epoch != replica.partition.leader_epoch:
            known = self._positions[replica] = _Position(replica.partition.leader_epoch, replica.node.now_ms)
        return known

    def _postpone(self, replica: Replica, delay_ms: int) -> None:
        position = self._position(replica)
        position.due_ms = max(position.due_ms or 0, replica.node.now_ms + delay_ms)

    def _fetching(
        self, node: Node, fetcher: Fetcher, leader_id: int, positions: Callable[[], list[FetchTopic]]
    ) -> list[FetchTopic]:
        topics = positions()
        named = {(topic.topic_id, part.partition): part for topic in topics for part in topic.partitions}
        for replica in node.replicas.values():
            partition = replica.partition
            if partition.leader != leader_id:
                continue
            position, wanted = self._position(replica), named.get((partition.topic_id, partition.index))
            if wanted is not None:
                if replica in self._truncating:
                    replica.fail("a follower fetches before its truncation is durable", Guarantee.REPLICAS_AGREE)
                # An empty log may ask for the leader's start with a negative offset.
                asks_for_start = wanted.fetch_offset < 0 and replica.log.start_offset == replica.log.end_offset
                position.offset = replica.log.end_offset if asks_for_start else wanted.fetch_offset
                position.due_ms = None
            elif fetcher.is_paused((partition.topic_id, partition.index)):
                continue  # KIP-73 allows a throttle, and the end of a run waits for each reassignment
            elif position.due_ms is not None and partition.truncating:
                self._postpone(replica, RETRY_MS)
            elif position.due_ms is not None and position.due_ms + 1 < node.now_ms and _timers_have_run(node):
                text = f"a follower does not ask for offset {replica.log.end_offset}, so its replication stops"
                replica.fail(text, Guarantee.PROGRESS)
        return topics

    def _fetched(self, node: Node, leader_id: int, fetched: Callable[[Outcome], None], outcome: Any) -> None:
        if isinstance(outcome, Failure) or outcome.message.error_code:  # nobody knows what the leader has seen
            for replica in node.replicas.values():
                if replica.partition.leader == leader_id:
                    self._postpone(replica, 0)
        fetched(outcome)

    def _take(self, node: Node, take: Callable[..., Any], partition: Partition, data: PartitionData) -> Any:
        replica = node.replicas.get((partition.topic, partition.index))
        if replica is None:
            return take(partition, data)
        position, log = self._position(replica), partition.log
        start, end = replica.update().first, log.end_offset
        if position.offset != end:
            text = f"a follower in epoch {partition.leader_epoch} at offset {end} uses the answer to an earlier fetch"
            replica.fail(text, Guarantee.REPLICAS_AGREE)
        result = take(partition, data)
        position.offset = log.end_offset
        if data.records and partition.truncating and (base_offset := parse(data.records).base_offset) < end:
            position.offset = base_offset
            return result  # the log begins again at an earlier batch, and takes this answer after its syncs
        if (
            data.records
            or data.high_watermark < 0
            or data.diverging_epoch.epoch >= 0
            or replica.update().first != start
        ):
            refused = data.diverging_epoch.epoch >= 0 or data.high_watermark < 0
            pause_ms = DISPUTE_MS if refused and log.end_offset == end and not partition.truncating else RETRY_MS
            self._postpone(replica, max(pause_ms, node.broker.config.get_int("replica.fetch.backoff.ms")))
        return result


def _timers_have_run(node: Node) -> bool:
    wake_ms = node.broker.next_wake()
    return node.step != "wake" and (wake_ms is None or wake_ms > node.now_ms)


class FetchLimits(Rule):
    """A follower gets no more bytes of a partition than it has asked for, unless they are one batch."""

    requests = (FetchRequest,)

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._limits: dict[tuple[int, int, bytes, int], int] = {}
        """By follower, broker epoch and partition. An incremental fetch does not repeat them."""

    def received(self, _node: Node, asked: Asked) -> None:
        """Note the limits of a follower."""
        sender = asked.body.replica_state
        for topic in asked.body.topics if sender.replica_id >= 0 else ():
            for part in topic.partitions if topic.topic_id != METADATA_TOPIC_ID else ():
                self._limits[sender.replica_id, sender.replica_epoch, topic.topic_id, part.partition] = (
                    part.partition_max_bytes
                )

    def answered(self, node: Node, asked: Asked, answer: Any) -> None:
        """Compare a response with them."""
        sender = asked.body.replica_state
        for topic in answer.responses if sender.replica_id >= 0 else ():
            for data in topic.partitions:
                size = len(data.records or b"")
                limit = self._limits.get(
                    (sender.replica_id, sender.replica_epoch, topic.topic_id, data.partition_index), size
                )
                if size > limit and size > parse(data.records).size:
                    text = f"replica {sender.replica_id} gets {size} bytes of a partition, but has asked for {limit}"
                    node.fail(text, Guarantee.READS)
