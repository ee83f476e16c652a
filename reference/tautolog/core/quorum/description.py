"""The answer to DescribeQuorum: the voters and the observers, each with its disk and its position.

A voter is a node with one disk. So a node whose disk was replaced is listed twice, as in Kafka: the old disk as a voter, and the new one as
an observer. This stays so until the vote of the new disk is committed. Otherwise three voters would look like two healthy ones between
the two changes, and a script might go on to the next disk.
"""

from __future__ import annotations

from tautolog.core.quorum.leader import Leader, MemberProgress
from tautolog.core.quorum.member import TOPIC, Member
from tautolog.core.quorum.voters import Voters
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.messages.describe_quorum import (
    DescribeQuorumResponse,
    DescribeQuorumResponsePartitionData,
    DescribeQuorumResponseTopicData,
    Listener,
    Node,
    ReplicaState,
)

RELOAD_AFTER_EXCEPTION = Part.QUORUM


def describe(member: Member, leader: Leader | None) -> DescribeQuorumResponse:
    """Describe the quorum. `leader` is the role of this member, if it leads."""
    listed, now_ms = _listed(member), member.runtime.now.wall_ms
    voters = []
    for voter in listed:
        known = None if leader is None else leader.progress_of(voter)
        if voter.voter_id == member.node_id:
            known = MemberProgress(member.directory_id, member.log.end_offset, now_ms, now_ms)
        elif known is None or voter.voter_id not in member.voters:
            known = MemberProgress(voter.voter_directory_id)
        voters.append(_state(voter.voter_id, known))
    observers = [
        _state(node_id, known)
        for node_id, known in sorted(({} if leader is None else leader.progress).items())
        if not (node_id in member.voters and listed.has(node_id, known.directory_id))
    ]
    data = DescribeQuorumResponsePartitionData(
        0, 0, "", member.election.leader_id, member.epoch, member.high_watermark, voters, observers
    )
    nodes = [Node(voter.voter_id, [Listener(*endpoint) for endpoint in voter.endpoints]) for voter in listed]
    return DescribeQuorumResponse(0, "", [DescribeQuorumResponseTopicData(TOPIC, [data])], nodes)


def _listed(member: Member) -> Voters:
    """The voters, with the old disk in the place of each one that is being replaced."""
    latest, committed = member.voters, member.log.voters.at(member.high_watermark)
    vacant = {node_id: voter for node_id, voter in committed.vacant.items() if node_id in latest} | {**latest.vacant}
    voting = [voter for voter in latest if voter.voter_id not in vacant]
    # After a recovery from a lost majority most places are vacant. With them, a quorum that commits would seem to have no majority.
    return Voters([*voting, *vacant.values()]) if len(vacant) < len(voting) else latest


def _state(node_id: int, known: MemberProgress) -> ReplicaState:
    return ReplicaState(node_id, known.directory_id, known.end_offset, known.fetched_ms, known.caught_up_ms)
