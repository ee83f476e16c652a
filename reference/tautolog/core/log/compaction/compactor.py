"""Runs the rounds of compaction in one log: begins a round, pauses it for syncs, and stops it when the log or its configs change."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable
from contextlib import suppress

import attrs

from tautolog.core.errors import require
from tautolog.core.log.checkpoints.writer import Checkpoints
from tautolog.core.log.compaction.cleaner import Cleaner
from tautolog.core.log.compaction.rounds import WAIT, Due, Round, Stopped, choose
from tautolog.core.log.compaction.swap import Swaps
from tautolog.core.log.corruption.integrity import Integrity
from tautolog.core.log.segments.local import LocalLog
from tautolog.core.log.segments.segment import MAX_OFFSET
from tautolog.core.runtime.jumps import Expiry
from tautolog.core.runtime.ports import Instant, StorageError
from tautolog.core.runtime.slices import Work
from tautolog.protocol.records.errors import RecordsError


@attrs.define(eq=False)
class RunningRound:
    """A round that has begun. `rules` are the configs of that moment that say which records it may remove."""

    steps: Round
    rules: tuple[bool, int, int]
    awaits_sync: bool = False

    def synced(self) -> None:
        """Let the round continue."""
        self.awaits_sync = False


@attrs.define(eq=False, slots=False)
class Compactor:
    """The compaction of one log, with at most one round at a time."""

    _local: LocalLog
    _integrity: Integrity
    _checkpoints: Checkpoints
    _swaps: Swaps
    _round: RunningRound | None = None
    is_suspended: bool = False
    uncleanable: bool = False
    """Whether a round has met records that it cannot rewrite. Another round would fail in the same way."""
    purged_to: int = 0
    """Below this offset, the last round has left no tombstone or marker that still waits for its removal."""
    leader_purged_to: int = 0
    """The leader's `purged_to`. A follower removes only the tombstones below it."""

    @property
    def is_running(self) -> bool:
        """Whether a round has begun and not ended."""
        return self._round is not None

    @property
    def awaits_sync(self) -> bool:
        """Whether the round cannot continue before the next sync has ended."""
        return self._round is not None and self._round.awaits_sync

    def cleaning(
        self,
        now: Instant,
        all_in_sync: Callable[[], bool] = lambda: True,
        purge_to: int | None = None,
        due: Due | None = None,
    ) -> Work:
        """Continue the current round, or begin one, until it ends, `awaits_sync`, or is stopped.

        A new round removes tombstones and markers only below `purge_to`, and only if `all_in_sync` says that each replica has all
        committed records. With `due`, it removes only what it could have removed at that earlier moment.
        """
        if self.awaits_sync:
            return
        config = self._local.config
        rules = config.compacts, config.min_compaction_lag_ms, config.delete_retention_ms
        if self._round is None:
            steps = self._steps(now, all_in_sync, purge_to, due or Due(Expiry(now.wall_ms), MAX_OFFSET))
            self._round = RunningRound(steps, rules)
        try:
            # A round waits before each swap, so this check is enough to remove nothing by former configs (KAFKA-12840).
            # A swap that has begun goes on, because there may be no next round to complete it.
            if rules == self._round.rules or self._swaps.is_unfinished:
                yield from self._continuing(self._round)
            else:
                self.stop()
        except (StorageError, RecordsError) as error:
            self.uncleanable = isinstance(error, RecordsError)
            self._local.report("warning", f"{self._local.folder}: compaction stopped: {error}")

    def _continuing(self, current: RunningRound) -> Work:
        while self._round is current:
            cost = None
            try:
                cost = next(current.steps, None)
            finally:
                if cost is None:  # it has ended or failed
                    self._round = None
            if cost == WAIT:
                current.awaits_sync = True
                self._local.when_durable(current.synced)
                return
            if cost is not None:
                yield cost

    def _steps(self, now: Instant, all_in_sync: Callable[[], bool], purge_to: int | None, due: Due) -> Round:
        """One round. It changes only segments below the recovery point, so each record that supersedes another one is durable."""
        local, checkpoints = self._local, self._checkpoints
        expiry = due.expiry.at_most(now.wall_ms)
        if self.is_suspended or self._integrity.unrepaired or local.is_provisional:
            return
        yield from self._swaps.finishing()
        if not local.config.compacts or self.uncleanable:
            return
        if local.active is not None and checkpoints.written.segment < local.active.base_offset:
            yield from checkpoints.beginning()
            yield WAIT
        chosen = yield from choose(
            local.segments[: bisect_right(local.base_offsets, checkpoints.written.segment)],
            local.config,
            cleaned_to=local.cleaned_to,
            last_stable_offset=min(local.producers.last_stable_offset(local.high_watermark), due.end_offset),
            expiry=expiry,
        )
        if not chosen:
            return
        require(chosen == local.segments[: len(chosen)], "a round stops when its segments change", local.folder)
        require(chosen[-1] is not local.active, "compaction leaves the active segment alone", local.folder)
        purge_to = (local.end_offset if purge_to is None else purge_to) if all_in_sync() else 0
        cleaner = Cleaner(local, self._integrity, self._swaps, chosen, now.wall_ms, expiry, purge_to)
        yield from cleaner.run()
        # An aborted transaction without records is forgotten, also in the snapshots. A later round can then remove its marker.
        if any(aborted.last_offset in cleaner.without_records for aborted in local.producers.aborted):
            local.snapshots.forget_aborted(cleaner.without_records)
            local.producers.forget_aborted(cleaner.without_records)
        local.cleaned_to, self.purged_to = cleaner.cleaned_to, min(cleaner.cleaned_to, cleaner.purged_to)
        checkpoints.write()

    def stop(self) -> None:
        """Stop the current round. The next one completes or repeats its work."""
        stopped, self._round = self._round, None
        if stopped is not None:
            with suppress(Stopped):
                stopped.steps.throw(Stopped())

    def suspend(self) -> None:
        """Run no round until `resume`, because a repair uses the files."""
        self.is_suspended = True
        self.stop()

    def resume(self) -> None:
        """Allow rounds again."""
        self.is_suspended = False

    def clean_again_from(self, offset: int) -> None:
        """Count the records from `offset` on as dirty, because a repair may have brought back older values of their keys."""
        if self._local.config.compacts and offset < self._local.cleaned_to:
            self._local.cleaned_to = offset
            self._checkpoints.write()

    def check_invariants(self) -> None:
        """Compaction and a repair write files of the same names."""
        require(not (self.is_suspended and self.is_running), "no round of compaction runs during a repair")
