"""The requests of a group coordinator to the share coordinators: initialize, describe and delete the states of share-partitions.

A change is sent only when the records of its group are committed. Otherwise the next group coordinator would not know about it, and a
former one could delete the states of a group that has members. For the same reason, a former coordinator does not repeat a request.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any, Final, TypeAlias

from tautolog.core.coordinator.journal import Journal
from tautolog.core.metadata.names import SHARE_STATE_TOPIC
from tautolog.core.runtime.reloading import Part
from tautolog.core.share.records import Key
from tautolog.core.share.states import States
from tautolog.core.topic_creation import TopicCreation
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages import delete_share_group_state as deleting
from tautolog.protocol.messages import initialize_share_group_state as initializing
from tautolog.protocol.messages import read_share_group_state_summary as reading
from tautolog.protocol.messages._base import Message
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.GROUPS

INITIALIZE: Final = api_keys.INITIALIZE_SHARE_GROUP_STATE, (0, 0)
DELETE: Final = api_keys.DELETE_SHARE_GROUP_STATE, (0, 0)
READ_SUMMARY: Final = api_keys.READ_SHARE_GROUP_STATE_SUMMARY, (1, 1)

Errors: TypeAlias = dict[TopicIdPartition, ErrorCode]
Summaries: TypeAlias = dict[TopicIdPartition, reading.PartitionResult | ErrorCode]


class ShareStates:
    """Sends the requests of one broker. `then` gets the result of each partition when the last one is there."""

    def __init__(self, states: States, topic_creation: TopicCreation, journal: Journal) -> None:
        self._journal = journal
        self._states = states
        self._topic_creation = topic_creation
        self._open: Counter[tuple[int, str]] = Counter()
        """The changes without an answer, by API key and group id. A group can be loaded or created again in the meantime."""

    def initialize(
        self, group_id: str, state_epoch: int, starts: Mapping[TopicIdPartition, int], then: Callable[[Errors], None]
    ) -> None:
        """Set the start offsets of share-partitions. The offset -1 means that `share.auto.offset.reset` chooses it."""
        bodies = {}
        for (topic_id, index), offset in starts.items():
            part = initializing.PartitionData(index, state_epoch, offset)
            data = initializing.InitializeStateData(topic_id, [part])
            bodies[topic_id, index] = initializing.InitializeShareGroupStateRequest(group_id, [data])
        self._change(INITIALIZE, group_id, bodies, then)

    def delete(self, group_id: str, partitions: Iterable[TopicIdPartition], then: Callable[[Errors], None]) -> None:
        bodies = {}
        for topic_id, index in partitions:
            data = deleting.DeleteStateData(topic_id, [deleting.PartitionData(index)])
            bodies[topic_id, index] = deleting.DeleteShareGroupStateRequest(group_id, [data])
        self._change(DELETE, group_id, bodies, then)

    def initializes(self, group_id: str) -> bool:
        """Whether an initialization for this group has no answer yet. It would restore a state that is deleted now."""
        return (INITIALIZE[0], group_id) in self._open

    def deletes(self, group_id: str) -> bool:
        """Whether a deletion for this group has no answer yet. It would also delete a state that is initialized now."""
        return (DELETE[0], group_id) in self._open

    def read(self, group_id: str, partitions: Iterable[TopicIdPartition], then: Callable[[Summaries], None]) -> None:
        """Read the start offsets of share-partitions."""
        bodies = {}
        for topic_id, index in partitions:
            data = reading.ReadStateSummaryData(topic_id, [reading.PartitionData(index, -1)])
            bodies[topic_id, index] = reading.ReadShareGroupStateSummaryRequest(group_id, [data])
        self._send(READ_SUMMARY, group_id, bodies, then)

    def _change(
        self,
        api: tuple[int, tuple[int, int]],
        group_id: str,
        bodies: Mapping[TopicIdPartition, Message],
        then: Callable[[Errors], None],
    ) -> None:
        change = api[0], group_id

        def done(results: dict[TopicIdPartition, Any]) -> None:
            self._open[change] -= 1
            if not self._open[change]:
                del self._open[change]
            then(_errors(results))

        def committed(error: ErrorCode) -> None:
            if error:
                done(dict.fromkeys(bodies, error))
            else:
                self._send(api, group_id, bodies, done)

        self._open[change] += 1
        self._journal.after_flush(group_id, committed)

    def _send(
        self,
        api: tuple[int, tuple[int, int]],
        group_id: str,
        bodies: Mapping[TopicIdPartition, Message],
        then: Callable[[dict[TopicIdPartition, Any]], None],
    ) -> None:
        results: dict[TopicIdPartition, Any] = {}
        coordinates = partial(self._journal.check, group_id)

        def answered(partition: TopicIdPartition, result: object) -> None:
            results[partition] = result
            if len(results) == len(bodies):
                then(results)

        def send(_: object) -> None:
            if not bodies:
                then(results)
            for partition, body in bodies.items():
                self._states.send(Key(group_id, *partition), api, body, partial(answered, partition), coordinates)

        self._topic_creation.create([SHARE_STATE_TOPIC], send)


def _errors(results: dict[TopicIdPartition, Any]) -> Errors:
    return {
        partition: result if isinstance(result, ErrorCode) else ErrorCode.NONE for partition, result in results.items()
    }
