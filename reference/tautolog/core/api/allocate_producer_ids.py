"""AllocateProducerIds, version 0: a block of producer ids for one broker."""

from __future__ import annotations

from tautolog.core.controller.creation import Refusal
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.allocate_producer_ids import AllocateProducerIdsRequest, AllocateProducerIdsResponse


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Allocate producer ids that were never used before."""
    body = request.body
    assert isinstance(body, AllocateProducerIdsRequest)
    known = broker.controller.image.brokers.get(body.broker_id)
    if known is None or known.epoch != body.broker_epoch:
        answer = AllocateProducerIdsResponse(0, ErrorCode.STALE_BROKER_EPOCH)
    else:
        first = broker.controller.allocate_producer_ids(body.broker_id, body.broker_epoch)
        if isinstance(first, Refusal):
            answer = AllocateProducerIdsResponse(0, first.error)
        else:
            answer = AllocateProducerIdsResponse(0, 0, first, broker.limits.producer_id_block)
    broker.controller.answer(request.token, answer)
