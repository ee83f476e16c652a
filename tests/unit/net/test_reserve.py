"""The space that a broker holds back, and the system calls of the probe."""

import errno
import os

import pytest

from support.clusters.sim_lab import Lab
from tautolog.core.runtime.ports import StorageFull
from tautolog.net.disk.directory import RESERVE
from tautolog.net.disk.reserve import ReservingStorage
from tautolog.net.disk.system import REAL
from tautolog.sim.disk import SimDisk

SIZE = 1 << 20


@pytest.fixture
def full():
    disk = SimDisk()
    disk.open().keep(SIZE)
    disk.capacity = 0
    return disk


def test_config_sets_the_size():
    assert Lab(1, {"disk.reserve.bytes": "12345"}).broker.disk.system.reserved == 12345


def test_records_get_nothing_of_the_reserve(full):
    with pytest.raises(StorageFull):
        full.append("orders-0/0.log", b"x")
    assert full.system.reserved == SIZE
    full.replace("orders-0/log-checkpoint", b"x")
    assert full.capacity > full.used_bytes
    with pytest.raises(StorageFull):
        full.append("orders-0/0.log", b"x")
    full.capacity += 100
    full.append("orders-0/0.log", b"x")
    assert full.system.reserved == SIZE


@pytest.mark.parametrize(
    ("path", "left"), [("__consumer_offsets-0/0.log", SIZE // 2), ("__cluster_metadata-0/0.log", 0)]
)
def test_groups_get_half_of_it_and_the_metadata_all(full, path, left):
    def write_for_ever():
        while True:
            full.append(path, bytes(1 << 14))

    with pytest.raises(StorageFull):
        write_for_ever()
    assert full.system.reserved == left


def test_checkpoints_resume_as_soon_as_the_disk_has_room(full):
    full.append("__cluster_metadata-0/0.log", bytes(SIZE // 2))
    assert not full.storage.has_room_to_spare()
    full.capacity = None
    assert full.storage.has_room_to_spare()
    assert full.system.reserved == SIZE


@pytest.mark.parametrize("fallocate", [True, False])
def test_file_takes_real_space_and_follows_the_size(tmp_path, monkeypatch, fallocate):
    if not fallocate:
        monkeypatch.delattr(os, "posix_fallocate", raising=False)
    with (tmp_path / RESERVE).open("wb") as hole:
        hole.truncate(SIZE)
    storage = ReservingStorage(tmp_path)
    for size in (SIZE, SIZE // 2, 0):
        storage.keep(size)
        found = (tmp_path / RESERVE).stat()
        assert found.st_blocks * 512 >= found.st_size == size
    assert storage.list("") == []


def test_broker_that_may_not_have_a_large_file_takes_records(tmp_path, monkeypatch):
    def refuse(*_):
        raise OSError(errno.EFBIG, "File too large")

    monkeypatch.setattr(type(REAL), "allocate", refuse)
    storage = ReservingStorage(tmp_path)
    storage.keep(SIZE)
    assert storage.append("orders-0/0.log", b"x") == 0
    storage.close()


def test_probe_syncs_and_leaves_no_file(tmp_path, monkeypatch):
    synced = []
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.append(os.fstat(descriptor).st_size))
    REAL.try_write(str(tmp_path))
    assert (synced, list(tmp_path.iterdir())) == ([4096], [])
