"""AlterPartitionReassignments, versions 0-1: move partitions to other brokers, or cancel a move (KIP-455).

If a request names a partition twice, the last entry counts. More than 10,000 entries are refused with POLICY_VIOLATION.
"""

from __future__ import annotations

from tautolog.core.controller.creation import MAX_RECORDS, TOO_MANY_RECORDS, Refusal
from tautolog.core.controller.partitions import TopicAndIndex
from tautolog.core.metadata.names import MAX_LENGTH
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.alter_partition_reassignments import (
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
    ReassignablePartitionResponse,
    ReassignableTopicResponse,
)


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Begin each reassignment, or answer with an error for it. The reassignments end later."""
    body = request.body
    assert isinstance(body, AlterPartitionReassignmentsRequest)
    resize = body.allow_replication_factor_change
    if sum(len(topic.partitions) for topic in body.topics) > MAX_RECORDS:
        broker.controller.answer(request.token, AlterPartitionReassignmentsResponse(0, resize, *TOO_MANY_RECORDS))
        return
    found = [
        [(_find(broker, topic.name, one.partition_index), one) for one in topic.partitions] for topic in body.topics
    ]
    targets = {partition: one.replicas for own in found for partition, one in own if not isinstance(partition, Refusal)}
    outcomes = broker.partitions.reassign(targets, resize=resize)
    responses = []
    for topic, own in zip(body.topics, found, strict=True):
        answers = []
        for partition, one in own:
            error, text = partition if isinstance(partition, Refusal) else outcomes[partition] or (ErrorCode.NONE, None)
            answers.append(ReassignablePartitionResponse(one.partition_index, error, text))
        responses.append(ReassignableTopicResponse(topic.name, answers))
    answer = AlterPartitionReassignmentsResponse(0, resize, error_message=None, responses=responses)
    broker.controller.answer(request.token, answer)


def _find(broker: Services, name: str, index: int) -> TopicAndIndex | Refusal:
    """The messages shorten the name, because the answer has one for each partition."""
    topic = broker.controller.image.topics.get(name)
    if topic is None or not 0 <= index < len(topic.partitions):
        missing = f"a topic named {name[:MAX_LENGTH]}" if topic is None else f"partition {index} of {name}"
        return Refusal(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"Unable to find {missing}.")
    return topic, index
