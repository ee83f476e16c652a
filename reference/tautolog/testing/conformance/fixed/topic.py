"""The requests of a fixed test about one topic. The model hears of each record that they write or read."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import nullcontext
from functools import partial
from typing import Any, Final

from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.protocol.messages.fetch import FetchRequest
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from tautolog.protocol.records.batch import batches
from tautolog.protocol.records.codecs import Codec, packed
from tautolog.protocol.records.record import Record, build
from tautolog.sim import requests
from tautolog.sim.clients.consumer import LATEST
from tautolog.sim.clients.fetching import unpack
from tautolog.sim.clients.link import Destination, Outcome
from tautolog.testing.conformance.fixed.probe import ANY_ERROR, LIMIT_MS, NAME, OF_LIMITS, BrokerProbe
from tautolog.testing.stateful.clients.admin import NAME as ADMIN
from tautolog.testing.stateful.clients.admin import NO_RESPONSE
from tautolog.testing.stateful.clients.consumers import content_read
from tautolog.testing.stateful.clients.refusals import REFUSALS
from tautolog.testing.stateful.contents import Content, content_of
from tautolog.testing.stateful.results import CallResult

READ_COMMITTED: Final = 1
_LAST_WITH_NAMES: Final = 12
"""Later versions of Produce and Fetch know a topic only by its id."""
_EXCUSES: Final = {error.name for error in (*REFUSALS, *OF_LIMITS, ErrorCode.INVALID_REPLICATION_FACTOR)}
"""The errors with which a correct broker can refuse a topic."""


def wall_ms() -> int:
    """The timestamp of a record that is created now."""
    return time.time_ns() // 1_000_000


def describe(kafka: BrokerProbe, name: str, errors: Collection[int] = ()) -> Any:
    """What Metadata says about a topic, without creating it."""
    body = MetadataRequest([MetadataRequestTopic(ZERO_UUID, kafka.prefix + name)], allow_auto_topic_creation=False)
    return kafka.only(kafka.ask(body, errors=errors), "topics")


def listed_topics(kafka: BrokerProbe) -> list[str]:
    """The topics of the test that Metadata lists."""
    names = [topic.name or "" for topic in kafka.ask(MetadataRequest(None), errors=ANY_ERROR).topics]
    return sorted(name.removeprefix(kafka.prefix) for name in names if name.startswith(kafka.prefix))


class OwnTopic:
    """Creates a topic, and waits until its leaders serve it."""

    def __init__(
        self,
        kafka: BrokerProbe,
        name: str = "orders",
        *,
        partitions: int = 1,
        config: Mapping[str, object] | None = None,
        replicas: int | None = None,
    ) -> None:
        self.kafka, self.name, self.real_name = kafka, name, kafka.prefix + name
        self._next_timestamp_ms = 0
        with kafka.preparing():
            self._create(partial(kafka.cluster.create_topic, name, partitions, config, replicas=replicas))
            self.id = describe(kafka, name).topic_id
            for key in (keys.PRODUCE, keys.FETCH) if self.id == ZERO_UUID else ():
                kafka.versions[key] = min(kafka.versions[key], _LAST_WITH_NAMES)
            for partition in range(partitions):
                self.list_offset(LATEST, partition)

    def _create(self, create: Callable[[], CallResult]) -> None:
        kafka = self.kafka
        results: list[CallResult] = []

        def is_final() -> bool:
            results.append(result := create())
            is_in_doubt = any(earlier.status == "unknown" for earlier in results)
            return result.ok or result.error in _EXCUSES or (is_in_doubt and result.error == "TOPIC_ALREADY_EXISTS")

        if not kafka.session.repeat(is_final, LIMIT_MS) and results[-1].error != NO_RESPONSE:
            finding = f"a valid request fails: {kafka.session.admin.last_error}"
            kafka.require_live_brokers()
            kafka.violate("unconverged", finding, ADMIN, "CreateTopics")
        if results[-1].error in _EXCUSES:
            kafka.session.require_created(self.name, results[-1])
        kafka.reached(f"the creation of {self.name} ({results[-1]})", results[-1].ok)

    def delete(self) -> None:
        """Delete the topic by its name, and require that it disappears."""
        kafka = self.kafka
        kafka.model.records.delete(self.name)
        kafka.ask(requests.delete_topic(self.real_name, timeout_ms=LIMIT_MS * kafka.time_scale), kafka.controller)
        is_listed = kafka.settled(lambda: self.name in listed_topics(kafka), wanted=False)
        kafka.check("unconverged", not is_listed, f"the topic {self.name} was deleted, but still exists")

    def recreated(self, partitions: int = 1) -> OwnTopic:
        """Delete the topic, and create one of the same name, which must be empty."""
        self.delete()
        new = OwnTopic(self.kafka, self.name, partitions=partitions)
        for partition in range(partitions):
            new.expect_empty("forbidden-record", "a recreated topic", partition)
        return new

    def expect_empty(self, guarantee: str, what: str, partition: int) -> None:
        """Require that a partition ends at offset 0."""
        self.kafka.eventually(guarantee, f"the end of {what}", lambda: self.list_offset(LATEST, partition).offset, 0)

    def grow(self, count: int) -> None:
        """Add partitions, and require that they appear."""
        kafka, wanted = self.kafka, [*range(count)]
        request = requests.create_partitions(self.real_name, count, timeout_ms=LIMIT_MS * kafka.time_scale)
        kafka.ask(request, kafka.controller)
        listed = kafka.settled(lambda: sorted(self.partitions()), wanted)
        kafka.check("unconverged", wanted[-1] in listed, f"{self.name}-{wanted[-1]} was created, but does not exist")
        kafka.expect("wrong-response", "the list of partitions", listed, wanted)

    def partitions(self) -> dict[int, Any]:
        """The metadata of each partition."""
        return {partition.partition_index: partition for partition in describe(self.kafka, self.name).partitions}

    def leader(self, partition: int = 0) -> Destination:
        """If no leader is known, any broker says why."""
        brokers, state = self.kafka.session.admin.brokers, None
        if len(brokers) > 1:
            state = self.partitions().get(partition)
        return brokers.get(state.leader_id if state else -1) or self.kafka.any_broker()

    def record(self, **options: Any) -> Content:
        """A record with the next number, and by default a key of its own. The options are those of `content_of`."""
        number = self.kafka.session.next_number()
        options.setdefault("key", f"key-{number}")
        return content_of(number, **options)

    def stamped(self, contents: Sequence[Content]) -> list[Content]:
        """Give the records of a batch consecutive timestamps, unless they have their own.

        They rise within a batch and from batch to batch, so no verdict depends on when the clock ticks.
        """
        first_ms = max(wall_ms(), self._next_timestamp_ms)
        self._next_timestamp_ms = first_ms + len(contents)
        return [
            content._replace(timestamp_ms=content.timestamp_ms or timestamp_ms)
            for timestamp_ms, content in enumerate(contents, first_ms)
        ]

    def write(self, records: int | Sequence[Content], partition: int = 0, **options: Any) -> Any:
        """Produce a `ProducedBatch`, and return the result for its partition."""
        is_plain = isinstance(records, int) and not partition and not options
        with self.kafka.preparing() if is_plain else nullcontext():
            return ProducedBatch(self, records, partition, **options).produce()

    def list_offset(self, timestamp: int, partition: int = 0, errors: Collection[int] = (), **fields: Any) -> Any:
        """The result of ListOffsets."""
        body = requests.list_offsets(self.real_name, timestamp, partition, **fields)
        return self.kafka.only(
            self.kafka.ask(body, partial(self.leader, partition), errors=errors), "topics.partitions"
        )

    def fetch_request(self, offset: int, partition: int = 0, **fields: Any) -> FetchRequest:
        """By default it waits as a consumer does, because a broker may need that time to read its storage."""
        defaults = {"max_wait_ms": 500 * self.kafka.time_scale, "min_bytes": 1, "max_bytes": 50 << 20}
        return requests.fetch(self.real_name, offset, partition, topic_id=self.id, **defaults | fields)

    def fetch(self, offset: int, partition: int = 0, errors: Collection[int] = (), **fields: Any) -> Any:
        """The result of one Fetch."""
        body = self.fetch_request(offset, partition, **fields)
        response = self.kafka.ask(body, partial(self.leader, partition), errors=errors)
        return self.kafka.only(response, "responses.partitions")

    def fetch_records(self, offset: int, partition: int = 0, **fields: Any) -> Any:
        """The first result of a Fetch that is not empty."""
        results = []

        def has_records() -> bool:
            results.append(self.fetch(offset, partition, **fields))
            return any(batch.last_offset >= offset for batch in batches(results[-1].records))

        finding = f"{self.name}-{partition} is not read to its end: no fetch at offset {offset} gets a new record"
        if not self.kafka.settled(has_records, wanted=True):
            self.kafka.violate("unconverged", finding)
        return results[-1]

    def read(self, offset: int, end: int, partition: int = 0, **fields: Any) -> list[int]:
        """Fetch up to the `end`, and return the offsets of the records that an application gets."""
        offsets = []
        while offset < end:
            fetched = self.fetch_records(offset, partition, **fields)
            offsets += self.consume(fetched, offset, fields.get("isolation_level", 0))
            offset = max(batch.next_offset for batch in batches(fetched.records))
        return offsets

    def consume(self, fetched: Any, position: int, isolation_level: int = 0) -> list[int]:
        """Let the model check the records from `position` on, and return their offsets."""
        model, place, offsets = self.kafka.model, (self.name, fetched.partition_index), []
        aborted = (fetched.aborted_transactions or []) if isolation_level else []
        is_restamped = any(batch.log_append_time for batch in batches(fetched.records))
        committed_only = bool(isolation_level) or not model.transactions.begun
        records = [record for _, batch in unpack(*place, fetched.records, aborted) for record in batch]
        with model.violations.seen_by(NAME, "Fetch"):
            for record in [record for record in records if record.offset >= position]:
                content = content_read(record)._replace(timestamp_ms=None if is_restamped else record.timestamp_ms)
                numbered = content.record(place, record.offset)
                model.records.polled(numbered, content, position, committed_only=committed_only)
                offsets.append(record.offset)
                position = record.offset + 1
        model.records.check_gaps([self.name])
        self.kafka.end_if_violated()
        return offsets


class ProducedBatch:
    """A batch of some or so many `records`, and the `request` that has it. `header` has the fields of idempotence."""

    def __init__(
        self,
        topic: OwnTopic,
        records: int | Sequence[Content],
        partition: int = 0,
        *,
        acks: int = -1,
        codec: Codec = Codec.uncompressed,
        **header: Any,
    ) -> None:
        self._kafka, self.leader, place = topic.kafka, partial(topic.leader, partition), (topic.name, partition)
        contents = [topic.record() for _ in range(records)] if isinstance(records, int) else records
        contents = topic.stamped(contents)
        plain = build([Record(0, at_ms or 0, key, value, [*pairs]) for key, value, pairs, at_ms in contents], **header)
        self.bytes = bytearray(packed(plain, next(iter(batches(plain))), codec)[0])
        fields: dict[str, Any] = {"acks": acks, "timeout_ms": LIMIT_MS * self._kafka.time_scale, "topic_id": topic.id}
        self.request = requests.produce(topic.real_name, self.bytes, partition, **fields)
        self._sends, history = [], self._kafka.session.history
        for content in contents:
            call = CallResult(value=content.record(place))
            operation = history.sends[call.value.number] = history.begin(NAME, "send", [(place, call)])
            self._sends.append((self._kafka.model.records.send(call.value, content, 0, None), call, operation))

    def produce(self, errors: Collection[int] = (), sent: list[Outcome] | None = None) -> Any:
        """Send the batch, perhaps once more, and return the result for its partition."""
        response = self._kafka.ask(self.request, self.leader, errors=errors, sent=sent)
        self.ended(result := self._kafka.only(response, "responses.partition_responses"))
        return result

    def ended(self, result: Any) -> None:
        """Tell the model and the history of a result."""
        session = self._kafka.session
        is_written = result.error_code in {ErrorCode.NONE, ErrorCode.DUPLICATE_SEQUENCE_NUMBER}
        for index, (sent, call, operation) in enumerate(self._sends):
            offset = None if result.error_code or result.base_offset < 0 else result.base_offset + index
            with session.model.violations.seen_by(NAME, "Produce"):
                if sent.status == "unknown":
                    call.value = sent.content.record(sent.place, offset)
                    session.history.end(operation, "ok" if is_written else "fail")
                    session.around.counts["sends"] += is_written
                    session.model.records.sent(sent, "ok" if is_written else "refused", offset)
                elif offset is not None:
                    session.model.records.acknowledged_again(sent, offset)
        self._kafka.end_if_violated()
