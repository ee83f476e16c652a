"""The share coordinator: it stores the state of share-partitions (KIP-932).

The state is in `__share_group_state`. The leader of a partition writes it there before it confirms an acknowledgement. A request with an
earlier leader epoch or state epoch is refused. A group coordinator raises the state epoch when it changes the start offset of a group.
"""

from __future__ import annotations

from typing import Final

from tautolog.common.steps import RECORD
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.coordinator.backlog import Attempt, Backlog
from tautolog.core.coordinator.journal import Journal, Replay, partition_of
from tautolog.core.coordinator.partitioned import Partitioned, unlink
from tautolog.core.errors import IllegalChange
from tautolog.core.metadata.names import SHARE_STATE_TOPIC
from tautolog.core.metadata.publisher import Changes, Metadata
from tautolog.core.partition.replicas import Replicas
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Work
from tautolog.core.share.batches import FINISHED, NO_OFFSET, RecordState, Stored, name_of, overlay
from tautolog.core.share.records import Key, decode_key, decode_state, encode_key, encode_state
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.records.errors import RecordsError

RELOAD_AFTER_EXCEPTION = Part.SHARE

END: Final = 2**62
"""All offsets are below. So sums of them fit into a field."""
MOST_DELIVERIES: Final = 2**15 - 1


