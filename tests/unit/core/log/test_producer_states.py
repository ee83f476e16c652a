"""Idempotent producers: new, repeated and refused batches, transactions, and snapshots in the format of Kafka."""

import struct

import pytest

from support.storage.logs import TryLog
from tautolog.common.steps import finish
from tautolog.core.log.producers.states import Producer, ProducerBatch, ProducerStates
from tautolog.core.runtime.jumps import Expiry
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.records.batch import assign, parse
from tautolog.protocol.records.control import ControlType, EndMarker, build_end_marker
from tautolog.protocol.records.crc32c import crc32c
from tautolog.protocol.records.record import Record, build

NONE, GAP, STALE = ErrorCode.NONE, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, ErrorCode.INVALID_PRODUCER_EPOCH


def batch(sequence, count=1, *, epoch=0, producer_id=7, offset=0, transactional=False, timestamp=1000):
    data = build(
        [Record(0, timestamp, None, b"v")] * count,
        base_offset=offset,
        producer_id=producer_id,
        producer_epoch=epoch,
        base_sequence=sequence,
        transactional=transactional,
    )
    return parse(data)


def states(*batches):
    made = ProducerStates()
    for one in batches:
        made.update(one)
    return made


def five():
    """Sequences 0-1, 2-3, … 8-9, at offsets 100, 102, …"""
    return states(*(batch(sequence, 2, offset=100 + sequence) for sequence in range(0, 10, 2)))


def test_snapshot_keeps_a_batch_without_sequence_numbers():
    """A group coordinator writes such batches for the offsets in a transaction."""
    live, loaded = states(batch(-1, 3, transactional=True)), ProducerStates()
    assert loaded.load(live.encode())
    assert loaded.producers[7].batches == live.producers[7].batches == [ProducerBatch(-1, -1, 0, 2, 1000)]


def test_unknown_producer_is_added_only_with_a_batch_and_without_an_open_transaction():
    own = states(batch(1, offset=5))
    other = states(batch(0), batch(0, producer_id=8, offset=1), batch(0, producer_id=9, offset=2, transactional=True))
    other.producers[10] = Producer(10, epoch=1)  # its marker may have been lost, together with its later batches
    own.add_unknown(other)
    assert {producer_id: known.last_sequence for producer_id, known in own.producers.items()} == {7: 1, 8: 0}


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(("offset", "error"), [(5, NONE), (20, STALE)])
def test_deleted_gap_takes_the_new_epoch_of_a_producer_only_if_it_may_have_written_there(offset, error, restarts):
    known = ProducerStates()
    if offset > 10:
        known.skip(range(10, 20))
    known.update(batch(0, offset=offset, transactional=True))
    if offset < 10:
        known.skip(range(10, 20))
    marker = build_end_marker(EndMarker(ControlType.COMMIT, 0), timestamp=1000, producer_id=7, producer_epoch=1)
    assign(marker, parse(marker), 21, 0)
    known.observe(parse(marker), marker)
    if restarts:
        assert known.load(known.encode())
    assert known.knows_sequence(7) == (7 in finish(known.copying_below(22)).producers) == (error is STALE)
    known.forget_before(20)
    assert known.check(batch(1)) is error


