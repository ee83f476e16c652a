"""A node with a bad disk reads the metadata, while the voters write, commit, elect and take snapshots.

* Each committed batch is applied once and in order, and no other one. A snapshot never takes the image back.
* A request waits for no sync, counts for no commit, and names the epoch of the last applied batch.
* After any error the reader finds the leader and catches up. It has one request at a time, and none after `stop`.
"""

from typing import NamedTuple

from support.broker.runtime import FakeRuntime
from support.draws import drawn
from support.sizes import size
from tautolog.common.steps import finish
from tautolog.core.quorum import snapshots
from tautolog.core.quorum.reader import PAUSE_MS, QuorumReader
from tautolog.core.quorum.state import NOBODY, ElectionState
from tautolog.core.quorum.voters import Voters
from tautolog.core.runtime.node import Answer, Durable, Failure, FailureKind
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import fetch, fetch_snapshot
from tautolog.protocol.records.record import build
from tautolog.sim.stepped.cluster import callee_of, host_of

VOTERS = (2, 3, 4)
NEW_VOTER = 5
"""Only the answers of the others have its address."""


class Batch(NamedTuple):
    offset: int
    end_offset: int
    epoch: int
    values: list[bytes]
    data: bytes


class Member:
    """What the reader knows of its node as a member of the quorum. It is also its `log` and its `timing`."""

    node_id, cluster_id, epoch, high_watermark = 1, "id", 1, 0
    fetch_max_bytes = request_timeout_ms = 1000

    def __init__(self, runtime, leader_id):
        self.runtime, self.election, self.log, self.timing = runtime, ElectionState(1, leader_id), self, self
        self.addresses = {one: (host_of(one), 1) for one in VOTERS}
        self.address = self.addresses.get

    def epoch_at(self, offset):
        return self.runtime.epoch_at(min(offset, self.high_watermark - 1))

    def others(self):
        return VOTERS

    def note_address(self, node_id, *address):
        self.addresses[node_id] = address

    def not_reached(self, node_id):
        """Each voter has only one address."""


