"""Answers with the leader of the quorum and its address, so that the sender can find it."""

from __future__ import annotations

from tautolog.core.quorum.member import TOPIC, Member
from tautolog.core.runtime.control import METADATA_TOPIC_ID
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.messages.fetch import (
    FetchableTopicResponse,
    FetchResponse,
    LeaderIdAndEpoch,
    NodeEndpoint,
    PartitionData,
)

RELOAD_AFTER_EXCEPTION = Part.QUORUM


def fetched(member: Member, data: PartitionData) -> FetchResponse:
    """Return the answer to a fetch of the metadata log, with the leader and its address."""
    leader_id = member.election.leader_id
    data.current_leader = LeaderIdAndEpoch(leader_id, member.epoch)
    data.high_watermark = member.high_watermark
    data.log_start_offset = member.log.start_offset
    address = member.address(leader_id)
    endpoints = [] if address is None else [NodeEndpoint(leader_id, *address, None)]
    return FetchResponse(0, 0, 0, [FetchableTopicResponse(TOPIC, METADATA_TOPIC_ID, [data])], endpoints)
