"""EndTxn: generated from `protocol/schemas/end_txn.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import Message


class EndTxnRequest(Message):
    """Key 26, versions 0-5."""

    transactional_id: str = ""
    producer_id: int = 0
    producer_epoch: int = 0
    committed: bool = False


class EndTxnResponse(Message):
    """Key 26, versions 0-5."""

    throttle_time_ms: int = 0
    error_code: int = 0
    producer_id: int = -1
    producer_epoch: int = -1
