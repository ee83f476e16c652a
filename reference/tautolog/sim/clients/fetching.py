"""The fetch requests and the fetched records of one consumer. The consumer decides at which offsets to start.

There is one Fetch request at a time for each leader. It uses a fetch session (KIP-227), so it lists only partitions that changed. A
partition is fetched when it has a position and has no buffered records. If the position changes after the request,
because of a seek, a revocation or a reset, the answer is ignored.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple

from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Buffer, Message
from tautolog.protocol.messages.api_keys import FETCH
from tautolog.protocol.messages.fetch import (
    AbortedTransaction,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    ForgottenTopic,
    PartitionData,
)
from tautolog.protocol.records.batch import batches, check
from tautolog.protocol.records.control import ControlType, read_end_marker
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import Headers, batch_records
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.clients.cluster import ClusterClient
from tautolog.sim.clients.link import Destination, Outcome

_LAST_SESSION_EPOCH: Final = 2_147_483_647
_RETRY_MS: Final = 100


class Consumed(NamedTuple):
    """One record for the application."""

    topic: str
    partition: int
    offset: int
    timestamp_ms: int
    key: bytes | None
    value: bytes | None
    headers: Headers


class Position:
    """The state of one assigned partition."""

    __slots__ = (
        "buffered",
        "fetch_offset",
        "high_watermark",
        "next_offset",
        "not_before_ms",
        "replica",
        "resetting",
    )

    def __init__(self) -> None:
        self.next_offset = -1
        """The offset of the next record that the application gets; -1 while unknown."""
        self.fetch_offset = -1
        """Where the next Fetch starts."""
        self.buffered: list[Consumed] = []
        self.resetting = False
        self.not_before_ms = 0
        self.high_watermark = -1
        self.replica = -1
        """The follower in the consumer's rack that the leader chose for reading, or -1 for the leader itself (KIP-392)."""

    def move(self, offset: int) -> None:
        """Continue at `offset`, and drop the buffered records."""
        self.next_offset = self.fetch_offset = offset
        self.buffered = []
        self.resetting = False


class _FetchSession:
    """One fetch session: its id, its epoch, and the partitions that the broker knows."""

    __slots__ = ("asked", "busy", "epoch", "number", "version")

    def __init__(self) -> None:
        self.number = 0
        self.epoch = 0
        self.asked: dict[tuple[str, bytes, int], tuple[int, int]] = {}
        """(topic, topic id, partition) -> offset and leader epoch as last sent."""
        self.busy = False

    def reset(self) -> None:
        """Let the next request close the old session and open a new one."""
        self.epoch = 0
        self.asked = {}


