"""A start does not take a short hole of a power cut for damage, and does not take damage for a hole."""

import pytest

from support.logs import FOLDER, START, TryLog, compressed
from tautolog.common.steps import finish
from tautolog.core.log.integrity import Watch
from tautolog.core.log.log import Log
from tautolog.protocol.records.batch import assign, parse
from tautolog.protocol.records.codecs import Codec
from tautolog.protocol.records.control import ControlType, EndMarker, build_end_marker
from tautolog.protocol.records.record import Record, build
from tautolog.sim.disk import SECTOR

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


def reports_a_loss(tail, in_sector):
    """Start after a power cut, with a log whose `tail` begins so many bytes before the end of a sector."""
    tried = TryLog()
    tried.fill(OFFSET - 1)
    tried.checkpoint()
    empty = len(build([(None, bytes(200))], timestamp=0)) - 200
    tried.fill(1, 2 * SECTOR - in_sector - tried.log.size_bytes - empty)
    disk, watch = tried.disk, Watch()
    assert disk.append(tried.path(0), tail) == 2 * SECTOR - in_sector
    watch.sets_aside = True
    log = Log(disk, FOLDER, tried.config, tried.report, tried.waiting.append, watch=watch)
    finish(log.opening(START, restorable=True))
    assert log.end_offset == OFFSET
    return bool(log.lost_end.offset or log.lost_end.set_aside_to)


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
