"""Producer ids of one broker. The controller allocates them in blocks, so two producers never get the same id."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, cast

from tautolog.core.channel import ControllerChannel
from tautolog.core.lifecycle import Lifecycle
from tautolog.core.runtime.node import Answer, Outcome
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.allocate_producer_ids import AllocateProducerIdsRequest, AllocateProducerIdsResponse

ALLOCATE: Final = api_keys.ALLOCATE_PRODUCER_IDS, (0, 0)


class ProducerIds:
    """Requests the next block when the last one is used up. Requests of clients wait for it."""

    def __init__(self, channel: ControllerChannel, lifecycle: Lifecycle, node_id: int) -> None:
        self._channel = channel
        self._lifecycle = lifecycle
        self._node_id = node_id
        self._next = self._end = 0
        self._waiting: list[Callable[[int | ErrorCode], None]] = []

    def take(self, then: Callable[[int | ErrorCode], None]) -> None:
        """Pass a new id to `then`, or the reason why there is none."""
        if self._next < self._end:
            self._next += 1
            then(self._next - 1)
            return
        self._waiting.append(then)
        if len(self._waiting) == 1:
            body = AllocateProducerIdsRequest(self._node_id, self._lifecycle.epoch)
            self._channel.send(*ALLOCATE, body, self._allocated)

    def _allocated(self, outcome: Outcome) -> None:
        waiting, self._waiting = self._waiting, []
        answer = cast("AllocateProducerIdsResponse", outcome.message) if isinstance(outcome, Answer) else None
        if answer is None or answer.error_code:
            for (
                then
            ) in waiting:  # clients try again after this error, but not after those of the controller (KAFKA-14417)
                then(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
            return
        self._next = answer.producer_id_start
        self._end = self._next + answer.producer_id_len
        for then in waiting:
            self.take(then)
