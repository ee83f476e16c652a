"""ReadShareGroupStateSummary, versions 0-1: a group coordinator reads the start offsets of share-partitions."""

from __future__ import annotations

from tautolog.core.api._share_states import answer_each, text_of
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.core.share.records import Key
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.read_share_group_state_summary import (
    PartitionData,
    PartitionResult,
    ReadShareGroupStateSummaryResponse,
    ReadStateSummaryResult,
)


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Answer with the start offset and the number of finished records after it."""

    def read(key: Key, _: PartitionData) -> PartitionResult:
        state = broker.share_coordinator.summary(key)
        if isinstance(state, ErrorCode):
            return PartitionResult(key.partition, state, text_of(state))
        return PartitionResult(
            key.partition, 0, None, state.state_epoch, state.leader_epoch, state.start_offset, state.finished
        )

    answer_each(broker, request, ReadShareGroupStateSummaryResponse, ReadStateSummaryResult, PartitionResult, read)
