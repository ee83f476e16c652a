"""The common part of all roles of a member: its id, log, epoch and vote, and the changes of its role."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple, Protocol

from tautolog.core.errors import InvariantBroken
from tautolog.core.quorum import state
from tautolog.core.quorum.committed import Committed
from tautolog.core.quorum.log import MetadataLog
from tautolog.core.quorum.losses import UNKNOWN, Position
from tautolog.core.quorum.records import VoterEndpoint
from tautolog.core.quorum.snapshots import Snapshot
from tautolog.core.quorum.state import NOBODY, ElectionState
from tautolog.core.quorum.voters import Voters
from tautolog.core.runtime.node import METADATA_FOLDER, Address
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Work
from tautolog.protocol.messages._base import ZERO_UUID

RELOAD_AFTER_EXCEPTION = Part.QUORUM

TOPIC: Final = METADATA_FOLDER.removesuffix("-0")


class Timing(NamedTuple):
    """The quorum's timeouts in milliseconds (`controller.quorum.*`), and its limits in bytes."""

    election_timeout_ms: int = 1000
    fetch_timeout_ms: int = 2000
    election_backoff_max_ms: int = 1000
    request_timeout_ms: int = 2000
    retry_backoff_ms: int = 20
    fetch_max_bytes: int = 1 << 20
    snapshot_max_bytes: int = 20 << 20
    """A new snapshot is written at the latest when the log after the last one is larger than this."""


class StateMachine(Protocol):
    """The replicated state. Each member applies the same values in the same order."""

    def restoring(self, values: Iterable[bytes], end_offset: int) -> Work:
        """Start again from a snapshot of everything below `end_offset`. The state changes only after the last `yield`."""

    def committing(self, values: list[bytes], end_offset: int) -> Work:
        """Apply the next committed values, which end at `end_offset`. The state changes only after the last `yield`."""

    def snapshot(self) -> Sequence[bytes]:
        """Return the shortest list of values that gives the current state."""

    def lead(self, epoch: int) -> None:
        """This node is the leader now, and has all records of earlier leaders. It may append."""

    def step_down(self) -> None:
        """This node is no longer the leader. The last records that it appended may be lost."""