class Node(FakeRuntime):
    """Node 1. It is the state machine of its reader, and plays the voters."""

    def __init__(self, draws):
        super().__init__(draws, {})
        self.draws, self.callee, self.answer_ms = draws, self.play, 20
        self._log = []
        self.epoch, self.leader, self.gone = 2, 2, NOBODY
        self._high_watermark = self.applied = self._start = 0
        self.snapshot, self.troubled = b"", True
        self.member = Member(self, draws.choose("the leader that it knows", [1, 2, NEW_VOTER]))
        self.reader = QuorumReader(self.member, self, lambda: self.applied, finish, self._reached)

    # the state machine

    def committing(self, values, end_offset):

        due = [(one.values, one.end_offset) for one in self.below(self._high_watermark) if one.offset == self.applied]
        assert [(values, end_offset)] == due, f"the committed batch that a reader applies at offset {self.applied}"
        yield 1

    def restoring(self, values, end_offset):

        found, expected = (end_offset > self.applied, list(values)), (True, self.values(end_offset))
        assert found == expected, "whether a snapshot is newer than the image, and its values"
        yield 1

    def _reached(self, offset):
        self.applied = offset

    # events

    def below(self, offset):
        return [one for one in self._log if one.end_offset <= offset]

    def values(self, offset):
        return [value for one in self.below(offset) for value in one.values]

    def epoch_at(self, offset):
        return next((one.epoch for one in self._log if one.offset <= offset < one.end_offset), -1)

    def append(self, *, control=False):
        offset = self._log[-1].end_offset if self._log else 0
        values = [b"%d in %d" % (offset + at, self.epoch) for at in range(self.draws.between(1, 2))]
        data = build([(None, one) for one in values], base_offset=offset, leader_epoch=self.epoch, control=control)
        self._log.append(Batch(offset, offset + len(values), self.epoch, [] if control else values, bytes(data)))
        self._high_watermark = self.draws.choose("high watermark", [offset + len(values), offset])

    def elect(self):
        draws = self.draws
        self._log, self.gone = self.below(self._high_watermark), draws.pick([NOBODY, self.leader])
        self.epoch, self.leader = (
            self.epoch + 1,
            draws.pick([one for one in (*VOTERS, NEW_VOTER) if one != self.gone]),
        )
        draws.detail(f"voter {self.leader}" + f", and voter {self.gone} is gone" * (self.gone != NOBODY))
        self.append(control=True)

    def take_a_snapshot(self):
        self._start = self._high_watermark
        self.snapshot = snapshots.encode(self.values(self._start), Voters([]), epoch=self.epoch, wall_ms=0)

    def follow_on_disk(self):
        """The disk works for a moment. The member has all that the reader has applied, or less, or more."""
        member = self.member
        member.high_watermark = self.draws.pick([member.high_watermark, self.applied, self._high_watermark])
        self.applied = max(self.applied, member.high_watermark)
        member.epoch, member.election = (
            self.epoch,
            ElectionState(self.epoch, self.draws.pick([self.leader, NOBODY])),
        )
        member.addresses[self.leader] = host_of(self.leader), 1

    def stop_and_start(self):
        self.reader.stop()
        self.reader.start()

    # the voters

    def play(self, call):
        body = call.body
        named = max(body.replica_id, body.replica_state.replica_id if type(body) is fetch.FetchRequest else NOBODY)
        assert (len(self._calls), call.after, named) == (1, Durable.NOTHING, NOBODY), (
            "the open calls, the sync and the replica of a read"
        )
        trouble = (
            self.draws.pick(["", "", "", "", "silence", "refusal", "damage", "overtaken"]) if self.troubled else ""
        )
        if trouble:
            self.draws.detail(f"a request to voter {callee_of(call)}: {trouble}")
        if trouble == "silence" or callee_of(call) == self.gone:
            return Failure(FailureKind.TIMED_OUT)
        wanted = body.topics[0].partitions[0]
        leads = (callee_of(call), wanted.current_leader_epoch) == (self.leader, self.epoch)
        if trouble == "overtaken":
            self.follow_on_disk()
        if type(body) is not fetch.FetchRequest:
            return Answer(1, self.piece(wanted, refuses=not leads or trouble == "refusal"))
        if trouble == "refusal":
            return Answer(17, fetch.FetchResponse(error_code=ErrorCode.INCONSISTENT_CLUSTER_ID))
        assert wanted.last_fetched_epoch == self.epoch_at(wanted.fetch_offset - 1), (
            f"the epoch before offset {wanted.fetch_offset}"
        )
        data = fetch.PartitionData(
            high_watermark=self._high_watermark, current_leader=fetch.LeaderIdAndEpoch(self.leader, self.epoch)
        )
        if not leads:
            data.error_code = ErrorCode.NOT_LEADER_OR_FOLLOWER
        elif wanted.fetch_offset < self._start:
            data.snapshot_id = fetch.SnapshotId(self._start, self.epoch_at(self._start - 1))
        else:
            records = b"".join(one.data for one in self._log if one.offset >= wanted.fetch_offset)
            data.records = records.replace(b" in ", b" on ") if trouble == "damage" else records
        endpoints = [fetch.NodeEndpoint(self.leader, host_of(self.leader), 1)]
        return Answer(
            17,
            fetch.FetchResponse(responses=[fetch.FetchableTopicResponse(partitions=[data])], node_endpoints=endpoints),
        )

    def piece(self, wanted, *, refuses):
        data, size = fetch_snapshot.FetchSnapshotResponsePartitionSnapshot(), len(self.snapshot)
        if refuses or wanted.snapshot_id.end_offset != self._start:
            data.error_code = ErrorCode.SNAPSHOT_NOT_FOUND
        else:
            data.size, data.position = size, wanted.position
            data.unaligned_records = self.snapshot[wanted.position :][: size // 2]
        return fetch_snapshot.FetchSnapshotResponse(
            0, 0, [fetch_snapshot.FetchSnapshotResponseTopicSnapshot("", [data])]
        )


@drawn(size(20, 1500))
def test_reader_applies_each_committed_batch_once_and_catches_up(draws):
    node = Node(draws)
    node.append()
    steps = [node.append, node.append, node.elect, node.take_a_snapshot, node.follow_on_disk, node.stop_and_start]
    for _ in range(4):
        draws.step("the disk fails, and the reader starts")
        node.troubled = True
        node.reader.start()
        for step in draws.steps(9, steps):
            step()
            node.run(draws.pick([0, 30, 2 * PAUSE_MS]))
        node.troubled = False
        node.run(15 * PAUSE_MS)
        assert (node.applied, node.reader.leader_id) == (node._high_watermark, node.leader)
        node.reader.stop()
        node.run(2 * PAUSE_MS)
        assert (node.next_wake(), node.reader.leader_id) == (None, NOBODY)
