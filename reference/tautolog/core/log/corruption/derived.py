"""Derives the leader epochs and the producer states again, after a gap has closed.

Both follow from the batches, and normally come from their own files. If such a file is lost, the log reads the batches.
If some of those are missing or corrupt, too, the result is a guess: aborted records can pass for committed ones.
One rule covers this:

    State that was derived across a gap is provisional, until it is derived again without that gap.

Provisional state knows its gaps (`ProducerStates.uncertain`, `EpochCache.guesses`), and a crash cannot make it final: a
snapshot stores the gaps with the states, and guessed epochs get no file. A gap closes in one of two ways:

* A repair, a returned file or a discard makes its offsets readable. Then `deriving` reads them. A file that returns
  after its discard makes the state provisional again (`recovery/corrupt/lost_segments.py`).
* A deletion removes it. Nothing can be read then, so the state drops what the gap may have outdated.

Until then the log appends and replicates, but it decides nothing by a guess:

* A `read_committed` fetch ends before a batch whose outcome is uncertain (`core/partition/fetch/reads.py`).
* A producer that may have written into a gap can continue with any sequence number.
* A repair takes the batches of a gap as they are, and not by their epochs (`core/repair/copies.py`).
* Compaction and uploads wait, because they would make a wrong outcome permanent.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress

import attrs

from tautolog.common.steps import RECORD, Steps
from tautolog.core.log.checkpoints.writer import Checkpoints
from tautolog.core.log.corruption.integrity import DamagedData, Integrity
from tautolog.core.log.corruption.survey import check_cost
from tautolog.core.log.producers.states import ProducerStates
from tautolog.core.log.reads import LogReader
from tautolog.core.log.segments.local import LocalLog
from tautolog.core.log.segments.scan import PIECE
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.slices import Work
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import Batch, batches
from tautolog.protocol.records.timestamps import correct_max_timestamp


@attrs.define(eq=False)
class _Replay:
    """The `states` that will replace the `provisional` ones. They have all batches below `offset`."""

    provisional: ProducerStates
    states: ProducerStates
    offset: int


@attrs.define(eq=False)
class DerivedState:
    """The provisional state of one log."""

    _local: LocalLog
    _integrity: Integrity
    _reader: LogReader
    _checkpoints: Checkpoints
    _replay: _Replay | None = None
    """It outlasts an interruption, or retention could keep a long replay from ever ending."""

    @property
    def is_outdated(self) -> bool:
        """Whether `deriving` has work."""
        return any(map(self._is_whole, self._local.epochs.guesses)) or self._has_outdated_producers()

    def deriving(self) -> Work:
        """Read the gaps that have closed. Raises `StorageError`. Call it again if the segments change."""
        for guess in list(filter(self._is_whole, self._local.epochs.guesses)):
            yield from self._reading_epochs(guess)
        if self._has_outdated_producers():
            yield from self._replaying()

    def forget_progress(self) -> None:
        """Begin the next replay anew, because other batches will replace those that it has read."""
        self._replay = None

    def _damaged(self, gap: range) -> Iterator[range]:
        for damage in self._integrity.unrepaired:
            if damage.start.offset < gap.stop and gap.start < damage.end.offset:
                yield range(damage.start.offset, damage.end.offset)

    def _is_whole(self, gap: range) -> bool:
        return not any(self._damaged(gap))

    def _has_readable_offsets(self, gap: range) -> bool:
        offset = max(gap.start, self._local.start_offset)
        for damaged in self._damaged(gap):
            if damaged.start > offset:
                return True
            offset = max(offset, damaged.stop)
        return offset < gap.stop

    def _has_outdated_producers(self) -> bool:
        return any(map(self._has_readable_offsets, self._local.producers.gaps))

    def _reading_epochs(self, guess: range) -> Work:
        local, starts = self._local, dict[int, int]()
        offset = max(guess.start, local.start_offset)
        while offset < guess.stop and (records := (yield from self._reader.reading(offset, PIECE, local.end_offset))):
            for batch in batches(records):
                starts.setdefault(batch.leader_epoch, batch.base_offset)
                offset = batch.next_offset
                yield check_cost(batch.size)
        local.include_epochs(starts)
        local.epochs.confirm(guess)
        with suppress(StorageError):  # the next checkpoint writes them
            self._checkpoints.write_epochs()

    def _replaying(self) -> Work:
        local = self._local
        replay = self._replay
        if replay is None or replay.provisional is not local.producers or replay.offset < local.start_offset:
            replay = self._replay = yield from self._beginning()
        yield from self._advancing(replay, lambda: local.end_offset)
        # No step lies between the last batch and these lines, so no append is missed.
        replay.states.forget_before(local.start_offset)
        replay.states.changed = True
        local.producers, self._replay = replay.states, None

    def _beginning(self) -> Steps[_Replay]:
        """Return a replay that has reached the first gap. Up to there, the provisional states are right.

        So they keep the producers of deleted batches, and the aborted transactions. Only the transactions that the gap
        has interrupted must be opened again, from their batches, because a repair may have copied a log without them.
        """
        old, start_offset = self._local.producers, self._local.start_offset
        gap_offset = max(old.gaps[0].start, start_offset)
        offset = max(min(entry.first_offset for entry in old.uncertain), start_offset)
        replay = _Replay(old, (yield from old.copying_below(offset)), offset)
        yield from self._advancing(replay, lambda: gap_offset)
        yield from replay.states.taking_aborted(old, below=replay.offset)
        return replay

    def _advancing(self, replay: _Replay, end_offset: Callable[[], int]) -> Work:
        """Apply the batches below an offset that may grow meanwhile. Known damage becomes a gap."""
        while replay.offset < (end := end_offset()):
            try:
                records = yield from self._reader.reading(replay.offset, PIECE, end)
            except DamagedData as error:
                if (damage := self._integrity.damage_of(error)) is None:
                    raise
                if gap := range(max(replay.offset, damage.start.offset), damage.end.offset):
                    replay.states.skip(gap)
                replay.offset = damage.end.offset
                yield RECORD
                continue
            if not records:  # compaction has removed the rest
                replay.offset = end
            for batch in batches(records):
                yield self._apply(replay, batch, records)

    def _apply(self, replay: _Replay, batch: Batch, records: Buffer) -> int:
        cost = correct_max_timestamp(records, batch)
        replay.states.observe(batch, records)
        replay.states.last_stable_offset(self._local.high_watermark)  # drops the transactions whose end is committed
        replay.offset = batch.next_offset
        return cost + check_cost(batch.size)
