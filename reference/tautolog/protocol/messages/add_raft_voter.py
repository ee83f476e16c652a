"""AddRaftVoter: generated from `protocol/schemas/add_raft_voter.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class Listener(Message):
    """Part of AddRaftVoterRequest."""

    name: str = ""
    host: str = ""
    port: int = 0


class AddRaftVoterRequest(Message):
    """Key 80, versions 0-1."""

    cluster_id: str | None = ""
    timeout_ms: int = 0
    voter_id: int = 0
    voter_directory_id: bytes = ZERO_UUID
    listeners: list[Listener] = NEW
    ack_when_committed: bool = True


class AddRaftVoterResponse(Message):
    """Key 80, versions 0-1."""

    throttle_time_ms: int = 0
    error_code: int = 0
    error_message: str | None = ""
