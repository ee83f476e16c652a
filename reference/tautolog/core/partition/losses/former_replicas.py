"""Deletes the folders of partitions that the metadata no longer assigns to this broker, but only with one of two proofs.

* The metadata remembers that the topic was deleted. An unknown topic proves nothing, because the metadata may come from a backup.
* The leader confirms that it has the same records, durable and intact (`core/repair/confirming.py`). A completed reassignment
  does not prove that: the new replicas may have fetched from a leader that had lost records, or may have lost records since.

Records are the same if they have the same offsets and leader epochs. Of a replica that was in sync, only the records below its
high watermark count.

Without a proof, a folder with records counts as set aside. It keeps its name, so that it is used again if the mistake is
corrected; the records that the leader lacks are then set aside from the log. A folder whose checkpoint counts missing records is
reported too, because if the metadata was lost with them, nothing else would show the loss.
"""

from __future__ import annotations

from collections.abc import Callable
from copy import copy
from functools import partial
from typing import Final, NamedTuple, cast

import attrs

from tautolog.common.steps import ENTRY, FILE
from tautolog.core.errors import require
from tautolog.core.log.config import LogConfig
from tautolog.core.log.corruption import aside
from tautolog.core.log.corruption.aside import SetAsideRecords
from tautolog.core.log.epochs import EpochCache
from tautolog.core.log.log import Log
from tautolog.core.log.watch import Watch
from tautolog.core.metadata.image import PartitionImage, RegisteredBroker, Topic
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.losses.manifest_writer import may_be_acknowledged
from tautolog.core.partition.losses.set_aside_store import SetAsideStore
from tautolog.core.partition.storage.folders import Folders
from tautolog.core.runtime.node import CONTROLLERS, Answer, Durable, Outcome
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Work
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.offset_for_leader_epoch import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)

ASK: Final = api_keys.OFFSET_FOR_LEADER_EPOCH, (4, 4)
CHANNEL: Final = "leftovers"
TIMEOUT_MS: Final = 2000
AGAIN_MS: Final = 200
AT_ONCE: Final = 500


@attrs.define
class _LogSummary:
    """The log of a former replica. `in_sync` says that it was in the ISR when it was removed."""

    epochs: EpochCache
    start_offset: int
    high_watermark: int
    end_offset: int
    in_sync: bool
    compacted: bool
    shared_to: int
    """The leader lacks the records from this offset on. The next request is about the epoch before it."""


class ReturnedLog(NamedTuple):
    """The old records with which a former replica rejoins its partition. The other replicas may have lost them meanwhile."""

    end: tuple[int, int]
    """The last epoch, and the end offset."""
    lacked_from: int
    """The offset from which a leader has said that it lacks the records, or the end offset if no leader has said so."""
    acknowledged: bool
    """Whether there is a sign that the records which the leader lacks may have been acknowledged."""


