"""File storage: state after failed calls, files that a sync covers, and directories that are refused."""

import contextlib
import itertools
import os
import resource
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from support.storage import power
from tautolog.core.log.checkpoints.manifest import Manifest
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.ports import StorageError, StorageFull, SyncFailed
from tautolog.net.disk import storage as storage_module
from tautolog.net.disk.directory import Refused, claim, joined, kept_data, stopped_cleanly
from tautolog.net.disk.storage import FileStorage
from tautolog.net.disk.system import REAL
from tautolog.net.disk.unsynced import SYNC_THREADS
from tautolog.protocol.records.crc32c import crc32c


@pytest.fixture
def storage(tmp_path):
    made = FileStorage(tmp_path)
    yield made
    made.close()


def paths_by_inode(folder):
    yield folder.stat().st_ino, str(folder)
    for entry in list(os.scandir(folder)):
        yield from paths_by_inode(Path(entry)) if entry.is_dir() else [(entry.inode(), entry.path)]


@pytest.fixture
def synced(monkeypatch, tmp_path):
    """The paths that were synced, in order."""
    paths = []
    real = os.fsync

    def fsync(descriptor):
        paths.append(dict(paths_by_inode(tmp_path)).get(os.fstat(descriptor).st_ino, "a removed or foreign file"))
        real(descriptor)

    monkeypatch.setattr(storage_module.os, "fsync", fsync)
    return paths


@contextlib.contextmanager
def file_size_limit(size):
    """Simulates a full disk for this process: a write past `size` is partial, and the next one fails with EFBIG."""
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)


def test_append_returns_the_position_and_read_returns_the_bytes(storage):
    assert storage.append("orders-0/0.log", b"one") == 0
    assert storage.append("orders-0/0.log", memoryview(bytearray(b"two"))) == 3
    assert bytes(storage.read("orders-0/0.log", 2, 3)) == b"etw"
    assert bytes(storage.read("orders-0/0.log", 5, 100)) == b"o"
    assert bytes(storage.read("orders-0/0.log", 6, 1)) == b""
    assert storage.size("orders-0/0.log") == 6


def test_reading_a_missing_file_fails_and_creates_nothing(storage, tmp_path):
    with pytest.raises(StorageError):
        storage.read("orders-0/0.log", 0, 1)
    assert storage.size("orders-0/0.log") == 0
    assert list(tmp_path.iterdir()) == []


def test_partial_append_is_undone(storage, tmp_path):
    storage.append("a/0.log", b"x" * 1000)
    with file_size_limit(1500), pytest.raises(StorageFull):
        storage.append("a/0.log", b"y" * 1000)
    assert storage.size("a/0.log") == 1000
    assert (tmp_path / "a/0.log").stat().st_size == 1000
    assert storage.append("a/0.log", b"z" * 1000) == 1000
    assert (tmp_path / "a/0.log").read_bytes() == b"x" * 1000 + b"z" * 1000


def test_partial_append_is_never_read_if_it_cannot_be_undone(storage, monkeypatch):
    storage.append("a/0.log", b"x" * 1000)
    with monkeypatch.context() as patch:
        patch.setattr(storage_module.os, "ftruncate", lambda *_: (_ for _ in ()).throw(OSError(5, "no")))
        with file_size_limit(1500), pytest.raises(StorageFull):
            storage.append("a/0.log", b"y" * 1000)
    assert bytes(storage.read("a/0.log", 990, 100)) == b"x" * 10
    assert storage.append("a/0.log", b"z") == 1000
    assert bytes(storage.read("a/0.log", 1000, 100)) == b"z"


def test_no_segment_follows_one_with_a_partial_append(storage, tmp_path, monkeypatch):
    storage.append("a/0.log", b"x" * 1000)
    with monkeypatch.context() as patch:
        patch.setattr(storage_module.os, "ftruncate", lambda *_: (_ for _ in ()).throw(OSError(5, "no")))
        with file_size_limit(1500), pytest.raises(StorageFull):
            storage.append("a/0.log", b"y" * 1000)
        assert storage.append("b/0.log", b"z") == 0
        with pytest.raises(StorageError):
            storage.append("a/1.log", b"z")
    assert storage.append("a/1.log", b"z") == 0
    assert (tmp_path / "a/0.log").read_bytes() == b"x" * 1000


