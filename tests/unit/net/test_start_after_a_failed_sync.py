"""A process was killed before it noted a failed sync, and the next one finds its replacements in the page cache."""

from contextlib import suppress
from itertools import count

import pytest

from support.storage.journal_fuzz import Chance, Crash, Mortal
from tautolog.core.runtime.ports import SyncFailed
from tautolog.net.disk.storage import FileStorage
from tautolog.net.disk.syncing import SyncThreads
from tautolog.sim.disk import ROOT, SimDisk

OLD, SYNCED, NEW = b"old", b"synced", b"newest"
PATHS = "a/vote", "b/vote"
RESERVE_BYTES = 1 << 20


def killed(paths=PATHS):
    """Each file has `OLD`, and a replacement with `NEW` whose sync has failed. The first also has a `SYNCED` one."""
    disk = SimDisk()
    for path in paths:
        disk.replace(path, OLD)
    disk.sync_all()
    disk.replace(paths[0], SYNCED)
    disk.begin_sync().run()
    for path in paths:
        disk.replace(path, NEW)
        disk.fail("sync", path)
        with pytest.raises(SyncFailed):
            disk.begin_sync().run()
    disk.close()
    return disk


def fill(disk, reserve_bytes=0, free_bytes=0):
    disk.system.reserved = reserve_bytes
    disk.capacity = disk.used_bytes + free_bytes


def start_is_killed(disk, calls):
    """Start a process that may make so many system calls. Return whether it has needed more."""
    system = Mortal(disk.system)
    system.calls_left = calls
    with suppress(Crash):
        FileStorage(ROOT, system=system)
    disk.close()
    return system.calls_left < 0


def after_power_cut(disk, chance=None):
    """The content of each file that the next start leaves, by the names on the disk."""
    disk.power_cut(chance)
    disk.open()
    return {f"{file.folder.name}/{file.name}": bytes(file.content) for file in disk.system.root.files()}


def test_replacement_that_a_start_has_used_survives_a_power_cut():
    disk = killed()
    disk.open()
    assert after_power_cut(disk) == dict.fromkeys(PATHS, NEW)


@pytest.mark.parametrize("free_bytes", [1000, len(NEW)])
def test_start_may_end_at_each_system_call(free_bytes):
    for calls in count():
        for chance in (None, Chance(calls)):
            disk = killed()
            fill(disk, free_bytes=free_bytes)
            start_is_killed(disk, calls)
            files = after_power_cut(disk, chance)
            assert files.pop("a/vote") in {SYNCED, NEW}
            assert files.pop("b/vote") in {OLD, NEW}
            assert not files
        disk = killed()
        fill(disk, free_bytes=free_bytes)
        if not start_is_killed(disk, calls):
            break
        disk.open()
        assert after_power_cut(disk) == dict.fromkeys(PATHS, NEW), "the second start has used the new contents"


def test_killed_starts_leave_at_most_one_copy_of_each_replacement():
    disk, calls = killed(), count()
    before = len(disk.system.root.files())
    while start_is_killed(disk, next(calls)):
        assert len(disk.system.root.files()) <= before + 3
    assert after_power_cut(disk) == dict.fromkeys(PATHS, NEW)


def test_start_whose_own_sync_fails_can_be_repeated():
    disk = killed()
    disk.fail("sync", "b/vote")
    with pytest.raises(SyncFailed):
        disk.open()
    disk.open()
    assert after_power_cut(disk) == dict.fromkeys(PATHS, NEW)


def test_copy_has_the_bytes_whose_checksum_was_right():
    disk = killed()
    disk.rot_reads("b/vote", after=1)
    disk.open()
    disk.heal()
    assert after_power_cut(disk) == dict.fromkeys(PATHS, NEW)


def test_copies_are_synced_together(monkeypatch):
    paths = [f"{number}/checkpoint" for number in range(20)]
    disk, syncs, sync = killed(paths), [], SyncThreads.sync
    monkeypatch.setattr(SyncThreads, "sync", lambda *arguments: syncs.append(sync(*arguments)))
    disk.open(descriptors=8)
    assert len(syncs) <= 4
    assert after_power_cut(disk) == dict.fromkeys(paths, NEW)


@pytest.mark.parametrize(("reserve_bytes", "free_bytes"), [(0, len(NEW)), (RESERVE_BYTES, 0)])
def test_full_disk_needs_room_for_only_one_copy(reserve_bytes, free_bytes):
    disk = killed()
    fill(disk, reserve_bytes, free_bytes)
    disk.open()
    assert after_power_cut(disk) == dict.fromkeys(PATHS, NEW)


@pytest.mark.parametrize(("reserve_bytes", "full"), [(0, True), (RESERVE_BYTES, True), (RESERVE_BYTES, False)])
def test_start_without_a_copy_syncs_the_replacement_itself_and_keeps_half_of_the_reserve(reserve_bytes, full):
    disk = SimDisk()
    disk.replace("a/vote", OLD)
    disk.sync_all()
    disk.replace("a/vote", NEW)
    disk.close()
    fill(disk, reserve_bytes)
    disk.fail("replace", times=1000, full=full)  # as if another program took all space that the reserve gives up
    disk.open()
    assert disk.system.reserved >= reserve_bytes // 2
    assert after_power_cut(disk) == {"a/vote": NEW}
