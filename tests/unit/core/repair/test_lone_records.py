"""Compaction explains the records that only one replica has exactly if both give a consumer the same last values."""

from hypothesis import given
from hypothesis import strategies as st

from tautolog.common.steps import finish
from tautolog.core.repair.copies import Copy
from tautolog.core.repair.lone_records import LoneRecords, PairedPiece
from tautolog.protocol.records.batch import HEADER_SIZE, parse
from tautolog.protocol.records.record import build

RECORDS = st.tuples(st.sampled_from([b"a", b"b"]), st.booleans(), st.sampled_from(["both", "own", "leader", "aborted"]))


def copy_of(offset, key, value, *, aborted=False):
    data = memoryview(offset.to_bytes(8) + bytes(build([(key, value)], timestamp=0))[8:])
    return Copy(parse(data), data, aborted)


@given(st.lists(RECORDS, max_size=6))
def test_unexplained_record_means_another_last_value(drawn):
    logs = {"own": [], "leader": []}
    tables = {"own": {}, "leader": {}}
    for offset, (key, is_tombstone, where) in enumerate(drawn):
        value = None if is_tombstone else b"%d" % offset
        if where == "aborted":
            logs["own"].append(copy_of(offset, key, value, aborted=True))
        for side, log in logs.items():
            if where in {side, "both"}:
                log.append(copy_of(offset, key, value))
                tables[side][key] = value
    lone = LoneRecords()
    piece = PairedPiece(logs["own"], logs["leader"], range(len(drawn)))
    finish(lone.collecting(piece))
    finish(lone.explaining(piece))
    differing = [key for key in (b"a", b"b") if tables["own"].get(key) != tables["leader"].get(key)]
    assert sum(record.is_difference for record in lone.by_key.values()) == len(differing)


def test_lone_records_that_have_no_key_or_cannot_be_read_are_noted():
    readable = copy_of(1, b"a", b"1")
    unreadable = readable._replace(
        data=memoryview(bytes(readable.data[:HEADER_SIZE]).ljust(readable.batch.size, b"\xff"))
    )
    lone = LoneRecords()
    finish(lone.collecting(PairedPiece([copy_of(0, None, b"1")], [unreadable], range(2))))
    assert (lone.keyless_offset, lone.unreadable_offset) == (0, 1)
