"""The last time of day that a node has trusted, so that its next start notices a machine that boots with a wrong date.

A note beside the metadata log has this time. A node that has run only briefly has no note, and neither has one of an
earlier release. Then the last batch of its metadata log tells the time. That batch cannot replace the note: a quiet
cluster writes none for months, and a node that doubts its clock still writes batches with the doubtful time.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from tautolog.core.quorum import notes
from tautolog.core.quorum.log import MetadataLog
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.runtime import Runtime

FILE: Final = "last-time"
RENEW_MS: Final = 600_000
"""The note lags by up to this time."""


class LastTime:
    """The note of one node."""

    def __init__(self, runtime: Runtime, log: MetadataLog) -> None:
        self._runtime = runtime
        self._log = log
        self._has_note = False
        self._known_ms = 0

    def load(self) -> int:
        """Return the last known time, which is the current one for a new node. Raises `StorageError`."""
        line = notes.load(self._runtime.small_files, FILE)
        self._has_note = bool(line)
        if line:
            self._known_ms = int(line)
        else:
            self._known_ms = self._log.opened_timestamp_ms or self._runtime.now.wall_ms
        return self._known_ms

    def update(self) -> None:
        """Write the note if that is due. After an error of the disk, the next call tries again."""
        clock = self._runtime.clock
        is_outdated = abs(clock.expected_ms - self._known_ms) > RENEW_MS
        is_missing = not self._has_note and not clock.steady
        if is_outdated or is_missing:
            with suppress(StorageError):
                notes.save(self._runtime.small_files, FILE, str(clock.expected_ms))
                self._known_ms = clock.expected_ms
                self._has_note = True
