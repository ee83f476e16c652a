"""Each fault of the simulated disk happens, and synced data survives power cuts."""

import random

import pytest

from tautolog.core.runtime.ports import Extent, StorageError, StorageFull, SyncFailed
from tautolog.sim.disk import SECTOR, SimDisk


class FixedChoices:
    """Returns the given answers, then zeros."""

    def __init__(self, *answers):
        self.answers = list(answers)

    def below(self, bound):
        return self.answers.pop(0) % bound if self.answers else 0


class Seeded(FixedChoices):
    def __init__(self, seed):
        self.random = random.Random(seed)

    def below(self, bound):
        return self.random.randrange(bound)


def content(disk, path):
    return bytes(disk.read(path, 0, 1 << 20))


def outcomes(write, path="a", tries=300):
    """The possible contents of a file after a power cut, collected from many power cuts."""
    found = {}
    for seed in range(tries):
        disk = SimDisk()
        write(disk)
        disk.power_cut(Seeded(seed))
        found[content(disk, path) if disk.size(path) or path in disk.list("") else None] = seed
    return found


class TestSync:
    def test_covers_writes_before_its_start(self):
        disk = SimDisk()
        disk.append("a/x", b"1")
        sync = disk.begin_sync()
        assert not disk.dirty
        disk.append("a/x", b"2")
        disk.append("a/y", b"2")
        assert disk.dirty
        sync.run()
        disk.end_sync()
        disk.power_cut()
        assert (content(disk, "a/x"), disk.list("a")) == (b"1", ["x"])

    def test_without_run_covers_nothing(self):
        disk = SimDisk()
        disk.append("a/x", b"1")
        disk.begin_sync()
        disk.end_sync()
        disk.power_cut()
        assert disk.list("") == []

    def test_covers_only_its_folder(self):
        disk = SimDisk()
        for path in ("a/x", "ab/x", "b/x"):
            disk.append(path, b"1")
        disk.begin_sync("a").run()
        disk.end_sync()
        assert disk.dirty
        disk.power_cut()
        assert list(disk.durable_files("")) == ["a/x"]

    @pytest.mark.parametrize("ends", ["a", "b"])
    def test_two_syncs_end_independently(self, ends):
        disk = SimDisk()
        disk.append("a/x", b"1")
        disk.append("b/x", b"1")
        syncs = {"b": disk.begin_sync(without="a"), "a": disk.begin_sync("a")}
        syncs[ends].run()
        disk.power_cut()
        assert list(disk.durable_files("")) == [f"{ends}/x"]

    def test_covers_a_closed_file_whose_folder_is_renamed_during_another_sync(self):
        disk = SimDisk()
        disk.open(descriptors=8)
        for name in range(12):
            disk.append(f"a/{name}", b"1")
        disk.begin_sync()
        disk.rename("a", "b")
        disk.sync_all()
        assert disk.durable_files("") == {f"b/{name}": b"1" for name in range(12)}

    def test_covers_files_of_an_earlier_process_only_if_marked(self):
        disk = SimDisk()
        disk.append("a/x", b"1")
        disk.append("b/x", b"1")
        disk.close()
        assert not disk.dirty
        disk.append("c/x", b"2")
        disk.mark_dirty("b/x")
        disk.sync_all()
        disk.power_cut()
        assert [disk.list(folder) for folder in "abc"] == [[], ["x"], ["x"]]


