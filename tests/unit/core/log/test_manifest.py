"""An opening compares a log with the manifest. It tells damage from a torn write by what was noted, and never by the bytes."""

import json
import zlib

import pytest

from support.sizes import seeds, size
from support.storage.logs import START, Seeded, compact_some
from tautolog.common.steps import finish
from tautolog.core.log.checkpoints.manifest import Manifest, Note, read
from tautolog.core.log.config import LogConfig
from tautolog.core.log.corruption import aside
from tautolog.core.log.log import Log
from tautolog.core.log.watch import Watch
from tautolog.core.runtime.ports import StorageError
from tautolog.protocol.records.batch import assign, parse
from tautolog.protocol.records.record import build
from tautolog.sim.disk import SimDisk

FOLDER = "orders-0@" + "A" * 22
PATH = f"{FOLDER}/{0:020d}.log"


def batch(offset, value=b"value"):
    data = bytearray(build([(b"key", value)], timestamp=1000))
    assign(data, parse(data), offset, 0)
    return data


def flipped(data, at, mask=1):
    data[at] ^= mask
    return data


class Node:
    """One log with the manifest of its node."""

    def __init__(self, **settings):
        self.disk, self.config, self.waiting = SimDisk(), LogConfig(**settings), []
        self.start()

    def start(self, *, kept_data=True, opens=True):
        self.disk.close()
        self.waiting.clear()
        watch = Watch()
        watch.sets_aside, watch.kept_data = True, kept_data
        watch.manifest = self.manifest = Manifest(self.disk, self.waiting.append)
        self.manifest.load([FOLDER], kept_data=kept_data)
        self.log = Log(self.disk, FOLDER, self.config, lambda *_: None, self.waiting.append, watch=watch)
        if opens:
            finish(self.log.opening(START))
        self.manifest.write()
        return self.log.manifest_entry.note

    def append(self, count=1, value=b"value"):
        for _ in range(count):
            data = batch(self.log.end_offset, value)
            self.log.append(data, [parse(data)], START)

    def sync(self):
        actions = self.waiting.copy()
        self.waiting.clear()
        self.disk.sync_all()
        for action in actions:
            action()

    def note(self):
        """Commit all, and note it after the next sync."""
        self.log.local.high_watermark = self.log.end_offset
        end, shortenings = self.log.manifest_entry.end_to_note()

        def synced():
            self.manifest.note(FOLDER, synced_end=end, shortenings=shortenings)
            self.manifest.write()

        self.waiting.append(synced)


def with_records(noted, tail=b""):
    """A log with three intact batches, of which the manifest knows `noted`, and then `tail`."""
    node = Node()
    node.append(3)
    node.disk.append(PATH, tail)
    node.manifest.note(FOLDER, synced_end=noted)
    node.manifest.write()
    return node


TAILS = {
    "wrong checksum": flipped(batch(3), 65),
    "zeros": batch(3)[:-9] + bytes(9),
    "cut short": batch(3)[:-1],
    "half a header": batch(3)[:30],
    "too long": flipped(batch(3), 9),
    "gone": b"",
}


@pytest.mark.parametrize("kept_data", [True, False])
@pytest.mark.parametrize("name", TAILS)
def test_what_is_invalid_below_the_noted_end_is_lost(name, kept_data):
    node = with_records(4, TAILS[name])
    assert (node.start(kept_data=kept_data).lost_end, node.log.end_offset) == (4, 3)
    assert node.start().lost_end == 4, "the loss outlives its evidence"
    node.append()
    assert node.start().lost_end == 0


@pytest.mark.parametrize("kept_data", [True, False])
@pytest.mark.parametrize("name", TAILS)
def test_invalid_tail_is_lost_only_with_its_full_length_and_without_a_power_cut(name, kept_data):
    is_damage = kept_data and name in {"wrong checksum", "zeros"}
    assert with_records(3, TAILS[name]).start(kept_data=kept_data).lost_end == 4 * is_damage


@pytest.mark.parametrize(("noted", "kept_data", "is_error"), [(3, False, False), (3, True, True), (5, False, True)])
def test_intact_batches_behind_an_invalid_one_are_set_aside(noted, kept_data, is_error):
    node = with_records(noted, TAILS["zeros"] + batch(4))
    note = node.start(kept_data=kept_data)
    (entry,) = aside.entries(node.disk)
    assert (entry.first_offset, entry.end_offset, entry.acknowledged) == (3, 5, is_error)
    assert (note.lost_end, note.set_aside_to) == (0, 5 * is_error)


