"""ListPartitionReassignments, version 0: list the partitions that are being moved (KIP-455)."""

from __future__ import annotations

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages.list_partition_reassignments import (
    ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment,
    OngoingTopicReassignment,
)


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """List the reassignments of the requested partitions, or all."""
    body = request.body
    assert isinstance(body, ListPartitionReassignmentsRequest)
    wanted = None if body.topics is None else {(t.name, index) for t in body.topics for index in t.partition_indexes}
    found: dict[str, OngoingTopicReassignment] = {}
    for topic, index, partition in broker.partitions.reassigning():
        if wanted is None or (topic.name, index) in wanted:
            adding, removing = sorted(partition.adding), sorted(partition.removing)  # as in Kafka
            moved = OngoingPartitionReassignment(index, partition.replicas, adding, removing)
            found.setdefault(topic.name, OngoingTopicReassignment(topic.name)).partitions.append(moved)
    answer = ListPartitionReassignmentsResponse(error_message=None, topics=list(found.values()))
    broker.controller.answer(request.token, answer)
