"""Fetch sessions (KIP-227): the broker remembers the partitions of a consumer, so a request has only changes.

A session has a list of partitions, with the last request and the last response for each. Requests and responses have
increasing epochs. If an epoch is wrong, the request is refused and the client starts again. This module does not read
logs: it converts a request to the partitions to read (`FetchContext`), and the result to the response.

Sessions do not belong to a connection. A session ends when it is closed or empty, or when a new session needs its
slot. There are `max.incremental.fetch.session.cache.slots` slots.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from typing import Final, TypeAlias

import attrs

from tautolog.core.errors import require
from tautolog.core.runtime.ports import Chance
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.protocol.messages.fetch import (
    FetchableTopicResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    PartitionData,
)

NO_SESSION: Final = 0
INITIAL_EPOCH: Final = 0
FINAL_EPOCH: Final = -1
LAST_EPOCH: Final = 2**31 - 1
EVICTION_MS: Final = 120_000
"""A new session may replace one that was unused for this time, or a smaller one that is older than this time."""
MOST_PARTITIONS: Final = 100_000
"""The partitions of one session. Small requests could add unknown partitions without end, and each later one would look at all."""

Key: TypeAlias = tuple[str | bytes, int]
"""The key of a partition in a session: the topic id or the topic name, depending on the requests, and the index."""


class CachedPartition:
    """One partition to read: the last request and the last response.

    `topic` is None while the topic id is unknown.
    """

    __slots__ = ("high_watermark", "index", "log_start_offset", "request", "topic", "topic_id")

    def __init__(self, topic: str | None, topic_id: bytes, request: FetchPartition) -> None:
        self.topic = topic
        self.topic_id = topic_id
        self.index = request.partition
        self.request = request
        self.high_watermark = -1
        self.log_start_offset = -1

    def changed(self, data: PartitionData) -> bool:
        """Return whether the response must contain this partition.

        It has records, an error, a divergence, a new offset, or a replica that the consumer must read from instead.
        """
        if data.error_code:
            self.high_watermark = -1  # so that the partition is in the first response after the error
            return True
        moved = data.high_watermark != self.high_watermark or data.log_start_offset != self.log_start_offset
        if moved:
            self.high_watermark = data.high_watermark
            self.log_start_offset = data.log_start_offset
        return moved or bool(data.records) or data.diverging_epoch.end_offset >= 0 or data.preferred_read_replica >= 0


Results: TypeAlias = list[tuple[CachedPartition, PartitionData]]
"""The result for each partition, in the order of the response."""


class FetchSession:
    """One session. It is `settled` if it was older than `EVICTION_MS` at its last use, when it had `size` partitions."""

    __slots__ = ("by_id", "created_ms", "epoch", "id", "partitions", "settled", "size", "used_ms")

    def __init__(self, session_id: int, partitions: dict[Key, CachedPartition], now_ms: int, *, by_id: bool) -> None:
        self.id = session_id
        self.partitions = partitions
        self.by_id = by_id
        self.epoch = INITIAL_EPOCH + 1
        self.created_ms = self.used_ms = now_ms
        self.size = len(partitions)
        self.settled = False


@attrs.define(eq=False)
class FetchContext:
    """The partitions that one request reads, including those that only its session remembers."""

    partitions: dict[Key, CachedPartition]
    by_id: bool
    """Whether the request names topics by their ids."""
    session: FetchSession | None = None
    """None for a full fetch."""
    epoch: int | None = None
    """The epoch that the session must still have when the response is built."""
    starts: bool = False
    """Whether a full fetch asks for a new session."""


class FetchSessions:
    """All fetch sessions of one broker. `slots` returns their maximal number, `chance` gives their ids."""

    def __init__(self, chance: Chance, slots: Callable[[], int]) -> None:
        self._chance = chance
        self._slots = slots
        self._sessions: OrderedDict[int, FetchSession] = OrderedDict()  # least recently used first
        self._settled: dict[int, OrderedDict[int, FetchSession]] = {}  # by size

    def __len__(self) -> int:
        return len(self._sessions)

    def take(self, body: FetchRequest, version: int, now_ms: int) -> FetchContext | ErrorCode:
        """Update the session with a request, and return what to read. Return the error if the session cannot be used."""
        by_id = version >= 13
        epoch = body.session_epoch
        if epoch in {INITIAL_EPOCH, FINAL_EPOCH}:
            if body.session_id in self._sessions:
                self._close(self._sessions[body.session_id])
            return FetchContext(_merge({}, body, by_id=by_id), by_id, starts=epoch == INITIAL_EPOCH)
        session = self._sessions.get(body.session_id)
        if session is None:
            return ErrorCode.FETCH_SESSION_ID_NOT_FOUND
        if session.epoch != epoch:
            return ErrorCode.INVALID_FETCH_SESSION_EPOCH
        if session.by_id != by_id:
            return ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR
        _merge(session.partitions, body, by_id=by_id)
        for topic in body.forgotten_topics_data:
            for index in topic.partitions:
                session.partitions.pop((topic.topic_id if by_id else topic.topic, index), None)
        session.epoch = 1 if epoch == LAST_EPOCH else epoch + 1  # even if it ends, because a fetch may still wait in it
        if len(session.partitions) > MOST_PARTITIONS:
            self._close(session)
            return ErrorCode.FETCH_SESSION_ID_NOT_FOUND
        if not session.partitions:
            self._close(session)
            return FetchContext(_merge({}, body, by_id=by_id), by_id)
        self._touch(session, now_ms)
        return FetchContext(session.partitions, by_id, session, session.epoch)

    def respond(self, context: FetchContext, found: Results, now_ms: int) -> FetchResponse:
        """Return the response: all partitions, or only the changed ones in an incremental request."""
        session = context.session
        if session is None:
            opened = (
                self._open(context.partitions, found, now_ms, by_id=context.by_id) if context.starts else NO_SESSION
            )
            return FetchResponse(0, ErrorCode.NONE, opened, grouped(found), [])
        if session.epoch != context.epoch:  # another request of the same session came while this one waited
            return FetchResponse(0, ErrorCode.INVALID_FETCH_SESSION_EPOCH, session.id, [], [])
        changed = [(cached, data) for cached, data in found if cached.changed(data)]
        for cached, data in changed:
            if data.records:  # a partition with records comes last next time, so that all partitions are read
                key: Key = (cached.topic_id if session.by_id else cached.topic or "", cached.index)
                session.partitions[key] = session.partitions.pop(key)
        return FetchResponse(0, ErrorCode.NONE, session.id, grouped(changed), [])

    def _open(self, partitions: dict[Key, CachedPartition], found: Results, now_ms: int, *, by_id: bool) -> int:
        """Start a session with these partitions, and return its id. Return `NO_SESSION` if there is no free slot."""
        if len(partitions) > MOST_PARTITIONS:
            return NO_SESSION
        if len(self._sessions) >= self._slots() and not self._evict(len(partitions), now_ms):
            return NO_SESSION
        for partition, data in found:
            partition.high_watermark = data.high_watermark
            partition.log_start_offset = data.log_start_offset
        session_id = NO_SESSION
        while session_id == NO_SESSION or session_id in self._sessions:
            session_id = 1 + self._chance.below(2**31 - 1)
        self._sessions[session_id] = FetchSession(session_id, partitions, now_ms, by_id=by_id)
        return session_id

    def _touch(self, session: FetchSession, now_ms: int) -> None:
        session.used_ms = now_ms
        self._sessions.move_to_end(session.id)
        settled = now_ms - session.created_ms > EVICTION_MS
        if session.size != len(session.partitions) or session.settled != settled:
            self._unsettle(session)
            session.size, session.settled = len(session.partitions), settled
            if settled:
                self._settled.setdefault(session.size, OrderedDict())[session.id] = session

    def _unsettle(self, session: FetchSession) -> None:
        if session.settled:
            del self._settled[session.size][session.id]
            if not self._settled[session.size]:
                del self._settled[session.size]

    def _close(self, session: FetchSession) -> None:
        self._unsettle(session)
        del self._sessions[session.id]

    def _evict(self, size: int, now_ms: int) -> bool:
        """Free a slot for a session with `size` partitions: evict an unused session, or else the smallest settled one if it is smaller."""
        if not self._sessions:
            return False
        victim = next(iter(self._sessions.values()))
        if now_ms - victim.used_ms <= EVICTION_MS:
            smallest = min(self._settled, default=size)
            if smallest >= size:
                return False
            victim = next(iter(self._settled[smallest].values()))
        self._close(victim)
        return True

    def check_invariants(self) -> None:
        """The index for evictions agrees with the sessions."""
        indexed = {(size, session_id) for size, sessions in self._settled.items() for session_id in sessions}
        settled = {(session.size, session.id) for session in self._sessions.values() if session.settled}
        require(indexed == settled, "exactly the old fetch sessions can be evicted by size", sorted(indexed ^ settled))


def grouped(found: Results) -> list[FetchableTopicResponse]:
    """Group neighbouring partitions of the same topic."""
    topics: list[FetchableTopicResponse] = []
    topic: str | None = None
    topic_id = ZERO_UUID
    for cached, data in found:
        if not topics or cached.topic != topic or cached.topic_id != topic_id:
            topic, topic_id = cached.topic, cached.topic_id
            topics.append(FetchableTopicResponse(topic or "", topic_id, [data]))
        else:
            topics[-1].partitions.append(data)
    return topics


def _merge(partitions: dict[Key, CachedPartition], body: FetchRequest, *, by_id: bool) -> dict[Key, CachedPartition]:
    """Add the positions of a request to `partitions`, and return them. If a partition occurs twice, the last position counts."""
    for topic in body.topics:
        name, topic_id = (None, topic.topic_id) if by_id else (topic.topic, ZERO_UUID)
        for position in topic.partitions:
            key: Key = topic_id if by_id else topic.topic, position.partition
            if key in partitions:
                partitions[key].request = position
            else:
                partitions[key] = CachedPartition(name, topic_id, position)
    return partitions