class TestPowerCut:
    def test_without_random_choices_loses_all_unsynced_data(self):
        disk = SimDisk()
        disk.append("a", b"synced")
        disk.sync_all()
        disk.append("a", b"lost")
        disk.append("b", b"lost")
        assert disk.dirty
        disk.power_cut()
        assert (content(disk, "a"), disk.list(""), disk.used_bytes, disk.dirty) == (b"synced", ["a"], 6, False)

    def test_keeps_none_all_or_a_part_of_unsynced_appends(self):
        def write(disk):
            disk.append("a", b"synced")
            disk.sync_all()
            disk.append("a", b"12345")
            disk.append("a", b"67890")

        found = outcomes(write)
        assert {b"synced", b"synced1234567890", b"synced12345", b"synced123"} <= found.keys()
        assert b"synced" + bytes(5) + b"67890" in found, "the second write without the first"
        assert None not in found
        assert all(left.startswith(b"synced") for left in found)

    def test_tears_a_write_at_sector_boundaries(self):
        def write(disk):
            disk.append("a", b"x" * (3 * SECTOR))
            disk.sync_all()
            disk.append("a", b"1" * SECTOR + b"2" * SECTOR + b"3" * SECTOR)

        found = outcomes(write)
        assert b"x" * (3 * SECTOR) + bytes(SECTOR) + b"2" * SECTOR + b"3" * SECTOR in found

    def test_hole_within_a_short_write_reaches_the_end_of_its_sector(self):
        disk = SimDisk()
        disk.append("a", b"x" * (SECTOR - 6))
        disk.sync_all()
        disk.system.short_every = 1
        disk.append("a", b"12345678")
        disk.system.short_every = 0
        disk.power_cut(FixedChoices(3, 2, 3, 1, 1, 1))  # the first part keeps three of its four bytes
        assert content(disk, "a")[SECTOR - 6 :] == b"123" + bytes(3) + b"78"

    def test_loses_writes_in_any_order_across_files(self):
        found = set()
        for seed in range(60):
            disk = SimDisk()
            disk.append("first", b"1")
            disk.append("second", b"2")
            disk.sync_all()
            disk.append("first", b"+")
            disk.append("second", b"+")
            disk.power_cut(Seeded(seed))
            found.add((disk.size("first"), disk.size("second")))
        assert {(1, 2), (2, 1), (1, 1), (2, 2)} <= found

    def test_may_undo_a_truncation(self):
        def write(disk):
            disk.append("a", b"12345")
            disk.sync_all()
            disk.truncate("a", 2)

        assert outcomes(write).keys() == {b"12345", b"12"}

    def test_may_undo_a_removal(self):
        def write(disk):
            disk.append("a", b"12345")
            disk.sync_all()
            disk.remove("a")

        assert outcomes(write).keys() == {b"12345", None}

    @pytest.mark.slow
    def test_may_undo_a_rename(self):
        def write(disk):
            disk.append("a", b"old")
            disk.append("b", b"new")
            disk.sync_all()
            disk.rename("b", "a")

        assert outcomes(write).keys() == {b"old", b"new"}
        assert outcomes(write, "b").keys() == {b"new", None}

    def test_renames_a_folder_completely_or_not_at_all(self):
        found = set()
        for seed in range(40):
            disk = SimDisk()
            disk.append("a/x", b"x")
            disk.append("a/y", b"y")
            disk.sync_all()
            disk.rename("a", "b")
            disk.power_cut(Seeded(seed))
            found.add((tuple(disk.list("a")), tuple(disk.list("b"))))
        assert found == {(("x", "y"), ()), ((), ("x", "y"))}

    def test_may_lose_a_new_file(self):
        assert None in outcomes(lambda disk: disk.append("a", b"12345"))

    @pytest.mark.parametrize("seed", range(30))
    def test_never_loses_synced_data(self, seed):
        disk = SimDisk(Seeded(seed))
        disk.append("removed", b"gone")
        disk.append("old", b"renamed")
        disk.sync_all()
        disk.append("a", b"all of it")
        disk.append("cut", b"12345")
        disk.truncate("cut", 2)
        disk.rename("old", "new")
        disk.remove("removed")
        disk.append("removed", b"back")
        for path in ("a", "cut", "new", "removed"):
            disk.mark_dirty(path)
        disk.replace("put", b"whole")
        disk.remove("put")
        disk.replace("put", b"again")
        disk.sync_all()
        disk.power_cut()
        assert {name: content(disk, name) for name in disk.list("")} == {
            "a": b"all of it", "cut": b"12", "new": b"renamed", "put": b"again", "removed": b"back",
        }  # fmt: skip

    @pytest.mark.parametrize("seed", range(10))
    def test_loses_nothing_after_sync_all(self, seed):
        disk = SimDisk(Seeded(seed))
        disk.append("a", b"1")
        disk.append("b", b"2")
        disk.sync_all()
        disk.remove("a")
        disk.rename("b", "c")
        disk.append("c", b"3")
        disk.sync_all()
        before = disk.digest()
        disk.power_cut()
        assert (disk.digest(), disk.list("")) == (before, ["c"])

    @pytest.mark.slow
    def test_leaves_a_replaced_file_complete(self):
        def write(disk):
            disk.replace("a", b"old")
            disk.sync_all()
            disk.replace("a", b"newer")
            disk.replace("a", b"newest")

        assert outcomes(write).keys() == {b"old", b"newer", b"newest"}


