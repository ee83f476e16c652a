"""Keeps the times at which the local segments of a tiered log began, so that their age survives a restart.

Timestamps cannot tell this, because a client may send any, or none. Without it, a broker that restarts each few days would never end a
segment with `segment.ms` of a week. The times decide only when a segment ends, and when the copy of an uploaded one leaves the disk. So a
lost, old or damaged file loses no record.
"""

from __future__ import annotations

from contextlib import suppress
from struct import Struct
from typing import Final

from tautolog.common.steps import ENTRY, FILE
from tautolog.core.log.log import Log
from tautolog.core.runtime.clock import Clock
from tautolog.core.runtime.ports import Storage, StorageError
from tautolog.core.runtime.slices import Work
from tautolog.protocol.records.crc32c import crc32c

NAME: Final = "segment-times"
_ENTRY: Final = Struct(">qq")
"""A base offset and a time of day. A checksum follows the last one."""
_CRC_BYTES: Final = 4
_FAR_AHEAD_MS: Final = 10 * 60_000
"""A segment with such a time began while the clock was wrong. A smaller difference passes by itself."""


class Ages:
    """The file of one open log."""

    def __init__(self, storage: Storage, log: Log) -> None:
        self.log = log
        self.rolled_in = -1
        """The number of the last interval in which its age has ended a segment."""
        self._storage = storage
        self._path = f"{log.folder}/{NAME}"
        self._is_loaded = False
        self._saved: tuple[int, int] | None = None  # the last entry

    def keeping(self, clock: Clock) -> Work:
        """Give the segments their times at the first call, and save the time of a new one. A full disk only delays that."""
        segments = self.log.segments
        with suppress(StorageError):
            if not self._is_loaded:
                self._load()
                yield FILE + ENTRY * len(segments)
            if segments and clock.may_expire and segments[-1].created_ms > clock.expiry_ms + _FAR_AHEAD_MS:
                for segment in segments:
                    segment.created_ms = min(segment.created_ms, clock.expiry_ms)
            if segments and self._saved != (last := (segments[-1].base_offset, segments[-1].created_ms)):
                content = b"".join(_ENTRY.pack(one.base_offset, one.created_ms) for one in segments)
                self._storage.replace(self._path, content + _checksum(content))
                self._saved = last
                yield FILE + ENTRY * len(segments)

    def _load(self) -> None:
        size = self._storage.size(self._path)
        data = bytes(self._storage.read(self._path, 0, size)) if size else b""
        content, self._is_loaded = data[:-_CRC_BYTES], True
        if content and not len(content) % _ENTRY.size and _checksum(content) == data[-_CRC_BYTES:]:
            times = dict(_ENTRY.iter_unpack(content))
            self._saved = next(reversed(times.items()))
            for segment in self.log.segments:
                segment.created_ms = min(segment.created_ms, times.get(segment.base_offset, segment.created_ms))


def _checksum(content: bytes) -> bytes:
    return crc32c(content).to_bytes(_CRC_BYTES, "big")
