"""The features of fetching."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any, ClassVar

from tautolog.core.runtime.node import Request
from tautolog.core.runtime.ports import Instant
from tautolog.protocol.messages import api_keys as keys
from tautolog.sim.clients.link import Failure
from tautolog.testing.stateful.background.swarm.feature import Equipment, Feature
from tautolog.testing.stateful.clients.base import REQUEST_MS
from tautolog.testing.stateful.clients.consumers import RecordedConsumer


class ReadUncommitted(Feature):
    """One more consumer has Kafka's default isolation level. It must get open and aborted records, too, and each must stay at its offset."""

    name = "read uncommitted"

    def start(self, equip: Equipment) -> None:
        start = partial(RecordedConsumer, self._session.around, self._client_name)
        self._consumer = equip.consumer(start, None, committed_only=False, max_wait_ms=REQUEST_MS // 2)
        self._assigned = 0

    def work(self) -> None:
        if self._assigned < len(places := self._background.places):
            self._assigned = len(places)
            self._consumer.assign(places)
        if self._consumer.has_records:
            self._consumer.poll(500, self._count)

    def _count(self, records: list[Any]) -> None:
        self.uses += len(records)


class FollowerFetching(Feature):
    """Each consumer is in the rack of a broker, so that the leader may send it to a follower (KIP-392).

    It also goes to any other broker now and then. A real consumer stays with its follower for minutes, in sync or not, and few
    clusters under test have racks.
    """

    name = "follower fetching"
    needs: ClassVar = {keys.FETCH: 11}

    def _begin(self) -> None:
        self._consumers: dict[str, RecordedConsumer] = {}

    def consumer_started(self, consumer: RecordedConsumer) -> None:
        self._consumers[consumer.name] = consumer
        consumer.node.after_response.append(partial(self._responded, consumer))

    def _responded(self, consumer: RecordedConsumer, request: Request, response: Any) -> None:
        node = consumer.node
        if isinstance(response, Failure):
            return
        if request.key == keys.METADATA and not node.fetcher.rack and response.brokers:
            node.fetcher.rack = self._chance.pick(response.brokers).rack or ""
        for entry in response.responses if request.key == keys.FETCH else ():
            topic = self._name_prefix + self._topic_of(consumer, entry)
            positions = [node.positions.get((topic, part.partition_index)) for part in entry.partitions if part.records]
            self.uses += sum(position is not None and position.replica >= 0 for position in positions)

    def work(self) -> None:
        for consumer in self._consumers.values():
            if consumer.is_alive and self._one_in(8):
                consumer.host.act(partial(self._redirect, consumer.node))

    def _redirect(self, node: Any, _now: Instant) -> None:
        for place, position in node.positions.items():
            if (leader := node.leader(place)) is not None:
                position.replica = self._chance.pick(
                    [-1, *(other for other, at in node.brokers.items() if at != leader)]
                )


class IdleConsumers(Feature):
    """No consumer has a fetch session, as with librdkafka and aiokafka.

    Two more consumers wait at the ends of all partitions, and get the same new records within moments. Brokers have
    short paths and caches for this load.
    """

    name = "idle consumers"

    def consumer_options(self, application: str | None) -> Mapping[str, Any]:  # noqa: ARG002  # it is the same for all
        return {"fetch_sessions": False}

    def start(self, equip: Equipment) -> None:
        self._consumers = [
            equip.consumer(
                partial(RecordedConsumer, self._session.around, f"{self._client_name}-{number}"),
                None,
                max_wait_ms=REQUEST_MS // 2,
            )
            for number in (1, 2)
        ]
        self._assigned = 0

    def work(self) -> None:
        places = self._background.places
        for consumer in self._consumers:
            if self._assigned < len(places):
                consumer.assign(places)
            if consumer.has_records:
                consumer.poll(500, self._count)
        self._assigned = len(places)

    def _count(self, records: list[Any]) -> None:
        self.uses += len(records)
