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
* If only one replica has a record, it looks for the reason in the rest of both logs (`lone_records.py`).

A node has one such request in flight, and its partitions take turns.

Some records leave a *doubt*, such as those that the leader has left to the object store. The follower then keeps its
log, and health says how an operator can have it copied. A doubt is not stored, but neither is any progress after it.

Health passes only after each comparison has ended without a doubt. Neither readiness nor `ok-to-stop` waits for that.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

import attrs

from tautolog.common.steps import ENTRY, FILE, RECORD
from tautolog.core.log.corruption.aside import Reason
from tautolog.core.log.corruption.survey import check_cost
from tautolog.core.log.log import Log
from tautolog.core.log.segments.segment import MAX_OFFSET
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.losses.set_aside_truncation import truncate_and_set_aside
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.replicas import Replicas
from tautolog.core.quorum import notes
from tautolog.core.repair.copies import MOST_BYTES, Copy, NoCopy, Repairing, RepairSource
from tautolog.core.repair.differences import finding_difference
from tautolog.core.repair.lone_records import LoneRecords, PairedPiece
from tautolog.core.runtime.node import CONTROLLERS
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.problems import OwnProblem, named
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Work
from tautolog.protocol.records.batch import batches
from tautolog.protocol.topic_partition import TopicPartition

PROGRESS_FILE: Final = "compared-to"
SAMPLED_EPOCHS: Final = 10
PIECES_PER_SAVE: Final = 256
"""A restart repeats the comparison of at most this many pieces, each of `MOST_BYTES`."""
FIRST_PAUSE_MS: Final = 50
MAX_PAUSE_MS: Final = 10_000
"""The pause after a turn that has failed doubles up to this."""
FEW_KEYS: Final = 1000
"""A comparison with more lone records keeps its turn, so that the keys of many partitions do not fill the memory."""


def _recovery_epoch(partition: Partition) -> int:
    """The leader epoch with which the last recovery has continued this partition, or 0.

    A recovery stores it for tiered storage, but in each partition, because any topic may be tiered in lost metadata.
    """
    return partition.remote.unknown_below_epoch


def _end_of_old_records(partition: Partition) -> int:
    log = partition.log
    first_new = log.epochs.first_from(_recovery_epoch(partition))
    return log.end_offset if first_new is None else min(first_new[1], log.end_offset)


def _has_old_records(partition: Partition) -> bool:
    return bool(_recovery_epoch(partition)) and _end_of_old_records(partition) > partition.log.start_offset


class _Doubt(NamedTuple):
    """The comparison with `leader` cannot tell whether the logs agree at `offsets`. `why` follows "because"."""

    log: Log
    leader: int
    offsets: range
    why: str


@attrs.define(eq=False)
class _Comparison:
    """The comparison of one log in one leader epoch. What it fetches after `end_offset` comes from that leader."""

    partition: Partition
    log: Log
    leader_epoch: int
    end_offset: int
    compared_to: dict[str, int] | None = None
    """The offset below which the logs agree, for each `progress_key`. None until the samples agree."""
    offset: int = 0
    """Where the comparison of batches continues."""
    lone: LoneRecords = attrs.Factory(LoneRecords)
    cleaned_to: int = 0
    """No cleaner had seen a record from this offset on, when the last piece of batches was compared."""
    explained_to: int = 0
    has_doubt: bool = False
    pieces: int = 0
    obstacle: str = ""
    pause_ms: int = FIRST_PAUSE_MS

    @property
    def progress_key(self) -> str:
        """0.14 has stored its progress under the leader's id, but has skipped lone records."""
        leader = self.partition.leader
        return f"{leader} by key" if self.log.config.compacts else str(leader)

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
    """The leader has other records from `offset` on. `what` follows the words "leader N"."""

    def __init__(self, offset: int, what: str = "has other records at the first of these offsets") -> None:
        self.offset = offset
        self.what = what


