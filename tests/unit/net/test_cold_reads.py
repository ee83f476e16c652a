"""Reads without waiting, and the results of threads: they are right or absent, and their memory and descriptors are bounded."""

import asyncio
import errno
import os
import subprocess
import sys
from functools import partial

import pytest

from tautolog.core.runtime.node import DiskRead
from tautolog.core.runtime.ports import Extent, NotCached, StorageError
from tautolog.core.runtime.queues import ByteQueue
from tautolog.net.disk import cold_reads
from tautolog.net.disk.storage import RECENT_BYTES, FileStorage
from tautolog.net.server.read_threads import ReadThreads

CONTENT = bytes(range(256)) * 4
pytestmark = pytest.mark.skipif(not hasattr(os, "RWF_NOWAIT"), reason="the system cannot read without waiting")


class Kernel:
    """Its page cache has the positions in `cached` of each file. At any other, a read without waiting gets `missing`: an error, or 0."""

    def __init__(self):
        self.cached, self.missing = range(0), errno.EAGAIN

    def preadv(self, descriptor, buffers, position, flags):
        assert flags == os.RWF_NOWAIT
        if position not in self.cached:
            if self.missing:
                raise OSError(self.missing, os.strerror(self.missing))
            return 0
        data = os.pread(descriptor, min(len(buffers[0]), self.cached.stop - position, 300), position)
        buffers[0][: len(data)] = data
        return len(data)


@pytest.fixture
def kernel(monkeypatch):
    monkeypatch.setattr(os, "preadv", (made := Kernel()).preadv)
    return made


@pytest.fixture
def storage(tmp_path, kernel):
    (tmp_path / "t").mkdir()
    (tmp_path / "t/a").write_bytes(CONTENT)
    yield (made := FileStorage(tmp_path, descriptors=16))
    made.close()


def attempt(storage, position=0, length=1000, path="t/a"):
    """The bytes, or None if they are not in memory."""
    try:
        return bytes(storage.without_waiting(partial(storage.read, path, position, length)))
    except NotCached:
        return None


def in_thread(storage, position=0, length=1000, path="t/a", meanwhile=lambda: None):
    read = storage.begin_read(Extent(path, position, length))
    read.run()
    meanwhile()
    storage.end_read(read)


@pytest.mark.parametrize("missing", [errno.EAGAIN, 0], ids=["EAGAIN", "Linux 5.10"])
@pytest.mark.parametrize("cached", [0, 999, 1000])
def test_read_gets_all_its_bytes_or_none(storage, kernel, missing, cached):
    kernel.cached, kernel.missing = range(cached), missing
    assert attempt(storage) == (CONTENT[:1000] if cached == 1000 else None)
    in_thread(storage)
    assert (attempt(storage), attempt(storage, 1000, 99)) == (CONTENT[:1000], CONTENT[1000:])


def test_file_that_has_lost_its_end_is_an_error_and_not_cold_for_ever(storage, kernel, tmp_path):
    kernel.cached, kernel.missing = range(500), 0
    assert attempt(storage) is None
    os.truncate(tmp_path / "t/a", 500)
    with pytest.raises(StorageError, match="ends at 500"):
        attempt(storage)


@pytest.mark.parametrize("missing", [errno.EOPNOTSUPP, errno.ENOSYS, errno.EINVAL])
def test_without_nowait_only_the_last_appends_count_as_cached(storage, kernel, missing):
    kernel.missing = missing
    storage.append("t/a", b"new")
    assert (attempt(storage), attempt(storage, len(CONTENT))) == (None, b"new")
    storage.append("t/a", bytes(RECENT_BYTES))
    assert attempt(storage, len(CONTENT)) is None


def test_result_is_completed_with_what_was_appended_since(storage, kernel):
    in_thread(storage, meanwhile=lambda: storage.append("t/a", b"new"))
    kernel.cached = range(len(CONTENT), 2000)
    assert attempt(storage, 0, 2000) == CONTENT + b"new"


def refill(storage):
    storage.append("t/a", bytes(1000))


CHANGES = {
    "truncate": lambda storage: (storage.truncate("t/a", 10), refill(storage)),
    "overwrite": lambda storage: storage.overwrite("t/a", 10, bytes(20)),
    "remove": lambda storage: (storage.remove("t/a"), refill(storage)),
    "replace": lambda storage: storage.replace("t/a", bytes(1000)),
    "rename from": lambda storage: (storage.rename("t/a", "t/b"), refill(storage)),
    "rename to": lambda storage: (storage.append("t/b", bytes(1000)), storage.rename("t/b", "t/a")),
    "rename the folder": lambda storage: (storage.rename("t", "u"), refill(storage)),
}


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("early", [True, False], ids=["before the outcome", "after it"])
def test_result_for_a_file_that_has_changed_is_never_used(storage, change, early):
    act = partial(CHANGES[change], storage)
    in_thread(storage, meanwhile=act if early else lambda: None)
    if not early:
        act()
    assert attempt(storage) is None
    in_thread(storage)
    assert attempt(storage) == storage.read("t/a", 0, 1000) != CONTENT[:1000]


def test_descriptor_is_closed_only_when_its_thread_has_ended(storage):
    before = len(os.listdir("/proc/self/fd"))  # noqa: PTH208  # it only counts
    read = storage.begin_read(Extent("t/a", 0, 10))
    storage.remove("t/a")
    for number in range(30):  # one of them would get the number of a closed descriptor
        storage.append(f"t/{number}", b"other bytes")
    read.run()
    assert read.data == CONTENT
    storage.end_read(read)
    storage.close()
    assert len(os.listdir("/proc/self/fd")) == before  # noqa: PTH208  # as above


