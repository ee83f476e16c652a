"""A log knows the producers of deleted segments after a crash, too (KIP-360), and never uses a state that misses later batches."""

import pytest

from support.storage.logs import Seeded, TryLog, at
from tautolog.protocol.records.control import ControlType, EndMarker, build_end_marker

PRODUCER = {"producer_id": 7, "producer_epoch": 0}


def with_deleted_marker(deleted=3):
    """The checkpoint has an open transaction. Its marker at offset 1 is in the same segment. Offset 3 begins the next segment."""
    tried = TryLog(segment_bytes=400)
    tried.append(b"v", **PRODUCER, base_sequence=0, transactional=True)
    tried.checkpoint()
    tried.append_data(build_end_marker(EndMarker(ControlType.COMMIT, 0), timestamp=1000, **PRODUCER))
    tried.append(b"v", **PRODUCER, base_sequence=1)
    tried.log.local.high_watermark = 3
    tried.delete_before(deleted)
    tried.fill(1, size=300)
    assert [segment.base_offset for segment in tried.log.segments] == [0, 3]
    return tried


def test_recovery_reads_deleted_batches_after_the_recovery_point():
    tried = with_deleted_marker()
    known = tried.log.producers.encode()
    assert tried.reopen().producers.encode() == known
    assert tried.log.producers.last_stable_offset(4) == 4


@pytest.mark.parametrize("then", [TryLog.reopen, lambda tried: tried.truncate(4)])
def test_producers_outlive_their_segments(then):
    tried = with_deleted_marker(deleted=0)
    known = tried.log.producers.encode()
    tried.delete_before(3)
    tried.append(b"uncommitted")
    then(tried)
    assert tried.names(".log")[0] == "00000000000000000003.log"
    assert tried.log.producers.encode() == known
    assert tried.reports == []


def test_producers_outlive_a_truncation_to_the_start():
    tried = with_deleted_marker()
    known = tried.log.producers.encode()
    tried.truncate(3)
    tried.append(b"of the next leader")
    assert tried.reopen().producers.encode() == known


def test_deletions_leave_one_snapshot():
    tried = TryLog(retention_ms=1)
    for sequence in range(3):
        tried.append(b"v", **PRODUCER, base_sequence=sequence)
        assert tried.retain(at(5000)) == 1
    assert tried.names(".snapshot") == ["00000000000000000003.snapshot"]
    assert tried.reopen().producers.producers[7].last_sequence == 2


def test_damaged_segment_is_deleted_although_its_producers_are_unknown():
    tried = with_deleted_marker(deleted=0)
    tried.disk.truncate(tried.path(0), 100)
    tried.delete_before(3)
    assert tried.names(".log") == ["00000000000000000003.log"]
    assert tried.reopen().producers.last_stable_offset(4) == 4


@pytest.mark.slow
@pytest.mark.parametrize("deleted", [2, 3, 4])
def test_power_cut_during_a_deletion_reports_no_loss_and_leaves_no_open_transaction(deleted):
    for seed in range(60):
        tried = with_deleted_marker(deleted=0)
        tried.log.retention.delete_before(deleted)
        tried.disk.power_cut(Seeded(seed))
        log = tried.reopen()
        assert [text for level, text in tried.reports if level == "error"] == []
        assert log.end_offset < 2 or log.producers.last_stable_offset(log.end_offset) == log.end_offset


def test_truncation_keeps_a_transaction_unstable_whose_marker_is_not_committed():
    tried = TryLog()
    tried.append(b"v", **PRODUCER, base_sequence=0, transactional=True)
    tried.append_data(build_end_marker(EndMarker(ControlType.COMMIT, 0), timestamp=1000, **PRODUCER))
    tried.log.local.high_watermark = 1
    tried.log.checkpoints.begin()  # writes a snapshot behind the marker
    tried.settle()
    tried.append(b"diverges")
    tried.truncate(2)
    assert tried.log.producers.last_stable_offset(1) == 0