def test_failed_replace_keeps_the_old_file(storage, tmp_path):
    storage.replace("checkpoint", b"old")
    with file_size_limit(4), pytest.raises(StorageFull):
        storage.replace("checkpoint", b"new and longer")
    assert bytes(storage.read("checkpoint", 0, 100)) == b"old"
    storage.sync_all()
    assert {path.name: path.read_bytes() for path in tmp_path.iterdir()} == {"checkpoint": b"old"}


def test_replace_is_visible_at_once_and_renamed_after_a_sync(storage, tmp_path):
    storage.replace("checkpoint", b"old")
    storage.sync_all()
    assert bytes(storage.read("checkpoint", 0, 100)) == b"old"
    storage.replace("checkpoint", b"newer")
    assert bytes(storage.read("checkpoint", 0, 100)) == b"newer"
    assert (tmp_path / "checkpoint").read_bytes() == b"old"
    storage.sync_all()
    assert {path.name: path.read_bytes() for path in tmp_path.iterdir()} == {"checkpoint": b"newer"}


class TestReplacementsOfAnEarlierProcess:
    """The process ended before a sync renamed the new file."""

    @pytest.fixture
    def root(self, storage, tmp_path):
        storage.replace("a/checkpoint", b"old")
        storage.sync_all()
        storage.replace("a/checkpoint", b"newer")
        storage.replace("a/checkpoint", b"newest")
        return tmp_path

    def content(self, root):
        storage = FileStorage(root)
        assert storage.list("a") == [path.name for path in (root / "a").iterdir()] == ["checkpoint"]
        found = bytes(storage.read("a/checkpoint", 0, 100))
        storage.close()
        return found

    def test_complete_replacement_is_used(self, root):
        assert self.content(root) == b"newest"

    @pytest.mark.parametrize("left", [b"", b"newes", b"newesT"])
    def test_damaged_replacement_is_deleted(self, root, left):
        (new,) = (root / "a").glob("checkpoint~*")
        new.write_bytes(left)
        assert self.content(root) == b"old"

    def test_newest_replacement_is_used(self, root):
        """A deleted file can exist again after a power cut."""
        (new,) = (root / "a").glob("checkpoint~*")
        for number, older in enumerate([b"older", b"newer"]):
            new.with_name(f"checkpoint~{number}~{crc32c(older):08x}").write_bytes(older)
        new.rename(new.with_name(new.name.replace("~3~", "~10~")))
        assert self.content(root) == b"newest"


def test_failed_sync_does_not_rename_the_new_file(storage, monkeypatch, tmp_path):
    storage.replace("checkpoint", b"old")
    storage.sync_all()
    storage.replace("checkpoint", b"newer")
    monkeypatch.setattr(storage_module.os, "fsync", lambda _: (_ for _ in ()).throw(OSError(5, "Input/output error")))
    with pytest.raises(SyncFailed):
        storage.begin_sync().run()
    storage.end_sync()
    assert (tmp_path / "checkpoint").read_bytes() == b"old"


def test_truncate_and_remove(storage, tmp_path):
    storage.append("a/0.log", b"0123456789")
    storage.truncate("a/0.log", 4)
    assert storage.append("a/0.log", b"x") == 4
    storage.remove("a/0.log")
    storage.remove("a/0.log")
    assert storage.size("a/0.log") == 0
    assert not (tmp_path / "a").exists()


def test_rename_replaces_an_existing_file(storage):
    storage.append("a/0.log", b"a0")
    storage.append("a/1.log", b"a1")
    storage.rename("a/1.log", "a/0.log")
    assert bytes(storage.read("a/0.log", 0, 9)) == b"a1"
    storage.append("b/0.log", b"b0")
    with pytest.raises(StorageError):
        storage.rename("a", "b")
    storage.rename("a", "c")
    assert (storage.list("a"), storage.list("c")) == ([], ["0.log"])
    storage.append("c/0.log", b"+")
    assert bytes(storage.read("c/0.log", 0, 9)) == b"a1+"


def test_list_is_sorted_and_hides_internal_files(tmp_path):
    _, lock = claim(tmp_path)
    storage = FileStorage(tmp_path)
    storage.append("z.txt", b"")
    storage.append("a-0/0.log", b"")
    assert storage.list("") == ["a-0/", "z.txt"]
    assert storage.list("a-0") == ["0.log"]
    assert storage.list("nowhere") == []
    storage.close()
    os.close(lock)


