"""WriteTxnMarkers: generated from `protocol/schemas/write_txn_markers.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class WritableTxnMarkerTopic(Message):
    """Part of WriteTxnMarkersRequest."""

    name: str = ""
    partition_indexes: list[int] = NEW


class WritableTxnMarker(Message):
    """Part of WriteTxnMarkersRequest."""

    producer_id: int = 0
    producer_epoch: int = 0
    transaction_result: bool = False
    topics: list[WritableTxnMarkerTopic] = NEW
    coordinator_epoch: int = 0
    transaction_version: int = 0


class WriteTxnMarkersRequest(Message):
    """Key 27, versions 1-2."""

    markers: list[WritableTxnMarker] = NEW


class WritableTxnMarkerPartitionResult(Message):
    """Part of WriteTxnMarkersResponse."""

    partition_index: int = 0
    error_code: int = 0


class WritableTxnMarkerTopicResult(Message):
    """Part of WriteTxnMarkersResponse."""

    name: str = ""
    partitions: list[WritableTxnMarkerPartitionResult] = NEW


class WritableTxnMarkerResult(Message):
    """Part of WriteTxnMarkersResponse."""

    producer_id: int = 0
    topics: list[WritableTxnMarkerTopicResult] = NEW


class WriteTxnMarkersResponse(Message):
    """Key 27, versions 1-2."""

    markers: list[WritableTxnMarkerResult] = NEW
