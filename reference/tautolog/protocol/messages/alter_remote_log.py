"""AlterRemoteLog: generated from `protocol/schemas/alter_remote_log.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import ZERO_UUID, Buffer, Message


class AlterRemoteLogRequest(Message):
    """Key 10000, versions 0-0."""

    broker_id: int = 0
    topic_id: bytes = ZERO_UUID
    partition_index: int = 0
    leader_epoch: int = 0
    start_offset: int = 0
    segment: Buffer | None = None
    finished_removal: int = -1


class AlterRemoteLogResponse(Message):
    """Key 10000, versions 0-0."""

    error_code: int = 0
