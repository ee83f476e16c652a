"""WriteTxnMarkers, versions 1-2: write the end of transactions into partitions of this broker.

Transaction coordinators send this request. An administrator can end a hanging transaction with it.
"""

from __future__ import annotations

from functools import partial
from typing import Final, cast

from tautolog.core.api._pending import Pending
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.produce.unconfirmed import UnconfirmedWrite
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

RELOAD_AFTER_EXCEPTION = Part.GROUPS  # a marker changes the log before the offsets

TIMEOUT_MS: Final = 4000
"""Less than the timeout of the coordinator, which would close the connection and lose the responses for other transactions."""
_NEW_EPOCHS: Final = 2


def handle(broker: Services, peer: Peer, request: Request) -> WriteTxnMarkersResponse | None:  # noqa: ARG001  # every handler is called alike
    """Answer when all markers are committed. A marker that the request or its retry repeats is written once."""
    body = cast("WriteTxnMarkersRequest", request.body)
    response = WriteTxnMarkersResponse()
    written: list[tuple[Partition, UnconfirmedWrite, WritableTxnMarkerPartitionResult]] = []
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
                    result = known[key] = WritableTxnMarkerPartitionResult(index, ErrorCode.NONE)
                    if partition is None:
                        result.error_code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
                    elif isinstance(write := _write(broker, partition, marker), ErrorCode):
                        result.error_code = write
                    else:
                        written.append((partition, write, result))
                results.append(result)
            topics.append(WritableTxnMarkerTopicResult(topic.name, results))
        response.markers.append(WritableTxnMarkerResult(marker.producer_id, topics))
    if not written:
        return response
    pending = Pending(
        broker, request, response, [result for *_, result in written], timeout_ms=TIMEOUT_MS, late=_too_late
    )

    def committed(
        partition: Partition, write: UnconfirmedWrite, result: WritableTxnMarkerPartitionResult, error: ErrorCode
    ) -> None:
        if result.error_code != ErrorCode.REQUEST_TIMED_OUT:
            partition.unconfirmed.confirm(write)
            result.error_code = error
            pending.done(result)

    for partition, write, result in written:
        partition.when_committed(write.end_offset, partial(committed, partition, write, result))
    return None


def _write(broker: Services, partition: Partition, marker: WritableTxnMarker) -> UnconfirmedWrite | ErrorCode:
    if not partition.leads:
        return ErrorCode.NOT_LEADER_OR_FOLLOWER
    kind = ControlType.COMMIT if marker.transaction_result else ControlType.ABORT
    write = partition.end_transaction(
        marker.producer_id,
        marker.producer_epoch,
        EndMarker(kind, marker.coordinator_epoch),
        broker.now,
        new_epoch=marker.transaction_version >= _NEW_EPOCHS,
        without=broker.without,
    )
    if isinstance(write, UnconfirmedWrite):
        broker.verification.marker_written(marker.producer_id)
        if partition.topic == OFFSETS_TOPIC:
            broker.groups.offsets.end_transaction(
                partition.index, marker.producer_id, committed=marker.transaction_result
            )
    return write


def _too_late(result: WritableTxnMarkerPartitionResult) -> None:
    result.error_code = ErrorCode.REQUEST_TIMED_OUT
