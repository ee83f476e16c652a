"""ElectLeaders, versions 0-2: elect the preferred leaders, or a leader that is not in sync (KIP-460).

A request that names more than 10,000 partitions is refused with POLICY_VIOLATION.
"""

from __future__ import annotations

from tautolog.core.controller.creation import MAX_RECORDS, TOO_MANY_RECORDS, Refusal
from tautolog.core.controller.partitions import PREFERRED, UNCLEAN, TopicAndIndex
from tautolog.core.metadata.names import MAX_LENGTH
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.elect_leaders import (
    ElectLeadersRequest,
    ElectLeadersResponse,
    PartitionResult,
    ReplicaElectionResult,
)

ELECTED = Refusal(ErrorCode.NONE)


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Elect a leader for each requested partition, or for all. In the second case, the answer has only the necessary elections."""
    body = request.body
    assert isinstance(body, ElectLeadersRequest)
    kind = body.election_type if request.version >= 1 else PREFERRED
    asked, refused = _asked(broker, body, request.version)
    if kind not in {PREFERRED, UNCLEAN}:
        refused = Refusal(ErrorCode.INVALID_REQUEST, f"There is no election type {kind}")
    found = [[refused or _find(broker, name, index) for index in indexes] for name, indexes in asked]
    outcomes = broker.partitions.elect((one for own in found for one in own if not isinstance(one, Refusal)), kind)
    results = []
    for (name, indexes), own in zip(asked, found, strict=True):
        refusals = (one if isinstance(one, Refusal) else outcomes[one] or ELECTED for one in own)
        partitions = [
            PartitionResult(index, *refusal)
            for index, refusal in zip(indexes, refusals, strict=True)
            if body.topic_partitions is not None or refusal.error != ErrorCode.ELECTION_NOT_NEEDED
        ]
        if partitions:
            results.append(ReplicaElectionResult(name, partitions))
    broker.controller.answer(request.token, ElectLeadersResponse(0, (refused or ELECTED).error, results))


def _asked(
    broker: Services, body: ElectLeadersRequest, version: int
) -> tuple[list[tuple[str, list[int]]], Refusal | None]:
    """Return the partitions that get an answer, by topic, and the refusal if the request names too many."""
    if body.topic_partitions is None:
        topics = broker.controller.image.topics.values()
        return [(topic.name, list(range(len(topic.partitions)))) for topic in topics], None
    asked = [(topic.topic, topic.partitions) for topic in body.topic_partitions]
    if sum(len(indexes) for _, indexes in asked) <= MAX_RECORDS:
        return asked, None
    # Version 0 has no error code for the whole request, so each partition gets it.
    return [] if version >= 1 else asked, TOO_MANY_RECORDS


def _find(broker: Services, name: str, index: int) -> TopicAndIndex | Refusal:
    """The messages shorten the name, because the answer has one for each partition."""
    topic = broker.controller.image.topics.get(name)
    if topic is None:
        return Refusal(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"No such topic as {name[:MAX_LENGTH]}")
    if not 0 <= index < len(topic.partitions):
        return Refusal(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"No such partition as {name}-{index}")
    return topic, index
