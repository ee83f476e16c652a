"""A deterministic producer with batching, retries and idempotence. It uses no socket and no clock.

`send` takes a record and returns a ticket. `take` returns one `Delivery` for each ticket: acknowledged, certainly not written, or
unknown. It is ready at most `delivery_timeout_ms` after `send`.

The broker appends the records of a partition in the order of the `send` calls, if the producer is idempotent or has at most one
request in flight. This is as with Kafka's producer. An idempotent producer never causes a duplicate: a batch keeps its producer id,
epoch and sequence number in all retries. The producer increases its epoch and restarts the sequence numbers of a partition at 0 in
two cases: a batch failed and was perhaps written, or the broker has forgotten the producer (KIP-360).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from tautolog.core.runtime.ports import Chance, Instant
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.api_keys import INIT_PRODUCER_ID, PRODUCE
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest, InitProducerIdResponse
from tautolog.protocol.messages.produce import (
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from tautolog.protocol.murmur2 import murmur2
from tautolog.protocol.records.batch import MAX_SEQUENCE, NO_SEQUENCE, parse
from tautolog.protocol.records.codecs import Codec, packed
from tautolog.protocol.records.record import Record, build
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.clients.batches import Batch, Delivery, Header, Lane, Pending
from tautolog.sim.clients.cluster import ClusterClient
from tautolog.sim.clients.errors import INDEFINITE, RETRIABLE, name_of_code
from tautolog.sim.clients.link import Destination, Failure, Outcome

_LAST_EPOCH: Final = 32_766

MAYBE_WRITTEN: Final = INDEFINITE | {
    ErrorCode.NOT_LEADER_OR_FOLLOWER,  # with acks=all also if the leader changed while it waited for the followers
    ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
}
FORGOTTEN: Final = (
    ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
    ErrorCode.UNKNOWN_PRODUCER_ID,
    ErrorCode.INVALID_PRODUCER_EPOCH,
)


class Producer(ClusterClient):
    """One producer. The options have the names and defaults of Kafka's producer. Times are in milliseconds.

    `acks` is 0, 1 or -1 (all). `idempotent` needs acks -1 and at most 5 requests in flight per connection. `retries` is the
    maximum number of attempts after the first. `compression` is a value of `compression.type`; zstd needs Produce 7 and Fetch 10.
    The producer adds up to `most_headers` headers to each record, and makes its timestamp older by up to `most_backdated_ms`.
    """

    transactional_id: str | None = None
    highest_produce: int = 13
    """The highest version of Produce that it uses."""
    first_sequence: int = 0
    """Its first sequence number in a partition, as if it had sent that many records before the broker forgot it."""

    def __init__(
        self,
        chance: Chance,
        *,
        bootstrap: Sequence[tuple[str, int]],
        client_id: str = "producer",
        acks: int = -1,
        idempotent: bool = True,
        linger_ms: int = 5,
        batch_size: int = 16_384,
        max_in_flight: int = 5,
        retries: int = 2_147_483_647,
        request_timeout_ms: int = 30_000,
        delivery_timeout_ms: int = 120_000,
        allow_auto_create: bool = True,
        compression: str = "uncompressed",
        most_headers: int = 0,
        most_backdated_ms: int = 0,
        speaks: Mapping[int, tuple[int, int]] | None = None,
    ) -> None:
        super().__init__(
            chance,
            bootstrap=bootstrap,
            client_id=client_id,
            request_timeout_ms=request_timeout_ms,
            allow_auto_create=allow_auto_create,
            speaks=speaks,
        )
        if idempotent and (acks != -1 or max_in_flight > 5):
            raise ValueError("an idempotent producer needs acks=all and at most 5 requests in flight")
        self.acks = acks
        self.idempotent = idempotent
        self.linger_ms = linger_ms
        self.batch_size = batch_size
        self.max_in_flight = max_in_flight
        self.retries = retries
        self.delivery_timeout_ms = delivery_timeout_ms
        self._codec = Codec[compression]
        self._most_headers = most_headers
        self._most_backdated_ms = most_backdated_ms
        self.producer_id = -1
        self.epoch = -1
        self._asking_id = False
        self._lanes: dict[TopicPartition, Lane] = {}
        self._unplaced: list[Pending] = []
        self._requests: dict[Destination, int] = {}
        self._deliveries: list[Delivery] = []
        self._ticket = 0
        self._sticky: dict[str, int] = {}

    # for the application

    def send(
        self,
        now: Instant,
        topic: str,
        value: bytes | None,
        *,
        key: bytes | None = None,
        partition: int | None = None,
        headers: Sequence[Header] = (),
    ) -> int:
        """Send one record, and return its ticket. If `partition` is None, the key decides the partition, or else chance."""
        self.now = now
        self._ticket += 1
        deadline_ms = now.monotonic_ms + self.delivery_timeout_ms
        if self._most_headers:
            count = self.chance.below(self._most_headers + 1)
            headers = [*headers, *((f"header-{number}", b"h" * number or None) for number in range(count))]
        timestamp_ms = now.wall_ms - (self.chance.below(self._most_backdated_ms) if self._most_backdated_ms else 0)
        record = Pending(self._ticket, topic, partition, key, value, headers, timestamp_ms, deadline_ms)
        self.advance_in(self.delivery_timeout_ms)
        self.want(topic)
        if not self._place(record):
            self._unplaced.append(record)
        self._advance()
        return self._ticket

    def flush(self, now: Instant) -> None:
        """Send the waiting records now, without waiting for `linger_ms`."""
        self.now = now
        for lane in self._lanes.values():
            lane.seal()
        self._advance()

    def take(self) -> list[Delivery]:
        """Return the new deliveries since the last call, in order."""
        deliveries, self._deliveries = self._deliveries, []
        return deliveries

    @property
    def lanes(self) -> Iterable[Lane]:
        """The queues of all partitions."""
        return self._lanes.values()

    def idle(self) -> bool:
        """Whether every ticket has its `Delivery`."""
        return not self._unplaced and all(lane.idle() for lane in self._lanes.values())

    # records to lanes

    def _place(self, record: Pending) -> bool:
        view = self.topics.get(record.topic)
        partition = record.partition
        if partition is None:
            if view is None or view.error or not view.leaders:
                return False
            if record.key is not None:
                partition = (murmur2(record.key) & 0x7FFFFFFF) % len(view.leaders)
            else:
                partition = self._sticky_partition(record.topic, len(view.leaders))
            record.partition = partition
        lane = self._lanes.get((record.topic, partition))
        if lane is None:
            lane = self._lanes[record.topic, partition] = Lane(record.topic, partition)
        opened = lane.open
        lane.add(record, self.now.monotonic_ms, self.batch_size)
        if lane.open is not opened:
            self._sticky.pop(record.topic, None)
            if self.linger_ms:
                self.advance_in(self.linger_ms)
        return True

    def _sticky_partition(self, topic: str, partitions: int) -> int:
        """The partition of records without a key. It stays the same for one batch (KIP-480)."""
        partition = self._sticky.get(topic, -1)
        if not 0 <= partition < partitions:
            partition = self._sticky[topic] = self.chance.below(partitions)
        return partition

    def _metadata_changed(self) -> None:
        waiting, self._unplaced = self._unplaced, []
        self._unplaced = [record for record in waiting if not self._place(record)]

    # lanes to requests

    def _advance(self) -> None:
        if self.idle():
            return
        self._expire()
        if self.idempotent and not self._have_id():
            return
        ready: dict[Destination, list[tuple[Lane, Batch]]] = {}
        again = True
        while again:
            ready.clear()
            for lane in self._lanes.values():
                batch = self._next_batch(lane)
                if batch is None:
                    continue
                leader = self.leader((lane.topic, lane.partition))
                if lane.in_flight and lane.written < 0 and leader != lane.leader and self.idempotent:
                    continue  # as librdkafka: a new leader would take a later batch as the first one (KAFKA-15591)
                if leader is not None and self._requests.get(leader, 0) < self.max_in_flight:
                    ready.setdefault(leader, []).append((lane, batch))
            for address, batches in ready.items():
                self._produce(address, batches)
            again = bool(ready)

    def _next_batch(self, lane: Lane) -> Batch | None:
        """Return the next batch of this lane if it can be sent now."""
        now_ms = self.now.monotonic_ms
        if lane.open is not None and (self.linger_ms == 0 or lane.open.created_ms + self.linger_ms <= now_ms):
            lane.seal()
        if not lane.queue:
            return None
        batch = lane.queue[0]
        if batch.not_before_ms > now_ms:
            return None
        # a retry is sent alone, so that later batches cannot overtake it
        if lane.in_flight and (batch.attempts or lane.in_flight[0].attempts > 1):
            return None
        if batch.sequence < 0 and self.idempotent and not self._may_number(lane):
            return None
        return batch

    def _may_number(self, lane: Lane) -> bool:
        """Whether the next batch can get a sequence number. This increases the producer epoch first if necessary."""
        if lane.unresolved:
            if lane.numbered():
                return False
            lane.unresolved = False
            self._raise_epoch()
            if self.producer_id < 0:
                return False
        if (lane.producer_id, lane.epoch) != (self.producer_id, self.epoch) and not lane.numbered():
            lane.next_sequence = 0 if lane.producer_id == self.producer_id else self.first_sequence
            lane.producer_id, lane.epoch = self.producer_id, self.epoch
            lane.written = -1
        return True

    def _raise_epoch(self) -> None:
        if self.epoch >= _LAST_EPOCH:
            self.producer_id = self.epoch = -1
            self._have_id()
        else:
            self.epoch += 1

    def _produce(self, address: Destination, batches: list[tuple[Lane, Batch]]) -> None:
        topics: dict[str, list[PartitionProduceData]] = {}
        for lane, batch in batches:
            lane.queue.popleft()
            lane.in_flight.append(batch)
            lane.leader = address
            if self.idempotent and batch.sequence < 0:
                batch.producer_id, batch.epoch, batch.sequence = lane.producer_id, lane.epoch, lane.next_sequence
                lane.next_sequence += len(batch.records)
            batch.attempts += 1
            plain = encode(batch, transactional=self.transactional_id is not None)
            data = PartitionProduceData(lane.partition, packed(plain, parse(plain), self._codec)[0])
            topics.setdefault(lane.topic, []).append(data)
        named = {name: self.topics[name].topic_id for name in topics}

        def request(version: int) -> Message:
            data = [
                TopicProduceData("" if version >= 13 else name, named[name] if version >= 13 else bytes(16), partitions)
                for name, partitions in topics.items()
            ]
            return ProduceRequest(self.transactional_id, self.acks, self.request_timeout_ms, data)

        self._requests[address] = self._requests.get(address, 0) + 1
        highest = min(self.highest_produce, 13 if all(any(topic_id) for topic_id in named.values()) else 12)
        by_id = {topic_id: name for name, topic_id in named.items()}
        self.call(
            address,
            PRODUCE,
            request,
            lambda outcome: self._produced(address, batches, by_id, outcome),
            highest=highest,
            answered=self.acks != 0,
        )

    # answers

    def _produced(
        self, address: Destination, batches: list[tuple[Lane, Batch]], by_id: Mapping[bytes, str], outcome: Outcome
    ) -> None:
        self._requests[address] -= 1
        for lane, batch in batches:
            lane.in_flight.remove(batch)
        if isinstance(outcome, Failure):
            if self.acks == 0 and outcome.reason == "no answer wanted":
                for lane, batch in batches:
                    self._settle(lane, batch, "info", 0, "sent without asking for an answer")
                return
            self.refresh_soon()
            for lane, batch in batches:
                batch.maybe_written = batch.maybe_written or outcome.sent
                batch.may_arrive |= outcome.sent
                self._again(lane, batch, 0, outcome.reason)
            return
        assert isinstance(outcome, ProduceResponse)
        told: dict[TopicPartition, PartitionProduceResponse] = {}
        for topic in outcome.responses:
            name = topic.name or by_id.get(topic.topic_id, "")
            for partition in topic.partition_responses:
                told[name, partition.index] = partition
        for lane, batch in batches:
            answer = told.get((lane.topic, lane.partition))
            if answer is None:
                batch.maybe_written = True
                self._again(lane, batch, int(ErrorCode.UNKNOWN_SERVER_ERROR), "the answer left this partition out")
            else:
                self._take_answer(lane, batch, answer)

    def _take_answer(self, lane: Lane, batch: Batch, answer: PartitionProduceResponse) -> None:
        error = answer.error_code
        same_epoch = (batch.producer_id, batch.epoch) == (lane.producer_id, lane.epoch)
        if error == ErrorCode.NONE:
            if same_epoch:
                lane.written = max(lane.written, batch.sequence)
            self._settle(lane, batch, "ok", 0, "", answer.base_offset)
        elif error in FORGOTTEN and same_epoch and 0 <= batch.sequence < lane.written:
            # a new leader accepts any first sequence number from a producer that it does not know (as in Kafka)
            self._settle(lane, batch, "info", error, "a later batch was written, perhaps without this one")
        elif error == ErrorCode.DUPLICATE_SEQUENCE_NUMBER:
            self._settle(lane, batch, "ok", 0, "already written")
        elif error in FORGOTTEN and self.idempotent:
            self._forgotten(lane, batch, error)
        else:
            if error in MAYBE_WRITTEN:
                batch.maybe_written = True
            if error in RETRIABLE:
                if error not in {ErrorCode.KAFKA_STORAGE_ERROR, ErrorCode.NOT_ENOUGH_REPLICAS}:
                    self.refresh_soon()
                self._again(lane, batch, error, name_of_code(error))
            else:
                self._give_up(lane, batch, error, name_of_code(error))

    def _forgotten(self, lane: Lane, batch: Batch, error: int) -> None:
        """Handle a rejected sequence number: an earlier batch is missing, or the broker has forgotten this producer.

        The leader accepts sequence numbers only in order, so no earlier attempt has written this batch. But one without
        a response can still arrive, behind the missing batch.
        """
        batch.maybe_written = batch.may_arrive
        if batch.outcome:
            return
        if lane.has_earlier(batch):
            self._again(lane, batch, error, name_of_code(error))
        elif lane.unresolved:
            self._give_up(lane, batch, error, "an earlier batch of this partition failed")
        else:
            lane.restart = True
            self._again(lane, batch, error, name_of_code(error))

    def _again(self, lane: Lane, batch: Batch, error: int, reason: str) -> None:
        if batch.outcome:
            return
        if batch.attempts > self.retries:
            self._give_up(lane, batch, error, reason)
            return
        wait_ms = self.backoff_ms(batch.attempts - 1)
        batch.not_before_ms = self.now.monotonic_ms + wait_ms
        lane.put_back(batch)
        self.advance_in(wait_ms)
        if lane.restart and not lane.in_flight:
            lane.restart = False
            for queued in lane.queue:
                queued.sequence = -1
            self._raise_epoch()

    def _give_up(self, lane: Lane, batch: Batch, error: int, reason: str) -> None:
        if batch.sequence >= 0:
            lane.unresolved = True
        self._settle(lane, batch, "info" if batch.maybe_written else "fail", error, reason)

    def _settle(self, lane: Lane, batch: Batch, outcome: str, error: int, reason: str, base_offset: int = -1) -> None:
        if batch.outcome:
            return
        batch.outcome = outcome
        for position, record in enumerate(batch.records):
            offset = base_offset + position if base_offset >= 0 else -1
            ending = Delivery(record.ticket, lane.topic, lane.partition, outcome, offset, int(error), reason)
            self._deliveries.append(ending)

    def _expire(self) -> None:
        """End the records and batches that have waited longer than the delivery timeout."""
        now_ms = self.now.monotonic_ms
        for record in [record for record in self._unplaced if record.deadline_ms <= now_ms]:
            self._unplaced.remove(record)
            partition = -1 if record.partition is None else record.partition
            reason = "no partition became known"
            self._deliveries.append(Delivery(record.ticket, record.topic, partition, "fail", -1, 0, reason))
        for lane in self._lanes.values():
            if lane.open is not None and lane.open.deadline_ms <= now_ms:
                lane.seal()
            for batch in [queued for queued in lane.queue if queued.deadline_ms <= now_ms]:
                lane.queue.remove(batch)
                self._give_up(lane, batch, 0, "delivery timed out")
            for batch in lane.in_flight:
                if batch.deadline_ms <= now_ms and not batch.outcome:
                    batch.maybe_written = True
                    self._give_up(lane, batch, 0, "delivery timed out")

    # the producer id

    def _have_id(self) -> bool:
        if self.producer_id >= 0:
            return True
        if not self._asking_id and (self._unplaced or any(not lane.idle() for lane in self._lanes.values())):
            self._asking_id = True
            body = InitProducerIdRequest(transactional_id=None, transaction_timeout_ms=2_147_483_647)
            self.call(self.any_broker(), INIT_PRODUCER_ID, lambda _: body, self._identified)
        return False

    def _identified(self, outcome: Outcome) -> None:
        if isinstance(outcome, InitProducerIdResponse) and outcome.error_code == ErrorCode.NONE:
            self._asking_id = False
            self.producer_id, self.epoch = outcome.producer_id, outcome.producer_epoch
            return
        self._turn += 1
        self.after(self.backoff_ms(3), self._ask_id_again)

    def _ask_id_again(self) -> None:
        self._asking_id = False


def encode(batch: Batch, *, transactional: bool = False) -> bytearray:
    """Encode a batch for a Produce request."""
    return build(
        [Record(0, record.timestamp_ms, record.key, record.value, list(record.headers)) for record in batch.records],
        producer_id=batch.producer_id,
        producer_epoch=batch.epoch,
        # Only the request wraps the number around, so that the producer can still order its batches by it.
        base_sequence=batch.sequence & MAX_SEQUENCE if batch.sequence >= 0 else NO_SEQUENCE,
        transactional=transactional,
    )
