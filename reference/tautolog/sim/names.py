"""The paths of a simulated disk, with the entries of each folder. So a listing costs as much as its folder, not as the disk."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TypeVar

File = TypeVar("File")


class Names(dict[str, File]):
    """The files by their paths. Change it only with `add` and `remove`."""

    def __init__(self, files: Mapping[str, File] | None = None) -> None:
        super().__init__()
        self._entries: dict[str, dict[str, None]] = {}
        for path, file in (files or {}).items():
            self.add(path, file)

    def add(self, path: str, file: File) -> File:
        """Give a file this path, and return the file."""
        self[path] = file
        slash = ""
        while path:
            path, _, name = path.rpartition("/")
            self._entries.setdefault(path, {})[name + slash] = None
            slash = "/"
        return file

    def remove(self, path: str) -> File | None:
        """Remove a path and the folders that become empty. Return its file, if there is one."""
        file = self.pop(path, None)
        slash = ""
        while file is not None and path:
            path, _, name = path.rpartition("/")
            del self._entries[path][name + slash]
            if self._entries[path]:
                break
            del self._entries[path]
            slash = "/"
        return file

    def listed(self, folder: str) -> list[str]:
        """The sorted names in a folder. Names of folders end with `/`."""
        return sorted(self._entries.get(folder, ()))

    def below(self, folder: str) -> list[str]:
        """The paths of all files in a folder and below it."""
        found: list[str] = []
        for name in self.listed(folder):
            found += self.below(f"{folder}/{name[:-1]}") if name.endswith("/") else [f"{folder}/{name}"]
        return found
