"""Validates the progress of earlier owners against the current log, before a partition is opened (`connections/epochs.py`).

The committed offset and the store each have their own leader epoch, and each is validated by itself. Either can be newer than the other:
workers may have separate stores, or crash between the two writes. Progress without an epoch is taken as it is.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from aiokafka import TopicPartition
from aiokafka.errors import KafkaError

from tautolog.worker.connections.cluster import KnownCluster
from tautolog.worker.connections.epochs import OffsetAndEpoch, ends_of_epochs
from tautolog.worker.connections.refusals import topic_error


async def validate(
    cluster: KnownCluster, positions: Mapping[TopicPartition, OffsetAndEpoch]
) -> dict[TopicPartition, OffsetAndEpoch]:
    """Return how far the current log agrees with each position. A partition whose leader does not respond is absent: ask again later."""
    valid = {}
    by_leader: dict[int, dict[TopicPartition, tuple[int, int]]] = {}
    for partition, position in positions.items():
        leader = cluster.leader(partition)
        if position.epoch in {-1, leader.epoch}:
            valid[partition] = position
        else:
            by_leader.setdefault(leader.node, {})[partition] = leader.epoch, position.epoch

    async def ask(node: int, epochs: dict[TopicPartition, tuple[int, int]]) -> None:
        try:
            ends = await ends_of_epochs(cluster, node, epochs)
        except KafkaError as error:
            cluster.report(error)
            return
        for partition, end in ends.items():
            offset, (current, earlier) = positions[partition].offset, epochs[partition]
            if end.error_code:
                cluster.report(topic_error(end.error_code, partition.topic))
            elif end.end_offset < 0 or current < earlier:  # this leader knows nothing of that epoch
                valid[partition] = OffsetAndEpoch(offset)
            else:
                valid[partition] = OffsetAndEpoch(min(offset, end.end_offset), current)

    await asyncio.gather(*(ask(node, epochs) for node, epochs in by_leader.items()))
    return valid
