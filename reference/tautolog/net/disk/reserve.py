"""Space that a broker holds back, because it must write before it can free anything on a full disk.

Retention saves the new start of a log before it deletes a segment. The deletion of a topic, an election and a start write metadata. So
the file `.reserve` takes some space in good times. When such a write is refused, the file becomes shorter by what that write needs. It
is not given up at once, because the program that has filled the disk would take the rest.

Records never get this space: while the reserve is not whole, they are refused. Only the coordinators of groups may use half of it,
because a group that cannot commit stops reading. A checkpoint that only saves a scan may use a quarter (`has_room_to_spare`), because
thousands of logs would spend the whole reserve on them, in one round or in a clean stop.
"""

from __future__ import annotations

import contextlib
import errno
from pathlib import Path
from typing import Final

from tautolog.core.log.checkpoints import manifest
from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.core.runtime.ports import StorageFull
from tautolog.net.disk.directory import RESERVE, release
from tautolog.net.disk.storage import FileStorage
from tautolog.net.disk.system import REAL, System
from tautolog.protocol.messages._base import Buffer

MOST_OF_DISK: Final = 16
"""The reserve takes at most one of this many parts of a small disk."""
_OF_GROUPS: Final = ("__consumer_offsets-", "__share_group_state-")
_INDEXES: Final = (".index", ".timeindex")


class ReservingStorage(FileStorage):
    """A `FileStorage` with a reserve, from `keep` on."""

    def __init__(
        self, root: Path, *, descriptors: int = 256, system: System = REAL, limits: NodeLimits = SHIPPED
    ) -> None:
        super().__init__(root, descriptors=descriptors, system=system, limits=limits)
        self._wanted = 0
        self.missing_bytes = 0
        """How much of the reserve is used."""
        self.refusal: str | None = None
        """The error of the last write for which the disk had no room. The probe resets it."""
        self.free_at_refusal = 0
        """The free bytes just after that write, or 0 if they are unknown. A disk can fill, or get room again, between two probes."""

    def keep(self, size_bytes: int) -> None:
        """Hold back this much space from now on."""
        path = f"{self._root}/{RESERVE}"
        with contextlib.suppress(OSError):  # then there is no reserve, and the probe says what is wrong
            disk_bytes, _ = self._system.space(self._root)
            present = self._system.allocated(path)
            if present > size_bytes:
                self._system.allocate(path, size_bytes)
            self._wanted = min(size_bytes, disk_bytes // MOST_OF_DISK) if disk_bytes else size_bytes
            self.missing_bytes = max(self._wanted - present, 0)
        self.refill()

    @property
    def is_reserve_low(self) -> bool:
        """Whether checkpoints have no share of the reserve left."""
        return self.missing_bytes > self._wanted // 4

    def has_room_to_spare(self) -> bool:
        """Whether the broker should write files that a start could build again. Space may have been freed since the last probe."""
        return not self.is_reserve_low or self.refill()

    def refill(self) -> bool:
        """Make the reserve whole if there is room for it. Return whether it is whole."""
        if self.missing_bytes:
            try:
                disk_bytes, free_bytes = self._system.space(self._root)
                if disk_bytes and free_bytes < self.missing_bytes:
                    return False
                self._system.allocate(f"{self._root}/{RESERVE}", self._wanted)
            except OSError as error:
                if error.errno in {errno.ENOSPC, errno.EDQUOT}:
                    return False
                # After another error, such as a limit for the size of files, the broker is better off without a reserve.
            self.missing_bytes = 0
        return True

    def append(self, path: str, data: Buffer) -> int:
        if self.missing_bytes and self._floor(path, len(data)) is None and not self.refill():
            text = f"{path}: No space left on device, except for the reserve"
            self._note_refusal(text)
            raise StorageFull(text)
        try:
            return FileStorage.append(self, path, data)
        except StorageFull as error:
            if not self._make_room(error, len(data), self._floor(path, len(data))):
                raise
            return super().append(path, data)

    def replace(self, path: str, data: Buffer) -> None:
        try:
            super().replace(path, data)
        except StorageFull as error:
            if not self._make_room(error, len(data), 0):
                raise
            super().replace(path, data)

    def rename(self, path: str, target: str) -> None:
        """See `FileStorage.rename`. A longer name can need another block of its folder."""
        try:
            super().rename(path, target)
        except StorageFull as error:
            if not self._make_room(error, 0, 0):
                raise
            super().rename(path, target)

    def _note_refusal(self, text: str) -> None:
        self.refusal, self.free_at_refusal = text, 0
        with contextlib.suppress(OSError):
            _, self.free_at_refusal = self._system.space(self._root)

    def _floor(self, path: str, length: int) -> int | None:
        """How much of the reserve this append must leave. None means that it gets nothing."""
        if not length or path.startswith((f"{METADATA_FOLDER}/", manifest.PREFIX)) or path.endswith(_INDEXES):
            return 0
        return self._wanted // 2 if path.startswith(_OF_GROUPS) and path.endswith(".log") else None

    def _make_room(self, error: StorageFull, length: int, floor: int | None) -> bool:
        """Give a refused write space of the reserve. Return whether it has got some."""
        self._note_refusal(str(error))
        cause = error.__cause__
        left = None
        if floor is not None and isinstance(cause, OSError):
            left = release(Path(self._root), cause, length, self._system, floor=floor)
        if left is None:
            return False
        self.missing_bytes = max(self._wanted - left, 0)
        return True
