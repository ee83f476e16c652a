"""The background check: reads all logs of this broker slowly, so that damage is found while another replica still has a good copy.

A pass takes one partition after the other, at `log.scrub.bytes.per.second`. The next one begins `log.scrub.interval.ms` after it has
begun. Between passes, the check costs one timer.

For the rate, each batch counts as `BATCH_BYTES` more than its size, and each file as `FILE_BYTES` more.
"""

from __future__ import annotations

from collections import deque
from contextlib import suppress
from typing import Final

from tautolog.common.steps import ENTRY, Steps
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.log.corruption.survey import surveying
from tautolog.core.log.log import Log
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.replicas import Replicas
from tautolog.core.quorum.quorum import Quorum
from tautolog.core.repair.metadata import MetadataRepair
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.timers import TimerName
from tautolog.protocol.topic_partition import TopicPartition

RATE: Final = "log.scrub.bytes.per.second"
INTERVAL: Final = "log.scrub.interval.ms"

PERIOD_MS: Final = 30_000
"""Appended data needs no check for one to two such periods. It is still in the page cache, and was checked when it arrived."""
TURN_MS: Final = 250
"""One turn of the check reads as many bytes as the configured rate allows in this time."""
LOOK_MS: Final = 5000
"""The longest pause, so that a change of the configs has an effect soon."""
BATCH_BYTES: Final = 512
FILE_BYTES: Final = 32 << 10
"""What a batch and a file count in addition to their bytes, because small ones cost more time than their size says."""
_PIECE: Final = 1 << 20


class Scrubber:
    """Checks the logs of `replicas` and of `quorum`. `passes` and `checked_bytes` count since the start."""

    def __init__(
        self, runtime: Runtime, metadata: Metadata, config: BrokerConfig, replicas: Replicas, quorum: Quorum
    ) -> None:
        self._runtime = runtime
        self._config = config
        self._metadata = metadata
        self._replicas = replicas
        self._partitions = replicas.partitions
        self._watch = replicas.watch
        self._left: deque[TopicPartition] = deque()
        self._began_ms: int | None = None
        self._in_pass = False
        self._log: Log | None = None
        self._offset = self._end_offset = 0
        self._of_metadata = MetadataRepair(runtime, quorum)
        self.passes = self.checked_bytes = 0

    def start(self) -> None:
        self._next_period()
        self._look_after(min(map(self._config.get_int, ("log.initial.task.delay.ms", INTERVAL))))

    def _next_period(self) -> None:
        self._runtime.after(PERIOD_MS, self._next_period)
        self._watch.period = self._runtime.now.monotonic_ms // PERIOD_MS

    def _look_after(self, delay_ms: int) -> None:
        self._runtime.after(delay_ms, self._look, TimerName.SCRUBBING)

    def _look(self) -> None:
        now_ms, rate = self._runtime.now.monotonic_ms, self._config.get_int(RATE)
        wait_ms = (
            0 if self._in_pass or self._began_ms is None else self._began_ms + self._config.get_int(INTERVAL) - now_ms
        )
        is_broker = "broker" in self._config.get_list("process.roles")
        if not self._in_pass and is_broker and (not self._metadata.loaded or self._replicas.opening):
            wait_ms = max(wait_ms, TURN_MS)  # the pass would miss the logs that are not open yet
        if not rate or wait_ms > 0:
            self._look_after(min(wait_ms, LOOK_MS) if rate else LOOK_MS)
        else:
            self._runtime.slices.start("the background check of logs", self._turn(rate), self._failed)

    def _failed(self) -> None:
        self._log = None
        self._look_after(LOOK_MS)

    def _turn(self, rate: int) -> Work:
        spent, budget = 0, max(rate * TURN_MS // 1000, 1)
        if not self._in_pass:
            self._in_pass, self._began_ms = True, self._runtime.now.monotonic_ms
            self._left.extend(self._partitions)
            # A broker that restarts before the end of each pass must not check the same partitions each time.
            self._left.rotate(self._runtime.now.wall_ms % max(len(self._left), 1))
            spent = yield from self._of_metadata.checking()
        while spent < budget and (self._log is not None or self._left):
            yield ENTRY
            if self._log is None:
                partition = self._partitions.get(self._left.popleft())
                if partition is not None and partition.log.segments:
                    self._log, self._offset, self._end_offset = partition.log, 0, partition.log.end_offset
            else:
                spent += yield from self._checking(self._log, min(budget - spent, _PIECE))
        if self._log is None and not self._left:
            self._in_pass = False
            self.passes += 1
        self._look_after(max(spent * 1000 // rate, 1))

    def _checking(self, log: Log, max_bytes: int) -> Steps[int]:
        """Check the next part of a log, and return what it counts for the rate."""
        offset, version = max(self._offset, log.start_offset), log.version
        if not log.segments or offset >= min(self._end_offset, log.end_offset) or log.repair.in_progress:
            self._log = None  # a log that was closed has no segments
            return 0
        segment = log.integrity.segment_of(offset)
        self._offset, spent = log.integrity.end_of(segment), FILE_BYTES  # if the disk refuses new indexes
        steps = surveying(log.integrity, offset, max_bytes)
        with suppress(StorageError):
            try:
                while log.version == version and not log.repair.in_progress:
                    yield next(steps)
                self._offset = offset
            except StopIteration as end:
                self._offset, size, batches = end.value
                self.checked_bytes += size
                spent += size + batches * BATCH_BYTES
        if log.integrity.unrepaired:
            self._watch.suspected(log.folder)
        return spent
