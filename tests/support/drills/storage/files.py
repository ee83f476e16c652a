"""A drill of the storage and the rule for durability, against a table of files.

* A call changes what it should, and a failed call changes nothing.
* The next process finds the same files.
* When an effect is released, no power cut can undo the writes before it. Effects keep their order, and none waits for ever.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from os.path import commonprefix
from typing import Final

from support.drills.storage.drill import StorageDrill, fail
from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.core.runtime.node import METADATA_FOLDER, Durable, Effect, Synced
from tautolog.core.runtime.ports import SyncFailed
from tautolog.net.server.durability import Durability, RunningSync, Series
from tautolog.sim.choices import Stream
from tautolog.sim.disk import ROOT
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.inodes import File, Folder

_DATA: Final = ("a", "b")
_FOLDERS: Final = (*_DATA, METADATA_FOLDER)
_REPLACED: Final = "state"
_MOST_TURNS: Final = 20


def _top(path: str) -> str:
    return path.partition("/")[0]


class FileDrill(StorageDrill):
    """In each folder, the file `state` is replaced, and the others are appended to."""

    subject = "the storage"

    def __init__(self, stream: Stream) -> None:
        super().__init__(stream)
        self._folders = stream.pick([_FOLDERS, _FOLDERS, _DATA[:1]])
        self._always = bool(stream.below(2))
        self._files: dict[str, bytes] = {}
        self._versions: dict[str, list[tuple[int, bytes | None]]] = {}
        """For each path, its durable content and the later ones, each with the number of its action."""
        self._moved: dict[str, int] = {}
        """The folders that were renamed or removed. A power cut may bring them back with any of their files."""
        self._has_moved = False
        self._longer: set[str] = set()
        """The files that end with the half of a failed append."""
        self._syncs: dict[Series, RunningSync | None] = {}
        self._held: dict[Durable, deque[Effect]] = {}

    def run(self, actions: int) -> None:
        """See `StorageDrill.run`. The end of a sync may need several calls."""
        self.limits = NodeLimits(renames_at_once=self.stream.pick([SHIPPED.renames_at_once, 1]))
        super().run(actions)

    def begin(self) -> Mapping[Callable[[], None], int]:
        """See `StorageDrill.begin`."""
        self._start()
        return {
            self._append: 8, self._replace: 8, self._truncate: 2, self._remove: 2, self._rename: 2, self._move_folder: 1,
            self._read: 3, self._hold: 5, self._sync: 8, self._sync_all: 1, self._settle: 1, self._kill: 1,
            self._power_cut: 1,
        }  # fmt: skip

    # calls of the core

    def _path(self) -> str:
        return f"{self.stream.pick(self._folders)}/{self.stream.pick('xyz')}"

    def _existing(self) -> str | None:
        appended = [path for path in self._files if not path.endswith(_REPLACED)]
        return self.stream.pick(appended) if appended else None

    def _content(self) -> bytes:
        return b"%d." % len(self.done) * self.stream.between(1, 3)

    def _may_be(self, path: str, content: bytes | None) -> None:
        self._versions.setdefault(path, [(0, None)]).append((len(self.done), content))

    def _set(self, path: str, content: bytes | None) -> None:
        self._may_be(path, content)
        if content is None:
            self._files.pop(path, None)
        else:
            self._files[path] = content

    def _append(self) -> None:
        path, data, refused = self._path(), self._content(), self.disk.system.refused_truncations
        before = self._files.get(path)
        with self.attempt("append", "append", "truncate"):
            if self.disk.append(path, data) != len(before or b""):
                fail(f"an append does not land at the end of {path}", Guarantee.READS)
            self._set(path, (before or b"") + data)
        if self.failed:
            self._may_be(path, (before or b"") + data)
            self._set(path, before)
            if self.disk.system.refused_truncations > refused:
                self._longer.add(path)
        self._compare(path)
        if self.failed and self.stream.below(2):
            self.do(self._settle)

    def _replace(self) -> None:
        path = f"{self.stream.pick(self._folders)}/{_REPLACED}"
        for _ in range(self.stream.pick([1, 1, 2, 4])):
            data = self._content() + b"%d" % self.stream.below(100)
            with self.attempt("replace", "remove"):
                self.disk.replace(path, data)
                self._set(path, data)
            self._compare(path)

    def _truncate(self) -> None:
        if path := self._existing():
            length = self.stream.below(len(self._files[path]) + 1)
            with self.attempt("truncate"):
                self.disk.truncate(path, length)
                self._set(path, self._files[path][:length])
            self._compare(path)

    def _remove(self) -> None:
        path = self.stream.pick([*self._files, self._path()])
        self._may_be(path, None)  # also if it fails: a replaced file may have lost its durable content then
        with self.attempt("remove", skips=(0, 1)):
            self.disk.remove(path)
            self._files.pop(path, None)
            self._longer.discard(path)
        if self.failed:
            self._set(path, self._files.get(path))
        self._compare(path)

    def _rename(self) -> None:
        path = self._existing()
        file = self.disk.system.find(f"{ROOT}/{path}")
        if path is not None and isinstance(file, File) and not file.pending:
            target = f"{_top(path)}/{self.stream.pick([name for name in 'xyz' if name != path[-1]])}"
            with self.attempt("rename"):
                self.disk.rename(path, target)
                self._renamed(path, target)
            self._compare(path)
            self._compare(target)

    def _move_folder(self) -> None:
        old, new = self.stream.pick([_DATA, _DATA[::-1]])
        if self.disk.system.is_folder(f"{ROOT}/{new}"):
            old, new = new, f"{new}-{len(self.done)}"
        if paths := [path for path in self._files if _top(path) == old]:
            with self.attempt("rename"):
                self.disk.rename(old, new)
                self._has_moved = True
                self._moved |= dict.fromkeys((old, new), len(self.done))
                for path in paths:
                    self._renamed(path, new + path[len(old) :])
                    self._compare(new + path[len(old) :])

    def _renamed(self, path: str, target: str) -> None:
        if len(self._versions.get(target, ())) > 1:  # as after a removal, a running sync no longer finds the old file
            self._may_be(target, None)
        self._set(target, self._files[path])
        self._set(path, None)
        self._longer.discard(target)
        if path in self._longer:
            self._longer.add(target)

    def _read(self) -> None:
        folder = self.stream.pick(self._folders)
        paths = sorted(path for path in self._files if _top(path) == folder)
        listed = [f"{folder}/{name}" for name in self.disk.list(folder)]
        if listed != paths:
            fail(f"the folder {folder} has {listed}, and not {paths}", Guarantee.RESTORED)
        for path in paths:
            with self.attempt("read"):
                self._expect(path, bytes(self.disk.read(path, 0, 1000)), "a read")

    def _compare(self, path: str) -> None:
        """The storage has the length of the model, and the next process would find its content."""
        if self.disk.size(path) != len(self._files.get(path, b"")):
            fail(f"{path} has {self.disk.size(path)} bytes, but {self._files.get(path)!r} was written", Guarantee.READS)
        if not self.disk.system.is_folder(f"{ROOT}/{_top(path)}"):  # a sync that runs no longer finds the folder
            self._moved[_top(path)] = len(self.done)
        with self.disk.without_faults():
            exists = path.partition("/")[2] in self.disk.list(_top(path))
            found = bytes(self.disk.read(path, 0, 1000)) if exists else None
        self._expect(path, self._without_half(path, found), "the next process")

    def _without_half(self, path: str, found: bytes | None) -> bytes | None:
        return found and found[: len(self._files.get(path, b""))] if path in self._longer else found

    def _expect(self, path: str, found: bytes | None, who: str) -> None:
        if found != self._files.get(path):
            fail(f"{who} finds {found!r} in {path}, but it has {self._files.get(path)!r}", Guarantee.RESTORED)

    # syncs

    def _hold(self) -> None:
        after, forced = self.stream.pick([Durable.DATA, Durable.METADATA]), bool(self.stream.below(3))
        effect = Synced(len(self.done), after, forced)
        if after is Durable.METADATA or forced or self._always:
            self._held[after].append(effect)
            if not self._durability.hold(effect):
                self._release([effect])

    def _sync(self) -> None:
        """Begin a sync that is due, or end one that runs."""
        if not self._syncs:
            if any(self._held.values()):
                fail("an effect waits, but no sync is due", Guarantee.PROGRESS)
            self._durability.want_all()
            return
        series = self.stream.pick(list(self._syncs))
        sync = self._syncs.pop(series)
        if sync is None and (begun := series.begin()) is not None:
            self._syncs[series] = begun
            return
        if sync is not None:
            try:
                with self.attempt("rename", "rename", "rename", "remove", "sync", skips=(0, 0, 1)):
                    sync.run()
                    while not self.disk.end_sync(sync):  # type: ignore[arg-type]  # the disk has begun it
                        pass
            except SyncFailed:
                self.do(self._power_cut)
                return
        if self._durability.end(series, self._release):
            self._syncs[series] = None

    def _settle(self) -> None:
        """All syncs end. Then all writes are durable, and the storage has given back what they needed."""
        self._durability.want_all()
        for _ in range(_MOST_TURNS):
            if self._syncs:
                self._sync()
        if self._syncs or any(self._held.values()) or self._durability.busy:
            fail("the syncs do not end, or an effect still waits", Guarantee.PROGRESS)
        self._promise(len(self.done), "")
        opened = self.disk.storage.open_files if self.disk.storage else 0
        if self.disk.system.descriptors != opened:
            fail(f"{opened} files are open, but {self.disk.system.descriptors} descriptors", Guarantee.PROGRESS)
        names = [file.name for file in self.disk.system.root.files() if "~" in file.name]
        if names and not (self.refusals or self._has_moved):
            fail(f"the replacement {names[0]} stays after its sync", Guarantee.PROGRESS)

    def _release(self, effects: list[Effect]) -> None:
        for effect in effects:
            if not isinstance(effect, Synced) or self._held[effect.after].popleft() is not effect:
                fail("an effect passes an earlier one", Guarantee.DURABLE)
            self._promise(effect.mark, METADATA_FOLDER if effect.after is Durable.METADATA else "")

    def _sync_all(self) -> None:
        self.disk.sync_all()
        self._promise(len(self.done), "")

    def _promise(self, number: int, folder: str) -> None:
        """The writes up to this action are durable, in one folder or in all."""
        for path, versions in self._versions.items():
            while folder in {"", _top(path)} and len(versions) > 1 and versions[1][0] <= number:
                del versions[0]
        if not folder:
            self._moved = {name: moved for name, moved in self._moved.items() if moved > number}
        self._check_survivors(self.disk.durable_files(""))

    def _check_survivors(self, found: Mapping[str, bytes]) -> None:
        for path, versions in self._versions.items():
            content, known = found.get(path), [one for _, one in versions if one is not None]
            if _top(path) in self._moved or 0 < len(known) < len(versions):
                continue
            if content is None or not known:
                right = content is None and not known
            elif path.endswith(_REPLACED) or (len(known) == 1 and path not in self._longer):
                right = content in known
            else:
                right = content.startswith(commonprefix(known) or b"")  # noqa: RUF071  # these are no paths
            if not right:
                fail(f"a power cut leaves {content!r} in {path}, but {versions[0][1]!r} was synced", Guarantee.DURABLE)

    # crashes

    def _start(self) -> dict[str, bytes]:
        """Begin a new process, and return the files that it finds."""
        disk = self.disk
        disk.close()
        folders = (disk.system.find(f"{ROOT}/{name[:-1]}") for name in disk.list(""))
        unfinished = [one for one in folders if isinstance(one, Folder) and "~" in "".join(one.entries)]
        disk.open(self.stream.pick([8, 256]), self.limits)
        if any(folder.pending for folder in unfinished):
            fail("a replacement of the last process is in use before it is durable", Guarantee.DURABLE)
        self._durability = Durability(disk, self._syncs.setdefault, always=self._always)
        self._syncs.clear()
        self._held = {after: deque() for after in Durable}
        paths = [folder + name for folder in disk.list("") for name in disk.list(folder[:-1])]
        return {path: bytes(disk.read(path, 0, 1000)) for path in paths}

    def _kill(self) -> None:
        found = self._start()
        for path in {**self._files, **found}:
            self._expect(path, self._without_half(path, found.get(path)), "the next process")
            if found[path] != self._files[path]:
                self._set(path, found[path])
        for path, versions in self._versions.items():
            if len(versions) > 1:
                self.disk.mark_dirty(path)

    def _power_cut(self) -> None:
        self.disk.power_cut()
        self._files = self._start()
        self._check_survivors(self._files)
        self._versions = {path: [(0, content)] for path, content in self._files.items()}
        self._moved.clear()
        self._longer.clear()
