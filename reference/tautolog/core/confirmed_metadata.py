"""Tells a broker when its metadata is known to be current, so that it removes no record by a config that has been replaced.

A broker that was paused or cut off cannot tell this by itself. An operator may have set `retention.ms=-1` meanwhile, and the broker would
delete by the old value, and later spread its new start to all replicas. No timeout helps, because a pause can begin right after a check.

So retention, compaction and the expiry of remote segments first note what is due, and then wait for three steps (Raft's ReadIndex):

1. The controller names its epoch and its high watermark.
2. A majority of the voters says that it has not left this epoch. The controller may be the one that was paused, but a successor would
   have needed one of these voters. So each change that was committed before step 1 is below that high watermark.
3. This broker has applied the metadata up to there.

What is due by the configs after step 3, and was already due before step 1, was due while these configs were in force.

The broker asks the voters itself, with a pre-vote for an epoch that is over, which changes nothing.
The controller and the broker need not be asked again, so one request is enough for three voters.

After `tautolog recover`, even the newest metadata may lack such a change. So a recovery sets `PAUSED`, and no configs count as confirmed
until an operator has reset it. It is an ordinary config of the cluster, so it outlasts restarts.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from functools import partial
from typing import Final, NamedTuple, cast

from tautolog.core.channel import TRY_MS, ControllerChannel
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.quorum.election import VOTE
from tautolog.core.quorum.member import TOPIC
from tautolog.core.quorum.quorum import Quorum
from tautolog.core.quorum.standing import majority
from tautolog.core.runtime.control import VOTES
from tautolog.core.runtime.node import Answer, Durable, Outcome
from tautolog.core.runtime.problems import OwnProblem
from tautolog.core.runtime.timers import Action, Timer
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.describe_quorum import DescribeQuorumResponse, ReplicaState
from tautolog.protocol.messages.vote import VoteRequest, VoteRequestPartitionData, VoteRequestTopicData, VoteResponse

QUIET_MS: Final = 10_000
"""A shorter wait is no problem to report, because an election explains it."""
_PROBLEM: Final = OwnProblem(
    "removals-wait",
    "cannot confirm that its configs are current, so its retention and compaction are on hold",
    "Check that it can reach the active controller and a majority of the voters. It then resumes automatically.",
)
PAUSED: Final = "log.removals.paused"
_PAUSE: Final = OwnProblem(
    "removals-paused",
    f"has paused retention and compaction, because {PAUSED} is set",
    "a cluster recovery sets this, because config changes may have been lost; check the retention and the "
    f"cleanup.policy of all topics and brokers, and then run: tautolog cluster config {PAUSED}=false",
)


class _Question(NamedTuple):
    first_attempt: int
    """The number of the first attempt that begins after the question."""
    since_ms: int
    action: Action


class ConfirmedMetadata:
    """The confirmations of one broker. One attempt serves all callers that wait at its begin."""

    def __init__(self, quorum: Quorum, channel: ControllerChannel, metadata: Metadata, config: BrokerConfig) -> None:
        self._runtime = quorum.runtime
        self._quorum = quorum
        self._channel = channel
        self._metadata = metadata
        self._config = config
        self._waiting: deque[_Question] = deque()
        self._attempts = 0
        self._again: Timer | None = None
        self._warned: OwnProblem | None = None
        self._refused_ms = 0
        """When the pause has last refused a confirmation. The wait until then says nothing about the controller."""
        self._runtime.problems.watch(self._problems)

    @property
    def is_awaited(self) -> bool:
        """Whether a caller of `when` still waits."""
        return bool(self._waiting)

    def when(self, action: Action) -> None:
        """Run `action` when this broker has applied all metadata that is committed now, however long that takes.

        An only voter runs it in this call.
        """
        self._waiting.append(_Question(self._attempts + 1, self._runtime.now.monotonic_ms, action))
        if self._again is None:
            self._attempt()

    def _attempt(self) -> None:
        """A failed attempt needs no handling, because the timer begins the next one. A slow one may still succeed after that."""
        self._attempts += 1
        self._again = self._runtime.after(TRY_MS, self._attempt)
        for problem in self._problems():
            if problem != self._warned:
                self._warned = problem
                self._runtime.report("warning", f"this node {problem.text}. {problem.advice}")
        self._channel.describe_quorum(partial(self._described, self._attempts), timeout_ms=TRY_MS)

    def _described(self, attempt: int, answer: DescribeQuorumResponse | None) -> None:
        if answer is None:
            return
        quorum, data = self._quorum, answer.topics[0].partitions[0]
        # A voter that has never fetched from this controller may have a new disk, and so may have lost its vote.
        voters = [voter for voter in data.current_voters if voter.log_end_offset >= 0]
        missing = majority(len(data.current_voters))

        def count() -> None:
            nonlocal missing
            missing -= 1
            if not missing:
                self._metadata.when(data.high_watermark, partial(self._confirmed, attempt))

        for node in answer.nodes:
            if node.listeners and quorum.address(node.node_id) is None:
                quorum.note_address(node.node_id, node.listeners[0].host, node.listeners[0].port)
        for voter in sorted(voters, key=lambda voter: voter.replica_id not in {data.leader_id, quorum.node_id}):
            if voter.replica_id == data.leader_id:
                count()
            elif voter.replica_id != quorum.node_id:
                if missing > 0:
                    self._ask(voter, data.leader_epoch, count)
            elif voter.replica_directory_id == quorum.directory_id and quorum.epoch <= data.leader_epoch:
                count()

    def _ask(self, voter: ReplicaState, epoch: int, count: Action) -> None:
        """Call `count` if this voter, with the disk that has the vote, knows no later epoch."""
        quorum, address = self._quorum, self._quorum.address(voter.replica_id)

        def answered(outcome: Outcome) -> None:
            if not isinstance(outcome, Answer):
                quorum.not_reached(voter.replica_id)
            elif topics := cast("VoteResponse", outcome.message).topics:
                data = topics[0].partitions[0]
                if data.error_code == ErrorCode.FENCED_LEADER_EPOCH and data.leader_epoch <= epoch:
                    count()

        if address is not None:
            disks = quorum.directory_id, bytes(voter.replica_directory_id)
            data = VoteRequestPartitionData(0, 0, quorum.node_id, *disks, 0, 0, pre_vote=True)
            body = VoteRequest(quorum.cluster_id, voter.replica_id, [VoteRequestTopicData(TOPIC, [data])])
            timeout_ms = quorum.timing.request_timeout_ms
            self._runtime.call(address, VOTES, *VOTE, body, answered, timeout_ms=timeout_ms, after=Durable.NOTHING)

    def _confirmed(self, attempt: int) -> None:
        if self._runtime.clock.held or self._quorum.conflict:
            return  # this controller lacks committed metadata, which may have a longer retention
        if self._config.get_bool(PAUSED):
            self._refused_ms = self._runtime.now.monotonic_ms
            return
        served = []
        while self._waiting and self._waiting[0].first_attempt <= attempt:
            served.append(self._waiting.popleft().action)
        if not served:
            return
        if self._again is not None:
            self._again.cancel()
        self._again = self._runtime.after(0, self._attempt) if self._waiting else None
        if self._warned is not None:
            self._runtime.report("info", f"the problem {self._warned.kind} is resolved")
            self._warned = None
        for action in served:
            try:
                action()
            except Exception as error:  # noqa: BLE001  # the other callers would wait for ever
                self._runtime.recover("a removal of records", error)

    def _problems(self) -> Iterator[OwnProblem]:
        now_ms = self._runtime.now.monotonic_ms
        if self._config.get_bool(PAUSED):
            yield _PAUSE
        elif self._waiting and now_ms - max(self._waiting[0].since_ms, self._refused_ms) >= QUIET_MS:
            yield _PROBLEM
