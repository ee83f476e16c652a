"""The requests of a consumer about its group's offsets, with librdkafka's rules for retries.

A commit waits for a coordinator at most for `session.timeout.ms`, and is sent at most three times. Commits do not wait for each other.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import attrs
from confluent_kafka import KafkaError

from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.api_keys import OFFSET_COMMIT, OFFSET_FETCH
from tautolog.protocol.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
)
from tautolog.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestTopic
from tautolog.protocol.topic_partition import TopicPartition, by_topic_name
from tautolog.sim.clients.link import Destination, Outcome
from tautolog.testing.simulation.runtime.confluent.background import Node, Urgent
from tautolog.testing.simulation.runtime.confluent.group import Group
from tautolog.testing.simulation.runtime.confluent.message import NO_OFFSET, Offset

ATTEMPTS: Final = 3
MOVED: Final = (
    ErrorCode.NOT_COORDINATOR,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    KafkaError._TRANSPORT,
    KafkaError._TIMED_OUT,
)
"""After these errors, the consumer looks for the coordinator again."""
RETRIABLE: Final = (
    *MOVED,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.REQUEST_TIMED_OUT,
)


@attrs.define(eq=False)
class Commit(Urgent):
    """One commit. Partitions with a negative offset are not sent. With `is_reported`, it becomes an event for `on_commit`."""

    offsets: dict[TopicPartition, Offset]
    is_reported: bool
    is_automatic: bool = False
    error: int | None = None
    """The error code, or None until the commit has ended. As in librdkafka, this is the last error of a partition, even
    if the offsets of the other partitions were stored."""
    errors: dict[TopicPartition, int] = attrs.field(factory=dict)
    attempts: int = 0
    deadline_ms: int = 0


class Commits:
    """The commits of one consumer. `confirmed` gets each offset that the group has stored."""

    def __init__(self, node: Node, group: Group, confirmed: Callable[[TopicPartition, Offset], None]) -> None:
        self.open = 0
        """How many commits have not ended."""
        self._node, self._group, self._confirmed = node, group, confirmed
        self._member = group.member
        self._waiting: list[Commit] = []

    def begin(self, commit: Commit, error: int = 0) -> None:
        """Send a commit, or end it with `error`."""
        self.open += 1
        if self._node.fatal:
            self._end(commit, KafkaError._FATAL)
        elif error or all(one.offset < 0 for one in commit.offsets.values()):
            self._end(commit, error or KafkaError._NO_OFFSET)
        else:
            self._queue(commit)

    def _queue(self, commit: Commit) -> None:
        commit.deadline_ms = self._node.now.monotonic_ms + self._node.settings["session.timeout.ms"]
        self._waiting.append(commit)

    def advance(self) -> None:
        """Send the commits that wait, if the coordinator is known."""
        waiting, self._waiting = self._waiting, []
        for commit in waiting:
            if coordinator := self._group.coordinator():
                self._send(commit, coordinator)
            elif self._node.now.monotonic_ms >= commit.deadline_ms:
                self._end(commit, KafkaError._WAIT_COORD)
            else:
                self._waiting.append(commit)

    def _send(self, commit: Commit, coordinator: Destination) -> None:
        member, offsets = self._member, commit.offsets
        topics = [
            OffsetCommitRequestTopic(topic, partitions=[_entry(index, offsets[topic, index]) for index in indexes])
            for topic, indexes in by_topic_name([one for one in offsets if offsets[one].offset >= 0]).items()
        ]
        member_id, generation = member.member_id, member.generation
        body = OffsetCommitRequest(member.group_id, generation, member_id, member.joined_as, topics=topics)

        def finish(outcome: Outcome) -> None:
            error = self._take_answer(commit, outcome)
            if error in MOVED and member.coordinator == coordinator:
                member.coordinator_lost()
            is_retriable = error in RETRIABLE or (error == ErrorCode.STALE_MEMBER_EPOCH and commit.is_automatic)
            if is_retriable and commit.attempts < ATTEMPTS:
                self._node.after(self._node.backoff_ms(commit.attempts), lambda: self._queue(commit))
                return
            if error in {ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.ILLEGAL_GENERATION, ErrorCode.FENCED_INSTANCE_ID}:
                member.commit_refused(error, member_id, generation)
            self._end(commit, error)

        commit.attempts += 1
        self._node.call(coordinator, OFFSET_COMMIT, lambda _: body, finish, highest=9)

    def _take_answer(self, commit: Commit, outcome: Any) -> int:
        if not isinstance(outcome, OffsetCommitResponse):
            commit.errors = {}
            return KafkaError._TIMED_OUT if outcome.reason == "timed out" else KafkaError._TRANSPORT
        commit.errors = {
            (topic.name, one.partition_index): one.error_code for topic in outcome.topics for one in topic.partitions
        }
        return next((error for error in reversed(commit.errors.values()) if error), 0)

    def _end(self, commit: Commit, error: int) -> None:
        self.open -= 1
        commit.error = error
        for partition, offset in commit.offsets.items():
            if offset.offset >= 0 and error:
                commit.errors[partition] = commit.errors.get(partition) or error
            elif offset.offset >= 0:
                self._confirmed(partition, offset)
        if commit.is_reported and self._node.settings["on_commit"]:
            self._node.put_first(commit)

    def fetch(
        self,
        partitions: list[TopicPartition],
        take: Callable[[dict[TopicPartition, Offset]], None],
        is_wanted: Callable[[], bool],
    ) -> None:
        """Ask for the committed offsets of these partitions until `take` gets the offsets, or `is_wanted` returns false."""

        def accept(answer: Any) -> bool:
            found = {(topic.name, one.partition_index): one for topic in answer.topics for one in topic.partitions}
            if answer.error_code in MOVED:
                self._member.coordinator_lost()
            if answer.error_code or any(one.error_code == ErrorCode.UNSTABLE_OFFSET_COMMIT for one in found.values()):
                return False
            known = {
                name: Offset(one.committed_offset, one.metadata or None, one.committed_leader_epoch)
                for name, one in found.items()
                if one.committed_offset >= 0
            }
            take({partition: known.get(partition, NO_OFFSET) for partition in partitions})
            return True

        topics = [OffsetFetchRequestTopic(*item) for item in by_topic_name(partitions).items()]
        is_stable = self._node.settings["isolation.level"] == "read_committed"
        body = OffsetFetchRequest(self._member.group_id, topics, require_stable=is_stable)
        self._node.ask(self._group.coordinator, OFFSET_FETCH, body, accept, is_wanted=is_wanted, highest=7)


def _entry(index: int, offset: Offset) -> OffsetCommitRequestPartition:
    return OffsetCommitRequestPartition(
        index, offset.offset, offset.leader_epoch, committed_metadata=offset.metadata or ""
    )
