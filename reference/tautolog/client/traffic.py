"""Follows the connections of any Kafka client, without I/O, and notes which records it gets and produces, and its commits.

The proxy of the fixtures and the simulator both hand their bytes to it, so no client library is changed. It reads each version that
the broker serves. It never raises for bytes: it skips a frame that it cannot decode, and gives up on a connection with TLS.
"""

from __future__ import annotations

import struct
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import cycle
from typing import Any, Final

import attrs

from tautolog.client import batches
from tautolog.client.backlog import Backlog
from tautolog.client.protocol import name_of_code
from tautolog.history.consumption import Event, Kind
from tautolog.protocol.codec import decode_request, decode_response
from tautolog.protocol.errors import ProtocolError
from tautolog.protocol.frames import SIZE_BYTES, frame_size
from tautolog.protocol.messages import api_keys
from tautolog.protocol.records.errors import RecordsError

HEARTBEATS: Final = frozenset(
    {api_keys.CONSUMER_GROUP_HEARTBEAT, api_keys.SHARE_GROUP_HEARTBEAT, api_keys.STREAMS_GROUP_HEARTBEAT}
)
"""The requests with which a member joins a group that is not a classic one."""
LATEST: Final = -1
EARLIEST: Final = -2
"""The timestamps with which a client asks for the end and for the beginning of a partition."""
FETCHES: Final = frozenset({api_keys.FETCH, api_keys.SHARE_FETCH})
COMMITS: Final = frozenset({api_keys.OFFSET_COMMIT, api_keys.TXN_OFFSET_COMMIT, api_keys.END_TXN})
DECODED: Final = (
    HEARTBEATS
    | FETCHES
    | COMMITS
    | {api_keys.JOIN_GROUP, api_keys.SYNC_GROUP, api_keys.HEARTBEAT}
    | {api_keys.PRODUCE, api_keys.METADATA, api_keys.INIT_PRODUCER_ID}
)
OF_BACKLOG: Final = frozenset({api_keys.OFFSET_FETCH, api_keys.LIST_OFFSETS, api_keys.SHARE_ACKNOWLEDGE})
"""The APIs that are decoded for the backlog, because they say which partitions a group has, where the group begins, and
which records are acknowledged."""
FINAL_ACKNOWLEDGEMENTS: Final = frozenset({0, 1, 3})
"""A gap, an accepted record and a rejected one. None of them is delivered again."""
MOST_WAITING: Final = 1000
"""How many requests of a connection are kept. The limit is needed because no answer ends a request with `acks=0`."""
MOST_EVENTS: Final = 200_000
"""Above this number, the older half of the events is dropped."""

_HEADER: Final = struct.Struct(">hhi")
_UNREADABLE: Final = (ProtocolError, RecordsError, struct.error)
Place = tuple[str, int]
"""A topic and a partition."""


@attrs.define
class Exchange:
    """A request, and its answer once that has come. Only the APIs in `DECODED` and `OF_BACKLOG` have their messages."""

    key: int
    version: int
    correlation_id: int
    request: Any = None
    answer: Any = None
    places: list[Place] = attrs.field(factory=list)
    """The partitions that a fetch or a produce names, or for which a commit has a new offset. With the answer of a fetch: those with records."""
    offsets: dict[Place, int] = attrs.field(factory=dict)
    """Where a fetch begins, or how many records a produce has."""


