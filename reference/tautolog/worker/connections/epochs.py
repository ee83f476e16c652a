"""Asks a leader where an earlier leader epoch ends in its log (KIP-320).

A power cut or an unclean election can truncate a log, and new records then get the offsets of the lost ones. So an offset identifies
records only together with a leader epoch. If that epoch ends before the offset in the current log, the records in between are new.

So a worker saves the epoch with its progress: in the store, in the metadata of its commits (except with `inbox`), and with the positions
in a wait topic.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from aiokafka import TopicPartition

from tautolog.client.protocol import Api
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.offset_for_leader_epoch import (
    EpochEndOffset,
    OffsetForLeaderEpochRequest,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)
from tautolog.worker.connections.cluster import KnownCluster, by_topic
from tautolog.worker.connections.connection import UnsupportedError

END_OF_EPOCH = Api(api_keys.OFFSET_FOR_LEADER_EPOCH, 3, 4)


class OffsetAndEpoch(NamedTuple):
    """The records below `offset`, as the leader of `epoch` had them. The epoch is -1 if it is unknown, as in Kafka."""

    offset: int
    epoch: int = -1


async def ends_of_epochs(
    cluster: KnownCluster, node: int, epochs: Mapping[TopicPartition, tuple[int, int]]
) -> dict[TopicPartition, EpochEndOffset]:
    """`epochs` has the current epoch of each partition, and the epoch to look up. Raises `KafkaError`.

    The end offset is -1 if the broker does not know the epoch, or does not support the request.
    """
    asked = by_topic((name, OffsetForLeaderPartition(name.partition, *pair)) for name, pair in epochs.items())
    request = OffsetForLeaderEpochRequest(-1, [OffsetForLeaderTopic(*topic) for topic in asked.items()])
    try:
        _, response = await cluster.ask(node, END_OF_EPOCH, request)
    except UnsupportedError:
        ends = {}
    else:
        ends = {(topic.topic, end.partition): end for topic in response.topics for end in topic.partitions}
    return {name: ends.get(name) or EpochEndOffset(0, name.partition, -1, -1) for name in epochs}