class TestFull:
    def test_failed_write_changes_nothing(self):
        disk = SimDisk(capacity=10)
        disk.append("a", b"12345678")
        before = disk.digest()
        for write in (
            lambda: disk.append("a", b"123"),
            lambda: disk.append("new", b"123"),
            lambda: disk.replace("new", b"123"),
        ):
            with pytest.raises(StorageFull):
                write()
        assert disk.digest() == before
        disk.append("a", b"90")

    def test_truncation_and_removal_free_space(self):
        disk = SimDisk(capacity=10)
        disk.append("a", b"1234567890")
        disk.truncate("a", 5)
        disk.append("b", b"12345")
        disk.remove("a")
        disk.append("b", b"67890")
        disk.rename("b", "c")
        with pytest.raises(StorageFull):
            disk.append("c", b"1")
        disk.capacity = 11
        disk.append("c", b"1")
        assert disk.used_bytes == 11


class TestErrors:
    @pytest.mark.parametrize(
        ("operation", "call"),
        [
            ("append", lambda disk: disk.append("a/x", b"+")),
            ("read", lambda disk: disk.read("a/x", 0, 1)),
            ("truncate", lambda disk: disk.truncate("a/x", 0)),
            ("replace", lambda disk: disk.replace("a/new", b"+")),
            ("remove", lambda disk: disk.remove("a/x")),
            ("rename", lambda disk: disk.rename("a/x", "a/y")),
        ],
    )
    def test_are_raised_as_configured_and_change_nothing(self, operation, call):
        disk = SimDisk()
        disk.append("a/x", b"data")
        before = disk.digest()
        disk.fail(operation, "b/*")
        disk.fail(operation, "a/*", after=0, times=2)
        for _ in range(2):
            with pytest.raises(StorageError):
                call(disk)
            assert disk.digest() == before
        call(disk)

    def test_bytes_of_a_failed_append_stay_hidden_when_the_file_is_opened_again(self):
        disk = SimDisk()
        disk.open(descriptors=8)
        disk.append("a", b"12")
        disk.fail("append")
        disk.fail("truncate")
        with pytest.raises(StorageError):
            disk.append("a", b"failed")
        for other in range(12):
            disk.append(f"other/{other}", b"x")
        assert (disk.size("a"), disk.append("a", b"3"), content(disk, "a")) == (2, 2, b"123")

    def test_bytes_of_a_failed_append_do_not_return_after_a_sync(self):
        def write(disk):
            disk.append("a", b"12")
            disk.sync_all()
            disk.fail("append")
            with pytest.raises(StorageError):
                disk.append("a", b"failed")
            disk.sync_all()

        assert outcomes(write, tries=60).keys() == {b"12"}

    @pytest.mark.parametrize("operation", ["remove", "rename"])
    def test_old_content_that_cannot_be_removed_or_renamed_does_not_return(self, operation):
        def write(disk):
            disk.fail(operation)
            disk.replace("a", b"dropped")
            disk.replace("a", b"old")
            disk.sync_all()
            disk.replace("a", b"synced")
            disk.fail(operation, times=2)
            disk.sync_all()
            disk.replace("a", b"not synced")
            disk.heal()

        assert outcomes(write, tries=60).keys() == {b"synced", b"not synced"}

    def test_can_start_after_some_calls(self):
        disk = SimDisk()
        disk.fail("append", after=2, full=True)
        disk.append("a", b"1")
        disk.append("a", b"2")
        with pytest.raises(StorageFull):
            disk.append("a", b"3")
        disk.append("a", b"4")
        assert content(disk, "a") == b"124"

    def test_can_be_cancelled(self):
        disk = SimDisk()
        disk.fail("append")
        disk.heal()
        disk.append("a", b"1")
        assert content(disk, "a") == b"1"

    def test_data_of_a_failed_sync_is_lost_after_a_power_cut(self):
        disk = SimDisk()
        disk.append("a", b"1111")
        disk.sync_all()
        disk.append("a", b"2222")
        disk.fail("sync", "a")
        with pytest.raises(SyncFailed):
            disk.sync_all()
        disk.append("a", b"3333")
        disk.sync_all()
        assert (content(disk, "a"), disk.lost_a_sync) == (b"111122223333", True)
        disk.power_cut()
        assert (content(disk, "a"), disk.lost_a_sync) == (b"1111" + bytes(4) + b"3333", False)

    def test_read_that_ends_after_its_server_does_not_finish_a_replacement_whose_sync_failed(self):
        disk = SimDisk()
        disk.replace("a", b"old")
        disk.append("b", b"1111")
        disk.sync_all()
        read = disk.begin_read(Extent("b", 0, 4))
        read.run()
        disk.replace("a", b"new")
        disk.fail("sync", "a")
        with pytest.raises(SyncFailed):
            disk.sync_all()
        disk.close()
        disk.end_read(read)
        assert disk.storage is None
        disk.power_cut()
        assert content(disk, "a") == b"old"


