"""WriteTxnMarkers, versions 1-2: write the end of transactions into partitions of this broker.

Transaction coordinators send this request. An administrator can end a hanging transaction with it.
"""

from __future__ import annotations

from functools import partial
from typing import Final, cast

from tautolog.core.api._pending import Pending
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.runtime.reloading import Part
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.write_txn_markers import (
    WritableTxnMarker,
    WritableTxnMarkerPartitionResult,
    WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)
from tautolog.protocol.records.control import ControlType, EndMarker

CHANGES = Part.GROUPS  # a marker changes the log before the offsets

TIMEOUT_MS: Final = 5000
_NEW_EPOCHS: Final = 2


def handle(broker: Services, peer: Peer, request: Request) -> WriteTxnMarkersResponse | None:  # noqa: ARG001  # every handler is called alike
    """Answer when all markers are committed. A marker that the request repeats is written once."""
    body = cast("WriteTxnMarkersRequest", request.body)
    response = WriteTxnMarkersResponse()
    written: list[tuple[Partition, WritableTxnMarkerPartitionResult]] = []
    known: dict[tuple[object, ...], WritableTxnMarkerPartitionResult] = {}
    for marker in body.markers:
        topics = []
        producer = marker.producer_id, marker.producer_epoch, marker.coordinator_epoch, marker.transaction_result
        for topic in marker.topics:
            results = []
            for index in topic.partition_indexes:
                key = producer, topic.name, index
                result = known.get(key)
                if result is None:
                    partition = broker.replicas.get(topic.name, index)
                    result = known[key] = WritableTxnMarkerPartitionResult(index, _write(broker, partition, marker))
                    if partition is not None and not result.error_code:
                        written.append((partition, result))
                results.append(result)
            topics.append(WritableTxnMarkerTopicResult(topic.name, results))
        response.markers.append(WritableTxnMarkerResult(marker.producer_id, topics))
    if not written:
        return response
    pending = Pending(
        broker, request, response, [result for _, result in written], timeout_ms=TIMEOUT_MS, late=_too_late
    )

    def committed(result: WritableTxnMarkerPartitionResult, error: ErrorCode) -> None:
        result.error_code = error
        pending.done(result)

    for partition, result in written:
        partition.when_committed(partition.log.end_offset, partial(committed, result))
    return None


def _write(broker: Services, partition: Partition | None, marker: WritableTxnMarker) -> ErrorCode:
    if partition is None:
        return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    if not partition.leads:
        return ErrorCode.NOT_LEADER_OR_FOLLOWER
    kind = ControlType.COMMIT if marker.transaction_result else ControlType.ABORT
    error = partition.end_transaction(
        marker.producer_id,
        marker.producer_epoch,
        EndMarker(kind, marker.coordinator_epoch),
        broker.now,
        new_epoch=marker.transaction_version >= _NEW_EPOCHS,
        without=broker.without,
    )
    if not error:
        broker.verification.marker_written(marker.producer_id)
        if partition.topic == OFFSETS_TOPIC:
            broker.groups.offsets.end_transaction(
                partition.index, marker.producer_id, committed=marker.transaction_result
            )
    return error


def _too_late(result: WritableTxnMarkerPartitionResult) -> None:
    result.error_code = ErrorCode.REQUEST_TIMED_OUT