class Fetcher:
    """The fetching half of a consumer."""

    def __init__(
        self,
        client: ClusterClient,
        *,
        min_bytes: int = 1,
        max_wait_ms: int = 500,
        max_bytes: int = 52_428_800,
        max_partition_bytes: int = 1_048_576,
        sessions: bool = True,
        committed_only: bool = False,
    ) -> None:
        self.client = client
        self.positions: dict[TopicPartition, Position] = {}
        self.out_of_range: list[TopicPartition] = []
        """Partitions with a position that the broker does not have. The consumer takes them from here, and resets them."""
        self.errors: list[tuple[TopicPartition, int, str]] = []
        self.skipped = False
        """Whether a batch had no record at its end, because of a transaction or compaction. Then positions move without records."""
        self.markers: dict[TopicPartition, set[int]] = {}
        """For each partition that the owner has put in here, the offsets of the fetched transaction markers."""
        self.on_data: Callable[[TopicPartition, PartitionData], None] = lambda _partition, _data: None
        """Called with each partition of a response that has no error, after its records were buffered."""
        self.responder: int | None = None
        """The node id of the broker that has sent the last response."""
        self.rack = ""
        """The consumer's rack, as Kafka's client.rack."""
        self.max_partition_bytes = max_partition_bytes
        """Can be changed at any time. The next request uses it."""
        self._min_bytes = min_bytes
        self._max_wait_ms = max_wait_ms
        self._max_bytes = max_bytes
        self._use_sessions = sessions
        self._isolation_level = int(committed_only)
        self._sessions: dict[Destination, _FetchSession] = {}
        self._turn = 0

    # buffered records

    def drain(self, most: int) -> list[Consumed]:
        """Return up to `most` buffered records, partition by partition. Each call starts with another partition."""
        taken: list[Consumed] = []
        ready = [position for position in self.positions.values() if position.buffered]
        if not ready:
            return taken
        start = self._turn % len(ready)
        self._turn += 1
        for position in ready[start:] + ready[:start]:
            part = position.buffered[: most - len(taken)]
            del position.buffered[: len(part)]
            taken += part
            position.next_offset = position.buffered[0].offset if position.buffered else position.fetch_offset
            if len(taken) == most:
                break
        return taken

    # requests

    def advance(self) -> None:
        """Send a Fetch request to each leader that has partitions to fetch and no open request."""
        client, sessions = self.client, self._sessions
        now_ms = client.now.monotonic_ms
        wanted: dict[Destination, dict[tuple[str, bytes, int], tuple[int, int]]] = {}
        for topic_partition, position in self.positions.items():
            if position.fetch_offset < 0 or position.buffered or position.resetting:
                continue
            if position.not_before_ms > now_ms:
                continue
            follower = client.brokers.get(position.replica) if position.replica >= 0 else None
            leader = follower or client.leader(topic_partition)
            session = None if leader is None else sessions.get(leader)
            if leader is None or (session is not None and session.busy):
                continue
            topic, partition = topic_partition
            view = client.topics[topic]
            epoch = view.leaders[partition][1]
            wanted.setdefault(leader, {})[topic, view.topic_id, partition] = (position.fetch_offset, epoch)
        for leader, partitions in wanted.items():
            if leader not in sessions:
                sessions[leader] = _FetchSession()
            self._fetch(leader, sessions[leader], partitions)

    def _fetch(
        self, leader: Destination, session: _FetchSession, wanted: dict[tuple[str, bytes, int], tuple[int, int]]
    ) -> None:
        session.busy = True
        fresh = session.epoch == 0
        changed = {
            topic_partition: at
            for topic_partition, at in wanted.items()
            if fresh or session.asked.get(topic_partition) != at
        }
        forgotten = (
            [] if fresh else [topic_partition for topic_partition in session.asked if topic_partition not in wanted]
        )
        sent_epoch = session.epoch if self._use_sessions else -1
        session.asked = dict(wanted)
        with_ids = all(any(topic_id) for _, topic_id, _ in (*wanted, *forgotten))

        def request(version: int) -> Message:
            ids = version >= 13
            topics: dict[tuple[str, bytes], list[FetchPartition]] = {}
            for (topic, topic_id, partition), (offset, epoch) in changed.items():
                entry = FetchPartition(partition, epoch, offset, partition_max_bytes=self.max_partition_bytes)
                topics.setdefault((topic, topic_id), []).append(entry)
            dropped: dict[tuple[str, bytes], list[int]] = {}
            for topic, topic_id, partition in forgotten:
                dropped.setdefault((topic, topic_id), []).append(partition)
            return FetchRequest(
                max_wait_ms=self._max_wait_ms,
                min_bytes=self._min_bytes,
                max_bytes=self._max_bytes,
                isolation_level=self._isolation_level,
                session_id=session.number,
                session_epoch=sent_epoch,
                topics=[
                    FetchTopic("" if ids else topic, topic_id if ids else bytes(16), entries)
                    for (topic, topic_id), entries in topics.items()
                ],
                forgotten_topics_data=[
                    ForgottenTopic("" if ids else topic, topic_id if ids else bytes(16), numbers)
                    for (topic, topic_id), numbers in dropped.items()
                ],
                rack_id=self.rack,
            )

        self.client.call(
            leader,
            FETCH,
            request,
            lambda outcome: self._fetched(leader, session, wanted, outcome),
            highest=18 if with_ids else 12,
        )

    # answers

    def _fetched(
        self,
        source: Destination,
        session: _FetchSession,
        wanted: dict[tuple[str, bytes, int], tuple[int, int]],
        outcome: Outcome,
    ) -> None:
        session.busy = False
        self.responder = next((node_id for node_id, address in self.client.brokers.items() if address == source), None)
        if not isinstance(outcome, FetchResponse):
            session.reset()
            self._hold_back(wanted)
            self.client.refresh_soon()
            return
        if outcome.error_code != ErrorCode.NONE:
            session.reset()
            if outcome.error_code not in {
                ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
                ErrorCode.INVALID_FETCH_SESSION_EPOCH,
            }:
                self._hold_back(wanted)
                self.client.refresh_soon()
            elif outcome.error_code == ErrorCode.FETCH_SESSION_ID_NOT_FOUND:
                session.number = 0
            return
        if outcome.session_id and self._use_sessions:
            session.number = outcome.session_id
            session.epoch = 1 if session.epoch == _LAST_SESSION_EPOCH else session.epoch + 1
        else:
            session.number = 0
            session.reset()
        names = {topic_id: topic for topic, topic_id, _ in wanted if any(topic_id)}
        for answer in outcome.responses:
            topic = answer.topic or names.get(answer.topic_id, "")
            topic_id = answer.topic_id if any(answer.topic_id) else None
            for data in answer.partitions:
                self._take(topic, topic_id, data, wanted)

    def _hold_back(self, wanted: dict[tuple[str, bytes, int], tuple[int, int]]) -> None:
        wait_ms = self.client.backoff_ms(0)
        for topic, _, partition in wanted:
            position = self.positions.get((topic, partition))
            if position is not None:
                position.replica = -1
                position.not_before_ms = self.client.now.monotonic_ms + wait_ms
        self.client.advance_in(wait_ms)

    def _take(
        self,
        topic: str,
        topic_id: bytes | None,
        data: PartitionData,
        wanted: dict[tuple[str, bytes, int], tuple[int, int]],
    ) -> None:
        partition = data.partition_index
        position = self.positions.get((topic, partition))
        asked = next(
            (at for (name, known, number), at in wanted.items() if (name, number) == (topic, partition)
             and (topic_id is None or known == topic_id)),
            None,
        )  # fmt: skip
        if position is None or asked is None or asked[0] != position.fetch_offset or position.resetting:
            return
        if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE and position.replica < 0:  # a follower may only be behind
            position.resetting = True
            self.out_of_range.append((topic, partition))
        elif data.error_code != ErrorCode.NONE:
            position.replica = -1
            position.not_before_ms = self.client.now.monotonic_ms + _RETRY_MS
            self.client.advance_in(_RETRY_MS)
            self.client.refresh_soon()
        elif data.preferred_read_replica >= 0:
            position.replica = data.preferred_read_replica
            if (
                position.replica not in self.client.brokers
            ):  # it was fenced when the metadata came; Kafka's consumer asks, too
                position.not_before_ms = self.client.now.monotonic_ms + _RETRY_MS
                self.client.advance_in(_RETRY_MS)
                self.client.refresh_soon()
        else:
            if (
                not data.records
            ):  # the follower may be cut off; Kafka's consumer asks the leader again after some minutes
                position.replica = -1
            position.high_watermark = data.high_watermark
            if data.records:
                self._unpack(topic, partition, position, data)
            self.on_data((topic, partition), data)

    def _unpack(self, topic: str, partition: int, position: Position, data: PartitionData) -> None:
        try:
            aborted = (data.aborted_transactions or []) if self._isolation_level else []
            for first, consumed in unpack(topic, partition, data.records or b"", aborted):
                position.buffered += [record for record in consumed if record.offset >= position.fetch_offset]
                position.fetch_offset = max(position.fetch_offset, first)
                self.skipped = self.skipped or not consumed or consumed[-1].offset + 1 < first
            if (markers := self.markers.get((topic, partition))) is not None:
                markers.update(batch.base_offset for batch in batches(data.records or b"") if batch.is_control)
        except RecordsError as error:
            self.errors.append(((topic, partition), int(ErrorCode.CORRUPT_MESSAGE), str(error)))
            position.not_before_ms = self.client.now.monotonic_ms + _RETRY_MS
            self.client.advance_in(_RETRY_MS)
        if not position.buffered:
            position.next_offset = position.fetch_offset


