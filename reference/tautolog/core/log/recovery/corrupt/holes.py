"""Keeps the checkpoint's list of segments true while files go missing and return, in any order.

A *hole* is a range of offsets that were durable and committed, that no file has, and that a later segment follows.
There is one kind: a listed segment below the recovery point without its records. `lost_segments` gives it an empty
file, and it waits for a repair, for its file, or for a discard. This module brings each other case into that form.

Suppose that the segments begin at 0, 10, 20 and 30, and that 10, 20 and the checkpoint are gone:

    the first start     0: 700 bytes    10: size unknown                     30: the recovery point
    20 has returned     0: 700 bytes    10: size unknown    20: 700 bytes    30: the recovery point

The first start moves the recovery point behind the hole, so the segment 30 stays in the log. Nothing says how many
files are missing, so one entry of unknown size stands for all. A file that returns joins the list where it fits, and
what is still missing on each side of it gets such an entry again. The name of that entry is a guess, too: the missing
file may begin before the log's start offset, or be the longer original of the file before the hole.

A gap that a power cut explains is no hole (`verdicts.durable_end`). The scan ends the log there.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from itertools import pairwise, zip_longest
from typing import Final, TypeAlias

import attrs

from tautolog.common.steps import ENTRY, FILE, Steps
from tautolog.core.log.checkpoints.checkpoint import Checkpoint
from tautolog.core.log.corruption import aside, integrity
from tautolog.core.log.epochs import FILE as EPOCHS_FILE
from tautolog.core.log.recovery import verdicts
from tautolog.core.log.recovery.facts import LogFacts
from tautolog.core.log.recovery.folder import LogFolder
from tautolog.core.log.recovery.producers import read_producers
from tautolog.core.log.recovery.restored import foreign, history
from tautolog.core.log.recovery.restored.file_ends import FileEnds
from tautolog.core.log.segments.segment import INDEX, LOG, SNAPSHOT, TIMEINDEX
from tautolog.core.runtime.slices import Work

Sizes: TypeAlias = dict[int, int]
"""The sizes of segments, by their base offsets in ascending order."""
_UNKNOWN: Final = 0


@attrs.define(eq=False)
class Holes:
    """The steps of one recovery that change the list. The metadata log has no holes."""

    _folder: LogFolder
    _ends: FileEnds

    # files that have returned

    def accept_returned(self, facts: LogFacts) -> Work:
        """List each returned file that fits. Set those of another history aside."""
        folder = self._folder
        if not facts.restorable:
            return
        files = yield from self._files()
        for base in folder.offsets(LOG)[:-1]:
            # A former placeholder has no entry, and would hide the file that has the start offset.
            if folder.checkpoint.segment < base <= facts.start_offset and not folder.storage.size(folder.file(base)):
                folder.remove(base, LOG)
        first = verdicts.first_needed_segment(facts, folder.checkpoint, list(files))
        listed, missing = self._listed(files), self._known_missing()
        if folder.watch.sets_aside:
            returned = yield from self._finding_returned(facts, files, listed, missing)
            bases = [base for base in files if base >= first or base in returned]
            others = yield from history.find_others(folder, facts, self._ends, bases, returned)
            if others:
                self._remove_snapshots_of_other_history(facts, others[0])
                foreign.set_other_history_aside(folder, others)
            for base in others:
                del files[base]
            # A checkpoint behind a hole has no last epoch, which would show that a returned file of epochs is too old.
            checkpoint = folder.checkpoint
            is_behind_hole = checkpoint.snapshot == checkpoint.segment and not (
                checkpoint.position or checkpoint.last_epoch
            )
            if is_behind_hole and checkpoint.rewritten and checkpoint.segment in files:
                self._remove_outdated_epochs(checkpoint.segment)
        if not folder.checkpoint.swapping and folder.checkpoint.segment in listed:
            yield from self._filling_holes(facts, files, listed, missing)
        if folder.watch.sets_aside:
            yield from self._resuming_in_earlier_file(files)

    def _remove_snapshots_of_other_history(self, facts: LogFacts, first_base: int) -> None:
        """Snapshots may have come with the old segments, unless the checkpoint is newer than each branch."""
        folder = self._folder
        branched_at = [offset for epoch, offset in facts.branches if epoch > folder.checkpoint.last_epoch]
        for offset in folder.offsets(SNAPSHOT):
            if branched_at and offset > min(first_base, *branched_at):
                folder.remove(offset, SNAPSHOT)

    def _files(self) -> Steps[Sizes]:
        """The segments that have bytes, and that no restart has given up."""
        folder, files = self._folder, {}
        discarded = set(folder.checkpoint.discarded_segments)
        for base in folder.offsets(LOG):
            if base not in discarded and (size := folder.storage.size(folder.file(base))):
                files[base] = size
            yield ENTRY
        return files

    def _listed(self, files: Sizes) -> Sizes:
        """The checkpoint's list. Older releases wrote checkpoints without one, whose files count as listed."""
        checkpoint = self._folder.checkpoint
        if checkpoint.discarded_segments:
            return {}
        if checkpoint.segments:
            return dict(zip_longest(checkpoint.segments, checkpoint.sizes, fillvalue=_UNKNOWN))
        earlier = [base for base in self._folder.offsets(LOG) if base < checkpoint.segment]
        if checkpoint.rewritten:  # the list was lost
            return dict.fromkeys([*earlier, checkpoint.segment], _UNKNOWN)
        return {base: files.get(base, _UNKNOWN) for base in earlier}

    def _known_missing(self) -> list[range]:
        """The offsets that the last process could not read."""
        folder = self._folder
        return integrity.stored_ranges(folder.read(integrity.FILE)) if integrity.FILE in folder.names else []

    def _finding_returned(self, facts: LogFacts, files: Sizes, listed: Sizes, missing: list[range]) -> Steps[set[int]]:
        """Return the files that the log may have lacked when it was last open."""
        checkpoint = self._folder.checkpoint
        earlier = [base for base in files if base < checkpoint.segment and base not in checkpoint.swapping]
        returned = {base for base in earlier if files[base] != listed.get(base) or _is_in(missing, base)}
        # The files before the one with the start offset are left from a deletion.
        returned -= {base for base, following in pairwise(files) if following <= facts.start_offset}
        for base in sorted(returned):
            if files[base] != listed.get(base):
                yield from self._ends.reading(base)  # a read error must not let this file pass without a check
        # No list has the segments of the tail, so they count unless this is an ordinary start after a crash.
        tail = [base for base in files if checkpoint.segment <= base < verdicts.durable_end(facts)]
        is_unlisted = not facts.has_checkpoint and (len(files) > 1 or EPOCHS_FILE in self._folder.names)
        if tail and (facts.lost_end or is_unlisted or (yield from self._end_of_last_hole(facts))):
            returned.update(tail)
        return returned

    def _filling_holes(self, facts: LogFacts, files: Sizes, listed: Sizes, missing: list[range]) -> Work:
        folder, checkpoint = self._folder, self._folder.checkpoint
        sizes, bases = dict(listed), list(files)
        # The cleaner's old files fit into the gap after a file from before their merge, but may have deleted keys.
        may_have_leftovers = folder.config.compacted_to(checkpoint.cleaned_to) > 0
        for first, stop in _stretches(listed):
            candidates = bases[bisect_left(bases, first) : bisect_left(bases, stop)]
            unlisted = [base for base in candidates if base not in listed]
            is_open = listed[first] == _UNKNOWN or any(
                not may_have_leftovers or _is_in(missing, base) for base in unlisted
            )
            if stop <= facts.start_offset or not is_open:
                continue
            if first not in files and (index := bisect_left(bases, first)):
                previous = bases[index - 1]
                has_grown = files[previous] > listed.get(previous, files[previous])
                if has_grown or first <= facts.start_offset:
                    candidates.insert(0, previous)
            filled = yield from self._fitting(range(first, stop), candidates, files)
            if listed[first] != _UNKNOWN and filled.keys().isdisjoint(unlisted):
                continue
            sizes = {base: size for base, size in sizes.items() if not min(filled) <= base < stop}
            # A file that has grown keeps its old size, because `lost_segments` must doubt what was derived without it.
            sizes |= {base: min(size, listed.get(base) or size) for base, size in filled.items()}
            for base in filter(filled.__contains__, candidates):  # such a file has the name of a placeholder
                if (yield from self._exceeds(base, stop)):
                    foreign.set_other_history_aside(folder, [base])
        if sizes != listed:
            yield from self._writing_list(checkpoint, listed, sizes)

    def _exceeds(self, base: int, stop: int) -> Steps[bool]:
        end = yield from self._ends.reading(base)
        return end.is_certain and end.offset > stop

    def _fitting(self, offsets: range, candidates: list[int], files: Sizes) -> Steps[Sizes]:
        """Return the entries for these offsets: each candidate that fits after the one before it, and each hole."""
        sizes: Sizes = {}
        reached, needs_entry = offsets.start, True
        for base in candidates:
            end = yield from self._ends.reading(base)
            begins_before = not sizes and base < reached < end.offset
            if (base < reached and not begins_before) or (yield from self._exceeds(base, offsets.stop)):
                continue
            if reached < base and needs_entry:
                sizes[reached] = _UNKNOWN
            # A file with a corrupt end stands for the offsets after it, too, and one repair covers both.
            needs_entry = end.is_intact and end.is_certain
            sizes[base] = files[base] if needs_entry else _UNKNOWN
            reached = end.offset if end.is_certain else base + 1
        if reached < offsets.stop and needs_entry:
            sizes[reached] = _UNKNOWN
        return sizes

    def _resuming_in_earlier_file(self, files: Sizes) -> Work:
        """Let the scan begin in a returned file that reaches past the recovery point, if the log is empty from there.

        That is too late once the log has begun a new segment, whose records have the same offsets.
        """
        folder, checkpoint = self._folder, self._folder.checkpoint
        base = checkpoint.absent_segment([*files, *checkpoint.rewritten])
        if base in checkpoint.rewritten and base not in files:  # the name of a placeholder is a guess
            base = max((base for base in files if base < checkpoint.segment), default=None)
        listed = self._listed(files)
        ends_with_hole = checkpoint.segment in listed and checkpoint.segment not in files and not checkpoint.position
        if ends_with_hole and not checkpoint.swapping:
            base = max((base for base in files if base < checkpoint.segment), default=None)
        if base not in files or (ends_with_hole and files[base] == listed.get(base)):
            return
        end = yield from self._ends.reading(base)
        if end.offset > checkpoint.segment:
            if not folder.storage.size(folder.file(checkpoint.segment)):
                folder.remove(checkpoint.segment, LOG)
            sizes = {earlier: size for earlier, size in listed.items() if earlier < base}
            yield from self._writing_list(checkpoint.scanning_from(base, snapshot=checkpoint.snapshot), listed, sizes)

    # holes in the tail

    def move_below_recovery_point(self, facts: LogFacts) -> Steps[LogFacts | None]:
        """Move the recovery point behind the last hole of the tail, and return the new facts. Without a hole, None."""
        folder, checkpoint = self._folder, self._folder.checkpoint
        resumed = yield from self._end_of_last_hole(facts)
        if resumed is None:
            return None
        files = yield from self._files()
        first = self._first_of_tail(facts)
        listed = self._listed(files)
        sizes = {
            base: size for base, size in listed.items() if base < first and checkpoint.segment > facts.start_offset
        }
        candidates = [base for base in files if first <= base < resumed]
        sizes |= yield from self._fitting(range(first, resumed), candidates, files)

        # The checkpoint has said up to where its snapshot is current. From now on, only the name of the file can.
        if facts.recovery_point and facts.has_checkpoint and facts.producers_end not in folder.offsets(SNAPSHOT):
            producers = yield from read_producers(folder, facts)
            if producers is not None:
                folder.write_snapshot(facts.producers_end, producers.encode())
        self._remove_outdated_epochs(resumed)
        folder.storage.mark_dirty(folder.file(resumed))
        # Unless this snapshot happens to exist, the producers are replayed from the newest one.
        moved = checkpoint.scanning_from(resumed, snapshot=resumed)._replace(
            start_offset=facts.start_offset, high_watermark=max(checkpoint.high_watermark, resumed), swapping=()
        )
        yield from self._writing_list(moved, {base: size for base, size in listed.items() if base < first}, sizes)
        return facts._replace(recovery_point=resumed, producers_end=resumed, has_checkpoint=True)

    def _first_of_tail(self, facts: LogFacts) -> int:
        """The base offset of the segment in which the scan would begin, or the start offset if nothing names it."""
        folder, checkpoint = self._folder, self._folder.checkpoint
        bases = folder.offsets(LOG)
        if checkpoint.segment > facts.start_offset or (facts.has_checkpoint and checkpoint.segment in bases):
            return checkpoint.segment
        index = bisect_right(bases, facts.start_offset)
        return bases[index - 1] if index else facts.start_offset

    def _end_of_last_hole(self, facts: LogFacts) -> Steps[int | None]:
        """Return the base offset of the last segment in the tail that follows a hole."""
        folder, bases = self._folder, self._folder.offsets(LOG)
        first = self._first_of_tail(facts)
        durable = bases[bisect_left(bases, first) : bisect_right(bases, verdicts.durable_end(facts))]
        # The name of an empty last segment preserves the end offset.
        tail = [base for base in durable if base == bases[-1] or folder.storage.size(folder.file(base))]
        reached, resumed = first, None
        for base, following in zip(tail, [*tail[1:], None], strict=False):
            if base > max(reached, facts.start_offset):
                resumed = base
            if following is not None:
                end = yield from self._ends.reading(base)
                reached = max(reached, end.offset if end.is_certain else following)
        return resumed

    def _remove_outdated_epochs(self, base: int) -> None:
        """Keep the file of the epochs only if it agrees with a segment's first batch, and so with all before it."""
        folder = self._folder
        if EPOCHS_FILE not in folder.names:
            return
        first = next((batch for _, batch, _ in aside.intact(folder.storage, folder.file(base), 0)), None)
        if first is None or folder.read_epochs().epoch_at(first.base_offset) != first.leader_epoch:
            folder.storage.remove(f"{folder.path}/{EPOCHS_FILE}")
            folder.refresh()

    # the checkpoint

    def _writing_list(self, checkpoint: Checkpoint, old: Sizes, new: Sizes) -> Work:
        """Write `checkpoint` with the `new` list. A later start trusts its files without a scan, so they are synced."""
        folder = self._folder
        changed = [base for base, size in new.items() if size != old.get(base) and base < checkpoint.segment]
        for base in changed:
            folder.remove(base, INDEX)  # they may be those of the placeholder, or lack their last entries
            folder.remove(base, TIMEINDEX)
            folder.storage.mark_dirty(folder.file(base))
            yield 3 * FILE
        if changed and folder.config.compacts:  # a file may be from before its compaction
            checkpoint = checkpoint._replace(cleaned_to=min(checkpoint.cleaned_to, *changed))
        sizes = dict(sorted((new | {checkpoint.segment: _UNKNOWN}).items()))
        # An empty file without an entry would hide the offsets of the file before it.
        for base in folder.offsets(LOG):
            is_passed = base < max([checkpoint.segment, *(listed + 1 for listed in old)])
            if base not in sizes and is_passed and not folder.storage.size(folder.file(base)):
                folder.remove(base, LOG)
        rewritten = {*checkpoint.rewritten, *changed}.intersection(sizes)
        folder.storage.sync_all()
        checkpoint = checkpoint._replace(segments=tuple(sizes), sizes=tuple(sizes.values()))
        folder.write_checkpoint(checkpoint._replace(rewritten=tuple(sorted(rewritten))), needs_sync=False)
        folder.storage.sync_all()
        folder.refresh()


def _stretches(listed: Sizes) -> list[tuple[int, int]]:
    """The first offset and the end of each listed segment but the last. Neighbours of unknown size count as one."""
    bases = list(listed)
    inner = {base for previous, base in pairwise(bases[:-1]) if listed[previous] == listed[base] == _UNKNOWN}
    return list(pairwise(base for base in bases if base not in inner))


def _is_in(ranges: list[range], offset: int) -> bool:
    return any(offset in offsets for offsets in ranges)