def test_offset_that_a_hole_has_lowered_does_not_pass_for_a_committed_one():
    node = with_records(3, bytes(len(batch(3)) + 8) + batch(4)[8:])
    assert node.start(kept_data=False).former_end == 0
    assert [(one.first_offset, one.acknowledged) for one in aside.entries(node.disk)] == [(3, False)]


@pytest.mark.parametrize(("at", "mask"), [(7, 1), (7, 2), (7, 4), (1, 1), (0, 128)])
@pytest.mark.parametrize("following", [b"", batch(4)], ids=["last", "followed"])
def test_batch_with_a_wrong_offset_is_set_aside_with_its_real_one(at, mask, following):
    node, end = with_records(3, flipped(batch(3), at, mask) + following), 4 + bool(following)
    assert node.start().set_aside_to == end
    (entry,) = aside.entries(node.disk)
    (path,) = aside.files(node.disk, entry.folder)
    assert (entry.first_offset, entry.end_offset) == (3, end)
    assert bytes(node.disk.read(path, 0, 1000)) == batch(3) + following


def test_batch_in_a_value_does_not_hide_the_loss_of_the_damaged_one():
    assert with_records(3, flipped(batch(3, bytes(batch(0))), 30)).start().former_end > 3


def test_power_cut_counts_until_the_log_is_opened():
    node = with_records(3, TAILS["zeros"])
    assert node.start(kept_data=False, opens=False).may_be_torn
    assert node.start() == Note(synced_end=3)


def test_missing_folder_is_a_loss_unless_the_broker_has_deleted_it():
    for deletes in (False, True):
        node = with_records(3)
        node.disk.remove(PATH)
        if deletes:
            node.manifest.forget(FOLDER)
        assert node.start().lost_end == (0 if deletes else 3)


def test_log_stays_as_it_is_while_its_loss_cannot_be_noted(monkeypatch):
    node = with_records(3, TAILS["zeros"])
    before = node.disk.size(PATH)

    def refuse(*_):
        raise StorageError("full")

    with monkeypatch.context() as patch:
        patch.setattr(Manifest, "_append", refuse)
        with pytest.raises(StorageError):
            node.start()
    assert node.disk.size(PATH) == before
    assert node.start().lost_end == 4


def test_deletion_of_many_folders_does_not_repeat_a_refused_write_for_each(monkeypatch):
    disk, attempts = SimDisk(), []
    manifest, folders = Manifest(disk), [f"orders-{index}" for index in range(20)]
    for folder in folders:
        manifest.note(folder, synced_end=1)
    manifest.write()

    def refuse(*_):
        attempts.append(None)
        raise StorageError("full")

    with monkeypatch.context() as patch:
        patch.setattr(Manifest, "_append", refuse)
        for folder in folders[2:]:
            manifest.forget(folder)
    assert len(attempts) == 1
    assert manifest.try_to_write()
    manifest.forget(folders[1])
    stored, _ = read(disk.list(""), lambda name: disk.read(name, 0, disk.size(name)))
    assert [folder for folder, note in stored.items() if note.synced_end] == folders[:1]


def test_damaged_line_costs_its_notes_and_those_of_commits_but_no_record():
    node = with_records(1)
    for fields in ({"led_epoch": 0, "led_end": 1}, {"synced_end": 2}, {"synced_end": 3}):
        node.manifest.note(FOLDER, **fields)
        node.manifest.write()
    node.disk.rot("manifest-1", 20, 1)
    assert (node.start(), node.log.end_offset) == (Note(synced_end=3), 3)
    assert node.start() == Note(synced_end=3)


def test_older_files_go_when_the_new_one_is_durable():
    node = with_records(2)
    node.start()
    node.note()
    node.sync()
    assert node.disk.list("") == ["manifest-1", "manifest-2", f"{FOLDER}/"]
    node.sync()
    assert (node.disk.list(""), node.start()) == (["manifest-2", f"{FOLDER}/"], Note(synced_end=3))


