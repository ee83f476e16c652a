"""ReadShareGroupState, version 0: the new leader of a partition reads the state of its share-partitions."""

from __future__ import annotations

from tautolog.core.api._share_states import answer_each, text_of
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.core.share.records import Key
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.read_share_group_state import (
    PartitionData,
    PartitionResult,
    ReadShareGroupStateResponse,
    ReadStateResult,
    StateBatch,
)


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Answer when the leader epoch of the reader is committed. From then on, writes of earlier leaders are refused."""

    def read(key: Key, wanted: PartitionData) -> PartitionResult:
        state = broker.share_coordinator.read(key, wanted.leader_epoch)
        if isinstance(state, ErrorCode):
            return PartitionResult(key.partition, state, text_of(state))
        batches = [StateBatch(*batch) for batch in state.batches]
        return PartitionResult(key.partition, 0, None, state.state_epoch, state.start_offset, batches)

    answer_each(broker, request, ReadShareGroupStateResponse, ReadStateResult, PartitionResult, read)