@pytest.mark.slow
def test_number_of_open_files_is_bounded_and_sync_covers_closed_files(synced, tmp_path):
    storage = FileStorage(tmp_path, descriptors=8)
    for round_ in range(3):
        for index in range(50):
            storage.append(f"t-{index}/0.log", bytes([round_]))
    assert storage.open_files <= 8
    assert synced == []
    storage.sync_all()
    assert {str(tmp_path / f"t-{index}/0.log") for index in range(50)} <= set(synced)
    assert all(bytes(storage.read(f"t-{index}/0.log", 0, 9)) == b"\0\1\2" for index in range(50))
    storage.close()


def test_sync_all_covers_files_and_their_folders(storage, synced, tmp_path):
    storage.append("a/0.log", b"x")
    assert storage.dirty
    storage.sync_all()
    assert set(synced) == {str(tmp_path / "a/0.log"), str(tmp_path / "a"), str(tmp_path)}
    assert not storage.dirty
    synced.clear()
    storage.append("a/0.log", b"x")
    storage.sync_all()
    assert synced == [str(tmp_path / "a/0.log")]


def test_sync_of_one_folder_does_not_sync_others(storage, synced, tmp_path):
    storage.append("meta/0.log", b"x")
    storage.replace("meta/mark", b"x")
    storage.append("metal/0.log", b"x")
    storage.begin_sync("meta").run()
    storage.end_sync()
    assert {Path(path).relative_to(tmp_path).parts[:1] for path in synced} == {(), ("meta",)}
    assert len(synced) == 4
    assert storage.dirty
    synced.clear()
    storage.sync_all()
    assert set(synced) == {str(tmp_path / name) for name in ("", "metal", "metal/0.log")}


@pytest.mark.parametrize("first", ["meta", "data"])
def test_each_of_two_syncs_covers_the_name_of_its_new_folder(storage, synced, tmp_path, first):
    storage.append("meta/0.log", b"x")
    storage.append("data/0.log", b"x")
    begin = {"meta": lambda: storage.begin_sync("meta"), "data": lambda: storage.begin_sync(without="meta")}
    running = {name: begin[name]() for name in sorted(begin, key=first.__ne__)}
    assert not storage.dirty
    for name, sync in reversed(running.items()):
        synced.clear()
        sync.run()
        assert storage.end_sync(sync)
        assert set(synced) == {str(tmp_path / path) for path in ("", name, f"{name}/0.log")}


def test_files_are_synced_at_the_same_time_and_another_sync_does_not_wait_for_them(tmp_path, monkeypatch):
    storage = FileStorage(tmp_path)
    all_busy, go_on = threading.Barrier(SYNC_THREADS + 1, timeout=20), threading.Event()

    def fsync(_descriptor):
        if threading.current_thread() is not threading.main_thread() and not go_on.is_set():
            all_busy.wait()
            assert go_on.wait(20)

    monkeypatch.setattr(storage_module.os, "fsync", fsync)
    for name in ("meta", *range(100)):
        storage.append(f"{name}/0.log", b"x")
    with ThreadPoolExecutor(1) as thread:
        data = thread.submit(storage.begin_sync(without="meta").run)
        all_busy.wait()
        storage.begin_sync("meta").run()
        go_on.set()
        data.result()
    storage.close()


def test_failure_of_one_of_many_files_fails_the_sync(storage, monkeypatch):
    calls = itertools.count()

    def fsync(_descriptor):
        if next(calls) == 17:
            raise OSError(5, "Input/output error")

    monkeypatch.setattr(storage_module.os, "fsync", fsync)
    for index in range(30):
        storage.append(f"t-{index}/0.log", b"x")
    with pytest.raises(SyncFailed):
        storage.sync_all()


@pytest.mark.skipif(sys.platform != "linux", reason="it counts the descriptors in /proc")
def test_running_sync_does_not_raise_the_number_of_descriptors(tmp_path):
    def used():
        return len(list(Path("/proc/self/fd").iterdir()))

    before, storage = used(), FileStorage(tmp_path, descriptors=20)
    for index in range(60):
        storage.append(f"t-{index}/0.log", b"x")
    sync = storage.begin_sync()
    for index in range(60):
        storage.remove(f"t-{index}/0.log")
        storage.append(f"u-{index}/0.log", b"x")
    assert used() - before <= 20
    storage.end_sync(sync)
    storage.close()


