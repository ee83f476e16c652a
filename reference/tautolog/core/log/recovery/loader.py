"""Recovers a log from its files after a crash.

The files are compared with the list in the checkpoint (`listing`). All data below the recovery point is durable and is not read. After this point, each batch is checked:
it must be complete, its checksum must be right, and its offsets must follow those of the batch before it. The log ends
before the first invalid batch. One line in the broker's log names the file and the position. Leader epochs, producer states
and indexes then match the end of the log.

An invalid batch is *damage* if it lies below the synced end in the manifest, or if it has its full length and the power has not failed.
Any other one is a *torn write*. A rest with an intact batch is set aside in both cases (`aside`). Any other one has no record that a program
could read, so it only goes to a file `INVALID` in the log's folder. Damage, an end below the synced one, and synced records that no file has
are a loss, which the manifest keeps.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from contextlib import suppress
from itertools import count, pairwise
from math import inf
from operator import attrgetter
from typing import Final, NamedTuple

from tautolog.common import steps
from tautolog.common.steps import RECORD, Steps, bytes_cost
from tautolog.core.log.checkpoints.checkpoint import FILE, Checkpoint
from tautolog.core.log.checkpoints.manifest import OLD_LOST_END
from tautolog.core.log.checkpoints.recovery_work import BATCH_COST
from tautolog.core.log.compaction.cleaner import SWAP, finish_swaps
from tautolog.core.log.config import LogConfig
from tautolog.core.log.corruption import aside
from tautolog.core.log.corruption.integrity import FILE as DAMAGED_FILE
from tautolog.core.log.corruption.integrity import Watch
from tautolog.core.log.corruption.survey import BATCH_START
from tautolog.core.log.epochs import FILE as EPOCHS_FILE
from tautolog.core.log.epochs import EpochCache
from tautolog.core.log.producers.states import ProducerStates
from tautolog.core.log.recovery import listing
from tautolog.core.log.recovery.producers import replay_producers
from tautolog.core.log.segments.scan import scan
from tautolog.core.log.segments.segment import (
    INDEX,
    LOG,
    MAX_RELATIVE_OFFSET,
    SNAPSHOT,
    TIMEINDEX,
    Report,
    Segment,
    file_name,
    offsets_of,
)
from tautolog.core.log.truncation.full import finish_emptying
from tautolog.core.log.truncation.marker import FILE as CUTTING_FILE
from tautolog.core.runtime.ports import READ_ATTEMPTS, Instant, Storage, StorageError
from tautolog.core.runtime.slices import Work
from tautolog.protocol.records.batch import HEADER, HEADER_SIZE, Batch, check
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.timestamps import mend

INVALID: Final = ".log.invalid"
"""The bytes that openings have cut at the offset in this name. The first opening with a later start of the log removes them."""

EPOCHS_AHEAD: Final = 127
"""The last batch of a log may be this far ahead of its partition's leader epoch, because the metadata may be an older copy."""
_OFFSET_BYTES: Final = 8
_NAMED_GAPS: Final = 3
_FOREIGN: Final = aside.Reason(
    "their files are no part of the log, and may be from an older copy of the directory", acknowledged=False
)
_UNMERGED: Final = aside.Reason(
    "the file that has replaced theirs is missing, perhaps because the directory was copied while its broker was running"
)


class _Rest(NamedTuple):
    """The bytes of a segment's file behind its last valid batch, from `position` to `end`."""

    segment: Segment
    position: int
    end: int

    @property
    def path(self) -> str:
        return self.segment.log_path


class _Gap(NamedTuple):
    """An offset range without an intact batch. If it is not `missing`, a file has its damaged bytes."""

    first_offset: int
    end_offset: int
    missing: bool


def _gaps_text(gaps: list[_Gap]) -> str:
    text = ""
    for missing, what in ((True, "were lost, because no file had them"), (False, "are damaged, and cannot be saved")):
        if ranges := [f"{gap.first_offset} to {gap.end_offset - 1}" for gap in gaps if gap.missing == missing]:
            text += f"; offsets {', '.join(ranges[:_NAMED_GAPS])}{' and more' * (len(ranges) > _NAMED_GAPS)} {what}"
    return text


class _Intact(NamedTuple):
    """The offsets of the intact batches behind a cut. `real_offset` has the right first bytes, if those of the first batch are damaged."""

    first_offset: int
    end_offset: int
    real_offset: bytes
    gaps: list[_Gap]


class LoadedLog(NamedTuple):
    """The state of a log after its recovery."""

    segments: tuple[Segment, ...]
    checkpoint: Checkpoint
    epochs: EpochCache
    producers: ProducerStates
    snapshots: tuple[int, ...]
    start_offset: int
    end_offset: int
    high_watermark: int
    scan_cost: int
    was_damaged: bool
    suspicions: tuple[int, ...]


def load_log(
    storage: Storage,
    folder: str,
    config: LogConfig,
    report: Report,
    now: Instant,
    watch: Watch,
    *,
    restorable: bool = False,
    leader_epoch: int | None = None,
) -> Steps[LoadedLog]:
    """Recover the log in `folder`."""
    log = Recovery(storage, folder, config, report, now, watch)
    yield from log.run(restorable=restorable, leader_epoch=leader_epoch)
    committed = max(log.checkpoint.high_watermark, log.committed_end, log.start_offset)
    return LoadedLog(
        tuple(log.segments),
        log.checkpoint,
        log.epochs,
        log.producers,
        tuple(log.snapshots),
        log.start_offset,
        log.end_offset,
        min(committed, log.end_offset),
        log.scanned_bytes + log.scanned_batches * BATCH_COST,
        log.was_damaged,
        tuple(log.suspicions),
    )


