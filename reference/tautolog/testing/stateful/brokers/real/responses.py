"""Decodes the response of a broker that may be unfinished. The clients rely on its shape, and would crash or retry for ever."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any, Final, TypeAlias

from tautolog.core.runtime.node import Request
from tautolog.protocol.codec import decode_response
from tautolog.protocol.errors import ErrorCode, ProtocolError
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.messages.api_versions import ApiVersionsResponse
from tautolog.protocol.records.batch import batches
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import batch_records, build
from tautolog.sim.clients.fetching import unpack
from tautolog.testing.stateful.clients.entries import OF_ANY_KAFKA, entries

OnDeviation: TypeAlias = Callable[[str, bytes], None]
"""Gets each mistake that consumers ignore, and its bytes. The decoded response does not have that mistake."""
_MARKER_VALUE_SIZE: Final = 6
_LENGTH_AT, _LENGTH_END = 8, 12
"""Where a batch has the number of its remaining bytes."""


def _whole_batches(records: Buffer) -> Buffer:
    """Apache Kafka cuts its log at the size limit of a fetch, even within a batch. Tautolog does not, so the clients refuse that."""
    end = 0
    while (following := end + _LENGTH_END + int.from_bytes(records[end + _LENGTH_AT : end + _LENGTH_END])) <= len(
        records
    ):
        end = following
    return records[:end]


def _check_as_java_does(request: Request, response: Any) -> None:
    """The Java consumer discards these responses, and so never gets a record. Our clients could use them, and would hide that."""
    body: Any = request.body
    if getattr(response, "error_code", 0):
        return
    if request.key in {keys.JOIN_GROUP, keys.SYNC_GROUP}:
        for field in ("protocol_type", "protocol_name"):
            sent, got = getattr(body, field, None), getattr(response, field)
            if sent is not None and got not in {None, sent}:
                raise ProtocolError(f"its {field} is {got!r}, and that of the request is {sent!r}")
    if request.key == keys.FETCH and body.session_epoch <= 0 and not response.throttle_time_ms:
        expected, found = len(entries(body, "topics.partitions")), len(entries(response, "responses.partitions"))
        if found != expected:
            raise ProtocolError(f"it has {found} partitions, and the request, which is a full fetch, has {expected}")


def _require_valid(records: Buffer) -> None:
    deque(unpack("", 0, records, []), maxlen=0)


def _with_valid_markers(records: Buffer, on_deviation: OnDeviation) -> bytes:
    """Consumers read only the key of a transaction marker, and librdkafka does not verify its checksum by default."""
    mended = bytearray()
    for batch in batches(records):
        data: Buffer = bytes(records[batch.position : batch.position + batch.size])
        try:
            _require_valid(data)
        except RecordsError as error:
            if not batch.is_control or batch.record_count != 1:
                raise
            wrong, names = bytes(data), ("base_offset", "leader_epoch", "producer_id", "producer_epoch")
            marker = [record._replace(value=bytes(_MARKER_VALUE_SIZE)) for record in batch_records(records, batch)]
            data = build(marker, transactional=True, control=True, **{name: getattr(batch, name) for name in names})
            _require_valid(data)
            on_deviation(str(error), wrong)
        mended += data
    return bytes(mended)


def decode(request: Request, frame: bytes, on_deviation: OnDeviation) -> Any:
    """Return the response to a request. Raises `ProtocolError`."""
    if (correlation_id := int.from_bytes(frame[:4])) != request.token:
        raise ProtocolError(f"its correlation id is {correlation_id}, and that of the request is {request.token}")
    if request.key == keys.API_VERSIONS and int.from_bytes(frame[4:6]) == ErrorCode.UNSUPPORTED_VERSION:
        try:
            return decode_response(request.key, 0, frame)[1]
        except ProtocolError:  # librdkafka also accepts this error in any format
            return ApiVersionsResponse(ErrorCode.UNSUPPORTED_VERSION)
    response = decode_response(request.key, request.version, frame)[1]
    for asked, results in OF_ANY_KAFKA.get(request.key, ()):
        expected, found = len(entries(request.body, asked)), len(entries(response, results))
        if found < expected:
            raise ProtocolError(f"it has {found} entries in {results}, and the request has {expected}")
    _check_as_java_does(request, response)
    for partition in entries(response, "responses.partitions") if request.key == keys.FETCH else ():
        try:
            partition.records = _with_valid_markers(_whole_batches(partition.records or b""), on_deviation)
        except RecordsError as error:
            raise ProtocolError(str(error)) from None
    return response
