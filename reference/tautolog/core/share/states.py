"""The connection of a leader to the share coordinators: it reads and writes the states of share-partitions.

A request is repeated while the coordinator is not ready. All requests are idempotent. If the last response is lost, the leader believes that
the write has failed (`lose_write_response` in the model).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, TypeAlias

from tautolog.core.channel import BrokerChannel
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.coordinator.journal import coordinator_of
from tautolog.core.metadata.names import SHARE_STATE_TOPIC
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.runtime.node import Answer, Outcome
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.share.batches import Batch, Stored, name_of
from tautolog.core.share.records import Key
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages import read_share_group_state as reading
from tautolog.protocol.messages import write_share_group_state as writing
from tautolog.protocol.messages._base import Message

RELOAD_AFTER_EXCEPTION = Part.SHARE

CHANNEL: Final = "share"
READ: Final = api_keys.READ_SHARE_GROUP_STATE, (0, 0)
WRITE: Final = api_keys.WRITE_SHARE_GROUP_STATE, (1, 1)
RETRY_MS: Final = 50

_NOT_READY: Final = {
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.NOT_COORDINATOR,
}

Then: TypeAlias = Callable[[Any], None]
"""Gets the result of a partition, or an `ErrorCode`."""


class States:
    """Sends the requests of one broker."""

    def __init__(self, runtime: Runtime, metadata: Metadata, config: BrokerConfig, channel: BrokerChannel) -> None:
        self._runtime = runtime
        self._metadata = metadata
        self._config = config
        self._channel = channel

    def read(self, key: Key, leader_epoch: int, then: Callable[[Stored | ErrorCode], None]) -> None:
        """Read the state as the leader of this epoch."""
        partition = reading.PartitionData(key.partition, leader_epoch)
        body = reading.ReadShareGroupStateRequest(key.group_id, [reading.ReadStateData(key.topic_id, [partition])])

        def done(result: reading.PartitionResult | ErrorCode) -> None:
            if isinstance(result, ErrorCode):
                then(result)
                return
            batches = tuple(
                Batch(batch.first_offset, batch.last_offset, batch.delivery_state, batch.delivery_count)
                for batch in result.state_batches
            )
            then(Stored(result.state_epoch, leader_epoch, result.start_offset, batches))

        self.send(key, READ, body, done)

    def write(self, key: Key, changed: Stored, then: Callable[[ErrorCode], None]) -> None:
        partition = writing.PartitionData(
            key.partition,
            changed.state_epoch,
            changed.leader_epoch,
            changed.start_offset,
            changed.finished,
            [writing.StateBatch(*batch) for batch in changed.batches],
        )
        body = writing.WriteShareGroupStateRequest(key.group_id, [writing.WriteStateData(key.topic_id, [partition])])
        self.send(key, WRITE, body, lambda result: then(result if isinstance(result, ErrorCode) else ErrorCode.NONE))

    def send(
        self,
        key: Key,
        api: tuple[int, tuple[int, int]],
        body: Message,
        then: Then,
        check: Callable[[], ErrorCode] = lambda: ErrorCode.NONE,
    ) -> None:
        """Send a request with one partition to its share coordinator. `api` has its key and its versions.

        `check` runs before each attempt. If it returns an error, this error is the result.
        """
        # There is always time for one pause. A caller that asks again after each failure would otherwise never end its step.
        timeout_ms = max(self._config.get_int("share.coordinator.write.timeout.ms"), RETRY_MS + 1)
        deadline_ms = self._runtime.now.monotonic_ms + timeout_ms
        self._attempt(key, api, body, then, check, deadline_ms)

    def _attempt(
        self,
        key: Key,
        api: tuple[int, tuple[int, int]],
        body: Message,
        then: Then,
        check: Callable[[], ErrorCode],
        deadline_ms: int,
    ) -> None:
        def answered(outcome: Outcome) -> None:
            result = _result(outcome)
            error = result if isinstance(result, ErrorCode) else ErrorCode(result.error_code)
            if error not in _NOT_READY:
                then(error or result)
            elif self._runtime.now.monotonic_ms + RETRY_MS >= deadline_ms:
                then(ErrorCode.COORDINATOR_NOT_AVAILABLE)
            else:
                self._runtime.after(RETRY_MS, lambda: self._attempt(key, api, body, then, check, deadline_ms))

        if error := check():
            then(error)
            return
        node_id = coordinator_of(self._metadata.image, SHARE_STATE_TOPIC, name_of(*key))
        left_ms = max(1, deadline_ms - self._runtime.now.monotonic_ms)
        self._channel.send(node_id, CHANNEL, *api, body, answered, timeout_ms=left_ms)


def _result(outcome: Outcome) -> Any:
    """The result of the only partition in an answer."""
    if isinstance(outcome, Answer) and isinstance(outcome.message, Message):
        return outcome.message.results[0].partitions[0]  # type: ignore[attr-defined]  # both answers have them
    return ErrorCode.COORDINATOR_NOT_AVAILABLE
