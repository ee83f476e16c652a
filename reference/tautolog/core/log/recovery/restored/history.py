"""Finds the files that have the offsets of this log, but the records of another history.

A log loses the offsets 8 to 15, an operator gives them up, and new records get the offsets 8 to 11. Later these are
missing, too, and somebody copies in the segment 8 of an old backup. It is intact, and it fits into the hole. Only its
leader epoch shows that its records are not those that producers were told are there.

Two logs with the same epoch at one offset have the same records up to there, so the end of a file decides. Three
things know the epochs of this log:

* The manifest notes where the log has continued after each doubtful election (`Note.branches`). Each file is compared
  with that, because an old file can replace a new one of the same size while the broker is down.
* The checkpoint and the file of the epochs. They are compared only with files that may have returned, because the file
  of the epochs has no checksum.
* The neighbours of such a file, because epochs never decrease.

No checksum covers the epoch of a batch either. So each comparison takes two batches, and the one that agrees counts.
A single batch can only show that a returned file is too old. A flipped bit can look the same, but the file may have
records that were given up.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from itertools import islice, pairwise

from tautolog.common.steps import FILE, Steps
from tautolog.core.log.checkpoints.checkpoint import FILE as CHECKPOINT_FILE
from tautolog.core.log.checkpoints.checkpoint import Checkpoint
from tautolog.core.log.corruption import aside, integrity
from tautolog.core.log.epochs import FILE as EPOCHS_FILE
from tautolog.core.log.epochs import NO_EPOCH, EpochCache
from tautolog.core.log.recovery import verdicts
from tautolog.core.log.recovery.facts import LogFacts
from tautolog.core.log.recovery.folder import LogFolder
from tautolog.core.log.recovery.restored.file_ends import Epochs, FileEnd, FileEnds, has_own_epoch
from tautolog.core.log.segments.segment import MAX_OFFSET, SNAPSHOT
from tautolog.core.runtime.ports import StorageError
from tautolog.protocol.records.batch import HEADER, HEADER_SIZE, Batch


def remove_old_checkpoint(folder: LogFolder, checkpoint: Checkpoint) -> bool:
    """Remove a checkpoint whose last record was given up, and what may have come with it. Return whether it was.

    Its position can lie inside a new batch, where the scan would truncate the log.
    """
    note = folder.watch.manifest.of(folder.path)
    # The epoch 0 also stands for an unknown one: without a position, in an early release, or after a guess.
    is_first_epoch = checkpoint.position > 0 and checkpoint.number > 0 and integrity.FILE not in folder.names
    knows_epoch = checkpoint.last_epoch > 0 or is_first_epoch
    given_up = [
        offset
        for epoch, offset in note.branches
        if verdicts.is_given_up([(epoch, offset)], checkpoint.last_epoch, checkpoint.recovery_point - 1)
    ]
    if not given_up or not knows_epoch or checkpoint.shortenings > note.shortenings:
        return False
    folder.report("warning", f"{folder.path}/{CHECKPOINT_FILE} describes records that were given up: scanning the log")
    for offset in folder.offsets(SNAPSHOT):
        if offset > min(given_up):
            folder.remove(offset, SNAPSHOT)
    for name in (EPOCHS_FILE, CHECKPOINT_FILE):  # the checkpoint goes last, because it is the evidence
        folder.storage.remove(f"{folder.path}/{name}")
        folder.storage.sync_all()
    folder.refresh()
    return True


def find_others(
    folder: LogFolder, facts: LogFacts, ends: FileEnds, bases: list[int], returned: Collection[int]
) -> Steps[list[int]]:
    """Return which of the files `bases` are of another history. None is empty, and those in `returned` may be new."""
    others = yield from _find_others(folder, facts, ends, bases, returned)
    if not others:
        return []
    ends.forget()
    return sorted(others & (yield from _find_others(folder, facts, ends, bases, returned)))


def _find_others(
    folder: LogFolder, facts: LogFacts, ends: FileEnds, bases: list[int], returned: Collection[int]
) -> Steps[set[int]]:
    stored = _stored_epochs(folder) if returned else EpochCache()
    others = set()
    for base, next_base in pairwise([*bases, MAX_OFFSET]):
        branch_epochs = [epoch for epoch, offset in facts.branches if offset <= next_base]
        with suppress(StorageError):  # a log with a bad sector must open, so that a repair can write the sector
            if base in returned:
                if _contradicts(folder, facts, stored, (yield from ends.reading(base)), next_base):
                    others.add(base)
            elif branch_epochs:
                yield FILE
                is_older = _header_epoch(folder, base) < max(branch_epochs)
                if is_older and _is_given_up(facts.branches, (yield from ends.reading(base)), next_base):
                    others.add(base)

    previous = None
    for base in (base for base in bases if returned and base not in others):
        with suppress(StorageError):
            if previous is not None and (base in returned or previous in returned):
                end = yield from ends.reading(previous)
                lowest = min((batch.leader_epoch for batch in end.last_batches), default=NO_EPOCH)
                yield FILE
                below = _first_batches_below(folder, base, lowest) if end.offset <= base else 0
                if below and base in returned:  # even if both have: a later leader has given up the older epoch
                    others.add(base)
                elif below > 1 and len(end.last_batches) > 1:
                    others.add(previous)
        if base not in others:
            previous = base
    return others


def _stored_epochs(folder: LogFolder) -> EpochCache:
    """A file that is older than the checkpoint may be from before a truncation."""
    stored = folder.read_epochs()
    return stored if stored.latest >= folder.checkpoint.last_epoch else EpochCache()


def _contradicts(folder: LogFolder, facts: LogFacts, stored: EpochCache, end: FileEnd, next_base: int) -> bool:
    if not end.last_batches:
        return False
    if len(end.last_batches) == 1:  # the file of the epochs is as likely to be wrong as one batch
        stored = EpochCache()
    checkpoint, known_to = folder.checkpoint, verdicts.stored_epochs_end(facts)
    known = [*facts.branches, *(entry for entry in stored.entries if entry[1] < known_to)]
    if checkpoint.is_current:
        known.append((checkpoint.last_epoch, checkpoint.recovery_point - 1))
    is_newer = all(
        batch.last_offset < known_to
        and NO_EPOCH < stored.epoch_at(batch.last_offset) < batch.leader_epoch <= stored.latest
        for batch in end.last_batches
    )
    return is_newer or _is_given_up(known, end, next_base)


def _is_given_up(known: Epochs, end: FileEnd, next_base: int) -> bool:
    if not end.last_batches or not end.is_certain:
        return False
    epoch = max(batch.leader_epoch for batch in end.last_batches)
    last_offset = end.last_batches[-1].last_offset
    if last_offset >= next_base:  # a flipped bit may have moved this one batch into a later epoch
        last_offset -= end.last_gap
    return verdicts.is_given_up(known, epoch, last_offset)


def _header_epoch(folder: LogFolder, base: int) -> int:
    """The epoch in the first header, which is not checked. This spares most files a longer read."""
    header = bytes(folder.storage.read(folder.file(base), 0, HEADER_SIZE))
    return Batch(0, *HEADER.unpack_from(header.ljust(HEADER_SIZE, b"\0"))).leader_epoch


def _first_batches_below(folder: LogFolder, base: int, epoch: int) -> int:
    """How many of its first two batches show that a file begins below `epoch`. It is 0 if one of them disagrees."""
    if _header_epoch(folder, base) >= epoch:
        return 0
    batches = (batch for _, batch, _ in aside.intact(folder.storage, folder.file(base), 0))
    epochs = [batch.leader_epoch for batch in islice(batches, 2) if batch is not None and has_own_epoch(batch)]
    return len(epochs) if NO_EPOCH < max(epochs, default=NO_EPOCH) < epoch else 0
