"""`confluent_kafka.Consumer` as the application sees it. Only `poll`, `consume` and `close` run callbacks."""

from __future__ import annotations

import json
import math
from collections.abc import Callable
from typing import Any, Final

from confluent_kafka import OFFSET_BEGINNING, OFFSET_END, OFFSET_INVALID, KafkaError, TopicPartition

from tautolog.protocol.messages.api_keys import LIST_OFFSETS
from tautolog.sim.choices import Stream
from tautolog.sim.programs.confluent.client import Client, error_of, seconds_of
from tautolog.sim.programs.confluent.commits import Commit, Offset
from tautolog.sim.programs.confluent.group import Rebalance
from tautolog.sim.programs.confluent.message import Message, offsets_of, topic_partition
from tautolog.sim.programs.confluent.reading import Fetched, Reading
from tautolog.sim.programs.confluent.settings import Settings, failure, of_consumer
from tautolog.sim.programs.threads import effect

Callback = Callable[[Any, list[TopicPartition]], object]

MOST_MESSAGES: Final = 1_000_000


class Consumer(Client):
    """The methods have the arguments of `cimpl.Consumer`."""

    closed_text = "Consumer closed"
    node: Reading

    def _read(self, config: dict[str, Any]) -> Settings:
        return of_consumer(config)

    def _create(self, chance: Stream) -> Reading:
        self._callbacks: dict[str, Callback | None] = {}
        self._has_assigned = False
        """Whether the running rebalance callback has changed the assignment."""
        self._is_rebalancing = self._is_closing = False
        return Reading(self.settings, chance)

    def __exit__(self, *_: object) -> None:
        self.close()

    # records and events

    def poll(self, timeout: float = -1) -> Message | None:
        """Return the next record or error, or None after the timeout."""
        return next(iter(self.consume(1, timeout)), None)

    def consume(self, num_messages: int = 1, timeout: float = -1) -> list[Message]:
        """Return so many records or errors, or fewer after the timeout."""
        if not 0 <= num_messages <= MOST_MESSAGES:
            raise ValueError("num_messages must be between 0 and 1000000 (1M)")
        node, background, deadline = self.node, self.background, self._now() + seconds_of(timeout)
        messages: list[Message] = []
        taken: list[Fetched] = []
        background.run(lambda: node.group.count_poll(1))
        try:
            while len(messages) < num_messages and self._await_event(deadline - self._now()):
                if messages and isinstance(node.events[0], Rebalance):  # the application must process them first
                    break
                event = node.events.popleft()
                if isinstance(event, Message):
                    messages.append(event)
                elif not isinstance(event, Fetched):
                    self._serve(event)
                elif event.message is None and not messages:
                    node.hand_over(event)
                else:
                    taken.append(event)
                    messages += [] if event.message is None else [event.message]
        finally:
            if self._background is not None:
                background.run(lambda: node.group.count_poll(-1))
        for event in taken:  # only now, so that no commit passes a record that waits here
            node.hand_over(event)
        return messages

    def _serve(self, event: object) -> None:
        if isinstance(event, Rebalance):
            self._rebalance(event)
        elif isinstance(event, Commit):
            self.settings["on_commit"](error_of(event.error or 0), _result(event))
        elif isinstance(event, KafkaError):
            self._serve_error(event)

    def _rebalance(self, event: Rebalance) -> None:
        """Run the callback. If it does not change the assignment itself, do that after it."""
        callback = self._callbacks.get(event.callback)
        if callback is None and event.callback == "on_lost":
            callback = self._callbacks.get("on_revoke")
        node, offsets = self.node, dict.fromkeys(event.partitions, OFFSET_INVALID)

        def finish() -> None:
            if not self._has_assigned:
                is_cooperative = node.group.member.cooperative
                node.remove([one for one in node.assigned if one in offsets or not is_cooperative])
                if event.callback == "on_assign":
                    node.add(offsets)
            node.group.served()

        self._has_assigned, self._is_rebalancing = False, True
        try:
            if callback is not None:
                callback(self.outer(), [TopicPartition(*partition) for partition in event.partitions])
        finally:
            self._is_rebalancing = False
            self.background.run(finish)

    def close(self) -> None:
        """Revoke the partitions, wait for all commits, leave the group, and end the client."""
        if self._background is None or self._is_closing:
            return
        self._is_closing = True
        node, group = self.node, self.node.group
        try:
            self.background.run(lambda: group.count_poll(1))
            self.unsubscribe()
            self._serve_until(lambda: not group.awaited and not group.is_leaving)
            self.background.run(lambda: node.remove(list(node.assigned)))
            self._serve_until(lambda: not node.commits.open)
        finally:
            self._stop()

    def _serve_until(self, is_done: Callable[[], bool]) -> None:
        """Run callbacks, and drop records."""
        node = self.node
        while not node.fatal and (node.events or not is_done()):
            if node.events:
                self._serve(node.events.popleft())
            else:
                self.background.wait(lambda: node.events or node.fatal or is_done(), math.inf)

    # partitions

    def subscribe(
        self,
        topics: Any,
        on_assign: Callback | None = None,
        on_revoke: Callback | None = None,
        on_lost: Callback | None = None,
    ) -> None:
        """Read these topics as a member of the group."""
        if not isinstance(topics, list) or not all(isinstance(topic, str) for topic in topics):
            raise TypeError("expected list of topic unicode strings")
        if not topics or not all(topics) or len(set(topics)) < len(topics):
            raise failure(
                KafkaError._INVALID_ARG, "Failed to set subscription: Local: Invalid argument or configuration"
            )
        self.background.run(lambda: self.node.group.subscribe(list(topics)))
        self._callbacks = {"on_assign": on_assign, "on_revoke": on_revoke, "on_lost": on_lost}

    def unsubscribe(self) -> None:
        """Leave the group. The next poll revokes the partitions."""
        self.background.run(lambda: self.node.group.subscribe([]))

    def assign(self, partitions: list[TopicPartition]) -> None:
        """Replace the assignment."""
        node, offsets = self.node, offsets_of(partitions)

        def replace() -> None:
            node.remove(list(node.assigned))
            node.add(offsets)

        self._change(replace, incremental=False)

    def unassign(self) -> None:
        """Remove all partitions."""
        self.assign([])

    def incremental_assign(self, partitions: list[TopicPartition]) -> None:
        """Add partitions."""
        self._change(lambda: self.node.add(offsets_of(partitions)), incremental=True)

    def incremental_unassign(self, partitions: list[TopicPartition]) -> None:
        """Remove partitions."""
        self._change(lambda: self.node.remove(offsets_of(partitions)), incremental=True)

    def _change(self, action: Callable[[], object], *, incremental: bool) -> None:
        group = self.node.group
        self._has_assigned = True
        if (self._is_rebalancing or group.member.generation > 0) and group.member.cooperative != incremental:
            right = "assign()" if incremental else "incremental_assign() or incremental_unassign()"
            raise failure(KafkaError._STATE, f"With this rebalance protocol, changes must be made using {right}")
        self.background.run(action)

    def assignment(self) -> list[TopicPartition]:
        """The assigned partitions."""
        return self.background.run(lambda: [topic_partition(*item) for item in sorted(self.node.assigned.items())])

    def seek(self, partition: TopicPartition) -> None:
        """Continue at the offset of `partition`."""
        [(place, offset)] = offsets_of([partition]).items()
        self.background.run(lambda: self.node.seek(place, offset))

    def pause(self, partitions: list[TopicPartition]) -> None:
        """Return no records of these partitions until `resume`."""
        self._set_paused(partitions, is_paused=True)

    def resume(self, partitions: list[TopicPartition]) -> None:
        """Continue after the last record that the application got."""
        self._set_paused(partitions, is_paused=False)

    def _set_paused(self, partitions: list[TopicPartition], *, is_paused: bool) -> None:
        def change() -> None:
            known = [partition for partition in offsets_of(partitions) if partition in self.node.partitions]
            if is_paused:
                self.node.interrupt(known)
            for partition in known:
                self.node.partitions[partition].is_paused = is_paused

        self.background.run(change)

    # offsets

    def position(self, partitions: list[TopicPartition]) -> list[TopicPartition]:
        """The offsets after the last records that the application got."""
        known = self.background.run(lambda: self.node.partitions)
        return [
            topic_partition(one, known[one].position if one in known else OFFSET_INVALID)
            for one in offsets_of(partitions)
        ]

    def store_offsets(self, message: Message | None = None, offsets: list[TopicPartition] | None = None) -> None:
        """Store offsets for the next commit. It raises only if none of the partitions is assigned."""
        node, given = self.background.node, _given(message, offsets)
        if given is None:
            raise ValueError("expected either message or offsets")
        assigned = [partition for partition in given if partition in node.assigned]
        if self.settings["enable.auto.offset.store"]:
            code = KafkaError._INVALID_ARG
        elif given and not assigned:
            code = KafkaError._STATE if list(given)[-1] in node.partitions else KafkaError._UNKNOWN_PARTITION
        else:
            for partition in assigned:
                node.partitions[partition].stored = given[partition]
            return
        raise failure(code, f"StoreOffsets failed: {KafkaError(code).str()}")

    def commit(
        self,
        message: Message | None = None,
        offsets: list[TopicPartition] | None = None,
        asynchronous: bool = True,  # noqa: FBT001, FBT002  # the arguments of the library
        **old_name: bool,
    ) -> list[TopicPartition] | None:
        """Commit the offset after a message, these offsets, or the stored ones."""
        asynchronous = old_name.pop("async", asynchronous)
        if old_name:
            raise TypeError(f"{next(iter(old_name))!r} is an invalid keyword argument for this function")
        node, given = self.node, _given(message, offsets)
        effect("before a commit of offsets")
        commit = Commit(node.uncommitted() if given is None else given, is_reported=asynchronous)
        error = KafkaError._ASSIGNMENT_LOST if given is None and node.group.is_lost and node.assigned else 0
        self.background.run(lambda: node.commits.begin(commit, error))
        if not asynchronous:
            self.background.wait(lambda: commit.error is not None, math.inf)
        effect("after a commit of offsets")
        if asynchronous:
            return None
        if commit.error != 0:
            code = commit.error or KafkaError._DESTROY
            raise failure(code, f"Commit failed: {KafkaError(int(code)).str()}")
        return _result(commit)

    def committed(self, partitions: list[TopicPartition], timeout: float = -1) -> list[TopicPartition]:
        """Ask the group for its offsets."""
        asked, seconds, answers = list(offsets_of(partitions)), seconds_of(timeout), list[Any]()
        commits = self.node.commits
        self.background.run(lambda: commits.fetch(asked, answers.append, lambda: not answers))
        if not self.background.wait(lambda: answers, seconds):
            answers.append(None)
            raise failure(KafkaError._TIMED_OUT, "Failed to get committed offsets: Local: Timed out")
        return [topic_partition(partition, *offset) for partition, offset in answers[0].items()]

    def get_watermark_offsets(
        self,
        partition: TopicPartition,
        timeout: float = -1,
        cached: bool = False,  # noqa: FBT001, FBT002  # the arguments of the library
    ) -> tuple[int, int]:
        """The first offset of a partition and its end, from its leader or from the last fetch."""
        [place] = offsets_of([partition])
        if cached:
            state = self.background.node.partitions.get(place)
            return (OFFSET_INVALID, OFFSET_INVALID) if state is None else state.watermarks
        return self._offset_at(place, OFFSET_BEGINNING, timeout), self._offset_at(place, OFFSET_END, timeout)

    def offsets_for_times(self, partitions: list[TopicPartition], timeout: float = -1) -> list[TopicPartition]:
        """The first offsets at or after the times that stand in the place of the offsets."""
        times = offsets_of(partitions).items()
        return [topic_partition(place, self._offset_at(place, time_ms, timeout)) for place, time_ms in times]

    def _offset_at(self, partition: tuple[str, int], time_ms: int, timeout: float) -> int:
        node, (topic, index) = self.node, partition
        if index not in self.list_topics(topic, timeout).topics[topic].partitions:
            raise failure(KafkaError._UNKNOWN_PARTITION, "Failed to get offsets: Local: Unknown partition")
        self.background.run(lambda: node.want(topic))
        body = node.list_offsets(partition, time_ms)
        answer = self._ask(lambda: node.leader(partition), LIST_OFFSETS, body, timeout, is_final=node.has_offset)
        if answer is None:
            raise failure(KafkaError._TIMED_OUT, "Failed to get offsets: Local: Timed out")
        return int(answer.topics[0].partitions[0].offset)

    # the member

    def memberid(self) -> str | None:
        """The id that the group gave to this member."""
        return self.background.node.group.member.member_id or None

    def consumer_group_metadata(self) -> bytes:
        """The argument for `send_offsets_to_transaction`."""
        member = self.background.node.group.member
        return json.dumps([member.group_id, member.generation, member.member_id, member.instance_id]).encode()


def _given(message: Any, offsets: list[TopicPartition] | None) -> dict[tuple[str, int], Offset] | None:
    """Read the arguments of `commit` and `store_offsets`."""
    if message is not None and offsets is not None:
        raise ValueError("message and offsets are mutually exclusive")
    if offsets is not None:
        offsets_of(offsets)
        return {(one.topic, one.partition): Offset(one.offset, one.metadata) for one in offsets}
    if message is None:
        return None
    if not isinstance(message, Message):
        raise TypeError("expected confluent_kafka.cimpl.Message")
    if error := message.error():
        raise failure(KafkaError._INVALID_ARG, f"Cannot use the offset of a message with an error: {error.str()}")
    return {(message.topic(), message.partition()): Offset(message.offset() + 1)}  # type: ignore[dict-item, operator]  # a record has all


def _result(commit: Commit) -> list[TopicPartition]:
    return [topic_partition(one, *offset, commit.errors.get(one, 0)) for one, offset in commit.offsets.items()]