class TestCheck:
    @pytest.mark.parametrize("sequence", [0, 5])
    def test_unknown_producer_may_start_with_any_sequence(self, sequence):
        assert ProducerStates().check(batch(sequence)) is NONE

    @pytest.mark.parametrize("sequence", range(0, 10, 2))
    def test_last_five_batches_are_recognised(self, sequence):
        assert five().check(batch(sequence, 2)) == ProducerBatch(
            sequence, sequence + 1, 100 + sequence, 101 + sequence, 1000
        )

    def test_older_batch_is_a_gap(self):
        made = five()
        made.update(batch(10, 2, offset=110))
        assert made.check(batch(0, 2)) is GAP
        assert made.check(batch(2, 2)).base_offset == 102

    @pytest.mark.parametrize(
        ("sequence", "count", "answer"),
        [(10, 1, NONE), (10, 9, NONE), (11, 1, GAP), (9, 1, GAP), (8, 3, GAP), (0, 1, GAP)],
    )
    def test_next_sequence(self, sequence, count, answer):
        assert five().check(batch(sequence, count)) is answer

    def test_sequences_wrap_around(self):
        made = states(batch(2**31 - 2, 2))
        assert made.check(batch(0)) is NONE
        assert made.check(batch(1)) is GAP
        made.update(batch(0, 1, offset=2))
        assert made.check(batch(2**31 - 2, 2)).base_offset == 0
        across = states(batch(2**31 - 1, 2))
        assert (
            across.producers[7].last_sequence,
            across.check(batch(1)),
            across.check(batch(2**31 - 1, 2)).base_offset,
        ) == (0, NONE, 0)

    @pytest.mark.parametrize(
        ("epoch", "sequence", "answer"), [(4, 10, STALE), (4, 0, STALE), (6, 0, NONE), (6, 10, GAP)]
    )
    def test_epochs(self, epoch, sequence, answer):
        made = states(batch(0, 10, epoch=5))
        assert made.check(batch(sequence, epoch=epoch)) is answer

    def test_new_epoch_removes_the_old_batches(self):
        made = states(batch(0, 2), batch(0, 1, epoch=1, offset=2))
        assert [entry.base_offset for entry in made.producers[7].batches] == [2]
        assert made.check(batch(0, 2, epoch=1)) is GAP

    def test_producers_are_independent(self):
        assert five().check(batch(0, producer_id=8)) is NONE


class TestTransactions:
    def test_last_stable_offset(self):
        made = ProducerStates()
        assert made.last_stable_offset(20) == 20
        made.update(batch(0, offset=10, transactional=True))
        made.update(batch(0, offset=11, transactional=True, producer_id=8))
        made.update(batch(1, offset=12, transactional=True))
        assert made.last_stable_offset(13) == 10
        made.end_transaction(batch(-1, offset=13), EndMarker(ControlType.COMMIT, 3))
        assert made.last_stable_offset(13) == 10, "the marker is not committed"
        assert (made.last_stable_offset(14), made.producers[7].coordinator_epoch) == (11, 3)
        assert made.check(batch(2, transactional=True)) is NONE, "the sequence goes on"

    def test_aborted_transactions_are_found_by_offset(self):
        made = ProducerStates()
        for first, kind in ((0, ControlType.ABORT), (10, ControlType.COMMIT), (20, ControlType.ABORT)):
            made.update(batch(first, offset=first, transactional=True))
            made.update(batch(0, offset=first + 1, transactional=True, producer_id=8, epoch=first))
            made.end_transaction(batch(-1, offset=first + 5), EndMarker(kind, 1))
        assert [(found.first_offset, found.last_offset) for found in made.aborted] == [(0, 5), (20, 25)]
        assert [found.first_offset for found in made.aborted_between(5, 21)] == [0, 20]
        assert made.aborted_between(6, 20) == []
        assert made.was_aborted(batch(0, offset=3, transactional=True))
        assert not made.was_aborted(batch(0, offset=3, transactional=True, producer_id=8))
        loaded = ProducerStates()
        assert loaded.load(made.encode())
        assert loaded.aborted == made.aborted
        loaded.forget_before(6)
        assert [found.first_offset for found in loaded.aborted] == [20]

    def test_open_transaction_refuses_other_batches(self):
        made = states(batch(0, transactional=True))
        assert made.check(batch(1)) is ErrorCode.INVALID_TXN_STATE
        assert made.check(batch(1, transactional=True)) is NONE

    def test_open_transaction_keeps_its_producer(self):
        made = states(batch(0, transactional=True), batch(0, producer_id=8))
        finish(made.expiring(Expiry(10**9), 10))
        assert list(made.producers) == [7]

    def test_markers_end_transactions(self):
        tried = TryLog()
        tried.append(b"v", producer_id=7, producer_epoch=0, base_sequence=0, transactional=True)
        assert tried.log.producers.last_stable_offset(1) == 0
        marker = build_end_marker(EndMarker(ControlType.ABORT, 4), timestamp=2000, producer_id=7, producer_epoch=1)
        tried.append_data(marker)
        known = tried.log.producers.producers[7]
        assert (tried.log.producers.last_stable_offset(2), known.epoch, known.coordinator_epoch) == (2, 1, 4)
        assert (known.batches, known.last_timestamp) == ([], 2000)
        before = tried.log.producers.encode()
        assert tried.reopen().producers.encode() == before

    def test_marker_of_a_later_version_is_ignored(self):
        tried = TryLog()
        data = build([(b"\0\0\0\x09", b"")], control=True, producer_id=7, producer_epoch=0)
        tried.append_data(data)
        assert tried.log.producers.producers == {}
        tried.append_data(build([(b"", b"")], control=True, producer_id=7, producer_epoch=0))
        assert tried.log.producers.producers == {}


