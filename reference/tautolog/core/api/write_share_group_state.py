"""WriteShareGroupState, versions 0-1: the leader of a partition stores the state of its share-partitions."""

from __future__ import annotations

from tautolog.core.api._share_states import answer_each, text_of
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.core.share.batches import Batch, Stored
from tautolog.core.share.records import Key
from tautolog.protocol.messages.write_share_group_state import (
    PartitionData,
    PartitionResult,
    WriteShareGroupStateResponse,
    WriteStateResult,
)


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Answer when the states are committed."""

    def write(key: Key, wanted: PartitionData) -> PartitionResult:
        batches = tuple(
            Batch(batch.first_offset, batch.last_offset, batch.delivery_state, batch.delivery_count)
            for batch in wanted.state_batches
        )
        changed = Stored(
            wanted.state_epoch, wanted.leader_epoch, wanted.start_offset, batches, wanted.delivery_complete_count
        )
        error = broker.share_coordinator.write(key, changed)
        return PartitionResult(key.partition, error, text_of(error))

    answer_each(broker, request, WriteShareGroupStateResponse, WriteStateResult, PartitionResult, write)
