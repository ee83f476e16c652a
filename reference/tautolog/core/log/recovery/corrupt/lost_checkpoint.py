"""Finds the start offset of a log that has no valid checkpoint. A new log, which never had one, starts at 0.

If the first segment begins later, the earlier records were either deleted or lost. Two other files know which: the
manifest notes the start offset, and the first entry in the file of the leader epochs moves with it. Either may lag.
"""

from __future__ import annotations

from tautolog.core.log.checkpoints.checkpoint import FILE as CHECKPOINT_FILE
from tautolog.core.log.checkpoints.checkpoint import Checkpoint
from tautolog.core.log.checkpoints.manifest import UNKNOWN_START
from tautolog.core.log.epochs import FILE as EPOCHS_FILE
from tautolog.core.log.recovery.facts import LogFacts
from tautolog.core.log.recovery.folder import LogFolder
from tautolog.core.log.segments.segment import LOG


def infer_facts(folder: LogFolder, facts: LogFacts) -> LogFacts:
    """Return `facts` with the start offset that the other files suggest.

    In a restorable log, the records between that offset and the first segment are a hole, unless a power cut may have
    taken unsynced segments (`HeadVerdict.DISCARD_ALL`). A follower learns the real start offset from its leader.
    """
    # The placeholder of a hole has no meaning without its list, and a returned file may have its offsets.
    for base in folder.offsets(LOG)[:-1] if facts.restorable else ():
        if not folder.storage.size(folder.file(base)):
            folder.remove(base, LOG)
    bases = folder.offsets(LOG)
    entries = folder.read_epochs().entries
    first = min(bases, default=0)
    is_corrupt = CHECKPOINT_FILE in folder.names
    facts = facts._replace(has_checkpoint=False, lost_checkpoint=is_corrupt)
    # A file that shows no start offset still shows that the log has had a checkpoint, which may have advanced it.
    was_checkpointed = is_corrupt or (EPOCHS_FILE in folder.names and not entries)
    epochs_start = entries[0][1] if entries else 0
    if not facts.restorable:
        return facts._replace(start_offset=first if was_checkpointed else epochs_start)

    noted = folder.watch.manifest.of(folder.path).start_offset
    if not bases and not facts.is_sole:
        noted = UNKNOWN_START  # from offset 0, its leader also sends it the producers of the deleted batches
    start = max(noted, epochs_start)
    # Epochs that were rebuilt from a compacted log begin with its first surviving batch, and not at its start.
    if folder.config.compacts and noted != UNKNOWN_START and not noted < first <= epochs_start:
        start = noted

    if is_corrupt and not bases:
        start = max(noted, 0)
        folder.watch.manifest.note_loss_from(folder.path, start)
        folder.write_checkpoint(Checkpoint(start), needs_sync=False)  # or each start would find this loss again
    elif start < first and (was_checkpointed or facts.no_power_cut):
        facts = facts._replace(recovery_point=first, lost_checkpoint=True)
    return facts._replace(start_offset=start)
