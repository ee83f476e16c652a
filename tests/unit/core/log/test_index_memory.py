"""The memory of a log does not grow with its size, because unused indexes are freed."""

import pytest

from support.storage.logs import TryLog, at, everything, offsets
from tautolog.common.steps import finish


def long_log(batches, *, checkpoint=True):
    """Each batch has an index entry, and its offset as its timestamp."""
    tried = TryLog(segment_bytes=2000, index_interval_bytes=0)
    for offset in range(batches):
        tried.append(b"v" * 100, timestamp=offset)
    if checkpoint:
        tried.checkpoint()
    return tried


def entries(log):
    return sum(len(segment.index) + len(segment.times) for segment in log.segments)


def two_runs_of_retention(tried):
    assert tried.retain(at(1000)) == tried.retain(at(1000)) == 0


@pytest.mark.parametrize("batches", [50, 500])
def test_only_the_first_and_the_active_segment_keep_their_indexes(batches):
    tried = long_log(batches)
    for _ in ("after the writes", "after a read of everything"):
        two_runs_of_retention(tried)
        assert [segment for segment in tried.log.segments if len(segment.index)] == tried.log.segments[
            :: len(tried.log.segments) - 1
        ]
        assert len(everything(tried.log)) == batches
    assert tried.reports == []  # no index was built again


def test_a_segment_keeps_its_indexes_while_it_is_used():
    tried = long_log(50)
    for _ in range(3):
        assert tried.log.reader.batch_at(25).base_offset == 25
        tried.retain(at(1000))
    with_reader = entries(tried.log)
    tried.retain(at(1000))
    assert entries(tried.log) < with_reader


def test_indexes_stay_until_a_checkpoint_has_written_them():
    tried = long_log(50, checkpoint=False)
    before = entries(tried.log)
    two_runs_of_retention(tried)
    assert entries(tried.log) == before


def test_a_reader_continues_without_the_index_and_a_new_one_loads_it():
    tried = long_log(50)
    assert offsets(tried.log.reader.read(25, 1, 50, at_least_one=True)) == [(25, 25)]
    two_runs_of_retention(tried)
    before = entries(tried.log)
    assert offsets(tried.log.reader.read(26, 1, 50, at_least_one=True)) == [(26, 26)]
    assert entries(tried.log) == before
    assert offsets(tried.log.reader.read(24, 1, 50, at_least_one=True)) == [(24, 24)]
    assert entries(tried.log) > before


def test_a_search_and_a_truncation_work_with_freed_indexes():
    tried = long_log(50)
    two_runs_of_retention(tried)
    assert finish(tried.log.reader.searching(37)).offset == 37
    two_runs_of_retention(tried)
    tried.truncate(27)
    tried.append(b"new", timestamp=99)
    tried.checkpoint()
    log = tried.reopen()
    assert (
        len(everything(log)),
        finish(log.reader.searching(26)).offset,
        finish(log.reader.searching(None)).offset,
    ) == (28, 26, 27)
    assert tried.reports == []
