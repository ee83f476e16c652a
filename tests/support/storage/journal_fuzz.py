"""Random calls of the storage on simulated system calls, with a kill or a power cut at any of them, also in a replay.

The oracle knows nothing of a journal. It keeps the contents and the paths that each file has had since the last sync
began that has succeeded. After a crash, each file must be at one of these paths, with a byte of one of these contents
at each position. Zeros may stand only for bytes that are beyond the shortest content.
"""

from collections import Counter
from contextlib import suppress
from random import Random

from tautolog.core.runtime.limits import SHIPPED
from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.core.runtime.ports import StorageError, SyncFailed
from tautolog.net.disk.directory import claim
from tautolog.net.disk.journaling import JournalingStorage
from tautolog.sim.disk_faults import ROOT, DiskFault, DiskFaults
from tautolog.sim.file_system import FileSystem
from tautolog.sim.inodes import FolderInode

RESERVE_BYTES = 1 << 20


class Chance(Random):
    def below(self, bound):
        return self.randrange(bound)


class Crash(BaseException):
    pass


class Mortal:
    """System calls that end the process after `calls_left` of them."""

    def __init__(self, system):
        self._system = system
        self.calls_left = float("inf")

    def __getattr__(self, name):
        def call(*arguments):
            self.calls_left -= 1
            if self.calls_left < 0:
                raise Crash
            return getattr(self._system, name)(*arguments)

        return call


class Known:
    """One file. The last content and the last path are the present ones; the path None means that it does not exist."""

    def __init__(self, path, content):
        self.contents, self.paths = [content], [path]
        self.has_junk = False
        """Whether the disk has refused to cut off a failed append."""

    def may_be(self, found):
        shortest = min(map(len, self.contents))
        if len(found) < shortest or (len(found) > max(map(len, self.contents)) and not self.has_junk):
            return False
        if found in self.contents:
            return True
        return all(
            any(content[at : at + 1] == found[at : at + 1] for content in self.contents)
            or (at >= shortest and (self.has_junk or not found[at]))
            for at in range(len(found))
        )


