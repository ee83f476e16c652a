"""The leader's side of replication: one session for each follower, for all partitions that it copies from this broker.

A session has the position of the follower in each partition, and the partitions with *news*: new records or a new high watermark. A
request has only partitions whose position has changed (KIP-227), and the answer has only partitions with news. So the cost of a
fetch depends on the changes and not on the number of partitions. A fetch without news waits for the next append, or for
`replica.fetch.wait.max.ms`. Records that the throttle holds back are no news until it has room again.
Nor are records that are only on the disk, until a thread has read them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from itertools import islice
from typing import Final, NamedTuple

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.throttles import FOLLOWER_REPLICAS
from tautolog.core.log.corruption.integrity import DamagedData
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.results import NO_DIVERGENCE, NO_LEADER, NO_SNAPSHOT, failed
from tautolog.core.partition.throttles import Throttle, is_listed
from tautolog.core.remote import switching_off
from tautolog.core.runtime.node import OWN_WORK, Token
from tautolog.core.runtime.ports import NotCached, StorageError
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.timers import Timer
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.messages.fetch import (
    FetchableTopicResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    ForgottenTopic,
    PartitionData,
)
from tautolog.protocol.topic_partition import TopicPartition

LARGEST_ANSWER: Final = 1 << 20
"""The records in one answer, unless the follower asks for more of one partition. Commits wait for the whole answer."""
LARGEST_PART: Final = 32 << 20
"""The most bytes of one partition in an answer, whatever `replica.fetch.max.bytes` allows, because the leader reads
them in one step."""


READ_AGAIN_MS: Final = 1000
"""The pause after a read that failed."""
EXPECTED_MS: Final = 10
"""The time that a fetch waits if the follower should soon request more partitions."""


class FollowerSession:
    """One follower. `positions` has the last request for each partition, `behind` has the partitions with news."""

    __slots__ = (
        "_followers",
        "behind",
        "broker_epoch",
        "compared_ms",
        "epoch",
        "expected",
        "max_bytes",
        "node_id",
        "positions",
        "sent_watermarks",
        "timer",
        "token",
    )

    def __init__(self, followers: Followers, node_id: int) -> None:
        self._followers = followers
        self.node_id = node_id
        self.broker_epoch = -1
        self.epoch = 0
        self.compared_ms = followers.now_ms
        """The time of the last comparison of high watermarks."""
        self.max_bytes = LARGEST_ANSWER
        self.positions: dict[Partition, FetchPartition] = {}
        self.behind: dict[Partition, None] = {}
        self.expected: dict[Partition, None] = {}
        """Partitions that the follower should copy, but has not requested yet."""
        self.sent_watermarks: dict[Partition, int] = {}
        """The last high watermark of each partition that was sent to the follower."""
        self.token: Token | None = None
        self.timer: Timer | None = None

    def notify(self, partition: Partition) -> None:
        if self._followers.keeps_waiting(self, partition):
            return
        self.behind[partition] = None
        if self.token is not None:
            self._followers.answer(self)

    def forget(self, partition: Partition) -> None:
        """The follower no longer follows this partition, or this broker no longer leads it."""
        self.positions.pop(partition, None)
        self.behind.pop(partition, None)
        self.expected.pop(partition, None)
        self.sent_watermarks.pop(partition, None)
        partition.sessions.pop(self.node_id, None)

    def invalidate(self) -> None:
        """Refuse the next fetch, so that the follower begins a new session and names all its partitions again."""
        self.epoch = -1


class _AfterRead(NamedTuple):
    """A replica that waits for the disk. It is a value, so it waits only once, however many appends wake it."""

    session: FollowerSession
    partition: Partition

    def complete(self) -> None:
        if self.partition in self.session.positions:
            self.session.notify(self.partition)


class Followers:
    """All followers of the partitions that this broker leads."""

    def __init__(
        self,
        runtime: Runtime,
        metadata: Metadata,
        config: BrokerConfig,
        partitions: Mapping[TopicPartition, Partition],
        caught_up: Callable[[Partition, int], None],
        throttle: Throttle,
    ) -> None:
        self._throttle = throttle
        self._held: dict[tuple[FollowerSession, Partition], None] = {}
        """The replicas that wait for the throttle. They take turns in this order."""
        self._held_timer: Timer | None = None
        self._caught_up = caught_up
        self._runtime = runtime
        self._metadata = metadata
        self._config = config
        self._partitions = partitions
        self._sessions: dict[int, FollowerSession] = {}

    @property
    def now_ms(self) -> int:
        """The monotonic clock."""
        return self._runtime.now.monotonic_ms

    def fetch(self, body: FetchRequest, token: Token) -> FetchResponse | None:
        """Save the positions of a follower and answer with the news. None means that the fetch waits."""
        node_id = body.replica_state.replica_id
        session = self._sessions.get(node_id)
        if session is not None and body.replica_state.replica_epoch < session.broker_epoch:
            return FetchResponse(0, ErrorCode.STALE_BROKER_EPOCH)  # sent before a restart, which may have lost data
        if session is None or body.session_epoch == 0:
            session = self._begin(node_id)
        elif body.session_epoch != session.epoch or body.replica_state.replica_epoch != session.broker_epoch:
            # A position counts only in the broker epoch that has named it, and an idle partition is named only in a new session.
            return FetchResponse(0, ErrorCode.INVALID_FETCH_SESSION_EPOCH)
        session.epoch = body.session_epoch + 1
        session.broker_epoch = body.replica_state.replica_epoch
        session.max_bytes = body.max_bytes
        self._release(session)
        errors: list[FetchableTopicResponse] = []
        if body.forgotten_topics_data:
            self._forget(session, body.forgotten_topics_data)
        touched: list[Partition] = []
        for asked in body.topics:
            for wanted in asked.partitions:
                refused = self._position(session, asked.topic_id, wanted, touched)
                if refused is not None:
                    _add(errors, asked.topic_id, refused)
        for partition in touched:
            partition.announce()
            partition.look_at_deletions()
            if self._config.get_str("replica.selector.class"):
                self._tell_high_watermark(partition)
        if self.now_ms - session.compared_ms >= body.max_wait_ms:
            self._compare_high_watermarks(session)  # with news of other partitions, no fetch waits until `_late`
        if errors or session.behind:
            return FetchResponse(0, 0, 1, errors + self._news(session))
        session.expected = {p: None for p in session.expected if self._comes_soon(p, node_id)}
        session.token = token
        wait_ms = min(body.max_wait_ms, EXPECTED_MS) if session.expected else body.max_wait_ms
        session.timer = self._runtime.after(wait_ms, lambda: self._late(session))
        return None

    def _forget(self, session: FollowerSession, topics: list[ForgottenTopic]) -> None:
        """A follower has taken partitions out of its session."""
        for topic in topics:
            for index in topic.partitions:
                partition = self._find(topic.topic_id, index)
                # An expected partition is in no session, so the follower means an earlier leader epoch, and names it again soon.
                if partition is not None and partition not in session.expected:
                    session.forget(partition)

    def _comes_soon(self, partition: Partition, node_id: int) -> bool:
        """Whether the follower will request a partition as soon as it can. Its own throttle may delay that for minutes."""
        if not partition.leads or node_id not in partition.replicas:
            return False
        return node_id in partition.isr or not is_listed(self._metadata, FOLLOWER_REPLICAS, partition, node_id)

    def _tell_high_watermark(self, partition: Partition) -> None:
        """Send the high watermark to the followers immediately, because consumers read from them."""
        for session in self._sessions.values():
            if partition in session.positions and session.sent_watermarks.get(partition) != partition.high_watermark:
                session.notify(partition)

    def expect(self, partition: Partition) -> None:
        """This broker is the new leader of a partition.

        Answer the waiting fetches of its followers, so that they can request it.
        """
        for node_id in partition.replicas:
            if node_id != partition.node_id:
                session = self._sessions.get(node_id) or self._begin(node_id)
                if partition not in session.positions:
                    session.expected[partition] = None
                    self.answer(session)

    def _begin(self, node_id: int) -> FollowerSession:
        session = self._sessions.get(node_id)
        if session is not None:
            for partition in list(session.positions):
                session.forget(partition)
            self._release(session)
            expected = session.expected
        else:
            expected = {}
        session = self._sessions[node_id] = FollowerSession(self, node_id)
        session.expected = expected
        return session

    def _release(self, session: FollowerSession) -> None:
        """Send an empty answer to an old fetch. The follower has already sent a new one."""
        token, session.token = session.token, None
        if session.timer is not None:
            session.timer.cancel()
        if token is not None:
            self._runtime.reply(token, FetchResponse(0, 0, 1))

    def _find(self, topic_id: bytes, index: int) -> Partition | None:
        topic = self._metadata.image.by_id.get(topic_id)
        return None if topic is None else self._partitions.get((topic.name, index))

    def _position(
        self, session: FollowerSession, topic_id: bytes, wanted: FetchPartition, touched: list[Partition]
    ) -> PartitionData | None:
        """Save one position. Return an answer if the follower cannot continue from it."""
        partition = self._find(topic_id, wanted.partition)
        if partition is None:
            return failed(wanted.partition, ErrorCode.UNKNOWN_TOPIC_ID)
        refused = partition.check_follower(session.node_id, wanted)
        if refused is None and wanted.log_start_offset > partition.log.start_offset:
            error = switching_off.align(self._metadata.image.by_id[topic_id], partition, wanted.log_start_offset)
            refused = failed(wanted.partition, error) if error else None
        if refused is not None:
            # The offset of a follower whose log differs does not count, because its records are not those of this log.
            if Protection.KAFKA_13141_DIVERGING_FETCH in self._runtime.without and not refused.error_code:
                self._acknowledged(session, partition, wanted.fetch_offset)
            session.forget(partition)
            session.expected[partition] = None  # for example after a truncation
            return refused
        session.positions[partition] = wanted
        session.expected.pop(partition, None)
        partition.sessions[session.node_id] = session
        if wanted.fetch_offset < partition.log.end_offset:
            session.behind[partition] = None
        else:
            session.behind.pop(partition, None)
            self._held.pop((session, partition), None)
        self._acknowledged(session, partition, wanted.fetch_offset)
        self._caught_up(partition, session.node_id)
        touched.append(partition)
        return None

    def _acknowledged(self, session: FollowerSession, partition: Partition, offset: int) -> None:
        partition.acknowledged(session.node_id, session.broker_epoch, offset, self._runtime.now.monotonic_ms)

    def _late(self, session: FollowerSession) -> None:
        """Answer a fetch after its maximal wait, with the high watermarks that have changed."""
        self._compare_high_watermarks(session)
        self.answer(session)

    def _compare_high_watermarks(self, session: FollowerSession) -> None:
        """Add the partitions with a high watermark or a start offset that the follower does not know to the news."""
        session.compared_ms = self.now_ms
        for partition, wanted in session.positions.items():
            log = partition.log
            deleted = wanted.log_start_offset < log.start_offset and partition.remote.start_offset < 0
            if deleted or log.high_watermark != session.sent_watermarks.get(partition):
                session.behind[partition] = None

    def answer(self, session: FollowerSession) -> None:
        """Answer a fetch that waits."""
        token, session.token = session.token, None
        if session.timer is not None:
            session.timer.cancel()
        if token is not None:
            self._runtime.reply(token, FetchResponse(0, 0, 1, self._news(session)))

    def _news(self, session: FollowerSession) -> list[FetchableTopicResponse]:
        """Return the news for a follower, within its limits. The first batch of each partition may be larger than they are."""
        topics: list[FetchableTopicResponse] = []
        size = 0
        for partition in list(islice(session.behind, self._runtime.limits.follower_partitions_at_once)):
            wanted = session.positions.get(partition)
            if wanted is None or not partition.leads:
                session.forget(partition)
                continue
            limit = min(wanted.partition_max_bytes, LARGEST_PART)
            left = min(session.max_bytes, max(limit, LARGEST_ANSWER)) - size
            if size and left <= 0:
                break
            log = partition.log
            # A position stays until the follower names another, and a deletion may have passed it since. With the next records
            # the follower would get a gap, and miss the ends of transactions in it.
            if wanted.fetch_offset < log.start_offset and (
                refused := partition.check_follower(session.node_id, wanted)
            ):
                session.forget(partition)
                session.expected[partition] = None
                _add(topics, partition.topic_id, refused)
                continue
            try:
                records = self._read(session, partition, wanted.fetch_offset, min(left, limit))
            except NotCached as missing:
                records = b""
                log.disk_reads.begin(missing, OWN_WORK - 1 - session.node_id).waiting[
                    _AfterRead(session, partition)
                ] = None
            except StorageError as error:
                if not isinstance(error, DamagedData):  # the repair reports that once
                    self._runtime.report("error", f"{partition.log.folder} cannot be read for a follower: {error}")
                records = b""
                self._runtime.after(READ_AGAIN_MS, partial(session.notify, partition))
            size += len(records)
            del session.behind[partition]
            session.sent_watermarks[partition] = partition.high_watermark
            data = PartitionData(
                partition.index,
                0,
                partition.high_watermark,
                log.purged_to,  # in place of the last stable offset, which no follower needs
                partition.log_start_offset,
                NO_DIVERGENCE,
                NO_LEADER,
                NO_SNAPSHOT,
                None,
                -1,
                records,
            )
            _add(topics, partition.topic_id, data)
        return topics

    # the throttle

    def _read(self, session: FollowerSession, partition: Partition, offset: int, max_bytes: int) -> Buffer:
        """Return the next records for a follower, or none if it must wait for the throttle."""
        log, throttle = partition.log, self._throttle
        if not throttle.covers(partition):
            return log.read_cached(offset, max_bytes, log.end_offset, at_least_one=True)
        if self._must_wait(session, partition):
            self._held[session, partition] = None
            self._look_later()
            return b""
        self._held.pop((session, partition), None)
        in_sync = _is_in_sync(session, partition)
        limit = max_bytes if in_sync else min(max_bytes, throttle.free_bytes())
        records = log.read_cached(offset, limit, log.end_offset, at_least_one=True)
        throttle.count(len(records), in_sync=in_sync)
        return records

    def keeps_waiting(self, session: FollowerSession, partition: Partition) -> bool:
        """Whether a replica waits for the throttle, so that new records need not end its fetch."""
        return bool(self._held) and (session, partition) in self._held and self._must_wait(session, partition)

    def _must_wait(self, session: FollowerSession, partition: Partition) -> bool:
        if partition not in session.positions:
            return False
        return self._throttle.wait_ms() > 0 and self._throttle.covers(partition) and not _is_in_sync(session, partition)

    def _look_later(self) -> None:
        if self._held and self._held_timer is None:
            self._held_timer = self._runtime.after(self._throttle.wait_ms(), self._look_at_held)

    def _look_at_held(self) -> None:
        """Give the room of the throttle to the replicas that have waited for the longest time."""
        try:
            for session, partition in list(self._held):
                if partition not in session.positions:
                    self._held.pop((session, partition), None)
                elif not self._must_wait(session, partition):
                    self._held.pop((session, partition), None)
                    session.notify(partition)
        finally:
            self._held_timer = None
            self._look_later()


def _add(topics: list[FetchableTopicResponse], topic_id: bytes, data: PartitionData) -> None:
    """Add a partition to an answer. Neighbours of one topic share its entry."""
    if topics and topics[-1].topic_id == topic_id:
        topics[-1].partitions.append(data)
    else:
        topics.append(FetchableTopicResponse("", topic_id, [data]))


def _is_in_sync(session: FollowerSession, partition: Partition) -> bool:
    """Whether commits wait for this follower, or may do so at any moment because it has all committed records."""
    if session.positions[partition].fetch_offset >= partition.high_watermark:
        return True
    return partition.in_sync is not None and session.node_id in partition.in_sync.maximal
