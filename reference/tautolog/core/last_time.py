"""Stores what a node knows about its clock, so that its next start notices a machine that boots with a wrong date.

A note beside the metadata log has the last time of day that the node has accepted, and the unconfirmed jumps before
it. They share one file, so a crash cannot keep a new date and lose its jump: with the old note, the next start notices
the jump again.

A node that has run only briefly has no note, and neither has one of an old release. Then the last batch of its
metadata log tells the time. That batch cannot replace the note: a quiet cluster writes none for months, and a node that
doubts its clock still writes batches with the doubtful time.
"""

from __future__ import annotations

import json
import posixpath
from contextlib import suppress
from typing import Final

from tautolog.core.quorum import notes
from tautolog.core.quorum.log import MetadataLog
from tautolog.core.runtime.clock import ClockHistory
from tautolog.core.runtime.jumps import Jump
from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.runtime import Runtime

FILE: Final = "clock-history"
FILE_OF_0_14: Final = "last-time"
"""It has only the time. This release removes it, so if both files exist, 0.14 has run last."""
RENEW_MS: Final = 600_000
"""The note lags by up to this time."""


class LastTime:
    """The note of one node."""

    def __init__(self, runtime: Runtime, log: MetadataLog) -> None:
        self._runtime = runtime
        self._log = log
        self._has_note = False
        self._known = ClockHistory(0, 0)

    def load(self) -> ClockHistory:
        """Return the stored history. That of a new node begins now. Raises `StorageError`."""
        files = self._runtime.small_files
        line, old_line = notes.load(files, FILE), notes.load(files, FILE_OF_0_14)
        self._has_note = bool(line or old_line)
        if line:
            since_ms, last_ms, jumps = json.loads(line)
            self._known = ClockHistory(since_ms, int(old_line or last_ms), tuple(Jump(*jump) for jump in jumps))
        else:
            last_ms = int(old_line or self._log.opened_timestamp_ms or self._runtime.now.wall_ms)
            self._known = ClockHistory(last_ms, last_ms)
        return self._known

    def update(self) -> None:
        """Write the note if that is due. After an error of the disk, the next call tries again."""
        clock, files = self._runtime.clock, self._runtime.small_files
        history = clock.history
        is_outdated = abs(history.last_ms - self._known.last_ms) > RENEW_MS or history.jumps != self._known.jumps
        is_missing = not self._has_note and not clock.steady
        if is_outdated or is_missing:
            with suppress(StorageError):
                notes.save(files, FILE, json.dumps(history))
                files.remove(posixpath.join(METADATA_FOLDER, FILE_OF_0_14))
                self._known = history
                self._has_note = True
