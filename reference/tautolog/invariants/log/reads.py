"""Each answer to a consumer is the one that the log gives.

* A fetch gets the next batches without a gap, and none above the high watermark or, with `read_committed`, the last stable offset.
  Only batches without records may be left out. Such a batch is the last of its answer, and alone only at the end.
* It gets the aborted transactions that let it skip exactly the aborted batches.
* A fetch that could get a record gets one, and does not go on waiting.
* A session takes each epoch once, tells each new offset, and gives each partition its turn.
* ListOffsets and OffsetForLeaderEpoch find the right offset. The end of a partition does not go back with a new leader (KIP-207).
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final, TypeAlias

import attrs

from tautolog.common.steps import finish
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.node import CONTROLLERS
from tautolog.invariants.logs import Entry
from tautolog.invariants.observer import Asked, Node, Observer, Replica, Rule
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchResponse, PartitionData
from tautolog.protocol.messages.list_offsets import (
    ListOffsetsPartition,
    ListOffsetsPartitionResponse,
    ListOffsetsRequest,
    ListOffsetsResponse,
)
from tautolog.protocol.messages.offset_for_leader_epoch import OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse
from tautolog.protocol.messages.share_fetch import ShareFetchRequest, ShareFetchResponse
from tautolog.protocol.records.batch import Batch, batches, check, parse
from tautolog.sim import probes
from tautolog.sim.guarantees import Guarantee

_READ_COMMITTED: Final = 1
_FOLLOWERS_SINCE: Final = 11
_IDS_SINCE: Final = 13
_LATEST, _EARLIEST, _MAX_TIMESTAMP, _EARLIEST_LOCAL, _LATEST_TIERED = -1, -2, -3, -4, -5

_Positions: TypeAlias = dict[tuple[str | bytes, int], FetchPartition]
"""The partitions of a fetch, by the name or the id of their topic."""


@attrs.define
class _Session:
    """`epoch` is that of the next request."""

    positions: _Positions
    epoch: int = 1
    told: dict[tuple[str | bytes, int], tuple[int, int]] = attrs.field(factory=dict)
    """The start offset and the high watermark in the last answer for each partition."""
    passed_over: dict[tuple[str | bytes, int], int] = attrs.field(factory=dict)
    """How many more answers may lack the records of each partition that has some."""


class Fetches(Rule):
    """Checks the fetches of consumers. It keeps their sessions itself, because a request names only what has changed."""

    requests = (FetchRequest,)

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._sessions: dict[tuple[Node, int], _Session] = {}
        self._out_of_turn: set[Asked] = set()

    def received(self, node: Node, asked: Asked) -> None:
        """Find the positions from which this request reads."""
        body: FetchRequest = asked.body
        if asked.peer.listener == CONTROLLERS:
            return
        by_id = asked.version >= _IDS_SINCE
        positions: _Positions = {}
        if body.session_epoch > 0:
            session = self._sessions.get((node, body.session_id))
            if session is None:
                return
            if session.epoch != body.session_epoch:
                self._out_of_turn.add(asked)
                return
            positions = session.positions = session.positions.copy()
            session.epoch += 1
        for topic in body.topics:
            positions |= {(topic.topic_id if by_id else topic.topic, part.partition): part for part in topic.partitions}
        for gone in body.forgotten_topics_data if body.session_epoch > 0 else ():
            for index in gone.partitions:
                key = gone.topic_id if by_id else gone.topic, index
                positions.pop(key, None)
                self._sessions[node, body.session_id].passed_over.pop(key, None)
        asked.notes[self] = positions, {replica: replica.end for replica in node.replicas.values()}

    def answered(self, node: Node, asked: Asked, answer: FetchResponse) -> None:
        """Compare each partition of the answer with the log."""
        if asked in self._out_of_turn and not answer.error_code and answer.session_id:
            node.fail(f"a fetch session takes its epoch {asked.body.session_epoch} out of turn", Guarantee.READS)
        if self not in asked.notes:
            return
        if answer.error_code:
            self._sessions.pop((node, asked.body.session_id), None)
            return
        positions, _ = asked.notes[self]
        if asked.body.session_epoch == 0 and answer.session_id:
            self._sessions[node, answer.session_id] = _Session(positions)
        by_id, committed = asked.version >= _IDS_SINCE, asked.body.isolation_level == _READ_COMMITTED
        parts = {
            (topic.topic_id if by_id else topic.topic, data.partition_index): data
            for topic in answer.responses
            for data in topic.partitions
        }
        empty = not any(data.records for data in parts.values())
        _check_sizes(node, asked.body, positions, parts)
        session = self._sessions.get((node, answer.session_id))
        for key, wanted in positions.items():
            replica, data = _replica(node, key), parts.get(key)
            if replica is None:
                is_open = any(one.partition.topic_id == key[0] for one in node.replicas.values())
                if by_id and data is not None and not data.error_code and not is_open:
                    node.fail("a fetch of a deleted topic is served from the next one with its name", Guarantee.READS)
                continue
            if session is not None:
                _check_session(replica, session, key, data, committed=committed)
            if data is not None and data.error_code:
                _check_refusal(replica, wanted, data)
            elif data is None or (data.diverging_epoch.end_offset < 0 and data.preferred_read_replica < 0):
                if data is not None:
                    if not replica.leads and asked.version < _FOLLOWERS_SINCE:
                        replica.fail(f"a follower serves a fetch of version {asked.version}", Guarantee.FENCED_BROKER)
                    _check_offsets(replica, wanted, data)
                    _check_records(replica, wanted.fetch_offset, data, committed=committed)
                if empty and _readable(replica, wanted.fetch_offset, committed=committed):
                    text = f"a fetch at offset {wanted.fetch_offset} gets nothing, although there are records"
                    replica.fail(text, Guarantee.READS)
            if data is not None and not data.error_code:
                _check_divergence(replica, wanted, data)

    def look(self, node: Node) -> None:
        """A fetch that waits for any record has not missed one that its leader has appended."""
        for asked in node.asked.values():
            if self in asked.notes and asked.body.min_bytes <= 1:
                positions, ends = asked.notes[self]
                for key, wanted in positions.items():
                    replica = _replica(node, key)
                    if replica not in ends or replica is None or not replica.leads or replica.first > 0:
                        continue  # a deletion can end the wait for a transaction, and wakes nobody
                    if wanted.fetch_offset < replica.start:
                        continue  # it waits for the object store
                    if _waits_for_disk(replica, wanted.fetch_offset):
                        continue
                    offset = max(wanted.fetch_offset, ends[replica], replica.epoch_start)
                    if _readable(replica, offset, committed=asked.body.isolation_level == _READ_COMMITTED):
                        replica.fail(f"a fetch still waits, although it could read offset {offset}", Guarantee.PROGRESS)


def _replica(node: Node, key: tuple[str | bytes, int]) -> Replica | None:
    topic, index = key
    return node.replica(topic, index) if isinstance(topic, str) else node.replica("", index, topic)


def _stable_offsets(replica: Replica) -> tuple[int, int]:
    """The lowest and the highest last stable offset that a replica may have.

    They differ if an open transaction has begun below the start of the log, because only some replicas have seen its begin.
    """
    offset, committed = replica.high_watermark, replica.committed
    lowest = 0 if committed.unclean else committed.stable_offset(offset)
    first = min(replica.first, offset)  # a follower can have the start in its metadata before the records
    return max(lowest, first), max(replica.stable_offset(offset), replica.start, first)


def _readable(replica: Replica, offset: int, *, committed: bool) -> bool:
    """Whether a fetch must get records at once. Those in the object store or on the disk may still be on their way."""
    end = _stable_offsets(replica)[0] if committed else replica.high_watermark
    if offset < replica.start or _waits_for_disk(replica, offset):
        return False
    entries = map(replica.entries.__getitem__, range(replica.index(offset), replica.index(end)))
    return any(entry.batch.record_count or entry.end == end for entry in entries)


def _waits_for_disk(replica: Replica, offset: int) -> bool:
    """Whether the next records are on their way. Their read may begin after some batches without records."""
    log = replica.partition.log
    return any(
        folder == log.folder and offset <= at and not any(one.batch.record_count for one in replica.between(offset, at))
        for read in probes.pending_reads_of(log.reader.disk_reads).values()
        for folder, at in read.readers
    )


def _check_sizes(
    node: Node, body: FetchRequest, positions: _Positions, parts: dict[tuple[str | bytes, int], PartitionData]
) -> None:
    """Only the first batch of an answer may be larger than the limits (KIP-74)."""
    total = 0
    for key, data in parts.items():
        size = len(data.records or b"")
        if size and key in positions:
            limit = min(positions[key].partition_max_bytes, body.max_bytes - total)
            if size > limit and (total or parse(data.records or b"").size < size):
                node.fail(f"a fetch gets {size} bytes of a partition, but has room for {limit}", Guarantee.READS)
            total += size


def _check_session(
    replica: Replica, session: _Session, key: tuple[str | bytes, int], data: PartitionData | None, *, committed: bool
) -> None:
    if data is not None:
        session.told[key] = data.log_start_offset, data.high_watermark
    elif session.told.get(key) != (replica.first, replica.high_watermark):
        text = f"a fetch session is not told the start {replica.first} and the high watermark {replica.high_watermark}"
        replica.fail(text, Guarantee.READS)
    served = data is not None and (
        data.records or data.error_code or data.diverging_epoch.end_offset >= 0 or data.preferred_read_replica >= 0
    )
    # Each partition that gets records moves behind this one. Only the first answer of a session moves none.
    left = session.passed_over.pop(key, len(session.positions) + 1)
    if not served and _readable(replica, session.positions[key].fetch_offset, committed=committed):
        if not left:
            replica.fail("a fetch session gets only the records of other partitions", Guarantee.PROGRESS)
        session.passed_over[key] = left - 1


def _check_divergence(replica: Replica, wanted: FetchPartition, data: PartitionData) -> None:
    """Check that a consumer is told of a divergence exactly if the record before its position is not the record that it has read (KIP-595)."""
    offset, diverges = wanted.fetch_offset, data.diverging_epoch.end_offset >= 0
    last = (replica if offset > replica.start else replica.committed).at(offset - 1)
    if last is None or offset <= replica.first or not 0 <= wanted.last_fetched_epoch <= last.epoch:
        return
    if diverges == (wanted.last_fetched_epoch == last.epoch):
        text = f"a fetch at offset {wanted.fetch_offset} after epoch {wanted.last_fetched_epoch} is told"
        replica.fail(f"{text} {data.diverging_epoch}, but the record before has epoch {last.epoch}", Guarantee.READS)


def _check_refusal(replica: Replica, wanted: FetchPartition, data: PartitionData) -> None:
    inside = replica.first <= wanted.fetch_offset <= replica.end and wanted.last_fetched_epoch < 0
    if inside and data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
        text = f"offset {wanted.fetch_offset} is refused, but the log has {replica.first} to {replica.end}"
        replica.fail(text, Guarantee.READS)


def _check_offsets(replica: Replica, wanted: FetchPartition, data: PartitionData) -> None:
    if wanted.current_leader_epoch not in {-1, replica.leader_epoch}:
        text = f"a fetch of epoch {wanted.current_leader_epoch} is served in epoch {replica.leader_epoch}"
        replica.fail(text, Guarantee.FENCED_BROKER)
    if not replica.first <= wanted.fetch_offset <= replica.end:
        text = f"a fetch at offset {wanted.fetch_offset} is served, but the log has {replica.first} to {replica.end}"
        replica.fail(text, Guarantee.READS)
    lowest, highest = _stable_offsets(replica)
    told = data.log_start_offset, data.high_watermark
    if told != (replica.first, replica.high_watermark) or not lowest <= data.last_stable_offset <= highest:
        text = f"a fetch gets the start, last stable offset and high watermark {told[0]}, {data.last_stable_offset}, {told[1]}"
        replica.fail(f"{text}, but they are {replica.first}, {highest}, {replica.high_watermark}", Guarantee.READS)


def _is_intact(records: bytes, batch: Batch) -> bool:
    return check(records, batch.position, batch)


def _check_records(replica: Replica, offset: int, data: PartitionData, *, committed: bool) -> None:
    records, position = bytes(data.records or b""), 0
    if (
        replica.is_damaged
        and offset >= replica.log.recent.unchecked_from
        and not all(map(partial(_is_intact, records), batches(records)))
    ):
        return  # a read of recent data is not checked, and the consumer notices the wrong checksum
    sent: list[Entry] = []
    end = data.last_stable_offset if committed else data.high_watermark
    for entry in replica.history(offset, end):
        if records.startswith(entry.data, position):
            sent.append(entry)
            position += len(entry.data)
        elif position == len(records) or entry.batch.record_count:
            break
    if position < len(records):
        text = f"a fetch at offset {offset} gets bytes after {len(sent)} batches that are not the next committed batch"
        replica.fail(text, Guarantee.READS)
    if not all(entry.batch.record_count for entry in sent[:-1]):
        replica.fail(f"a fetch at offset {offset} gets a batch without records before other batches", Guarantee.READS)
    if sent and sent[-1].end < end and not any(entry.batch.record_count for entry in sent):
        replica.fail(
            f"a fetch at offset {offset} gets only batches without records, which traps clients", Guarantee.READS
        )
    if not committed:
        return
    # This is what a consumer does with the list of aborted transactions.
    listed = sorted(((one.first_offset, one.producer_id) for one in data.aborted_transactions or ()), reverse=True)
    skipped: set[int] = set()
    for entry in sent:
        while listed and listed[-1][0] < entry.end:
            skipped.add(listed.pop()[1])
        batch = entry.batch
        if batch.is_control:
            if not entry.commits:
                skipped.discard(batch.producer_id)
        elif batch.is_transactional and batch.record_count:
            aborted = (transaction := replica.transaction_of(entry)) is not None and transaction.aborted
            if aborted != (batch.producer_id in skipped):
                told = "an aborted batch as committed" if aborted else "a committed batch as aborted"
                replica.fail(f"a fetch at offset {offset} gets {told}, at {entry.base}", Guarantee.ATOMIC_TRANSACTIONS)


class ShareFetches(Rule):
    """Checks the records that a member of a share group acquires. The model `share` checks their states."""

    requests = (ShareFetchRequest,)

    def received(self, node: Node, asked: Asked) -> None:
        """The config of the group may change while the fetch waits."""
        asked.notes[self] = _isolation_level(node, asked)

    def answered(self, node: Node, asked: Asked, answer: ShareFetchResponse) -> None:
        """Check that the acquired records are committed, and that the answer contains them."""
        level = _isolation_level(node, asked)
        for topic in answer.responses:
            for data in topic.partitions:
                replica = node.replica("", data.partition_index, topic.topic_id)
                if replica is not None and replica.leads and data.acquired_records and asked.notes[self] == level:
                    _check_acquired(replica, data, committed=level == "read_committed")


def _isolation_level(node: Node, asked: Asked) -> object:
    return node.broker.share_fetches.leader.setting(asked.body.group_id or "", "share.isolation.level")


def _check_acquired(replica: Replica, data: Any, *, committed: bool) -> None:
    end = _stable_offsets(replica)[1] if committed else replica.high_watermark
    sent = {batch.base_offset for batch in batches(data.records or b"")}
    for acquired in data.acquired_records:
        what = f"a member acquires the offsets {acquired.first_offset} to {acquired.last_offset}"
        if acquired.last_offset >= end:
            replica.fail(f"{what}, but may read only below {end}", Guarantee.READS)
        for entry in replica.history(acquired.first_offset, replica.end):
            if entry.base > acquired.last_offset:
                break
            transaction = replica.transaction_of(entry)
            hidden = committed and transaction is not None and transaction.aborted
            if not entry.batch.is_control and entry.batch.record_count and hidden == (entry.base in sent):
                problem = "gets the aborted batch" if hidden else "does not get the batch"
                replica.fail(f"{what}, and {problem} at {entry.base}", Guarantee.READS)


class Lookups(Rule):
    """Checks ListOffsets and OffsetForLeaderEpoch."""

    requests = (ListOffsetsRequest, OffsetForLeaderEpochRequest)

    def watch(self, node: Node) -> None:
        """Ask each new leader for its end. Its followers fetch within a moment, so a client is seldom early enough."""

        def placed(placed: Callable[[Partition], None], partition: Partition) -> None:
            placed(partition)
            replica = node.replica(partition.topic, partition.index)
            if replica is None or partition.in_sync is None:
                return
            wanted = ListOffsetsPartition(partition.index, -1, _LATEST)
            body = ListOffsetsRequest(-1)
            answer = finish(probes.look_up_offset(node.broker, 5, body, partition.topic, wanted))
            if isinstance(answer, ListOffsetsPartitionResponse) and not answer.error_code:
                _check_listed(replica, wanted, answer, committed=False)

        probes.REPLICATION_PLACED.around(node.broker.replicas.replication, placed)

    def received(self, node: Node, asked: Asked) -> None:
        """A search in the object store takes several steps."""
        asked.notes[self] = _tiered_logs(node, asked.body)

    def answered(self, node: Node, asked: Asked, answer: Any) -> None:
        """An answer of a later step is checked only if it is about tiered logs, and these have not changed since the search."""
        before = asked.notes.get(self)
        if node.request is not asked and (not before or before != _tiered_logs(node, asked.body)):
            return
        if isinstance(answer, OffsetForLeaderEpochResponse):
            self._check_epochs(node, asked.body, answer)
        elif asked.body.replica_id == -1:
            self._check_offsets(node, asked.body, answer)

    @staticmethod
    def _check_offsets(node: Node, body: ListOffsetsRequest, answer: ListOffsetsResponse) -> None:
        wanted = {(topic.name, part.partition_index): part for topic in body.topics for part in topic.partitions}
        for topic in answer.topics:
            for part in topic.partitions:
                replica = node.replica(topic.name, part.partition_index)
                # a search checks only the batch that it finds
                if replica is not None and not part.error_code and not replica.is_damaged:
                    committed = body.isolation_level == _READ_COMMITTED
                    _check_listed(replica, wanted[topic.name, part.partition_index], part, committed=committed)

    @staticmethod
    def _check_epochs(node: Node, body: OffsetForLeaderEpochRequest, answer: OffsetForLeaderEpochResponse) -> None:
        # A group coordinator may ask for several epochs of one partition. Their results have the same order.
        wanted: dict[tuple[str, int], list[Any]] = {}
        for requested in body.topics:
            for query in requested.partitions:
                wanted.setdefault((requested.topic, query.partition), []).append(query)
        for topic in answer.topics:
            for part in topic.partitions:
                asked = wanted[topic.topic, part.partition].pop(0)
                replica = node.replica(topic.topic, part.partition)
                if replica is None or part.error_code:
                    continue
                epoch = asked.leader_epoch
                if not replica.leads or asked.current_leader_epoch not in {-1, replica.leader_epoch}:
                    text = f"OffsetForLeaderEpoch of epoch {asked.current_leader_epoch} is served by a broker"
                    replica.fail(f"{text} that does not lead in it", Guarantee.FENCED_BROKER)
                if part.end_offset < 0 and epoch != replica.leader_epoch:
                    continue
                entries = replica.history(0, replica.end)
                lowest = max((entry.end for entry in entries if entry.epoch <= epoch), default=0)
                highest = min((entry.base for entry in entries if entry.epoch > epoch), default=replica.end)
                if not lowest <= part.end_offset <= max(highest, replica.first):
                    replica.fail(
                        f"epoch {epoch} ends at offset {highest}, but the answer is {part.end_offset}", Guarantee.READS
                    )


def _tiered_logs(node: Node, body: object) -> list[object]:
    """The states of the logs that a ListOffsets names. The list is empty unless all have remote segments."""
    topics = body.topics if isinstance(body, ListOffsetsRequest) else []
    named = [node.replica(topic.name, part.partition_index) for topic in topics for part in topic.partitions]
    tiered = [one for one in named if one is not None and one.partition.remote.segments]
    states: list[object] = [(one, one.leader_epoch, one.first, one.high_watermark, one.end) for one in tiered]
    return states if len(tiered) == len(named) else []


def _check_listed(
    replica: Replica, wanted: ListOffsetsPartition, answer: ListOffsetsPartitionResponse, *, committed: bool
) -> None:
    timestamp, known = wanted.timestamp, replica.committed
    if not replica.leads or wanted.current_leader_epoch not in {-1, replica.leader_epoch}:
        text = f"ListOffsets of epoch {wanted.current_leader_epoch} is served by a broker that does not lead in it"
        replica.fail(text, Guarantee.FENCED_BROKER)
    lowest, highest = _stable_offsets(replica) if committed else (replica.high_watermark, replica.high_watermark)
    if timestamp == _LATEST:
        if replica.leader_epoch == known.leader_epoch and replica.high_watermark < known.end:
            text = (
                f"ListOffsets uses the high watermark {replica.high_watermark}, but an earlier leader had {known.end}"
            )
            replica.fail(text, Guarantee.OFFSETS_GROW)
        right = [min(max(answer.offset, lowest), highest)]
    elif timestamp == _EARLIEST:
        right = [replica.first]
    elif timestamp == _EARLIEST_LOCAL:
        right = [max(replica.first, replica.start)]
    elif timestamp == _LATEST_TIERED:
        right = [segments[-1].end_offset - 1 if (segments := replica.partition.remote.segments) else -1]
    elif timestamp >= 0 or timestamp == _MAX_TIMESTAMP:
        entries = replica.history(0, replica.end)
        records = [record for entry in entries for record in entry.records if record.offset >= replica.first]
        if any(entry.batch.log_append_time and entry.batch.record_count != entry.end - entry.base for entry in entries):
            return  # Kafka answers with the first offset of such a batch, which the cleaner may have removed
        least = timestamp if timestamp >= 0 else max((record.timestamp for record in records), default=0)
        first = next((record.offset for record in records if record.timestamp >= max(least, 0)), -1)
        right = [first if first < end else -1 for end in (highest, lowest)]
    else:
        return
    if answer.offset not in right:
        replica.fail(
            f"ListOffsets for the timestamp {timestamp} gets offset {answer.offset}, and not {right[0]}",
            Guarantee.READS,
        )
