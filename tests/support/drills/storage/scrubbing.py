"""The drill of the background check: each pass reads each byte of each log at its rate, and damage anywhere is found and repaired in time."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, Final

from support.drills.expecting import expect, fail
from support.drills.storage.history import History
from support.drills.storage.repairing import RepairingNode
from tautolog.core.log.config import LogConfig
from tautolog.core.log.integrity import Watch
from tautolog.core.log.log import Log
from tautolog.core.repair import repairs, scrubber
from tautolog.protocol.records.batch import HEADER_SIZE
from tautolog.protocol.records.control import ControlType, EndMarker, build_end_marker
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_INTERVAL_MS: Final = 20_000


class ScrubDrill(RepairingNode):
    """One drill. It has more partitions than repairs run at once, and it is also its `Replicas` and its `Quorum`."""

    def __init__(self, stream: Stream) -> None:
        self._rate = stream.pick([100_000, 1 << 30])
        super().__init__(
            stream,
            {
                scrubber.RATE: self._rate,
                scrubber.INTERVAL: _INTERVAL_MS,
                "process.roles": "broker",
                "log.initial.task.delay.ms": 0,
            },
        )
        self.opening, self.metadata.loaded = True, True
        self._history = History(0, 0)
        for _ in range(5):
            self._history.write(stream, -1, offset=self._history.end, epoch=0, now_ms=self.now.wall_ms)
        self.source = self._filled("other", Watch())
        self.log = SimpleNamespace(
            files=self._filled("metadata", Watch()), watch=Watch(), snapshot=SimpleNamespace(offset=0), snapshot_bytes=0
        )

    def _filled(self, folder: str, watch: Watch) -> Log:
        log = self.open(folder, LogConfig(index_interval_bytes=0), watch)
        for place, entry in enumerate(self._history.entries):
            log.append(entry.data, [entry.batch], self.now)
            if place == 2:
                log.roll(self.now)
        log.high_watermark = log.end_offset
        return log

    def write_snapshot_now(self) -> None:
        """See `Quorum.write_snapshot_now`. The new snapshot has a header and a footer, and replaces all records."""
        marker = build_end_marker(EndMarker(ControlType.COMMIT, 0), timestamp=0, producer_id=0, producer_epoch=0)
        self.log.snapshot = SimpleNamespace(offset=1, path=f"metadata/{self.now_ms}.checkpoint")
        self.disk.append(self.log.snapshot.path, marker * 2)
        self.log.files.delete_before(self.log.files.end_offset)

    def drill(self) -> None:
        """Raises `CheckFailed`."""
        own: Any = self
        part = scrubber.Scrubber(self, self.metadata, self.config, own, own)
        part.start()
        self.run(1000)
        logs = [self._filled(f"own-{index}", self.watch) for index in range(repairs.AT_ONCE + 1)]
        for index, log in enumerate(logs):
            self.add(log, index)
        self.opening = False
        self.run(2000)
        expect("whether a pass has ended early", part.passes, self._rate > 100_000, Guarantee.LIMITS)
        self.run(_INTERVAL_MS - 3000)
        expect(
            "the work of one interval",
            (part.passes, part.checked_bytes),
            (1, sum(one.size_bytes for one in logs)),
            Guarantee.NO_SILENT_LOSS,
        )
        for passes in (2, 3):
            self._spoil_all(logs)
            expect("the number of passes", part.passes, passes, Guarantee.NO_SILENT_LOSS)
        expect(
            "the number of repairs",
            (self.repairs.found, self.repairs.repaired),
            (2 * len(logs),) * 2,
            Guarantee.DESCRIPTIONS,
        )
        self.run(scrubber.PERIOD_MS)
        expect(
            "the start of the recent data, a minute later,", logs[0].unchecked_from, logs[0].end_offset, Guarantee.READS
        )

    def _spoil(self, log: Log) -> str:
        segment = self.stream.pick(log.segments)
        self.disk.rot(segment.log_path, self.stream.pick([HEADER_SIZE, segment.size - 1]))
        return segment.log_path

    def _spoil_all(self, logs: list[Log]) -> None:
        before, paths = dict(self.disk.files), list(map(self._spoil, logs))
        snapshot, of_metadata = self.log.snapshot, ""
        if not snapshot.offset:
            of_metadata = self._spoil(self.log.files)
        elif self.stream.below(2):
            self.disk.rot(snapshot.path, HEADER_SIZE)
        else:
            self.disk.truncate(snapshot.path, self.disk.size(snapshot.path) // 2)
        self.run(_INTERVAL_MS)
        left = [path for path in paths if self.disk.files[path] != before[path]]
        expect(
            "the damaged files and the problems after a pass",
            (left, self.problems.now()),
            ([], []),
            Guarantee.NO_SILENT_LOSS,
        )
        if self.log.snapshot is snapshot or of_metadata in self.disk.files:
            fail("damaged metadata stays on the disk", Guarantee.METADATA_SURVIVES)
