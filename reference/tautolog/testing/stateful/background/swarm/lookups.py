"""The features that ask a leader about its log, and compare the response with what clients have seen before they asked.

Each request names the leader epoch, so a broker responds only while it leads in that epoch. It has all that was committed until then.
A deposed leader may lack later records, so it is compared only with what clients have seen in its epoch or earlier.
"""

from __future__ import annotations

from collections import defaultdict
from functools import partial
from typing import Any, ClassVar, Final

from tautolog.core.runtime.node import Request
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.messages.list_offsets import ListOffsetsPartitionResponse
from tautolog.protocol.messages.metadata import MetadataResponsePartition
from tautolog.protocol.messages.offset_for_leader_epoch import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)
from tautolog.protocol.records.batch import batches
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim import requests
from tautolog.sim.clients.consumer import EARLIEST, LATEST
from tautolog.sim.clients.link import Failure
from tautolog.sim.clients.scripts import Script
from tautolog.testing.stateful.background.swarm.feature import ScriptedFeature
from tautolog.testing.stateful.checks.history import key_of
from tautolog.testing.stateful.clients.consumers import RecordedConsumer
from tautolog.testing.stateful.clients.producers import RecordedProducer
from tautolog.testing.stateful.model.records import RecordsModel, SentRecord
from tautolog.testing.stateful.model.violations import Violation

MAX_TIMESTAMP: Final = -3
_ISOLATION: Final = ("read_uncommitted", "read_committed")


class _OfOffsets(ScriptedFeature):
    rounds_between = 1

    def _list(
        self, place: TopicPartition, state: MetadataResponsePartition, timestamp: int, isolation: int = 0
    ) -> Script[ListOffsetsPartitionResponse | None]:
        topic, epoch = self._name_prefix + place[0], state.leader_epoch
        body = requests.list_offsets(topic, timestamp, place[1], epoch=epoch, isolation_level=isolation)
        found: ListOffsetsPartitionResponse | None = yield from self._ask_about(state.leader_id, body)
        return found


class OffsetsByTime(_OfOffsets):
    """ListOffsets for a time, for the highest timestamp, and for both ends. The timestamps of the workload are out of order."""

    name = "offsets by time"
    needs: ClassVar = {keys.METADATA: 7, keys.LIST_OFFSETS: 4}
    _MOST_AHEAD_MS: Final = 500
    """Timestamps are never too early, because the model counts the age of a record from its send."""

    def _begin(self) -> None:
        self._passed: dict[SentRecord, str] = {}
        """The records below a last stable offset whose transactions were open. Only a timeout may have ended those."""

    def producer_started(self, producer: RecordedProducer) -> None:
        producer.clock_ahead_ms = lambda: self._chance.below(self._MOST_AHEAD_MS)

    def _act(self) -> Script[None]:
        (place, state), isolation = self._any_partition(), self._chance.below(2)
        records = self._model.records
        if (end := (yield from self._list(place, state, LATEST, isolation))) is None:
            return
        asked = f"ListOffsets of {self._client_name} with {_ISOLATION[isolation]} on broker {state.leader_id}"
        known = [sent for offset, sent in records.log(place).items() if offset < end.offset]
        for sent in known if isolation else ():
            # The last stable offset is never below the start of the log, which may be inside an open transaction.
            if sent.transaction is not None and sent.transaction.state == "open" and not records.may_have_expired(sent):
                self._passed.setdefault(sent, f"{asked} got the end {end.offset}")
        if not known or not records.keeps_timestamps(place[0]):
            return
        timestamp = _time_of(self._chance.pick(known[-self._chance.pick((5, 50, len(known))) :])) + self._chance.below(
            2
        )
        if self._one_in(4):
            has_max = self._session.admin.offer.versions[keys.LIST_OFFSETS][1] >= 7
            timestamp = self._chance.pick((EARLIEST, MAX_TIMESTAMP if has_max else 0))
        if (found := (yield from self._list(place, state, timestamp, isolation))) is None:
            return
        if timestamp == EARLIEST:
            records.begins_at(place, found.offset)
            return
        self.uses += 1
        self._model.violations.tested("wrong-lookup", "lookups")
        if finding := wrong_lookup(records, place, timestamp, found, known):
            self._violated("wrong-lookup", f"{asked} {finding}", place)

    def pending(self) -> Violation | None:
        for sent, text in self._passed.items():
            if sent.transaction is not None and sent.transaction.status == "ok":
                problem = f"{text} of {key_of(sent.place)} while record {sent.number} at offset {sent.offset} was in an open transaction"
                suspicions = sent.transaction.if_visible() + sent.transaction.if_missing()
                self._violated("wrong-offset", problem, sent.place, suspicions)
        return None


