"""What compaction or a repair may do to a batch is no difference, and everything else is one."""

import pytest

from tautolog.common.steps import finish
from tautolog.core.log.compaction.rewriting import cleaned_batch, emptied, with_horizon
from tautolog.core.repair.differences import finding_difference
from tautolog.protocol.records.batch import assign, parse
from tautolog.protocol.records.control import ControlType, EndMarker, build_end_marker
from tautolog.protocol.records.record import build

PAIRS = [(b"a", b"1"), (b"b", None), (b"c", b"1")]


def batch(pairs=PAIRS, offset=10, timestamp=5, **header):
    return build(pairs, timestamp=timestamp, base_offset=offset, **header)


def marker(outcome=ControlType.COMMIT, timestamp=5, epoch=0):
    data = build_end_marker(EndMarker(outcome, epoch), timestamp=timestamp, producer_id=7, producer_epoch=epoch)
    assign(data, parse(data), 10, 0)
    return data


def compacted(data, *kept):
    return finish(cleaned_batch(data, parse(data), lambda offset, *_: offset - parse(data).base_offset in kept, 99))


def empty(data):
    return emptied(parse(data))


def difference(own, other):
    own, other = ([(parse(data), data) for data in log] for log in (own, other))
    return finish(finding_difference(own, other, 0))


ALIKE = {
    "same": (batch(), batch()),
    "fewer records": (compacted(batch(), 0, 2), compacted(batch(), 2)),
    "delete horizon": (batch(), compacted(batch(), 1, 2)),
    "no records": (batch(), empty(batch())),
    "gap": (batch(), batch([(b"x", b"1")], offset=13)),
    "filler of a repair": (batch(), empty(batch([(b"x", b"1")], offset=12, timestamp=9))),
    "marker with a horizon": (marker(), with_horizon(marker(), parse(marker()), 99)),
    "marker of a repair": (marker(), marker(timestamp=9, epoch=3)),
}
DIFFERENT = {
    "value": (batch(), batch([*PAIRS[:2], (b"c", b"2")])),
    "value that compaction has left": (compacted(batch(), 2), batch([*PAIRS[:2], (b"c", b"2")])),
    "length": (batch(), batch(PAIRS[:2])),
    "first offset": (batch(), batch(offset=11)),
    "timestamp of an empty batch": (batch(), empty(batch(timestamp=6))),
    "producer": (batch(), batch(producer_id=7, producer_epoch=0, base_sequence=0)),
    "sequence": tuple(batch(producer_id=7, producer_epoch=0, base_sequence=number) for number in (0, 3)),
    "outcome": (marker(), marker(ControlType.ABORT)),
}


@pytest.mark.parametrize("case", [*ALIKE, *DIFFERENT])
def test_difference_begins_after_the_last_batch_that_agrees(case):
    ours, theirs = (ALIKE | DIFFERENT)[case]
    common, only_ours = batch(offset=0), batch(offset=5)
    expected = None if case in ALIKE else 3
    assert difference([common, only_ours, ours], [common, theirs]) == expected
    assert difference([common, theirs], [common, only_ours, ours]) == expected
