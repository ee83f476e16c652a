"""The drill of a damaged log: files of a stopped log change or vanish, and then it is opened and surveyed.

* Below the recovery point, the log keeps its offsets. A survey names the damaged batches and no others, and the others stay readable.
* Above it, the log ends at the damage, and the intact batches behind that are set aside.
* The loss of a synced end is remembered, also after another start.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from support.drills.expecting import expect, fail
from support.drills.storage.history import History
from support.drills.storage.memory import MemoryDisk
from tautolog.common.steps import finish
from tautolog.core.log import aside, checkpoint
from tautolog.core.log.config import LogConfig
from tautolog.core.log.dropping import StillThere
from tautolog.core.log.integrity import DamagedData, Watch
from tautolog.core.log.log import Log
from tautolog.core.log.segment import INDEX, TIMEINDEX
from tautolog.core.log.survey import surveying
from tautolog.core.runtime.ports import Instant, StorageError
from tautolog.core.runtime.timers import Action
from tautolog.invariants.logs import Entry
from tautolog.protocol.records.batch import HEADER_SIZE, assign, parse
from tautolog.protocol.records.record import build
from tautolog.protocol.records.timestamps import mend
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_FOLDER: Final = f"drill-0@{'A' * 22}"
_NOW: Final = Instant(0, 1_000_000)


class DamagedLogDrill:
    """One drill. `_places` has the file and the position of each batch."""

    def __init__(self, stream: Stream) -> None:
        scripts = [self._spoil, self._lose_segment, self._spoil, self._spoil_tail, self._lose_end, self._spoil_twice]
        scripts += [
            self._cut_damage,
            self._spoil_last,
            self._spoil_index,
            self._shorten,
            self._go_back,
            self._spoil_nested,
        ]
        self._script = stream.pick(scripts)
        self._stream, self._disk = stream, MemoryDisk()
        self._unsynced: list[Action] = []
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

    def _open(self, *, kept_data: bool = True) -> None:
        self._disk.sync_all()
        self._unsynced.clear()
        watch = Watch()
        watch.sets_aside, watch.kept_data = True, kept_data
        self._log = Log(self._disk, _FOLDER, self._config, lambda *_: None, self._unsynced.append, watch=watch)
        finish(self._log.opening(_NOW, restorable=True))

    def _sync(self) -> None:
        while self._unsynced:
            self._disk.sync_all()
            self._unsynced.pop(0)()

    def _append(self, segments: int) -> None:
        log, history, stream = self._log, self._history, self._stream
        while len(log.segments) < segments or log.segments[-1].size < 250:
            epoch = max(log.epochs.latest, 0) + (stream.below(6) == 0)
            entry = history.write(stream, stream.pick([-1, 0, 1]), offset=history.end, epoch=epoch, now_ms=_NOW.wall_ms)
            mend(entry.data, entry.batch)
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
        path, position = self._places[entry]
        if self._stream.below(4) == 0:  # no checksum covers the leader epoch
            self._disk.rot(path, position + 13)
            self._check([entry])
            return
        self._flip(entry)
        if self._stream.below(2):
            self._disk.remove(self._places[entry][0].removesuffix(".log") + INDEX)
        self._check([entry])

    def _spoil_twice(self) -> None:
        """Each range keeps its own borders, also while the other one is surveyed."""
        entries = list(self._places)
        first = self._stream.below(len(entries) - 3)
        damaged = [entries[first], entries[first + self._stream.between(2, 3)]]
        for path, position in map(self._places.__getitem__, damaged):
            self._disk.rot(path, position + HEADER_SIZE)
        self._check(damaged)

    def _spoil_nested(self) -> None:
        """One wrong read is no damage, and a batch inside a value does not end a damaged range."""
        self._open()
        log, history, self._disk.misreads = self._log, self._history, True
        expect("the unreadable batches after one wrong read", self._unreadable(log.end_offset), [], Guarantee.READS)
        data = bytearray()
        for _ in range(2):
            data = build([(None, bytes(data))], timestamp=_NOW.wall_ms)
            assign(data, parse(data), history.end, log.epochs.latest)
        history.add(entry := Entry(parse(data), data, "", 0))
        log.append(data, [entry.batch], _NOW)
        self._disk.rot(log.segments[-1].log_path, log.segments[-1].size - len(data) + 18)
        self._survey([entry])

    def _shorten(self) -> None:
        """A complete segment loses its end, perhaps at the border of a batch."""
        path = self._stream.pick(self._log.segments[:-1]).log_path
        lost = [entry for entry, place in self._places.items() if place[0] == path][-self._stream.between(1, 2) :]
        self._disk.truncate(path, self._places[lost[0]][1] + self._stream.pick([0, 0, 30]))
        self._check(lost)

    def _spoil_index(self) -> None:
        """A wrong index is no damage of the records. A survey builds it again."""
        path = self._stream.pick(self._log.segments[:-1]).path(self._stream.pick([INDEX, TIMEINDEX]))
        if content := self._disk.files.get(path):
            self._disk.rot(path, 7)
            self._open()
            self._survey([])
            self._sync()
            expect("the index after a survey", self._disk.files.get(path), content, Guarantee.READS)

    def _cut_damage(self) -> None:
        """A truncation right before or after a damaged batch is exact, and the log remembers only the damage that it still has."""
        entries = list(self._places)
        number = self._stream.between(1, len(entries) - 2)
        path, position = self._places[entries[number]]
        self._disk.rot(path, position + HEADER_SIZE)
        self._open()
        self._survey([entries[number]])
        for end, count in ((entries[number].end, 1), (entries[number].base, 0)):
            self._log.truncate(end)
            self._sync()
            found = self._log.end_offset, self._log.size_bytes, len(self._log.integrity.unrepaired)
            size = sum(len(one.data) for one in self._history.between(0, end))
            expect("the end, the size and the damage after a truncation", found, (end, size, count), Guarantee.READS)

    def _go_back(self) -> None:
        """An emptied log returns to earlier offsets only when no crash can bring its old segments back."""
        self._open()
        log = self._log
        offset = self._stream.pick([0, log.segments[-1].base_offset])
        log.restart_at(log.end_offset)
        with suppress(StillThere):
            log.restart_at(offset)
            fail("a log goes back while its old segments are on the disk", Guarantee.REPLICAS_AGREE)
        self._sync()
        log.restart_at(offset)
        self._open()
        expect(
            "the offsets of an emptied log",
            (self._log.start_offset, self._log.end_offset),
            (offset, offset),
            Guarantee.REPLICAS_AGREE,
        )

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
        log = self._log
        offsets = log.start_offset, log.end_offset, log.lost_end.offset
        expect("the start, the end and the lost end", offsets, (0, self._history.end, 0), Guarantee.LAST_COPY)
        expect("the list of unreadable batches", self._unreadable(damaged[0].base), [], Guarantee.READS)
        self._read_in_order(damaged[0].base)
        self._survey(damaged)
        log.integrity.store()
        self._open()
        remembered = damaged[0].base in self._log.integrity.suspicions
        expect("whether a start remembers damage", remembered, True, Guarantee.NO_SILENT_LOSS)  # a result

    def _survey(self, damaged: list[Entry]) -> None:
        log, bases, ends = self._log, {one.base for one in damaged}, {one.end for one in damaged}
        offset, expected = 0, list(zip(sorted(bases - ends), sorted(ends - bases), strict=True))
        while offset < log.end_offset:
            offset = finish(surveying(log.integrity, offset, self._stream.pick([1, 10_000]))).next_offset
        for offset in sorted(bases | ends | {max(one - 1, 0) for one in bases}):
            finish(surveying(log.integrity, min(offset, log.end_offset - 1), 1))
            found = [(one.start.offset, one.end.offset) for one in log.integrity.unrepaired]
            expect("the damage", found, expected, Guarantee.NO_SILENT_LOSS)
        expect("the list of unreadable batches", self._unreadable(log.end_offset), damaged, Guarantee.READS)

    def _read_in_order(self, damaged: int) -> None:
        """A consumer gets all records before the damage, and then an error, which leaves a suspicion."""
        log, offset, data = self._log, 0, b""
        with suppress(DamagedData):
            for _ in self._places:
                data += log.read(offset, self._stream.pick([1, 300, 9000]), log.end_offset, at_least_one=True)
                offset = log.read_end
        found = offset, damaged in log.integrity.suspicions, data
        expected = damaged, True, b"".join(one.data for one in self._history.between(0, damaged))
        expect("the result of reads up to damage", found, expected, Guarantee.READS)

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
        self._disk.sync_all()
        self._disk.fails_in = self._stream.below(3)
        with suppress(StorageError):
            self._open()
        self._disk.power_cut()
        for _ in range(2):
            self._open()
            expect("the end of the log", self._log.end_offset, entries[number].base, Guarantee.READS)
            cuts = aside.entries(self._disk)
            found = [(one.first_offset, one.end_offset, one.acknowledged) for one in cuts]
            expect("the cut", found, [(entries[number].base, self._history.end, True)], Guarantee.LAST_COPY)
            if aside.new_folder(self._disk, _FOLDER, _NOW.wall_ms) == cuts[0].folder:
                fail("a second cut at the same time would overwrite the first", Guarantee.LAST_COPY)
            inside = cuts[0]._replace(first_offset=self._history.end - 1)
            expect(
                "the number of batches aside from the last offset on",
                len(list(aside.batches(self._disk, inside))),
                1,
                Guarantee.LAST_COPY,
            )
            kept = [batch.base_offset for batch, _ in aside.batches(self._disk, cuts[0])]
            expect("the batches aside", kept, [one.base for one in entries[number + 1 :]], Guarantee.LAST_COPY)

    def _spoil_last(self) -> None:
        """A batch that was written whole may have been acknowledged, but a torn one was not. A wrong offset makes no log longer."""
        end, path, size = self._history.end, self._log.segments[-1].log_path, self._log.segments[-1].size
        files, data = dict(self._disk.files), b""
        for offset in (end, end + 1):
            batch = build([(None, b"value")], timestamp=_NOW.wall_ms)
            assign(batch, parse(batch), offset, self._log.epochs.latest)
            data += batch
        whole = data[: len(data) // 2]
        with_hole = whole[:-4] + bytes(4)
        for tail, position, kept_data, is_lost, cuts in (
            (whole, HEADER_SIZE, True, True, 0),
            (whole, HEADER_SIZE, False, True, 0),
            (whole, self._stream.between(8, 11), True, True, 0),
            (whole[:-1], 20, True, False, 0),
            (with_hole, 20, False, False, 0),
            (with_hole, 20, True, True, 0),
            (whole, 6, True, False, 1),
            (whole, 7, True, False, 1),
            (data, 6, True, False, 1),
        ):
            self._disk.files = files | {path: files[path] + tail}
            # In the last byte of the offset, the change lowers it.
            self._disk.rot(path, size + position, end & -end & 0xFF if position == 7 else 64)
            self._open(kept_data=kept_data)
            found = self._log.end_offset, self._log.lost_end.offset > end, len(aside.entries(self._disk))
            expect("the end, whether more is lost, and the cuts", found, (end, is_lost, cuts), Guarantee.NO_SILENT_LOSS)
            expect(
                "the end of the acknowledged records aside",
                self._log.lost_end.set_aside_to,
                end + len(tail) // len(whole) if cuts else 0,
                Guarantee.LAST_COPY,
            )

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