def wrong_lookup(
    records: RecordsModel,
    place: TopicPartition,
    timestamp: int,
    found: ListOffsetsPartitionResponse,
    known: list[SentRecord],
) -> str:
    """What is wrong with the result of a search by time among the `known` records, or an empty text."""
    wanted = "the highest timestamp" if timestamp == MAX_TIMESTAMP else f"the time {timestamp}"
    text = f"got offset {found.offset} of {key_of(place)} with the timestamp {found.timestamp} for {wanted}"
    problem = _problem(records, place, timestamp, found, known)
    return problem and f"{text}, {problem}"


def _problem(
    records: RecordsModel,
    place: TopicPartition,
    timestamp: int,
    found: ListOffsetsPartitionResponse,
    known: list[SentRecord],
) -> str:
    there = records.log(place).get(found.offset)
    if there is not None and _time_of(there) != found.timestamp:
        return f"but record {there.number} is there with the timestamp {_time_of(there)}"
    if found.offset >= 0 and found.timestamp < timestamp:
        return "which is earlier"
    if timestamp == MAX_TIMESTAMP:  # there is no offset if that record is not committed yet
        better = [sent for sent in known if found.offset >= 0 and _time_of(sent) > found.timestamp]
    else:
        better = [sent for sent in known if _time_of(sent) >= timestamp and not 0 <= found.offset <= (sent.offset or 0)]
    kept = [sent for sent in better if sent.is_durable and not records.may_be_removed(sent)]
    # Apache Kafka searches only the first segment that has had such a timestamp, even one before the log's start.
    # After DeleteRecords, that may be a marker or a record that no client has seen.
    may_miss = records.deleted_below(place) > 0 or any(map(records.may_have_expired, better))
    if not kept or (found.offset < 0 and may_miss):
        return ""
    return f"but record {kept[0].number} is at offset {kept[0].offset} with the timestamp {_time_of(kept[0])}"


def _time_of(sent: SentRecord) -> int:
    return sent.content.timestamp_ms or 0


