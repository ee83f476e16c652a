"""A start does not take a hole of a power cut for damage, and does not take damage for a torn write."""

import json
import random

import pytest

from support.logs import FOLDER, START, Seeded, TryLog, compressed, sealed
from support.memory_disk import MemoryDisk
from support.sizes import seeds, size
from tautolog.common.steps import bytes_cost, finish
from tautolog.core.log import aside
from tautolog.core.log.integrity import Watch
from tautolog.core.log.log import Log
from tautolog.core.log.scan import PIECE
from tautolog.core.log.torn import may_be_torn
from tautolog.protocol.records.batch import assign, parse
from tautolog.protocol.records.codecs import Codec
from tautolog.protocol.records.control import ControlType, EndMarker, build_end_marker
from tautolog.protocol.records.record import Record, build
from tautolog.sim.disk import SECTOR
from tautolog.sim.inodes import File, ShortWrite

OFFSET = 3
NOW_MS = 1_700_000_000_408
PLAIN = build([(b"key", b"value")], timestamp=NOW_MS, producer_id=2, producer_epoch=0, base_sequence=2)
BATCHES = {
    "plain": PLAIN,
    "header": build([Record(0, NOW_MS, None, b"value", [("name", b"text")])]),
    **{codec.name: compressed(PLAIN, codec) for codec in (Codec.gzip, Codec.lz4, Codec.zstd)},
    "marker": build_end_marker(EndMarker(ControlType.COMMIT, 5), timestamp=NOW_MS, producer_id=2, producer_epoch=0),
}


def placed(data, offset=OFFSET):
    data = bytearray(data)
    assign(data, parse(data), offset, 0)
    return data


def with_value(value):
    return placed(build([(None, value)], timestamp=NOW_MS))


def flipped(data, at, mask=1):
    data = bytearray(data)
    data[at] ^= mask
    return data


def verdict(tail, position=0, *, kept_data=False, offset=OFFSET):
    disk = MemoryDisk()
    disk.append("log", bytes(position) + tail)
    return may_be_torn(disk, "log", position, disk.size("log"), offset, kept_data=kept_data)


def started(tail, in_sector, *, kept_data=False):
    """Start with a log whose `tail` begins so many bytes before the end of a sector. Return the log and its disk."""
    tried = TryLog()
    tried.fill(OFFSET - 1)
    tried.checkpoint()
    empty = len(build([(None, bytes(200))], timestamp=0)) - 200
    tried.fill(1, 2 * SECTOR - in_sector - tried.log.size_bytes - empty)
    disk, watch = tried.disk, Watch()
    assert disk.append(tried.path(0), tail) == 2 * SECTOR - in_sector
    watch.sets_aside, watch.kept_data = True, kept_data
    log = Log(disk, FOLDER, tried.config, tried.report, tried.waiting.append, watch=watch)
    finish(log.opening(START, restorable=True))
    assert log.end_offset == OFFSET
    return log, disk


def reports_a_loss(tail, in_sector, *, kept_data=False):
    return started(tail, in_sector, kept_data=kept_data)[0].lost_end.former_end > OFFSET


@pytest.fixture(params=[b"", placed(PLAIN, OFFSET + 1)], ids=["last", "followed"])
def following(request):
    return request.param


@pytest.mark.parametrize("name", BATCHES)
def test_lost_end_of_a_sector_is_no_damage(name, following):
    whole = placed(BATCHES[name])
    holes = [(0, end) for end in range(8, 13)] + [(end - 1, end) for end in range(17, len(whole), 3)]
    for start, end in [*holes, (10, 12), (18, 20), (19, 24), (31, 48), (55, 64)]:
        if any(whole[start:end]):
            assert not reports_a_loss(whole[:start] + bytes(end - start) + whole[end:] + following, end), (start, end)


def test_offset_that_a_hole_has_lowered_does_not_pass_for_a_committed_one():
    assert not reports_a_loss(bytes(len(PLAIN) + 8) + placed(PLAIN, OFFSET + 1)[8:], len(PLAIN) + 8)


@pytest.mark.parametrize("name", BATCHES)
def test_lost_end_of_a_write_is_no_damage(name, following):
    whole = placed(BATCHES[name])
    for lost in range(1, 9):
        if any(whole[-lost:]):
            assert not reports_a_loss(whole[:-lost] + bytes(lost) + following, 300), lost


@pytest.mark.parametrize("name", BATCHES)
def test_flipped_bit_is_damage_also_beside_zeros_that_could_be_a_hole(name, following):
    for in_sector in (7, 15, 27, 50, 60, len(BATCHES[name]) - 1):
        for at in (19, 33, 63):
            data = placed(BATCHES[name])
            data[at] ^= 32
            assert reports_a_loss(data + following, in_sector), (in_sector, at)


@pytest.mark.parametrize("name", BATCHES)
def test_other_bytes_are_damage_if_the_zeros_cannot_explain_the_checksum(name, following):
    data = placed(BATCHES[name])
    data[30:35] = b"other"
    assert reports_a_loss(data + following, 300)