class Member(ABC):
    """One member of the quorum: a voter, or an observer that only copies the log. `quorum.Quorum` chooses its role."""

    def __init__(
        self,
        runtime: Runtime,
        *,
        node_id: int,
        directory_id: bytes,
        cluster_id: str,
        voters: Voters,
        timing: Timing,
        endpoint: VoterEndpoint | None,
    ) -> None:
        self.runtime = runtime
        self.node_id = node_id
        self.directory_id = directory_id
        self.cluster_id = cluster_id
        self.timing = timing
        self.endpoint = endpoint
        """Where the other voters reach this node. None if it is no controller."""
        self.behind = False
        """Whether the last answer of a leader has shown committed records that this log lacks."""
        self.without = runtime.without
        self.log = MetadataLog(runtime, voters)
        self.committed = Committed(runtime, self.log)
        self.conflict = ""
        """Why this member does not follow its leader: the leader lacks committed records of this log."""
        self.election = ElectionState()
        self.high_watermark = 0
        self._configured = voters
        self._addresses: dict[int, Address] = {}
        self._failures: dict[int, int] = {}

    # called by the roles

    @abstractmethod
    def learn_epoch(self, epoch: int, leader_id: int, sender: int = NOBODY) -> None:
        """A message of `sender` had this epoch, and perhaps this leader. The role may change."""

    @abstractmethod
    def advance_high_watermark(self, high_watermark: int) -> None:
        """Everything below this offset is committed."""

    @abstractmethod
    def refuse_leader(self, end_offset: int) -> None:
        """The log of the leader differs from `end_offset` on, where this one has committed records."""

    @abstractmethod
    def caught_up(self) -> None:
        """The leader has answered, and this log has all committed records."""

    @abstractmethod
    def restored(self, content: Snapshot) -> None:
        """A snapshot has replaced the log."""

    @abstractmethod
    def start_election(self) -> None:
        """There is no leader: start an election with pre-votes."""

    @abstractmethod
    def become_candidate(self) -> None:
        """A majority has given its pre-vote: become a candidate in the next epoch."""

    @abstractmethod
    def become_leader(self, granted: list[int]) -> None:
        """A majority has voted for this voter: become the leader."""

    @abstractmethod
    def resign(self) -> None:
        """This leader cannot continue."""

    # state

    @property
    def epoch(self) -> int:
        """The newest epoch that this member knows."""
        return self.election.epoch

    @property
    def voters(self) -> Voters:
        """The latest voters in this member's log."""
        return self.log.voters.latest

    @property
    def is_voter(self) -> bool:
        """Whether this node, with this disk, is a voter."""
        if Protection.QUORUM_VOTER_DIRECTORY_ID in self.without:
            return self.node_id in self.voters
        return self.voters.has(self.node_id, self.directory_id)

    @property
    def may_campaign(self) -> bool:
        """Whether this node is a voter, or does not know yet that its removal is committed.

        The leader of two voters may crash after it has appended its own removal. The other voter still needs its vote, and does not
        get it, because its log is shorter. So only the removed node can be elected (Ongaro's dissertation on Raft, section 4.2.2).

        A voter with a loss never stands, because it would lead without records that it has confirmed.
        """
        if self.log.has_loss:
            return False
        if self.is_voter:
            return True
        if self.node_id in self.voters:
            return False  # its former disk is the voter, and this disk lacks that voter's votes and records (KIP-853)
        history = self.log.voters
        pending = history.latest_offset >= self.high_watermark
        return pending and history.at(history.latest_offset).has(self.node_id, self.directory_id)

    @property
    def least_for_vote(self) -> Position | None:
        """The position that the log of a candidate must reach. None means that this member cannot know it yet."""
        ends = [self.log.position, self.log.losses.required]
        if self.log.losses.required == UNKNOWN:
            elsewhere = self.committed.elsewhere
            if not all(self.address(node_id) in elsewhere for node_id in self.contacts()):
                return None
            ends += (Position(*end) for end in elsewhere.values())
        return max(ends)

    @property
    def seeks_leader(self) -> bool:
        """Whether this member must ask the others for the leader, because no election of its own would find one."""
        return not self.is_voter or self.log.has_loss

    @property
    def may_be_new(self) -> bool:
        """Whether this node is a voter only by its configs, and cannot tell a new cluster from one whose history it lacks."""
        return not self.voters.complete and (self.log.end_offset == 0 or self.behind)

    def contacts(self) -> list[int]:
        """The nodes that may know the leader. The voters in a log that is far behind may all be gone."""
        configured = (node_id for node_id in self._configured.ids if node_id not in self.voters.removed)
        return sorted({*self.voters.ids, *configured} - {self.node_id})

    def others(self) -> list[int]:
        """The node ids of all other voters."""
        return [node_id for node_id in self.voters.ids if node_id != self.node_id]

    def address(self, node_id: int) -> Address | None:
        """The address of another member, from the configuration, the set of voters or an answer.

        These can differ after a restart with other addresses, or after a voter was replaced. Then the member tries them in turn.
        """
        known = self._configured.endpoint(node_id), self.voters.endpoint(node_id), self._addresses.get(node_id)
        addresses = list(dict.fromkeys(address for address in known if address is not None))
        return addresses[self._failures.get(node_id, 0) % len(addresses)] if addresses else None

    def not_reached(self, node_id: int) -> None:
        """Record that a call to another member has failed. The next call uses another address, if one is known."""
        self._failures[node_id] = self._failures.get(node_id, 0) + 1

    def note_address(self, node_id: int, host: str, port: int) -> None:
        """Save the address of a member, from an answer."""
        self._addresses[node_id] = host, port

    def save(self, election: ElectionState) -> None:
        """Change the epoch, the vote or the leader. A new epoch and a new vote are written to the disk.

        Answers that depend on them are sent after the next sync. The leader of a known epoch is not written, because the next request
        would wait for that sync. A voter that restarts finds the leader again, and its vote prevents a second one in the same epoch.
        """
        known = self.election
        if election.epoch < known.epoch:
            text = f"controller {self.node_id} goes back from epoch {known.epoch} to {election.epoch}"
            raise InvariantBroken(text, "the epoch of the quorum only rises")
        if election.epoch == known.epoch and known.voted_id not in {NOBODY, election.voted_id}:
            text = f"controller {self.node_id} takes back its vote for {known.voted_id} in epoch {known.epoch}"
            raise InvariantBroken(text, "a voter has one vote in each epoch")
        if self._must_persist(election):
            state.save(self.runtime.small_files, election)
        self.election = election

    def _must_persist(self, election: ElectionState) -> bool:
        """Whether the epoch or the vote changes. A voter that forgot them in a crash could vote for a second leader of the epoch."""
        if Protection.QUORUM_VOTE_PERSISTED in self.without:
            return False
        if Protection.QUORUM_NO_EPOCH_RESUME in self.without:
            return election != self.election
        return election._replace(leader_id=self.election.leader_id) != self.election

    def enter(self, epoch: int, leader_id: int = NOBODY) -> None:
        """Enter this epoch with this leader. A vote in the same epoch stays."""
        known = self.election
        if epoch == known.epoch:
            self.save(known._replace(leader_id=leader_id))
        else:
            self.save(ElectionState(epoch, leader_id, NOBODY, ZERO_UUID))

    def chance_ms(self, below_ms: int) -> int:
        """A random delay, so that members do not act at the same time."""
        return self.runtime.chance.below(max(below_ms, 1))
