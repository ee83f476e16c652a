"""The features that ask a leader about its log, and compare the response with what clients have seen before.

Each request names the leader epoch, so a broker responds only while it leads in that epoch. It has all that was
committed until then. A deposed leader may lack later records, so it is compared only with what clients have seen in its
epoch or earlier.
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
READ_COMMITTED: Final = 1
_ISOLATION: Final = ("read_uncommitted", "read_committed")


class _OfOffsets(ScriptedFeature):
    rounds_between = 1

    def _list(
        self, place: TopicPartition, state: MetadataResponsePartition, timestamp: int, isolation: int = 0
    ) -> Script[ListOffsetsPartitionResponse | None]:
        topic, epoch = self._name_prefix + place[0], state.leader_epoch
        body = requests.list_offsets(topic, timestamp, place[1], epoch=epoch, isolation_level=isolation)
        response: ListOffsetsPartitionResponse | None = yield from self._ask_about(state.leader_id, body)
        return response


class OffsetsByTime(_OfOffsets):
    """ListOffsets for a time, for the highest timestamp, and for both ends. The workload's timestamps are unordered."""

    name = "offsets by time"
    needs: ClassVar = {keys.METADATA: 7, keys.LIST_OFFSETS: 4}
    _MAX_AHEAD_MS: Final = 500
    """Timestamps are never too early, because the model counts the age of a record from its send."""

    def _begin(self) -> None:
        self._passed: dict[SentRecord, str] = {}
        """The records below a last stable offset whose transactions were open. Only a timeout may have ended those."""

    def producer_started(self, producer: RecordedProducer) -> None:
        producer.clock_ahead_ms = lambda: self._chance.below(self._MAX_AHEAD_MS)

    def _act(self) -> Script[None]:
        place, state = self._any_partition()
        isolation = self._chance.below(2)
        records = self._model.records
        end = yield from self._list(place, state, LATEST, isolation)
        if end is None:
            return
        asked = f"ListOffsets of {self._client_name} with {_ISOLATION[isolation]} on broker {state.leader_id}"
        known = [sent for offset, sent in records.log(place).items() if offset < end.offset]
        if isolation == READ_COMMITTED:
            self._note_open_transactions(known, f"{asked} got the end {end.offset}")
        if not known or not records.keeps_timestamps(place[0]):
            return
        timestamp = self._draw_timestamp(known)
        response = yield from self._list(place, state, timestamp, isolation)
        if response is None:
            return
        if timestamp == EARLIEST:
            records.begins_at(place, response.offset)
            return
        self.uses += 1
        self._model.violations.tested("wrong-lookup", "lookups")
        if finding := wrong_lookup(records, place, timestamp, response, known):
            self._violated("wrong-lookup", f"{asked} {finding}", place)

    def _note_open_transactions(self, below_stable_offset: list[SentRecord], text: str) -> None:
        for sent in below_stable_offset:
            is_open = sent.transaction is not None and sent.transaction.state == "open"
            # The last stable offset is never below the start of the log, which may be inside an open transaction.
            if is_open and not self._model.records.may_have_expired(sent):
                self._passed.setdefault(sent, text)

    def _draw_timestamp(self, known: list[SentRecord]) -> int:
        """Mostly the time of a record, or a millisecond more. Recent records are more likely."""
        candidates = known[-self._chance.pick((5, 50, len(known))) :]
        timestamp = _time_of(self._chance.pick(candidates)) + self._chance.below(2)
        if not self._one_in(4):
            return timestamp
        _, max_version = self._session.admin.offer.versions[keys.LIST_OFFSETS]
        other = MAX_TIMESTAMP if max_version >= 7 else 0
        return self._chance.pick((EARLIEST, other))

    def pending(self) -> Violation | None:
        """Report each passed transaction that has committed later. The model gets these, so nothing is returned."""
        for sent, text in self._passed.items():
            if sent.transaction is not None and sent.transaction.status == "ok":
                record = f"record {sent.number} at offset {sent.offset}"
                problem = f"{text} of {key_of(sent.place)} while {record} was in an open transaction"
                suspicions = sent.transaction.if_visible() + sent.transaction.if_missing()
                self._violated("wrong-offset", problem, sent.place, suspicions)
        return None


def wrong_lookup(
    records: RecordsModel,
    place: TopicPartition,
    timestamp: int,
    response: ListOffsetsPartitionResponse,
    known: list[SentRecord],
) -> str:
    """What is wrong with the result of a search by time among the `known` records, or an empty text."""
    wanted = "the highest timestamp" if timestamp == MAX_TIMESTAMP else f"the time {timestamp}"
    got = f"got offset {response.offset} of {key_of(place)} with the timestamp {response.timestamp} for {wanted}"
    named = records.log(place).get(response.offset)
    if named is not None and _time_of(named) != response.timestamp:
        return f"{got}, but record {named.number} is there with the timestamp {_time_of(named)}"
    if response.offset >= 0 and response.timestamp < timestamp:
        return f"{got}, which is earlier"
    if missed := _missed_record(records, place, _better_results(known, timestamp, response), response):
        return f"{got}, but record {missed.number} is at offset {missed.offset} with the timestamp {_time_of(missed)}"
    return ""


