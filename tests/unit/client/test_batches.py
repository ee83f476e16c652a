"""The commands and the worker see the same records in an answer to Fetch."""

from itertools import product
from types import SimpleNamespace

import pytest
from aiokafka import TopicPartition
from kafka.record.legacy_records import LegacyRecordBatchBuilder

from tautolog.client.reading import fetching
from tautolog.protocol.messages.fetch import PartitionData
from tautolog.protocol.records.control import ControlType, EndMarker, build_end_marker
from tautolog.protocol.records.record import build
from tautolog.worker.reading.backlog import Backlog

PLENTY = 10**9


def of_commands(records, aborted):
    data = PartitionData(records=records, aborted_transactions=aborted)
    return [(record.offset, record.value) for *_, batch in fetching._batches(data) for record in batch or ()]


def of_worker(records, aborted):
    backlog = Backlog(TopicPartition("orders", 0), "id:0", 0)
    backlog.add(memoryview(records), aborted)
    return [(one.offset, one.value) for one in backlog.take(PLENTY, PLENTY, PLENTY).messages]


readers = pytest.mark.parametrize("read", [of_commands, of_worker])


def batch(offset, value, **header):
    return bytes(build([(None, value)], base_offset=offset, timestamp=5, **header))


@readers
def test_aborted_records_markers_and_a_cut_batch_are_left_out(read):
    own = {"producer_id": 7, "producer_epoch": 0, "transactional": True}
    marker = (2).to_bytes(8) + build_end_marker(
        EndMarker(ControlType.ABORT, 0), timestamp=5, producer_id=7, producer_epoch=0
    )[8:]
    records = batch(0, b"aborted", **own) + batch(1, b"plain") + marker + batch(3, b"committed", **own)
    aborted = [SimpleNamespace(producer_id=7, first_offset=0)]
    assert read(records + batch(4, b"cut")[:-1], aborted) == [(1, b"plain"), (3, b"committed")]


@readers
@pytest.mark.parametrize(("magic", "codec"), [*product([0, 1], ["none", "gzip", "snappy"]), (1, "lz4")])
def test_old_formats_of_another_client_are_read(read, magic, codec):
    builder = LegacyRecordBatchBuilder(magic, ["none", "gzip", "snappy", "lz4"].index(codec), PLENTY)
    for offset, value in enumerate([b"a", b"b"]):
        builder.append(offset, 5, None, value)
    records = builder.build()
    if codec != "none":
        records[:8] = (1).to_bytes(8)  # a broker gives the wrapper the offset of its last record
    assert read(bytes(records) + batch(2, b"new"), []) == [(0, b"a"), (1, b"b"), (2, b"new")]


@readers
def test_lz4_of_format_0_is_read_despite_the_wrong_checksum_of_its_frame(read):
    written_by_kafka_python = bytes.fromhex(
        "00000000000000010000004b236ee88a0003ffffffff0000003d04224d1860401a2e00000016000100f3010f51"
        "df3a320000ffffffff00000001611a00f005010000000fc8d66b880000ffffffff000000016200000000"
    )
    assert read(written_by_kafka_python, []) == [(0, b"a"), (1, b"b")]
