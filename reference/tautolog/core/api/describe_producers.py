"""DescribeProducers, version 0: show the idempotent producers that a partition knows (KIP-664)."""

from __future__ import annotations

from tautolog.core.metadata.names import problem
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.describe_producers import (
    DescribeProducersRequest,
    DescribeProducersResponse,
    PartitionResponse,
    ProducerState,
    TopicRequest,
    TopicResponse,
)


def handle(broker: Services, peer: Peer, request: Request) -> DescribeProducersResponse:  # noqa: ARG001  # every handler is called alike
    """Describe the producers of each requested partition, once."""
    body = request.body
    assert isinstance(body, DescribeProducersRequest)
    return DescribeProducersResponse(0, [_describe(broker, topic) for topic in body.topics])


def _describe(broker: Services, topic: TopicRequest) -> TopicResponse:
    wrong = problem(topic.name)
    error = ErrorCode.INVALID_TOPIC_EXCEPTION if wrong else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    if not wrong and topic.name not in broker.image.topics:
        wrong = "This broker does not have the topic"
    if wrong:
        return TopicResponse(topic.name, [PartitionResponse(index, error, wrong) for index in topic.partition_indexes])
    answers = []
    for index in topic.partition_indexes:
        partition = broker.replicas.get(topic.name, index)
        if partition is None:  # Java's Admin looks for the leader only after NOT_LEADER_OR_FOLLOWER
            answers.append(PartitionResponse(index, broker.replicas.missing(topic.name, index), None))
            continue
        producers = partition.log.producers.producers.values()
        described = [
            ProducerState(
                p.producer_id,
                p.epoch,
                p.last_sequence,
                p.last_timestamp,
                p.coordinator_epoch,
                p.current_txn_first_offset,
            )
            for p in producers
        ]
        answers.append(PartitionResponse(index, 0, None, described))
    return TopicResponse(topic.name, answers)
