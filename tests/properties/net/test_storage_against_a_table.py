"""The storage and the rule for durability, against a table of files.

* A call changes what it should, and a failed call changes nothing.
* The next process finds the same files.
* When an effect is released, no power cut can undo the writes before it. Effects keep their order, and none waits for ever.
"""

from collections import deque
from os.path import commonprefix

import pytest

from support.draws import drawn
from support.sizes import size
from support.storage.refusing_disk import RefusingDisk
from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.core.runtime.node import METADATA_FOLDER, Durable, Synced
from tautolog.core.runtime.ports import SyncFailed
from tautolog.net.server.durability import Durability
from tautolog.sim.disk import ROOT
from tautolog.sim.inodes import File, FolderInode

DATA = ("a", "b")
FOLDERS = (*DATA, METADATA_FOLDER)
REPLACED = "state"
MOST_TURNS = 20


def top(path):
    return path.partition("/")[0]


class Files:
    """In each folder, the file `state` is replaced, and the others are appended to. `step` is the number of the present step."""

    def __init__(self, draws):
        self.draws, self.disk, self.step = draws, RefusingDisk(draws), 0
        self.limits = NodeLimits(
            renames_at_once=draws.choose("renames at once", [SHIPPED.renames_at_once, 1]),
            sync_slice_folders=draws.choose("folders in a slice", [1, 1, SHIPPED.sync_slice_folders]),
        )
        self.folders = draws.choose("folders", [DATA[:1], FOLDERS, FOLDERS])
        self.always = draws.choose("--fsync always", [False, True])
        self.files = {}
        self.versions = {}
        """For each path, its durable content and the later ones, each with the number of its step."""
        self.moved = {}
        """The folders that were renamed or removed. A power cut may bring them back with any of their files."""
        self.has_moved = False
        self.longer = set()
        """The files that end with the half of a failed append."""
        self.syncs = {}
        self.held = {}
        self.start()

    # calls of the core

    def path(self):
        return f"{self.draws.pick(self.folders)}/{self.draws.pick('xyz')}"

    def existing(self):
        appended = [path for path in self.files if not path.endswith(REPLACED)]
        return self.draws.pick(appended) if appended else None

    def content(self):
        return b"%d." % self.step * self.draws.noise.between(1, 3)

    def may_be(self, path, content):
        self.versions.setdefault(path, [(0, None)]).append((self.step, content))

    def set(self, path, content):
        self.may_be(path, content)
        if content is None:
            self.files.pop(path, None)
        else:
            self.files[path] = content

    def append(self):
        path, data, refused = self.path(), self.content(), self.disk.system.refused_truncations
        before = self.files.get(path)
        self.draws.detail(f"{data} to {path}")
        with self.disk.attempt("append", "append", "truncate"):
            assert self.disk.append(path, data) == len(before or b""), f"an append does not land at the end of {path}"
            self.set(path, (before or b"") + data)
        if self.disk.failed:
            self.may_be(path, (before or b"") + data)
            self.set(path, before)
            if self.disk.system.refused_truncations > refused:
                self.longer.add(path)
        self.compare(path)
        if self.disk.failed and self.draws.below(2):
            self.draws.detail("all syncs end")
            self.step += 1
            self.settle()

    def replace(self):
        path = f"{self.draws.pick(self.folders)}/{REPLACED}"
        for _ in range(self.draws.pick([1, 1, 2, 4])):
            data = self.content() + b"%d" % self.draws.noise.below(100)
            self.draws.detail(f"{path} by {data}")
            with self.disk.attempt("replace", "remove"):
                self.disk.replace(path, data)
                self.set(path, data)
            self.compare(path)

    def truncate(self):
        if path := self.existing():
            length = self.draws.below(len(self.files[path]) + 1)
            self.draws.detail(f"{path} to {length} bytes")
            with self.disk.attempt("truncate"):
                self.disk.truncate(path, length)
                self.set(path, self.files[path][:length])
            self.compare(path)

    def remove(self):
        path = self.draws.choose("file", [*self.files, self.path()])
        self.may_be(path, None)  # also if it fails: a replaced file may have lost its durable content then
        with self.disk.attempt("remove", skips=(0, 1)):
            self.disk.remove(path)
            self.files.pop(path, None)
            self.longer.discard(path)
        if self.disk.failed:
            self.set(path, self.files.get(path))
        self.compare(path)

    def rename(self):
        path = self.existing()
        file = self.disk.system.find(f"{ROOT}/{path}")
        if path is not None and isinstance(file, File) and not file.pending:
            target = f"{top(path)}/{self.draws.pick([name for name in 'xyz' if name != path[-1]])}"
            self.draws.detail(f"{path} to {target}")
            with self.disk.attempt("rename"):
                self.disk.rename(path, target)
                self.renamed(path, target)
            self.compare(path)
            self.compare(target)

    def move_folder(self):
        old, new = self.draws.pick([DATA, DATA[::-1]])
        if self.disk.system.is_folder(f"{ROOT}/{new}"):
            old, new = new, f"{new}-{self.step}"
        if paths := [path for path in self.files if top(path) == old]:
            self.draws.detail(f"{old} to {new}")
            with self.disk.attempt("rename"):
                self.disk.rename(old, new)
                self.has_moved = True
                self.moved |= dict.fromkeys((old, new), self.step)
                for path in paths:
                    self.renamed(path, new + path[len(old) :])
                    self.compare(new + path[len(old) :])

    def renamed(self, path, target):
        if len(self.versions.get(target, ())) > 1:  # as after a removal, a running sync no longer finds the old file
            self.may_be(target, None)
        self.set(target, self.files[path])
        self.set(path, None)
        self.longer.discard(target)
        if path in self.longer:
            self.longer.add(target)

    def read(self):
        folder = self.draws.pick(self.folders)
        paths = sorted(path for path in self.files if top(path) == folder)
        listed = [f"{folder}/{name}" for name in self.disk.list(folder)]
        assert listed == paths, f"the folder {folder} has {listed}, and not {paths}"
        for path in paths:
            with self.disk.attempt("read"):
                self.expect(path, bytes(self.disk.read(path, 0, 1000)), "a read")

    def compare(self, path):
        """The storage has the length of the model, and the next process would find its content."""
        assert self.disk.size(path) == len(self.files.get(path, b"")), (
            f"{path} has {self.disk.size(path)} bytes, but {self.files.get(path)!r} was written"
        )
        if not self.disk.system.is_folder(f"{ROOT}/{top(path)}"):  # a sync that runs no longer finds the folder
            self.moved[top(path)] = self.step
        with self.disk.without_faults():
            exists = path.partition("/")[2] in self.disk.list(top(path))
            found = bytes(self.disk.read(path, 0, 1000)) if exists else None
        self.expect(path, self.without_half(path, found), "the next process")

    def without_half(self, path, found):
        return found and found[: len(self.files.get(path, b""))] if path in self.longer else found

    def expect(self, path, found, who):
        assert found == self.files.get(path), f"{who} finds {found!r} in {path}, but it has {self.files.get(path)!r}"

    # syncs

    def send_an_effect(self):
        after, forced = self.draws.pick([Durable.DATA, Durable.METADATA]), bool(self.draws.below(3))
        effect = Synced(self.step, after, forced)
        if after is Durable.METADATA or forced or self.always:
            self.draws.detail(f"it waits for {after.name}")
            self.held[after].append(effect)
            if not self.durability.hold(effect):
                self.release([effect])

    def sync(self):
        """Begin a sync that is due, or end one that runs."""
        if not self.syncs:
            assert not any(self.held.values()), "an effect waits, but no sync is due"
            self.durability.want_all()
            return
        series = self.draws.pick(list(self.syncs))
        sync = self.syncs.pop(series)
        if sync is None and (begun := series.begin()) is not None:
            self.draws.detail("it begins")
            self.syncs[series] = begun
            return
        if sync is not None:
            self.draws.detail("it ends")
            try:
                with self.disk.attempt("rename", "rename", "rename", "remove", "sync", skips=(0, 0, 1)):
                    sync.run()
                    while not self.disk.end_sync(sync):
                        pass
            except SyncFailed:
                self.draws.detail("the sync fails, and then the power")
                self.power_cut()
                return
        if self.durability.end(series, self.release):
            self.syncs[series] = None

    def settle(self):
        """All syncs end. Then all writes are durable, and the storage has given back what they needed."""
        self.durability.want_all()
        for _ in range(MOST_TURNS):
            if self.syncs:
                self.sync()
        assert not self.syncs, "the syncs do not end, or an effect still waits"
        assert not any(self.held.values()), "the syncs do not end, or an effect still waits"
        assert not self.durability.busy, "the syncs do not end, or an effect still waits"
        self.promise(self.step, "")
        opened = self.disk.storage.open_files if self.disk.storage else 0
        assert self.disk.system.descriptors == opened, (
            f"{opened} files are open, but {self.disk.system.descriptors} descriptors"
        )
        names = [file.name for file in self.disk.system.root.files() if "~" in file.name]
        assert not names or (self.disk.refusals or self.has_moved), f"the replacement {names[0]} stays after its sync"

    def release(self, effects):
        for effect in effects:
            assert isinstance(effect, Synced), "an effect passes an earlier one"
            assert self.held[effect.after].popleft() is effect, "an effect passes an earlier one"
            self.promise(effect.mark, METADATA_FOLDER if effect.after is Durable.METADATA else "")

    def sync_all(self):
        self.disk.sync_all()
        self.promise(self.step, "")

    def promise(self, number, folder):
        """The writes up to this step are durable, in one folder or in all."""
        for path, versions in self.versions.items():
            while folder in {"", top(path)} and len(versions) > 1 and versions[1][0] <= number:
                del versions[0]
        if not folder:
            self.moved = {name: moved for name, moved in self.moved.items() if moved > number}
        self.check_survivors(self.disk.durable_files(""))

    def check_survivors(self, found):
        for path, versions in self.versions.items():
            content, known = found.get(path), [one for _, one in versions if one is not None]
            if top(path) in self.moved or 0 < len(known) < len(versions):
                continue
            if content is None or not known:
                right = content is None and not known
            elif path.endswith(REPLACED) or (len(known) == 1 and path not in self.longer):
                right = content in known
            else:
                right = content.startswith(commonprefix(known) or b"")  # noqa: RUF071  # these are no paths
            assert right, f"a power cut leaves {content!r} in {path}, but {versions[0][1]!r} was synced"

    # crashes

    def start(self):
        """Begin a new process, and return the files that it finds."""
        disk = self.disk
        disk.close()
        folders = (disk.system.find(f"{ROOT}/{name[:-1]}") for name in disk.list(""))
        unfinished = [one for one in folders if isinstance(one, FolderInode) and "~" in "".join(one.entries)]
        disk.open(self.draws.pick([8, 256]), self.limits)
        assert not any(folder.pending for folder in unfinished), (
            "a replacement of the last process is in use before it is durable"
        )
        self.durability = Durability(disk, self.syncs.setdefault, always=self.always, limits=self.limits)
        self.syncs.clear()
        self.held = {after: deque() for after in Durable}
        paths = [folder + name for folder in disk.list("") for name in disk.list(folder[:-1])]
        return {path: bytes(disk.read(path, 0, 1000)) for path in paths}

    def kill(self):
        found = self.start()
        for path in {**self.files, **found}:
            self.expect(path, self.without_half(path, found.get(path)), "the next process")
            if found[path] != self.files[path]:
                self.set(path, found[path])
        for path, versions in self.versions.items():
            if len(versions) > 1:
                self.disk.mark_dirty(path)

    def power_cut(self):
        self.disk.power_cut()
        self.files = self.start()
        self.check_survivors(self.files)
        self.versions = {path: [(0, content)] for path, content in self.files.items()}
        self.moved.clear()
        self.longer.clear()


@pytest.mark.slow
@drawn(size(35, 1000))
def test_released_effect_follows_writes_that_no_power_cut_undoes(draws):
    files = Files(draws)
    steps = {
        files.append: 8, files.replace: 8, files.truncate: 2, files.remove: 2, files.rename: 2, files.move_folder: 1,
        files.read: 3, files.send_an_effect: 5, files.sync: 8, files.sync_all: 1, files.settle: 1, files.kill: 1,
        files.power_cut: 1,
    }  # fmt: skip
    for step in draws.steps(80, steps):
        files.step += 1
        step()