def test_files_of_data_version_4_become_the_first_notes():
    node, commits = with_records(0, TAILS["zeros"]), json.dumps({FOLDER: [7, 2]}).encode()
    node.disk.append("leader-commits", b"%08x%s\n" % (zlib.crc32(commits), commits))
    node.disk.replace("unrecovered-logs", f"{FOLDER}\n".encode())
    node.disk.replace(f"{FOLDER}/lost-end", b"0 9\n")
    for _ in range(2):
        assert node.start() == Note(led_epoch=7, led_end=2, set_aside_to=9)
        node.sync()
        assert node.disk.list("") == ["manifest-1", f"{FOLDER}/"]


@pytest.mark.quick("0-delete")
@pytest.mark.parametrize("policy", ["delete", "compact"])
@pytest.mark.parametrize("seed", seeds(1, 20))
def test_crashes_and_truncations_are_never_a_loss(seed, policy):
    chance = Seeded(seed)
    node = Node(cleanup_policy=(policy,), segment_bytes=600, min_cleanable_dirty_ratio=0.0)
    cutting = []

    def cut(how, offset):
        cutting.append(offset)
        try:
            how(offset, cutting.clear)
        except StorageError:  # its old segments are still there
            cutting.clear()
        else:
            node.log.local.high_watermark = min(node.log.high_watermark, offset)

    for _ in range(size(1500, 10_000)):
        log, step = node.log, chance.below(20)
        offset = log.start_offset + chance.below(log.end_offset - log.start_offset + 1)
        if step < 5:
            node.sync()
        elif step < 7:
            if step == 5:
                node.disk.power_cut(chance)
            assert node.start(kept_data=step != 5).lost_end == 0
            cutting.clear()
        elif cutting:
            continue
        elif step < 12:
            node.append(1 + chance.below(3), bytes(1 + chance.below(200)))
        elif step < 15 and log.manifest_entry.grows:
            node.note()
        elif step == 15:
            log.checkpoints.begin()
        elif step == 16:
            compact_some(log, START)
        elif step == 17:
            cut(log.truncate, offset)
        elif step == 18 and not chance.below(4):
            cut(log.restarts.restart_at, max(log.start_offset - 3, 0) if chance.below(2) else log.end_offset + 3)


def test_loss_outlives_each_damaged_line():
    def with_loss():
        node = with_records(3, TAILS["zeros"])
        node.start()
        node.sync()
        return node

    disk = with_loss().disk
    content = bytes(disk.read("manifest-2", 0, disk.size("manifest-2")))
    for position in range(20, len(content), 40):
        node = with_loss()
        node.disk.rot("manifest-2", position, 1)
        assert node.start().lost_end == 4


def test_no_log_opens_and_no_note_is_lost_while_the_manifest_cannot_be_read(monkeypatch):
    node = with_records(4)
    read_file = node.disk.read

    def refuse(path, *rest):
        if path.startswith("manifest"):
            raise StorageError(f"{path}: Permission denied")
        return read_file(path, *rest)

    with monkeypatch.context() as patch:
        patch.setattr(node.disk, "read", refuse)
        with pytest.raises(StorageError, match="remove them"):
            node.start()
        node.manifest.write()
        node.sync()
    finish(node.log.opening(START))
    assert node.log.manifest_entry.note.lost_end == 4


def test_invalid_tail_stays_in_a_file_until_the_log_begins_behind_it():
    node, path = with_records(3, TAILS["cut short"]), PATH.replace("0.log", "3.log.invalid")
    node.start(kept_data=False)
    node.append(2)
    for start, kept in ((3, TAILS["cut short"]), (4, b"")):
        node.log.retention.delete_before(start)
        node.start()
        assert (node.disk.read(path, 0, 1000) if node.disk.size(path) else b"") == kept


def test_full_disk_costs_the_copy_of_an_invalid_tail_but_not_the_log(monkeypatch):
    node, path = with_records(3, TAILS["cut short"]), PATH.replace("0.log", "3.log.invalid")

    def fill(storage, *arguments):
        storage.append(arguments[-1], b"a part")
        raise StorageError("full")

    monkeypatch.setattr(aside, "copying", fill)
    node.start(kept_data=False)
    assert (node.log.end_offset, node.disk.size(path)) == (3, 0)
