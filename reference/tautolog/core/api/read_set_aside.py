"""ReadSetAside, version 0: read intact batches that this broker has set aside.

Only Tautolog has this API. The first request has 0 as its file and position, and each answer has those of the next one, or the file -1.
"""

from __future__ import annotations

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.runtime.ports import StorageError
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.read_set_aside import ReadSetAsideRequest, ReadSetAsideResponse


def handle(broker: Services, peer: Peer, request: Request) -> ReadSetAsideResponse:  # noqa: ARG001  # every handler is called alike
    """Read one piece. The topic must be that of the folder, because the permission was checked for it."""
    body, records = request.body, broker.replicas.aside
    assert isinstance(body, ReadSetAsideRequest)
    entry = records.entries.get(body.folder)
    if entry is None or entry.topic != body.topic:
        return ReadSetAsideResponse(ErrorCode.RESOURCE_NOT_FOUND)
    if body.file < 0 or body.position < 0:
        return ReadSetAsideResponse(ErrorCode.INVALID_REQUEST)
    try:
        return ReadSetAsideResponse(ErrorCode.NONE, *records.read(entry, body.file, body.position))
    except StorageError as error:
        broker.report(
            "error", f"the set-aside records in {body.folder} cannot be read: {error}; check this broker's disk"
        )
        return ReadSetAsideResponse(ErrorCode.KAFKA_STORAGE_ERROR)
