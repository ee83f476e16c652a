"""Reads the next records for a consumer that is behind, while it is still busy with the last response.

A consumer has one open fetch for each broker, so its speed depends on the time until a response begins. Most of that time is the read
of the records and their check. A consumer that has filled its limit for a partition nearly always asks for the next records, with the
same limit.

The memory is bounded: `MOST_LOGS` logs keep one result each, for at most `KEPT_MS`.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from tautolog.core.log.log import Log
from tautolog.core.runtime.ports import NotCached, StorageError
from tautolog.core.runtime.runtime import Runtime

LARGEST: Final = 2 << 20
MOST_LOGS: Final = 8
KEPT_MS: Final = 100
"""A consumer that needs more time for one response does not wait for this broker."""


class ReadAhead:
    """The logs of one broker that keep records for a fetch that has not come yet."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._logs: dict[Log, None] = {}

    def expect(self, connection: int, log: Log, offset: int, max_bytes: int, end_offset: int) -> None:
        """A fetch will probably ask for this read. Do it in the next step, so that the current response leaves first."""
        if log in self._logs or len(self._logs) < MOST_LOGS:
            if not self._logs:
                self._runtime.after(KEPT_MS, self._drop_all)
            self._logs[log] = None
            self._runtime.after(0, partial(self._read, connection, log, offset, max_bytes, end_offset))

    def _read(self, connection: int, log: Log, offset: int, max_bytes: int, end_offset: int) -> None:
        if log in self._logs:
            try:
                log.reader.read_ahead(offset, max_bytes, end_offset)
            except NotCached as missing:  # the fetch finds the result of this read, or waits for it
                log.reader.disk_reads.begin(missing, connection)
            except StorageError:  # the fetch reads again, and reports it
                pass

    def _drop_all(self) -> None:
        logs, self._logs = self._logs, {}
        for log in logs:
            log.reader.ahead = None
