"""Decides from an answer of DescribeQuorum which voters count for a majority. The commands and the metrics both use this.

A voter is a node together with one disk (KIP-853). A node with a new disk copies the metadata and serves as a broker, but it has no
vote, because it has forgotten its earlier votes and records. All times come from the clock of the active controller.
"""

from __future__ import annotations

import base64
from collections.abc import Collection
from enum import StrEnum
from typing import Any, Final

import attrs

from tautolog.core.runtime.reloading import Part
from tautolog.protocol.messages import describe_quorum as messages

RELOAD_AFTER_EXCEPTION = Part.QUORUM

SILENT_MS: Final = 5000
"""By default, a member fetches twice in a second."""


class FollowingState(StrEnum):
    """How a member follows the metadata log."""

    LEADER = "leader"
    FOLLOWING = "following"
    BEHIND = "behind"
    SILENT = "silent"
    NEW_DISK = "new disk"
    """The node runs, but not with the disk that has the vote."""


@attrs.frozen
class MemberStanding:
    """A voter or an observer. `lag` is the number of records that it lacks. `fetched_ms` is -1 before its first fetch."""

    node_id: int
    directory_id: bytes
    state: FollowingState
    lag: int | None
    fetched_ms: int
    listeners: tuple[tuple[str, str, int], ...] = ()

    @property
    def follows(self) -> bool:
        """Whether the member has the metadata and fetches. Only such a voter counts."""
        return self.state in {FollowingState.LEADER, FollowingState.FOLLOWING}

    @property
    def directory(self) -> str | None:
        """The directory id as in `meta.properties`, or None if the cluster does not know it."""
        return base64.urlsafe_b64encode(self.directory_id).decode().rstrip("=") if any(self.directory_id) else None


@attrs.frozen
class QuorumStanding:
    """The members by node id. A node whose disk was replaced can be in both tables."""

    leader: int
    now_ms: int
    voters: dict[int, MemberStanding]
    observers: dict[int, MemberStanding]

    @property
    def spare(self) -> int:
        """How many more voters may fail."""
        return sum(voter.follows for voter in self.voters.values()) - majority(len(self.voters))

    @property
    def candidates(self) -> list[int]:
        """If there is only one voter although three nodes run: two nodes that could be voters, too."""
        others = sorted(
            one.node_id for one in self.observers.values() if one.follows and one.node_id not in self.voters
        )
        return others[:2] if len(self.voters) == 1 and len(others) >= 2 else []


def majority(voters: int) -> int:
    """The number of voters that a commit needs."""
    return voters // 2 + 1


def of_answer(answer: messages.DescribeQuorumResponse, running: Collection[int]) -> QuorumStanding:
    """Interpret an answer without an error."""
    data = answer.topics[0].partitions[0]
    now_ms = max(one.last_fetch_timestamp for one in (*data.current_voters, *data.observers))
    listeners = {node.node_id: tuple((one.name, one.host, one.port) for one in node.listeners) for node in answer.nodes}

    def member(one: Any) -> MemberStanding:
        if one.last_fetch_timestamp < max(0, now_ms - SILENT_MS):
            state = FollowingState.SILENT
        elif one.replica_id == data.leader_id:
            state = FollowingState.LEADER
        elif one.log_end_offset >= data.high_watermark or one.last_caught_up_timestamp >= now_ms - SILENT_MS:
            state = FollowingState.FOLLOWING
        else:
            state = FollowingState.BEHIND
        lag = max(0, data.high_watermark - one.log_end_offset) if one.log_end_offset >= 0 else None
        directory_id = bytes(one.replica_directory_id)
        return MemberStanding(
            one.replica_id, directory_id, state, lag, one.last_fetch_timestamp, listeners.get(one.replica_id, ())
        )

    # Kafka lists each disk that a node has had. The one with the last fetch comes last here, and stays.
    by_time = sorted(data.observers, key=lambda one: (one.replica_id, one.last_fetch_timestamp))
    observers = {one.replica_id: member(one) for one in by_time}
    voters = {}
    for voter in map(member, sorted(data.current_voters, key=lambda one: one.replica_id)):
        other = observers.get(voter.node_id)
        if other is not None:
            replaced = other.state is not FollowingState.SILENT and other.fetched_ms > voter.fetched_ms
        else:  # a broker cannot serve without fetching the metadata, so it fetches with another disk
            replaced = voter.fetched_ms < 0 and voter.node_id in running and any(voter.directory_id)
        voters[voter.node_id] = attrs.evolve(voter, state=FollowingState.NEW_DISK) if replaced else voter
    return QuorumStanding(data.leader_id, now_ms, voters, observers)