class Fuzz:
    """One seed. `run` raises `AssertionError`, and `counts` says what it has reached."""

    def __init__(self, seed, kind=JournalingStorage):
        self.random = random = Chance(seed)
        self.kind, self.counts = kind, Counter()
        self.system = FileSystem(random, DiskFaults())
        self.system.short_every = random.choice([0, 7])
        self.limits = SHIPPED._replace(
            lap_bytes=random.choice([600, 3000, 1 << 16]), lap_entry_bytes=500, lap_min_files=random.choice([1, 2])
        )
        self.odd_share = random.choice([0.03, 0.1, 0.3])
        self.files, self.touched = [], set()
        self.storage = self.running = None
        self.truncated, self.syncing_truncated = set(), set()
        claim(ROOT, system=self.system)

    def run(self, lives=6):
        was_cut = has_failed = False
        for _ in range(lives):
            try:
                self.start()
                self.check(is_exact=not was_cut)
                if not has_failed and self.random.random() < 0.8:
                    self.begin_anew()
                    was_cut = False
                    self.work()
            except Crash:
                self.counts["crashes in a call" if self.storage else "crashes in a start"] += 1
            except SyncFailed:
                self.counts["failed syncs"] += 1
                has_failed = True  # the bytes that it has dropped are visible until the next power cut
            has_failed |= bool(self.system.dropped)  # the process may have ended before it raised the error
            self.counts["waits"] += getattr(self.storage, "waits", 0)
            self.system.end_process()
            if self.random.random() < 0.65:
                self.system.power_cut(self.random)
                self.counts["cuts"] += 1
                was_cut, has_failed = True, False
        return self.counts

    def start(self):
        system, random = self.system, self.random
        self.storage = self.running = None
        system.faults.clear()
        system.reserved, system.capacity = RESERVE_BYTES, random.choice([None, None, system.used])
        self.mortal = Mortal(system)
        if random.random() < 0.3:
            self.mortal.calls_left = random.randrange(120)
        if random.random() < 0.2:
            system.faults.append(DiskFault("rot", random.choice(["journal-*", "*.log"]), random.randrange(6), 1))
        self.storage = self.kind(ROOT, descriptors=random.choice([8, 256]), system=self.mortal, limits=self.limits)
        system.faults.clear()
        system.capacity = None

    def found(self):
        folders = self.system.find(str(ROOT)).entries.items()
        return {
            f"{folder}/{name}": bytes(file.content)
            for folder, node in folders
            if isinstance(node, FolderInode) and "-delete" not in folder
            for name, file in node.entries.items()
        }

    def check(self, *, is_exact):
        found = self.found()
        for path, content in found.items():
            assert any(path in file.paths and file.may_be(content) for file in self.files), f"{path} has wrong bytes"
        for file in self.files:
            kept = any(path in found and file.may_be(found[path]) for path in file.paths)
            assert kept or None in file.paths, f"{file.paths} has lost synced bytes"
        for path in {*found, *(file.paths[-1] for file in self.files)} - {None} if is_exact else ():
            file = self.at(path)
            if path.partition("/")[0] not in self.touched and not (file and file.has_junk):
                assert found.get(path) == (file and file.contents[-1]), f"a kill has changed {path}"

    def begin_anew(self):
        """Make all files durable, as the recovery of the logs does."""
        self.mortal.calls_left = float("inf")
        root = self.system.find(str(ROOT))
        if "aside" not in root.entries:  # as in the core, it is durable before a file is moved there
            self.storage.append("aside/description", b"x")
        folders = [node for node in root.entries.values() if isinstance(node, FolderInode)]
        for node in (*root.files(), *folders, root):
            node.flush(self.system.changes)
        self.files = [Known(path, content) for path, content in self.found().items()]
        self.touched, self.truncated, self.syncing_truncated = set(), set(), set()

    def at(self, path):
        return next((file for file in self.files if file.paths[-1] == path), None)

    def work(self):
        random = self.random
        self.mortal.calls_left = random.randrange(900)
        odd = [self.truncate] * 3 + [self.remove, self.swap, self.set_aside, self.overwrite] * 2
        odd += [self.delete_folder, self.fill_disk, self.fail, self.fail, self.sync_all, self.remove_lap]
        for _ in range(random.randrange(250)):
            folder = random.choice("abc")
            path = f"{folder}/{random.choice([0, 0, 0, 1])}.log"
            if random.random() < 0.3:
                self.continue_sync()
                continue
            self.touched = {folder, "aside"}
            with suppress(StorageError):
                (random.choice(odd) if random.random() < self.odd_share else self.append)(path)
            self.touched = set()

    def data(self):
        return self.random.randbytes(self.random.choice([5, 40, 40, 40, 300, 600])).replace(b"\0", b"x")

    # syncs

    def continue_sync(self):
        if self.running is None:
            sync = self.storage.begin_sync(without=METADATA_FOLDER)
            self.running = sync, self.snapshot()
            self.truncated, self.syncing_truncated = set(), self.truncated
            self.counts["syncs of the journal"] += any(file.data_only for file in sync.files)
            if self.random.random() < 0.6:  # its threads run at once, or just before its end
                self.run_sync(sync)
            return
        sync, snapshot = self.running
        if not sync.succeeded:
            self.run_sync(sync)
        self.promise(snapshot)
        self.running, self.syncing_truncated = None, set()
        self.storage.end_sync(sync)

    def run_sync(self, sync):
        try:
            sync.run()
        except SyncFailed:
            self.storage.end_sync(sync)
            raise

    def snapshot(self):
        return [(file, file.contents[:-1], file.paths[:-1], file.contents, file.paths) for file in self.files]

    def promise(self, snapshot):
        for file, old_contents, old_paths, contents, paths in snapshot:
            if file.contents is contents and file.paths is paths:  # or a later sync has ended first
                file.contents, file.paths = contents[len(old_contents) :], paths[len(old_paths) :]
        self.files = [file for file in self.files if file.paths != [None]]

    def sync_all(self, _path=None):
        snapshot = self.snapshot()
        self.storage.sync_all()
        self.promise(snapshot)

    # changes

    def change(self, file, call, content, path, *between):
        """Note what a crash during the call may leave, and then its result."""
        before = file.contents[-1], file.paths[-1]
        file.contents += [*between, content]
        file.paths.append(path)
        try:
            call()
        except StorageError:
            self.counts["refusals"] += 1
            file.contents.append(before[0])
            file.paths.append(before[1])
            raise

    def append(self, path, data=None):
        if path in self.truncated | self.syncing_truncated:  # as in the core, because any storage would mix the bytes
            return
        data = self.data() if data is None else data
        if (file := self.at(path)) is None:
            self.files.append(file := Known(None, b""))
        refused = self.system.refused_truncations
        try:
            self.change(file, lambda: self.storage.append(path, data), file.contents[-1] + data, path)
        finally:
            file.has_junk |= self.system.refused_truncations > refused
            if not file.contents[-1]:  # a refused append removes its new file, unless the disk refuses that, too
                file.paths += [None, path if self.system.find(f"{ROOT}/{path}") else None]

    def truncate(self, path):
        if (file := self.at(path)) and not file.has_junk:
            length = self.random.choice([0, *[max(len(file.contents[-1]) - self.random.randrange(200), 0)] * 4])
            self.truncated.add(path)
            self.change(file, lambda: self.storage.truncate(path, length), file.contents[-1][:length], path)

    def remove(self, path):
        if file := self.at(path):
            self.change(file, lambda: self.storage.remove(path), b"", None)
            if self.random.random() < 0.5:
                self.append(path)

    def overwrite(self, path):
        if (file := self.at(path)) and path not in self.truncated | self.syncing_truncated:
            old = file.contents[-1]
            start = self.random.randrange(len(old) + 1)
            data = self.data()[: len(old) - start]
            new, torn = (old[:start] + middle + old[start + len(data) :] for middle in (data, bytes(len(data))))
            self.system.faults[:] = [fault for fault in self.system.faults if fault.pattern != "*.log"]
            self.change(file, lambda: self.storage.overwrite(path, start, data), new, path, torn)

    def swap(self, path):
        """The new file is often the beginning of the old one, so that the old entries would fit."""
        if (old := self.at(path)) and old.contents[-1]:
            source = f"{path}.swap"
            if self.at(source) is None:
                kept = old.contents[-1][: self.random.randrange(len(old.contents[-1])) + 1]
                self.append(source, self.random.choice([kept, kept, self.data()]))
            self.sync_all()
            new = self.at(source)
            self.rename([(new, path), (old, None)], source, path)

    def set_aside(self, path):
        if file := self.at(path):
            if self.random.random() < 0.5:
                self.storage.mark_dirty(path)
            self.continue_sync()
            while self.running or len(file.contents) > 1 or len(file.paths) > 1:
                self.continue_sync()
            target = f"aside/{self.system.changes}.log"
            self.rename([(file, target)], path, target)

    def delete_folder(self, path):
        folder = path.partition("/")[0]
        files = [file for file in self.files if (file.paths[-1] or "").startswith(f"{folder}/")]
        for file in self.files:  # also one that has left the folder, because a power cut may undo only that
            if any((path or "").startswith(f"{folder}/") for path in file.paths):
                file.contents += [b"", file.contents[-1]]
                file.paths += [None, file.paths[-1]]
        self.rename([(file, None) for file in files], folder, f"{folder}-delete{self.system.changes}")

    def rename(self, moves, source, target):
        for file, path in moves:
            file.paths.append(path)
        try:
            self.storage.rename(source, target)
        except StorageError:
            for file, _ in moves:
                file.paths.append(file.paths[-2])
            raise

    # faults

    def fill_disk(self, _path):
        self.system.capacity = self.random.choice([None, self.system.used + self.random.randrange(300)])

    def fail(self, _path):
        random = self.random
        operation = random.choice(["append", "append", "append", "truncate", "truncate", "remove", "rename", "sync"])
        pattern = random.choice(["*.log", "journal-*"])
        self.system.faults.append(DiskFault(operation, pattern, random.randrange(3), random.choice([1, 1, 3])))

    def remove_lap(self, _path):
        """Somebody removes a file of the journal. The storage notices that, and gets the time to sync the segments."""
        if isinstance(self.storage, JournalingStorage):
            calls_left, self.mortal.calls_left = self.mortal.calls_left, float("inf")
            self.system.faults.clear()
            self.system.unlink(f"{ROOT}/journal-{self.random.randrange(2)}")
            for missing in list(self.storage.missing_files()):
                missing.write()
            while self.running or self.storage.dirty:
                self.continue_sync()
            self.mortal.calls_left = calls_left
