"""The drill of the reserve: each kind of write meets a disk with any amount of room, also after a restart.

* Records never get space of the reserve, groups get half of it, and metadata, indexes and replaced files get all.
* A write takes only what it needs. The storage knows how much is missing, and tells the probe of each refusal.
* The list of folders names each folder that somebody else has removed, until the controller knows it, and no other one.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Final

from support.drills.expecting import expect, fail
from tautolog.core.partition.folders import folder_of
from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.core.runtime.ports import StorageFull
from tautolog.net.disk import inventory
from tautolog.net.disk.directory import OVERHEAD_BYTES
from tautolog.net.disk.reserve import MOST_OF_DISK
from tautolog.sim.choices import Stream
from tautolog.sim.disk import ROOT, SimDisk
from tautolog.sim.guarantees import Guarantee

_BYTES: Final = 100
_ROOM: Final = 1000
"""Enough for one write."""
_SHARES: Final = {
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
_same = partial(expect, guarantee=Guarantee.LIMITS)


def drill_reserve(stream: Stream) -> None:
    """Raises `CheckFailed`."""
    disk = SimDisk()
    for _ in range(4):
        wanted, before, has_room = stream.pick([4, 6]) * OVERHEAD_BYTES, disk.system.reserved, stream.below(3) > 0
        disk.capacity = None
        disk.close()
        storage = disk.open()
        disk.replace("events-0/checkpoint", b"first")  # the first one of a process writes a mark, too
        disk.capacity = None if has_room else disk.used_bytes
        storage.keep(wanted)
        _same("the reserve after a start", disk.system.reserved, wanted if has_room else min(before, wanted))
        for _ in range(12):
            _write(stream, disk, wanted)
    _make_room(SimDisk())
    _list_folders(stream, SimDisk())


def _write(stream: Stream, disk: SimDisk, wanted: int) -> None:
    path, storage, before = stream.pick(list(_SHARES)), disk.storage, disk.system.reserved
    assert storage is not None
    _same("the missing bytes of the reserve", storage.missing_bytes, wanted - before)
    free, floor = stream.pick([0, 0, 0, _ROOM, wanted - before + _ROOM]), wanted - _SHARES[path] * wanted // 2
    disk.capacity, storage.refusal, written = disk.used_bytes + free, None, True
    try:
        (disk.replace if path.endswith("checkpoint") else disk.append)(path, bytes(_BYTES))
    except StorageFull:
        written = False
    fits = free - (0 if _SHARES[path] else wanted - before) >= _BYTES
    what = f"a write to {path}, with {free} free bytes and {before} of {wanted} in the reserve,"
    _same(
        f"whether {what} succeeds, and without a refusal,",
        (written, storage.refusal is None),
        (fits or before - _BYTES >= floor, fits),
    )
    if disk.system.reserved < (before if fits else max(min(before, floor), before - _BYTES - OVERHEAD_BYTES)):
        fail(f"{what} leaves only {disk.system.reserved}", Guarantee.LIMITS)


def _make_room(disk: SimDisk) -> None:
    """The deletion of a topic and retention must write first."""
    storage = disk.open()
    storage.keep(4 * OVERHEAD_BYTES)
    disk.append("events-0/0.log", b"records")
    disk.fail("rename", full=True)
    with suppress(StorageFull):
        disk.rename("events-0", "events-0-delete")
    expect("the folders after a rename on a full disk", disk.list(""), ["events-0-delete/"], Guarantee.PROGRESS)
    disk.capacity = disk.used_bytes
    with suppress(StorageFull):
        disk.append("events-1/1.log", b"")
    expect(
        "the empty segment that retention begins on a full disk", disk.list("events-1"), ["1.log"], Guarantee.PROGRESS
    )
    disk.capacity, size = None, disk.system.space("")[0]
    storage.keep(size)
    _same("the reserve on a disk that is too small for it", disk.system.reserved, size // MOST_OF_DISK)


def _list_folders(stream: Stream, disk: SimDisk) -> None:
    names = [folder_of("events", bytes(16), index) for index in range(16)]
    present, durable, missed = set[str](), set[str](), set[str]()
    note = partial(inventory.note, ROOT, disk.system)
    disk.open()
    for _ in range(12):
        for name in stream.some(names, 300_000):
            if name not in present:
                note(inventory.NEW, [name])
                present, missed = present | {name}, missed - {name}
            elif stream.below(2):
                note(inventory.DURABLE, [name])
                durable.add(name)
            else:
                note(inventory.REMOVED, [name])
                present, durable = present - {name}, durable - {name}
        gone, complete, synced = set(stream.some(sorted(present), 300_000)), stream.below(2) == 0, stream.below(3) == 0
        present, missed = present - gone, missed | (gone if complete else gone & durable)
        durable = set(present) if synced else durable - gone
        inventory.renew(ROOT, disk.system, sorted(present), complete=complete, durable=synced)
        found = sorted(inventory.listed(ROOT, disk.system)), sorted(inventory.missing(ROOT, disk.system))
        expect(
            "the folders that a start lists and misses",
            found,
            (sorted(present), sorted(missed)),
            Guarantee.NO_SILENT_LOSS,
        )
    note(inventory.REMADE, names)
    expect(
        "the folders that were made again",
        inventory.read(ROOT, disk.system),
        dict.fromkeys(names, inventory.REMADE),
        Guarantee.NO_SILENT_LOSS,
    )
    disk.capacity = disk.used_bytes
    note(inventory.REMOVED, names)
    expect(
        "the listed folders after a full disk has refused their removal",
        sorted(inventory.listed(ROOT, disk.system)),
        [],
        Guarantee.NO_OPERATOR,
    )
