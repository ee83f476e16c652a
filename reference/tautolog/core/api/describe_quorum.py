"""DescribeQuorum, versions 0-2: show the members of the metadata quorum and their positions (KIP-836).

A voter whose disk was replaced has the id of its old directory, and the new disk is an observer, until the new disk has the vote.
"""

from __future__ import annotations

from tautolog.core.metadata.names import METADATA_TOPIC
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.describe_quorum import DescribeQuorumRequest, DescribeQuorumResponse
from tautolog.protocol.messages.describe_quorum import DescribeQuorumResponsePartitionData as PartitionData
from tautolog.protocol.messages.describe_quorum import DescribeQuorumResponseTopicData as TopicData


def handle(broker: Services, peer: Peer, request: Request) -> DescribeQuorumResponse:  # noqa: ARG001  # every handler is called alike
    """Describe the metadata quorum. Other partitions get an error, because they have no quorum."""
    assert isinstance(request.body, DescribeQuorumRequest)
    error, text = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "Only the partition of the metadata has a quorum."
    others = [
        TopicData(topic.topic_name, [PartitionData(part.partition_index, error, text) for part in topic.partitions])
        for topic in request.body.topics
        if topic.topic_name != METADATA_TOPIC or any(part.partition_index for part in topic.partitions)
    ]
    return DescribeQuorumResponse(topics=others) if others else broker.quorum.describe()
