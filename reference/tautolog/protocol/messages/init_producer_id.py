"""InitProducerId: generated from `protocol/schemas/init_producer_id.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import Message


class InitProducerIdRequest(Message):
    """Key 22, versions 0-6."""

    transactional_id: str | None = ""
    transaction_timeout_ms: int = 0
    producer_id: int = -1
    producer_epoch: int = -1
    enable2_pc: bool = False
    keep_prepared_txn: bool = False


class InitProducerIdResponse(Message):
    """Key 22, versions 0-6."""

    throttle_time_ms: int = 0
    error_code: int = 0
    producer_id: int = -1
    producer_epoch: int = 0
    ongoing_txn_producer_id: int = -1
    ongoing_txn_producer_epoch: int = -1
