"""RemoveRaftVoter: generated from `protocol/schemas/remove_raft_voter.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import ZERO_UUID, Message


class RemoveRaftVoterRequest(Message):
    """Key 81, versions 0-0."""

    cluster_id: str | None = ""
    voter_id: int = 0
    voter_directory_id: bytes = ZERO_UUID


class RemoveRaftVoterResponse(Message):
    """Key 81, versions 0-0."""

    throttle_time_ms: int = 0
    error_code: int = 0
    error_message: str | None = ""
