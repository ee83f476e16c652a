"""After a `tautolog recover`, each follower compares its old records with those of its leader.

Replication compares only leader epochs, because an epoch has one leader. But two of three nodes may have been restored
from a backup, and have taken writes before the recovery. Then their leader may have used the same epoch as one that
only the third node remembers. The logs seem equal, all replicas are in sync, and a consumer gets one set of records or
the other, by the broker that leads.

So a follower reads the leader's batches of the epochs before the recovery, with the request of a repair (`copies.py`),
which each release serves. `differences.py` compares them with its own. The leader wins, because consumers have read its
records last. The follower sets its records aside from the first difference on, and fetches the leader's.

* In each leader epoch, it first *samples* the first batch of the last old epochs. That finds the usual case at once,
  and also notices a leader that has itself given up records since the last comparison.
* Once for each broker that leads, it then compares all old batches. A file in the log's folder keeps the progress.

A node has one such request in flight, and its partitions take turns. Records that only one of the two replicas has on
its disk are not compared, such as those that the other has compacted or left to the object store.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Final

import attrs

from tautolog.common.steps import FILE, RECORD
from tautolog.core.log.corruption.aside import Reason
from tautolog.core.log.corruption.survey import check_cost
from tautolog.core.log.log import Log
from tautolog.core.log.segments.segment import MAX_OFFSET
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.losses.set_aside_truncation import truncate_and_set_aside
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.replicas import Replicas
from tautolog.core.quorum import notes
from tautolog.core.repair.copies import MOST_BYTES, NoCopy, Repairing, RepairSource
from tautolog.core.repair.differences import finding_difference
from tautolog.core.runtime.node import CONTROLLERS
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.problems import OwnProblem, named
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Work
from tautolog.protocol.records.batch import batches

PROGRESS_FILE: Final = "compared-to"
SAMPLED_EPOCHS: Final = 10
PIECES_PER_SAVE: Final = 256
"""A restart repeats the comparison of at most this many pieces, each of `MOST_BYTES`."""
FIRST_PAUSE_MS: Final = 50
MAX_PAUSE_MS: Final = 10_000
"""The pause after a turn that has failed doubles up to this."""
WARN_AFTER_MS: Final = 10_000


def _recovery_epoch(partition: Partition) -> int:
    """The leader epoch with which the last recovery has continued this partition, or 0.

    A recovery stores it for tiered storage, but in each partition, because any topic may be tiered in lost metadata.
    """
    return partition.remote.unknown_below_epoch


def _end_of_old_records(partition: Partition) -> int:
    log = partition.log
    first_new = log.epochs.first_from(_recovery_epoch(partition))
    return log.end_offset if first_new is None else min(first_new[1], log.end_offset)


@attrs.define(eq=False)
class _Comparison:
    """The comparison of one log in one leader epoch. What it fetches after `end_offset` comes from that leader."""

    partition: Partition
    log: Log
    leader_epoch: int
    end_offset: int
    began_ms: int
    compared_to: dict[str, int] | None = None
    """The offset below which all batches agree, for the id of each leader. None until the samples agree."""
    pieces: int = 0
    obstacle: str = ""
    pause_ms: int = FIRST_PAUSE_MS

    def samples(self) -> list[int]:
        """The first offsets of the last old epochs."""
        starts = {max(start, self.log.start_offset) for _, start in self.log.epochs.entries}
        return sorted(start for start in starts if start < self.end_offset)[-SAMPLED_EPOCHS:]

    def load(self) -> dict[str, int]:
        """Return the stored progress, unless it is from an earlier recovery. Raises `StorageError`."""
        line = notes.load(self.log.local.storage, PROGRESS_FILE, self.log.folder)
        epoch, compared_to = json.loads(line) if line else (0, {})
        return dict(compared_to) if epoch == _recovery_epoch(self.partition) else {}

    def save(self) -> None:
        """Store the progress. If that fails, a later comparison repeats some work."""
        line = json.dumps([_recovery_epoch(self.partition), self.compared_to])
        with suppress(StorageError):
            notes.save(self.log.local.storage, PROGRESS_FILE, line, self.log.folder)


class _DifferenceError(Exception):
    """The leader has other records from `offset` on."""

    def __init__(self, offset: int) -> None:
        self.offset = offset


class Comparisons:
    """The comparisons of the followers on one broker."""

    def __init__(self, runtime: Runtime, metadata: Metadata, replicas: Replicas) -> None:
        self._runtime = runtime
        self._metadata = metadata
        self._replicas = replicas
        self._unfinished: dict[Partition, _Comparison] = {}
        self._due: deque[_Comparison] = deque()
        self._is_busy = False
        self._differences: dict[Partition, int] = {}
        """The offset of each difference whose records are not set aside yet."""
        replicas.replication.follows = self._begin
        runtime.problems.watch(self._problems)

    def _problems(self) -> Iterator[OwnProblem]:
        for partition, offset in self._differences.items():
            if self._is_open(partition) and not partition.leads:
                key = partition.topic, partition.index
                text = f"has other records in {named([key])} than its leader, from offset {offset} on"
                advice = "Wait until it has set its own aside. If this persists, check its disk and its free space."
                yield OwnProblem("replicas-differ", text, advice, [key])
        if slow := list(filter(self._is_slow, self._unfinished.values())):
            keys = [(comparison.partition.topic, comparison.partition.index) for comparison in slow]
            text = f"has not yet compared its records of {named(keys)} with the leader's, as a recovery requires"
            if slow[0].obstacle:
                text += f": {slow[0].obstacle}"
            yield OwnProblem("replicas-not-compared", text, "Wait, because it reads all records once.", keys)

    def _is_slow(self, comparison: _Comparison) -> bool:
        """The wait for the samples does not count, because they are repeated after each election."""
        has_begun = comparison.compared_to is not None or bool(comparison.obstacle)
        is_late = self._runtime.now.monotonic_ms >= comparison.began_ms + WARN_AFTER_MS
        return has_begun and is_late and self._is_current(comparison)

    def _is_open(self, partition: Partition) -> bool:
        return self._replicas.get(partition.topic, partition.index) is partition

    def _is_current(self, comparison: _Comparison) -> bool:
        partition = comparison.partition
        is_same = partition.log is comparison.log and partition.leader_epoch == comparison.leader_epoch
        return is_same and self._is_open(partition) and self._unfinished.get(partition) is comparison

    # turns

    def _begin(self, partition: Partition) -> None:
        """This broker has begun to follow a leader."""
        if _recovery_epoch(partition) and (end_offset := _end_of_old_records(partition)) > partition.log.start_offset:
            now_ms = self._runtime.now.monotonic_ms
            comparison = _Comparison(partition, partition.log, partition.leader_epoch, end_offset, now_ms)
            self._unfinished[partition] = comparison
            self._queue(comparison)
        else:
            self._differences.pop(partition, None)

    def _queue(self, comparison: _Comparison) -> None:
        self._due.append(comparison)
        if not self._is_busy:
            self._is_busy = True
            self._runtime.after(0, self._next_turn)

    def _next_turn(self) -> None:
        self._is_busy = bool(self._due)
        if self._due:
            comparison = self._due.popleft()
            self._continue(comparison, self._turn(comparison), comparison.log.version)

    def _continue(self, comparison: _Comparison, steps: Repairing[None], version: int) -> None:
        work = self._driving(comparison, steps, version)
        failed = partial(self._end_turn, comparison, "the broker has met a bug")
        self._runtime.slices.start(f"the comparison of {comparison.log.folder}", work, failed)

    def _driving(self, comparison: _Comparison, steps: Repairing[None], version: int) -> Work:
        """Run a turn until it waits for the leader. It ends early if the leader or the segments have changed."""
        obstacle = ""
        yield RECORD
        try:
            while self._is_current(comparison) and comparison.log.version == version:
                step = next(steps, None)
                if step is None:
                    break
                if not isinstance(step, int):
                    step(partial(self._continue, comparison, steps, version))
                    return
                yield step
        except NoCopy as refusal:
            obstacle = f"broker {comparison.partition.leader} {refusal}"
        except StorageError as error:
            obstacle = str(error)
        self._end_turn(comparison, obstacle)

    def _end_turn(self, comparison: _Comparison, obstacle: str) -> None:
        self._runtime.after(1, self._next_turn)
        comparison.obstacle = obstacle
        if not self._is_current(comparison):
            if self._unfinished.get(comparison.partition) is comparison:
                del self._unfinished[comparison.partition]
        elif obstacle:
            self._runtime.after(comparison.pause_ms, partial(self._queue, comparison))
            comparison.pause_ms = min(2 * comparison.pause_ms, MAX_PAUSE_MS)
        else:
            comparison.pause_ms = FIRST_PAUSE_MS
            self._due.append(comparison)

    # comparing

    def _turn(self, comparison: _Comparison) -> Repairing[None]:
        """Compare the next piece, and in the first turn the samples before it."""
        try:
            if comparison.compared_to is None:
                for offset in comparison.samples():
                    yield from self._comparing(comparison, offset, max_bytes=1)
                comparison.compared_to = comparison.load()
                yield FILE
            yield from self._comparing_next_piece(comparison, comparison.compared_to)
        except _DifferenceError as difference:
            self._give_up_records(comparison.partition, difference.offset)

    def _comparing_next_piece(self, comparison: _Comparison, compared_to: dict[str, int]) -> Repairing[None]:
        partition, leader = comparison.partition, str(comparison.partition.leader)
        offset = compared_to.get(leader, 0)
        if offset < MAX_OFFSET:
            offset = yield from self._comparing(comparison, offset, MOST_BYTES)
            compared_to[leader] = offset if offset < comparison.end_offset else MAX_OFFSET
            comparison.pieces += 1
            if compared_to[leader] == MAX_OFFSET or comparison.pieces % PIECES_PER_SAVE == 0:
                comparison.save()
        if compared_to[leader] == MAX_OFFSET:
            del self._unfinished[partition]
            self._differences.pop(partition, None)

    def _comparing(self, comparison: _Comparison, offset: int, max_bytes: int) -> Repairing[int]:
        """Compare the batches from `offset` on, and return the offset after them. Raises `_DifferenceError`."""
        partition, log = comparison.partition, comparison.log
        offset = max(offset, log.start_offset)
        if offset >= log.end_offset:
            return MAX_OFFSET
        source = self._leader_of(partition)
        last_epoch, end_offset = log.local.last_epoch, log.end_offset
        copies = yield from source.fetching(offset, max_bytes, last_epoch)
        # An ordinary divergence is the fetcher's job, which may have to keep the records and dispute the leader.
        shared = source.last.diverging_epoch
        if shared.epoch != last_epoch or shared.end_offset < end_offset or partition.truncating:
            raise NoCopy("does not have the last record of this log")
        if log.local.is_provisional:
            raise StorageError("this log is being repaired")
        offset = max(offset, source.last.log_start_offset, log.start_offset)
        data = bytes((yield from log.reader.reading(offset, max_bytes, log.end_offset)))
        own = [(batch, data) for batch in batches(data)]
        yield check_cost(len(data)) + len(own)
        if not own or not copies:
            return MAX_OFFSET
        difference = yield from finding_difference(own, [(copy.batch, copy.data) for copy in copies], offset)
        if difference is not None:
            raise _DifferenceError(difference)
        return min(own[-1][0].next_offset, copies[-1].batch.next_offset)

    def _leader_of(self, partition: Partition) -> RepairSource:
        leader = self._metadata.image.brokers.get(partition.leader)
        address = None if leader is None else leader.endpoint(CONTROLLERS)
        if address is None:
            raise NoCopy("is not registered")
        return RepairSource(self._runtime, partition, partition.leader, address)

    # after a difference

    def _give_up_records(self, partition: Partition, offset: int) -> None:
        """Set the records from `offset` on aside, and follow the leader again. Raises `StorageError`.

        The controller may count this replica as in sync all along. So it is treated like one that has lost the end of
        its log, and does not lead until it has fetched those offsets again (`losses/log_reports.py`).
        """
        log, manifest, replication = partition.log, self._replicas.watch.manifest, self._replicas.replication
        self._differences[partition] = offset
        if partition.truncating:
            raise StorageError("this log is being truncated")
        self._runtime.storage.remove(f"{log.folder}/{PROGRESS_FILE}")  # it has agreed with other leaders
        # The extra offset makes this a loss even before the log is shorter, because an election may come at any step.
        manifest.note(log.folder, set_aside_to=log.end_offset + 1)
        manifest.write()
        replication.reports.expect_loss(partition)
        why = (
            f"leader {partition.leader} has other records at the first of these offsets, "
            "because restored nodes took writes before the recovery"
        )
        if (old_end := _end_of_old_records(partition)) < log.end_offset:
            why += f"; it has those from offset {old_end} on, too, so do not send them again"
        then = partial(self._follow_again, partition, log.end_offset)
        truncate_and_set_aside(self._runtime, partition, offset, Reason(why), then)
        replication.removed(partition)  # a response in flight must append nothing
        del self._unfinished[partition]

    def _follow_again(self, partition: Partition, former_end: int) -> None:
        """The truncation has ended, or it was given up. In both cases a new comparison begins."""
        if not self._is_open(partition):
            self._differences.pop(partition, None)
            return
        if partition.log.end_offset < former_end:
            self._differences.pop(partition, None)
            self._replicas.watch.manifest.note(partition.log.folder, set_aside_to=former_end)
        self._replicas.place_again(partition)
