"""ReportLogs: generated from `protocol/schemas/report_logs.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class ReportedEpoch(Message):
    """Part of ReportLogsRequest."""

    epoch: int = 0
    start_offset: int = 0


class ReportedLog(Message):
    """Part of ReportLogsRequest."""

    topic_id: bytes = ZERO_UUID
    partition_index: int = 0
    leader_epoch: int = 0
    start_offset: int = 0
    high_watermark: int = 0
    end_offset: int = 0
    epochs: list[ReportedEpoch] = NEW
    was_in_sync: bool = False
    lost_end: int = 0
    is_cut: bool = False
    leader_start: int = 0


class ReportLogsRequest(Message):
    """Key 10001, versions 0-0."""

    broker_id: int = 0
    broker_epoch: int = 0
    logs: list[ReportedLog] = NEW


class ReportLogsResponse(Message):
    """Key 10001, versions 0-0."""

    error_code: int = 0
    controller_epoch: int = -1
