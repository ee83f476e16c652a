"""Checks that the shipped storage keeps its guarantees, by comparing its calls with the simulated files below it.

A missing `fsync` does harm only if the power fails soon after it, and few runs have that luck. These checks fail at once, in each run:

- An append lands at the end of its file, and a read or a size agrees with the length of the file.
- The storage says that it is dirty as long as it has writes that no sync has begun to cover.
- After a sync, the bytes and the names of all writes before its start are durable, even if a rename has moved them out of the synced folder.
- A sync fails if one of its calls of `fsync` fails.
- A file is renamed only after its bytes are durable. This is also a rule for the core, and for the files of the data directory.
- If the directory records a clean stop, a power cut would change none of its files, whichever process wrote them.

They keep their own list of the writes, because that of the storage is what they check.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple, NoReturn, Protocol

from tautolog.net.disk.directory import CLEAN, LAST_RUN, is_hidden
from tautolog.net.disk.storage import final_name, replacements
from tautolog.sim.disk_faults import ROOT, path_of
from tautolog.sim.file_system import FileSystem
from tautolog.sim.guarantees import CheckFailed, Guarantee
from tautolog.sim.inodes import File, FolderInode
from tautolog.sim.losses import top_folder

_ROOT: Final = str(ROOT)


class Find(Protocol):
    """Looks at the files without the storage."""

    def __call__(self, path: str, *, durable: bool = False) -> File | FolderInode | None:
        """What a reader finds at a path of the core, or what is `durable` there."""


class Covered(NamedTuple):
    """A path that a sync must make durable, with its file (None after a removal) and its folder at the start of that sync."""

    path: str
    node: File | FolderInode | None
    folder: File | FolderInode | None


class StorageChecks:
    """The checks of one disk."""

    def __init__(self, system: FileSystem, find: Find) -> None:
        self._system = system
        self._find = find
        self._written: dict[str, dict[str, None]] = {}  # by top-level folder: the paths that no sync has begun to cover
        self._moved_to: dict[str, list[str]] = {}  # by top-level folder: where its files have gone since its last sync
        self._named: dict[str, File] = {}  # files whose names are durable, so that most calls need no search
        self._too_long: dict[File | FolderInode | None, None] = {}
        self.running: dict[object, Sequence[Covered]] = {}
        """What each running sync covers."""
        system.on_rename = self._renaming

    def forget(self) -> None:
        """The process has ended. The next one need not sync its writes."""
        self._written.clear()
        self._moved_to.clear()
        self._too_long.clear()
        self.running.clear()
        self._named.clear()

    def length(self, path: str) -> int:
        """The true length of a file."""
        file = self._named.get(path) or self._find(path)
        return len(file.content) if isinstance(file, File) else 0

    def agrees(self, path: str, what: str, said: int, true: int) -> None:
        """Check a number of bytes that the storage has returned."""
        if said != true and self._find(path) not in self._too_long:
            raise CheckFailed(0, f"{path}: {what} is {said} in the storage, but {true} on the disk", Guarantee.READS)

    def refused(self, path: str, before: int) -> None:
        """An append has failed. If the truncation after it has failed, too, only the storage knows the length of this file."""
        if self.length(path) > before and self._system.refused_truncations:
            self._too_long[self._find(path)] = None

    def wrote(self, path: str) -> None:
        """The bytes of a file have changed."""
        self._written.setdefault(top_folder(path), {})[path] = None

    def moved(self, path: str) -> None:
        """A path has another file or folder, or none."""
        self.wrote(path)
        if self._named.pop(path, None) is None and "/" not in path:
            self._named.clear()

    def renamed(self, path: str, target: str) -> None:
        """A file or a folder has moved, together with its unsynced writes."""
        self.moved(path)
        self.moved(target)
        if isinstance(self._find(target), FolderInode):
            path, target = f"{path}/", f"{target}/"
            for old in list(self._written.get(top_folder(path), ())):
                if old.startswith(path):
                    self.wrote(target + old.removeprefix(path))
        self._moved_to.setdefault(top_folder(path), []).append(top_folder(target))

    def is_clean(self, folder: str = "", without: str | None = None) -> None:
        """The storage says that these top-level folders need no sync."""
        for top, paths in self._written.items():
            if top != without and folder in {"", top}:
                _fail(f"{next(iter(paths))} was written, but the storage says that it needs no sync")

    def begin(self, folder: str = "", without: str | None = None) -> list[Covered]:
        """A sync of these top-level folders begins. Return what it must cover."""
        return self.begin_of(
            [top for top in (*self._written, *self._moved_to) if top != without and folder in {"", top}]
        )

    def begin_of(self, tops: Sequence[str]) -> list[Covered]:
        """`begin` for a list of top-level folders."""
        covered: list[Covered] = []
        for top in tops:
            covered += map(self._now, self._written.pop(top, ()))
            covered += self.begin_of(self._moved_to.pop(top, ()))
        return covered

    def begin_all(self) -> list[Covered]:
        """A `sync_all` begins. Return what it must cover, which includes the work of the running syncs."""
        covered = [one for sync in self.running.values() for one in sync]
        self.running.clear()
        return covered + self.begin()

    def end(self, covered: Sequence[Covered], last: int) -> None:
        """A sync has succeeded. It began after the change with the number `last`."""
        for one in covered:
            path, node, _ = one
            if self._now(path) != one or (node is None and (self._written_again(path) or path in self._written)):
                continue  # it was replaced, renamed, or made and removed meanwhile, and the next sync covers that
            if isinstance(node, File) and node.pending and node.pending[0][0] <= last:
                _fail(f"a sync has ended, but the bytes of {path} are not durable")
            if path not in self._named:
                if self._written_again(path.partition("/")[0]):
                    continue  # its folder was renamed meanwhile, and back
                if self._find(path, durable=True) is not node:
                    _fail(f"a sync has ended, but the {'removal' if node is None else 'name'} of {path} is not durable")
                if isinstance(node, File):
                    self._named[path] = node

    def hid_failure(self, file: File) -> NoReturn:
        """A sync has succeeded, although the `fsync` of this file has failed."""
        _fail(f"a sync has succeeded, but the fsync of {path_of(file)} has failed")

    def _now(self, path: str) -> Covered:
        file = self._named.get(path)
        if file is not None:
            return Covered(path, file, file.folder)
        folder = self._system.find(f"{_ROOT}/{path.rpartition('/')[0]}")
        return Covered(path, self._find(path), folder)

    def _written_again(self, path: str) -> bool:
        return any(path in paths for paths in self._written.values())

    def _renaming(self, node: File | FolderInode) -> None:
        if isinstance(node, File) and node.pending:
            _fail(f"{path_of(node)} is renamed before its bytes are durable")


def check_clean_stop(system: FileSystem) -> None:
    """A process has ended without an error. If it has recorded a clean stop, all bytes and names must be durable."""
    root, record = system.find(_ROOT), system.find(f"{_ROOT}/{LAST_RUN}")
    if isinstance(root, FolderInode) and isinstance(record, File) and record.content == CLEAN.encode():
        _check_durable(root, "")


def _check_durable(folder: FolderInode, path: str) -> None:
    """A replacement counts under its final name, because the next start finishes it."""
    durable = {(final_name(name), node) for name, node in folder.durable.items()}
    leftovers = _leftovers(folder)
    for name, node in folder.entries.items():
        if is_hidden(path.rstrip("/"), name) or name in leftovers:
            continue
        if isinstance(node, FolderInode):
            _check_durable(node, f"{path}{name}/")
        elif node.pending:
            _fail(f"the broker records a clean stop, but the bytes of {path}{name} are not durable")
        if (final_name(name), node) not in durable:
            _fail(f"the broker records a clean stop, but the name of {path}{name} is not durable")
    present = set(map(final_name, folder.entries))
    for name in folder.durable:
        if final_name(name) not in present:
            _fail(f"the broker records a clean stop, but the removal of {path}{name} is not durable")


def _leftovers(folder: FolderInode) -> set[str]:
    """The torn or outdated replacements that the disk has refused to delete. The next start uses none of them."""
    files = {name: node for name, node in folder.entries.items() if isinstance(node, File)}
    targets = dict(replacements(files, lambda name: files[name].content))
    newest = {target: name for name, target in targets.items() if target is not None}
    return targets.keys() - newest.values()


def _fail(text: str) -> NoReturn:
    raise CheckFailed(0, text, Guarantee.DURABLE)