class TestSilentFaults:
    def test_bit_rot_is_permanent(self):
        disk = SimDisk()
        disk.append("a", b"0000")
        disk.sync_all()
        disk.rot("a", 2, 0x01)
        assert content(disk, "a") == b"0010"
        disk.power_cut()
        assert content(disk, "a") == b"0010"

    def test_bit_rot_on_read_is_temporary(self):
        disk = SimDisk(FixedChoices(2, 0))
        disk.append("a", b"0000")
        disk.rot_reads("a")
        assert [content(disk, "a"), content(disk, "a")] == [b"0010", b"0000"]

    def test_misdirected_write_overwrites_other_bytes(self):
        disk = SimDisk(FixedChoices(1))
        disk.append("a", b"0000")
        disk.misdirect("a")
        assert disk.append("a", b"22") == 4
        assert (content(disk, "a"), disk.size("a"), disk.used_bytes) == (b"0220\0\0", 6, 6)
        disk.sync_all()
        disk.power_cut()
        assert content(disk, "a") == b"0220\0\0"


def test_digest_depends_on_names_and_bytes():
    def digest(**files):
        disk = SimDisk()
        for name, data in files.items():
            disk.append(name, data)
        return disk.digest()

    digests = [digest(), digest(a=b""), digest(b=b""), digest(a=b"x"), digest(a=b"x", b=b""), digest(a=b"", b=b"x")]
    assert len(set(digests)) == len(digests)
    assert digest(a=b"1", b=b"2") == digest(b=b"2", a=b"1")


def test_same_seed_leaves_the_same_disk():
    def run():
        disk = SimDisk(Seeded(5))
        for at in range(20):
            disk.append(f"f/{at % 3}", b"%d" % at * at)
        disk.rename("f/1", "g/1")
        disk.power_cut()
        return disk.digest()

    assert run() == run()


def test_wiped_disk_is_empty():
    disk = SimDisk(capacity=10)
    disk.append("a", b"1234567890")
    disk.wipe()
    assert (disk.list(""), disk.used_bytes, disk.dirty) == ([], 0, False)
    disk.append("a", b"1234567890")


def test_copy_is_independent_and_has_all_or_the_durable_changes():
    disk = SimDisk()
    disk.append("a/x", b"1")
    disk.replace("b/x", b"old")
    disk.sync_all()
    disk.append("a/x", b"2")
    disk.append("a/y", b"2")
    disk.replace("b/x", b"new")
    before = disk.digest()
    now, durable = disk.copy(), disk.copy(durable=True)
    assert (now.digest(), disk.copy("b").list("")) == (before, ["b/"])
    assert (content(durable, "a/x"), content(durable, "b/x"), durable.list("a")) == (b"1", b"old", ["x"])
    now.append("a/x", b"3")
    durable.remove("b/x")
    assert disk.digest() == before
    disk.power_cut()
    assert (content(disk, "a/x"), content(disk, "b/x"), content(now, "a/x")) == (b"1", b"old", b"123")


def test_observers_get_the_events():
    disk, events = SimDisk(), []
    disk.observers.append(lambda *event: events.append(event))
    disk.append("a/x", b"12")
    disk.append("a/x", b"3")
    disk.truncate("a/x", 1)
    disk.begin_sync("a").run()
    disk.end_sync()
    disk.rename("a/x", "a/y")
    disk.remove("a/y")
    disk.replace("z", b"")
    assert events == [
        ("create", "a/x"), ("truncate", "a/x"), ("sync-begin", "a"), ("fsync", "a/x"), ("fsync", "a"), ("fsync", ""),
        ("sync-end", "a"),         ("rename", "a/y"), ("remove", "a/y"), ("replace", "z"),
    ]  # fmt: skip
