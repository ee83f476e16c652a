"""Finds the start offset of a log that has no valid checkpoint. A new log, which never had one, starts at 0.

If the first segment begins later, the earlier records were either deleted or lost. The only other evidence is the file of the leader
epochs, whose first entry moves with the start offset.
"""

from __future__ import annotations

from tautolog.core.log.checkpoints.checkpoint import FILE as CHECKPOINT_FILE
from tautolog.core.log.checkpoints.checkpoint import Checkpoint
from tautolog.core.log.epochs import FILE as EPOCHS_FILE
from tautolog.core.log.epochs import EpochCache
from tautolog.core.log.recovery.facts import LogFacts
from tautolog.core.log.recovery.folder import LogFolder
from tautolog.core.log.segments.segment import (
    LOG,
)


def infer_facts(folder: LogFolder, facts: LogFacts) -> LogFacts:
    """Return `facts` with the start offset that the other files suggest.

    In a restorable log, the records before the first segment count as missing unless the epochs show their deletion. A new checkpoint
    records that. A follower learns the real start offset from its leader.
    """
    bases, is_corrupt = folder.offsets(LOG), CHECKPOINT_FILE in folder.names
    first = min(bases, default=0)
    if facts.restorable and bases:
        may_be_unsynced = _start_offset(folder, first) < first and not facts.no_power_cut
        if not may_be_unsynced and (start := _start_of_epochs(folder, default=0)) < first:
            # The missing records may have had producers. A snapshot that does not exist makes each start replay them.
            checkpoint = Checkpoint(start, rewritten=(start,)).scanning_from(first, snapshot=first)
            folder.write_checkpoint(checkpoint, needs_sync=False)
            folder.storage.sync_all()
            return facts._replace(start_offset=start, recovery_point=first, producers_end=first, lost_checkpoint=True)
    elif facts.restorable and is_corrupt:
        folder.watch.manifest.note_loss_from(folder.path, 0)
        folder.write_checkpoint(Checkpoint(), needs_sync=False)  # or each start would find this loss again
    return facts._replace(start_offset=_start_offset(folder, first), has_checkpoint=False, lost_checkpoint=is_corrupt)


def _start_offset(folder: LogFolder, first_base: int) -> int:
    """The result is below the first segment if a power cut has taken unsynced segments (`HeadVerdict.DISCARD_ALL`)."""
    if CHECKPOINT_FILE in folder.names:  # it is corrupt, and may have advanced the start offset
        return first_base
    return _start_of_epochs(folder, default=first_base) if EPOCHS_FILE in folder.names else 0


def _start_of_epochs(folder: LogFolder, *, default: int) -> int:
    epochs = EpochCache()
    is_usable = EPOCHS_FILE in folder.names and epochs.load(folder.read(EPOCHS_FILE)) and epochs.entries
    return epochs.entries[0][1] if is_usable else default