class Comparisons:
    """The comparisons of the followers on one broker."""

    def __init__(self, runtime: Runtime, metadata: Metadata, replicas: Replicas, node_id: int) -> None:
        self._runtime = runtime
        self._metadata = metadata
        self._replicas = replicas
        self._node_id = node_id
        self._ended_in: dict[tuple[bytes, int], int] = {}
        """By topic id and index, the leader epoch in which a comparison has ended, or has had nothing to compare."""
        self._unfinished: dict[Partition, _Comparison] = {}
        self._due: deque[_Comparison] = deque()
        self._is_busy = False
        self._differences: dict[Partition, int] = {}
        """The offset of each difference whose records are not set aside yet."""
        self._doubts: dict[Partition, _Doubt] = {}
        replicas.replication.follows = self._begin
        runtime.problems.watch(self._problems)

    def _problems(self) -> Iterator[OwnProblem]:
        for partition, offset in self._differences.items():
            if self._is_open(partition) and not partition.leads:
                key = partition.topic, partition.index
                text = f"has other records in {named([key])} than its leader, from offset {offset} on"
                advice = "Wait until it has set its own aside. If this persists, check its disk and its free space."
                yield OwnProblem("replicas-differ", text, advice, [key])
        for partition, doubt in self._doubts.items():
            if self._is_open(partition) and partition.log is doubt.log and doubt.log.start_offset < doubt.offsets.stop:
                key = partition.topic, partition.index
                text = f"cannot tell whether it has the same records in {named([key])} as broker {doubt.leader}, "
                text += f"at offset {max(doubt.offsets.start, doubt.log.start_offset)}, because {doubt.why}"
                advice = "To copy the partition from its leader, wait until another replica is in sync, stop this "
                advice += f"broker, move the folder {doubt.log.folder} out of its data directory, and start it. "
                advice += "Keep the folder, because it may have the only copy of some records."
                if partition.leads:  # otherwise the next leader may differ from the replicas that are already copied
                    advice = f"First copy it on each follower that reports this problem. {advice}"
                yield OwnProblem("replicas-may-differ", text, advice, [key])
        if keys := list(self._uncompared()):
            text = f"has not yet compared its records of {named(keys)} with the leader's, as a recovery requires"
            blocked = (each for each in self._unfinished.values() if each.obstacle and self._is_current(each))
            if comparison := next(blocked, None):
                text += f": {comparison.obstacle}"
            advice = "It reads all older records once for each leader, so wait: tautolog cluster health --wait 10m"
            yield OwnProblem("replicas-not-compared", text, advice, keys)

    def _uncompared(self) -> Iterator[TopicPartition]:
        """The replicas whose comparison has not ended in this leader epoch, even if it cannot begin yet.

        A log that is not open, or has no leader, can be in sync a moment later, within the same health check.
        """
        node_id = self._node_id
        for topic in self._metadata.image.topics.values():
            for index, state in enumerate(topic.partitions):
                if not state.remote.unknown_below_epoch or node_id not in state.replicas:
                    continue
                if state.leader == node_id or len(state.replicas) == 1:
                    continue
                if self._ended_in.get((topic.topic_id, index)) == state.leader_epoch:
                    continue
                partition = self._replicas.get(topic.name, index)
                if partition is None or not _recovery_epoch(partition) or _has_old_records(partition):
                    yield topic.name, index

    def _is_open(self, partition: Partition) -> bool:
        return self._replicas.get(partition.topic, partition.index) is partition

    def _is_current(self, comparison: _Comparison) -> bool:
        partition = comparison.partition
        is_same = partition.log is comparison.log and partition.leader_epoch == comparison.leader_epoch
        return is_same and self._is_open(partition) and self._unfinished.get(partition) is comparison

    # turns

    def _begin(self, partition: Partition) -> None:
        """This broker has begun to follow a leader."""
        if _has_old_records(partition):
            self._ended_in.pop((partition.topic_id, partition.index), None)
            comparison = _Comparison(partition, partition.log, partition.leader_epoch, _end_of_old_records(partition))
            self._unfinished[partition] = comparison
            self._queue(comparison)
        elif _recovery_epoch(partition):
            self._end(partition, has_doubt=False)

    def _end(self, partition: Partition, *, has_doubt: bool) -> None:
        self._ended_in[partition.topic_id, partition.index] = partition.leader_epoch
        self._unfinished.pop(partition, None)
        self._differences.pop(partition, None)
        if not has_doubt:
            self._doubts.pop(partition, None)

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
            if len(comparison.lone.by_key) > FEW_KEYS:
                self._due.appendleft(comparison)
            else:
                self._due.append(comparison)

    # comparing

    def _turn(self, comparison: _Comparison) -> Repairing[None]:
        """Read the next piece, and in the first turn the samples before it."""
        try:
            if comparison.compared_to is None:
                for offset in comparison.samples():
                    yield from self._comparing(comparison, offset, max_bytes=1)
                comparison.compared_to = comparison.load()
                comparison.offset = comparison.compared_to.get(comparison.progress_key, 0)
                yield FILE
            lone = comparison.lone
            if comparison.explained_to or lone.is_full or (lone.by_key and comparison.offset == MAX_OFFSET):
                yield from self._explaining_next_piece(comparison)
            elif comparison.offset < MAX_OFFSET:
                yield from self._comparing_next_piece(comparison)
            if not comparison.lone.by_key:
                self._note_progress(comparison, comparison.compared_to)
        except _DifferenceError as difference:
            self._give_up_records(comparison.partition, difference)

    def _note_progress(self, comparison: _Comparison, compared_to: dict[str, int]) -> None:
        is_complete = comparison.offset == MAX_OFFSET
        comparison.explained_to = 0
        if not comparison.has_doubt and compared_to.get(comparison.progress_key) != comparison.offset:
            compared_to[comparison.progress_key] = comparison.offset
            comparison.pieces += 1
            if is_complete or comparison.pieces % PIECES_PER_SAVE == 0:
                comparison.save()
        if is_complete:
            self._end(comparison.partition, has_doubt=comparison.has_doubt)

    def _comparing_next_piece(self, comparison: _Comparison) -> Repairing[None]:
        log, lone, remote = comparison.log, comparison.lone, comparison.partition.remote
        piece, cleaned_to = yield from self._comparing(comparison, comparison.offset, MOST_BYTES)
        comparison.cleaned_to = max(comparison.cleaned_to, cleaned_to)
        only_here = range(
            max(comparison.offset, log.start_offset, remote.start_offset),
            min(piece.offsets.start, comparison.end_offset, remote.end_offset),
        )
        if only_here:
            self._doubt(comparison, only_here, "that broker has left them to the object store")
        yield from lone.collecting(piece)
        if lone.unreadable_offset is not None:
            self._doubt_record(comparison, lone.unreadable_offset, "their batches differ, and one cannot be read")
        if lone.keyless_offset is not None and not log.config.compacts:
            self._doubt_record(comparison, lone.keyless_offset, "only one of them has this record")
        comparison.offset = piece.offsets.stop if piece.offsets.stop < comparison.end_offset else MAX_OFFSET

    def _explaining_next_piece(self, comparison: _Comparison) -> Repairing[None]:
        """Look for the keys of the lone records in all that a cleaner may have seen, and then judge the rest."""
        lone = comparison.lone
        if comparison.log.end_offset < comparison.cleaned_to:
            raise NoCopy("has records that this replica must fetch first")
        if comparison.explained_to >= comparison.cleaned_to:
            yield from self._judging(comparison)
            return
        first_offset = 0 if lone.has_tombstones else lone.first_offset
        piece, _ = yield from self._reading(comparison, max(comparison.explained_to, first_offset), MOST_BYTES)
        yield from lone.explaining(piece)
        comparison.explained_to = piece.offsets.stop

    def _judging(self, comparison: _Comparison) -> Repairing[None]:
        """Take the next lone record that is a difference. Raises `_DifferenceError` if a new look confirms it.

        Meanwhile, a cleaner may have removed it together with its explanation, or its transaction may be aborted.
        """
        lone = comparison.lone
        while lone.by_key:
            digest, record = lone.by_key.popitem()
            if record.is_difference:
                lone.by_key[digest] = record  # the turn may end at any step
                break
            yield ENTRY
        else:
            return
        piece, _ = yield from self._reading(comparison, record.offset, max_bytes=1)
        again = LoneRecords()
        yield from again.collecting(piece)
        del lone.by_key[digest]
        if digest not in again.by_key:
            return
        if comparison.log.config.compacts:
            raise _DifferenceError(lone.first_offset, f"has another last value for the key of offset {record.offset}")
        # An operator may have discarded a damaged range on either broker, so this shows no other history.
        self._doubt_record(comparison, record.offset, "only one of them has this record")
        comparison.lone = LoneRecords()

    def _doubt_record(self, comparison: _Comparison, offset: int, why: str) -> None:
        self._doubt(comparison, range(offset, offset + 1), why)
        # An operator may replace the logs that it has agreed with by copies of this leader's.
        if comparison.compared_to:
            comparison.compared_to.clear()
            comparison.save()

    def _doubt(self, comparison: _Comparison, offsets: range, why: str) -> None:
        """Keep the doubt that retention ends last."""
        partition = comparison.partition
        if not comparison.has_doubt or self._doubts[partition].offsets.stop < offsets.stop:
            self._doubts[partition] = _Doubt(comparison.log, partition.leader, offsets, why)
        comparison.has_doubt = True

    def _comparing(self, comparison: _Comparison, offset: int, max_bytes: int) -> Repairing[tuple[PairedPiece, int]]:
        """`_reading`, but raise `_DifferenceError` if the batches differ."""
        piece, cleaned_to = yield from self._reading(comparison, offset, max_bytes)
        own = [(copy.batch, copy.data) for copy in piece.own]
        leaders = [(copy.batch, copy.data) for copy in piece.leaders]
        difference = yield from finding_difference(own, leaders, piece.offsets.start)
        if difference is not None:
            raise _DifferenceError(difference)
        return piece, cleaned_to

    def _reading(self, comparison: _Comparison, offset: int, max_bytes: int) -> Repairing[tuple[PairedPiece, int]]:
        """Return the next batches of both logs from `offset` on, and an offset that no cleaner has passed."""
        partition, log = comparison.partition, comparison.log
        offset = max(offset, log.start_offset)
        if offset >= log.end_offset:
            return PairedPiece([], [], range(offset, MAX_OFFSET)), log.end_offset
        source = self._leader_of(partition)
        last_epoch, end_offset = log.local.last_epoch, log.end_offset
        copies = yield from source.fetching(offset, max_bytes, last_epoch)
        # An ordinary divergence is the fetcher's job, which may have to keep the records and dispute the leader.
        shared = source.last.diverging_epoch
        if shared.epoch != last_epoch or shared.end_offset < end_offset or partition.truncating:
            raise NoCopy("does not have the last record of this log")
        if log.local.is_provisional:
            raise StorageError("this log is being repaired")
        if log.config.compacts and not source.knows_outcomes:
            raise NoCopy("is repairing its log")
        offset = max(offset, source.last.log_start_offset, log.start_offset)
        data = memoryview(bytes((yield from log.reader.reading(offset, max_bytes, log.end_offset))))
        own = [Copy(batch, data, log.producers.was_aborted(batch)) for batch in batches(data)]
        # A new leader's high watermark may lag behind the cleaner of a former one, from which this log was copied.
        cleaned_to = max(source.last.high_watermark, shared.end_offset, log.end_offset)
        yield check_cost(len(data)) + len(own)
        if not own or not copies:
            return PairedPiece([], [], range(offset, MAX_OFFSET)), cleaned_to
        end_offset = min(own[-1].batch.next_offset, copies[-1].batch.next_offset)
        return PairedPiece(own, copies, range(offset, end_offset)), cleaned_to

    def _leader_of(self, partition: Partition) -> RepairSource:
        leader = self._metadata.image.brokers.get(partition.leader)
        address = None if leader is None else leader.endpoint(CONTROLLERS)
        if address is None:
            raise NoCopy("is not registered")
        return RepairSource(self._runtime, partition, partition.leader, address)

    # after a difference

    def _give_up_records(self, partition: Partition, difference: _DifferenceError) -> None:
        """Set the records from a difference on aside, and follow the leader again. Raises `StorageError`.

        The controller may count this replica as in sync all along. So it is treated like one that has lost the end of
        its log, and does not lead until it has fetched those offsets again (`losses/log_reports.py`).
        """
        log, manifest, replication = partition.log, self._replicas.watch.manifest, self._replicas.replication
        self._differences[partition] = difference.offset
        if partition.truncating:
            raise StorageError("this log is being truncated")
        self._runtime.storage.remove(f"{log.folder}/{PROGRESS_FILE}")  # it has agreed with other leaders
        # The extra offset makes this a loss even before the log is shorter, because an election may come at any step.
        manifest.note(log.folder, set_aside_to=log.end_offset + 1)
        manifest.write()
        replication.reports.expect_loss(partition)
        why = f"leader {partition.leader} {difference.what}, because restored nodes took writes before the recovery"
        # A log can only be cut, so the batches that agree after the first difference go with it.
        why += "; it may have some of these records too, so send again only those that the topic lacks"
        if (old_end := _end_of_old_records(partition)) < log.end_offset:
            why += f"; it has all from offset {old_end} on"
        then = partial(self._follow_again, partition, log.end_offset)
        truncate_and_set_aside(self._runtime, partition, difference.offset, Reason(why), then)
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