class Traffic:
    """The events of all connections to one cluster. `now` returns the time in seconds."""

    def __init__(self, now: Callable[[], float]) -> None:
        self.topics: dict[bytes, str] = {}
        """The name of each topic, by its id. A client can learn an id only from the metadata."""
        self.committed: dict[tuple[str, Place], int] = {}
        """The offset of each group."""
        self.committers: dict[tuple[str, Place], str] = {}
        """The actor that has committed it last."""
        self.in_transactions: dict[str, dict[tuple[str, Place], int]] = {}
        """The offsets that count when a transaction commits, by its transactional id."""
        self.backlog = Backlog()
        self._now = now
        self._events: list[Event] = []
        self._dropped = 0

    def note(
        self, actor: str, kind: Kind, text: str = "", place: Place = ("", -1), first: int = -1, end: int = -1
    ) -> None:
        self._events.append(Event(self._now(), actor, kind, text, *place, first, end))
        if kind == "ended":
            self.backlog.ended(actor)
        if len(self._events) > MOST_EVENTS:
            self._dropped += MOST_EVENTS // 2
            del self._events[: MOST_EVENTS // 2]

    def since(self, position: int) -> tuple[int, list[Event]]:
        """Return the position for the next call, and the events from `position` on."""
        return self._dropped + len(self._events), self._events[max(0, position - self._dropped) :]

    def asked_offsets(self, request: Any) -> Iterator[tuple[str, list[Place]]]:
        """The groups and the partitions of an OffsetFetch request, for each of its topics."""
        for group in request.groups or [request]:
            for topic in group.topics or ():
                name = topic.name or self.topics.get(getattr(topic, "topic_id", b""), "")
                yield group.group_id, [(name, number) for number in topic.partition_indexes]

    def forget(self) -> None:
        """Drop the events and the offsets, because their topics are deleted."""
        self._dropped += len(self._events)
        self._events.clear()
        self.committed.clear()
        self.committers.clear()
        self.in_transactions.clear()
        self.backlog = Backlog()


class Frames:
    """One direction of a connection."""

    def __init__(self) -> None:
        self._rest = bytearray()
        self.is_kafka = True

    def add(self, data: bytes) -> Iterator[bytes]:
        """Yield the frames that these bytes complete, with their sizes."""
        rest = self._rest
        if self.is_kafka:
            rest += data
        while len(rest) >= SIZE_BYTES:
            try:
                end = SIZE_BYTES + frame_size(rest)
            except ProtocolError:
                self.is_kafka = False
                rest.clear()
                return
            if len(rest) < end:
                return
            frame = bytes(rest[:end])
            del rest[:end]
            yield frame


class Conversation:
    """One connection of `actor`."""

    def __init__(self, traffic: Traffic, actor: str) -> None:
        self.waiting: deque[Exchange] = deque(maxlen=MOST_WAITING)
        """The requests without an answer."""
        self._traffic = traffic
        self._actor = actor
        self._requests, self._answers = Frames(), Frames()
        self._positions: dict[Place, int] = {}
        """The offsets that the client has asked for. In a fetch session, it does not repeat them."""

    def sent(self, data: bytes) -> list[Exchange]:
        """Read bytes of the client. Return the requests that are complete now."""
        found = []
        for sized in self._requests.add(data):
            frame = memoryview(sized)[SIZE_BYTES:]
            with suppress(*_UNREADABLE):  # such as a token of SASL, which has no header
                exchange = Exchange(*_HEADER.unpack_from(frame))
                if exchange.key in DECODED or exchange.key in OF_BACKLOG:
                    exchange.request = decode_request(frame)[4]
                    self._asked(exchange)
                    self._asked_of_backlog(exchange)
                found.append(exchange)
        self.waiting += found
        return found

    def answered(self, data: bytes) -> list[Exchange]:
        """Read bytes of the broker. Return the requests whose answers are complete now."""
        found = []
        for sized in self._answers.add(data):
            frame = memoryview(sized)[SIZE_BYTES:]
            number = int.from_bytes(frame[:4], "big", signed=True)
            if any(one.correlation_id == number for one in self.waiting):
                while (exchange := self.waiting.popleft()).correlation_id != number:
                    pass  # answers keep the order of the requests, so this one gets none
                with suppress(*_UNREADABLE):
                    if exchange.key in DECODED or exchange.key in {api_keys.SHARE_ACKNOWLEDGE, api_keys.LIST_OFFSETS}:
                        exchange.answer = decode_response(exchange.key, exchange.version, frame)[1]
                        self._learn_acknowledgements(exchange)
                        self._learn(exchange)
                    found.append(exchange)
        return found

    def _asked(self, exchange: Exchange) -> None:
        request = exchange.request
        if exchange.key == api_keys.FETCH:
            exchange.offsets = {place: part.fetch_offset for place, part in self._partitions(request.topics)}
            exchange.places = list(exchange.offsets)
            self._positions |= exchange.offsets
        elif exchange.key == api_keys.SHARE_FETCH:
            exchange.places = [place for place, _ in self._partitions(request.topics)]
        elif exchange.key == api_keys.PRODUCE:
            self._sending(exchange)
        elif exchange.key == api_keys.OFFSET_COMMIT:
            exchange.places = [
                place
                for place, part in self._partitions(request.topics)
                if self._traffic.committed.get((request.group_id, place)) != part.committed_offset
            ]

    def _sending(self, exchange: Exchange) -> None:
        """Count the records of a produce, and drop them, because a request without acknowledgements is kept for long."""
        for topic in exchange.request.topic_data:
            for part in topic.partition_data:
                place, count = (self._name(topic), part.index), 0
                with suppress(*_UNREADABLE):
                    count = sum(end - first for _, _, _, first, end, *_ in batches.split(part.records or b"", ()))
                exchange.offsets[place], part.records = count, None
                if not exchange.request.acks:
                    self._traffic.note(self._actor, "noted", f"produces to {place[0]} without an acknowledgement")
        exchange.places = list(exchange.offsets)

    def _stored(self, exchange: Exchange) -> None:
        for topic in exchange.answer.responses:
            for part in topic.partition_responses:
                name, first = self._name(topic), part.base_offset
                if part.error_code:
                    words = f"tries to produce to {name}, but Kafka answers {name_of_code(part.error_code)}"
                    self._traffic.note(self._actor, "noted", words)
                else:
                    end = first + exchange.offsets.get((name, part.index), 0)
                    self._traffic.note(self._actor, "produced", name, ("", part.index), first, end)

    def _learn(self, exchange: Exchange) -> None:
        request, answer, traffic = exchange.request, exchange.answer, self._traffic
        match exchange.key:
            case api_keys.METADATA:
                traffic.topics |= {topic.topic_id: topic.name for topic in answer.topics if topic.name}
            case api_keys.FETCH | api_keys.SHARE_FETCH:
                exchange.places = []
                for place, part in self._partitions(answer.responses):
                    for first, end in self._delivered(exchange.key, place, part):
                        traffic.note(self._actor, "delivered", "", place, first, end)
                        shared = exchange.key == api_keys.SHARE_FETCH
                        traffic.backlog.delivered(self._actor, place, first, end, shared=shared)
                        exchange.places.append(place)
            case api_keys.LIST_OFFSETS:
                asked = {place for place, part in self._partitions(request.topics) if part.timestamp == LATEST}
                served = {place for place, part in self._partitions(answer.topics) if not part.error_code}
                traffic.backlog.polled(self._actor, asked & served)
            case api_keys.PRODUCE:
                self._stored(exchange)
            case api_keys.OFFSET_COMMIT:
                self._commit(self._accepted(request, answer))
            case api_keys.TXN_OFFSET_COMMIT:
                traffic.in_transactions.setdefault(request.transactional_id, {}).update(self._accepted(request, answer))
            case api_keys.END_TXN | api_keys.INIT_PRODUCER_ID if not answer.error_code:
                offsets = traffic.in_transactions.pop(request.transactional_id, {})
                if exchange.key == api_keys.END_TXN and request.committed:
                    self._commit(offsets)
                elif exchange.key == api_keys.END_TXN:
                    traffic.note(self._actor, "noted", "aborts its transaction")

    def _delivered(self, key: int, place: Place, part: Any) -> list[tuple[int, int]]:
        """The ranges of offsets that a consumer sees in the answer to a fetch."""
        if key == api_keys.SHARE_FETCH:
            return [(one.first_offset, one.last_offset + 1) for one in part.acquired_records]
        found = batches.split(part.records or b"", part.aborted_transactions or ())
        ranges = [(first, end) for _, _, _, first, end, _, _, visible in found if visible]
        return [(max(ranges[0][0], self._positions.get(place, 0)), ranges[-1][1])] if ranges else []

    def _accepted(self, request: Any, answer: Any) -> dict[tuple[str, Place], int]:
        """Return the offsets of a commit that Kafka has accepted, and note the others."""
        errors = {place: part.error_code for place, part in self._partitions(answer.topics)}
        found = {}
        for place, part in self._partitions(request.topics):
            if error := errors.get(place):
                self._traffic.note(self._actor, "refused", name_of_code(error), place, end=part.committed_offset)
            else:
                found[request.group_id, place] = part.committed_offset
        return found

    def _commit(self, offsets: dict[tuple[str, Place], int]) -> None:
        """A timer repeats the commit of its own actor. The same offset from another one is news: both may have done the work."""
        traffic = self._traffic
        for key, offset in offsets.items():
            if (traffic.committed.get(key), traffic.committers.get(key)) != (offset, self._actor):
                traffic.committed[key], traffic.committers[key] = offset, self._actor
                traffic.note(self._actor, "committed", *key, end=offset)

    def _name(self, topic: Any) -> str:
        name = getattr(topic, "name", "") or getattr(topic, "topic", "")
        return name or self._traffic.topics.get(topic.topic_id, "")

    def _asked_of_backlog(self, exchange: Exchange) -> None:
        request, backlog = exchange.request, self._traffic.backlog
        if exchange.key == api_keys.FETCH:
            backlog.fetches(self._actor, exchange.offsets)
        elif exchange.key == api_keys.SHARE_FETCH:
            backlog.fetches_shared(self._actor, exchange.places)
        elif exchange.key == api_keys.OFFSET_FETCH:
            for _, places in self._traffic.asked_offsets(request):
                backlog.assigned(self._actor, places)

    def _learn_acknowledgements(self, exchange: Exchange) -> None:
        if exchange.key not in {api_keys.SHARE_FETCH, api_keys.SHARE_ACKNOWLEDGE} or exchange.answer.error_code:
            return
        field = "acknowledge_error_code" if exchange.key == api_keys.SHARE_FETCH else "error_code"
        refused = {place for place, part in self._partitions(exchange.answer.responses) if getattr(part, field)}
        for place, part in self._partitions(exchange.request.topics):
            for batch in () if place in refused else part.acknowledgement_batches:
                offsets = range(batch.first_offset, batch.last_offset + 1)
                kinds = zip(offsets, cycle(batch.acknowledge_types))  # one type may stand for all offsets
                self._traffic.backlog.acknowledged(
                    place, (one for one, kind in kinds if kind in FINAL_ACKNOWLEDGEMENTS)
                )

    def _partitions(self, topics: list[Any]) -> Iterator[tuple[Place, Any]]:
        """The APIs and their versions name topics and partitions in different ways."""
        for topic in topics:
            name = self._name(topic)
            for part in topic.partitions:
                yield (name, part.partition_index if hasattr(part, "partition_index") else part.partition), part
