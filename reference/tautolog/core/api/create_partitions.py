"""CreatePartitions, versions 0-3: add partitions to topics, or only check whether it is possible.

A request for more than 10,000 new partitions is refused with POLICY_VIOLATION.
"""

from __future__ import annotations

from collections import Counter

from tautolog.core.controller.creation import DUPLICATE_NAME, THROTTLED, Refusal
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.create_partitions import (
    CreatePartitionsRequest,
    CreatePartitionsResponse,
    CreatePartitionsTopicResult,
)


def handle(broker: Services, peer: Peer, request: Request) -> None:
    """Add partitions, or answer with an error for each topic. A duplicate topic gets one error and no partitions."""
    body = request.body
    assert isinstance(body, CreatePartitionsRequest)
    counts = Counter(topic.name for topic in body.topics)
    single = [topic for topic in body.topics if counts[topic.name] == 1]
    results = [_result(name, DUPLICATE_NAME) for name, count in counts.items() if count > 1]
    wait_ms = 0
    if broker.quotas.limits_mutations(peer) and not body.validate_only:
        checked, single = zip(single, broker.controller.create_partitions(single, validate_only=True), strict=True), []
        for topic, refusal in checked:  # an invalid number costs nothing
            if refusal is None:
                added = topic.count - len(broker.controller.image.topics[topic.name].partitions)
                wait_ms = broker.quotas.count_mutations(peer, added)
            if refusal is None and not wait_ms:
                single.append(topic)
            else:
                results.append(_result(topic.name, refusal or THROTTLED))
    outcomes = broker.controller.create_partitions(single, validate_only=body.validate_only)
    results += (_result(topic.name, outcome) for topic, outcome in zip(single, outcomes, strict=True))
    broker.controller.answer(request.token, CreatePartitionsResponse(wait_ms, results))


def _result(name: str, refusal: Refusal | None) -> CreatePartitionsTopicResult:
    error, text = refusal or (ErrorCode.NONE, None)
    return CreatePartitionsTopicResult(name, error, text)