class ShareCoordinator:
    """The share-partitions whose state this broker stores."""

    def __init__(self, runtime: Runtime, metadata: Metadata, config: BrokerConfig, replicas: Replicas) -> None:
        self._runtime = runtime
        self._metadata = metadata
        self.journal = Journal(
            runtime, metadata, config, replicas, topic=SHARE_STATE_TOPIC, load=self._load, unload=self._unload
        )
        self._states: Partitioned[Key, Stored] = Partitioned(self.journal.partitions, lambda key: name_of(*key))
        self._of_topic: dict[bytes, dict[Key, None]] = {}
        self._orphans = Backlog(runtime, "the removal of share states", self._remove_orphan, self.reload)

    def changed(self, changes: Changes) -> None:
        """Called after each change of the metadata. Remove the states of deleted topics."""
        self.journal.changed(changes)
        for topic in changes.deleted:
            self._orphans.add(self._of_topic.get(topic.topic_id, ()))

    def reload(self) -> None:
        """Load all states from the log again, because an exception may have left them half changed."""
        self.journal.reload()

    def _remove_orphan(self, key: Key) -> Attempt:
        yield 10 * RECORD
        return self._write(key, None) if key in self._states else ErrorCode.NONE

    def _load(self, index: int, replay: Replay) -> Work:
        for raw, value in replay.latest.items():
            yield 3 * RECORD + len(value) // 4
            what = f"the record at offset {replay.offsets[raw]}"
            try:
                key = decode_key(raw)
                what = f"the state of the share-partition {name_of(*key)[-200:]!r}"
                state = decode_state(value)
            except RecordsError as error:
                replay.skip(what, error)
                continue
            name = name_of(*key)
            # After partitions were added to this topic, a state can be in another one than its later changes.
            misplaced = partition_of(name, self.journal.partitions()) != index
            if not _possible(state):
                replay.skip(what, "it has impossible offsets, states or delivery counts")
            elif misplaced and (key in self._states or self.journal.check(name) is ErrorCode.NOT_COORDINATOR):
                replay.skip(what, "it belongs to another partition")
            else:
                self._remember(key, state._replace(batches=overlay((), state.batches, state.start_offset)))
                if key.topic_id not in self._metadata.image.by_id:
                    self._orphans.add_later(key)

    def _unload(self, index: int | None) -> Work:
        for key in self._states.keys_in(index):
            if key in self._states:
                self._remember(key, None)
            yield RECORD

    def _remember(self, key: Key, state: Stored | None) -> None:
        if state is not None:
            self._states[key] = state
            self._of_topic.setdefault(key.topic_id, {})[key] = None
            return
        del self._states[key]
        unlink(self._of_topic, key.topic_id, key)

    # -- requests

    def initialize(self, key: Key, state_epoch: int, start_offset: int) -> ErrorCode:
        """Set the start offset of a share-partition. -1 means that the configs of the group choose it.

        A first initialization, with -1 or 0, may be repeated after members have read records. So it replaces no state with its epoch.
        """
        error = self.journal.check(name_of(*key)) or self._missing(key)
        before = self._states.get(key)
        if not error and state_epoch < 0:
            error = ErrorCode.INVALID_REQUEST
        if not error and before is not None and state_epoch < before.state_epoch:
            error = ErrorCode.FENCED_STATE_EPOCH
        is_first = start_offset in {NO_OFFSET, 0}
        if not error and before is not None and state_epoch == before.state_epoch and is_first:
            return ErrorCode.NONE
        leader_epoch = 0 if before is None else before.leader_epoch
        state = Stored(state_epoch, leader_epoch, start_offset, finished=min(start_offset, 0))
        return error or (self._write(key, state) if _possible(state) else ErrorCode.INVALID_REQUEST)

    def read(self, key: Key, leader_epoch: int) -> Stored | ErrorCode:
        """Return the state to a new leader. Later writes of its predecessors are refused."""
        state = self._current(key)
        if not isinstance(state, Stored) or leader_epoch == state.leader_epoch:
            return state
        if leader_epoch < state.leader_epoch:
            return ErrorCode.FENCED_LEADER_EPOCH
        if Protection.KAFKA_17796_READ_FENCES in self._runtime.without:
            return state
        # The epoch is stored before the answer. A late write of the former leader would otherwise confirm an acknowledgement that
        # the new leader has not read, and it would deliver the record again (KAFKA-17796).
        state = state._replace(leader_epoch=leader_epoch)
        return self._write(key, state) or state

    def write(self, key: Key, changed: Stored) -> ErrorCode:
        """Store the changed states of a share-partition. The write may be late, so the start offset never goes back."""
        before = self._current(key)
        if not isinstance(before, Stored):
            return before
        if not _possible(changed) or min(changed.leader_epoch, changed.state_epoch) < 0:
            return ErrorCode.INVALID_REQUEST
        if changed.leader_epoch < before.leader_epoch:
            return ErrorCode.FENCED_LEADER_EPOCH
        # A later epoch is that of a deleted group with the same id.
        if changed.state_epoch != before.state_epoch:
            return ErrorCode.FENCED_STATE_EPOCH
        start_offset = max(before.start_offset, changed.start_offset)
        after = Stored(
            before.state_epoch,
            max(before.leader_epoch, changed.leader_epoch),
            start_offset,
            overlay(before.batches, changed.batches, start_offset),
            before.finished if NO_OFFSET != changed.start_offset < start_offset else changed.finished,
        )
        return self._write(key, after)

    def delete(self, key: Key) -> ErrorCode:
        """Remove the state of a share-partition."""
        error = self.journal.check(name_of(*key)) or self._missing(key)
        return error or (self._write(key, None) if key in self._states else ErrorCode.NONE)

    def summary(self, key: Key) -> Stored | ErrorCode:
        """Return the state to a group coordinator. An unknown share-partition has no start offset."""
        error = self.journal.check(name_of(*key)) or self._missing(key)
        return error or self._states.get(key, Stored(0))

    def _current(self, key: Key) -> Stored | ErrorCode:
        error = self.journal.check(name_of(*key))
        return error or self._states.get(key, ErrorCode.INVALID_REQUEST)

    def _missing(self, key: Key) -> ErrorCode:
        topic = self._metadata.image.by_id.get(key.topic_id)
        exists = topic is not None and 0 <= key.partition < len(topic.partitions)
        return ErrorCode.NONE if exists else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION

    def _write(self, key: Key, state: Stored | None) -> ErrorCode:
        """Write a state to the log, and then use it."""
        before = self._states.get(key)
        if before and state and (state.state_epoch < before.state_epoch or state.leader_epoch < before.leader_epoch):
            text = f"the state {before[:3]} of share group {key.group_id!r} becomes {state[:3]}"
            raise IllegalChange(text, "the state epoch and the leader epoch of a share-partition only rise")
        value = None if state is None else encode_state(state, self._runtime.now.wall_ms)
        # A lost acknowledgement only repeats a delivery. But the group coordinator remembers which states exist, and if the first
        # start offset were lost, `latest` would choose a later one.
        is_progress = before and state and before.state_epoch == state.state_epoch and before.start_offset != NO_OFFSET
        error = self.journal.write(name_of(*key), [(encode_key(key), value)], hold=not is_progress)
        if not error:
            self._remember(key, state)
        return error


def _possible(state: Stored) -> bool:
    """Whether a leader or a group coordinator can send this state. Other states would stop the leader that reads them."""
    return NO_OFFSET <= state.start_offset < END and all(
        0 <= first <= last < END
        and (
            kind in {*FINISHED, RecordState.ARCHIVING}
            or (kind == RecordState.AVAILABLE and 0 <= deliveries < MOST_DELIVERIES)
        )
        for first, last, kind, deliveries in state.batches
    )
