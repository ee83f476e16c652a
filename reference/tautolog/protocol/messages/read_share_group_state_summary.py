"""ReadShareGroupStateSummary: generated from `protocol/schemas/read_share_group_state_summary.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class PartitionData(Message):
    """Part of ReadShareGroupStateSummaryRequest."""

    partition: int = 0
    leader_epoch: int = 0


class ReadStateSummaryData(Message):
    """Part of ReadShareGroupStateSummaryRequest."""

    topic_id: bytes = ZERO_UUID
    partitions: list[PartitionData] = NEW


class ReadShareGroupStateSummaryRequest(Message):
    """Key 87, versions 0-1."""

    group_id: str = ""
    topics: list[ReadStateSummaryData] = NEW


class PartitionResult(Message):
    """Part of ReadShareGroupStateSummaryResponse."""

    partition: int = 0
    error_code: int = 0
    error_message: str | None = None
    state_epoch: int = 0
    leader_epoch: int = 0
    start_offset: int = 0
    delivery_complete_count: int = -1


class ReadStateSummaryResult(Message):
    """Part of ReadShareGroupStateSummaryResponse."""

    topic_id: bytes = ZERO_UUID
    partitions: list[PartitionResult] = NEW


class ReadShareGroupStateSummaryResponse(Message):
    """Key 87, versions 0-1."""

    results: list[ReadStateSummaryResult] = NEW