class LeaderEpochs(_OfOffsets):
    """What consumers rely on to notice a truncation (KIP-320), and that the end of a partition never goes back (KIP-207)."""

    name = "leader epochs"
    needs: ClassVar = {keys.METADATA: 7, keys.LIST_OFFSETS: 5, keys.OFFSET_FOR_LEADER_EPOCH: 3}

    def _begin(self) -> None:
        self._spans: dict[TopicPartition, dict[int, tuple[int, int]]] = defaultdict(dict)
        """For each epoch, the first and the last offset of the batches that consumers have fetched."""
        self._ends: dict[tuple[TopicPartition, int], dict[int, int]] = defaultdict(dict)
        """By partition and isolation level, the highest end that the leader of each epoch has reported."""

    def consumer_started(self, consumer: RecordedConsumer) -> None:
        consumer.node.after_response.append(partial(self._responded, consumer))

    def _responded(self, consumer: RecordedConsumer, request: Request, response: Any) -> None:
        for entry in response.responses if request.key == keys.FETCH and not isinstance(response, Failure) else ():
            for part in entry.partitions:
                try:
                    fetched = list(batches(part.records or b""))
                except RecordsError:  # the consumer reports it
                    continue
                place = self._topic_of(consumer, entry), part.partition_index
                for batch in fetched if place in self._background.places else ():
                    self._fetched(consumer.name, place, batch.leader_epoch, batch.base_offset, batch.last_offset)

    def _fetched(self, client: str, place: TopicPartition, epoch: int, first: int, last: int) -> None:
        spans = self._spans[place]
        known = spans.get(epoch, (first, last))
        if epoch < 0 or spans.get(epoch) == (span := (min(first, known[0]), max(last, known[1]))):
            return
        spans[epoch] = span
        for other, (its_first, its_last) in spans.items():
            if (other < epoch and its_last >= first) or (other > epoch and its_first <= last):
                text = f"a Fetch of {client} got offset {first} of {key_of(place)} with the leader epoch {epoch}"
                self._violated(
                    "wrong-epoch", f"{text}, but epoch {other} has the offsets {its_first} to {its_last}", place
                )

    def _act(self) -> Script[None]:
        (place, state), isolation = self._any_partition(), self._chance.below(2)
        # Without a deposed leader, the end also covers each record that a client has seen. A removed replica hears late of that.
        is_current = self._model.faults.no_broker_is_stale and "reassignments" not in self._style.features
        seen = self._model.records.known_end(place) if is_current and not isolation else 0
        if state.leader_epoch < 0 or (end := (yield from self._list(place, state, LATEST, isolation))) is None:
            return
        asked = f"of {self._client_name} on broker {state.leader_id} in leader epoch {state.leader_epoch}"
        ends = self._ends[place, isolation]
        earlier = max((offset for epoch, offset in ends.items() if epoch <= state.leader_epoch), default=0)
        self._model.violations.tested("wrong-offset", "ends of partitions")
        if end.offset < (earlier := max(earlier, seen)):
            text = f"ListOffsets {asked} with {_ISOLATION[isolation]} got the end {end.offset} of {key_of(place)}"
            self._violated("wrong-offset", f"{text}, after it had reached {earlier}", place)
        ends[state.leader_epoch] = end.offset
        if self._one_in(3):
            yield from self._validate(place, state, asked)
        elif state.leader_epoch and self._one_in(4):
            body = requests.list_offsets(self._name_prefix + place[0], LATEST, place[1], epoch=state.leader_epoch - 1)
            self._model.violations.tested("wrong-epoch", "requests with an old epoch")
            if (yield from self._ask_about(state.leader_id, body)) is not None:
                text = f"ListOffsets {asked} named the epoch before for {key_of(place)}, and was not fenced"
                self._violated("wrong-epoch", text, place)

    def _validate(self, place: TopicPartition, state: MetadataResponsePartition, asked: str) -> Script[None]:
        """Ask where an epoch ends, as a consumer does whose last record has that epoch."""
        spans = {epoch: span for epoch, span in self._spans[place].items() if epoch <= state.leader_epoch}
        if not spans:
            return
        epoch = self._chance.between(min(spans), state.leader_epoch)
        wanted = OffsetForLeaderPartition(place[1], state.leader_epoch, epoch)
        body = OffsetForLeaderEpochRequest(-1, [OffsetForLeaderTopic(self._name_prefix + place[0], [wanted])])
        if (found := (yield from self._ask_about(state.leader_id, body))) is None:
            return
        self.uses += 1
        self._model.violations.tested("wrong-epoch", "ends of epochs")
        # Where a log has lost the first records of an epoch, a replica may know only a later start of it.
        is_whole = not self._model.records.why_shortened(place[0])
        for other, (first, last) in spans.items():
            is_wrong = found.end_offset <= last if other <= epoch else is_whole and found.end_offset > first
            if is_wrong or found.leader_epoch > epoch or (is_whole and found.leader_epoch < other <= epoch):
                text = (
                    f"OffsetForLeaderEpoch {asked} got epoch {found.leader_epoch} and the end {found.end_offset} for epoch {epoch} "
                    f"of {key_of(place)}, but consumers have got the offsets {first} to {last} with epoch {other}"
                )
                self._violated("wrong-epoch", text, place)
                return
