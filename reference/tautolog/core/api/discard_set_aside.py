"""DiscardSetAside, version 0: delete records that this broker has set aside.

Only Tautolog has this API. The request repeats the offsets that the operator has seen, so it deletes no others.
"""

from __future__ import annotations

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.runtime.ports import StorageError
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.discard_set_aside import DiscardSetAsideRequest, DiscardSetAsideResponse


def handle(broker: Services, peer: Peer, request: Request) -> DiscardSetAsideResponse:
    """Delete one entry. The topic must be that of the folder, because the permission was checked for it."""
    body, replicas = request.body, broker.replicas
    assert isinstance(body, DiscardSetAsideRequest)
    entry = replicas.aside.entries.get(body.folder)
    seen = body.topic, body.first_offset, body.end_offset
    if entry is None or (entry.topic, entry.first_offset, entry.end_offset) != seen:
        return DiscardSetAsideResponse(ErrorCode.RESOURCE_NOT_FOUND)
    broker.report("warning", f"{peer.principal} discards {entry.offsets} of {entry.topic}-{entry.partition}")
    try:
        replicas.aside.discard(entry.folder)
    except StorageError as error:
        broker.report("error", f"{body.folder} cannot be deleted: {error}; check the disk")
        return DiscardSetAsideResponse(ErrorCode.KAFKA_STORAGE_ERROR)
    finally:
        replicas.logs.former_replicas.remove(entry.folder)
    return DiscardSetAsideResponse(ErrorCode.NONE)
