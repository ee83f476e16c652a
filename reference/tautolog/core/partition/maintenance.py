"""Periodic work on the logs of this broker: retention, compaction and checkpoints.

The work runs in short steps between the requests. This module decides when; `tautolog.core.log` decides what to
delete or compact.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.log.work import RecoveryWork
from tautolog.core.partition.partition import Partition
from tautolog.core.ports import Instant, StorageError
from tautolog.core.timers import Timers

COMPACTION_SLICE_MS: Final = 10
"""The pause between two slices of compaction, in which requests are served."""


class Maintenance:
    """Maintains the logs of `partitions`.

    `now()` returns the time of this step. `work` counts how much a recovery would have to read.
    """

    def __init__(
        self,
        partitions: Mapping[tuple[str, int], Partition],
        timers: Timers,
        config: BrokerConfig,
        now: Callable[[], Instant],
        report: Callable[[str, str], None],
        work: RecoveryWork,
    ) -> None:
        self._partitions = partitions
        self._timers = timers
        self._config = config
        self._now = now
        self._report = report
        self._work = work

    def start(self) -> None:
        """Set the timers."""
        config = self._config
        self._every("log.retention.check.interval.ms", self._retain, first=config.get_int("log.initial.task.delay.ms"))
        self._every("log.flush.offset.checkpoint.interval.ms", self._work.reduce)
        if config.get_bool("log.cleaner.enable"):
            self._after(config.get_int("log.cleaner.backoff.ms"), self._compact)

    def _after(self, delay_ms: int, action: Callable[[], None]) -> None:
        self._timers.at(self._now().monotonic_ms + delay_ms, action)

    def _every(self, interval: str, work: Callable[[], None], first: int | None = None) -> None:
        """Repeat `work`. The broker config `interval` has the time between two runs."""
        delay_ms = self._config.get_int(interval)

        def again() -> None:
            work()
            self._every(interval, work)

        self._after(delay_ms if first is None else min(first, delay_ms), again)

    def _retain(self) -> None:
        for partition in self._partitions.values():
            try:
                partition.log.retain(self._now())
            except StorageError as error:
                self._report("warning", f"{partition.log.folder}: old segments remain: {error}")

    def _compact(self, unfinished: list[Partition] | None = None) -> None:
        """Run one slice of compaction in each log that needs it. Unfinished logs get the next slice after a short pause."""
        wanted = [p for p in self._partitions.values() if p.log.config.compacts] if unfinished is None else unfinished
        more = []
        for partition in wanted:
            if self._partitions.get((partition.topic, partition.index)) is not partition:
                continue  # the partition was deleted in the meantime
            try:
                if partition.log.compact(self._now()):
                    more.append(partition)
            except StorageError as error:
                self._report("warning", f"{partition.log.folder} was not compacted: {error}")
        if more:
            self._after(COMPACTION_SLICE_MS, lambda: self._compact(more))
        else:
            # with 0, the timer would be due again in this step, and the step would never end
            self._after(max(1, self._config.get_int("log.cleaner.backoff.ms")), self._compact)
