"""InitializeShareGroupState, version 0: a group coordinator sets the start offset of share-partitions."""

from __future__ import annotations

from tautolog.core.api._share_states import answer_each, text_of
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.core.share.records import Key
from tautolog.protocol.messages.initialize_share_group_state import (
    InitializeShareGroupStateResponse,
    InitializeStateResult,
    PartitionData,
    PartitionResult,
)


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Create or replace the states, and answer when they are committed."""

    def initialize(key: Key, wanted: PartitionData) -> PartitionResult:
        error = broker.share_coordinator.initialize(key, wanted.state_epoch, wanted.start_offset)
        return PartitionResult(key.partition, error, text_of(error))

    answer_each(broker, request, InitializeShareGroupStateResponse, InitializeStateResult, PartitionResult, initialize)
