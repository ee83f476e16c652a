"""Remembers the logs that no recovery has read since a power cut.

The power fails and tears a log. The next start cannot open that log, for example because the disk is full, and the broker becomes ready
without it. Then the broker restarts. Its directory has all writes of the last run, so the torn write would pass for damage: health would
report an error, and segments that were never synced would count as lost ones that wait for a repair.

So a broker that becomes ready lists these folders in a file. Usually there are none, and there is no file. The file needs no sync, because
after another power cut each log may be torn anyway. A file that is lost or unreadable only turns a warning into an error.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from typing import Final

from tautolog.core.log.integrity import Watch
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.runtime import Runtime

FILE: Final = "unrecovered-logs"
PAUSE_MS: Final = 200
"""One write covers all logs that are recovered in this time."""


class UnrecoveredLogs:
    """Fills `watch.unrecovered` at a start, and keeps it in the file."""

    def __init__(self, runtime: Runtime, watch: Watch) -> None:
        self._runtime = runtime
        self._watch = watch
        self._stored: set[str] = set()
        self._waits = False
        watch.recovered = self._recovered

    def load(self, folders: Collection[str]) -> None:
        """Find out which of `folders` may be torn. Call this before the first recovery."""
        storage = self._runtime.storage
        with suppress(StorageError):
            if size := storage.size(FILE):
                self._stored = set(bytes(storage.read(FILE, 0, size)).decode(errors="replace").splitlines())
        self._watch.unrecovered.update(self._stored.intersection(folders) if self._watch.kept_data else folders)

    def store(self) -> None:
        """Bring the file up to date. Call this before the broker is ready, because from then on the next start trusts the directory."""
        storage, folders = self._runtime.storage, self._watch.unrecovered
        if folders == self._stored:
            return
        try:
            if folders:
                storage.replace(FILE, "".join(f"{folder}\n" for folder in sorted(folders)).encode())
            else:
                storage.remove(FILE)
        except StorageError:
            self._store_later()
        else:
            self._stored = set(folders)

    def _recovered(self, folder: str) -> None:
        self._watch.unrecovered.discard(folder)
        if folder in self._stored:  # or the power cut would excuse later damage
            self._store_later()

    def _store_later(self) -> None:
        def due() -> None:
            self._waits = False
            self.store()

        if not self._waits:
            self._waits = True
            self._runtime.after(PAUSE_MS, due)
