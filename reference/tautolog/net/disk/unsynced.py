"""The files and folders that the next sync must cover.

They are kept by top-level folder. So the sync of the metadata log finds its files without a look at those of the partitions.

A rename can move a file to another top-level folder while an effect waits for a sync of the old one. So that sync also covers the new folder.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from typing import Final, NamedTuple

SYNC_THREADS: Final = 32
"""The maximum number of files that one sync writes at the same time."""


class Changes(NamedTuple):
    """The paths of files with new bytes, and of folders with new names. `""` is the root."""

    files: dict[str, None]
    folders: dict[str, None]


class Unsynced:
    """The changes that no sync has begun to cover."""

    __slots__ = ("_by_top", "_moved_to")

    def __init__(self) -> None:
        self._by_top: dict[str, Changes] = {}
        self._moved_to: dict[str, dict[str, None]] = {}

    def __bool__(self) -> bool:
        return bool(self._by_top)

    def inside(self, folder: str) -> bool:
        """Whether there are changes in this top-level folder."""
        return folder in self._by_top

    def outside(self, folder: str) -> bool:
        """Whether there are changes anywhere else."""
        return len(self._by_top) > (folder in self._by_top)

    def tops(self) -> list[str]:
        """The top-level folders with changes. The one that has waited longest is first."""
        return list(self._by_top)

    def add_file(self, path: str) -> None:
        """A file has new bytes."""
        self._beside(path).files[path] = None

    def add_name(self, path: str, *, levels: int = 1) -> None:
        """A name is new or gone. With more `levels`, so are the names of that many folders above it, less one.

        A new top-level folder changes the root. That belongs to the changes of this folder, because its sync must not depend on
        another one.
        """
        folders = self._beside(path).folders
        for _ in range(levels):
            path = parent(path)
            folders[path] = None

    def add_move(self, path: str, target: str) -> None:
        """A file has a new path, because it or its folder was renamed."""
        self.add_name(target)
        if _top(path) != _top(target):
            self._beside(path).folders[""] = None
            self._moved_to.setdefault(_top(path), {})[_top(target)] = None

    def discard_file(self, path: str) -> bool:
        """A file is gone. Return whether it had new bytes."""
        top = _top(path)
        changes = self._by_top.get(top)
        if changes is None or path not in changes.files:
            return False
        del changes.files[path]
        if not changes.files and not changes.folders:
            del self._by_top[top]
        return True

    def take(self, folder: str = "", without: str | None = None) -> Changes:
        """Remove and return the changes of one top-level folder, or all changes, or all `without` those of one folder."""
        return self.take_of([top for top in ([folder] if folder else self._by_top) if top != without])

    def take_of(self, tops: Iterable[str]) -> Changes:
        """Remove and return the changes of these top-level folders. `""` stands for the entries of the root."""
        taken, left = Changes({}, {}), deque(tops)
        while left:
            top = left.popleft()
            left.extend(self._moved_to.pop(top, ()))
            if top in self._by_top:
                files, folders = self._by_top.pop(top)
                taken.files.update(files)
                taken.folders.update(folders)
        return taken

    def _beside(self, path: str) -> Changes:
        top = _top(path)
        changes = self._by_top.get(top)
        if changes is None:
            changes = self._by_top[top] = Changes({}, {})
        return changes


def parent(path: str) -> str:
    """The folder of a path."""
    return path.rpartition("/")[0]


def _top(path: str) -> str:
    top, slash, _ = path.partition("/")
    return top if slash else ""
