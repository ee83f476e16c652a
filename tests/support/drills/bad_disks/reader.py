"""The drill of the metadata reader: played voters write, commit, elect and take snapshots, while the disk fails again and again.

* Each committed batch is applied once and in order, and no other one. A snapshot never takes the image back.
* A request waits for no sync, counts for no commit, and names the epoch of the last applied batch.
* After any error the reader finds the leader and catches up. It has one request at a time, and none after `stop`.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from types import SimpleNamespace
from typing import Any, Final, NamedTuple, cast

from support.drills.expecting import expect
from support.runtime import FakeRuntime
from tautolog.common.steps import finish
from tautolog.core.quorum import snapshots
from tautolog.core.quorum.reader import PAUSE_MS, QuorumReader
from tautolog.core.quorum.state import NOBODY, ElectionState
from tautolog.core.quorum.voters import Voters
from tautolog.core.runtime.node import Answer, Call, Durable, Failure, FailureKind, Outcome
from tautolog.core.runtime.slices import Work
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import fetch, fetch_snapshot
from tautolog.protocol.records.record import build
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.stepped.cluster import callee_of, host_of

_VOTERS: Final = (2, 3, 4)
_NEW_VOTER: Final = 5
"""Only the answers of the others have its address."""
_same = partial(expect, guarantee=Guarantee.METADATA_SURVIVES)


class _Batch(NamedTuple):
    offset: int
    end_offset: int
    epoch: int
    values: list[bytes]
    data: bytes


class ReaderDrill(FakeRuntime):
    """One drill. It runs on node 1, and is the state machine of its reader."""

    def __init__(self, stream: Stream) -> None:
        super().__init__(stream, {})
        self._stream, self.callee, self.answer_ms = stream, self._play, 20
        self._log: list[_Batch] = []
        self._epoch, self._leader, self._gone = 2, 2, NOBODY
        self._high_watermark = self._applied = self._start = 0
        self._snapshot, self._troubled = b"", True
        self._addresses = {one: (host_of(one), 1) for one in _VOTERS}
        self._member: Any = SimpleNamespace(
            runtime=self,
            node_id=1,
            cluster_id="id",
            epoch=1,
            election=ElectionState(1, stream.pick([1, 2, _NEW_VOTER])),
            high_watermark=0,
            log=SimpleNamespace(epoch_at=lambda at: self._epoch_at(min(at, self._member.high_watermark - 1))),
            timing=SimpleNamespace(fetch_max_bytes=1000, request_timeout_ms=1000),
            others=lambda: _VOTERS,
            address=self._addresses.get,
            note_address=lambda node_id, *address: self._addresses.update({node_id: address}),
            not_reached=lambda _node_id: None,
        )
        machine: Any = self
        self._reader = QuorumReader(cast("Any", self._member), machine, lambda: self._applied, finish, self._reached)

    def drill(self) -> None:
        """Raises `CheckFailed`."""
        stream, reader = self._stream, self._reader
        self._append()
        for _ in range(8):
            self._troubled = True
            reader.start()
            for _ in range(8):
                stream.pick([self._append, self._append, self._elect, self._compact, self._follow, self._flap])()
                self.run(stream.pick([0, 30, 2 * PAUSE_MS]))
            self._troubled = False
            self.run(15 * PAUSE_MS)
            found, expected = (self._applied, reader.leader_id), (self._high_watermark, self._leader)
            expect("the offset and the leader that a reader has found", found, expected, Guarantee.PROGRESS)
            reader.stop()
            self.run(2 * PAUSE_MS)
            _same("the timer and the leader of a stopped reader", (self.next_wake(), reader.leader_id), (None, NOBODY))

    # the state machine

    def committing(self, values: list[bytes], end_offset: int) -> Work:
        """See `StateMachine.committing`."""
        due = [(one.values, one.end_offset) for one in self._below(self._high_watermark) if one.offset == self._applied]
        _same(f"the committed batch that a reader applies at offset {self._applied}", [(values, end_offset)], due)
        yield 1

    def restoring(self, values: Iterable[bytes], end_offset: int) -> Work:
        """See `StateMachine.restoring`."""
        found, expected = (end_offset > self._applied, list(values)), (True, self._values(end_offset))
        _same("whether a snapshot is newer than the image, and its values,", found, expected)
        yield 1

    def _reached(self, offset: int) -> None:
        self._applied = offset

    # events

    def _below(self, offset: int) -> list[_Batch]:
        return [one for one in self._log if one.end_offset <= offset]

    def _values(self, offset: int) -> list[bytes]:
        return [value for one in self._below(offset) for value in one.values]

    def _epoch_at(self, offset: int) -> int:
        return next((one.epoch for one in self._log if one.offset <= offset < one.end_offset), -1)

    def _append(self, *, control: bool = False) -> None:
        offset = self._log[-1].end_offset if self._log else 0
        values = [b"%d in %d" % (offset + at, self._epoch) for at in range(self._stream.between(1, 2))]
        data = build([(None, one) for one in values], base_offset=offset, leader_epoch=self._epoch, control=control)
        self._log.append(_Batch(offset, offset + len(values), self._epoch, [] if control else values, bytes(data)))
        self._high_watermark = offset + self._stream.pick([0, len(values)])

    def _elect(self) -> None:
        stream = self._stream
        self._log, self._gone = self._below(self._high_watermark), stream.pick([NOBODY, self._leader])
        self._epoch, self._leader = (
            self._epoch + 1,
            stream.pick([one for one in (*_VOTERS, _NEW_VOTER) if one != self._gone]),
        )
        self._append(control=True)

    def _compact(self) -> None:
        self._start = self._high_watermark
        self._snapshot = snapshots.encode(self._values(self._start), Voters([]), epoch=self._epoch, wall_ms=0)

    def _follow(self) -> None:
        """The disk works for a moment. The member has all that the reader has applied, or less, or more."""
        member = self._member
        member.high_watermark = self._stream.pick([member.high_watermark, self._applied, self._high_watermark])
        self._applied = max(self._applied, member.high_watermark)
        member.epoch, member.election = (
            self._epoch,
            ElectionState(self._epoch, self._stream.pick([self._leader, NOBODY])),
        )
        self._addresses[self._leader] = host_of(self._leader), 1

    def _flap(self) -> None:
        self._reader.stop()
        self._reader.start()

    # the voters

    def _play(self, call: Call) -> Outcome:
        body: Any = call.body
        named = max(body.replica_id, body.replica_state.replica_id if type(body) is fetch.FetchRequest else NOBODY)
        _same(
            "the open calls, the sync and the replica of a read",
            (len(self._calls), call.after, named),
            (1, Durable.NOTHING, NOBODY),
        )
        trouble = self._stream.pick(["", "", "", "", "silence", "refusal", "damage", "overtaken"]) * self._troubled
        if trouble == "silence" or callee_of(call) == self._gone:
            return Failure(FailureKind.TIMED_OUT)
        wanted = body.topics[0].partitions[0]
        leads = (callee_of(call), wanted.current_leader_epoch) == (self._leader, self._epoch)
        if trouble == "overtaken":
            self._follow()
        if type(body) is not fetch.FetchRequest:
            return Answer(1, self._piece(wanted, refuses=not leads or trouble == "refusal"))
        if trouble == "refusal":
            return Answer(17, fetch.FetchResponse(error_code=ErrorCode.INCONSISTENT_CLUSTER_ID))
        _same(
            f"the epoch before offset {wanted.fetch_offset}",
            wanted.last_fetched_epoch,
            self._epoch_at(wanted.fetch_offset - 1),
        )
        data = fetch.PartitionData(
            high_watermark=self._high_watermark, current_leader=fetch.LeaderIdAndEpoch(self._leader, self._epoch)
        )
        if not leads:
            data.error_code = ErrorCode.NOT_LEADER_OR_FOLLOWER
        elif wanted.fetch_offset < self._start:
            data.snapshot_id = fetch.SnapshotId(self._start, self._epoch_at(self._start - 1))
        else:
            records = b"".join(one.data for one in self._log if one.offset >= wanted.fetch_offset)
            data.records = records.replace(b" in ", b" on ") if trouble == "damage" else records
        endpoints = [fetch.NodeEndpoint(self._leader, host_of(self._leader), 1)]
        return Answer(
            17,
            fetch.FetchResponse(responses=[fetch.FetchableTopicResponse(partitions=[data])], node_endpoints=endpoints),
        )

    def _piece(self, wanted: Any, *, refuses: bool) -> fetch_snapshot.FetchSnapshotResponse:
        data, size = fetch_snapshot.FetchSnapshotResponsePartitionSnapshot(), len(self._snapshot)
        if refuses or wanted.snapshot_id.end_offset != self._start:
            data.error_code = ErrorCode.SNAPSHOT_NOT_FOUND
        else:
            data.size, data.position = size, wanted.position
            data.unaligned_records = self._snapshot[wanted.position :][: size // 2]
        return fetch_snapshot.FetchSnapshotResponse(
            0, 0, [fetch_snapshot.FetchSnapshotResponseTopicSnapshot("", [data])]
        )
