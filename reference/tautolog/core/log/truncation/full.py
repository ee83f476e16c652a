"""Empties a cleaned log, so that a crash leaves all of it or nothing.

The first segments of such a log look like a valid log. But the cleaner has removed values and batches from them because of the later ones,
so a replica that continued them would lack these for ever. Therefore one atomic write empties the log: a checkpoint with the mark
`discarded_to`. Then the files go, and then the mark, each after a sync. A recovery that finds the mark does the rest.

The log refuses appends until the mark is durably gone, so a mark never meets newer records.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from tautolog.core.log.checkpoints.checkpoint import FILE, Checkpoint
from tautolog.core.log.corruption import aside
from tautolog.core.log.corruption.integrity import Watch
from tautolog.core.log.retention.deletion import StillThere
from tautolog.core.log.segments.segment import LOG, Report, file_name, offsets_of
from tautolog.core.log.truncation import marker as cutting
from tautolog.core.runtime.ports import Storage, StorageError, WhenDurable
from tautolog.core.runtime.timers import Action

_REASON: Final = aside.Reason("their compacted log had to be copied again, and was interrupted while it gave them up")


class Emptying:
    """The `steps` that remain for the log in `folder`. Each one runs after a sync, and again if the disk has refused it."""

    def __init__(self, folder: str, report: Report, when_durable: WhenDurable) -> None:
        self.steps: list[Action] = []
        self._folder = folder
        self._report = report
        self._when_durable = when_durable
        self._waiting: list[Action] = []
        self._running = self._abandoned = False

    def begin(self, steps: Iterable[Action]) -> None:
        """Run these steps, and wait for the sync of the last one."""
        self.steps = [*steps, lambda: None]
        self.resume()

    def resume(self, then: Action | None = None) -> None:
        """Call `then` at the end, or at the next error of the disk. A retry without a caller would spin on a broken disk."""
        if then is not None:
            self._waiting.append(then)
        if not self._running:
            self._running = True
            self._when_durable(self._continue)

    def check_done(self) -> None:
        """Raises `StillThere` if steps remain, and resumes them."""
        if self.steps:
            self.resume()
            raise StillThere(f"{self._folder} begins again when its old segments are removed")

    def abandon(self) -> None:
        """Leave the rest to the next recovery."""
        self._abandoned = True

    def _continue(self) -> None:
        self._running = False
        if not self._abandoned:
            try:
                self.steps[0]()
            except StorageError as error:
                self._report("error", f"{self._folder} takes no records until its old segments are removed: {error}")
            else:
                del self.steps[0]
                if self.steps:
                    self.resume()
                    return
        waiting, self._waiting = self._waiting, []
        for then in waiting:
            then()


def finish_emptying(storage: Storage, folder: str, marked: Checkpoint, watch: Watch, wall_ms: int) -> Checkpoint:
    """Do the rest in a recovery, and return the checkpoint without the mark. This waits for the disk. Raises `StorageError`."""
    storage.append(f"{folder}/{cutting.FILE}", b"")  # this process may be killed before its last sync, too
    bases = offsets_of(storage.list(folder), LOG)
    # A new folder, because a file that a power cut has brought back must not replace one that is set aside.
    into = aside.new_folder(storage, folder, wall_ms) if bases and watch.sets_aside else None
    if into is not None:
        aside.describe(storage, into, marked.start_offset, marked.discarded_to, _REASON)
        watch.set_aside(into)
    for name in storage.list(folder):
        storage.mark_dirty(f"{folder}/{name}")
    storage.sync_all()
    for base in bases:
        path = file_name(folder, base, LOG)
        if into is not None and storage.size(path):
            storage.rename(path, file_name(into, base, LOG))
        else:
            storage.remove(path)
    storage.sync_all()
    checkpoint = marked._replace(discarded_to=0)
    storage.replace(f"{folder}/{FILE}", checkpoint.encode())
    storage.sync_all()
    return checkpoint