def test_threads_leave_descriptors_for_the_writes(storage):
    for number in range(30):
        storage.append(f"t/{number}", b"x")
        storage.begin_read(Extent(f"t/{number}", 0, 1))
    assert storage.open_files <= 16


def test_error_of_a_thread_reaches_one_reader_of_these_bytes(storage, monkeypatch):
    def pread(descriptor, length, position):
        if position <= 700 < position + length:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return os.pread(descriptor, length, position)

    monkeypatch.setattr(storage, "_pread", pread)
    in_thread(storage)
    assert attempt(storage, 0, 100) is None
    with pytest.raises(StorageError, match="Input/output error"):
        attempt(storage)
    assert attempt(storage) is None
    in_thread(storage, 0, 100)
    assert attempt(storage, 0, 100) == CONTENT[:100]


def test_bytes_that_their_reader_refuses_are_read_again(storage):
    def refusing():
        raise StorageError(f"wrong checksum of {len(storage.read('t/a', 0, 1000))} bytes")

    in_thread(storage)
    with pytest.raises(StorageError):
        storage.without_waiting(refusing)
    assert attempt(storage) is None


def test_unused_results_stay_and_used_ones_make_room(storage, monkeypatch):
    monkeypatch.setattr(cold_reads, "KEPT_BYTES", 2 * cold_reads.LEAST_BYTES)
    for name in "bc":
        storage.append(f"t/{name}", name.encode())
    in_thread(storage)
    in_thread(storage, path="t/b")
    assert attempt(storage, path="t/b") == b"b"
    in_thread(storage, path="t/c")
    assert (attempt(storage), attempt(storage, path="t/b")) == (CONTENT[:1000], None)
    assert storage.age_reads(cold_reads.PROTECTED_MS)
    assert not storage.age_reads(cold_reads.KEPT_MS)


def test_unused_results_stop_only_the_reads_of_their_own_connection(storage):
    room = ByteQueue(4 * cold_reads.LEAST_BYTES)

    async def read_all():
        ended = asyncio.Queue()
        threads = ReadThreads(storage, room, lambda extent, _timed_out: ended.put_nowait(extent.path), pytest.fail)
        for number, connection in enumerate([1] * 6 + [2]):
            storage.append(f"t/{number}", b"x")
            threads.send(DiskRead(Extent(f"t/{number}", 0, 1), again=False, connection=connection))
        assert sorted([await ended.get() for _ in range(4)]) == ["t/0", "t/1", "t/2", "t/6"]
        assert (room.total, room.limited) == (4 * cold_reads.LEAST_BYTES, 1)
        assert attempt(storage, path="t/6") == b"x"
        storage.remove("t/0")
        storage.age_reads(cold_reads.PROTECTED_MS)  # their reader has gone
        assert room.total == 0
        assert sorted([await ended.get() for _ in range(3)]) == ["t/3", "t/4", "t/5"]
        threads.close()

    asyncio.run(read_all())


def test_real_kernel_gives_the_bytes_of_a_file_whose_pages_were_dropped(tmp_path):
    storage, content = FileStorage(tmp_path), os.urandom(1 << 20)
    storage.append("a", content)
    assert attempt(storage, 0, len(content), "a") == content
    storage.sync_all()
    with (tmp_path / "a").open("rb") as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    if attempt(storage, 0, len(content), "a") is None:  # a file system in memory drops nothing
        in_thread(storage, 0, len(content), "a")
    assert attempt(storage, 0, len(content), "a") == content
    storage.close()


def test_read_does_not_look_at_all_others_that_wait_for_the_same_file(storage):
    looks = []

    class Looked(Extent):
        @property
        def path(self):
            looks.append(self)
            return self[0]

    async def read_all():
        ended = asyncio.Queue()
        threads = ReadThreads(
            storage, ByteQueue(1 << 30), lambda extent, _timed_out: ended.put_nowait(extent.position), pytest.fail
        )
        for position in range(200):
            threads.send(DiskRead(Looked("t/a", position, 1), again=False))
        positions = [await ended.get() for _ in range(200)]
        threads.close()
        return positions

    assert sorted(asyncio.run(read_all())) == list(range(200))
    assert len(looks) < 200 * 30


STUCK = """
import asyncio, pathlib, sys, threading
from tautolog.core.runtime.node import DiskRead
from tautolog.core.runtime.ports import Extent
from tautolog.core.runtime.queues import ByteQueue
from tautolog.net.disk.storage import FileStorage
from tautolog.net.server.read_threads import ReadThreads

async def main():
    storage, began = FileStorage(pathlib.Path(sys.argv[1])), threading.Event()
    storage.append("a", b"x")
    storage._pread = lambda *_: (began.set(), threading.Event().wait())
    threads = ReadThreads(storage, ByteQueue(1 << 30), print, print)
    threads.send(DiskRead(Extent("a", 0, 1), again=False))
    began.wait()
    threads.close()
    storage.close()

asyncio.run(main())
"""


@pytest.mark.slow
def test_process_ends_although_a_thread_is_stuck(tmp_path):
    done = subprocess.run([sys.executable, "-c", STUCK, tmp_path], capture_output=True, timeout=60, check=True)
    assert (done.stdout, done.stderr) == (b"", b"")
