"""Compares the lookup by timestamp with a search through all records, for any batches and segments."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from support.storage.logs import TryLog, compressed, everything
from tautolog.common.steps import finish
from tautolog.protocol.records.record import Record

pytestmark = pytest.mark.slow

TIMES = st.integers(-1, 30)
BATCHES = st.lists(st.tuples(st.integers(0, 60), st.lists(TIMES, min_size=1, max_size=4)), max_size=12)
SHAPES = st.fixed_dictionaries(
    {"segment_bytes": st.sampled_from([150, 400, 10_000]), "index_interval_bytes": st.sampled_from([0, 200, 4096])}
)


def filled(batches, shape, start, *, change=None):
    tried = TryLog(**shape)
    for epoch, (size, times) in enumerate(batches):
        tried.append(*(Record(0, time, None, b"v" * size) for time in times), epoch=epoch, change=change)
    tried.delete_before(start)
    return tried


@given(
    BATCHES,
    SHAPES,
    st.integers(0, 20),
    st.booleans(),
    st.lists(TIMES, min_size=1, max_size=5),
    st.sampled_from([None, compressed]),
)
def test_records_are_found(batches, shape, start, restarted, asked, change):
    tried = filled(batches, shape, start, change=change)
    if restarted:
        tried.close()
        tried.reopen()
    seen = [(record.timestamp, record.offset, epoch) for epoch, _, record in everything(tried.log)]
    for timestamp in asked:
        expected = next((found for found in seen if found[0] >= timestamp), None)
        if timestamp >= 0:
            assert finish(tried.log.reader.searching(timestamp)) == expected
    newest = max((found for found in seen if found[0] >= 0), key=lambda found: (found[0], -found[1]), default=None)
    assert finish(tried.log.reader.searching(None)) == newest
