"""AddOffsetsToTxn: generated from `protocol/schemas/add_offsets_to_txn.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import Message


class AddOffsetsToTxnRequest(Message):
    """Key 25, versions 0-4."""

    transactional_id: str = ""
    producer_id: int = 0
    producer_epoch: int = 0
    group_id: str = ""


class AddOffsetsToTxnResponse(Message):
    """Key 25, versions 0-4."""

    throttle_time_ms: int = 0
    error_code: int = 0
