"""A truncation reads the headers of the batches that stay, and no checksum covers their offsets."""

import pytest

from tautolog.core.log.segments.segment import Segment
from tautolog.protocol.records.batch import assign, parse
from tautolog.protocol.records.record import build
from tautolog.sim.disk import SimDisk


@pytest.mark.parametrize("corrupt_offset", [2**40, 1028, -1])
@pytest.mark.parametrize("interval", [1, 4096])
def test_corrupt_offset_does_not_reach_the_time_index(corrupt_offset, interval):
    disk = SimDisk()
    segment, positions = Segment(disk, print, "orders-0", 10, interval=interval, now_ms=0), []
    for offset in range(10, 13):
        data = build([(None, b"value")], timestamp=offset * 100)
        assign(data, parse(data), offset, 0)
        positions.append(segment.size)
        disk.append(segment.log_path, data)
        segment.note(parse(data), segment.size)
    disk.overwrite(segment.log_path, positions[1], corrupt_offset.to_bytes(8, signed=True))
    segment.truncated(positions[2], 12, segment.largest_before(positions[2], 12))
    segment.finish()
    assert segment.times.entries == [(1100, 1)]