@pytest.mark.parametrize(("wall_ms", "left"), [(1499, [7, 8]), (1500, [8]), (1999, [8]), (2000, [])])
def test_idle_producers_are_removed(wall_ms, left):
    made = states(batch(0, timestamp=1000), batch(0, producer_id=8, timestamp=1500))
    made.changed = False
    finish(made.expiring(Expiry(wall_ms), 500))
    assert (list(made.producers), made.changed) == (left, len(left) < 2)


class TestSnapshots:
    def test_format_of_kafka(self):
        made = states(batch(2**31 - 1, 3, offset=40, epoch=2, transactional=True, timestamp=77))
        made.producers[7].coordinator_epoch = 5
        content = made.encode()
        version, crc, count = struct.unpack_from(">hIi", content)
        assert (version, crc, count) == (1, crc32c(content[6:]), 1)
        entry = struct.unpack_from(">qhiqiqiq", content, 10)
        assert entry == (7, 2, 1, 42, 2, 77, 5, 40)
        assert struct.unpack_from(">i", content, 56) == (0,)

    def test_round_trip(self):
        made = five()
        made.update(batch(3, 2, producer_id=1, offset=50, transactional=True))
        made.update(batch(0, 1, producer_id=2, offset=45, transactional=True))
        made.end_transaction(batch(-1, producer_id=3, epoch=9), EndMarker(ControlType.COMMIT, 1))
        loaded = ProducerStates()
        assert loaded.load(made.encode())
        assert (loaded.encode(), loaded.last_stable_offset(60), loaded.changed) == (made.encode(), 45, False)
        assert loaded.producers[7].batches == made.producers[7].batches
        assert [loaded.check(batch(sequence, 2)).base_offset for sequence in (0, 8)] == [100, 108]

    def test_snapshot_written_by_kafka(self):
        body = struct.pack(">i", 1) + struct.pack(">qhiqiqiq", 7, 2, 9, 42, 4, 77, 5, -1)
        loaded = ProducerStates()
        assert loaded.load(struct.pack(">hI", 1, crc32c(body)) + body)
        assert loaded.producers[7].batches == [ProducerBatch(5, 9, 38, 42, 77)]

    @pytest.mark.parametrize(
        "damage",
        [
            lambda data: b"",
            lambda data: data[:5],
            lambda data: data[:-1],
            lambda data: data + b"\0",
            lambda data: b"\0\2" + data[2:],
            lambda data: data[:20] + bytes([data[20] ^ 1]) + data[21:],
            lambda data: _resealed(data[:30]),
            lambda data: _resealed(data[:-10]),
            lambda data: _resealed(data[:6] + b"\0\0\0\0" + data[6 + 4 + 46 :]),
        ],
    )
    def test_damaged_snapshot_is_not_used(self, damage):
        loaded = states(batch(0, producer_id=99))
        assert not loaded.load(damage(five().encode()))
        assert (loaded.producers, loaded.last_stable_offset(1)) == ({}, 1)


