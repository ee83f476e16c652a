"""The drill of a damaged log: files of a stopped log change or vanish, and then it is opened and surveyed.

* Below the recovery point, the log keeps its offsets. A survey names the damaged batches and no others, and the others stay readable.
* Above it, the log ends at the damage, and the intact batches behind that are set aside.
* The loss of a synced end is remembered, also after another start.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from tautolog.campaign.swarm.drills.expecting import expect
from tautolog.campaign.swarm.drills.storage.history import History
from tautolog.common.steps import finish
from tautolog.core.log import aside, checkpoint
from tautolog.core.log.config import LogConfig
from tautolog.core.log.integrity import DamagedData, Watch
from tautolog.core.log.log import Log
from tautolog.core.log.segment import INDEX
from tautolog.core.log.survey import surveying
from tautolog.core.runtime.ports import Instant
from tautolog.invariants.logs import Entry
from tautolog.protocol.records.batch import HEADER_SIZE
from tautolog.sim.choices import Stream
from tautolog.sim.disk import SimDisk
from tautolog.sim.guarantees import Guarantee

_FOLDER: Final = f"drill-0@{'A' * 22}"
_NOW: Final = Instant(0, 1_000_000)


class DamagedLogDrill:
    """One drill. `_places` has the file and the position of each batch."""

    def __init__(self, stream: Stream) -> None:
        self._script = stream.pick([self._spoil, self._lose_segment, self._spoil, self._spoil_tail, self._lose_end])
        self._stream, self._disk = stream, SimDisk(stream)
        policy = ("compact",) if self._script == self._lose_segment and stream.below(2) else ("delete",)
        self._config = LogConfig(policy, segment_bytes=600, index_interval_bytes=stream.pick([0, 150, 4096]))
        self._history = History(0, 0)
        self._places: dict[Entry, tuple[str, int]] = {}

    def run(self) -> None:
        """Raises `CheckFailed`."""
        self._open()
        self._append(4)
        self._log.high_watermark = self._log.end_offset
        self._log.prepare_close()
        self._log.close()
        self._script()

    def _open(self) -> None:
        self._disk.sync_all()
        self._disk.close()
        self._disk.open()
        watch = Watch()
        watch.sets_aside = watch.kept_data = True
        self._log = Log(self._disk, _FOLDER, self._config, lambda *_: None, lambda _action: None, watch=watch)
        finish(self._log.opening(_NOW, restorable=True))

    def _append(self, segments: int) -> None:
        log, history, stream = self._log, self._history, self._stream
        while len(log.segments) < segments or log.segments[-1].size < 250:
            epoch = max(log.epochs.latest, 0) + (stream.below(6) == 0)
            entry = history.write(stream, stream.pick([-1, 0, 1]), offset=history.end, epoch=epoch, now_ms=_NOW.wall_ms)
            log.append(entry.data, [entry.batch], _NOW)
            self._places[entry] = log.segments[-1].log_path, log.segments[-1].size - len(entry.data)
        self._disk.sync_all()

    def _flip(self, entry: Entry) -> None:
        """Change the offset, the length, the magic byte, the checksum or a record."""
        path, position = self._places[entry]
        at = self._stream.pick([3, 10, 16, 18, self._stream.between(HEADER_SIZE, len(entry.data) - 1)])
        self._disk.rot(path, position + at, 1 << self._stream.below(7))

    def _spoil(self) -> None:
        entry = self._stream.pick(list(self._places)[self._stream.pick([0, -2]) :])
        self._flip(entry)
        if self._stream.below(2):
            self._disk.remove(self._places[entry][0].removesuffix(".log") + INDEX)
        self._check([entry])

    def _lose_segment(self) -> None:
        """Neither retention nor the cleaner may be blamed for the gap."""
        number = self._stream.below(3 if self._config.compacts else 1)
        path = self._log.segments[number].log_path
        self._disk.remove(path)
        if not number and self._stream.below(2):
            self._disk.remove(f"{_FOLDER}/{checkpoint.FILE}")
            self._open()
            offsets = self._log.start_offset, self._log.end_offset
            expect("the offsets without a checkpoint", offsets, (0, self._history.end), Guarantee.LAST_COPY)
        self._check([entry for entry, place in self._places.items() if place[0] == path])

    def _check(self, damaged: list[Entry]) -> None:
        self._open()
        log, offset = self._log, 0
        offsets = log.start_offset, log.end_offset, log.lost_end.offset
        expect("the start, the end and the lost end", offsets, (0, self._history.end, 0), Guarantee.LAST_COPY)
        expect("the list of unreadable batches", self._unreadable(damaged[0].base), [], Guarantee.READS)
        while offset < log.end_offset:
            offset = finish(surveying(log.integrity, offset, self._stream.pick([1, 10_000]))).next_offset
        found = [(one.start.offset, one.end.offset) for one in log.integrity.unrepaired]
        expect("the damage", found, [(damaged[0].base, damaged[-1].end)], Guarantee.NO_SILENT_LOSS)
        expect("the list of unreadable batches", self._unreadable(log.end_offset), damaged, Guarantee.READS)
        log.integrity.store()
        self._open()
        remembered = damaged[0].base in self._log.integrity.suspicions
        expect("whether a start remembers damage", remembered, True, Guarantee.NO_SILENT_LOSS)  # noqa: FBT003  # a result

    def _unreadable(self, below: int) -> list[Entry]:
        left = self._history.between(0, below)
        for entry in left.copy():
            with suppress(DamagedData):
                data = bytes(self._log.read(entry.base, 1, self._log.end_offset, at_least_one=True))
                expect(f"the batch at offset {entry.base}", data, entry.data, Guarantee.READS)
                left.remove(entry)
        return left

    def _spoil_tail(self) -> None:
        synced = len(self._places)
        self._append(len(self._log.segments) + 2)
        entries = list(self._places)
        number = self._stream.between(synced, len(entries) - 2)
        path, position = self._places[entries[number]]
        self._disk.rot(path, position + HEADER_SIZE, 4)
        for _ in range(2):
            self._open()
            expect("the end of the log", self._log.end_offset, entries[number].base, Guarantee.READS)
            cuts = aside.entries(self._disk)
            found = [(one.first_offset, one.end_offset, one.acknowledged) for one in cuts]
            expect("the cut", found, [(entries[number].base, self._history.end, True)], Guarantee.LAST_COPY)
            kept = [batch.base_offset for batch, _ in aside.batches(self._disk, cuts[0])]
            expect("the batches aside", kept, [one.base for one in entries[number + 1 :]], Guarantee.LAST_COPY)

    def _lose_end(self) -> None:
        segments = self._log.segments[self._stream.below(4) :]
        for segment in segments:
            self._disk.remove(segment.log_path)
        end = segments[0].base_offset
        for _ in range(2):
            self._open()
            found = self._log.start_offset, self._log.end_offset, self._log.lost_end.offset
            expect("the start, the end and the lost end", found, (0, end, self._history.end), Guarantee.NO_SILENT_LOSS)
            self._log.prepare_close()  # the new checkpoint no longer shows the loss
            self._log.close()
        for entry in self._history.between(end, self._history.end):
            self._log.append(entry.data, [entry.batch], _NOW)
        self._open()
        expect("the lost end, after the records are back,", self._log.lost_end.offset, 0, Guarantee.PROGRESS)