@pytest.mark.parametrize("kept_data", [False, True])
@pytest.mark.parametrize("value", [b"value", b"value\0", b"value" + bytes(9), bytes(32) + b"value"])
def test_each_flipped_bit_is_damage_unless_a_hole_can_have_cleared_it(value, kept_data, following):
    whole = with_value(value)
    for at in (*range(12), *range(16, len(whole))):  # a start does not check the leader epoch
        for mask in (1, 2, 64, 128):
            data = flipped(whole, at, mask)
            in_doubt = not kept_data and (not any(data[at:]) or bytes(32) in data[max(at - 31, 0) : at + 32])
            assert finish(verdict(data + following, kept_data=kept_data)) == in_doubt, (at, mask)


@pytest.mark.parametrize("at", [8, 10, 11, 67])
def test_start_notes_the_loss_of_a_last_batch_with_a_flipped_bit(at):
    assert reports_a_loss(flipped(with_value(b"value\0"), at), 300)


def test_last_batch_with_any_wrong_length_is_damage():
    data = placed(PLAIN)
    data[8:12] = b"long"
    assert reports_a_loss(data, 300)


@pytest.mark.parametrize("kept_data", [False, True])
def test_write_that_is_cut_short_is_no_damage(kept_data):
    for length in range(1, len(PLAIN)):
        assert finish(verdict(placed(PLAIN)[:length], kept_data=kept_data)), length


def test_zeros_inside_a_batch_are_damage_without_a_power_cut():
    data = with_value(b"v" * 2000)
    data[SECTOR : 2 * SECTOR] = bytes(SECTOR)
    assert finish(verdict(data))
    assert not finish(verdict(data, kept_data=True))


def test_large_batch_is_checked_in_slices():
    whole = with_value(b"v" * (3 * PIECE))
    for at in (9, 200):
        assert not finish(verdict(flipped(whole, at), kept_data=True))
    assert not finish(verdict(flipped(whole, len(whole) - 100)))
    whole[PIECE - 200 : PIECE + 312] = bytes(SECTOR)
    assert finish(verdict(whole, 200))
    assert max(verdict(whole, 200)) < bytes_cost(len(whole))


@pytest.mark.parametrize("hole", [slice(SECTOR, 2 * SECTOR), slice(-9, None)])
def test_coincidence_does_not_turn_a_large_torn_batch_into_damage(hole):
    """The checksum is that of the torn batch with one other bit, as for one in 500 torn batches of 1 MiB."""
    data = with_value(b"v" * 5000)
    data[hole] = bytes(len(data[hole]))
    assert finish(verdict(flipped(sealed(data), 100)))


@pytest.mark.parametrize(("at", "mask"), [(7, 1), (7, 2), (7, 4), (1, 1), (0, 128)])
def test_batch_with_a_wrong_offset_is_set_aside_with_its_real_one(at, mask, following):
    log, disk = started(flipped(placed(PLAIN), at, mask) + following, 300)
    end = OFFSET + 1 + bool(following)
    (folder,) = (name.rstrip("/") for name in disk.list("") if "aside" in name)
    (path,) = aside.files(disk, folder)
    described = json.loads(bytes(disk.read(f"{folder}/{aside.DESCRIPTION}", 0, 1000)))
    assert (described["first_offset"], described["end_offset"], log.lost_end.set_aside_to) == (OFFSET, end, end)
    assert bytes(disk.read(path, 0, 1000)) == placed(PLAIN) + following


def test_batch_in_a_value_does_not_hide_the_loss_of_the_damaged_one():
    assert reports_a_loss(flipped(with_value(bytes(PLAIN)), 30), 300)


@pytest.mark.parametrize("seed", seeds(1, 20))
def test_simulated_power_cut_is_never_damage(seed):
    chance = random.Random(seed)
    for _ in range(size(300, 3000)):
        position, first = chance.randrange(SECTOR), chance.choice([0, 1, 255, 256, 70_000])
        file, written = File(bytes(position)), []
        for offset in range(first, first + 4):
            value = b"".join(chance.choice([bytes, chance.randbytes])(chance.choice([1, 3, 40, 600])) for _ in range(3))
            written.append(placed(chance.choice([*BATCHES.values(), *[with_value(value)] * 6]), offset))
        for data in (written[0], written[1] + written[2], written[3]):
            short = chance.choice([0, chance.randrange(len(data))])
            for part in filter(None, (ShortWrite(data[:short]), bytes(data[short:]))):
                file.change(0, len(file.content), part)
        file.power_cut(Seeded(chance.random()))
        for offset, whole in enumerate(written, first):
            tail = file.content[position:]
            if tail[:12] + tail[16 : len(whole)] != whole[:12] + whole[16:]:
                assert finish(verdict(tail, position, offset=offset)), (position, whole.hex(), tail.hex())
                break
            position += len(whole)
