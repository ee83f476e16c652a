"""The reports of the workers that share an SQLite store.

They are in a file of their own, PATH-workers. SQLite has one writer at a time, and with the guarantee "inbox" this is nearly always
a handler. A report in the same file would wait behind the handlers, and a busy worker would look dead.
"""

from __future__ import annotations

import os
import sqlite3
import threading

from tautolog.worker.store.base import WorkerStatus

SCHEMA = """
PRAGMA journal_mode = WAL;
PRAGMA synchronous = NORMAL;
PRAGMA fullfsync = ON;
CREATE TABLE IF NOT EXISTS tautolog_workers (grp TEXT, worker TEXT, expires REAL, status TEXT, PRIMARY KEY (grp, worker));
"""


class Reports:
    """The file with the reports. Its methods block, and any thread may call them."""

    def __init__(self, path: str, group: str, busy_seconds: float) -> None:
        self._group = group
        self._lock = threading.Lock()
        self._connection = sqlite3.connect(
            path if path == ":memory:" else f"{os.path.realpath(path)}-workers",  # SQLite follows links, too
            timeout=busy_seconds,
            isolation_level=None,
            check_same_thread=False,
        )
        try:
            self._connection.executescript(SCHEMA)
        except sqlite3.Error:
            self._connection.close()
            raise

    def write(self, status: WorkerStatus, now: float, seconds: float) -> None:
        """Replace the row of this worker, and delete the rows that have expired."""
        row = self._group, status.worker, now + seconds, status.stored()
        with self._lock:
            self._connection.execute("DELETE FROM tautolog_workers WHERE grp = ? AND expires <= ?", (self._group, now))
            self._connection.execute("REPLACE INTO tautolog_workers VALUES (?, ?, ?, ?)", row)

    def read(self, now: float) -> list[WorkerStatus]:
        """Return the reports that have not expired."""
        select = "SELECT status FROM tautolog_workers WHERE grp = ? AND expires > ? ORDER BY worker"
        with self._lock:
            rows = self._connection.execute(select, (self._group, now)).fetchall()
        return [WorkerStatus.from_stored(status) for (status,) in rows]

    def close(self) -> None:
        with self._lock:
            self._connection.close()
