"""`confluent_kafka.Consumer` as the application sees it. Only `poll`, `consume` and `close` run callbacks."""

from __future__ import annotations

import json
import math
import operator
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Any, Final

from confluent_kafka import OFFSET_BEGINNING, OFFSET_END, OFFSET_INVALID, KafkaError, Message, TopicPartition

from tautolog.protocol.messages.api_keys import LIST_OFFSETS
from tautolog.sim.choices import Stream
from tautolog.testing.simulation.runtime.confluent import library
from tautolog.testing.simulation.runtime.confluent.background import Statistics
from tautolog.testing.simulation.runtime.confluent.calls import Call, Gate, before_effect
from tautolog.testing.simulation.runtime.confluent.client import Client, error_of, seconds_of
from tautolog.testing.simulation.runtime.confluent.commits import Commit
from tautolog.testing.simulation.runtime.confluent.group import Rebalance
from tautolog.testing.simulation.runtime.confluent.message import (
    NO_OFFSET,
    Offset,
    epoch_of,
    offsets_of,
    topic_partition,
)
from tautolog.testing.simulation.runtime.confluent.reading import Barrier, Fetched, Reading
from tautolog.testing.simulation.runtime.confluent.settings import failure
from tautolog.testing.simulation.runtime.threads import effect

Callback = Callable[[Any, list[TopicPartition]], object]

MOST_MESSAGES: Final = 1_000_000
_NO_CALLBACK: Final[Any] = object()
"""The library refuses None as a callback."""