def test_content_that_is_replaced_during_its_sync_becomes_durable(storage, synced, tmp_path):
    """A voter answers after this sync. Its vote must be durable then, although it has written a later epoch."""
    storage.replace("meta/state", b"vote")
    sync = storage.begin_sync()
    storage.replace("meta/state", b"later")
    sync.run()
    storage.end_sync(sync)
    assert any("state~1~" in path for path in synced)
    assert (tmp_path / "meta/state").read_bytes() == b"vote"
    assert bytes(storage.read("meta/state", 0, 9)) == b"later"


def test_end_of_a_sync_renames_a_limited_number_of_files_at_once(storage, tmp_path, monkeypatch):
    monkeypatch.setattr(NodeLimits, "renames_at_once", 2)
    for name in "abcde":
        storage.replace(name, b"x")
    sync = storage.begin_sync()
    sync.run()
    assert [storage.end_sync(sync) for _ in range(3)] == [False, False, True]
    assert sorted(path.name for path in tmp_path.iterdir()) == list("abcde")


def test_writes_during_a_sync_need_another_sync(storage, synced, tmp_path):
    storage.append("a/0.log", b"x")
    sync = storage.begin_sync()
    assert not storage.dirty
    storage.append("a/0.log", b"y")
    storage.append("a/1.log", b"y")
    sync.run()
    storage.end_sync()
    assert storage.dirty
    synced.clear()
    storage.sync_all()
    assert set(synced) == {str(tmp_path / "a/0.log"), str(tmp_path / "a/1.log"), str(tmp_path / "a")}


def test_sync_all_repeats_a_running_sync(storage, synced, tmp_path):
    storage.append("a/0.log", b"x")
    sync = storage.begin_sync()
    storage.append("b/0.log", b"x")
    storage.sync_all()
    every = {str(tmp_path / name) for name in ("", "a", "b", "a/0.log", "b/0.log")}
    assert set(synced) == every
    sync.run()
    storage.end_sync()
    assert not storage.dirty


def test_marked_files_of_an_earlier_process_are_synced(storage, synced, tmp_path):
    storage.append("a/0.log", b"x")
    storage.close()
    later = FileStorage(tmp_path)
    later.mark_dirty("a/0.log")
    later.sync_all()
    assert set(synced) == {str(tmp_path / name) for name in ("", "a", "a/0.log")}
    later.close()


def test_names_of_an_earlier_process_are_synced_once_with_the_first_write(storage, synced, tmp_path):
    storage.append("a/0.log", b"x")
    storage.close()
    later = FileStorage(tmp_path)
    later.read("a/0.log", 0, 1)
    assert not later.dirty
    for names in (("", "a", "a/0.log"), ("a/0.log",)):
        synced.clear()
        later.append("a/0.log", b"y")
        later.sync_all()
        assert set(synced) == {str(tmp_path / name) for name in names}
    later.close()


def test_file_removed_during_a_sync_is_closed_after_the_sync(storage, tmp_path):
    storage.append("a/0.log", b"x")
    sync = storage.begin_sync()
    storage.remove("a/0.log")
    reopened = os.open(tmp_path, os.O_RDONLY)  # would be handed the descriptor, had it been closed
    sync.run()
    storage.end_sync()
    os.close(reopened)
    assert storage.open_files == 0


def test_failed_sync_is_not_a_storage_error(storage, monkeypatch):
    storage.append("a/0.log", b"x")
    monkeypatch.setattr(storage_module.os, "fsync", lambda _: (_ for _ in ()).throw(OSError(5, "Input/output error")))
    with pytest.raises(SyncFailed, match=r"a/0\.log: Input/output error"):
        storage.sync_all()
    assert not issubclass(SyncFailed, StorageError)


def test_renamed_folder_is_synced_under_its_new_name(storage, synced, tmp_path):
    storage.append("a/0.log", b"x")
    storage.rename("a", "b")
    storage.sync_all()
    assert set(synced) == {str(tmp_path / "b/0.log"), str(tmp_path / "b"), str(tmp_path)}


def test_claim_keeps_the_identity_of_the_directory(tmp_path):
    root = tmp_path / "deep" / "data"
    identity, lock = claim(root)
    os.close(lock)
    again, lock = claim(root)
    os.close(lock)
    assert identity == again
    assert len(identity.cluster_id) == 22
    assert identity.node_id == 1