def _resealed(data):
    return data[:2] + crc32c(data[6:]).to_bytes(4, "big") + data[6:]


def test_producers_survive_a_restart():
    tried = TryLog(segment_bytes=400)
    for sequence in range(12):
        tried.append(b"v" * 50, producer_id=7, producer_epoch=0, base_sequence=sequence)
        if sequence == 6:
            tried.checkpoint()
    known = tried.log.producers.encode()
    assert tried.reopen().producers.encode() == known
    tried.close()
    assert tried.reopen().producers.encode() == known
    repeated = parse(build([Record(0, 1000, None, b"v")], producer_id=7, producer_epoch=0, base_sequence=7))
    assert tried.log.producers.check(repeated).base_offset == 7


def test_old_snapshots_are_deleted():
    tried = TryLog()
    for sequence in range(6):
        tried.append(b"v", producer_id=7, producer_epoch=0, base_sequence=sequence)
        tried.checkpoint()
    assert tried.names(".snapshot") == ["00000000000000000005.snapshot", "00000000000000000006.snapshot"]
    tried.append(b"without a producer")
    tried.close()
    assert tried.names(".snapshot")[-1] == "00000000000000000006.snapshot"


@pytest.mark.parametrize("damage", [lambda disk, path: disk.remove(path), lambda disk, path: disk.rot(path, 12)])
def test_missing_snapshot_is_built_from_the_log(damage):
    tried = TryLog(segment_bytes=400)
    for sequence in range(12):
        tried.append(b"v" * 50, producer_id=7, producer_epoch=0, base_sequence=sequence)
    known = tried.log.producers.encode()
    tried.close()
    damage(tried.disk, tried.path(12, ".snapshot"))
    assert tried.reopen().producers.encode() == known
    assert [text.split(" is ")[1] for _, text in tried.reports] == [
        "missing or damaged: rebuilding the producer state from the log"
    ]
    tried.close()
    tried.reports.clear()
    assert tried.reopen().producers.encode() == known
    assert tried.reports == []


def test_batch_must_have_its_final_offset():
    data = build([Record(0, 5, None, b"v")], producer_id=7, producer_epoch=0, base_sequence=0)
    one = parse(data)
    assign(data, one, 50, 0)
    assert states(one).producers[7].batches[0].base_offset == 50


def test_snapshot_of_the_checkpoint_outlives_later_ones_of_uncommitted_records():
    tried = TryLog()
    tried.append(b"committed", producer_id=7, producer_epoch=0, base_sequence=0)
    tried.checkpoint()
    for sequence in (1, 2):  # the high watermark stays, so these checkpoints are given up
        tried.append(b"uncommitted", producer_id=7, producer_epoch=0, base_sequence=sequence)
        tried.log.checkpoints.begin()
        tried.settle()
    tried.append(b"diverging", producer_id=7, producer_epoch=0, base_sequence=3)
    tried.truncate(3)
    assert tried.reopen().producers.producers[7].last_sequence == 2
    assert tried.reports == [], "the recovery finds the snapshot that its checkpoint names"


def test_checkpoint_names_no_truncated_snapshot_after_all_producers_have_expired():
    tried = TryLog()
    tried.append(b"committed")
    tried.append(b"diverging", producer_id=7, producer_epoch=0, base_sequence=0)
    tried.log.checkpoints.begin()
    tried.settle()
    finish(tried.log.producers.expiring(Expiry(10**9), 1))
    tried.truncate(1)
    tried.checkpoint()
    tried.reopen()
    assert tried.reports == []