def _better_results(
    known: list[SentRecord], timestamp: int, response: ListOffsetsPartitionResponse
) -> list[SentRecord]:
    """The records that the search should have preferred, if the log still has them."""
    has_result = response.offset >= 0
    if timestamp == MAX_TIMESTAMP:
        if not has_result:  # the record with that timestamp is not committed yet
            return []
        return [sent for sent in known if _time_of(sent) > response.timestamp]
    late_enough = [sent for sent in known if _time_of(sent) >= timestamp]
    if not has_result:
        return late_enough
    return [sent for sent in late_enough if (sent.offset or 0) < response.offset]


def _missed_record(
    records: RecordsModel, place: TopicPartition, better: list[SentRecord], response: ListOffsetsPartitionResponse
) -> SentRecord | None:
    """The first of the better results that the log must still have."""
    # Apache Kafka searches only the first segment that has had such a timestamp, even one before the log's start.
    # After DeleteRecords, that may be a marker or a record that no client has seen.
    may_find_nothing = records.deleted_below(place) > 0 or any(map(records.may_have_expired, better))
    if response.offset < 0 and may_find_nothing:
        return None
    return next((sent for sent in better if sent.is_durable and not records.may_be_removed(sent)), None)


def _time_of(sent: SentRecord) -> int:
    return sent.content.timestamp_ms or 0


class LeaderEpochs(_OfOffsets):
    """What lets consumers notice a truncation (KIP-320), and that the end of a partition never goes back (KIP-207)."""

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
        if request.key != keys.FETCH or isinstance(response, Failure):
            return
        for entry in response.responses:
            for part in entry.partitions:
                try:
                    fetched = list(batches(part.records or b""))
                except RecordsError:  # the consumer reports it
                    continue
                place = self._topic_of(consumer, entry), part.partition_index
                if place not in self._background.places:
                    continue
                for batch in fetched:
                    self._fetched(consumer.name, place, batch.leader_epoch, batch.base_offset, batch.last_offset)

    def _fetched(self, client: str, place: TopicPartition, epoch: int, first: int, last: int) -> None:
        spans = self._spans[place]
        known_first, known_last = spans.get(epoch, (first, last))
        span = min(first, known_first), max(last, known_last)
        if epoch < 0 or spans.get(epoch) == span:
            return
        spans[epoch] = span
        for other, (its_first, its_last) in spans.items():
            if (other < epoch and its_last >= first) or (other > epoch and its_first <= last):
                text = f"a Fetch of {client} got offset {first} of {key_of(place)} with the leader epoch {epoch}"
                self._violated(
                    "wrong-epoch", f"{text}, but epoch {other} has the offsets {its_first} to {its_last}", place
                )

    def _act(self) -> Script[None]:
        place, state = self._any_partition()
        isolation = self._chance.below(2)
        # Without a deposed leader, the end also covers each record that a client has seen. A removed replica hears late
        # that it is deposed.
        is_current = self._model.faults.no_broker_is_stale and "reassignments" not in self._style.features
        seen = self._model.records.known_end(place) if is_current and isolation != READ_COMMITTED else 0
        if state.leader_epoch < 0:
            return
        end = yield from self._list(place, state, LATEST, isolation)
        if end is None:
            return
        asked = f"of {self._client_name} on broker {state.leader_id} in leader epoch {state.leader_epoch}"
        ends = self._ends[place, isolation]
        earlier = max([seen, *(offset for epoch, offset in ends.items() if epoch <= state.leader_epoch)])
        self._model.violations.tested("wrong-offset", "ends of partitions")
        if end.offset < earlier:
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
        response = yield from self._ask_about(state.leader_id, body)
        if response is None:
            return
        self.uses += 1
        self._model.violations.tested("wrong-epoch", "ends of epochs")
        # Where a log has lost the first records of an epoch, a replica may know only a later start of it.
        is_whole = not self._model.records.why_shortened(place[0])
        for other, (first, last) in spans.items():
            ends_too_early = other <= epoch and response.end_offset <= last
            ends_too_late = other > epoch and is_whole and response.end_offset > first
            skips_an_epoch = is_whole and response.leader_epoch < other <= epoch
            if ends_too_early or ends_too_late or skips_an_epoch or response.leader_epoch > epoch:
                got = f"got epoch {response.leader_epoch} and the end {response.end_offset} for epoch {epoch}"
                seen = f"consumers have got the offsets {first} to {last} with epoch {other}"
                self._violated(
                    "wrong-epoch", f"OffsetForLeaderEpoch {asked} {got} of {key_of(place)}, but {seen}", place
                )
                return
