"""The node of a consumer: its partitions, their offsets, and the one queue of fetched records and events.

As in librdkafka, a partition has three offsets. The *position* follows the last record that `poll` has returned. The *stored* offset
is what the next commit sends; with `enable.auto.offset.store`, `poll` stores the position before the application has processed the
record. The *committed* offset is the last one that the group has confirmed. A seek changes neither of the last two.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final, NamedTuple

import attrs
from confluent_kafka import (
    OFFSET_BEGINNING,
    OFFSET_END,
    OFFSET_INVALID,
    OFFSET_STORED,
    TIMESTAMP_CREATE_TIME,
    TIMESTAMP_LOG_APPEND_TIME,
    KafkaError,
)

from tautolog.protocol.messages._base import Message as Body
from tautolog.protocol.messages.api_keys import LIST_OFFSETS
from tautolog.protocol.messages.fetch import PartitionData
from tautolog.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from tautolog.protocol.messages.metadata import MetadataRequest
from tautolog.protocol.records.batch import batches
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.clients.fetching import Fetcher, Position, unpack
from tautolog.sim.clients.link import Destination
from tautolog.testing.simulation.runtime.confluent import statistics
from tautolog.testing.simulation.runtime.confluent.background import Node
from tautolog.testing.simulation.runtime.confluent.commits import Commit, Commits
from tautolog.testing.simulation.runtime.confluent.group import Group
from tautolog.testing.simulation.runtime.confluent.message import NO_OFFSET, Offset, error_message, new_message
from tautolog.testing.simulation.runtime.confluent.settings import Settings, Unsupported, failure
from tautolog.testing.simulation.runtime.confluent.statistics import Fields

RESETS: Final = {"smallest": OFFSET_BEGINNING, "largest": OFFSET_END}


@attrs.define(eq=False)
class Partition:
    """What the consumer knows about a partition. It outlasts the assignment, so a paused partition stays paused."""

    start: int | None = None
    """Where fetching begins or continues: an offset, or a constant such as `OFFSET_STORED`. None after a failed reset."""
    search: object = None
    """Stands for the request that looks for this offset."""
    position: Offset = NO_OFFSET
    stored: Offset = NO_OFFSET
    committed: Offset = NO_OFFSET
    is_paused: bool = False
    watermarks: tuple[int, int] = (OFFSET_INVALID, OFFSET_INVALID)
    last_stable: int = OFFSET_INVALID
    reported_end: int = OFFSET_INVALID


class Fetched(NamedTuple):
    """An event of one partition. Without a message, it only moves the position, past the marker of a transaction."""

    partition: TopicPartition
    position: Offset | None
    message: Any


class Barrier(NamedTuple):
    """The event after an interruption of a partition. `consume` then drops those of its records that it has collected."""

    partition: TopicPartition


class Reading(Node):
    """One consumer."""

    kind = "consumer"

    def __init__(self, settings: Settings, chance: Any) -> None:
        super().__init__(settings, chance)
        self.committed_only = settings["isolation.level"] == "read_committed"
        self.partitions: dict[TopicPartition, Partition] = {}
        self.assigned: dict[TopicPartition, Offset] = {}
        """The assigned partitions, with the offsets that `assign` got."""
        self.group = Group(self, self.assigned, self.interrupt)
        self.commits = Commits(self, self.group, self._confirmed)
        self._fetcher = _Fetcher(self)

    def _begin(self) -> None:
        super()._begin()
        self.group.check_regularly()
        self._commit_later()

    def partition(self, partition: TopicPartition) -> Partition:
        """The state of a partition."""
        return self.partitions.setdefault(partition, Partition())

    # the assignment

    def add(self, offsets: Mapping[TopicPartition, Offset]) -> None:
        """Begin to read these partitions."""
        if not self.assigned.keys().isdisjoint(offsets):
            raise failure(KafkaError._CONFLICT, "A partition is already part of the current assignment")
        for partition, given in offsets.items():
            start = OFFSET_STORED if given.offset == OFFSET_INVALID else _checked(given.offset)
            self.partition(partition).start, self.assigned[partition] = start, given._replace(offset=start)
            self.want(partition[0])

    def remove(self, partitions: Iterable[TopicPartition]) -> None:
        """Stop reading these partitions.

        With `enable.auto.commit`, commit their stored offsets, unless the partitions are lost.
        """
        stored = {partition: self.partition(partition).stored for partition in partitions}
        if not self.assigned.keys() >= stored.keys():
            raise failure(KafkaError._INVALID_ARG, "A partition is not part of the current assignment")
        self.interrupt(stored)
        for partition in stored:
            del self.assigned[partition]
            state = self.partitions[partition]
            state.stored = state.position = NO_OFFSET
        if self.settings["enable.auto.commit"] and not self.group.is_lost:
            self._commit_automatically(stored)

    def begin_close(self) -> None:
        """Begin to leave the group for good."""
        if not self.group.close():
            self.remove(list(self.assigned))

    def interrupt(self, partitions: Iterable[TopicPartition]) -> None:
        """Stop fetching, and drop the fetched records. Fetching continues after the last record that the application got."""
        stopped = dict.fromkeys(partitions)
        for partition in stopped:
            state = self.partition(partition)
            state.search, state.reported_end = None, OFFSET_INVALID
            self._fetcher.positions.pop(partition, None)
            if state.position.offset >= 0:
                state.start = state.position.offset
        kept = [one for one in self.events if not isinstance(one, (Fetched, Barrier)) or one.partition not in stopped]
        self.events.clear()
        self.events.extend([*kept, *map(Barrier, stopped)])

    def seek(self, partition: TopicPartition, offset: int) -> None:
        """Continue at this offset. A partition that still waits for its committed offset refuses this."""
        state = self.partitions.get(partition)
        if state is None:
            code = KafkaError._UNKNOWN_PARTITION
        elif partition not in self.assigned or state.start in {None, OFFSET_STORED}:
            code = KafkaError._STATE
        elif offset == OFFSET_STORED:
            code = KafkaError._INVALID_ARG
        else:
            self.interrupt([partition])
            state.start, state.position = _checked(offset), NO_OFFSET
            return
        raise failure(code, f"Failed to seek to offset {offset}: {KafkaError(code).str()}")

    def hand_over(self, fetched: Fetched, *, only_forward: bool = False) -> None:
        """Note that the application gets this event."""
        state, position = self.partitions[fetched.partition], fetched.position
        if position is None or fetched.partition not in self.assigned:
            return
        if not only_forward or _is_after(position, state.position):
            state.position = position
            if self.settings["enable.auto.offset.store"]:
                state.stored = position

    # commits

    def uncommitted(self) -> dict[TopicPartition, Offset]:
        """The stored offset of each assigned partition, if it is higher than the committed one."""
        states = {partition: self.partitions[partition] for partition in sorted(self.assigned)}
        return {
            partition: state.stored if _is_after(state.stored, state.committed) else NO_OFFSET
            for partition, state in states.items()
        }

    def _confirmed(self, partition: TopicPartition, offset: Offset) -> None:
        if partition in self.partitions:
            self.partitions[partition].committed = offset

    def _commit_later(self) -> None:
        def commit() -> None:
            if self.group.is_steady:
                self._commit_automatically(self.uncommitted())
            self._commit_later()

        if self.settings["enable.auto.commit"] and self.settings["auto.commit.interval.ms"]:
            self.after(self.settings["auto.commit.interval.ms"], commit)

    def _commit_automatically(self, offsets: dict[TopicPartition, Offset]) -> None:
        if any(one.offset >= 0 for one in offsets.values()):
            self.commits.begin(Commit(offsets, is_reported=True, is_automatic=True))

    # fetching

    def _advance(self) -> None:
        self.group.advance(self.commits.open)
        self.commits.advance()
        out_of_range, self._fetcher.out_of_range = self._fetcher.out_of_range, []
        for partition in out_of_range:
            if position := self._fetcher.positions.pop(partition, None):
                self._reset(partition, position.fetch_offset, "Broker: Offset out of range")
        if self.group.awaited or self.fatal:
            return
        for partition in self.assigned:
            if partition not in self._fetcher.positions:
                self._start(partition, self.partitions[partition])
        if len(self.events) < self.settings["queued.min.messages"]:
            self._fetcher.advance()

    def _start(self, partition: TopicPartition, state: Partition) -> None:
        """Begin to fetch a partition, or to look for its first offset."""
        if state.start is None or state.search is not None:
            return
        if state.start >= 0:
            if not state.is_paused:
                self._fetcher.positions[partition] = Position()
                self._fetcher.positions[partition].move(state.start)
            return
        if state.start == OFFSET_STORED and self.commits.open:  # one of them may be for this partition
            return
        search = state.search = object()

        def take_committed(offsets: dict[TopicPartition, Offset]) -> None:
            state.search, state.committed = None, offsets[partition]
            if state.committed.offset >= 0:
                state.start = state.committed.offset
            else:
                self._reset(partition, OFFSET_INVALID, "no previously committed offset available")

        def take_listed(answer: Any) -> bool:
            if self.has_offset(answer):
                state.search, state.start = None, answer.topics[0].partitions[0].offset
            return state.search is None

        if state.start == OFFSET_STORED:
            self.commits.fetch([partition], take_committed, lambda: state.search is search)
        else:
            body = self.list_offsets(partition, state.start)
            self.ask(
                lambda: self.leader(partition),
                LIST_OFFSETS,
                body,
                take_listed,
                is_wanted=lambda: state.search is search,
            )

    def _reset(self, partition: TopicPartition, offset: int, reason: str) -> None:
        start = self.partitions[partition].start = RESETS.get(self.settings["auto.offset.reset"])
        if start is None:
            self.events.append(error_message(KafkaError._AUTO_OFFSET_RESET, reason, *partition, offset))

    def list_offsets(self, partition: TopicPartition, timestamp: int) -> ListOffsetsRequest:
        """The request for the offset at a time, at `OFFSET_BEGINNING` or at `OFFSET_END`."""
        topic = ListOffsetsTopic(partition[0], [ListOffsetsPartition(partition[1], -1, timestamp)])
        return ListOffsetsRequest(-1, int(self.committed_only), [topic])

    def has_offset(self, answer: Any) -> bool:
        """Whether the answer to this request has no error. After one, the consumer looks for the leader again."""
        if answer.topics[0].partitions[0].error_code:
            self.refresh_soon()
            return False
        return True

    # statistics

    def _statistics(self) -> Fields:
        group = self.group
        return super()._statistics() | {
            "cgrp": statistics.GROUP
            | {
                "state": "query-coord" if group.member.coordinator is None else "up",
                "join_state": group.join_state,
                "rebalance_cnt": group.announced,
                "assignment_size": len(self.assigned),
            }
        }

    def _known_partitions(self) -> list[TopicPartition]:
        return list(dict.fromkeys([*super()._known_partitions(), *self.assigned]))

    def _partition_statistics(self, partition: TopicPartition) -> Fields:
        fields, state = super()._partition_statistics(partition), self.partitions.get(partition)
        if state is None:
            return fields
        position = self._fetcher.positions.get(partition)
        end = state.last_stable if self.committed_only else state.watermarks[1]
        stored, committed = state.stored, state.committed
        return fields | {
            "desired": partition in self.assigned,
            "fetch_state": "active" if partition in self.assigned else "stopped",
            "fetchq_cnt": sum(isinstance(one, Fetched) for one in self.events),  # all partitions share one queue
            "next_offset": position.fetch_offset if position else max(state.start or 0, 0),
            "app_offset": state.position.offset,
            "stored_offset": stored.offset,
            "stored_leader_epoch": stored.leader_epoch,
            "commited_offset": committed.offset,
            "committed_offset": committed.offset,
            "committed_leader_epoch": committed.leader_epoch,
            "eof_offset": state.reported_end,
            "lo_offset": state.watermarks[0],
            "hi_offset": state.watermarks[1],
            "ls_offset": state.last_stable,
            "consumer_lag": end - committed.offset if 0 <= committed.offset <= end else -1,
            "consumer_lag_stored": end - stored.offset if 0 <= stored.offset <= end else -1,
        }

    # metadata

    def _metadata_request(self, version: int) -> Body:
        return MetadataRequest(None, False) if self.group.has_patterns else super()._metadata_request(version)  # noqa: FBT003  # a field

    def _metadata_changed(self) -> None:
        self.group.match_topics()

    def _refresh_regularly(self) -> None:
        if self.group.has_patterns and not self._wanted:
            self._refresh()
        super()._refresh_regularly()

    def _unreachable(self, address: Destination | None) -> None:
        super()._unreachable(address)
        if address == self.group.member.coordinator:
            self.group.member.coordinator_lost()


def _is_after(one: Offset, other: Offset) -> bool:
    """After an unclean election, a later record can have a lower offset."""
    if min(one.leader_epoch, other.leader_epoch) < 0:
        return one.offset > other.offset
    return (one.leader_epoch, one.offset) > (other.leader_epoch, other.offset)


def _checked(offset: int) -> int:
    if offset < 0 and offset not in {OFFSET_BEGINNING, OFFSET_END, OFFSET_STORED}:
        raise Unsupported(f"the offset {offset}")
    return offset


class _Fetcher(Fetcher):
    """Puts the fetched records into the queue at once, so the next fetch does not wait for the application."""

    def __init__(self, node: Reading) -> None:
        settings = node.settings
        super().__init__(
            node,
            min_bytes=settings["fetch.min.bytes"],
            max_wait_ms=settings["fetch.wait.max.ms"],
            max_bytes=settings["fetch.max.bytes"],
            max_partition_bytes=settings["fetch.message.max.bytes"],
            sessions=False,
            committed_only=node.committed_only,
        )
        self.rack = settings["client.rack"]
        self._node = node

    def _take(self, topic: str, topic_id: bytes | None, data: PartitionData, wanted: Any) -> None:
        node, partition = self._node, (topic, data.partition_index)
        if not data.error_code and partition in self.positions:
            state = node.partitions[partition]
            state.watermarks, state.last_stable = (data.log_start_offset, data.high_watermark), data.last_stable_offset
            end = data.last_stable_offset if node.committed_only else data.high_watermark
            if (
                node.settings["enable.partition.eof"]
                and self.positions[partition].fetch_offset == end != state.reported_end
            ):
                state.reported_end = end
                message = error_message(KafkaError._PARTITION_EOF, "Broker: No more messages", *partition, end)
                node.events.append(Fetched(partition, None, message))
        super()._take(topic, topic_id, data, wanted)

    def _unpack(self, topic: str, partition: int, position: Position, data: PartitionData) -> None:
        content, place, events = data.records or b"", (topic, partition), self._node.events
        unpacked = unpack(topic, partition, content, data.aborted_transactions or [])
        for batch, (next_offset, records) in zip(batches(content), unpacked, strict=True):
            kind = TIMESTAMP_LOG_APPEND_TIME if batch.log_append_time else TIMESTAMP_CREATE_TIME
            for one in records:
                if one.offset >= position.fetch_offset:
                    headers, timestamp = list(one.headers) or None, (kind, one.timestamp_ms)
                    fields = one.key, one.value, headers, None, timestamp
                    message = new_message(*place, one.offset, *fields, leader_epoch=batch.leader_epoch)
                    events.append(Fetched(place, Offset(one.offset + 1, None, batch.leader_epoch), message))
            if batch.is_control and next_offset > position.fetch_offset:
                events.append(Fetched(place, Offset(next_offset, None, batch.leader_epoch), None))
            position.fetch_offset = max(position.fetch_offset, next_offset)
