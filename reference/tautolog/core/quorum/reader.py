"""Reads committed metadata into memory while the disk of this node does not work.

A follower learns a record only by appending it, and fetches again only after a sync. So a broker with a full or stalled disk would
never hear that it has lost its partitions: it would tell clients that it leads them, and would not delete the files of a deleted topic.

The reader asks the leader for the records after the applied ones, and applies those that are committed. It names no node, so its
position counts for no commit, and it changes neither the log nor the vote. The image is then ahead of the log, until the follower has
caught up. A crash loses nothing by that, because a broker that starts acts only on metadata that is newer than its registration.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Final, cast

from tautolog.common.steps import ENTRY
from tautolog.core.quorum import snapshots
from tautolog.core.quorum.follower import FETCH, FETCH_SNAPSHOT
from tautolog.core.quorum.member import TOPIC, Member, StateMachine
from tautolog.core.quorum.snapshots import SnapshotId
from tautolog.core.quorum.state import NOBODY
from tautolog.core.runtime.control import METADATA_READS, METADATA_TOPIC_ID
from tautolog.core.runtime.node import Answer, Durable, Outcome
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.slices import Work
from tautolog.protocol.messages._base import Buffer, Message
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from tautolog.protocol.messages.fetch_snapshot import (
    FetchSnapshotRequest,
    FetchSnapshotRequestPartitionSnapshot,
    FetchSnapshotRequestSnapshotId,
    FetchSnapshotRequestTopicSnapshot,
    FetchSnapshotResponse,
)
from tautolog.protocol.records.batch import batches, check
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import batch_records

RELOAD_AFTER_EXCEPTION = Part.QUORUM

PAUSE_MS: Final = 100


class QuorumReader:
    """Reads for one member between `start` and `stop`.

    `applied()` is the offset after the applied values. `apply(work)` runs work in slices, unless the member applies other values now.
    That work calls `reached(offset)` after each batch.
    """

    def __init__(
        self,
        member: Member,
        machine: StateMachine,
        applied: Callable[[], int],
        apply: Callable[[Work], None],
        reached: Callable[[int], None],
    ) -> None:
        self._member = member
        self._runtime = member.runtime
        self._machine = machine
        self._applied, self._apply, self._reached = applied, apply, reached
        self._wanted = self._busy = False
        self._asked = 0
        self._last_epoch = -1  # of the last batch that this reader has applied
        self._taken = 0, NOBODY  # the last epoch and leader that it has taken from the member
        self.epoch, self.leader_id = 0, NOBODY
        """The newest epoch and its leader. The member may know only an older epoch and leader, because its disk cannot
        save the new ones."""

    def start(self) -> None:
        """Read until `stop`."""
        self._wanted = True
        if not self._busy:
            self._taken = 0, NOBODY
            self._fetch()

    def stop(self) -> None:
        self._wanted = False

    def _later(self) -> None:
        self._runtime.after(PAUSE_MS, self._fetch)

    def _fetch(self) -> None:
        member = self._member
        self._busy = self._wanted
        if not self._wanted:
            self.leader_id = NOBODY
            return
        # A member without a vote names a dead leader until it can save the next epoch, so its leader is tried only once.
        known = member.epoch, member.election.leader_id
        is_news = member.epoch == self.epoch and self.leader_id == NOBODY and known != self._taken
        if member.epoch > self.epoch or is_news:
            self.epoch, self.leader_id = self._taken = known
        others, offset = member.others(), self._applied()
        if not others or self.leader_id == member.node_id:
            self.leader_id = NOBODY
            self._later()
            return
        self._asked += 1
        node_id = others[self._asked % len(others)] if self.leader_id == NOBODY else self.leader_id
        in_log = 0 < offset <= member.high_watermark
        last_epoch, limit = (
            member.log.epoch_at(offset - 1) if in_log else self._last_epoch,
            member.timing.fetch_max_bytes,
        )
        wanted = FetchPartition(0, self.epoch, offset, last_epoch, -1, limit)
        topics = [FetchTopic(TOPIC, METADATA_TOPIC_ID, [wanted])]
        body = FetchRequest(cluster_id=member.cluster_id, max_wait_ms=0, max_bytes=limit, topics=topics)
        self._call(node_id, FETCH, body, partial(self._fetched, node_id, offset))

    def _call(
        self, node_id: int, api: tuple[int, tuple[int, int]], body: Message, then: Callable[[Message], bool]
    ) -> None:
        """`then` gets the answer, and returns whether it has sent the next request."""
        member = self._member

        def ended(outcome: Outcome) -> None:
            continues = False
            try:
                if isinstance(outcome, Answer):
                    continues = then(cast("Message", outcome.message))
                else:
                    member.not_reached(node_id)
                    self.leader_id = NOBODY
            except RecordsError as error:
                self._runtime.report(
                    "error",
                    f"fetched metadata cannot be used: {error}; if this persists, check the active controller's disk",
                )
            finally:
                if not continues:
                    self._later()

        address, timeout_ms = member.address(node_id), member.timing.request_timeout_ms
        if address is None:
            self.leader_id = NOBODY
            self._later()
        else:
            self._runtime.call(address, METADATA_READS, *api, body, ended, timeout_ms=timeout_ms, after=Durable.NOTHING)

    def _fetched(self, node_id: int, offset: int, message: Message) -> bool:
        answer = cast("FetchResponse", message)
        if answer.error_code or not answer.responses:
            self.leader_id = NOBODY
            return False
        for endpoint in answer.node_endpoints:
            self._member.note_address(endpoint.node_id, endpoint.host, endpoint.port)
        data = answer.responses[0].partitions[0]
        known = data.current_leader
        self.leader_id = known.leader_id if known.leader_epoch >= self.epoch else NOBODY
        self.epoch = max(self.epoch, known.leader_epoch)
        if data.error_code:
            return False
        if data.snapshot_id.end_offset > offset:
            snapshot = SnapshotId(data.snapshot_id.end_offset, data.snapshot_id.epoch)
            self._fetch_snapshot(node_id, snapshot, bytearray())
            return True
        if data.records and data.high_watermark > offset:  # the server uses its buffer again after this step
            committed = list(_committed(bytes(data.records), offset, data.high_watermark))
            if offset == self._applied():
                self._apply(self._committing(committed))
        return False

    def _committing(self, committed: Iterable[tuple[int, int, list[bytes]]]) -> Work:
        for end_offset, epoch, values in committed:
            yield 3 * ENTRY * len(values)
            yield from self._machine.committing(values, end_offset)
            self._last_epoch = epoch
            self._reached(end_offset)

    def _fetch_snapshot(self, node_id: int, snapshot: SnapshotId, got: bytearray) -> None:
        member = self._member
        wanted = FetchSnapshotRequestPartitionSnapshot(
            0, self.epoch, FetchSnapshotRequestSnapshotId(*snapshot), len(got)
        )
        topics = [FetchSnapshotRequestTopicSnapshot(TOPIC, [wanted])]
        body = FetchSnapshotRequest(member.cluster_id, NOBODY, member.timing.fetch_max_bytes, topics)
        self._call(node_id, FETCH_SNAPSHOT, body, partial(self._got_snapshot, node_id, snapshot, got))

    def _got_snapshot(self, node_id: int, snapshot: SnapshotId, got: bytearray, message: Message) -> bool:
        answer = cast("FetchSnapshotResponse", message)
        data = answer.topics[0].partitions[0] if answer.topics else None
        if data is None or data.error_code or data.position != len(got) or snapshot.offset <= self._applied():
            return False
        got += data.unaligned_records or b""
        if len(got) < data.size:
            self._fetch_snapshot(node_id, snapshot, got)
            return True
        self._apply(self._restoring(snapshots.decode(bytes(got), snapshot.path).values, snapshot))
        return False

    def _restoring(self, values: Iterable[bytes], snapshot: SnapshotId) -> Work:
        yield from self._machine.restoring(values, snapshot.offset)
        self._last_epoch = snapshot.epoch
        self._reached(snapshot.offset)


def _committed(data: Buffer, offset: int, high_watermark: int) -> Iterator[tuple[int, int, list[bytes]]]:
    """Yield the end offset, the epoch and the values of each committed batch. Raises `RecordsError`."""
    for batch in batches(data):
        if batch.next_offset > high_watermark:
            return
        if batch.base_offset != offset or not check(data, batch.position, batch):
            raise RecordsError(f"the batch at offset {batch.base_offset} does not continue the metadata")
        offset = batch.next_offset
        values = [] if batch.is_control else [record.value or b"" for record in batch_records(data, batch)]
        yield offset, batch.leader_epoch, values
