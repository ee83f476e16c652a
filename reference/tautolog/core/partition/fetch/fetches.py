"""Handles the fetches of consumers: reads the records, or waits for new ones.

A fetch waits until there are `min_bytes` of new records, until a partition changes its leader or is deleted, or
until `max_wait_ms` have passed. Then all partitions are read again. A fetch with an error gets its answer
immediately. Its fetch session stays when its connection ends, until it is evicted.

`min_bytes` is for a consumer that has read all records. A read can stop earlier: at a limit, at the end of a segment, or before records
that must come from a disk. No append would announce the records after it, so such a fetch is answered although it has fewer bytes.

Records from the object store end the wait when they arrive, as in Kafka. A fetch that has no other records waits for them for at least
`remote.fetch.max.wait.ms`. It never delays local records: the next fetch gets the remote ones. The same holds for
records that are not in the page cache, and for a large batch without room (`large_batches`), with `DISK_WAIT_MS`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import attrs

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.log.log import Log
from tautolog.core.metadata.publisher import Changes, Metadata
from tautolog.core.partition.fetch import read_ahead
from tautolog.core.partition.fetch.large_batches import LargeBatches
from tautolog.core.partition.fetch.reads import at_end, from_disk, read_partition, stops_early, with_news
from tautolog.core.partition.fetch.sessions import Asked, FetchSessions, Found, Wanted
from tautolog.core.partition.fetch.shared_reads import SharedReads
from tautolog.core.partition.fetch.waiting import WaitingFetches, Watched
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.replicas import Replicas
from tautolog.core.partition.results import NO_DIVERGENCE, NO_LEADER, NO_SNAPSHOT, failed
from tautolog.core.quotas import CONSUMED, Quotas
from tautolog.core.remote.turns import RemoteTurns
from tautolog.core.runtime.node import Peer, Request, Token
from tautolog.core.runtime.queues import SHARE_BYTES, LargeBatch
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.encoder import SEPARATE
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.fetch import (
    FetchPartition,
    FetchRequest,
    FetchResponse,
    LeaderIdAndEpoch,
    NodeEndpoint,
    PartitionData,
)

READ_COMMITTED: Final = 1
BY_RACK: Final = "org.apache.kafka.common.replica.RackAwareReplicaSelector"
"""The value of `replica.selector.class` that sends consumers to a replica in their rack."""
NO_REPLICA: Final = -1
LARGEST_ANSWER: Final = 64 << 20
"""The records in one answer, whatever `fetch.max.bytes` allows. Only a single batch may be larger."""
REMOTE_WAIT: Final = "remote.fetch.max.wait.ms"
DISK_WAIT_MS: Final = 5000
"""Kafka answers only after its disk, so a client may take an answer without records for the end of the log."""
_FOLLOWERS_SINCE: Final = 11
_NAMES_LEADER: Final = (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.FENCED_LEADER_EPOCH)


@attrs.define(eq=False)
class Fetch:
    """One request of a consumer."""

    peer: Peer
    client_id: str | None
    may_use: Callable[[str], bool] | None
    """Whether the client may read a topic. None allows all."""
    version: int
    asked: Asked
    replica_id: int
    rack: str
    committed: bool
    """Whether the isolation level is `read_committed`."""
    max_bytes: int
    deadlines_ms: tuple[int, int]
    """When the request arrived, and when its `max_wait_ms` ends."""
    min_bytes: int = 0
    urgent: bool = False
    """Whether the response has an error or a redirection, and so must not wait."""
    taken: dict[Wanted, int] | None = None
    """The bytes that each partition had when the fetch began to wait."""

    # set by `Fetches._resolve`
    positions: dict[Partition, Wanted] = attrs.field(init=False)
    erroneous: Found = attrs.field(init=False)

    # set by each `Fetches._read`
    found: Found = attrs.field(init=False)
    size: int = attrs.field(init=False)
    is_behind: bool = attrs.field(init=False)
    """Whether a read has stopped before the last record that the consumer may read."""
    counts: list[tuple[bytes, int, int]] = attrs.field(init=False)
    """For metrics: the topic id, the bytes and the number of offsets of each read."""
    follow_ups: list[tuple[Log, int, int, int]] = attrs.field(init=False)
    """The reads that the next fetch of this consumer will probably ask for."""
    loading: list[Watched] = attrs.field(init=False)
    """What the fetch waits for besides appends: the object store, the disk, or memory for a large batch."""
    large_batch: LargeBatch | None = attrs.field(init=False)
    lacks_room: bool = attrs.field(init=False)
    turns: RemoteTurns | None = attrs.field(init=False)

    def room(self, partition: Partition) -> int:
        """How many new bytes of a partition the answer can take. A read ends with its segment."""
        wanted = self.positions[partition]
        if wanted.request.fetch_offset < partition.log.segments[-1].base_offset:
            return 0
        return wanted.request.partition_max_bytes - (self.taken.get(wanted, 0) if self.taken else 0)


class Fetches:
    """All waiting fetches and all fetch sessions of one broker."""

    def __init__(
        self, runtime: Runtime, metadata: Metadata, config: BrokerConfig, replicas: Replicas, quotas: Quotas
    ) -> None:
        self._runtime = runtime
        self._metadata = metadata
        self._config = config
        self._replicas = replicas
        self._quotas = quotas
        self._read_ahead = read_ahead.ReadAhead(runtime)
        self._shared_reads = SharedReads()
        self._large_batches = LargeBatches(runtime)
        self.waiting = WaitingFetches(runtime, self._finish)
        self.sessions = FetchSessions(
            runtime.chance, lambda: config.get_int("max.incremental.fetch.session.cache.slots")
        )

    def changed(self, changes: Changes) -> None:
        """The metadata has changed."""
        if changes.deleted:
            self._shared_reads.clear()

    def take(self, peer: Peer, request: Request, body: FetchRequest) -> FetchResponse | None:
        """Answer a fetch. None means that it waits, and the answer comes later through `Runtime.reply`."""
        runtime = self._runtime
        now_ms = runtime.now.monotonic_ms
        version = request.version
        asked = self.sessions.take(body, version, now_ms)
        if isinstance(asked, ErrorCode):
            return FetchResponse(0, asked, 0, [], [])
        quota = self._quotas.most(peer, request.client_id) or LARGEST_ANSWER
        max_bytes = min(LARGEST_ANSWER, body.max_bytes, self._config.get_int("fetch.max.bytes"), quota)
        replica_id = body.replica_id if version < 15 else body.replica_state.replica_id
        committed, deadlines_ms = body.isolation_level == READ_COMMITTED, (now_ms, now_ms + body.max_wait_ms)
        client_id, may_use, rack = request.client_id, request.may_use, body.rack_id
        fetch = Fetch(peer, client_id, may_use, version, asked, replica_id, rack, committed, max_bytes, deadlines_ms)
        self._resolve(fetch)
        self._read(fetch)
        fetch.min_bytes = min(body.min_bytes, fetch.max_bytes)
        return None if self._waits(fetch, request.token) else self._answer(fetch)

    def _waits(self, fetch: Fetch, token: Token) -> bool:
        """Let a fetch wait after its `_read`, unless its answer is due."""
        lacking, (came_ms, deadline_ms) = fetch.min_bytes - fetch.size, fetch.deadlines_ms
        if fetch.is_behind and fetch.size:
            return False
        if fetch.loading and not fetch.size:  # or a client that never waits would ask without a pause
            lacking, deadline_ms = max(lacking, 1), max(deadline_ms, came_ms + self._config.get_int(REMOTE_WAIT))
            if from_disk(fetch.loading) or fetch.lacks_room:
                lacking, deadline_ms = 1, max(deadline_ms, came_ms + DISK_WAIT_MS)
        if fetch.urgent or lacking <= 0 or deadline_ms <= self._runtime.now.monotonic_ms or not fetch.positions:
            return False
        waiting = self.waiting.add(
            fetch, fetch.peer.connection, token, lacking=lacking, committed=fetch.committed, deadline_ms=deadline_ms
        )
        waiting.watch(fetch.positions)
        if fetch.loading:
            waiting.watch(fetch.loading)
        if fetch.found:
            fetch.taken = {wanted: len(data.records) for wanted, data in fetch.found if data.records}
            fetch.found, fetch.large_batch = [], None  # holds no records while it waits
        return True

    def _finish(self, fetch: Fetch, _: int, token: Token) -> None:
        """Answer a fetch that waited. The client may have lost a permission in this time."""
        if fetch.may_use is not None:
            self._resolve(fetch)
        self._read(fetch)
        # An index has arrived, for example, and its batches come next.
        if not (fetch.loading and not fetch.size and self._waits(fetch, token)):
            self._runtime.reply(token, self._answer(fetch))

    def _resolve(self, fetch: Fetch) -> None:
        """Separate known partitions from unknown and forbidden ones, and find the topics of topic ids."""
        partitions = self._replicas.partitions
        fetch.positions, fetch.erroneous = {}, []
        by_id, may_use, named_by_id = self._metadata.image.by_id, fetch.may_use, fetch.asked.by_id
        for wanted in fetch.asked.wanted.values():
            if wanted.topic is None:
                topic = by_id.get(wanted.topic_id)
                if topic is None:
                    fetch.erroneous.append((wanted, _unknown(wanted.index, ErrorCode.UNKNOWN_TOPIC_ID)))
                    continue
                wanted.topic = topic.name
            if may_use is not None and not may_use(wanted.topic):
                fetch.erroneous.append((wanted, _unknown(wanted.index, ErrorCode.TOPIC_AUTHORIZATION_FAILED)))
            elif (partition := partitions.get((wanted.topic, wanted.index))) is None:
                missing = self._replicas.missing(wanted.topic, wanted.index)
                elsewhere = missing is ErrorCode.NOT_LEADER_OR_FOLLOWER
                fetch.urgent = fetch.urgent or elsewhere
                fetch.erroneous.append((wanted, (failed if elsewhere else _unknown)(wanted.index, missing)))
            elif named_by_id and partition.topic_id != wanted.topic_id:  # a session has outlived its topic
                fetch.urgent = True
                fetch.erroneous.append((wanted, failed(wanted.index, ErrorCode.INCONSISTENT_TOPIC_ID)))
            else:
                fetch.positions[partition] = wanted

    def _read(self, fetch: Fetch) -> None:
        """Read each partition in order, within the limits. Only the first batch may be larger than the limits.

        Partitions without new records are left to `_with_idle`, because the fetch may wait, and its session may omit them.
        """
        partitions = self._replicas.partitions
        fetch.max_bytes = self._runtime.kept_answers.room(fetch.peer.connection, fetch.max_bytes)
        left = fetch.max_bytes
        size = unused = 0
        found = fetch.found = []
        fetch.counts, fetch.follow_ups, fetch.loading, fetch.turns, fetch.is_behind = [], [], [], None, False
        fetch.large_batch, fetch.lacks_room = None, False
        plain = fetch.replica_id < 0 and not fetch.rack
        for wanted in with_news(fetch.positions) if plain else fetch.positions.values():
            request = wanted.request
            partition = partitions.get((wanted.topic or "", wanted.index))
            if partition is None or partition not in fetch.positions:  # it was closed while the fetch waited
                data = failed(wanted.index, self._replicas.missing(wanted.topic or "", wanted.index))
            else:
                limit = min(request.partition_max_bytes, left)
                read = self._read_shared if plain and partition.leader == partition.node_id else self._read_one
                data = read(fetch, partition, request, limit, at_least_one=not size and not fetch.lacks_room)
                if data.records:
                    size += len(data.records)
                    left -= len(data.records)
                elif (
                    size or fetch.lacks_room
                ) and partition.log.start_offset <= request.fetch_offset < data.last_stable_offset:
                    unused += max(limit, 0)  # it has read the start of a batch that does not fit
                    left = 0 if unused > LARGEST_ANSWER else left
            if data.error_code or data.diverging_epoch is not NO_DIVERGENCE:
                fetch.urgent = True
            found.append((wanted, data))
        fetch.size = size

    def _read_shared(
        self, fetch: Fetch, partition: Partition, request: FetchPartition, limit: int, *, at_least_one: bool
    ) -> PartitionData:
        """`_read_one`, unless another consumer has just read the same records."""
        log, now_ms = partition.log, self._runtime.now.monotonic_ms
        data = self._shared_reads.find(partition, request, limit, now_ms, committed=fetch.committed)
        if data is not None:
            if self._runtime.traffic is not None:
                offsets = _end(fetch, data) - request.fetch_offset
                fetch.counts.append((partition.topic_id, len(data.records or b""), offsets))
            return data
        data = self._read_one(fetch, partition, request, limit, at_least_one=at_least_one)
        is_small = data.records and len(data.records) < SEPARATE
        if is_small and request.fetch_offset >= log.start_offset and log.reader.read_end == _end(fetch, data):
            return self._shared_reads.add(partition, request, data, now_ms, committed=fetch.committed)
        return data

    def _read_one(
        self, fetch: Fetch, partition: Partition, request: FetchPartition, limit: int, *, at_least_one: bool
    ) -> PartitionData:
        reader = self._preferred(partition, request.fetch_offset, fetch.rack) if fetch.rack else NO_REPLICA
        if request.fetch_offset < partition.log.start_offset and fetch.turns is None:
            fetch.turns = self._turns(fetch)
        data = read_partition(
            partition,
            request,
            0 if reader >= 0 else limit,
            fetch.turns or self._replicas.remote_reads,
            fetch.loading,
            at_least_one=at_least_one and reader < 0,
            committed=fetch.committed,
            connection=fetch.peer.connection,
            replica_id=fetch.replica_id,
            from_follower=fetch.version >= _FOLLOWERS_SINCE,
        )
        if data.records and (size := len(data.records)) > limit and size > SHARE_BYTES:
            fetch.large_batch = self._large_batches.admit(fetch.peer, partition, data.records, fetch.loading)
            fetch.lacks_room = fetch.large_batch is None
            data.records = b"" if fetch.large_batch is None else fetch.large_batch.records
        if reader >= 0 and not data.error_code:
            data.preferred_read_replica = reader
            fetch.urgent = True
        if stops_early(partition, request.fetch_offset, data, committed=fetch.committed):
            fetch.is_behind = True
        if data.records:
            self._note_read(fetch, partition, request, data)
        return data

    def _turns(self, fetch: Fetch) -> RemoteTurns:
        positions = []
        for wanted in fetch.positions.values():
            partition = self._replicas.partitions.get((wanted.topic or "", wanted.index))
            if partition is not None and wanted.request.fetch_offset < partition.log.start_offset:
                positions.append((partition, wanted.request.fetch_offset))
        return RemoteTurns(self._replicas.remote_reads, positions, fetch.max_bytes)

    def _note_read(self, fetch: Fetch, partition: Partition, request: FetchPartition, data: PartitionData) -> None:
        """Keep what `_answer` needs to know of the last read of this partition's log."""
        log, size, limit = partition.log, len(data.records or b""), request.partition_max_bytes
        is_old = request.fetch_offset < log.start_offset
        if self._runtime.traffic is not None:
            read_end = self._replicas.remote_reads.read_end if is_old else log.reader.read_end
            fetch.counts.append((partition.topic_id, size, max(read_end - request.fetch_offset, 0)))
        if not is_old and self._runtime.limits.least_read_ahead_bytes <= size <= limit <= read_ahead.LARGEST:
            end = _end(fetch, data)
            # A consumer near the end would get more with its own read.
            if end - log.reader.read_end >= log.reader.read_end - request.fetch_offset:
                fetch.follow_ups.append((log, log.reader.read_end, limit, end))

    def _with_idle(self, fetch: Fetch) -> Found:
        """Return the results of `_read` and those of the other partitions, unless the session has already told their offsets."""
        results, committed = dict(fetch.found), fetch.committed
        return [
            (wanted, results[wanted] if wanted in results else at_end(partition, committed=committed))
            for partition, wanted in fetch.positions.items()
            if wanted.high_watermark != partition.log.high_watermark
            or wanted in results
            or wanted.log_start_offset != partition.log_start_offset
        ]

    def _preferred(self, partition: Partition, offset: int, rack: str) -> int:
        """Return the replica in the consumer's rack, or `NO_REPLICA` if the consumer reads from this broker (KIP-392)."""
        if (
            not partition.leads
            or partition.in_sync is None
            or self._config.get_str("replica.selector.class") != BY_RACK
        ):
            return NO_REPLICA
        brokers = self._metadata.image.brokers
        near = [node for node in partition.isr if node in brokers and brokers[node].rack == rack]
        if partition.node_id in near:
            return NO_REPLICA
        ends = {node: known.end_offset for node, known in partition.in_sync.progress.items() if node in near}
        return max((node for node, end in ends.items() if end >= offset), key=ends.__getitem__, default=NO_REPLICA)

    def _answer(self, fetch: Fetch) -> FetchResponse:
        found = fetch.found if len(fetch.found) == len(fetch.positions) else self._with_idle(fetch)
        response = self.sessions.respond(fetch.asked, found + fetch.erroneous, self._runtime.now.monotonic_ms)
        if fetch.follow_ups and 2 * fetch.size <= fetch.max_bytes:  # else the next answer may have other partitions
            for follow_up in fetch.follow_ups:
                self._read_ahead.expect(fetch.peer.connection, *follow_up)
        self._runtime.kept_answers.answering(fetch.peer, fetch.size, fetch.large_batch)
        response.throttle_time_ms = self._quotas.count(CONSUMED, fetch.peer, fetch.client_id, fetch.size)
        if (traffic := self._runtime.traffic) is not None:
            for topic_id, size, messages in fetch.counts:
                traffic[topic_id].sent(size, messages)
        if fetch.urgent:
            self._explain(fetch, response)
        return response

    def _explain(self, fetch: Fetch, response: FetchResponse) -> None:
        """Convert error codes for old clients, and name the leader for new ones."""
        endpoints: dict[int, NodeEndpoint] = {}
        for wanted, data in fetch.found + fetch.erroneous:
            if data.error_code == ErrorCode.KAFKA_STORAGE_ERROR and fetch.version <= 5:
                data.error_code = ErrorCode.NOT_LEADER_OR_FOLLOWER
            if fetch.version < 16 or data.error_code not in _NAMES_LEADER:
                continue
            topic = self._metadata.image.topics.get(wanted.topic or "")
            if topic is not None and wanted.index < len(topic.partitions):
                state = topic.partitions[wanted.index]
                data.current_leader = LeaderIdAndEpoch(state.leader, state.leader_epoch)
                leader = self._metadata.image.brokers.get(state.leader)
                address = None if leader is None else leader.endpoint(fetch.peer.listener)
                if leader is not None and address is not None:
                    endpoints[state.leader] = NodeEndpoint(state.leader, *address, leader.rack)
        response.node_endpoints = list(endpoints.values())

    def check_invariants(self) -> None:
        """Check the sessions and the waiting fetches."""
        self.sessions.check_invariants()
        self.waiting.check_invariants()


def _end(fetch: Fetch, data: PartitionData) -> int:
    """The offset up to which this consumer may read."""
    return data.last_stable_offset if fetch.committed else data.high_watermark


def _unknown(index: int, error: ErrorCode) -> PartitionData:
    """Return the answer for an unknown partition. Its list of aborted transactions is empty, as in Kafka."""
    return PartitionData(index, error, -1, -1, -1, NO_DIVERGENCE, NO_LEADER, NO_SNAPSHOT, [], -1, b"")
