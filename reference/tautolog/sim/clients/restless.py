"""A member of a group that causes rebalances without any fault: it leaves cleanly and joins again, or it changes its subscription."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from tautolog.core.runtime.ports import Chance, Instant
from tautolog.sim.clients.consumer import Consumer
from tautolog.sim.clients.consumer_membership import ConsumerMembership
from tautolog.sim.clients.fetching import Consumed
from tautolog.sim.clients.streams_membership import StreamsMembership


class RestlessConsumer(Consumer):
    """Makes `changes` changes, with at most `most_pause_ms` before each. In the end it has the subscription of its application again."""

    def __init__(self, chance: Chance, *, changes: int = 3, most_pause_ms: int = 1500, **options: Any) -> None:
        super().__init__(chance, **options)
        self._changes = changes
        self._most_pause_ms = most_pause_ms
        self._change_ms = 0
        self._topics: list[str] = []

    def subscribe(self, now: Instant, topics: Sequence[str]) -> None:
        """Read these topics, most of the time."""
        self._topics = list(topics)
        self._change_ms = now.monotonic_ms + self.chance.below(self._most_pause_ms)
        super().subscribe(now, topics)

    def poll(self, now: Instant, max_records: int = 500) -> list[Consumed]:
        """Make the change that is due, and poll."""
        self.now = now
        if self._topics and now.monotonic_ms >= self._change_ms:
            self._change_ms = now.monotonic_ms + self.chance.below(self._most_pause_ms)
            self._change()
        return super().poll(now, max_records)

    def _change(self) -> None:
        membership = self.membership
        assert membership is not None
        if membership.topics != self._topics:
            membership.subscribe(self._topics)
        elif self._changes:
            self._changes -= 1
            # A topology cannot change. And a static member of a classic group keeps its old assignment if it returns with another
            # subscription, as in Apache Kafka, so a restart after a change would leave partitions without an owner.
            static = membership.instance_id is not None and not isinstance(membership, ConsumerMembership)
            if self.chance.below(2) or static or isinstance(membership, StreamsMembership):
                self._give_up_all(lost=False)
                membership.leave()
            else:
                membership.subscribe([self._topics[self.chance.below(len(self._topics))]])
