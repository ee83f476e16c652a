"""The storage has the same files after the same calls, on the simulated system calls and on the real ones."""

import tempfile
from pathlib import Path

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from tautolog.core.runtime.ports import StorageError
from tautolog.net.disk.storage import FileStorage
from tautolog.sim.disk import SimDisk

pytestmark = pytest.mark.slow

PATHS = st.sampled_from(["top", "a/x", "a/y", "a/z", "b/x", "b/y"])
REPLACED = st.sampled_from(["mark", "a/mark", "b/mark"])
"""Files that are only replaced. Those in `PATHS` are appended to and renamed."""
DATA = st.binary(max_size=40)


class TwoDisks(RuleBasedStateMachine):
    def __init__(self):
        super().__init__()
        self.folder = tempfile.TemporaryDirectory()
        self.real = FileStorage(Path(self.folder.name), descriptors=8)
        self.simulated = SimDisk()
        self.running = [None, None]

    def teardown(self):
        self.real.close()
        self.folder.cleanup()

    def both(self, call):
        answers = []
        for disk in (self.real, self.simulated):
            try:
                answers.append(call(disk))
            except StorageError:
                answers.append(StorageError)
        assert answers[0] == answers[1]

    @rule(path=PATHS, data=DATA)
    def append(self, path, data):
        self.both(lambda disk: disk.append(path, data))

    @rule(path=PATHS, length=st.integers(0, 50))
    def truncate(self, path, length):
        self.both(lambda disk: disk.truncate(path, length))

    @rule(path=REPLACED, data=DATA)
    def replace(self, path, data):
        self.both(lambda disk: disk.replace(path, data))

    @rule(path=PATHS | REPLACED)
    def remove(self, path):
        self.both(lambda disk: disk.remove(path))

    @rule(path=PATHS, onto=PATHS)
    def rename(self, path, onto):
        if path != onto:
            self.both(lambda disk: disk.rename(path, onto))

    @rule(folders=st.sampled_from([("a", "b"), ("b", "a"), ("a", "c"), ("c", "a")]))
    def rename_folder(self, folders):
        self.both(lambda disk: disk.rename(*folders))

    @rule(path=PATHS | REPLACED, position=st.integers(0, 60), length=st.integers(0, 60))
    def read(self, path, position, length):
        self.both(lambda disk: bytes(disk.read(path, position, length)))

    @rule(path=PATHS | REPLACED)
    def mark_dirty(self, path):
        if self.simulated.size(path):
            self.both(lambda disk: disk.mark_dirty(path))

    @rule()
    def sync_all(self):
        self.both(lambda disk: disk.sync_all())

    @rule(folder=st.sampled_from(["", "a", "b"]))
    def begin_sync(self, folder):
        for at, disk in enumerate((self.real, self.simulated)):
            disk.end_sync()
            self.running[at] = disk.begin_sync(folder)

    @precondition(lambda self: self.running[0] is not None)
    @rule(runs=st.booleans())
    def end_sync(self, runs):
        for at, disk in enumerate((self.real, self.simulated)):
            if runs:
                self.running[at].run()
            disk.end_sync()
            self.running[at] = None

    @rule()
    def killed(self):
        """The process ends, and another one opens the folder."""
        self.real.close()
        self.simulated.close()
        self.real = FileStorage(Path(self.folder.name), descriptors=8)
        self.running = [None, None]

    @invariant()
    def files_are_equal(self):
        self.both(lambda disk: [disk.list(folder) for folder in ("", "a", "b", "c")])
        for path in ("top", "a/x", "b/x", "c/x", "a/mark", "c/mark"):
            self.both(lambda disk, path=path: disk.size(path))
        assert self.real.dirty or not self.simulated.dirty
        assert self.real.dirty_in("a") or not self.simulated.dirty_in("a")
        assert self.real.dirty_outside("a") or not self.simulated.dirty_outside("a")

    @invariant()
    def used_bytes_are_correct(self):
        files = self.simulated.system.root.files()
        assert self.simulated.used_bytes == sum(len(file.content) for file in files)


TestTwoDisks = TwoDisks.TestCase
TestTwoDisks.settings = settings(max_examples=60, stateful_step_count=30, report_multiple_bugs=False)