def test_locked_directory_is_refused(tmp_path):
    _, lock = claim(tmp_path)
    with pytest.raises(Refused, match="in use by another broker"):
        claim(tmp_path)
    os.close(lock)
    os.close(claim(tmp_path)[1])


@pytest.mark.parametrize(
    "files",
    [
        {"letters.txt": "dear"},
        {"meta.properties": "version=1\ncluster.id=MkU3OEVBNTcwNTJENDM2Qk\nnode.id=1\n", "orders-0": ""},
        {".lock": "", "orders-0": ""},
        {".hidden": ""},
    ],
)
def test_directory_of_another_program_is_refused_and_not_changed(tmp_path, files):
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    with pytest.raises(Refused, match="not a Tautolog data directory"):
        claim(tmp_path)
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == files


def test_directory_of_several_brokers_is_not_called_that_of_another_program(tmp_path):
    (tmp_path / "2").mkdir()
    (tmp_path / "2" / "meta.properties").write_text("written.by=tautolog\n")
    with pytest.raises(Refused, match=r"holds the directories of several brokers.*--brokers"):
        claim(tmp_path)
    assert [path.name for path in tmp_path.iterdir()] == ["2"]


def test_directory_of_an_interrupted_first_start_is_accepted(tmp_path):
    (tmp_path / ".lock").touch()
    (tmp_path / ".replacing").touch()
    os.close(claim(tmp_path)[1])
    assert (tmp_path / "meta.properties").exists()


def test_wrong_node_id_and_invalid_meta_properties_are_refused(tmp_path):
    os.close(claim(tmp_path, 3)[1])
    with pytest.raises(Refused, match=r"belongs to node\.id 3, not 4"):
        claim(tmp_path, 4)
    (tmp_path / "meta.properties").write_text("written.by=tautolog\n")
    with pytest.raises(Refused, match="damaged"):
        claim(tmp_path)


def test_file_instead_of_a_directory_is_refused(tmp_path):
    (tmp_path / "file").touch()
    with pytest.raises(Refused, match="cannot be used"):
        claim(tmp_path / "file")


@pytest.mark.skipif(sys.platform != "linux", reason="the power cut reads synced files through /proc")
def test_crash_and_power_cut_do_not_look_like_a_clean_stop(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "fsync", os.fsync)  # given back after the test
    power.remember(tmp_path / "shadow")
    monkeypatch.setattr(REAL, "boot_id", lambda: "first boot")
    root = tmp_path / "data"
    os.close(claim(root)[1])
    assert not kept_data(root), "nothing was ever written"
    assert not kept_data(root), "the cluster does not know yet that data may be lost"
    stopped_cleanly(root)
    assert not kept_data(root), "it still does not know"
    joined(root)
    assert kept_data(root), "the last run crashed, and the machine did not"
    stopped_cleanly(root)
    for path in (root / "last-run", root):  # the kernel writes everything in its own time
        descriptor = os.open(path, os.O_RDONLY)
        os.fsync(descriptor)
        os.close(descriptor)
    monkeypatch.setattr(REAL, "boot_id", lambda: "second boot")
    assert kept_data(root), "the last run stopped cleanly"
    power.survivors(tmp_path / "shadow", root, tmp_path / "after")
    monkeypatch.setattr(REAL, "boot_id", lambda: "third boot")
    assert not kept_data(tmp_path / "after")


@pytest.mark.parametrize(("at", "is_torn"), [(20, False), (-3, True)])
def test_damaged_manifest_counts_as_a_power_cut_until_it_is_written_again(tmp_path, monkeypatch, at, is_torn):
    monkeypatch.setattr(REAL, "boot_id", lambda: "one boot")

    def run():
        kept_data(tmp_path)
        joined(tmp_path)
        with closing(FileStorage(tmp_path)) as storage:
            manifest = Manifest(storage)
            manifest.load(["orders"], kept_data=True)
            for end in (1, 2):
                manifest.note("orders", synced_end=end)
                manifest.write()

    os.close(claim(tmp_path)[1])
    run()
    content = bytearray((tmp_path / "manifest-1").read_bytes())
    content[at] ^= 1
    (tmp_path / "manifest-1").write_bytes(content)
    assert kept_data(tmp_path) == is_torn
    run()
    assert kept_data(tmp_path)
