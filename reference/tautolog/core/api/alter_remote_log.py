"""AlterRemoteLog, version 0: the leader of a partition publishes a remote segment, or moves the start offset.

Only Tautolog has this API. With `finished_removal`, a broker says instead that it has removed the objects of a topic.
"""

from __future__ import annotations

from tautolog.core.controller import remote_logs
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.alter_remote_log import AlterRemoteLogRequest, AlterRemoteLogResponse


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Change the state, or answer with an error."""
    assert isinstance(request.body, AlterRemoteLogRequest)
    controller = broker.controller
    records = remote_logs.altered(controller.image, request.body)
    if isinstance(records, ErrorCode):
        error = records
    else:
        refusal = controller.write(records)
        error = ErrorCode.NONE if refusal is None else refusal.error
    controller.answer(request.token, AlterRemoteLogResponse(error))
