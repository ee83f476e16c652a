"""The short path for the fetch of a consumer that has caught up, and has no fetch session.

librdkafka and aiokafka name all their partitions in each fetch, and usually one of them has one new batch.
`Fetches` builds objects for each partition, in case it has an error, a limit, a backlog or a session. This path only
checks that none has. The long path takes a fetch session (Java, kafka-python), a rack, a `fetch.min.bytes` other
than 1, an error, and 4 KiB of new records in a partition.

    The short path gives the response that `Fetches` would give, in the same step, or leaves the request to `Fetches`.

It keeps nothing between two requests, so nothing has to invalidate it. It checks the permissions and each partition
when the fetch arrives, and again when its wait ends. The parts of its response come from `at_end` and `SharedReads`,
which compare them with the state of the partition at each use. `tests/properties/core/api/test_short_paths.py`
compares both paths.
"""

from __future__ import annotations

from typing import Final

import attrs

from tautolog.core.partition.fetch.fetches import READ_COMMITTED, Fetch, Fetches
from tautolog.core.partition.fetch.reads import at_end, read_partition, stops_early
from tautolog.core.partition.fetch.sessions import FINAL_EPOCH, NO_SESSION, FetchContext
from tautolog.core.partition.partition import Partition, needed_sync
from tautolog.core.quotas import CONSUMED
from tautolog.core.runtime.node import Peer, Request, Token
from tautolog.protocol.encoder import SEPARATE
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.protocol.messages.fetch import (
    FetchableTopicResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    PartitionData,
)

_IDS_SINCE: Final = 13
_NONE: Final = ErrorCode.NONE


@attrs.define(eq=False)
class CaughtUpFetch:
    """A request on the short path. All its partitions are on this broker, and it names each of them once."""

    peer: Peer
    request: Request
    body: FetchRequest
    arrived_ms: int
    max_bytes: int
    committed: bool
    """Whether the isolation level is `read_committed`."""
    topics: list[tuple[str, bytes, slice]]
    """The name and the id of each topic in the response, and its part of `positions`."""
    positions: dict[Partition, FetchPartition]

    def room(self, _partition: Partition, /) -> int:
        """Any new byte ends the wait."""
        return 0


