"""On macOS, only `F_FULLFSYNC` empties the cache of the drive. These tests replace the two system calls."""

import asyncio
import errno
import fcntl
import os
from types import SimpleNamespace

import pytest

from tautolog.core.runtime.ports import SyncFailed
from tautolog.core.runtime.store_calls import Put
from tautolog.net.disk.storage import FileStorage
from tautolog.net.disk.syncing import sync_paths
from tautolog.net.disk.system import REAL
from tautolog.net.stores.directory import DirectoryStore

F_FULLFSYNC = 51


def macos(monkeypatch, error=None):
    calls = []

    def control(descriptor, command):
        calls.append((descriptor, command))
        if error:
            raise OSError(error, os.strerror(error))

    monkeypatch.setattr(fcntl, "F_FULLFSYNC", F_FULLFSYNC, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", control)
    monkeypatch.setattr(os, "fsync", calls.append)
    return calls


@pytest.mark.parametrize(("error", "then"), [(None, []), (errno.ENOTSUP, [7])])
def test_plain_fsync_is_used_only_if_the_file_system_has_nothing_better(monkeypatch, error, then):
    calls = macos(monkeypatch, error)
    REAL.fsync(7)
    assert calls == [(7, F_FULLFSYNC), *then]


def test_failed_sync_is_not_repeated(monkeypatch):
    calls = macos(monkeypatch, errno.EIO)
    with pytest.raises(OSError, match="Input/output"):
        REAL.fsync(7)
    assert calls == [(7, F_FULLFSYNC)]


def test_sync_of_many_files_empties_the_cache_of_their_drive_once_and_last(monkeypatch, tmp_path):
    storage = FileStorage(tmp_path)
    for number in range(20):
        storage.append(f"log-{number}/segment", b"records")
    calls = macos(monkeypatch)
    storage.sync_all()
    *plain, (_, last) = calls
    assert last == F_FULLFSYNC
    assert [type(call) for call in plain] == [int] * 41, "each file, each folder and the root"


def test_each_device_has_its_own_cache(monkeypatch, tmp_path):
    files = [tmp_path / name for name in ("a-1", "a-2", "b-1")]
    for file in files:
        file.touch()
    devices = {file.stat().st_ino: ord(file.name[0]) for file in files}
    fstat, flushed = os.fstat, []
    macos(monkeypatch)
    monkeypatch.setattr(fcntl, "fcntl", lambda descriptor, _: flushed.append(os.fstat(descriptor).st_dev))
    with monkeypatch.context() as patch:
        patch.setattr(os, "fstat", lambda descriptor: SimpleNamespace(st_dev=devices[fstat(descriptor).st_ino]))
        sync_paths(map(str, files), REAL)
    assert sorted(flushed) == [ord("a"), ord("b")]


def test_sync_fails_if_the_cache_of_the_drive_cannot_be_emptied(monkeypatch, tmp_path):
    storage = FileStorage(tmp_path)
    storage.append("log/segment", b"records")
    macos(monkeypatch, errno.EIO)
    with pytest.raises(SyncFailed, match="Input/output"):
        storage.sync_all()


def test_object_leaves_the_cache_of_the_drive_before_it_gets_its_name(monkeypatch, tmp_path):
    store = DirectoryStore(tmp_path, create=True, read_only=False)
    flushed = []
    macos(monkeypatch)

    def flush(descriptor, _command):
        flushed.append((os.fstat(descriptor).st_ino, (tmp_path / "segment").exists()))

    monkeypatch.setattr(fcntl, "fcntl", flush)
    asyncio.run(store.execute(Put("segment", b"records")))
    assert ((tmp_path / "segment").stat().st_ino, False) in flushed
