"""InitProducerId, versions 0-5: give an idempotent or transactional producer its id and epoch.

Without a transactional id, each request gets a new id with epoch 0. With one, the transaction coordinator answers.
"""

from __future__ import annotations

from typing import Final

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.core.transactions.coordinator import ProducerIdentity
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest, InitProducerIdResponse

VERSIONS = (0, 5)
"""Version 6 (two-phase commit, KIP-939) is unstable, and Kafka does not advertise it."""

NEW_PRODUCER_TIMEOUT_MS: Final = 30_000
"""How long a new producer waits for the commit of its epoch. Its retry looks like another producer, so it gets the next epoch, which needs
its own sync. With the usual timeout, no producer could start on a slow disk."""

_NONE: Final = -1
_FENCED_SINCE: Final = 4


def handle(broker: Services, peer: Peer, request: Request) -> InitProducerIdResponse | None:  # noqa: ARG001  # every handler is called alike
    """Answer with the identity of the producer."""
    body = request.body
    assert isinstance(body, InitProducerIdRequest)
    name = body.transactional_id
    if (body.producer_id == _NONE) != (body.producer_epoch == _NONE) or name == "":
        return _answer(request, ProducerIdentity(ErrorCode.INVALID_REQUEST))
    if name is None:

        def taken(new_id: int | ErrorCode) -> None:
            identity = (
                ProducerIdentity(new_id)
                if isinstance(new_id, ErrorCode)
                else ProducerIdentity(ErrorCode.NONE, new_id, 0)
            )
            broker.reply(request.token, _answer(request, identity))

        broker.producer_ids.take(taken)
        return None
    if not 0 < body.transaction_timeout_ms <= broker.config.get_int("transaction.max.timeout.ms"):
        return _answer(request, ProducerIdentity(ErrorCode.INVALID_TRANSACTION_TIMEOUT))
    is_new, journal = body.producer_id == _NONE, broker.transactions.journal

    def respond(identity: ProducerIdentity) -> None:
        if is_new and not identity.error:
            journal.reply_within(name, request.token, _answer(request, identity), NEW_PRODUCER_TIMEOUT_MS)
        else:
            journal.reply([name], request.token, _answer(request, identity))

    broker.transactions.init(name, body.transaction_timeout_ms, (body.producer_id, body.producer_epoch), respond)
    return None


def _answer(request: Request, identity: ProducerIdentity) -> InitProducerIdResponse:
    error = identity.error
    if error is ErrorCode.PRODUCER_FENCED and request.version < _FENCED_SINCE:
        error = ErrorCode.INVALID_PRODUCER_EPOCH
    return InitProducerIdResponse(0, error, identity.producer_id, identity.epoch)