@attrs.define(eq=False, repr=False, slots=False)
class FormerReplicas:
    """`folders` has the folder of each former replica, with a summary of its log once that has been read."""

    _runtime: Runtime
    _metadata: Metadata
    _deleter: Folders
    _records: SetAsideStore
    _watch: Watch
    _log_config: Callable[[Topic], LogConfig]
    _node_id: int
    folders: dict[str, _LogSummary | None] = attrs.Factory(dict)
    undecided: dict[str, None] = attrs.Factory(dict)
    """The folders that wait to be read, or for the response of a leader."""
    _lacked: dict[str, int] = attrs.Factory(dict)
    """For each folder with possibly acknowledged records that the leader has lacked, the first such offset."""
    _round_is_open: bool = False
    """A round reads the undecided folders and asks their leaders. It is open from its scheduling until the last response."""
    _requests_in_flight: int = 0

    def add(self, folder: str, log: Log | None = None, *, in_sync: bool = False) -> None:
        """Decide about a folder, even if that was done before. `log` is its log, which the caller has abandoned."""
        if log is not None or folder not in self.folders:
            # The recovery of a half emptied log sets its records aside.
            self.folders[folder] = None if log is None or log.discards.in_progress else _describe(log, in_sync=in_sync)
        if (known := self.folders[folder]) is not None:
            known.shared_to = known.end_offset
        self.undecided[folder] = None
        deletes = self._is_deleted(folder) or (known is not None and known.start_offset == known.end_offset)
        if Protection.SET_ASIDE in self._runtime.without:
            deletes = deletes or log is not None
        if deletes:
            self._delete(folder)
        else:
            self._work_after(0)

    def remove(self, folder: str) -> None:
        """Stop tracking a folder, because it is in use again or deleted."""
        if folder in self.folders:
            del self.folders[folder]
            self.undecided.pop(folder, None)
            self._records.entries.pop(folder, None)

    def returned_log(self, log: Log, state: PartitionImage) -> ReturnedLog | None:
        """Describe a newly opened log for the `TruncationGuard`, if a reassignment has brought it back with records."""
        joins_sole_replica = self._node_id in state.adding and len(state.replicas) - len(state.adding) == 1
        # An added replica leads only if the reassignment has had a failover.
        joins_sole_replica = joins_sole_replica and state.leader not in state.adding
        lacked_from = self._lacked.pop(log.folder, log.end_offset)
        lacked = lacked_from < log.end_offset
        if (lacked or self._node_id in state.adding) and log.start_offset < log.end_offset:
            end = log.epochs.epoch_at(log.end_offset - 1), log.end_offset
            return ReturnedLog(end, lacked_from, acknowledged=lacked or joins_sole_replica)
        return None

    def _delete(self, folder: str) -> None:
        self._lacked.pop(folder, None)
        self.remove(folder)
        self._deleter.delete(folder)

    def _is_deleted(self, folder: str) -> bool:
        return _partition_of(folder)[1] in self._metadata.image.deleted_topics

    def _topic_of(self, folder: str) -> tuple[Topic | None, int]:
        _, topic_id, index = _partition_of(folder)
        topic = self._metadata.image.by_id.get(topic_id)
        return topic if topic is not None and index < len(topic.partitions) else None, index

    def _work_after(self, delay_ms: int) -> None:
        if self.undecided and not self._round_is_open:
            self._round_is_open = True
            self._runtime.after(delay_ms, self._begin)

    def _begin(self) -> None:
        self._runtime.slices.start("the check of folders without a replica", self._working(), self._ended)

    def _ended(self) -> None:
        if not self._requests_in_flight:
            self._round_is_open = False
            self._work_after(AGAIN_MS)

    def _working(self) -> Work:
        for folder in list(self.undecided):
            yield ENTRY
            try:
                if folder in self.undecided and self._topic_of(folder)[0] is None:
                    self._unknown(folder)
                    yield 4 * FILE
                elif folder in self.undecided and self.folders[folder] is None:
                    yield from self._reading(folder)
            except StorageError:  # the next round tries again
                continue
        self._ask()
        self._ended()

    def _unknown(self, folder: str) -> None:
        """Report the records of a partition that the metadata does not know."""
        storage = self._runtime.storage
        why = "the metadata does not know their partition, and does not remember its deletion"
        first_offset = aside.first_offset(storage, folder)
        if is_gone := first_offset is None:
            point = aside.checkpoint_of(storage, folder)
            if point.recovery_point > point.start_offset:
                first_offset = point.start_offset
                why = "their files are missing, so they cannot be saved, and the metadata does not know their partition"
        del self.undecided[folder]
        if first_offset is not None:
            self._records.add(
                SetAsideRecords(
                    folder, *_partition_of(folder), first_offset, -1, why, acknowledged=True, is_gone=is_gone
                )
            )

    def _reading(self, folder: str) -> Work:
        runtime, watch = self._runtime, copy(self._watch)
        watch.suspected = lambda _folder: None  # nobody repairs this log
        when_durable = partial(runtime.when_durable, after=Durable.DATA)
        topic = self._topic_of(folder)[0]
        assert topic is not None
        log = Log(runtime.storage, folder, self._log_config(topic), runtime.report, when_durable, watch=watch)
        try:
            for cost in log.opening(runtime.now):
                yield cost
                if self.folders.get(folder, False) is not None:
                    return
        finally:
            log.abandon()
        self.add(folder, log)

    def _ask(self) -> None:
        """Ask each leader where the last epoch of these logs ends in its own."""
        image = self._metadata.image
        by_leader: dict[int, dict[tuple[str, int], tuple[str, _LogSummary, OffsetForLeaderPartition]]] = {}
        for folder in list(self.undecided)[:AT_ONCE]:
            # A partition without a leader must not hold up the others.
            self.undecided[folder] = self.undecided.pop(folder)
            (topic, index), log = self._topic_of(folder), self.folders[folder]
            if topic is None or log is None:
                continue
            state = topic.partitions[index]
            if state.leader in image.brokers:
                query = OffsetForLeaderPartition(index, state.leader_epoch, log.epochs.epoch_at(log.shared_to - 1))
                by_leader.setdefault(state.leader, {})[topic.name, index] = folder, log, query
        for leader, asked in by_leader.items():
            broker = image.brokers[leader]
            if (address := broker.endpoint(CONTROLLERS)) is not None:
                topics = [OffsetForLeaderTopic(name, [query]) for (name, _), (_, _, query) in asked.items()]
                body, then = OffsetForLeaderEpochRequest(self._node_id, topics), partial(self._responded, broker, asked)
                self._requests_in_flight += 1
                self._runtime.call(address, CHANNEL, *ASK, body, then, timeout_ms=TIMEOUT_MS, after=Durable.NOTHING)

    def _responded(
        self,
        leader: RegisteredBroker,
        asked: dict[tuple[str, int], tuple[str, _LogSummary, OffsetForLeaderPartition]],
        outcome: Outcome,
    ) -> None:
        self._requests_in_flight -= 1
        self._ended()
        if not isinstance(outcome, Answer):
            return
        for topic in cast("OffsetForLeaderEpochResponse", outcome.message).topics:
            for found in topic.partitions:
                folder, log, query = asked[topic.topic, found.partition]
                current = (
                    self.folders.get(folder) is log and log.epochs.epoch_at(log.shared_to - 1) == query.leader_epoch
                )
                if current and folder in self.undecided and not found.error_code:
                    self._compare(folder, log, leader, found.leader_epoch, found.end_offset)

    def _compare(self, folder: str, log: _LogSummary, leader: RegisteredBroker, epoch: int, end_offset: int) -> None:
        """Find where the logs differ, as a follower does (KIP-279), and decide."""
        asked = log.epochs.epoch_at(log.shared_to - 1)
        log.shared_to = min(log.shared_to, end_offset)
        # A replica that has copied a compacted log may have no batch of an epoch, and then does not know this epoch.
        if 0 <= epoch < asked and not log.compacted:
            log.shared_to = min(log.shared_to, log.epochs.end_offset_for(epoch, log.end_offset)[1])
            if log.shared_to > log.start_offset and log.epochs.epoch_at(log.shared_to - 1) != epoch:
                return
        first_offset = max(log.shared_to, log.start_offset)
        topic, index = self._topic_of(folder)
        last_epoch = log.epochs.epoch_at(log.end_offset - 1)
        state = None if topic is None else topic.partitions[index]
        # The metadata keeps no doubts about a partition with one replica.
        doubtful = state is None or (len(state.replicas) == 1 and not log.in_sync)
        doubtful = doubtful or (state is not None and bool(state.doubts.passed_over(last_epoch, log.end_offset)))
        committed = doubtful or first_offset < log.high_watermark  # the high watermark lags
        if first_offset >= log.end_offset or (log.in_sync and not committed):
            self._delete(folder)
            return
        del self.undecided[folder]
        committed = state is None or may_be_acknowledged(
            self._watch.manifest.of(folder),
            state.doubts,
            first_offset,
            (last_epoch, log.end_offset),
            high_watermark=log.high_watermark,
            was_behind=not doubtful,
        )
        if committed:
            self._lacked[folder] = first_offset
        why = f"the replica was moved away, but leader {leader.node_id} lacks them"
        self._records.add(SetAsideRecords(folder, *_partition_of(folder), first_offset, log.end_offset, why, committed))

    def check_invariants(self) -> None:
        """No folder stays undecided for lack of a next round."""
        require(self.undecided.keys() <= self.folders.keys(), "only the folders of former replicas await a decision")
        require(self._round_is_open or not self.undecided, "an undecided folder is checked again", *self.undecided)


def _describe(log: Log, *, in_sync: bool) -> _LogSummary:
    compacted = log.config.compacts or log.local.cleaned_to > log.start_offset
    return _LogSummary(
        log.epochs, log.start_offset, log.high_watermark, log.end_offset, in_sync, compacted, log.end_offset
    )


def _partition_of(folder: str) -> tuple[str, bytes, int]:
    named = aside.partition_of(folder)
    assert named is not None
    return named
