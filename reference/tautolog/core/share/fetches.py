"""Handles ShareFetch and ShareAcknowledge.

A fetch first takes the acknowledgements in its request. Then it acquires records for the member, or waits for them. Records can become
available because a producer wrote them, or because another member released them.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from itertools import takewhile
from typing import Final

import attrs

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.metadata import features
from tautolog.core.metadata.publisher import Changes, Metadata
from tautolog.core.partition.fetch.large_batches import LargeBatches
from tautolog.core.partition.fetch.reads import read_partition, stops_early
from tautolog.core.partition.fetch.waiting import WaitingFetches, Watched
from tautolog.core.partition.partition import Partition
from tautolog.core.quotas import CONSUMED, Quotas
from tautolog.core.remote.reading import RemoteReads
from tautolog.core.runtime.node import MayUse, Peer, Request, Token
from tautolog.core.runtime.queues import SHARE_BYTES, LargeBatch
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.share import in_flight
from tautolog.core.share.acknowledgements import Result, Results, acknowledge
from tautolog.core.share.leader import ShareLeader, SharePartition
from tautolog.core.share.records import Key
from tautolog.core.share.sessions import FINAL_EPOCH, INITIAL_EPOCH, ShareSession, ShareSessions
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import share_acknowledge as acknowledging
from tautolog.protocol.messages import share_fetch as fetching
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.messages.fetch import AbortedTransaction, FetchPartition, PartitionData
from tautolog.protocol.records.batch import batches
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.SHARE

READ_BYTES: Final = 1 << 20
"""The limit for one partition. The members of a group share its records, so a larger answer would make others wait."""
LEAST_READ_BYTES: Final = 64 << 10
STRICT: Final = 1
_NAMES_LEADER: Final = (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.FENCED_LEADER_EPOCH)


@attrs.define(eq=False)
class ShareFetch:
    """One request that wants records. `results` are those of its acknowledgements."""

    session: ShareSession
    request: fetching.ShareFetchRequest
    peer: Peer
    client_id: str | None
    results: Results
    deadline_ms: int
    committed: bool
    forbidden: Callable[[bytes], bool]
    data: dict[TopicIdPartition, fetching.PartitionData] = attrs.field(factory=dict)
    loading: list[Watched] = attrs.field(factory=list)
    """The reads from the object store that this fetch needs, and the room for its large batches."""
    large_batch: LargeBatch | None = None

    def room(self, _partition: Partition, /) -> int:
        """How many new bytes of a partition the answer can take."""
        return min(self.request.max_bytes, READ_BYTES)


class ShareFetches:
    """The share sessions and the waiting fetches of one broker."""

    def __init__(
        self,
        runtime: Runtime,
        metadata: Metadata,
        config: BrokerConfig,
        leader: ShareLeader,
        quotas: Quotas,
    ) -> None:
        self._runtime = runtime
        self._large_batches = LargeBatches(runtime)
        self._metadata = metadata
        self._config = config
        self._quotas = quotas
        self.leader = leader
        self._sessions = ShareSessions()
        self._waiting: WaitingFetches[ShareFetch] = WaitingFetches(runtime, self._finish)

    def forget(self, connection: int) -> None:
        """A connection has ended, and with it its share sessions."""
        self._waiting.forget(connection)
        for session in self._sessions.of_connection(connection):
            self._end(session)

    def changed(self, changes: Changes) -> None:
        """Called after each change of the metadata. All sessions end when share groups are switched off."""
        if features.switched_off(self._metadata.image, "share.version"):
            for session in self._sessions.end_all():  # first all of them: no waiting fetch may get released records
                self._end(session)
        if changes.partitions or changes.deleted:
            self.leader.forget_former()

    def reload(self) -> None:
        """End all sessions and forget all records in flight, because an exception may have left them half changed.

        The members start new sessions, and the leader reads the states from the share coordinators again.
        """
        self._sessions.end_all()
        self.leader.forget_all()

    def _end(self, session: ShareSession) -> None:
        self._sessions.end(session)
        last = not self._sessions.has_group(session.group_id)
        self.leader.end_session(session.group_id, session.member_id, last=last)

    # -- ShareAcknowledge

    def acknowledge(self, request: Request, body: acknowledging.ShareAcknowledgeRequest, listener: str) -> None:
        """Answer when the acknowledgements are stored."""
        session = self._session(body, -1)
        if isinstance(session, ErrorCode):
            self._runtime.reply(request.token, acknowledging.ShareAcknowledgeResponse(0, session))
            return

        def done(results: Results) -> None:
            if body.share_session_epoch == FINAL_EPOCH:
                self._end(session)
            response = acknowledging.ShareAcknowledgeResponse(0, 0, None, self._lock_ms(session.group_id))
            for (topic_id, index), result in results.items():
                leader = acknowledging.LeaderIdAndEpoch(*self._current_leader((topic_id, index), result.error))
                data = acknowledging.PartitionData(index, result.error, result.text, leader)
                if not response.responses or response.responses[-1].topic_id != topic_id:
                    response.responses.append(acknowledging.ShareAcknowledgeTopicResponse(topic_id))
                response.responses[-1].partitions.append(data)
            leaders = {part.current_leader.leader_id for topic in response.responses for part in topic.partitions}
            response.node_endpoints = [acknowledging.NodeEndpoint(*node) for node in self._nodes(leaders, listener)]
            self._runtime.reply(request.token, response)

        forbidden = partial(self._forbidden, request.may_use)
        acknowledge(self.leader, session, body.topics, renews=body.is_renew_ack, forbidden=forbidden, then=done)

    def _forbidden(self, may_use: MayUse | None, topic_id: bytes) -> bool:
        topic = self._metadata.image.by_id.get(topic_id)
        return may_use is not None and topic is not None and not may_use(topic.name)

    def _session(
        self, body: fetching.ShareFetchRequest | acknowledging.ShareAcknowledgeRequest, connection: int
    ) -> ShareSession | ErrorCode:
        """Return the session of a request. A fetch with `connection` can start one."""
        if features.switched_off(self._metadata.image, "share.version"):
            return ErrorCode.UNSUPPORTED_VERSION
        if not body.group_id or not body.member_id:
            return ErrorCode.INVALID_REQUEST
        if body.share_session_epoch != INITIAL_EPOCH:
            return self._sessions.find(body.group_id, body.member_id, body.share_session_epoch)
        if connection < 0:
            return ErrorCode.INVALID_SHARE_SESSION_EPOCH
        most = self._config.get_int("group.share.max.share.sessions")
        return self._sessions.start(body.group_id, body.member_id, connection, most)

    # -- ShareFetch

    def fetch(self, peer: Peer, request: Request, body: fetching.ShareFetchRequest) -> None:
        """Take the acknowledgements. Then answer with acquired records, or later."""
        answers = any(part.acknowledgement_batches for topic in body.topics for part in topic.partitions)
        limits = body.max_wait_ms, body.min_bytes, body.max_bytes, body.max_records
        invalid = (answers and body.share_session_epoch == INITIAL_EPOCH) or (body.is_renew_ack and any(limits))
        session = ErrorCode.INVALID_REQUEST if invalid else self._session(body, peer.connection)
        if isinstance(session, ErrorCode):
            self._runtime.reply(request.token, fetching.ShareFetchResponse(0, session))
            return
        final = body.share_session_epoch == FINAL_EPOCH
        if not final:
            session.wanted |= {
                (topic.topic_id, part.partition_index): None for topic in body.topics for part in topic.partitions
            }
        for topic in body.forgotten_topics_data:
            for index in topic.partitions:
                session.wanted.pop((topic.topic_id, index), None)
        forbidden = partial(self._forbidden, request.may_use)

        def taken(results: Results) -> None:
            deadline_ms = self._runtime.now.monotonic_ms + body.max_wait_ms
            committed = self.leader.setting(session.group_id, "share.isolation.level") == "read_committed"
            fetch = ShareFetch(session, body, peer, request.client_id, results, deadline_ms, committed, forbidden)
            if final:
                self._end(session)
            if final or body.is_renew_ack:
                self._answer(fetch, request.token)
            else:
                self._finish(fetch, peer.connection, request.token)

        acknowledge(self.leader, session, body.topics, renews=body.is_renew_ack, forbidden=forbidden, then=taken)

    def _finish(self, fetch: ShareFetch, connection: int, token: Token) -> None:
        """Acquire records and answer, or wait until there are some."""
        session, body = fetch.session, fetch.request
        if session.ended:
            self._runtime.reply(token, fetching.ShareFetchResponse(0, ErrorCode.SHARE_SESSION_NOT_FOUND))
            return
        found: list[SharePartition] = []
        fetch.data.clear()
        fetch.loading.clear()
        for partition in session.wanted:
            if fetch.forbidden(partition[0]):
                fetch.data[partition] = fetching.PartitionData(partition[1], ErrorCode.TOPIC_AUTHORIZATION_FAILED)
                continue
            shared = self.leader.find(Key(session.group_id, *partition))
            if isinstance(shared, SharePartition):
                found.append(shared)
            else:
                fetch.data[partition] = fetching.PartitionData(partition[1], shared)
        late = self._runtime.now.monotonic_ms >= fetch.deadline_ms
        lacking, remote = min(body.min_bytes, body.max_bytes), self.leader.remote_reads
        if lacking > 1:
            for shared in found:
                data = _read(shared, fetch, body.max_bytes, remote)
                lacking = 0 if _is_behind(shared, fetch, data) else lacking - len(data.records or b"")
        if lacking <= 1 or late or fetch.data:
            self._acquire(fetch, found)
        if fetch.data or late:
            self._answer(fetch, token)
            return
        waiting = self._waiting.add(
            fetch,
            connection,
            token,
            lacking=max(lacking, 1),
            committed=fetch.committed,
            deadline_ms=fetch.deadline_ms,
        )
        waiting.watch(fetch.loading)
        for shared in found:
            waiting.watch([shared])
            if shared.in_flight is not None and shared.in_flight.next_offset() is not None:
                waiting.watch([shared.partition])

    def _acquire(self, fetch: ShareFetch, found: list[SharePartition]) -> None:
        """Read and acquire records, within the limits of the request."""
        body = fetch.request
        left_bytes, left = self._runtime.kept_answers.room(fetch.peer.connection, body.max_bytes), body.max_records
        for shared in found:
            partition = shared.key.topic_id, shared.key.partition
            state = shared.in_flight
            while state is not None and left > 0 and left_bytes > 0:
                offset = state.next_offset()
                max_bytes = min(left_bytes, _likely_bytes(shared, state, left))
                data = _read(shared, fetch, max_bytes, self.leader.remote_reads)
                if data.error_code:
                    fetch.data[partition] = fetching.PartitionData(shared.key.partition, data.error_code)
                if not data.records:
                    break
                large = None
                if len(data.records) > max(left_bytes, SHARE_BYTES):
                    large = self._large_batches.admit(fetch.peer, shared.partition, data.records, fetch.loading)
                    if large is None:
                        break
                    data.records = large.records
                wanted = in_flight.AcquireLimits(
                    fetch.session.member_id, left, body.batch_size, strict=body.share_acquire_mode == STRICT
                )
                log = _log_batches(data.records, data.aborted_transactions, state, left)
                acquired = state.acquire(wanted, log, self._runtime.now.monotonic_ms)
                if acquired:
                    fetch.large_batch = large
                    records = _part(data.records, acquired[0].first_offset, acquired[-1].last_offset)
                    fetch.data[partition] = fetching.PartitionData(
                        shared.key.partition,
                        records=records,
                        acquired_records=[
                            fetching.AcquiredRecords(one.first_offset, one.last_offset, one.deliveries)
                            for one in acquired
                        ],
                    )
                    left_bytes -= len(records)
                    left -= sum(one.last_offset - one.first_offset + 1 for one in acquired)
                    self.leader.watch_locks(shared)
                    # This partition comes last next time.
                    fetch.session.wanted[partition] = fetch.session.wanted.pop(partition, None)
                    break
                if state.next_offset() == offset:
                    break

    def _answer(self, fetch: ShareFetch, token: Token) -> None:
        response = fetching.ShareFetchResponse(0, 0, None, self._lock_ms(fetch.session.group_id))
        data = fetch.data
        # As in Kafka, the first answer is never empty.
        if not data and fetch.request.share_session_epoch == INITIAL_EPOCH:
            data = {partition: fetching.PartitionData(partition[1]) for partition in fetch.session.wanted}
        topics: dict[bytes, fetching.ShareFetchableTopicResponse] = {}
        for partition in data | dict.fromkeys(fetch.results):
            topic_id, index = partition
            part = data.get(partition) or fetching.PartitionData(index)
            result = fetch.results.get(partition, Result())
            part.acknowledge_error_code, part.acknowledge_error_message = result
            part.current_leader = fetching.LeaderIdAndEpoch(
                *self._current_leader(partition, part.error_code or result.error)
            )
            if self._runtime.traffic is not None and part.records:
                acquired = sum(span.last_offset + 1 - span.first_offset for span in part.acquired_records)
                self._runtime.traffic[topic_id].sent(len(part.records), acquired)
            topics.setdefault(topic_id, fetching.ShareFetchableTopicResponse(topic_id)).partitions.append(part)
        response.responses = list(topics.values())
        leaders = {part.current_leader.leader_id for topic in response.responses for part in topic.partitions}
        response.node_endpoints = [fetching.NodeEndpoint(*node) for node in self._nodes(leaders, fetch.peer.listener)]
        size = sum(len(part.records or b"") for part in data.values())
        self._runtime.kept_answers.answering(fetch.peer, size, fetch.large_batch)
        response.throttle_time_ms = self._quotas.count(CONSUMED, fetch.peer, fetch.client_id, size)
        self._runtime.reply(token, response)

    # -- common parts of the answers

    def _lock_ms(self, group_id: str) -> int:
        return self.leader.limits(group_id).lock_ms

    def _current_leader(self, partition: TopicIdPartition, error: int) -> tuple[int, int]:
        """The leader and its epoch, if the client has asked another broker."""
        topic = self._metadata.image.by_id.get(partition[0])
        if error not in _NAMES_LEADER or topic is None:
            return 0, 0
        state = topic.partitions[partition[1]]
        return state.leader, state.leader_epoch

    def _nodes(self, leaders: set[int], listener: str) -> list[tuple[int, str, int, str | None]]:
        """The addresses of these brokers."""
        nodes = [self._metadata.image.brokers.get(node_id) for node_id in sorted(leaders) if node_id]
        return [
            (node.node_id, *address, node.rack)
            for node in nodes
            if node is not None and (address := node.endpoint(listener)) is not None
        ]


def _is_behind(shared: SharePartition, fetch: ShareFetch, data: PartitionData) -> bool:
    """Whether more records follow the result of `_read`. No append would announce them."""
    offset = None if shared.in_flight is None else shared.in_flight.next_offset()
    return offset is not None and stops_early(shared.partition, offset, data, committed=fetch.committed)


def _likely_bytes(shared: SharePartition, state: in_flight.InFlight, records: int) -> int:
    """Twice the bytes up to the last record that a fetch may get, by the average of the log. A member often wants a twentieth of `READ_BYTES`.

    If the records are larger, the member gets fewer of them. The result is a power of two, so that a fetch that has waited for the disk
    asks for the same bytes again.
    """
    log, offset = shared.partition.log, state.next_offset()
    if offset is None or not log.local.start_offset <= offset < log.local.end_offset:
        return READ_BYTES
    offsets = max(state.end_offset - offset, 0) + records
    size = 2 * offsets * log.local.size_bytes // (log.local.end_offset - log.local.start_offset)
    return max(1 << size.bit_length(), LEAST_READ_BYTES)


def _read(shared: SharePartition, fetch: ShareFetch, max_bytes: int, remote: RemoteReads) -> PartitionData:
    """Read from the first record that can be acquired."""
    partition = shared.partition
    offset = None if shared.in_flight is None else shared.in_flight.next_offset()
    if offset is None or offset >= (partition.last_stable_offset if fetch.committed else partition.high_watermark):
        return PartitionData()
    wanted = FetchPartition(partition.index, fetch_offset=offset)
    return read_partition(
        partition,
        wanted,
        min(max_bytes, READ_BYTES),
        remote,
        fetch.loading,
        at_least_one=True,
        committed=fetch.committed,
        connection=fetch.peer.connection,
    )


def _log_batches(
    records: Buffer, aborted: list[AbortedTransaction] | None, state: in_flight.InFlight, wanted: int
) -> list[in_flight.LogBatch]:
    """The batches that were read, and whether their transactions were aborted.

    The list ends when it has `wanted` available or new records. A fetch cannot acquire more, and a read can have thousands of batches.
    """
    end_offset, enough = state.end_offset, state.enough_at(wanted)
    begin = {one.first_offset: one.producer_id for one in aborted or ()}
    open_now: set[int] = set()
    found = []
    for batch in batches(records):
        open_now.update(producer_id for first, producer_id in begin.items() if first <= batch.base_offset)
        begin = {first: producer_id for first, producer_id in begin.items() if first > batch.base_offset}
        skipped = batch.producer_id in open_now and batch.is_transactional
        if skipped and batch.is_control:
            open_now.discard(batch.producer_id)  # the end of the aborted transaction
        found.append(in_flight.LogBatch(batch.base_offset, batch.last_offset, skipped and not batch.is_control))
        if skipped:
            enough = None  # its records may have counted as available
        if enough is not None and batch.last_offset >= enough:
            break
        if batch.base_offset >= end_offset and not skipped:
            wanted -= batch.last_offset - batch.base_offset + 1
            if wanted <= 0:
                break
    return found


def _part(records: Buffer, first_offset: int, last_offset: int) -> Buffer:
    """The batches that have these records."""
    begun = takewhile(lambda batch: batch.base_offset <= last_offset, batches(records))
    found = [batch for batch in begun if first_offset <= batch.last_offset]
    return memoryview(records)[found[0].position : found[-1].position + found[-1].size] if found else b""
