"""EndTxn, versions 0-5: commit or abort a transaction.

From version 5 the producer gets a new epoch for its next transaction (KIP-890).
"""

from __future__ import annotations

from typing import Final, cast

from tautolog.core.api.add_partitions_to_txn import FENCED_SINCE
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.runtime.protections import Protection
from tautolog.core.services import Services
from tautolog.core.transactions.coordinator import ProducerIdentity
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.end_txn import EndTxnRequest, EndTxnResponse

_NEW_EPOCH_SINCE: Final = 5


def handle(broker: Services, peer: Peer, request: Request) -> None:
    """Answer when the decision is committed."""
    body = cast("EndTxnRequest", request.body)

    def ended(identity: ProducerIdentity) -> None:
        error = identity.error
        if error is ErrorCode.PRODUCER_FENCED and request.version < FENCED_SINCE:
            error = ErrorCode.INVALID_PRODUCER_EPOCH
        answer = EndTxnResponse(0, error, identity.producer_id, identity.epoch)
        broker.transactions.journal.reply([body.transactional_id], request.token, answer)

    new_epoch = request.version >= _NEW_EPOCH_SINCE
    if Protection.KIP_890_EPOCH_BUMP in broker.without:
        new_epoch = False
    broker.transactions.end(
        body.transactional_id,
        body.producer_id,
        body.producer_epoch,
        commit=body.committed,
        new_epoch=new_epoch,
        connection=peer.connection,
        then=ended,
    )