class CaughtUpFetches(Fetches):
    """`Fetches`, with the short path in front of the two steps of a request: its arrival, and the end of its wait."""

    def take(self, peer: Peer, request: Request, body: FetchRequest) -> None:
        fetch = self._accept(peer, request, body)
        if fetch is None or (read := self._read_new(fetch)) is None:
            super().take(peer, request, body)
        elif body.max_wait_ms <= 0 or (read and any(data.records for data in read.values())):
            self._respond_at_end(fetch, read, request.token)
        else:
            deadline_ms = fetch.arrived_ms + body.max_wait_ms
            waiting = self.waiting.add(
                fetch, peer.connection, request.token, lacking=1, committed=fetch.committed, deadline_ms=deadline_ms
            )
            waiting.watch(fetch.positions)

    def _finish(self, fetch: Fetch | CaughtUpFetch, connection: int, token: Token) -> None:
        if isinstance(fetch, Fetch):
            super()._finish(fetch, connection, token)
        elif (read := self._read_new(fetch)) is None:
            super()._finish(self._for_long_path(fetch), connection, token)
        else:
            self._respond_at_end(fetch, read, token)

    def _accept(self, peer: Peer, request: Request, body: FetchRequest) -> CaughtUpFetch | None:
        """Find the partitions of a request that has no session, and that any record satisfies."""
        if body.session_epoch != FINAL_EPOCH or body.session_id != NO_SESSION or body.min_bytes != 1:
            return None
        if body.rack_id or body.replica_id >= 0 or body.replica_state.replica_id >= 0:
            return None
        open_partitions = self._replicas.partitions
        topics: list[tuple[str, bytes, slice]] = []
        positions: dict[Partition, FetchPartition] = {}
        for topic in body.topics:
            if request.version < _IDS_SINCE:
                name, topic_id = topic.topic, ZERO_UUID
            elif (known := self._metadata.image.by_id.get(topic.topic_id)) is not None:
                name, topic_id = known.name, known.topic_id
            else:
                return None
            if not topic.partitions or (topics and topics[-1][0] == name):  # the response would have fewer topics
                return None
            first = topic.partitions[0]
            partition = open_partitions.get((name, first.partition))
            if partition is None or not _is_near_end(partition, first):
                return None  # a consumer that is behind should not pay for the other partitions
            begin = len(positions)
            for position in topic.partitions:
                partition = open_partitions.get((name, position.partition))
                if partition is None or position.last_fetched_epoch >= 0:
                    return None
                positions[partition] = position
            end = begin + len(topic.partitions)
            if len(positions) < end:  # it names a partition twice
                return None
            topics.append((name, topic_id, slice(begin, end)))
        max_bytes = self._max_bytes(peer, request.client_id, body)
        if not topics or max_bytes < 1:
            return None
        now_ms = self._runtime.now.monotonic_ms
        committed = body.isolation_level == READ_COMMITTED
        return CaughtUpFetch(peer, request, body, now_ms, max_bytes, committed, topics, positions)

    def _read_new(self, fetch: CaughtUpFetch) -> dict[Partition, PartitionData] | None:
        """Return the parts of the partitions that have new records, or None if the fetch needs the long path."""
        if (may_use := fetch.request.may_use) is not None:
            for name, _, _ in fetch.topics:
                if not may_use(name):
                    return None
        responses = self._runtime.kept_answers
        if responses.crowded:
            return None
        # The queue of responses neither limits nor counts so few bytes.
        left = min(fetch.max_bytes, int(responses.least_noted))
        read = {}
        for partition, position in fetch.positions.items():
            if partition.leader != partition.node_id:
                return None
            if position.current_leader_epoch != partition.leader_epoch and position.current_leader_epoch >= 0:
                return None
            if position.fetch_offset != partition.log.local.high_watermark:
                data = self._read_to_end(fetch, partition, position, min(position.partition_max_bytes, left))
                if data is None:
                    return None
                read[partition] = data
                left -= len(data.records or b"")
        return read

    def _read_to_end(
        self, fetch: CaughtUpFetch, partition: Partition, position: FetchPartition, limit: int
    ) -> PartitionData | None:
        """Return the part with all records that the consumer may read, if they are few, and within its limit."""
        now_ms, committed = self._runtime.now.monotonic_ms, fetch.committed
        data = self._shared_reads.find(partition, position, limit, now_ms, committed=committed)
        if data is not None:
            return data
        if not _is_near_end(partition, position, limit):
            return None
        remote_reads, connection = self._replicas.remote_reads, fetch.peer.connection
        data = read_partition(
            partition, position, limit, remote_reads, [], at_least_one=False, committed=committed, connection=connection
        )
        if data.error_code or stops_early(partition, position.fetch_offset, data, committed=committed):
            return None
        return self._shared_reads.add(partition, position, data, now_ms, committed=committed) if data.records else data

    def _respond_at_end(self, fetch: CaughtUpFetch, read: dict[Partition, PartitionData], token: Token) -> None:
        committed, traffic = fetch.committed, self._runtime.traffic
        size = 0
        for partition, data in read.items():
            if data.records:
                size += len(data.records)
                if traffic is not None:
                    end = data.last_stable_offset if committed else data.high_watermark
                    traffic[partition.topic_id].sent(len(data.records), end - fetch.positions[partition].fetch_offset)
        parts = [
            read[partition] if partition in read else at_end(partition, committed=committed)
            for partition in fetch.positions
        ]
        topics = []
        for name, topic_id, of_topic in fetch.topics:
            topics.append(FetchableTopicResponse(name, topic_id, parts[of_topic]))
        throttle_ms = self._quotas.count(CONSUMED, fetch.peer, fetch.request.client_id, size)
        response = FetchResponse(throttle_ms, _NONE, NO_SESSION, topics, [])
        self._runtime.reply(token, response, needed_sync(fetch.positions))

    def _for_long_path(self, waited: CaughtUpFetch) -> Fetch:
        """Return the fetch that would have waited on the long path. It has the partitions of its arrival."""
        context = self.sessions.take(waited.body, waited.request.version, waited.arrived_ms)
        assert isinstance(context, FetchContext), "only a session has errors"
        fetch = Fetch.of(waited.peer, waited.request, waited.body, context, waited.max_bytes, waited.arrived_ms)
        fetch.min_bytes, fetch.erroneous = 1, []
        fetch.positions = dict(zip(waited.positions, context.partitions.values(), strict=True))
        for partition, cached in fetch.positions.items():
            cached.topic = partition.topic
        return fetch


def _is_near_end(partition: Partition, position: FetchPartition, limit: int = SEPARATE) -> bool:
    """Whether the rest of the log is known to be within a limit, and small enough for `SharedReads`."""
    log, offset = partition.log.local, position.fetch_offset
    if offset == log.high_watermark:
        return True
    size = log.reader.bytes_to_end(offset)
    return size is not None and size < SEPARATE and size <= limit and offset >= log.start_offset