class Recovery:
    """The recovery of one log. `run` sets the public attributes from the files in the folder."""

    def __init__(
        self, storage: Storage, folder: str, config: LogConfig, report: Report, now: Instant, watch: Watch | None = None
    ) -> None:
        self.segments: list[Segment] = []
        self.checkpoint = Checkpoint()
        self.epochs = EpochCache()
        self.producers = ProducerStates()
        self.start_offset = 0
        self.end_offset = 0
        self.committed_end = 0
        """The manifest says that the log has had the records below it, and that they were committed."""
        self.scanned_bytes = 0
        self.scanned_batches = 0
        self.snapshots: list[int] = []
        self.was_damaged = False
        """Whether the last process has left a list of damaged offsets."""
        self.suspicions: list[int] = []
        """The offsets of damaged batches that stay in the log, because they were synced."""
        self._storage = storage
        self._folder = folder
        self._config = config
        self._report = report
        self._now = now
        self._watch = watch or Watch()
        self._manifest = self._watch.manifest
        self._synced_end = 0
        self._highest_epoch: int | None = None
        self._last_epoch = 0  # of the batch before `end_offset`
        self._kept_data = self._cut = self._settled = self._lost_checkpoint = self._restorable = False
        self._states_from = 0  # the producer states contain all batches below this offset
        self._lacks_states = False  # then they are built when the end of the log is known

    def run(self, *, restorable: bool = False, leader_epoch: int | None = None) -> Work:
        """Recover the log. Raises `StorageError` if the disk refuses a call.

        A `restorable` log keeps the place of missing records, because another replica or an operator may bring them back.
        With `leader_epoch`, the partition's epoch in the metadata, a batch is also invalid if its epoch does not fit. That is for
        a log that can win an election. An only replica keeps such a batch, and the records behind it.
        """
        self._restorable = restorable
        self._manifest.require()
        self._kept_data = self._watch.rules_out_power_cut(self._folder)
        names = self._storage.list(self._folder)
        known, names = self._finish_interrupted(self._read_checkpoint(names), names)
        known = self._read_facts(known, names)
        if leader_epoch is not None:  # older metadata may lack epochs that this log has certainly reached
            noted_epoch = self._manifest.of(self._folder).led_epoch
            self._highest_epoch = max(leader_epoch, self.checkpoint.last_epoch, noted_epoch) + EPOCHS_AHEAD
        has_joined = yield from self._choose_segments(known, names)
        yield from self._find_end(names)
        yield from self._fit_to_end(names)
        self._list_again(has_joined=has_joined)
        if self._cut:
            self._storage.sync_all()
        if CUTTING_FILE in names:
            self._storage.remove(f"{self._folder}/{CUTTING_FILE}")
        self._note_result()

    def _finish_interrupted(self, known: Checkpoint | None, names: list[str]) -> tuple[Checkpoint | None, list[str]]:
        """Finish the swaps and cuts that the last process has begun. Return the checkpoint and the files after that."""
        names = self._finish_swaps(known or Checkpoint(), names)
        if CUTTING_FILE in names:
            for name in names:
                self._storage.mark_dirty(f"{self._folder}/{name}")
            self._settle()
            self._cut = True  # `restart_at` may have left its removals to this recovery
        if known is not None and known.discarded_to:
            self._report("info", f"{self._folder}: its truncation to offset {known.start_offset} is completed")
            known = finish_emptying(self._storage, self._folder, known, self._watch, self._now.wall_ms)
            names = self._storage.list(self._folder)
        return known, names

    def _read_facts(self, known: Checkpoint | None, names: list[str]) -> Checkpoint | None:
        """Learn from the checkpoint and the manifest which offsets the log must have. Return the checkpoint, or its replacement."""
        self.was_damaged = DAMAGED_FILE in names
        if OLD_LOST_END in names:
            self._manifest.take_old_loss(self._storage, self._folder)
        bases = offsets_of(names, LOG)
        if self._restorable and known is None:
            known = self._replace_checkpoint(bases, names)
        self.checkpoint = known or Checkpoint()
        self.start_offset = self.checkpoint.start_offset
        note = self._manifest.of(self._folder)
        self._synced_end = note.synced_end_with(self.checkpoint)
        self.committed_end = max(self._synced_end, note.committed_end)
        if known is None:
            self.start_offset = self._start_without_checkpoint(bases[0] if bases else 0, names)
        return known

    def _choose_segments(self, known: Checkpoint | None, names: list[str]) -> Steps[bool]:
        """Fill `segments`: foreign files leave the folder, and empty ones keep the places of missing segments.

        Return whether an empty one has the place of a foreign one, because it then joins the list in the checkpoint.
        """
        foreign, missing = yield from listing.comparing(self._storage, self._folder, self.checkpoint, names)
        unmerged = not {*foreign}.isdisjoint(missing)
        self._set_foreign_aside(foreign, LOG, _UNMERGED if unmerged else _FOREIGN)
        bases = sorted({*offsets_of(names, LOG)}.difference(foreign))
        # The batches after the recovery point change the producers, even if they are below the start.
        needed_from = min(self.start_offset, known.segment) if known and known.segment in bases else self.start_offset
        if self._restorable and known is not None and bases and self.start_offset < bases[0] <= known.segment:
            bases.insert(0, self._replace_first_segments(bases[0], names))
        for base in missing:
            self._replace_segment(base, base, bases[bisect_right(bases, base)], names)
        self._remove_void_snapshots(names)
        for offset in offsets_of(names, INVALID):
            if offset < self.start_offset:
                self._storage.remove(file_name(self._folder, offset, INVALID))
        bases = yield from self._usable(sorted([*bases, *missing]))
        yield from self._find_segments(bases, names, needed_from)
        self._compare_sizes()
        return unmerged

    def _find_end(self, names: list[str]) -> Work:
        """Take the producers and the epochs at the recovery point from their files, and scan the batches after it."""
        yield from self._read_producers(names)
        if self.segments:
            starts = [segment.base_offset for segment in self.segments]
            first = max(bisect_right(starts, self.checkpoint.segment) - 1, 0)
            size = self.segments[first].size
            yield from self._begin(self.segments[first])
            yield from self._read_epochs(names, self.segments[: first + 1])
            self._last_epoch = min(max(self.epochs.latest, 0), self.checkpoint.last_epoch)  # either may be out of date
            yield from self._scan(first, size)
        else:
            self.end_offset = self.checkpoint.recovery_point
            yield from self._read_epochs(names, [])
        reached = max(self.start_offset, self.end_offset if self.segments else 0)
        if self._restorable and reached < self.checkpoint.recovery_point:
            self._manifest.note_loss(self._folder, self.checkpoint.recovery_point)
        if self.end_offset < self.start_offset or not self.segments:
            self._remove_all()

    def _fit_to_end(self, names: list[str]) -> Work:
        """The producers, the epochs, the snapshots and the high watermark must know of no record that the log does not have."""
        first_offset = self.segments[0].base_offset if self.segments else self.end_offset
        is_ahead = self.end_offset < self._states_from
        has_gap = self._states_from < first_offset and self.producers.producers
        if self._lacks_states or is_ahead or has_gap:
            self.producers = yield from replay_producers(
                self._storage, self._folder, self.segments, self.end_offset, self.checkpoint
            )
        self.epochs.truncate_from_end(self.end_offset)
        self.epochs.truncate_from_start(self.start_offset)
        self._keep_snapshots(offsets_of(names, SNAPSHOT))
        if self.checkpoint.high_watermark > self.end_offset:  # or the next crash would commit other records below it
            cleaned_to = min(self.checkpoint.cleaned_to, self.end_offset)
            self.checkpoint = self.checkpoint._replace(high_watermark=self.end_offset, cleaned_to=cleaned_to)
            self._storage.replace(f"{self._folder}/{FILE}", self.checkpoint.encode())
            self._cut = True

    def _note_result(self) -> None:
        """Compare the end of the log with the manifest."""
        note, end = self._manifest.of(self._folder), self.end_offset
        lost_end = note.lost_end
        if self._restorable and self.committed_end > max(end, note.set_aside_to):
            lost_end = max(lost_end, self.committed_end)
            how = "synced" if self.committed_end == self._synced_end else "committed"
            self._report("error", f"{self._folder} ends at offset {end}, but was {how} up to {self.committed_end}")
        result = {"synced_end": min(self._synced_end, end), "lost_end": lost_end, "committed_end": 0}
        if self._synced_end > end:  # or after the next crash, other records at these offsets would count as committed
            self._manifest.note_durably(self._folder, **result)
        self._manifest.note(self._folder, may_be_torn=False, **result)
        if end >= max(lost_end, note.set_aside_to):
            self._manifest.end_loss(self._folder)

    def _compare_sizes(self) -> None:
        """A segment that is shorter than the checkpoint says is damaged at its end.

        A longer one may be from before its compaction. It must be cleaned again, or its values would outlive their tombstones.
        """
        point = self.checkpoint
        sizes, rewritten = dict(zip(point.segments, point.sizes, strict=False)), set(point.rewritten)
        for segment, following in pairwise(self.segments):
            if segment.base_offset < point.segment and segment.base_offset not in point.swapping:
                segment.listed_size = sizes.get(segment.base_offset, 0)
                segment.rewritten = segment.base_offset in rewritten
                if 0 < segment.listed_size < segment.size and self._config.compacts:
                    cleaned_to = min(self.checkpoint.cleaned_to, segment.base_offset)
                    self.checkpoint = self.checkpoint._replace(cleaned_to=cleaned_to)
                is_reported = max(segment.base_offset, self.start_offset) in self.suspicions
                if segment.size < segment.listed_size and following.base_offset > self.start_offset and not is_reported:
                    self._report(
                        "warning", f"{segment.log_path} has {segment.size} bytes, but had {segment.listed_size}"
                    )
                    self.suspicions.append(following.base_offset - 1)

    def _finish_swaps(self, point: Checkpoint, names: list[str]) -> list[str]:
        if stale := listing.unannounced_swaps(point, names):
            first = listing.first_listed(point)
            self._set_foreign_aside([base for base in stale if base >= first and not point.copying], SWAP)
            for base in stale:
                self._settle()
                self._storage.remove(file_name(self._folder, base, SWAP))
            self._cut, names = True, self._storage.list(self._folder)
        return finish_swaps(self._storage, self._folder, names)

    def _set_foreign_aside(self, bases: list[int], suffix: str, reason: aside.Reason = _FOREIGN) -> None:
        """Take files out of the folder that are no part of the log. If it has their offsets in other files, this is only a warning."""
        if not bases:
            return
        storage, paths = self._storage, [file_name(self._folder, base, suffix) for base in bases]
        more = f" and {len(paths) - 1} more files" if paths[1:] else ""
        self._report("warning", f"{paths[0]}{more}: no part of the log, perhaps from an older copy of the directory")
        into = aside.new_folder(storage, self._folder, self._now.wall_ms) if self._watch.sets_aside else None
        if into is not None:
            aside.describe(storage, into, bases[0], aside.UNKNOWN_END, reason)
            self._watch.set_aside(into)
        for path in paths:
            storage.mark_dirty(path)
        storage.sync_all()
        for base, path in zip(bases, paths, strict=True):
            if into is None:
                storage.remove(path)
            else:
                storage.rename(path, file_name(into, base, suffix))
        self._cut = True

    def _list_again(self, *, has_joined: bool) -> None:
        """Write the list if segments have left or joined it, or else the new ones would count as foreign. This ends all announcements."""
        point, bases = self.checkpoint, [segment.base_offset for segment in self.segments]
        kept = tuple(bases[: bisect_right(bases, point.segment)])
        first = max(listing.first_listed(point), min(bases, default=point.start_offset))
        if has_joined or point.swapping or any(base >= first for base in {*point.segments}.difference(kept)):
            # A killed process may have given such a file its final name.
            for base in sorted({*point.swapping}.intersection(bases)):
                self._storage.mark_dirty(file_name(self._folder, base, LOG))
            self._storage.sync_all()
            self.checkpoint = point.listing(self.segments)._replace(swapping=())
            self._storage.replace(f"{self._folder}/{FILE}", self.checkpoint.encode())
            self._cut = True

    def _settle(self) -> None:
        """Call this before the checkpoint causes a removal. If this process has written it, a power cut could still undo it."""
        if not self._settled:
            self._storage.sync_all()
            self._settled = True

    def _read(self, name: str) -> bytes:
        path = f"{self._folder}/{name}"
        return bytes(self._storage.read(path, 0, self._storage.size(path)))

    def _read_checkpoint(self, names: list[str]) -> Checkpoint | None:
        if FILE not in names:
            return None
        known = Checkpoint.decode(self._read(FILE))
        if known is None:
            self._lost_checkpoint = True
            self._report("warning", f"{self._folder}/{FILE} is damaged: the whole log is scanned")
        return known

    def _start_without_checkpoint(self, first_base: int, names: list[str]) -> int:
        """Return the start of the log if its checkpoint is missing or damaged.

        If there has been a checkpoint, the start may have been moved. The first leader epoch begins there. After a power cut, it can
        begin below the first segment: then records are missing that were never synced, and the others must not be used.
        """
        if FILE not in names:
            if EPOCHS_FILE not in names:
                return 0
            if (start := self._start_of_epochs(names)) is not None:
                return start
        return first_base

    def _start_of_epochs(self, names: list[str]) -> int | None:
        epochs = EpochCache()
        usable = EPOCHS_FILE in names and epochs.load(self._read(EPOCHS_FILE)) and epochs.entries
        return epochs.entries[0][1] if usable else None

    def _replace_checkpoint(self, bases: list[int], names: list[str]) -> Checkpoint | None:
        """If the checkpoint is lost, and nothing shows that the records before the first segment were deleted, they count as missing.

        Return a checkpoint that says so. A follower learns the real start from its leader.
        """
        if self._lost_checkpoint and not bases:
            self._manifest.note_loss_from(self._folder, 0)
            # Without a new checkpoint, each start would find this loss again.
            self._storage.replace(f"{self._folder}/{FILE}", Checkpoint().encode())
        if not bases or (self._start_without_checkpoint(bases[0], names) < bases[0] and not self._kept_data):
            return None  # a power cut may have taken first segments that were never synced
        start = self._start_of_epochs(names) or 0
        if start >= bases[0]:
            return None
        point = Checkpoint(start).scanning_from(bases[0], snapshot=-1)
        self._storage.replace(f"{self._folder}/{FILE}", point.encode())
        self._storage.sync_all()
        self._lost_checkpoint = True
        return point

    def _replace_first_segments(self, first_base: int, names: list[str]) -> int:
        """Put an empty segment in the place of missing ones, for a repair. Return its base offset.

        A later start of the log would look like retention. If this replica led, the others would delete the same records.
        """
        start = self.start_offset
        base = max((one for one in offsets_of(names, INDEX) if one <= start), default=start)
        self._replace_segment(base, start, first_base, names)
        return base

    def _replace_segment(self, base: int, start: int, end: int, names: list[str]) -> None:
        self._storage.append(file_name(self._folder, base, LOG), b"")
        for suffix in (INDEX, TIMEINDEX):
            self._storage.remove(file_name(self._folder, base, suffix))
        names[:] = [name for name in names if name not in {f"{base:020d}{INDEX}", f"{base:020d}{TIMEINDEX}"}]
        self._report("error", f"{self._folder}: the files with the offsets {start} to {end - 1} are missing")
        self.suspicions.append(start)

    def _usable(self, bases: list[int]) -> Steps[list[int]]:
        """Return the segments to recover. Without its first segment, a log is not used or has lost data."""
        point = self.checkpoint
        if point.segment <= self.start_offset and point.segment not in bases and not point.position:
            # The scan begins with a segment that got no record yet, or was never synced. The earlier ones are deleted.
            for base in bases:
                if base < point.segment:
                    self._settle()
                    self._storage.remove(file_name(self._folder, base, LOG))
                    self._cut = True  # the empty log may go back to these offsets
            bases = [base for base in bases if base > point.segment]
        if not bases or bases[0] <= self.start_offset:
            return bases
        if bases[0] <= self.checkpoint.recovery_point and not self._restorable:
            self._report("error", f"{self._folder}: everything below offset {bases[0]} is lost")
            self.start_offset = bases[0]
            return bases
        line = f"{self._folder}: starts at offset {bases[0]}, but earlier records were not synced: {len(bases)} segments removed"
        self._report("warning", line)
        paths = [file_name(self._folder, base, LOG) for base in bases]
        into = yield from self._setting_aside(None, paths, self.start_offset, "the first segment was missing")
        for base, path in zip(reversed(bases), reversed(paths), strict=True):
            if into is None:
                self._storage.remove(path)
            else:
                self._storage.rename(path, file_name(into, base, LOG))
        self._cut = True
        return []

    def _remove_void_snapshots(self, names: list[str]) -> None:
        for offset in filter(self.checkpoint.voids, offsets_of(names, SNAPSHOT)):
            self._settle()
            self._storage.remove(file_name(self._folder, offset, SNAPSHOT))
            names.remove(f"{offset:020d}{SNAPSHOT}")

    def _find_segments(self, bases: list[int], names: list[str], needed_from: int) -> Work:
        indexed, kept = set(offsets_of(names, INDEX)) & set(offsets_of(names, TIMEINDEX)), set(bases)
        for suffix in (INDEX, TIMEINDEX):
            for base in offsets_of(names, suffix):
                if base not in kept:
                    self._storage.remove(file_name(self._folder, base, suffix))
        for base, following in zip(bases, [*bases[1:], None] if bases else [], strict=True):
            segment = Segment(
                self._storage,
                self._report,
                self._folder,
                base,
                interval=self._config.index_interval_bytes,
                now_ms=self._now.wall_ms,
            )
            if following is not None and following <= needed_from:
                self._settle()
                segment.remove()  # its deletion was not complete before the crash
            else:
                segment.found(self._storage.size(segment.log_path), indexed=base in indexed)
                self.segments.append(segment)
            yield 2 * RECORD

    def _read_producers(self, names: list[str]) -> Work:
        """Read the producer states at the recovery point, from the snapshot that the checkpoint names."""
        offset = self.checkpoint.snapshot
        self._states_from = max(self.checkpoint.recovery_point, offset)
        if offset < 0:
            return
        name = f"{offset:020d}{SNAPSHOT}"
        if name not in names and offset == self.checkpoint.segment <= self.start_offset:
            # A deletion writes both files before one sync, so a power cut can keep only the checkpoint.
            self._report("info", f"{self._folder}: the producers of the records below offset {offset} are forgotten")
            self.producers.changed = True
        elif name not in names or not (yield from self.producers.loading(self._read(name))):
            self._report("warning", f"{self._folder}/{name} is missing or damaged: producers are read from the log")
            self._lacks_states = True

    def _read_epochs(self, names: list[str], below: list[Segment]) -> Work:
        """Read the epochs below the start of the scan from their file, and those that it lacks from the batches."""
        point = self.end_offset
        stored: list[tuple[int, int]] = []
        if EPOCHS_FILE in names:
            if self.epochs.load(self._read(EPOCHS_FILE)):
                stored = self.epochs.entries
                if max(self.epochs.latest, 0) < self.checkpoint.last_epoch:
                    stored = []  # the file is from an older copy of the directory
                elif not stored or stored[0][1] <= self.start_offset:
                    self.epochs.truncate_from_end(point)
                    return
                self.epochs.clear()  # or a power cut has undone a deletion, but has kept the file without its epochs
            else:
                self._report("warning", f"{self._folder}/{EPOCHS_FILE} is damaged: epochs are read from the log")
        until = min(point, stored[0][1]) if stored else point
        for segment in below if until > self.start_offset else ():
            if segment.base_offset >= until:
                break
            found = (one[1:] for one in segment.walk(self.start_offset))
            for batch, _ in aside.past_damage(self._storage, segment, self.start_offset, found):
                if batch.base_offset >= until:
                    break
                if batch.leader_epoch > self.epochs.latest:
                    self.epochs.assign(batch.leader_epoch, batch.base_offset)
                yield RECORD + bytes_cost(batch.size)
        for epoch, start in stored:
            if start < point:
                self.epochs.assign(epoch, start)

    def _keep_snapshots(self, offsets: list[int]) -> None:
        """Delete producer snapshots above the end of the log."""
        for offset in offsets:
            if offset <= self.end_offset:
                self.snapshots.append(offset)
            else:
                self._storage.remove(file_name(self._folder, offset, SNAPSHOT))
                self._cut = True

    def _begin(self, segment: Segment) -> Work:
        """Start the scan at the recovery point, or at the start of its segment if the files do not match the checkpoint."""
        point, size = self.checkpoint, segment.size
        self.end_offset = point.recovery_point
        if segment.base_offset == point.segment and size >= point.position > 0:
            largest = (point.max_timestamp, point.max_offset)
            if segment.resume(point.position, point.index_entries, point.time_entries, largest):
                return
            self._report("warning", f"{segment.log_path}: index missing or damaged, built again")
            if (yield from self._keeps_damage(segment)):
                return
        elif point.recovery_point > segment.base_offset:
            line = f"{segment.log_path}: synced data up to offset {point.recovery_point} is missing: scanned again"
            self._report("error", line)
        segment.restart()
        self.end_offset = segment.base_offset

    def _keeps_damage(self, segment: Segment) -> Steps[bool]:
        """Whether a batch before the recovery point is damaged. It was committed, so it must be repaired, and must not end the log."""
        point, end, epoch = self.checkpoint, segment.base_offset, 0
        with suppress(RecordsError):
            for at, batch, chunk in scan(self._storage, segment.log_path, 0, point.position, verify=True):
                if not end <= batch.base_offset < batch.next_offset <= point.recovery_point:
                    break
                if not epoch <= batch.leader_epoch <= (point.last_epoch or inf):  # older checkpoints have no epoch
                    break
                mend(chunk, batch)
                segment.note(batch, at)
                end, epoch = batch.next_offset, batch.leader_epoch
                yield 2 * RECORD + (batch.size >> 10)
        if segment.size == point.position:
            return False
        self._report("error", f"{segment.log_path} is damaged at position {segment.size}, and is kept for a repair")
        self.suspicions.append(end)
        segment.skip_to(point.position, (point.max_timestamp, point.max_offset))
        return True

    def _scan(self, first: int, size: int) -> Work:
        """Scan all data after the recovery point. `size` is the length of the first file."""
        for index in count(first):
            if index > first:
                self._drop_overlapped(index)
            if index == len(self.segments):
                return
            segment = self.segments[index]
            if index > first:
                before = self.segments[index - 1]
                if segment.base_offset != self.end_offset:
                    why = f"the next segment starts at offset {segment.base_offset}"
                    yield from self._truncate(index - 1, before.size, why)
                    return
                before.finish()
                size = segment.size
                segment.restart()
            position = segment.size
            why = yield from self._walk_again_if_invalid(segment, size)
            self.scanned_bytes += segment.size - position
            if segment.size > position:
                self._storage.mark_dirty(segment.log_path)  # answers about this data must wait for a sync
            if not segment.size:
                self._storage.mark_dirty(segment.log_path)  # a checkpoint may name it before any append syncs it
            if why:
                yield from self._truncate(index, size, why)
                return
            yield 2 * steps.FILE

    def _drop_overlapped(self, index: int) -> None:
        """Files that begin inside the scanned segment are foreign, if the checkpoint or the next file confirms the end of that one.

        Its batches alone do not, because no checksum covers their offsets.
        """
        stop = bisect_left(self.segments, self.end_offset, index, key=attrgetter("base_offset"))
        if stop == len(self.segments) or self.segments[stop].base_offset != self.end_offset:
            stop = bisect_left(
                self.segments, self.checkpoint.recovery_point, index, stop, key=attrgetter("base_offset")
            )
        self._set_foreign_aside([segment.base_offset for segment in self.segments[index:stop]], LOG)
        for segment in self.segments[index:stop]:
            segment.remove()  # its indexes
        del self.segments[index:stop]

    def _walk_again_if_invalid(self, segment: Segment, size: int) -> Steps[str]:
        """Scan the rest of a segment as `_walk` does. A read can return wrong bytes once, which must not cut an intact log."""
        failed_at, failures = segment.size, 0
        while why := (yield from self._walk(segment, segment.size, size)):
            failed_at, failures = segment.size, failures + 1 if segment.size == failed_at else 1
            if failures == READ_ATTEMPTS:
                break
        return why

    def _walk(self, segment: Segment, position: int, size: int) -> Steps[str]:
        """Scan one segment.

        Return why the next batch is invalid, or an empty text if the scan has reached the end of the segment.
        """
        epochs, producers, states_from, end = self.epochs, self.producers, self._states_from, self.end_offset
        try:
            for at, batch, chunk in scan(self._storage, segment.log_path, position, size, verify=True):
                if self._has_wrong_offset(segment, at, size, batch, end):
                    return f"offset {batch.base_offset} follows {end - 1}"
                if batch.leader_epoch != self._last_epoch and self._highest_epoch is not None:
                    if not self._epoch_fits(batch, self._batch_after(segment, at, size, batch), self._highest_epoch):
                        return f"the leader epoch {batch.leader_epoch} does not fit after {self._last_epoch}"
                    self._last_epoch = batch.leader_epoch
                mend(chunk, batch)
                if batch.leader_epoch != epochs.latest:  # older, if the file has epochs of a log that was given up
                    epochs.assign(batch.leader_epoch, batch.base_offset)
                if not self._lacks_states and batch.producer_id >= 0 and batch.last_offset >= states_from:
                    producers.observe(batch, chunk)
                segment.note(batch, at)
                self.scanned_batches += 1
                end = batch.next_offset
                yield 2 * RECORD + (batch.size >> 10)
        except RecordsError as error:
            return str(error)
        finally:
            self.end_offset = end
        return ""

    def _epoch_fits(self, batch: Batch, following: Batch | None, highest: int) -> bool:
        """Whether to believe the epoch of an intact batch. No checksum covers it, and it decides which log wins an election.

        Epochs do not fall, and two batches that agree are right. Only the metadata can bound the epoch of the last batch.
        """
        epoch, before = batch.leader_epoch, self._last_epoch
        if following is not None and following.leader_epoch == epoch:
            return True
        if following is not None and following.leader_epoch >= before:
            return before <= epoch <= following.leader_epoch
        return before <= epoch <= max(highest, before + EPOCHS_AHEAD)

    def _batch_after(self, segment: Segment, position: int, size: int, batch: Batch) -> Batch | None:
        """The intact batch that follows the one at `position`. A file that does not begin at its end may be foreign."""
        position += batch.size
        if position == size:
            index = bisect_left(self.segments, batch.next_offset, key=attrgetter("base_offset"))
            if index == len(self.segments) or self.segments[index].base_offset != batch.next_offset:
                return None
            segment, position, size = self.segments[index], 0, self.segments[index].size
        with suppress(RecordsError):
            for _, found, _ in scan(self._storage, segment.log_path, position, size, verify=True, piece=HEADER_SIZE):
                return found
        return None

    def _has_wrong_offset(self, segment: Segment, position: int, size: int, batch: Batch, end: int) -> bool:
        """Whether an intact batch cannot follow the offsets below `end`. No checksum covers its base offset."""
        fits = end <= batch.base_offset <= batch.last_offset <= segment.base_offset + MAX_RELATIVE_OFFSET
        return not fits or (batch.base_offset > end and self._is_false_gap(segment, position, size, batch, end))

    def _is_false_gap(self, segment: Segment, position: int, size: int, batch: Batch, end: int) -> bool:
        """Whether damage has raised the offset of a batch above `end`. Such a log would pass for the most complete one.

        A follower copies the gaps of a compacted leader, so the batch after it decides. Without one, the policy of the topic does.
        """
        if position + batch.size + HEADER_SIZE <= size:
            following = int.from_bytes(self._storage.read(segment.log_path, position + batch.size, 8), "big")
        elif segment is not self.segments[-1]:
            following = self.segments[self.segments.index(segment) + 1].base_offset
        else:
            return self._restorable and not self._config.compacts and end >= self.checkpoint.cleaned_to
        return following == end + batch.last_offset_delta + 1

    def _truncate(self, index: int, size: int, why: str) -> Work:
        """The log ends in this segment, after its last valid batch. Remove the rest and the later segments."""
        segment, later = self.segments[index], self.segments[index + 1 :]
        kept = segment.size
        rest = _Rest(segment, kept, size) if size > kept else None
        cause = "a batch before them was damaged" if rest else "a segment before them was missing or too short"
        into = yield from self._setting_aside(rest, [one.log_path for one in later], self.end_offset, cause)
        if into is None and self._watch.sets_aside:
            yield from self._keeping_invalid(
                [(segment.log_path, kept, size), *((one.log_path, 0, one.size) for one in later)]
            )
        if self._restorable and into is None and rest and self._is_damage(rest):
            self._manifest.note_loss_from(self._folder, self.end_offset)  # this batch may have been acknowledged
        line = f"{segment.log_path}: truncated at position {kept}, offset {self.end_offset}: {why}; {size - kept} bytes removed"
        if later:
            line += f", and {len(later)} later segments"
        self._report("warning", line)
        self._cut = True
        del self.segments[index + 1 :]
        for segment_after in reversed(later):
            segment_after.remove(into)
        if size > kept:
            self._storage.truncate(segment.log_path, kept)

    def _keeping_invalid(self, parts: list[tuple[str, int, int]]) -> Work:
        """Copy these parts of files. They have no intact record, so a full disk must not keep the log closed for their sake."""
        target = file_name(self._folder, self.end_offset, INVALID)
        before = self._storage.size(target)
        try:
            for part in parts:
                yield from aside.copying(self._storage, *part, target)
        except StorageError as error:
            with suppress(StorageError):  # the broker needs that room
                self._storage.truncate(target, before)
            self._report(
                "warning", f"{self._folder}: the invalid bytes at offset {self.end_offset} are not kept: {error}"
            )
        self._storage.sync_all()

    def _is_damage(self, rest: _Rest) -> bool:
        """Whether the invalid batch with which `rest` begins was once whole. The end of a process only cuts one short."""
        if self.end_offset < self._synced_end:
            return True
        if not self._kept_data or rest.end - rest.position < HEADER_SIZE:
            return False
        header = Batch(0, *HEADER.unpack_from(self._storage.read(rest.path, rest.position, HEADER_SIZE)))
        return HEADER_SIZE <= header.size <= rest.end - rest.position

    def _setting_aside(self, rest: _Rest | None, paths: list[str], offset: int, cause: str) -> Steps[str | None]:
        """Prepare a cut at `offset`, which removes the `rest` of one segment and the files in `paths`.

        If they have an intact batch, copy the rest, and return the folder into which the caller must move these files.
        """
        if not self._watch.sets_aside:
            return None
        synced_end = max(self._synced_end, self.checkpoint.recovery_point)
        certain = self._kept_data or self._lost_checkpoint or offset < synced_end
        found = yield from self._finding_intact(rest, paths, offset, certain=certain)
        first_offset, end_offset, real_offset, gaps = found
        if end_offset <= first_offset:
            return None
        if rest and self._is_damage(rest):
            # The damaged batch counts, too, with at least its first record. The intact ones may have lower offsets, for example if
            # they are in its values.
            end_offset = max(end_offset, self.end_offset + 1)
        missing = [gap for gap in gaps if gap.missing]
        if missing and missing[0].first_offset == first_offset:
            first_offset = missing[0].end_offset
        lost_end = max((min(gap.end_offset, synced_end) for gap in missing if gap.first_offset < synced_end), default=0)
        why = f"at a start{'' if certain else ' after a power cut'}, {cause}{_gaps_text(gaps)}"
        reason = aside.Reason(why, certain, differs=False)
        into = aside.new_folder(self._storage, self._folder, self._now.wall_ms)
        try:
            aside.describe(self._storage, into, first_offset, end_offset, reason)
            yield from self._securing(rest, real_offset, paths, into)
            if certain and self._restorable:
                self._manifest.note_loss(self._folder, lost_end, set_aside_to=end_offset)
        except StorageError:  # the log stays closed and uncut, until the disk has room
            aside.tidy(self._storage, into)
            raise
        self._watch.set_aside(into)
        return into

    def _finding_intact(self, rest: _Rest | None, paths: list[str], offset: int, *, certain: bool) -> Steps[_Intact]:
        """Find the intact batches that a cut at `offset` would remove. `certain` rules out that a power cut has torn them."""
        end_offset, real_offset = 0, b""
        places = [(rest.path, rest.position)] if rest else []
        places += ((path, 0) for path in paths)
        gaps: list[_Gap] = []
        reached, is_short = max(offset, self.start_offset), True
        for path, position in places:
            # The name of a file tells its first offset, also if compaction or damage has taken that batch.
            base, valid_to = int(path.rpartition("/")[2].removesuffix(LOG)), position
            if base > reached:
                gaps.append(_Gap(reached, base, missing=is_short))
                reached = base
            for at, batch, _ in aside.intact(self._storage, path, position):
                if batch is None:
                    yield steps.FILE
                    continue
                # No checksum covers the offset, so that may be the damage. The place of the first batch tells its real one.
                is_first = (path, at) == places[0]
                if rest and is_first and self._has_wrong_offset(rest.segment, at, rest.end, batch, offset):
                    batch.base_offset, real_offset = offset, offset.to_bytes(_OFFSET_BYTES, "big")
                if batch.base_offset < (0 if certain else offset):  # a power cut may have put zeros in its place
                    end_offset = max(end_offset, offset + batch.last_offset_delta + 1)
                else:
                    offset, end_offset = min(offset, batch.base_offset), max(end_offset, batch.next_offset)
                if at > valid_to and batch.base_offset > reached:
                    gaps.append(_Gap(reached, batch.base_offset, missing=False))
                if not 0 <= batch.base_offset < self.start_offset:  # damage may have lowered its offset
                    reached += batch.last_offset_delta + 1
                reached, valid_to = max(reached, batch.next_offset), at + batch.size
                yield 2 * RECORD + (batch.size >> 10)
            is_short = self._is_too_short(path, valid_to)
        gaps = [gap for gap in gaps if gap.end_offset < end_offset]
        return _Intact(max(offset, self.start_offset), end_offset, real_offset, gaps)

    def _is_too_short(self, path: str, position: int) -> bool:
        """Whether a file ends at this position, or inside the batch that begins there."""
        left = self._storage.size(path) - position
        if left < HEADER_SIZE:
            return True
        header = self._storage.read(path, position, HEADER_SIZE)
        batch = Batch(0, *HEADER.unpack_from(header))
        if left >= batch.size or not BATCH_START.match(header):
            return False
        # No checksum covers the length. If damage has raised it, the rest of the file is the whole batch.
        return not check(self._storage.read(path, position, left), 0, batch)

    def _securing(self, rest: _Rest | None, real_offset: bytes, paths: list[str], into: str) -> Work:
        """Make a copy of `rest` in the folder `into`, and the files in `paths`, durable. Only then may the log be cut."""
        storage = self._storage
        target = f"{into}/{rest.path.rpartition('/')[2]}" if rest else ""
        if rest:
            if real_offset:  # with it, the batch can be saved, and compared with the log
                storage.append(target + aside.COPYING, real_offset)
            position = rest.position + len(real_offset)
            yield from aside.copying(storage, rest.path, position, rest.end, target + aside.COPYING)
        for path in paths:
            storage.mark_dirty(path)
        storage.sync_all()
        if rest:
            storage.rename(target + aside.COPYING, target)
            storage.sync_all()

    def _remove_all(self) -> None:
        """No record is left. The next record gets an offset that was never used, unless the lost ones may be restored.

        Such a log must not begin later. That would look like retention: it would not copy the records again, and if it led, the other
        replicas would delete them, too.
        """
        end = max(self.start_offset, self.checkpoint.recovery_point)
        if self.checkpoint.recovery_point > self.start_offset:
            self._report("error", f"{self._folder}: everything below offset {end} is lost")
            if self._restorable:
                end = self.start_offset
                self.checkpoint = self.checkpoint.scanning_from(end, snapshot=-1)._replace(cleaned_to=0)
                self._storage.replace(f"{self._folder}/{FILE}", self.checkpoint.encode())
                self._cut = True
                self._lacks_states = True
        for segment in reversed(self.segments):
            self._settle()
            segment.remove()
            self._cut = True
        self.segments.clear()
        self.start_offset = self.end_offset = end
