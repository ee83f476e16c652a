"""CreatePartitions, versions 0-3: add partitions to topics, or only check whether it is possible.

A request for more than 10,000 new partitions is refused with POLICY_VIOLATION.
"""

from __future__ import annotations

from collections import Counter

from tautolog.core.controller.creation import DUPLICATE_NAME, Refusal
from tautolog.core.errors import ErrorCode
from tautolog.core.messages.create_partitions import (
    CreatePartitionsRequest,
    CreatePartitionsResponse,
    CreatePartitionsTopicResult,
)
from tautolog.core.node import Peer, Request
from tautolog.core.services import Services


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Add partitions, or answer with an error for each topic. A duplicate topic gets one error and no partitions."""
    body = request.body
    assert isinstance(body, CreatePartitionsRequest)
    counts = Counter(topic.name for topic in body.topics)
    single = [topic for topic in body.topics if counts[topic.name] == 1]
    outcomes = broker.controller.create_partitions(single, validate_only=body.validate_only)
    results = [_result(name, DUPLICATE_NAME) for name, count in counts.items() if count > 1]
    results += (_result(topic.name, outcome) for topic, outcome in zip(single, outcomes, strict=True))
    broker.controller.answer(request.token, CreatePartitionsResponse(0, results))


def _result(name: str, refusal: Refusal | None) -> CreatePartitionsTopicResult:
    error, text = refusal or (ErrorCode.NONE, None)
    return CreatePartitionsTopicResult(name, error, text)
