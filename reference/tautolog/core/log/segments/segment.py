"""One segment of a log: a file with batches, and its two indexes.

The file is named after the segment's base offset. In a compacted log, the first record may have a higher offset.

`note` is called for each batch, after an append or during a recovery, and updates the indexes. The indexes of older
segments are read when they are used, and freed when they are no longer used. Missing or corrupt indexes are rebuilt.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from struct import Struct
from typing import Final, TypeAlias

import attrs

from tautolog.common.steps import FILE, RECORD, Steps, bytes_cost, finish
from tautolog.core.log.segments.index import OFFSET_ENTRY, TIME_ENTRY, OffsetIndex, TimeIndex
from tautolog.core.log.segments.scan import scan
from tautolog.core.runtime.disk_reads import DiskIterator, awaiting_disk
from tautolog.core.runtime.ports import Storage, StorageError
from tautolog.core.runtime.slices import Work
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import HEADER, HEADER_SIZE, MAGIC, Batch
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.timestamps import correct_max_timestamp, has_doubtful_timestamp

Report: TypeAlias = Callable[[str, str], None]
Found: TypeAlias = tuple[int, Batch, Buffer]
"""As in `scan`: the position in the file, the header, and the buffer for `batch.position`."""
_Filter: TypeAlias = Callable[[Iterator[Found]], Iterator[Found]]

LOG: Final = ".log"
INDEX: Final = ".index"
TIMEINDEX: Final = ".timeindex"
SNAPSHOT: Final = ".snapshot"
CLEANED: Final = ".log.cleaned"
SWAP: Final = ".log.swap"
RESCUED: Final = ".log.rescued"

MAX_OFFSET: Final = 2**63 - 1
MAX_RELATIVE_OFFSET: Final = 0x7FFFFFFF
_DIGITS: Final = 20
_ENTRY: Final = Struct(">q8xb6xi")


def file_name(folder: str, offset: int, suffix: str) -> str:
    """Return the name that Kafka gives to a file for this offset."""
    return f"{folder}/{offset:020d}{suffix}"


def offsets_of(names: list[str], suffix: str) -> list[int]:
    """Return the offsets in the names of all files with this suffix, in ascending order."""
    found = []
    for name in names:
        stem = name[:_DIGITS]
        if name[_DIGITS:] == suffix and stem.isascii() and stem.isdigit():
            found.append(int(stem))
    return found


class LostBoundary(StorageError):  # noqa: N818  # it is a state of the disk
    """A corrupt header hides where the next batch begins."""


@attrs.define(eq=False, repr=False)
class Segment:
    """One segment. It begins empty; `use_file` gives it an existing file."""

    storage: Storage
    report: Report
    folder: str
    base_offset: int
    interval: int
    """The bytes between two index entries."""
    created_ms: int = attrs.field(alias="now_ms")
    modified_ms: int = 0
    """The time of the last append by this process, or the time at which the log was opened."""
    log_path: str = ""
    size: int = 0
    complete: bool = False
    """Whether no more batches will be appended."""
    listed_size: int = 0
    """The size that the checkpoint had for this file when its log was opened."""
    rewritten: bool = False
    """Whether the cleaner or a repair has written this file, up to the offset before the next segment. A file whose
    size the checkpoint has lost counts as such, so that it must end there, too."""

    # what `note` derives from the batches
    index: OffsetIndex = attrs.field(factory=OffsetIndex)
    times: TimeIndex = attrs.field(factory=TimeIndex)
    _last_indexed: int = 0  # the position of the last batch with an index entry
    _first_timestamp: int | None = None
    _max_timestamp: int = -1
    _max_offset: int = 0

    # the indexes in memory and in their files
    _loaded: bool = True
    _used: bool = True  # whether they were needed since the last `unload_if_unused`
    _indexed: bool = True  # whether `load` can expect both files
    _has_files: bool = False  # whether `save` has created both files
    _files_in_doubt: bool = False  # whether a disk error may have stopped a change of the files

    # for `corruption/`
    times_checked: bool = True
    lacks_entries: bool = False
    """Whether the indexes were built while corruption hid some batches."""
    rebuilds: int = 0
    """How often the indexes of the complete segment were rebuilt. `rebuilt` then saves them (`corruption/reindexing.py`)."""
    rebuilt: Callable[[Segment], None] | None = None

    def __attrs_post_init__(self) -> None:
        self.log_path, self.modified_ms, self._max_offset = self.path(LOG), self.created_ms, self.base_offset

    def use_file(self, size: int, *, indexed: bool) -> None:
        """Use an existing, complete file of `size` bytes.

        Its first batch and its indexes are read when they are needed.
        """
        self.size = size
        self.complete = True
        self._loaded = self.times_checked = False
        self._indexed = indexed

    @property
    def needs_last_offset(self) -> bool:
        """Whether missing offsets at the end of this file are a loss, even in a compacted log.

        They are if the file is empty or has shrunk, or if it was rewritten, which keeps the last offset. Otherwise a truncation may have
        ended the segment in a gap.
        """
        return self.rewritten or self.size < max(self.listed_size, 1)

    @property
    def has_gap(self) -> bool:
        """Whether the file is empty or has shrunk, or the indexes lack batches. `largest` may then be too old."""
        return self.lacks_entries or (self.complete and self.size < max(self.listed_size, 1))

    def path(self, suffix: str) -> str:
        """Return the path of the file with this suffix."""
        return file_name(self.folder, self.base_offset, suffix)

    def note(self, batch: Batch, position: int) -> None:
        """Add the last batch, which is at `position`.

        It gets index entries if `interval` bytes have passed since the last ones.
        """
        last_offset = batch.base_offset + batch.last_offset_delta
        if batch.max_timestamp > self._max_timestamp:
            self._max_timestamp = batch.max_timestamp
            self._max_offset = last_offset
        if position - self._last_indexed > self.interval:
            self._last_indexed = position
            self.index.append(last_offset - self.base_offset, position)
            self.times.append(self._max_timestamp, self._max_offset - self.base_offset)
        elif position == 0:
            self._first_timestamp = batch.max_timestamp
        self.size = position + batch.size

    @property
    def index_bytes(self) -> int:
        """The size of the larger index file."""
        return max(len(self.index) * OFFSET_ENTRY, len(self.times) * TIME_ENTRY)

    def finish(self) -> None:
        """No more batches will be appended: add the largest timestamp to the index."""
        self.complete = True
        if self._max_timestamp >= 0:
            self.times.append(self._max_timestamp, self._max_offset - self.base_offset)

    @property
    def first_timestamp(self) -> int:
        """The max timestamp of the first batch, or -1. `segment.ms` counts from it."""
        if self._first_timestamp is None:
            first = next(self.headers(0, HEADER_SIZE), None)
            self._first_timestamp = (
                -1 if first is None else first.base_timestamp if has_doubtful_timestamp(first) else first.max_timestamp
            )
        return self._first_timestamp

    def reading_first_timestamp(self) -> Steps[int]:
        """`first_timestamp` for work in slices."""
        return awaiting_disk(self.storage, lambda: self.first_timestamp)

    def forget_first_timestamp(self) -> None:
        """Drop the cached first timestamp, because it may have been read from a corrupt header."""
        self._first_timestamp = None

    @property
    def largest(self) -> tuple[int, int]:
        """The largest timestamp, and the last offset of the first batch that has it.

        If no batch has a timestamp, it is (-1, base offset).
        """
        self.load()
        return self._max_timestamp, self._max_offset

    def remove(self, into: str | None = None) -> None:
        """Delete all files, or move the batches to the folder `into`. The indexes go first, because they can be rebuilt."""
        self._files_in_doubt = True
        for suffix in (INDEX, TIMEINDEX):
            self.storage.remove(self.path(suffix))
        if self.log_path != self.path(LOG):  # a rewritten segment without its final name
            self.storage.remove(self.path(LOG))
        if into is not None and self.storage.size(self.log_path):
            self.storage.rename(self.log_path, file_name(into, self.base_offset, LOG))
        else:
            self.storage.remove(self.log_path)

    # indexes on disk

    def save(self, suffixes: tuple[str, ...] = (INDEX, TIMEINDEX)) -> None:
        """Append the new entries to the index files. A complete segment has both files, even if they are empty."""
        if self._files_in_doubt and self._loaded:
            self._fit_files()
        for suffix, index in ((INDEX, self.index), (TIMEINDEX, self.times)):
            if suffix not in suffixes:
                continue
            content = index.unwritten()
            if content or (self.complete and index.written == 0 and not self._has_files):
                self.storage.append(self.path(suffix), content)
                index.written = len(index)
        self._has_files = self.complete and INDEX in suffixes

    def _fit_files(self) -> None:
        """Let each index file end with the entries that count as written. A file that lacks some is written again."""
        for suffix, index, entry in ((INDEX, self.index, OFFSET_ENTRY), (TIMEINDEX, self.times, TIME_ENTRY)):
            size = self.storage.size(self.path(suffix))
            if size < index.written * entry:
                index.written, self._has_files = 0, False
            if size > index.written * entry:
                self.storage.truncate(self.path(suffix), index.written * entry)
        self._files_in_doubt = False

    def write_indexes(self) -> None:
        """Write new index files. There must be no old ones."""
        self.index.written = self.times.written = 0
        self._has_files = False
        self.save()

    def resume_scan(self, position: int, index_count: int, time_count: int, largest: tuple[int, int]) -> bool:
        """Read the indexes as they were when the segment had `position` bytes.

        Return False if the files do not have all entries.

        Later entries are removed from the files, because they were not synced.
        """
        self.begin_scan(keep=(index_count, time_count))
        index = self._read(INDEX, index_count * OFFSET_ENTRY)
        times = self._read(TIMEINDEX, time_count * TIME_ENTRY)
        if index is None or times is None or not self.index.load(index, position) or not self.times.load(times):
            self.begin_scan()
            return False
        self._last_indexed = self.index.last_position
        self._max_timestamp, self._max_offset = largest
        self.size = position
        return True

    def skip_to(self, position: int, largest: tuple[int, int]) -> None:
        """Continue after corrupt bytes, which get no index entries."""
        self.size, self.lacks_entries = position, True
        self._max_timestamp, self._max_offset = largest

    def begin_scan(self, keep: tuple[int, int] = (0, 0)) -> None:
        """Start with empty indexes, which `note` fills. The index files keep `keep` entries."""
        self.index, self.times = OffsetIndex(), TimeIndex()
        self._last_indexed, self._max_timestamp, self._max_offset = 0, -1, self.base_offset
        self._loaded, self.complete = True, False
        self.size, self.listed_size, self.rewritten = 0, 0, False
        for suffix, length in ((INDEX, keep[0] * OFFSET_ENTRY), (TIMEINDEX, keep[1] * TIME_ENTRY)):
            path = self.path(suffix)
            if self.storage.size(path) > length:
                self.storage.truncate(path, length)

    def load(self) -> None:
        """Read the indexes into memory if they are not there. Build them again if they do not match the segment."""
        self._used = True
        if not self._loaded:
            finish(self.loading())

    def unload_if_unused(self) -> None:
        """Free the indexes if they were not needed since the last call, and if their files have all entries."""
        used, self._used = self._used, False
        if used or not self.complete or not self.index.written or self._files_in_doubt:
            return
        if (self.index.written, self.times.written) != (len(self.index), len(self.times)):
            return
        if self.log_path != self.path(LOG):  # a rewritten segment gets its index files with its final name
            return
        self.index, self.times = OffsetIndex(), TimeIndex()
        self._loaded, self._indexed = False, True

    def loading(self) -> Work:
        """`load` in slices."""
        self._used = True
        if self._loaded:
            return
        if why := (yield from awaiting_disk(self.storage, self._load_files)):
            yield from self.rebuilding(why)
        else:
            yield 2 * FILE + (len(self.index) + len(self.times)) // 4

    def _load_files(self) -> str:
        """Return why the indexes must be built again, if they must."""
        if self._loaded:  # by another step, while this one has waited for the disk
            return ""
        index = self._read(INDEX, self.storage.size(self.path(INDEX))) if self._indexed else None
        times = self._read(TIMEINDEX, self.storage.size(self.path(TIMEINDEX))) if self._indexed else None
        if index is None or times is None:
            return "missing"
        if not self.index.load(index, self.size) or not self.times.load(times) or self._lacks_times():
            self.index, self.times = OffsetIndex(), TimeIndex()
            return "damaged"
        self._loaded = self._used = True
        self._last_indexed = self.index.last_position
        self._max_timestamp, relative = self.times.last
        self._max_offset = self.base_offset + relative
        return ""

    def _lacks_times(self) -> bool:
        return not len(self.times) and any(first.max_timestamp >= 0 for first in self.headers(0, HEADER_SIZE))

    def headers(self, position: int, length: int) -> Iterator[Batch]:
        """Yield the headers that are in `length` bytes of the file, from a batch at `position` on."""
        piece = self.storage.read(self.log_path, position, min(length, self.size - position)) if self.size else b""
        at = 0
        while at + HEADER_SIZE <= len(piece):
            batch = Batch(at, *HEADER.unpack_from(piece, at))
            if batch.magic != MAGIC or batch.size < HEADER_SIZE:
                return
            yield batch
            at += batch.size

    def rebuild(self, why: str) -> None:
        """Build the indexes from the batches. Raises `StorageError` if the batches cannot be read."""
        finish(self.rebuilding(why))

    def rebuilding(self, why: str) -> Work:
        """`rebuild` in slices. The new indexes grow in a second object, because other steps use this one meanwhile."""
        new = Segment(self.storage, self.report, self.folder, self.base_offset, interval=self.interval, now_ms=0)
        damage, lowest = None, self.base_offset

        def rest(_: Found | None) -> Iterator[Found]:
            return scan(self.storage, self.log_path, new.size, self.size, verify=False)

        try:
            while new.size < self.size:
                batches = DiskIterator(self.storage, rest)
                while found := (yield from batches.next()):
                    position, batch, chunk = found
                    if not lowest <= batch.base_offset <= batch.last_offset <= self.base_offset + MAX_RELATIVE_OFFSET:
                        raise RecordsError(f"a batch at offset {batch.base_offset} cannot follow offset {lowest - 1}")  # noqa: TRY301  # as `scan` does
                    cost, lowest = correct_max_timestamp(chunk, batch), batch.next_offset
                    new.note(batch, position)
                    yield cost + RECORD + bytes_cost(batch.size)
        except RecordsError as error:  # the batches before the damage stay readable
            damage = f"{self.log_path} is damaged at position {new.size}: {error}"
            if self._loaded:  # the old entries still find the batches after the damage
                raise LostBoundary(damage) from None
        self.report("warning" if why == "damaged" else "info", f"{self.log_path}: index {why}, rebuilt")
        self._files_in_doubt, self._has_files = True, False
        for suffix in (INDEX, TIMEINDEX):
            self.storage.remove(self.path(suffix))
        self._files_in_doubt = False
        self.index, self.times, self._last_indexed = new.index, new.times, new._last_indexed
        self._max_timestamp, self._max_offset = new.largest
        self._loaded = self.times_checked = True
        self.lacks_entries = damage is not None
        if damage is not None:
            raise LostBoundary(damage)
        if self.complete:
            self.finish()
            self.rebuilds += 1
            if self.rebuilt is not None:
                self.rebuilt(self)

    def _read(self, suffix: str, length: int) -> Buffer | None:
        path = self.path(suffix)
        if self.storage.size(path) < length:
            return None
        if length:
            return self.storage.read(path, 0, length)
        return b""

    # finding a batch

    def walking(self, offset: int) -> DiskIterator[Found]:
        """`walk` for work in slices."""
        return DiskIterator(self.storage, partial(self.walk, offset))

    def walk(self, offset: int, after: Found | None = None, *, through: _Filter = iter) -> Iterator[Found]:
        """Yield all batches from the one that contains `offset`, or the next one. `after` is where an earlier walk has ended.

        `through` may change the headers before their offsets are compared.
        """
        self.load()
        if after is None:
            start, upper, known = self.index.around(offset - self.base_offset)
        else:
            start, upper, known = after[0] + after[1].size, -1, -1
        if known >= 0 and not self.entry_is_right(start, known):
            self.rebuild("damaged")
            start, upper, known = self.index.around(offset - self.base_offset)
        piece = max(upper - start, 0) + (1 << 16)
        batches = scan(self.storage, self.log_path, start, self.size, verify=False, piece=piece)
        try:
            for found in through(batches):
                if found[1].last_offset >= offset:
                    yield found
        except RecordsError as error:
            raise LostBoundary(f"{self.log_path} is damaged after position {start}: {error}") from None

    def entry_is_right(self, position: int, relative_offset: int) -> bool:
        """Return whether an index entry is right: a batch at `position` ends with `relative_offset`."""
        header = self.storage.read(self.log_path, position, HEADER_SIZE)
        if len(header) < HEADER_SIZE:
            return False
        base_offset, magic, delta = _ENTRY.unpack_from(header)
        return bool(magic == MAGIC and base_offset + delta - self.base_offset == relative_offset)

    def largest_before(self, position: int, end_offset: int) -> tuple[int, int]:
        """Return `largest` of the batches before `position`. A truncation calls this before it changes the file, because it can fail."""
        self.load()
        start, tip = self.index.position_before(position - 1, MAX_RELATIVE_OFFSET)
        timestamp, relative = self.times.last_up_to(tip)
        offset, last = self.base_offset + relative, self.base_offset - 1
        try:
            for _, batch, chunk in scan(self.storage, self.log_path, start, position, verify=False):
                correct_max_timestamp(chunk, batch)
                if self.base_offset <= batch.base_offset <= batch.last_offset < end_offset:
                    last = batch.last_offset
                else:  # no checksum covers the offset, and a corrupt one would stay in the time index after the repair
                    last = min(max(last + 1 + max(batch.last_offset_delta, 0), self.base_offset + tip), end_offset - 1)
                if batch.max_timestamp > timestamp:
                    timestamp, offset = batch.max_timestamp, last
        except RecordsError as error:
            raise LostBoundary(f"{self.log_path} is damaged after position {start}: {error}") from None
        return timestamp, offset

    def truncated(self, position: int, offset: int, largest: tuple[int, int]) -> None:
        """Update the segment after its file was truncated to `position`. The next offset is `offset`."""
        self.complete, self._files_in_doubt = False, True
        self.size, self.listed_size, self.rewritten = position, 0, False
        self.index.truncate(position)
        tip = self.index.around(MAX_RELATIVE_OFFSET)[2]
        self.times.truncate(min(offset - self.base_offset, tip + 1))
        self._last_indexed = self.index.last_position
        self._max_timestamp, self._max_offset = largest
        self._fit_files()
