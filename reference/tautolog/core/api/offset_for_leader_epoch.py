"""OffsetForLeaderEpoch, versions 2-4: find the offset at which a leader epoch ends (KIP-320).

With it, a consumer finds out whether its position is still in the log after a new leader was elected. A former replica asks on the
listener for nodes before it deletes its folder. A group coordinator asks there as a consumer (`tautolog.core.groups.offset_limits`).
"""

from __future__ import annotations

from tautolog.core.partition.tiered_epochs import end_offset_for_epoch
from tautolog.core.runtime.node import CONTROLLERS, Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.offset_for_leader_epoch import (
    EpochEndOffset,
    OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
    OffsetForLeaderPartition,
    OffsetForLeaderTopicResult,
)

_CONSUMER = -1


def handle(broker: Services, peer: Peer, request: Request) -> OffsetForLeaderEpochResponse:
    """Answer for each requested partition. If the epoch is newer than that of the leader, the answer is (-1, -1)."""
    body = request.body
    assert isinstance(body, OffsetForLeaderEpochRequest)
    is_replica = peer.listener == CONTROLLERS and body.replica_id != _CONSUMER
    topics = [
        OffsetForLeaderTopicResult(
            topic.topic,
            [_end_of_epoch(broker, topic.topic, wanted, is_replica=is_replica) for wanted in topic.partitions],
        )
        for topic in body.topics
    ]
    return OffsetForLeaderEpochResponse(0, topics)


def _end_of_epoch(
    broker: Services, topic: str, wanted: OffsetForLeaderPartition, *, is_replica: bool
) -> EpochEndOffset:
    """Return the largest epoch up to the requested one, and its end offset."""
    partition = broker.replicas.leader(topic, wanted.partition, wanted.current_leader_epoch)
    if isinstance(partition, ErrorCode):
        return EpochEndOffset(partition, wanted.partition)
    if is_replica and not broker.confirmations.may_confirm(partition):
        return EpochEndOffset(ErrorCode.OFFSET_NOT_AVAILABLE, wanted.partition)
    return EpochEndOffset(0, wanted.partition, *end_offset_for_epoch(partition, wanted.leader_epoch))
