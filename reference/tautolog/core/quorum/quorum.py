"""One node's part of the metadata quorum: its role, and how requests change the role.

    role        what it does                                            when it ends
    Follower    copies the leader's log, or waits for a leader          no leader answers: Election
    Election    asks for pre-votes, then for votes in a new epoch       it wins: Leader; another leader exists: Follower
    Leader      appends records, commits those that a majority has      a newer epoch, or no majority: Follower

An observer is a Follower that never starts an election. Each member that learns of a newer epoch becomes a Follower
in that epoch. These are the rules of Raft, with followers that fetch (KIP-595), pre-votes (KIP-996), snapshots
(KIP-630) and changes of the voters (KIP-853). The models `quorum`, `quorum-voters`, `quorum-disks` and `quorum-damage` prove
these rules. The methods here have the names of their actions, or mention them. A leader that starts again has resigned,
because it may have lost records that followers have (`restart_leader`).

Each member applies the committed values to its state machine, in the same order.

Only the newest snapshot is kept. The next one follows after changes of twice its size, or of
`metadata.log.max.record.bytes.between.snapshots` if that is less.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from tautolog.common.steps import ENTRY, finish
from tautolog.core.errors import IllegalChange, InvariantBroken
from tautolog.core.quorum import given_up, losses, state
from tautolog.core.quorum.answers import fetched
from tautolog.core.quorum.description import describe
from tautolog.core.quorum.election import Election, answer_vote
from tautolog.core.quorum.follower import STAGGER_MS, Follower
from tautolog.core.quorum.joining import VoterJoining
from tautolog.core.quorum.leader import Leader
from tautolog.core.quorum.member import TOPIC, Member, StateMachine, Timing
from tautolog.core.quorum.reader import QuorumReader
from tautolog.core.quorum.records import VoterEndpoint
from tautolog.core.quorum.snapshots import Snapshot, SnapshotId
from tautolog.core.quorum.state import NOBODY, ElectionState
from tautolog.core.quorum.voters import Voters
from tautolog.core.runtime.node import Durable, Token
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.problems import OwnProblem
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.situations import Situation
from tautolog.core.runtime.slices import Job, Work
from tautolog.core.runtime.timers import TimerName
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.begin_quorum_epoch import (
    BeginQuorumEpochRequest,
    BeginQuorumEpochResponse,
    BeginQuorumEpochResponsePartitionData,
    BeginQuorumEpochResponseTopicData,
)
from tautolog.protocol.messages.describe_quorum import DescribeQuorumResponse
from tautolog.protocol.messages.end_quorum_epoch import (
    EndQuorumEpochRequest,
    EndQuorumEpochResponse,
    EndQuorumEpochResponsePartitionData,
    EndQuorumEpochResponseTopicData,
)
from tautolog.protocol.messages.fetch import FetchRequest, FetchResponse, PartitionData
from tautolog.protocol.messages.fetch_snapshot import (
    FetchSnapshotRequest,
    FetchSnapshotResponse,
    FetchSnapshotResponsePartitionSnapshot,
    FetchSnapshotResponseSnapshotId,
    FetchSnapshotResponseTopicSnapshot,
    LeaderIdAndEpoch,
)
from tautolog.protocol.messages.vote import VoteRequest, VoteResponse

RELOAD_AFTER_EXCEPTION = Part.QUORUM

SNAPSHOT_AGAIN_MS = 100
SNAPSHOT_AFTER_BYTES = 256 << 10
"""A new snapshot is written when the log after the last one is larger than this, and larger than twice the last snapshot."""
HIGH_EPOCH = 1 << 30
"""The highest epoch to which a request can jump. No cluster has that many elections, and without this limit a request
could name the last epoch, which no election can follow."""
WARN_ATTEMPTS = 5
WARN_AGAIN_MS = 30_000
READ_AGAIN_MS = 200
"""The pause after the disk could not read committed values."""
_OLDER_COPY = (
    "The folder of that log is from before a change of retention, compaction or a similar config, "
    "so records could expire by an outdated value. The directory may be a copy of a running broker, "
    "or that folder may be from an older backup. Use a newer copy, or continue without these changes, "
    "which pauses retention and compaction until you have checked the configs"
)
_WITHOUT_LEADER = (
    "Start all voters, because an intact one can become the controller. "
    "If there is still no controller, stop all nodes, and discard the damaged changes on "
    "one voter only. Without --accept-data-loss, this command shows which voter would lose the least"
)


class Quorum(Member):
    """This node's part of the quorum. `machine` gets the committed values.

    Only a node with an `endpoint` asks for a vote by itself. With `auto_join`, it also does so if it has never had one.
    """

    def __init__(
        self,
        runtime: Runtime,
        machine: StateMachine,
        *,
        node_id: int,
        directory_id: bytes,
        cluster_id: str,
        voters: Voters,
        timing: Timing = Timing(),  # noqa: B008  # immutable
        endpoint: VoterEndpoint | None = None,
        auto_join: bool = False,
    ) -> None:
        super().__init__(
            runtime,
            node_id=node_id,
            directory_id=directory_id,
            cluster_id=cluster_id,
            voters=voters,
            timing=timing,
            endpoint=endpoint,
        )
        self._joining = VoterJoining(self, always=auto_join)
        self._machine = machine
        self._applied = 0
        self._awaits_snapshot = False
        self._applier: Job | None = None
        self._leads = False
        self._attempts = self._warn_ms = 0
        self._lost = 0, NOBODY
        """The last leader that this voter has lost, with its epoch. The voter does not follow that leader again only
        because another voter still does."""
        self.role: Follower | Election | Leader = Follower(self)
        self.reader = QuorumReader(self, machine, lambda: self._applied, self._apply, self._read_to)
        runtime.problems.watch(self.problems)

    # lifecycle

    def start(self) -> None:
        """Start with the data on the disk, and look for a leader. Raises `StorageError`."""
        given_up.check_start(self.runtime.storage)
        if others := self.contacts():  # a single broker elects nobody else
            self.log.losses.note_missing_folder(len(others) + 1)
        try:
            content = self.log.open()
        except losses.UnreadableMetadataError as error:
            raise StorageError(error.with_advice(self.log.losses.directory)) from error
        if not self.voters:
            raise StorageError("its metadata log does not name the voters: set controller.quorum.voters")
        if self.log.has_loss:
            if self.is_voter and not self.contacts() and self.log.losses.voters <= 1:
                advice = (
                    "If files of that log were moved, copy them back and start again. "
                    "If that does not help, copy the data directory, "
                    f"and discard the damaged changes: {self._accepting}"
                )
                if self.log.losses.is_older_copy:
                    advice = f"{_OLDER_COPY}: {self._accepting}"
                raise StorageError(f"it {self._loss}, and there is no other voter. {advice}")
            self.runtime.report("error", f"this node {self._loss}. {_WITHOUT_LEADER}: {self._accepting}")
        self.committed.load()
        saved = state.load(self.runtime.small_files)
        epoch = max(saved.epoch, self.log.last_epoch)
        self.election = saved if epoch == saved.epoch else ElectionState(epoch)
        finish(self._restoring(content))
        if Protection.QUORUM_NO_EPOCH_RESUME in self.without and saved.leader_id == self.node_id:
            self.become_leader([self.node_id])
            return
        # A former leader never continues its epoch. The crash may have taken records that a follower has already fetched, and new
        # ones would get the same epoch and offset, which no comparison of logs could tell apart (KAFKA-10527).
        if self.is_voter and len(self.voters) == 1 and self.may_campaign:
            self.start_election()
        else:
            leader_id = NOBODY if self.election.leader_id == self.node_id else self.election.leader_id
            self.enter(self.epoch, leader_id)
            self.role = Follower(self)
            self.role.start(self._turn_ms() if leader_id == NOBODY else None)

    @property
    def _loss(self) -> str:
        return f"has lost its metadata log from offset {self.log.end_offset} on"

    @property
    def _accepting(self) -> str:
        return losses.accepting_command(self.log.losses.directory)

    def problems(self) -> Iterator[OwnProblem]:
        """Report a loss. While there is a leader, it ends by itself, and the advice must not give anything up."""
        if self.log.has_loss:
            advice = "It is replicating the metadata from the controller. Check its disk."
            if not (isinstance(self.role, Follower) and self.role.has_leader):
                advice = f"{_WITHOUT_LEADER}: {self._accepting}"
            yield OwnProblem("metadata-lost", f"{self._loss}, so it cannot become the controller", advice)

    def _turn_ms(self) -> int:
        """The delay of this voter's first election.

        Each voter has another one, so that they do not compete after a common start.
        """
        return STAGGER_MS * sum(voter < self.node_id for voter in self.voters.ids) + self.chance_ms(STAGGER_MS // 2)

    def stop(self) -> None:
        """Stop cleanly. Raises `StorageError`."""
        self.role.leave()
        self.committed.save()
        self.runtime.storage.sync_all()
        self.committed.note_synced(self.committed.position)
        self.log.close()

    def end_epoch(self) -> None:
        """If this node is the leader, another voter should replace it immediately."""
        if Protection.QUORUM_REMOVED_LEADER_NOT_COUNTED in self.without and len(self.voters) == 1:
            return  # it takes itself for that voter
        if isinstance(self.role, Leader) and self.others():
            self.role.end_epoch()
            self.resign()

    def reload(self) -> None:
        """Continue as an ordinary member after an exception.

        A leader resigns, because the state of its controller may be half changed. The next leader builds this state from the log. A
        single voter elects itself again. Another member starts to fetch again.
        """
        if isinstance(self.role, Leader):
            self.role.end_epoch()
            self.enter(self.epoch)
        role = Follower(self)
        self._become(role)
        role.start(STAGGER_MS if len(self.voters) == 1 else None)

    # for other parts of the node

    @property
    def leader(self) -> Leader | None:
        """The role of this node if it is the leader and may append."""
        return self.role if isinstance(self.role, Leader) and self._leads else None

    @property
    def leader_id(self) -> int:
        """The leader, or -1 if it is unknown."""
        return self.election.leader_id

    @property
    def controller_id(self) -> int:
        """The node that takes requests for the controller, or -1. The reader may know an epoch that the disk has refused."""
        reader = self.reader
        newer = reader.epoch > self.epoch or (reader.epoch == self.epoch and self.leader_id == NOBODY)
        return reader.leader_id if newer and reader.leader_id != NOBODY else self.leader_id

    def append(self, values: Sequence[bytes]) -> int:
        """On the leader: write values as one batch and return the offset after them.

        Raises `StorageError` or `TooLarge`.
        """
        assert isinstance(self.role, Leader)
        return self.role.append(values)

    # changes of role

    def _become(self, role: Follower | Election | Leader) -> None:
        self.role.leave()
        if self._leads and not isinstance(role, Leader):
            self._leads = False
            self._machine.step_down()
        self.role = role

    def learn_epoch(self, epoch: int, leader_id: int, sender: int = NOBODY) -> None:
        """Follow a newer epoch, or the leader of this epoch."""
        if epoch < self.epoch or leader_id == self.node_id:
            return
        known = isinstance(self.role, Leader) or (isinstance(self.role, Follower) and self.role.leader_id != NOBODY)
        lost = (epoch, leader_id) == self._lost and sender != leader_id
        if epoch == self.epoch and (known or lost or leader_id == NOBODY):
            return
        self._attempts = 0 if leader_id != NOBODY else self._attempts
        try:
            self.enter(epoch, leader_id)
        except StorageError:
            # The node stays in the old epoch and promises nothing, but its broker goes on serving reads.
            if isinstance(self.role, Leader):
                self.resign()
            return
        role = Follower(self)
        self._become(role)
        role.start()

    def start_election(self) -> None:
        """Stop following the leader, grant pre-votes from now on, and ask the other voters for theirs."""
        if not self.may_campaign:
            return
        self._attempts += 1
        if self._attempts > 1:
            self.runtime.reached.add(Situation.REPEATED_ELECTION)
        if self._attempts > WARN_ATTEMPTS and self.runtime.now.monotonic_ms >= self._warn_ms:
            self._warn_ms = self.runtime.now.monotonic_ms + WARN_AGAIN_MS
            text = "a majority of the controllers must be running, reach each other, and sync their disks in time"
            if self.may_be_new:
                text = "this node has no metadata, so it is waiting for an active controller; a new cluster needs all its voters"
            self.runtime.report("warning", f"{self._attempts - 1} elections have failed, in epoch {self.epoch}: {text}")
        if self.leader_id != NOBODY:
            self._lost = self.epoch, self.leader_id
        self.enter(self.epoch)
        if Protection.QUORUM_PRE_VOTE in self.without:
            self.become_candidate()
            return
        role = Election(self, self._attempts, pre_vote=True)
        self._become(role)
        role.start()

    def become_candidate(self) -> None:
        """Enter the next epoch and vote for itself."""
        self._check_election()
        # Its own vote is stored like any other, or it could give a second one to a rival. Grants of an earlier round do not count,
        # because these voters are still free in the new epoch.
        vote = ElectionState(self.epoch + 1, NOBODY, self.node_id, self.directory_id)
        granted: frozenset[int] = frozenset()
        if Protection.QUORUM_VOTE_FOR_ITSELF in self.without:
            vote = ElectionState(vote.epoch)
        if Protection.QUORUM_COUNT_VOTES_OF_EPOCH in self.without and isinstance(self.role, Election):
            granted = self.role.granted
        try:
            self.save(vote)
        except StorageError as error:
            if len(self.voters) == 1:
                raise
            # The voters may share one disk. If each candidate stopped, the cluster could not even serve reads.
            self.runtime.report("error", f"this node cannot become the controller: {error}; check the disk")
            self.resign()
            return
        role = Election(self, self._attempts, pre_vote=False, granted=granted)
        self._become(role)
        role.start()

    def become_leader(self, granted: list[int]) -> None:
        self._check_election()
        self._attempts = 0
        self.save(self.election._replace(leader_id=self.node_id))
        role = Leader(self, granted)
        self._become(role)
        try:
            role.start()
        except StorageError as error:
            if len(self.voters) == 1:
                raise
            self.runtime.report("error", f"this node cannot become the controller: {error}; check the disk")
            self.end_epoch()

    def _check_election(self) -> None:
        if not isinstance(self.role, Election) and not self.without:  # two known bugs skip a round
            text = f"controller {self.node_id} wins an election that is over"
            raise InvariantBroken(text, "only a round of votes makes a voter a candidate or the leader")

    def resign(self) -> None:
        """Stop being the leader or a candidate, and wait for a leader in a later epoch."""
        self.enter(self.epoch)
        role = Follower(self)
        self._become(role)
        role.start()

    # committed values

    def advance_high_watermark(self, high_watermark: int) -> None:
        """Everything below this offset is committed: apply it."""
        self.conflict = ""
        if high_watermark > self.high_watermark:
            if high_watermark > self.log.end_offset:
                text = f"the metadata below offset {high_watermark} is committed, but the log ends at {self.log.end_offset}"
                raise IllegalChange(text, "a node commits only metadata that is in its log")
            self.high_watermark = high_watermark
            self.committed.advance(high_watermark)
            self._apply()

    def refuse_leader(self, end_offset: int) -> None:
        """Keep the log, until a leader has its committed records."""
        self.conflict = (
            f"the leader of epoch {self.epoch} lacks metadata from offset {end_offset} on, "
            f"though everything below {self.committed.position[1]} is committed"
        )

    @property
    def may_be_stale(self) -> bool:
        """Whether this node has a reason to believe that it lacks committed values: it is behind, or hears no leader."""
        return self.leader is None and (self.behind or not (isinstance(self.role, Follower) and self.role.has_leader))

    def caught_up(self) -> None:
        """This follower has all committed records, so it may ask for a vote."""
        self._joining.caught_up()

    def _read_to(self, offset: int) -> None:
        self._applied = offset

    def _apply(self, first: Iterable[int] = ()) -> None:
        """Start a job that applies the committed values to the state machine, unless one is running.

        A running job also applies the values that are committed later.
        """
        if self._applier is None or not self._applier.running:
            self._applier = self.runtime.slices.urgent.start("a change of the metadata", self._applying(first))

    def _applying(self, first: Iterable[int] = ()) -> Work:
        """Do `first`, and apply all values below the high watermark. If the disk cannot read them, try again later."""
        yield from first
        reached = -1
        while reached < self.high_watermark:
            reached = self.high_watermark
            committed = self.log.values(self._applied, reached) if self._applied < reached else iter(())
            while True:
                try:
                    batch = next(committed, None)
                except StorageError as error:
                    self.runtime.report("error", f"committed metadata cannot be read: {error}; check the disk")
                    self.runtime.after(READ_AGAIN_MS, self._apply, TimerName.METADATA_READ)
                    return
                if batch is None:
                    break
                end_offset, _, values = batch
                yield 3 * ENTRY * len(values)
                yield from self._machine.committing(values, end_offset)
                self._applied = end_offset
            self._use_applied()

    def _use_applied(self) -> None:
        """Lead, resign or write a snapshot. All three depend on the values that are applied, not only committed."""
        if self._applied > self.high_watermark:
            return  # the reader is ahead of the log
        if isinstance(self.role, Leader) and not self._leads and self.log.epoch_at(self._applied - 1) == self.epoch:
            self._leads = True
            self._machine.lead(self.epoch)
        if self._leads and not self.is_voter and self.log.voters.latest_offset < self._applied:
            self.end_epoch()  # it has removed itself
        enough = max(SNAPSHOT_AFTER_BYTES, 2 * self.log.snapshot_bytes)
        if self.log.unsnapshotted_bytes > min(enough, self.timing.snapshot_max_bytes):
            if not self.log.writes_snapshot:
                self.log.write_snapshot(self._machine.snapshot(), self._applied)
            elif not self._awaits_snapshot:  # no later change may come that would make this node look again
                self._awaits_snapshot = True
                self.runtime.after(SNAPSHOT_AGAIN_MS, self._look_for_snapshot)

    def _look_for_snapshot(self) -> None:
        self._awaits_snapshot = False
        self._apply()

    def write_snapshot_now(self) -> None:
        """Write a snapshot of the applied values, unless a change is half applied or another snapshot is being written."""
        if self._applied and not self.log.writes_snapshot and not (self._applier is not None and self._applier.running):
            self.log.write_snapshot(self._machine.snapshot(), self._applied)

    def restored(self, content: Snapshot) -> None:
        """A snapshot of the leader has replaced the log. It includes the values that were not applied yet."""
        self.committed.advance(self.log.snapshot.offset)
        if self.log.snapshot.offset < self._applied:  # the reader is ahead, and the image must not go back
            self.high_watermark = self.log.snapshot.offset
            return
        if self._applier is not None:
            self._applier.cancel()
        work = self._applying(self._restoring(content))
        self._applier = self.runtime.slices.urgent.start("the load of a snapshot", work)

    def _restoring(self, content: Snapshot) -> Work:
        self._applied = self.high_watermark = self.log.snapshot.offset
        return self._machine.restoring(content.values, self._applied)

    def describe(self) -> DescribeQuorumResponse:
        """Return the members and their positions. Only the leader knows all positions."""
        return describe(self, self.role if isinstance(self.role, Leader) else None)

    # requests of other members

    def _plausible(self, epoch: int) -> bool:
        return epoch < HIGH_EPOCH or epoch <= self.epoch + 1

    def vote(self, body: VoteRequest, token: Token) -> None:
        """Answer a request for a vote or a pre-vote."""
        if body.cluster_id in {None, self.cluster_id} and body.topics and body.topics[0].partitions:
            data = body.topics[0].partitions[0]
            if data.replica_id < 0 or not self._plausible(data.replica_epoch):
                self.runtime.reply(token, VoteResponse(ErrorCode.INVALID_REQUEST), Durable.NOTHING)
                return
            if data.replica_directory_id in self.voters.lost:
                self.runtime.reply(token, VoteResponse(given_up.ERROR), Durable.NOTHING)
                return
            self.learn_epoch(data.replica_epoch, NOBODY)
            if data.replica_epoch > self.epoch:  # the disk has refused the epoch
                self.runtime.reply(token, VoteResponse(ErrorCode.KAFKA_STORAGE_ERROR), Durable.NOTHING)
                return
        following = isinstance(self.role, Follower) and self.role.has_leader
        try:
            answer = answer_vote(self, body, gave_up=not following and not isinstance(self.role, Leader))
        except StorageError:  # the vote is still free
            answer = VoteResponse(ErrorCode.KAFKA_STORAGE_ERROR)
        granted = bool(answer.topics) and answer.topics[0].partitions[0].vote_granted
        promises = granted and not body.topics[0].partitions[0].pre_vote
        self.runtime.reply(token, answer, Durable.METADATA if promises else Durable.NOTHING)

    def begin_quorum_epoch(self, body: BeginQuorumEpochRequest) -> BeginQuorumEpochResponse:
        """Handle the message of a new leader."""
        if body.cluster_id not in {None, self.cluster_id}:
            return BeginQuorumEpochResponse(ErrorCode.INCONSISTENT_CLUSTER_ID)
        data = body.topics[0].partitions[0] if body.topics and body.topics[0].partitions else None
        if data is None or data.leader_id < 0 or not self._plausible(data.leader_epoch):
            return BeginQuorumEpochResponse(ErrorCode.INVALID_REQUEST)
        for endpoint in body.leader_endpoints:
            self.note_address(data.leader_id, endpoint.host, endpoint.port)
        error = ErrorCode.FENCED_LEADER_EPOCH if data.leader_epoch < self.epoch else ErrorCode.NONE
        self.learn_epoch(data.leader_epoch, data.leader_id, data.leader_id)
        answer = BeginQuorumEpochResponsePartitionData(0, error, self.leader_id, self.epoch)
        return BeginQuorumEpochResponse(0, [BeginQuorumEpochResponseTopicData(TOPIC, [answer])])

    def end_quorum_epoch(self, body: EndQuorumEpochRequest) -> EndQuorumEpochResponse:
        """The leader will stop: start an election, in the order that the leader proposes."""
        if body.cluster_id not in {None, self.cluster_id}:
            return EndQuorumEpochResponse(ErrorCode.INCONSISTENT_CLUSTER_ID)
        if not body.topics or not body.topics[0].partitions:
            return EndQuorumEpochResponse(ErrorCode.INVALID_REQUEST)
        data = body.topics[0].partitions[0]
        error = ErrorCode.FENCED_LEADER_EPOCH if data.leader_epoch < self.epoch else ErrorCode.NONE
        if not error and isinstance(self.role, Follower) and self.is_voter:
            order = data.preferred_successors or [one.candidate_id for one in data.preferred_candidates]
            turn = order.index(self.node_id) if self.node_id in order else len(order)
            self.enter(self.epoch)
            role = Follower(self)
            self._become(role)
            role.start(STAGGER_MS * turn)
        answer = EndQuorumEpochResponsePartitionData(0, error, self.leader_id, self.epoch)
        return EndQuorumEpochResponse(0, [EndQuorumEpochResponseTopicData(TOPIC, [answer])])

    def fetch(self, body: FetchRequest, token: Token) -> FetchResponse | None:
        """Answer a fetch of another member. None means that it waits for new records."""
        if body.cluster_id not in {None, self.cluster_id}:
            return FetchResponse(0, ErrorCode.INCONSISTENT_CLUSTER_ID)
        if len(body.topics) != 1 or len(body.topics[0].partitions) != 1:
            return FetchResponse(0, ErrorCode.INVALID_REQUEST)
        wanted = body.topics[0].partitions[0]
        if wanted.fetch_offset < 0 or not self._plausible(wanted.current_leader_epoch):
            return FetchResponse(0, ErrorCode.INVALID_REQUEST)
        if wanted.replica_directory_id in self.voters.lost:
            return FetchResponse(0, given_up.ERROR)
        if wanted.current_leader_epoch > self.epoch:
            self.learn_epoch(wanted.current_leader_epoch, NOBODY)
        if isinstance(self.role, Leader):
            return self.role.fetch(body, wanted, token)
        return fetched(self, PartitionData(error_code=ErrorCode.NOT_LEADER_OR_FOLLOWER))

    def fetch_snapshot(self, body: FetchSnapshotRequest) -> FetchSnapshotResponse:
        """Answer with some bytes of a snapshot."""
        if body.cluster_id not in {None, self.cluster_id}:
            return FetchSnapshotResponse(0, ErrorCode.INCONSISTENT_CLUSTER_ID)
        if len(body.topics) != 1 or len(body.topics[0].partitions) != 1:
            return FetchSnapshotResponse(0, ErrorCode.INVALID_REQUEST)
        wanted = body.topics[0].partitions[0]
        snapshot = SnapshotId(wanted.snapshot_id.end_offset, wanted.snapshot_id.epoch)
        answer = FetchSnapshotResponsePartitionSnapshot(
            0,
            ErrorCode.NONE,
            FetchSnapshotResponseSnapshotId(*snapshot),
            LeaderIdAndEpoch(self.leader_id, self.epoch),
            position=wanted.position,
        )
        if isinstance(self.role, Leader) and wanted.current_leader_epoch == self.epoch:
            self.role.heard(body.replica_id, bytes(wanted.replica_directory_id))
        if not isinstance(self.role, Leader):
            answer.error_code = ErrorCode.NOT_LEADER_OR_FOLLOWER
        elif (found := self.log.read_snapshot(snapshot, max(wanted.position, 0), max(body.max_bytes, 1))) is None:
            answer.error_code = ErrorCode.SNAPSHOT_NOT_FOUND
        elif not 0 <= wanted.position < found[1]:
            answer.error_code = ErrorCode.POSITION_OUT_OF_RANGE
        else:
            answer.unaligned_records, answer.size = found
            self.role.sends_snapshot(body.replica_id)
        return FetchSnapshotResponse(0, 0, [FetchSnapshotResponseTopicSnapshot(TOPIC, [answer])])
