"""FindCoordinator, versions 0-6: find the broker that manages a group, a transactional id or the state of a share-partition.

From version 4 a request can name several of them. The first request creates the topic that stores their state.
"""

from __future__ import annotations

from typing import Final, cast

from tautolog.core.coordinator.journal import coordinator_of
from tautolog.core.metadata.names import OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.core.share.batches import is_name
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.find_coordinator import Coordinator, FindCoordinatorRequest, FindCoordinatorResponse

GROUP: Final = 0
SHARE: Final = 2
SHARE_SINCE: Final = 6
_TOPICS: Final = {GROUP: OFFSETS_TOPIC, 1: TRANSACTIONS_TOPIC, SHARE: SHARE_STATE_TOPIC}


def handle(broker: Services, peer: Peer, request: Request) -> FindCoordinatorResponse | None:
    """Answer with the leader of the partition that stores each group or transactional id."""
    body = cast("FindCoordinatorRequest", request.body)
    key_type = body.key_type if request.version >= 1 else GROUP
    keys = body.coordinator_keys if request.version >= 4 else [body.key]
    topic = _TOPICS.get(key_type)
    if topic is None:
        text = f"there is no coordinator of key type {key_type}"
        return _answer(request.version, [Coordinator(key, -1, "", -1, ErrorCode.INVALID_REQUEST, text) for key in keys])

    def found(_: object = None) -> FindCoordinatorResponse:
        return _answer(request.version, [_coordinator(broker, peer, request.version, topic, key) for key in keys])

    if topic in broker.image.topics or not keys:
        return found()
    broker.topic_creation.create([topic], lambda _: broker.answer(request, found()))
    return None


def _coordinator(broker: Services, peer: Peer, version: int, topic: str, key: str) -> Coordinator:
    if topic == SHARE_STATE_TOPIC and (version < SHARE_SINCE or not is_name(key)):
        return Coordinator(key, -1, "", -1, ErrorCode.INVALID_REQUEST, "")
    leader = coordinator_of(broker.image, topic, key)
    node = broker.image.brokers.get(leader)
    address = None if node is None or node.fenced else node.endpoint(peer.listener)
    if address is not None:
        return Coordinator(key, leader, *address, ErrorCode.NONE, "")
    return Coordinator(key, -1, "", -1, ErrorCode.COORDINATOR_NOT_AVAILABLE, "The coordinator is not available.")


def _answer(version: int, coordinators: list[Coordinator]) -> FindCoordinatorResponse:
    if version >= 4:
        return FindCoordinatorResponse(coordinators=coordinators)
    one = coordinators[0]
    return FindCoordinatorResponse(
        error_code=one.error_code,
        error_message=one.error_message or "NONE",
        node_id=one.node_id,
        host=one.host,
        port=one.port,
    )
