"""Elections of the quorum: pre-votes, votes, and how a voter answers such requests.

First, a voter asks the others for a pre-vote in the current epoch (KIP-996). This changes no epoch. So a voter that
was disconnected does not disturb a working leader when it comes back. After a majority of pre-votes, the voter
enters the next epoch, votes for itself and asks for votes.

A voter with an empty log needs the pre-votes of all voters. A voter that does not answer may have the history of a cluster, and a majority
of new disks would found a second one beside it.

A vote must survive a crash, so it is sent after a sync. A pre-vote and a refusal promise nothing, and are sent at once.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, cast

from tautolog.core.quorum import given_up
from tautolog.core.quorum.member import TOPIC, Member
from tautolog.core.quorum.state import NOBODY
from tautolog.core.runtime.control import VOTES
from tautolog.core.runtime.node import Durable, Failure, Outcome
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.protocol.messages.vote import (
    NodeEndpoint,
    VoteRequest,
    VoteRequestPartitionData,
    VoteRequestTopicData,
    VoteResponse,
    VoteResponsePartitionData,
    VoteResponseTopicData,
)

RELOAD_AFTER_EXCEPTION = Part.METADATA_LOG  # no other log could restore it, so the node stops instead

VOTE: Final = api_keys.VOTE, (2, 2)


class Election:
    """One round of pre-votes (`pre_vote`) or of votes. `attempt` counts the rounds since there was a leader."""

    def __init__(self, member: Member, attempt: int, *, pre_vote: bool, granted: frozenset[int] = frozenset()) -> None:
        self._member = member
        self._runtime = member.runtime
        self._pre_vote = pre_vote
        self._granted = dict.fromkeys([*granted, member.node_id])
        self._refused: dict[int, None] = {}
        self._unreachable: dict[int, None] = {}
        """The voters that cannot be reached. If the others refuse, do not wait for these."""
        self._left = False
        self.attempt = attempt

    def start(self) -> None:
        """Ask all other voters. A single voter wins at once."""
        member = self._member
        timeout_ms = member.timing.election_timeout_ms
        self._timer = self._runtime.after(timeout_ms + member.chance_ms(timeout_ms), member.start_election)
        self._count()
        if not self._left:
            for voter in member.others():
                self._ask(voter)

    def _over(self) -> bool:
        return self._left

    def leave(self) -> None:
        """End this round. Late answers have no effect."""
        self._left = True
        self._timer.cancel()

    def _ask(self, voter: int) -> None:
        if (known := self._member.voters.get(voter)) is not None:
            self._send(voter, known.voter_directory_id, partial(self._answered, voter))

    def _send(self, voter: int, directory_id: bytes, then: Callable[[Outcome], None]) -> None:
        member = self._member
        address = member.address(voter)
        if self._left or address is None:
            return
        log = member.log
        data = VoteRequestPartitionData(
            0,
            member.epoch,
            member.node_id,
            member.directory_id,
            directory_id,
            log.last_epoch,
            log.end_offset,
            self._pre_vote,
        )
        self._runtime.call(
            address,
            VOTES,
            *VOTE,
            VoteRequest(member.cluster_id, voter, [VoteRequestTopicData(TOPIC, [data])]),
            then,
            timeout_ms=member.timing.request_timeout_ms,
            after=Durable.NOTHING if self._pre_vote else Durable.METADATA,
        )

    def _answered(self, voter: int, outcome: Outcome) -> None:
        given_up.check_answer(self._runtime, outcome)
        if self._left:
            return
        if isinstance(outcome, Failure):
            self._member.not_reached(voter)
            self._runtime.after(self._member.timing.retry_backoff_ms, partial(self._ask, voter))
            if voter not in self._unreachable:
                self._unreachable[voter] = None
                self._count()
            return
        answer = cast("VoteResponse", outcome.message)
        for endpoint in answer.node_endpoints:
            self._member.note_address(endpoint.node_id, endpoint.host, endpoint.port)
        if answer.error_code or not answer.topics:
            return
        data = answer.topics[0].partitions[0]
        self._member.learn_epoch(data.leader_epoch, data.leader_id, voter)
        if self._over():  # `learn_epoch` may have ended this round
            return
        (self._granted if data.vote_granted else self._refused)[voter] = None
        not_asked = data.leader_id not in {NOBODY, self._member.node_id, *self._member.voters.ids}
        if self._pre_vote and not data.vote_granted and not_asked:
            # A node returns to a leader that it has lost only on that leader's own word. If neither is a voter in the log of
            # the other, no other request would ever pass between them.
            self._send(data.leader_id, ZERO_UUID, partial(self._leader_answered, data.leader_id))
        else:
            self._count()

    def _leader_answered(self, leader_id: int, outcome: Outcome) -> None:
        """Follow this node if it still leads. Its pre-vote does not count, because it is no voter in this log."""
        given_up.check_answer(self._runtime, outcome)
        if self._left:
            return
        if isinstance(outcome, Failure):
            self._member.not_reached(leader_id)
        elif topics := cast("VoteResponse", outcome.message).topics:
            data = topics[0].partitions[0]
            self._member.learn_epoch(data.leader_epoch, data.leader_id, leader_id)
        if not self._over():
            self._count()

    def _count(self) -> None:
        member = self._member
        voters = member.voters
        needed = len(voters) if self._pre_vote and member.may_be_new else voters.majority
        lacks_committed = member.committed.ahead() is not None  # then only voters that have forgotten it grant votes
        if Protection.QUORUM_UP_TO_DATE_VOTE in member.without:
            lacks_committed = False
        if sum(voter in voters for voter in self._granted) >= needed:
            if lacks_committed:
                member.committed.declined = True
            elif self._pre_vote:
                member.become_candidate()
            else:
                member.become_leader(list(self._granted))
        elif self._refused and len(voters) - len(self._refused | self._unreachable) < needed:
            self._lost()

    def _lost(self) -> None:
        """A majority is no longer possible. Try again later, and wait longer after each round."""
        timing = self._member.timing
        longest_ms = min(timing.retry_backoff_ms << min(self.attempt + 1, 10), timing.election_backoff_max_ms)
        self._timer.cancel()
        self._timer = self._runtime.after(1 + self._member.chance_ms(longest_ms), self._member.start_election)

    @property
    def granted(self) -> frozenset[int]:
        """The voters that have granted the request of this round."""
        return frozenset(self._granted)


def answer_vote(member: Member, body: VoteRequest, *, gave_up: bool) -> VoteResponse:
    """Answer a request for a vote or a pre-vote (`grant_vote` and `grant_pre_vote` in the model).

    `gave_up` says that this voter has no leader.
    """
    if body.cluster_id not in {None, member.cluster_id}:
        return VoteResponse(ErrorCode.INCONSISTENT_CLUSTER_ID)
    if len(body.topics) != 1 or body.topics[0].topic_name != TOPIC or len(body.topics[0].partitions) != 1:
        return VoteResponse(ErrorCode.INVALID_REQUEST)
    data = body.topics[0].partitions[0]

    # A node with a new disk has forgotten its votes and its records, so it must not answer for the voter that it was (KIP-853).
    addressed = body.voter_id in {NOBODY, member.node_id} and data.voter_directory_id in {
        ZERO_UUID,
        member.directory_id,
    }
    if Protection.QUORUM_VOTER_DIRECTORY_ID in member.without:
        addressed = True
    if not addressed:
        return _vote(member, ErrorCode.INVALID_VOTER_KEY, granted=False)
    if data.replica_epoch < member.epoch:
        return _vote(member, ErrorCode.FENCED_LEADER_EPOCH, granted=False)

    # A committed record is on a majority, and a leader needs the votes of a majority, so one voter is in both. It refuses a
    # candidate whose log ends before its own, and therefore each leader has all committed records (Raft, section 5.4.1). The epoch
    # counts before the length, because a long log may end in records of an old leader that were never committed.
    # After a loss, the end that the log has had counts, because this voter may be the only one in both majorities.
    least = member.least_for_vote
    up_to_date = least is not None and (data.last_offset_epoch, data.last_offset) >= least
    if Protection.QUORUM_UP_TO_DATE_VOTE in member.without:
        up_to_date = True

    # A voter that still has a leader refuses the pre-vote, so a node that was only cut off cannot end a working epoch (KIP-996).
    if data.pre_vote:
        return _vote(member, ErrorCode.NONE, granted=gave_up and up_to_date)

    # One vote in an epoch means at most one leader in it. The same candidate gets the vote again, because its answer may be lost.
    election = member.election
    candidate = data.replica_id, data.replica_directory_id
    free = election.voted_id == NOBODY and election.leader_id == NOBODY
    again = (election.voted_id, election.voted_directory_id) == candidate
    granted = again or (free and up_to_date)
    if granted and not again:
        member.save(election._replace(voted_id=candidate[0], voted_directory_id=candidate[1]))
    return _vote(member, ErrorCode.NONE, granted=granted)


def _vote(member: Member, error: ErrorCode, *, granted: bool) -> VoteResponse:
    leader_id = member.election.leader_id
    data = VoteResponsePartitionData(0, error, leader_id, member.epoch, granted)
    address = member.address(leader_id)
    endpoints = [] if address is None else [NodeEndpoint(leader_id, *address)]
    return VoteResponse(0, [VoteResponseTopicData(TOPIC, [data])], endpoints)