def unpack(
    topic: str, partition: int, records: Buffer, aborted: Sequence[AbortedTransaction]
) -> Iterator[tuple[int, list[Consumed]]]:
    """For each batch, return the offset after it and its records. An incomplete batch raises `RecordsError`.

    Control records and records of aborted transactions are left out. As in the Java client and librdkafka, only a batch with the
    transactional flag can be aborted, and only a marker of the type ABORT ends an aborted transaction.
    """
    begins = sorted((transaction.first_offset, transaction.producer_id) for transaction in aborted)
    skipped: set[int] = set()
    for batch in batches(records):
        if not check(records, batch.position, batch):
            raise RecordsError(f"the checksum of the batch at offset {batch.base_offset} is wrong")
        while begins and begins[0][0] <= batch.last_offset:
            skipped.add(begins.pop(0)[1])
        consumed = []
        if batch.is_control:
            marker = next(map(read_end_marker, batch_records(records, batch)), None)  # compaction can empty the batch
            if marker is not None and marker.type is ControlType.ABORT:
                skipped.discard(batch.producer_id)
        elif not batch.is_transactional or batch.producer_id not in skipped:
            consumed = [
                Consumed(topic, partition, record.offset, record.timestamp, record.key, record.value, record.headers)
                for record in batch_records(records, batch)
            ]
        yield batch.next_offset, consumed
