"""A controller without a vote asks the leader for one, when it has copied the metadata log.

It asks in two cases: another disk of this node has or had the vote, or `controller.quorum.auto.join.enable` is set. It never asks after an
operator has removed it. The leader decides (`voter_changes.join`), so a request that is late or repeated does no harm.

The node asks, and not the leader, because only the node knows its roles and its address. As in Kafka's automatic join, the request is
AddRaftVoter without `ack_when_committed`.

The vote of another disk moves only after that disk has been silent for `controller.quorum.fetch.timeout.ms`.
"""

from __future__ import annotations

from typing import Final, cast

from tautolog.core.quorum.member import Member
from tautolog.core.runtime.node import Answer, Durable, Outcome
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.add_raft_voter import AddRaftVoterRequest, AddRaftVoterResponse, Listener

RELOAD_AFTER_EXCEPTION = Part.QUORUM

ADD_VOTER: Final = api_keys.ADD_RAFT_VOTER, (1, 1)
CHANNEL: Final = "quorum-join"
"""The answer waits for a commit, so votes and fetches must not queue behind it."""
WARN_MS: Final = 10_000
WARN_AGAIN_MS: Final = 60_000


class VoterJoining:
    """The requests of one member. With `always`, it also asks if it has never been a voter."""

    def __init__(self, member: Member, *, always: bool) -> None:
        self._member = member
        self._always = always
        self._asking = False
        self._warn_ms: int | None = None

    def caught_up(self) -> None:
        """The leader has answered a fetch, and this log has all committed records. Each such answer is a new attempt."""
        member = self._member
        voters, node_id = member.voters, member.node_id
        replaces = node_id in voters or node_id in voters.vacant
        wanted = replaces or (self._always and node_id not in voters.removed)
        if member.is_voter or not wanted or member.endpoint is None:
            self._warn_ms = None
            return
        address = member.address(member.election.leader_id)
        if self._asking or address is None:
            return
        if self._warn_ms is None:
            self._warn_ms = member.runtime.now.monotonic_ms + WARN_MS
            member.runtime.report("info", "this node is not a voter yet; asking the active controller to add it")
        self._asking = True
        timeout_ms = member.timing.request_timeout_ms
        listeners = [Listener(*member.endpoint)]
        body = AddRaftVoterRequest(
            member.cluster_id, timeout_ms, node_id, member.directory_id, listeners, ack_when_committed=False
        )
        member.runtime.call(
            address, CHANNEL, *ADD_VOTER, body, self._answered, timeout_ms=timeout_ms, after=Durable.METADATA
        )

    def _answered(self, outcome: Outcome) -> None:
        self._asking = False
        runtime = self._member.runtime
        if not isinstance(outcome, Answer) or self._warn_ms is None or runtime.now.monotonic_ms < self._warn_ms:
            return
        answer = cast("AddRaftVoterResponse", outcome.message)
        if answer.error_code and answer.error_message:
            self._warn_ms = runtime.now.monotonic_ms + WARN_AGAIN_MS
            runtime.report("warning", f"this node is still not a voter: {answer.error_message}")
