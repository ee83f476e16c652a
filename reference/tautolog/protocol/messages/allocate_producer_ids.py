"""AllocateProducerIds: generated from `protocol/schemas/allocate_producer_ids.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import Message


class AllocateProducerIdsRequest(Message):
    """Key 67, versions 0-0."""

    broker_id: int = 0
    broker_epoch: int = -1


class AllocateProducerIdsResponse(Message):
    """Key 67, versions 0-0."""

    throttle_time_ms: int = 0
    error_code: int = 0
    producer_id_start: int = 0
    producer_id_len: int = 0