class Consumer(Client):
    """The methods have the arguments of `cimpl.Consumer`."""

    closed_text = "Consumer closed"
    node: Reading

    def _create(self, chance: Stream) -> Reading:
        self._callbacks: dict[str, Callback] = {}
        self._has_assigned = False
        """Whether the running rebalance callback has changed the assignment."""
        self._is_closing = False
        self._gate = Gate(chance)
        return Reading(self.settings, chance)

    def entered(self) -> AbstractContextManager[None]:
        """Wait until no other thread is in a call."""
        return self._gate.entered() if library.SERIALIZES_CONSUMERS else super().entered()

    def __exit__(self, *_: object) -> None:
        self.close()

    # records and events

    def poll(self, timeout: float = -1) -> Message | None:
        """Return the next record or error, or None after the timeout."""
        node = self.node
        with self._polling(timeout, in_chunks=library.POLLS_IN_CHUNKS) as call:
            while self._await_event(call):
                event = node.events.popleft()
                if isinstance(event, Fetched):
                    node.hand_over(event)
                    event = event.message
                if isinstance(event, Message):
                    self._gate.has_messages = True
                    return event
                if not self._serve(call, event) and not call.next_chunk():
                    break
        return None

    def consume(self, num_messages: int = 1, timeout: float = -1) -> list[Message]:
        """Return so many records or errors, or fewer after the timeout. Neither a rebalance nor an error ends the batch."""
        if not 0 <= operator.index(num_messages) <= MOST_MESSAGES:
            raise ValueError("num_messages must be between 0 and 1000000 (1M)")
        node, batch, count, goes_on = self.node, list[Any](), 0, True
        with self._polling(timeout, in_chunks=library.CONSUMES_IN_CHUNKS) as call:
            while count < num_messages and self._await_event(call):
                event = node.events.popleft()
                if isinstance(event, Barrier):
                    batch = [one for one in batch if not isinstance(one, Fetched) or one.partition != event.partition]
                    count = len(_messages(batch))
                elif not isinstance(event, (Fetched, Message)):
                    goes_on = self._serve(call, event) and (goes_on or isinstance(event, Rebalance))
                elif goes_on:
                    batch.append(event)
                    count += len(_messages([event]))
                else:  # only here librdkafka notices that a callback has raised, and it drops this record
                    goes_on = not count and call.next_chunk()
                    if not goes_on:
                        break
                if count:
                    call.make_last_chunk()
            for event in batch:  # only now, so that no commit passes a record that waits here
                if isinstance(event, Fetched):
                    node.hand_over(event, only_forward=True)
        self._gate.has_messages = count > 0
        return _messages(batch)

    @contextmanager
    def _polling(self, timeout: float, *, in_chunks: bool) -> Iterator[Call]:
        seconds, background, group = seconds_of(timeout), self.background, self.node.group
        background.run(lambda: group.count_poll(1))
        try:
            with Call(background, seconds, in_chunks=in_chunks) as call:
                yield call
        finally:
            if self._background is not None:
                background.run(lambda: group.count_poll(-1))

    def _serve(self, call: Call, event: Any) -> bool:
        if isinstance(event, Rebalance):
            return self._rebalance(call, event)
        if isinstance(event, Commit):
            return call.run(self.settings["on_commit"], error_of(event.error or 0), _result(event))
        return super()._serve(call, event) if isinstance(event, (KafkaError, Statistics)) else True

    def _rebalance(self, call: Call, event: Rebalance) -> bool:
        """Run the callback. If it does not change the assignment itself, do that after it, even if it has raised."""
        callback = self._callbacks.get(event.callback)
        if callback is None and event.callback == "on_lost":
            callback = self._callbacks.get("on_revoke")
        node, offsets = self.node, dict.fromkeys(event.partitions, NO_OFFSET)

        def finish() -> None:
            if self._is_closing and not self._has_assigned:
                node.remove(list(node.assigned))
            elif not self._has_assigned:
                is_cooperative = node.group.member.cooperative
                node.remove([one for one in node.assigned if one in offsets or not is_cooperative])
                if event.callback == "on_assign":
                    node.add(offsets)
            node.group.served()

        self._has_assigned = False
        has_returned = call.run(callback, self.outer(), [TopicPartition(*partition) for partition in event.partitions])
        call.background.run(finish)
        return has_returned or not self._has_assigned  # in the library's own `assign`, librdkafka forgets to stop

    def close(self) -> None:
        """Revoke the partitions, wait for all commits, leave the group, and end the client."""
        if self._background is None or self._is_closing:
            return
        self._is_closing = True
        node, group = self.node, self.node.group
        try:
            with self._polling(-1, in_chunks=False) as call:
                self.background.run(node.begin_close)
                self._serve_until(call, lambda: not group.awaited and not group.is_leaving)
                self.background.run(lambda: node.remove(list(node.assigned)))
                self._serve_until(call, lambda: not node.commits.open)
        finally:
            self._stop()

    def _serve_until(self, call: Call, is_done: Callable[[], bool]) -> None:
        """Run callbacks, and drop records."""
        node = self.node
        while not node.fatal and (node.events or not is_done()):
            if node.events:
                self._serve(call, node.events.popleft())
            else:
                call.wait(lambda: node.events or node.fatal or is_done())

    # partitions

    def subscribe(
        self,
        topics: Any,
        on_assign: Callback = _NO_CALLBACK,
        on_revoke: Callback = _NO_CALLBACK,
        on_lost: Callback = _NO_CALLBACK,
    ) -> None:
        """Read these topics as a member of the group."""
        if not isinstance(topics, list):
            raise TypeError("expected list of topic unicode strings")
        given = {"on_assign": on_assign, "on_revoke": on_revoke, "on_lost": on_lost}
        callbacks = {name: callback for name, callback in given.items() if callback is not _NO_CALLBACK}
        for name, callback in callbacks.items():
            if not callable(callback):
                raise TypeError(f"{name} expects a callable")
        topics = [str(topic) for topic in topics]
        if not topics or not all(topics) or len(set(topics)) < len(topics):
            raise failure(
                KafkaError._INVALID_ARG, "Failed to set subscription: Local: Invalid argument or configuration"
            )
        self.background.run(lambda: self.node.group.subscribe(topics))
        self._callbacks = callbacks

    def unsubscribe(self) -> None:
        """Leave the group. The next poll revokes the partitions."""
        self.background.run(lambda: self.node.group.subscribe([]))

    def assign(self, partitions: list[TopicPartition]) -> None:
        node, offsets = self.node, offsets_of(partitions)

        def replace() -> None:
            node.remove(list(node.assigned))
            node.add(offsets)

        self._change(replace, incremental=False)

    def unassign(self) -> None:
        self.assign([])

    def incremental_assign(self, partitions: list[TopicPartition]) -> None:
        self._change(lambda: self.node.add(offsets_of(partitions)), incremental=True)

    def incremental_unassign(self, partitions: list[TopicPartition]) -> None:
        self._change(lambda: self.node.remove(offsets_of(partitions)), incremental=True)

    def _change(self, action: Callable[[], object], *, incremental: bool) -> None:
        node, group = self.node, self.node.group
        self._has_assigned = True
        if self._is_closing:  # each change then removes all partitions
            self.background.run(lambda: node.remove(list(node.assigned)))
            return
        if group.has_protocol and group.member.cooperative != incremental:
            right = "assign()" if incremental else "incremental_assign() or incremental_unassign()"
            raise failure(KafkaError._STATE, f"With this rebalance protocol, changes must be made using {right}")
        self.background.run(action)

    def assignment(self) -> list[TopicPartition]:
        return self.background.run(lambda: [topic_partition(*item) for item in sorted(self.node.assigned.items())])

    def seek(self, partition: TopicPartition) -> None:
        """Continue at the offset of `partition`."""
        [(place, offset)] = offsets_of([partition]).items()
        self.background.run(lambda: self.node.seek(place, offset.offset))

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
            topic_partition(one, (known[one].position if one in known else NO_OFFSET)._replace(metadata=given.metadata))
            for one, given in offsets_of(partitions).items()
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
        before_effect("a commit of offsets")
        error = KafkaError._ASSIGNMENT_LOST if given is None and node.group.is_lost and node.assigned else 0
        commit = Commit({} if error else node.uncommitted() if given is None else given, is_reported=asynchronous)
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
        return [topic_partition(partition, offset) for partition, offset in answers[0].items()]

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
        return [topic_partition(place, Offset(self._offset_at(place, at.offset, timeout))) for place, at in times]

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
        return offsets_of(offsets)
    if message is None:
        return None
    if not isinstance(message, Message):
        raise TypeError("expected confluent_kafka.cimpl.Message")
    if error := message.error():
        raise failure(KafkaError._INVALID_ARG, f"Cannot use the offset of a message with an error: {error.str()}")
    partition, offset = message.partition(), message.offset()
    after = Offset(1 + (OFFSET_INVALID if offset is None else offset), None, epoch_of(message.leader_epoch()))
    return {(str(message.topic()), -1 if partition is None else partition): after}


def _messages(events: list[Any]) -> list[Message]:
    messages = (one.message if isinstance(one, Fetched) else one for one in events)
    return [message for message in messages if message is not None]


def _result(commit: Commit) -> list[TopicPartition]:
    return [topic_partition(one, offset, commit.errors.get(one, 0)) for one, offset in commit.offsets.items()]
