"""The leader of an epoch: it appends records, answers fetches, and commits the records that a majority of the voters has.

The fetch offset of a follower shows which records are on its disk. The leader counts its own records only when they
are synced. It commits an offset when a majority has reached it and at least one record of this epoch is below it.
Records of earlier epochs are committed only in this way (Raft, section 5.4.2). If no majority fetches for some
time, the leader resigns, so that clients do not wait for it.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final

import attrs

from tautolog.core.quorum.answers import fetched
from tautolog.core.quorum.member import TOPIC, Member
from tautolog.core.quorum.records import Voter, kraft_version, leader_change, voters_record
from tautolog.core.quorum.voters import Voters
from tautolog.core.runtime.control import VOTES
from tautolog.core.runtime.node import Durable, Failure, Outcome, Token
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.situations import Situation
from tautolog.core.runtime.timers import Timer
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.protocol.messages.begin_quorum_epoch import (
    BeginQuorumEpochRequest,
    BeginQuorumEpochRequestPartitionData,
    BeginQuorumEpochRequestTopicData,
    LeaderEndpoint,
)
from tautolog.protocol.messages.end_quorum_epoch import (
    EndQuorumEpochRequest,
    EndQuorumEpochRequestPartitionData,
    EndQuorumEpochRequestTopicData,
    ReplicaInfo,
)
from tautolog.protocol.messages.fetch import (
    EpochEndOffset,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    PartitionData,
    SnapshotId,
)
from tautolog.protocol.records.record import Pair

RELOAD_AFTER_EXCEPTION = Part.QUORUM

BEGIN: Final = api_keys.BEGIN_QUORUM_EPOCH, (1, 1)
END: Final = api_keys.END_QUORUM_EPOCH, (1, 1)


@attrs.define(eq=False)
class MemberProgress:
    """The position of another member, from its last fetch. Times are wall clock times; -1 means never."""

    directory_id: bytes
    end_offset: int = -1
    fetched_ms: int = -1
    caught_up_ms: int = -1
    high_watermark: int = -1
    """The offset that it has applied."""
    heard_ms: int = -1
    """On the monotonic clock."""
    leader_end: int = -1
    """The end of the leader's log at the member's last fetch."""


@attrs.define(eq=False)
class _Waiting:
    """A fetch that waits for new records."""

    token: Token
    wanted: FetchPartition
    timer: Timer | None = None


class Leader:
    """One term as the leader.

    `active` says that a record of this epoch is committed, and so all earlier records are, too.
    """

    def __init__(self, member: Member, granted: Sequence[int]) -> None:
        self._member = member
        self._runtime = member.runtime
        self._granted = granted
        self.durable_end = 0
        """The records below this offset are on this node's disk."""
        self._waiting: dict[_Waiting, None] = {}
        self._left = False
        self._check: Timer | None = None
        self._began = member.runtime.now.monotonic_ms
        self._epoch_start = member.log.end_offset
        self._epoch_is_durable = len(member.voters) > 1
        """A single voter wins before its vote is synced. A power cut would let it begin this epoch again, with other records at the
        same offsets. So it hands out none until its first sync."""
        self._receiving_ms: dict[tuple[int, bytes], int] = {}
        self._silent: list[int] = []
        self._snapshot_readers: set[int] = set()
        self.progress: dict[int, MemberProgress] = {}
        """By node id: the disk that has fetched last."""
        self.disks: dict[tuple[int, bytes], MemberProgress] = {}
        """By node id and directory id. A node has two entries if its disk was replaced, or if two processes have its id."""
        self.active = False

    def start(self) -> None:
        """Append the first record of the epoch, without which no earlier record could be committed, and inform the voters."""
        member = self._member
        records = [leader_change(member.node_id, member.voters.ids, list(self._granted))]
        voters = member.voters
        if len(voters) == 1 and member.is_voter and member.endpoint is not None:
            # A single broker may have got a listener for other nodes since its last record, and new voters need that address.
            voters = voters.plus(Voter(member.node_id, member.directory_id, [member.endpoint]))
        if voters.complete and (member.log.voters.latest_offset < 0 or voters.record != member.voters.record):
            records += [kraft_version(1), voters_record(voters.record)]
        member.log.append(records, member.epoch, control=True)
        self._appended()
        for voter in (*member.others(), *member.voters.vacant):
            self._begin_epoch(voter)
        self._check_later()

    def leave(self) -> None:
        """End this term. Waiting fetches get an answer, so that their senders look for the next leader."""
        self._left = True
        if self._check is not None:
            self._check.cancel()
        for waiting in list(self._waiting):
            self._release(waiting, self._refusal(ErrorCode.NOT_LEADER_OR_FOLLOWER))

    # appending and committing

    def append(self, values: Sequence[bytes]) -> int:
        """Write values as one batch and return the offset after it.

        The values are committed later, or never. Raises `StorageError` or `TooLarge`.
        """
        pairs: list[Pair] = [(None, value) for value in values]
        last_offset = self._member.log.append(pairs, self._member.epoch)
        self._appended()
        return last_offset + 1

    def _appended(self) -> None:
        self._runtime.when_durable(partial(self._synced, self._member.log.end_offset))
        for waiting in list(self._waiting):
            self._answer(waiting)

    def _synced(self, end_offset: int) -> None:
        if not self._left:
            self._epoch_is_durable = True
            self.durable_end = max(self.durable_end, end_offset)
            self._commit()

    def _commit(self) -> None:
        """Commit the records that a majority of the voters has."""
        member = self._member
        offset = self._end_of_majority()
        # A majority does not make a record of an earlier epoch safe: a voter with a later epoch at that offset could still be
        # elected, and would replace it (Raft, figure 8). That voter cannot win when the majority also has a record of this epoch.
        has_own_record = offset > self._epoch_start
        if Protection.QUORUM_COMMIT_OWN_EPOCH in member.without:
            has_own_record = True
        if offset <= member.high_watermark or not has_own_record:
            return
        member.advance_high_watermark(offset)
        if self._left:
            return
        self.active = self.active or offset > self._epoch_start
        for waiting in list(self._waiting):
            self._answer(waiting)

    def _end_of_majority(self) -> int:
        """The offset below which a majority of the voters has all records on disk.

        A leader that has removed itself leads until this change is committed. Its log does not count, because it has no vote in the
        next election.
        """
        member = self._member
        ends = sorted(map(self._end_of, member.voters), reverse=True)
        if Protection.QUORUM_REMOVED_LEADER_NOT_COUNTED in member.without and member.node_id not in member.voters:
            ends = sorted([*ends[:-1], self.durable_end], reverse=True)
        return ends[member.voters.majority - 1]

    def _end_of(self, voter: Voter) -> int:
        if voter.voter_id == self._member.node_id:
            return self.durable_end
        known = self.progress_of(voter)
        return -1 if known is None else known.end_offset

    def progress_of(self, voter: Voter) -> MemberProgress | None:
        """The position of a voter. The records of the same node with another disk are not those of the voter."""
        node_id, directory_id = voter.voter_id, voter.voter_directory_id
        if directory_id == ZERO_UUID:
            return self.progress.get(node_id)
        return self.disks.get((node_id, directory_id)) or self.disks.get((node_id, ZERO_UUID))

    def has_heard(self, voter: Voter, within_ms: int) -> bool:
        """Whether a voter has shown in this time that it runs with its disk."""
        member = self._member
        if voter.voter_id == member.node_id:
            return True
        known = self.progress_of(voter)
        times = [] if known is None else [known.heard_ms]
        times += [
            at_ms
            for (node_id, directory_id), at_ms in self._receiving_ms.items()
            if node_id == voter.voter_id and member.voters.has(node_id, directory_id)
        ]
        return any(at_ms >= self._runtime.now.monotonic_ms - within_ms for at_ms in times)

    def has_served(self, node_id: int) -> bool:
        """Whether a node may have got records from this leader, in a fetch or in a snapshot."""
        return node_id in self.progress or node_id in self._snapshot_readers

    def sends_snapshot(self, node_id: int) -> None:
        """A node gets a part of the snapshot."""
        self._snapshot_readers.add(node_id)

    @property
    def age_ms(self) -> int:
        """The time since the election."""
        return self._runtime.now.monotonic_ms - self._began

    # answering fetches

    def fetch(self, body: FetchRequest, wanted: FetchPartition, token: Token) -> FetchResponse | None:
        """Answer a fetch of another member. None means that the fetch waits for new records."""
        member = self._member
        if wanted.current_leader_epoch > member.epoch:
            return self._refusal(ErrorCode.UNKNOWN_LEADER_EPOCH)
        if -1 < wanted.current_leader_epoch < member.epoch:
            return self._refusal(ErrorCode.FENCED_LEADER_EPOCH)
        elsewhere = self._divergence(wanted, body.rack_id)
        if elsewhere is not None:
            return elsewhere
        # Only now does the fetch offset count for a commit, because the follower's records are known to be those of this log.
        self._note(body.replica_state.replica_id, wanted)
        waiting = _Waiting(token, wanted)
        if self._has_news(wanted) or body.max_wait_ms <= 0:
            return self._read(wanted)
        waiting.timer = self._runtime.after(body.max_wait_ms, partial(self._answer, waiting, late=True))
        self._waiting[waiting] = None
        return None

    def heard(self, node_id: int, directory_id: bytes) -> None:
        """A voter cannot fetch records now, because it receives a snapshot or a large answer. It still counts for the majority."""
        if node_id in self._member.voters:
            self._receiving_ms[node_id, directory_id] = self._runtime.now.monotonic_ms

    def _divergence(self, wanted: FetchPartition, checksum: str) -> FetchResponse | None:
        """Return an answer if the follower's log differs. The follower must then truncate its log or fetch a snapshot."""
        log = self._member.log
        offset, epoch = wanted.fetch_offset, wanted.last_fetched_epoch
        # The snapshot of a recovery has an epoch without a batch. A follower with such a batch is of another quorum.
        has_other_batch = bool(checksum) and not log.checksum_of_epoch(epoch)
        if log.start_offset > 0 and (
            offset < log.start_offset
            or epoch < log.snapshot.epoch
            or (offset == log.start_offset and (epoch != log.snapshot.epoch or has_other_batch))
        ):
            return fetched(self._member, PartitionData(snapshot_id=SnapshotId(*log.snapshot)))
        if offset == 0:  # an empty log cannot differ
            return None
        if Protection.QUORUM_LAST_FETCHED_EPOCH in self._member.without:
            epoch, checksum = log.last_epoch, ""
        # The offset alone says nothing: the follower may have records of a former leader that were never committed. But an epoch has
        # one leader, so if this log has the follower's last record in the same epoch, both are equal up to there (Raft, section 5.3).
        # Voters that are restored from older copies use the number of an epoch again. Then all its records differ.
        is_other_epoch = checksum and log.checksum_of_epoch(epoch) not in {"", checksum}
        end_epoch, end_offset = log.end_of_epoch(epoch - 1 if is_other_epoch else epoch)
        if end_epoch != epoch or end_offset < offset:
            return fetched(self._member, PartitionData(diverging_epoch=EpochEndOffset(end_epoch, end_offset)))
        return None

    def _has_news(self, wanted: FetchPartition) -> bool:
        member = self._member
        if not self._epoch_is_durable:
            return False
        return wanted.fetch_offset < member.log.end_offset or wanted.high_watermark < member.high_watermark

    def _answer(self, waiting: _Waiting, *, late: bool = False) -> None:
        if late or self._has_news(waiting.wanted):
            self._release(waiting, self._read(waiting.wanted))

    def _release(self, waiting: _Waiting, answer: FetchResponse) -> None:
        if waiting in self._waiting:
            del self._waiting[waiting]
            if waiting.timer is not None:
                waiting.timer.cancel()
            self._runtime.reply(waiting.token, answer, Durable.NOTHING)

    def _read(self, wanted: FetchPartition) -> FetchResponse:
        """Return the next records. A disk that cannot read them must not fail an append that has just succeeded."""
        if not self._epoch_is_durable:
            return fetched(self._member, PartitionData(records=b""))
        try:
            records = self._member.log.read(wanted.fetch_offset, wanted.partition_max_bytes)
        except StorageError as error:
            self._runtime.report(
                "error", f"cannot read the metadata log for a fetch from another node: {error}; check the disk"
            )
            return self._refusal(ErrorCode.KAFKA_STORAGE_ERROR)
        return fetched(self._member, PartitionData(records=records))

    def _refusal(self, error: ErrorCode) -> FetchResponse:
        return fetched(self._member, PartitionData(error_code=error))

    def _note(self, node_id: int, wanted: FetchPartition) -> None:
        """Save the position of a member. This may commit records (`acknowledge` in the model)."""
        member = self._member
        if node_id < 0:
            return
        disk = node_id, bytes(wanted.replica_directory_id)
        if disk not in self.disks:
            self.disks[disk] = MemberProgress(disk[1])
        known = self.progress[node_id] = self.disks[disk]
        now = self._runtime.now
        known.end_offset, known.high_watermark = wanted.fetch_offset, wanted.high_watermark
        if wanted.fetch_offset == member.log.end_offset:
            known.caught_up_ms = now.wall_ms
        elif wanted.fetch_offset >= known.leader_end >= 0:  # nobody reaches the end of a busy log (KIP-836)
            known.caught_up_ms = known.fetched_ms
        known.fetched_ms, known.heard_ms, known.leader_end = now.wall_ms, now.monotonic_ms, member.log.end_offset
        if node_id in member.voters:
            self._commit()
            self._learn_directories()

    # the voters

    def change_voters(self, voters: Voters) -> int:
        """Write a new set of voters. It is valid at once. Return the offset after it."""
        log = self._member.log
        log.append([voters_record(voters.record)], self._member.epoch, control=True)
        self._appended()
        return log.end_offset

    def _learn_directories(self) -> None:
        """Write the directory ids of the first voters into the log, as soon as all of them have fetched (KIP-853)."""
        member = self._member
        if self._left or not self.active or member.voters.complete:
            return
        known = {node: progress.directory_id for node, progress in self.progress.items()}
        known[member.node_id] = member.directory_id
        voters = member.voters
        for voter in member.voters:
            if voter.voter_directory_id == ZERO_UUID:  # a known disk keeps its vote, even if another one has fetched
                voters = voters.plus(voter._replace(voter_directory_id=known.get(voter.voter_id, ZERO_UUID)))
        if voters.complete:
            member.log.append([kraft_version(1), voters_record(voters.record)], member.epoch, control=True)
            self._appended()

    def _begin_epoch(self, voter: int) -> None:
        """Tell a voter about the new leader, until it fetches."""
        member = self._member
        address, known = member.address(voter), member.voters.get(voter) or member.voters.vacant.get(voter)
        if self._left or voter in self.progress or address is None or known is None:
            return
        data = BeginQuorumEpochRequestPartitionData(0, known.voter_directory_id, member.node_id, member.epoch)
        own = member.voters.get(member.node_id)
        endpoints = [] if own is None else [LeaderEndpoint(*endpoint) for endpoint in own.endpoints]
        body = BeginQuorumEpochRequest(
            member.cluster_id, voter, [BeginQuorumEpochRequestTopicData(TOPIC, [data])], endpoints
        )

        def again(outcome: Outcome) -> None:
            if isinstance(outcome, Failure):
                member.not_reached(voter)
            self._runtime.after(member.timing.fetch_timeout_ms // 4, partial(self._begin_epoch, voter))

        timeout_ms = member.timing.request_timeout_ms
        self._runtime.call(address, VOTES, *BEGIN, body, again, timeout_ms=timeout_ms, after=Durable.NOTHING)

    def _check_later(self) -> None:
        interval_ms = self._member.timing.fetch_timeout_ms * 3 // 2
        self._check = self._runtime.after(interval_ms, partial(self._check_majority, interval_ms))

    def _check_majority(self, interval_ms: int) -> None:
        """Resign if no majority of the voters has fetched for some time."""
        member = self._member
        silent = [voter.voter_id for voter in member.voters if not self.has_heard(voter, interval_ms)]
        if len(member.voters) - len(silent) < member.voters.majority:
            self._runtime.report(
                "warning",
                "this controller is resigning, because it cannot reach a majority of the voters; check that they are running and reachable",
            )
            self._runtime.reached.add(Situation.LOST_MAJORITY)
            member.resign()
        else:
            for voter in silent:
                if voter not in self._silent:
                    self._runtime.report("warning", f"controller {voter} {self._why_silent(voter)}")
            self._silent = silent
            self._check_later()

    def _why_silent(self, node_id: int) -> str:
        last = self.progress.get(node_id)
        if last is not None and not self._member.voters.has(node_id, last.directory_id):
            return "is running with a new disk, so its vote does not count yet"
        return "is not fetching the metadata log: it is down, or its address is wrong"

    def end_epoch(self) -> None:
        """Tell the voters that this leader stops. The voter with the longest log should start an election first."""
        member = self._member
        ends = {voter.voter_id: self._end_of(voter) for voter in member.voters}
        order = sorted(member.others(), key=lambda voter: -ends[voter])
        candidates = [
            ReplicaInfo(voter, known.voter_directory_id) for voter in order if (known := member.voters.get(voter))
        ]
        data = EndQuorumEpochRequestPartitionData(0, member.node_id, member.epoch, order, candidates)
        body = EndQuorumEpochRequest(member.cluster_id, [EndQuorumEpochRequestTopicData(TOPIC, [data])])
        for voter in order:
            address = member.address(voter)
            if address is not None:
                timeout_ms = member.timing.request_timeout_ms
                self._runtime.call(address, VOTES, *END, body, _nothing, timeout_ms=timeout_ms, after=Durable.NOTHING)


def _nothing(_: Outcome) -> None:
    """Ignore the outcome."""
