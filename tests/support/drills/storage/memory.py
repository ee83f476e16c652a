"""A disk for the drills whose subject is not the file system. It is many times cheaper than `SimDisk`, which runs the real storage."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.timers import Action
from tautolog.protocol.messages._base import Buffer
from tautolog.sim.choices import Stream


class MemoryDisk:
    """A `Storage`. A drill may read and change `files`."""

    def __init__(self) -> None:
        self.files: dict[str, bytes] = {}
        self.fails_in = 0
        """The write with this number, counted from 1, is refused."""
        self.bad_sectors: set[tuple[str, int]] = set()
        """These bytes cannot be read until they are written again."""
        self.misreads = False
        """Whether the next read returns zeros, although the file is intact."""
        self._syncs = 0
        self._durable: tuple[int, dict[str, bytes]] = 0, {}

    def append(self, path: str, data: Buffer) -> int:
        """See `Storage.append`."""
        before = self.files.get(path, b"")
        self.replace(path, before + data)
        return len(before)

    def overwrite(self, path: str, position: int, data: Buffer) -> None:
        """See `Storage.overwrite`."""
        before = self.files[path]
        self.replace(path, before[:position] + data + before[position + len(data) :])
        self.bad_sectors -= self._bad(path, position, len(data))

    def replace(self, path: str, data: Buffer) -> None:
        """See `Storage.replace`."""
        self.fails_in -= 1
        if not self.fails_in:
            raise StorageError(f"{path} cannot be written")
        self.files[path] = bytes(data)

    def read(self, path: str, position: int, length: int) -> Buffer:
        """See `Storage.read`."""
        if path not in self.files or (self.bad_sectors and self._bad(path, position, length)):
            raise StorageError(f"{path} cannot be read")
        data, is_wrong, self.misreads = self.files[path][position : position + length], self.misreads, False
        return bytes(len(data)) if is_wrong else data

    def _bad(self, path: str, position: int, length: int) -> set[tuple[str, int]]:
        return {one for one in self.bad_sectors if one[0] == path and 0 <= one[1] - position < length}

    def without_waiting(self, attempt: Callable[[], Any]) -> Any:
        """See `Storage.without_waiting`."""
        return attempt()

    def size(self, path: str) -> int:
        """See `Storage.size`."""
        return len(self.files.get(path, b""))

    def truncate(self, path: str, length: int) -> None:
        """See `Storage.truncate`."""
        self.files[path] = self.files[path][:length]

    def remove(self, path: str) -> None:
        """See `Storage.remove`."""
        self.bad_sectors -= self._bad(path, 0, len(self.files.pop(path, b"")))

    def rename(self, path: str, target: str) -> None:
        """`Storage.rename` for a file."""
        self.remove(target)
        self.files[target] = self.files.pop(path)

    def list(self, folder: str) -> list[str]:
        """See `Storage.list`."""
        prefix = folder and f"{folder}/"
        return sorted({"".join(one[len(prefix) :].partition("/")[:2]) for one in self.files if one.startswith(prefix)})

    def mark_dirty(self, path: str) -> None:
        """Each sync covers all files."""

    def sync_all(self) -> None:
        """See `Storage.sync_all`."""
        self.begin_sync()()

    def begin_sync(self) -> Action:
        """Return the function that makes the writes until now durable."""
        self._syncs += 1
        covered = self._syncs, dict(self.files)

        def end() -> None:
            self._durable = max(self._durable, covered)

        return end

    def power_cut(self, stream: Stream | None = None) -> None:
        """Lose the changes since the last sync. With a `stream`, some files keep theirs; then no rename may be among them."""
        versions = self.files, self._durable[1]
        chosen = {
            path: (stream.pick(versions) if stream else versions[1]).get(path) for path in versions[0] | versions[1]
        }
        self.files = {path: content for path, content in chosen.items() if content is not None}
        self.sync_all()

    def rot(self, path: str, position: int, mask: int = 1) -> None:
        """Change one stored byte."""
        content = bytearray(self.files[path])
        content[position] ^= mask
        self.files[path] = bytes(content)
