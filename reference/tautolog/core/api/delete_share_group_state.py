"""DeleteShareGroupState, version 0: a group coordinator removes the state of share-partitions."""

from __future__ import annotations

from tautolog.core.api._share_states import answer_each, text_of
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.core.share.records import Key
from tautolog.protocol.messages.delete_share_group_state import (
    DeleteShareGroupStateResponse,
    DeleteStateResult,
    PartitionData,
    PartitionResult,
)


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Answer when the states are removed. An unknown share-partition is no error."""

    def delete(key: Key, _: PartitionData) -> PartitionResult:
        error = broker.share_coordinator.delete(key)
        return PartitionResult(key.partition, error, text_of(error))

    answer_each(broker, request, DeleteShareGroupStateResponse, DeleteStateResult, PartitionResult, delete)
