"""The features that change how the same records travel. The model's usual checks see whether they arrive."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any, ClassVar, Final

from tautolog.core.configs.effective import INTERNAL_SEGMENT_BYTES
from tautolog.core.runtime.node import Request
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.records.batch import MAX_SEQUENCE, parse
from tautolog.protocol.records.codecs import Codec
from tautolog.sim.clients.link import Failure, Outcome
from tautolog.testing.stateful.background.base import OUTPUT, PROCESSORS
from tautolog.testing.stateful.background.swarm.feature import Equipment, Feature
from tautolog.testing.stateful.brokers.features import ESSENTIAL, NEEDS, TRANSACTIONS_2
from tautolog.testing.stateful.clients.base import RecordedClient
from tautolog.testing.stateful.clients.consumers import RecordedConsumer
from tautolog.testing.stateful.clients.producers import RecordedProducer, RecordedTransactions

_CODECS: Final = tuple(codec.name for codec in Codec)
_Lane = tuple[int, int, str | bytes, int]
"""A producer id, its epoch, the name or the id of a topic, and a partition."""


class _OfBatches(Feature):
    """Each batch that a broker acknowledges to one of `_count_batches` is a use."""

    def _count_batches(self, producer: RecordedProducer) -> None:
        def count(request: Request, response: Any) -> None:
            if request.key == keys.PRODUCE and not isinstance(response, Failure):
                parts = [part for topic in response.responses for part in topic.partition_responses]
                self.uses += sum(not part.error_code for part in parts)

        producer.node.after_response.append(count)


class Codecs(_OfBatches):
    """Each producer has its own codec. Sometimes the topics have one, too, so that the leader must compress the batches again."""

    name = "codecs"
    needs: ClassVar = {keys.PRODUCE: 7, keys.FETCH: 10}

    def _begin(self) -> None:
        if self._one_in(2) and "compression.type" not in self._style.topic_config:
            self._configure({"compression.type": self._chance.pick(_CODECS)})

    def producer_options(self) -> Mapping[str, Any]:
        return {"compression": self._chance.pick(_CODECS)}

    def producer_started(self, producer: RecordedProducer) -> None:
        self._count_batches(producer)


class LargeBatches(_OfBatches):
    """One more producer sends batches that exceed a fetch, a read buffer and a block of a codec."""

    name = "large batches"
    _MANY: Final = 70
    """From the 65th record of a batch on, its offset delta needs a second byte."""

    def start(self, equip: Equipment) -> None:
        idempotent = "idempotence" not in self._session.admin.lacks
        start = partial(self._session.start_producer, self._client_name, idempotent=idempotent)
        self._producer = equip.producer(lambda **options: start(**options | {"batch_size": 1 << 19}), linger_ms=5)
        self._count_batches(self._producer)
        self._owes_long_batch = True  # each of its records costs as much as any other

    def work(self) -> None:
        if not self._producer.is_idle or not self._one_in(12):
            return
        place = self._chance.pick(self._background.places)
        paddings = [self._chance.pick((0, 5000, 35_000, 70_000, 140_000)) for _ in range(self._chance.between(1, 3))]
        if place[0] == OUTPUT and self._owes_long_batch:
            self._owes_long_batch = False
            paddings += [0] * self._MANY
        for padding in paddings:
            self._background.send(self._producer, self._chance, place, padding)


class HighSequenceNumbers(_OfBatches):
    """The sequence numbers of idempotent producers begin just below their limit, and soon wrap around to 0.

    A real producer gets there after two billion records. A simulated broker accepts any first number from a producer
    that it does not know, but other brokers need not. A marker can make a transactional producer known before its
    first batch, so those begin at 0.
    """

    name = "high sequence numbers"

    def producer_started(self, producer: RecordedProducer) -> None:
        if not isinstance(producer, RecordedTransactions):
            producer.node.first_sequence = MAX_SEQUENCE - self._chance.below(8)
            self._count_batches(producer)
            producer.node.after_response.append(partial(self._check_wrap, producer.name, {}))

    def _check_wrap(self, client: str, awaited: dict[_Lane, int], request: Request, response: Any) -> None:
        """The batch after the limit must fit. No history would show its refusal, because a producer then renumbers it.

        `awaited` has the first number of that batch, from the acknowledgement of its predecessor until the next
        outcome. A retry is not checked, because later batches may have overtaken it.
        """
        body: Any = request.body
        if request.key != keys.PRODUCE:
            return
        errors: dict[tuple[str | bytes, int], int] = {}
        for topic in () if isinstance(response, Failure) else response.responses:
            errors |= {
                (topic.name or topic.topic_id, part.index): part.error_code for part in topic.partition_responses
            }
        for topic in body.topic_data:
            for data in topic.partition_data:
                batch, place = parse(data.records), (topic.name or topic.topic_id, data.index)
                lane, error = (batch.producer_id, batch.producer_epoch, *place), errors.get(place)
                is_next = awaited.pop(lane, None) == batch.base_sequence
                if is_next and error == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER and not self._may_have_lost_records():
                    text = f"a Produce of {client} got OUT_OF_ORDER_SEQUENCE_NUMBER for sequence {batch.base_sequence}"
                    self._violated("wrong-response", f"{text}, although its numbers have only wrapped around")
                if error == ErrorCode.NONE and batch.base_sequence + batch.record_count > MAX_SEQUENCE:
                    awaited[lane] = batch.base_sequence + batch.record_count & MAX_SEQUENCE

    def _may_have_lost_records(self) -> bool:
        return any(self._model.records.reuses_offsets(topic) for topic, _ in self._background.places)


class OldVersions(Feature):
    """Each client speaks older versions of about half of the APIs, down to the oldest that keeps the guarantees of its work."""

    name = "old versions"

    def producer_started(self, producer: RecordedProducer) -> None:
        needs = []
        if isinstance(producer, RecordedTransactions):
            # Before version 3 of InitProducerId, a producer could not get a new epoch after a failed batch (KIP-360).
            needs = [NEEDS["offsets in transactions"], {keys.INIT_PRODUCER_ID: 3}]
            needs += [TRANSACTIONS_2] * (self._style.transaction_version == 2)
        self._limit(producer, needs)

    def consumer_started(self, consumer: RecordedConsumer) -> None:
        needs = [NEEDS["groups" if consumer.protocol == "classic" else "consumer protocol"]]
        self._limit(consumer, [*needs, *[NEEDS["offsets in transactions"]] * (consumer.group == PROCESSORS)])

    def _limit(self, client: RecordedClient, needs: list[Mapping[int, int]]) -> None:
        needs += [ESSENTIAL, self._background.needs]
        limits = {}
        for key, (lowest, highest) in self._session.admin.offer.versions.items():
            lowest = max(lowest, *(apis.get(key, 0) for apis in needs))  # noqa: PLW2901  # it is only raised
            if lowest < highest and self._one_in(2):
                limits[key] = self._chance.between(lowest, highest - 1)
        client.node.limit_versions(limits)

        def count(request: Request, outcome: Outcome) -> None:
            self.uses += request.key in limits and not isinstance(outcome, Failure)

        client.node.after_response.append(count)


class SmallLimits(_OfBatches):
    """A few records fill a segment, an index and a fetch. `SimulatedKafka(small_limits=True)` does the same inside of the brokers."""

    name = "small limits"

    def _begin(self) -> None:
        config = {
            "index.interval.bytes": str(self._chance.pick((0, 200))),
            "segment.index.bytes": str(self._chance.pick((48, 1024))),
        }
        if LargeBatches.name not in self._style.features:  # a batch must fit into a segment
            config[INTERNAL_SEGMENT_BYTES] = "3000"
        self._configure({name: value for name, value in config.items() if name not in self._style.topic_config})

    def producer_options(self) -> Mapping[str, Any]:
        return {"batch_size": self._chance.pick((150, 500, 2000))}

    def consumer_options(self, application: str | None) -> Mapping[str, Any]:  # noqa: ARG002  # for all alike
        return {"max_partition_bytes": self._chance.pick((500, 1500))}

    def producer_started(self, producer: RecordedProducer) -> None:
        self._count_batches(producer)
