"""Each kind of write meets a disk with any amount of room, also after a restart.

* Records never get space of the reserve, groups get half of it, and metadata, indexes and replaced files get all.
* A write takes only what it needs. The storage knows how much is missing, and tells the probe of each refusal.
"""

from contextlib import suppress

import pytest

from support.draws import drawn
from support.sizes import size
from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.core.runtime.ports import StorageFull
from tautolog.net.disk.directory import OVERHEAD_BYTES
from tautolog.net.disk.reserve import MOST_OF_DISK
from tautolog.sim.disk import SimDisk

BYTES = 100
ROOM = 1000
"""Enough for one write."""
SHARES = {
    "events-0/0.log": 0,
    "__transaction_state-0/0.log": 0,
    "__consumer_offsets-0/0.log.cleaned": 0,
    "__consumer_offsets-0/0.log": 1,
    "__share_group_state-0/0.log": 1,
    f"{METADATA_FOLDER}/0.log": 2,
    "events-0/0.index": 2,
    "events-0/0.timeindex": 2,
    "events-0/checkpoint": 2,
}
"""How many halves of the reserve each file may use."""


@pytest.mark.slow
@drawn(size(10, 1000))
def test_write_takes_only_its_share_of_the_reserve(draws):

    disk = SimDisk()
    for _ in range(4):
        wanted, before, has_room = draws.pick([4, 6]) * OVERHEAD_BYTES, disk.system.reserved, draws.below(3) < 2
        draws.step(f"a start wants a reserve of {wanted} bytes" + " on a full disk" * (not has_room))
        disk.capacity = None
        disk.close()
        storage = disk.open()
        disk.replace("events-0/checkpoint", b"first")  # the first one of a process writes a mark, too
        disk.capacity = None if has_room else disk.used_bytes
        storage.keep(wanted)
        assert disk.system.reserved == (wanted if has_room else min(before, wanted)), "the reserve after a start"
        for _ in range(12):
            write(draws, disk, wanted)


def write(draws, disk, wanted):
    path, storage, before = draws.pick(list(SHARES)), disk.storage, disk.system.reserved
    assert storage is not None
    assert storage.missing_bytes == wanted - before, "the missing bytes of the reserve"
    free, floor = draws.pick([0, 0, 0, ROOM, wanted - before + ROOM]), wanted - SHARES[path] * wanted // 2
    draws.step(f"write to {path}, with {free} free bytes and {before} in the reserve")
    disk.capacity, storage.refusal, written = disk.used_bytes + free, None, True
    try:
        (disk.replace if path.endswith("checkpoint") else disk.append)(path, bytes(BYTES))
    except StorageFull:
        written = False
    fits = free - (0 if SHARES[path] else wanted - before) >= BYTES
    assert written == (fits or before - BYTES >= floor)
    assert (storage.refusal is None) == fits
    assert disk.system.reserved >= (before if fits else max(min(before, floor), before - BYTES - OVERHEAD_BYTES))


def test_full_disk_lets_the_broker_make_room():
    """The deletion of a topic and retention must write first."""
    disk = SimDisk()
    storage = disk.open()
    storage.keep(4 * OVERHEAD_BYTES)
    disk.append("events-0/0.log", b"records")
    disk.fail("rename", full=True)
    with suppress(StorageFull):
        disk.rename("events-0", "events-0-delete")
    assert disk.list("") == ["events-0-delete/"], "the folders after a rename on a full disk"
    disk.capacity = disk.used_bytes
    with suppress(StorageFull):
        disk.append("events-1/1.log", b"")
    assert disk.list("events-1") == ["1.log"], "the empty segment that retention begins on a full disk"
    disk.capacity, size = None, disk.system.space("")[0]
    storage.keep(size)
    assert disk.system.reserved == size // MOST_OF_DISK, "the reserve on a disk that is too small for it"
