"""After a power cut, a log has a prefix of the written records, with at least all synced ones.

The tests use small batches, many segments and several power cuts in a row, because a cut may also hit the changes of a recovery.
"""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from support.sizes import size
from support.storage.logs import Seeded, TryLog, at, everything

STEPS = st.lists(
    st.tuples(st.just("append"), st.integers(1, 8))
    | st.tuples(
        st.sampled_from(["power cut", "power cut", "sync", "checkpoint", "kill", "truncate"]), st.integers(0, 2**16)
    ),
    min_size=2,
    max_size=9,
)


def ends(tried, step, number, end, synced):
    """Run a step whose result is certain. Return the end offset and the end of the durable part."""
    match step:
        case "append":
            for added in range(number):
                tried.append(b"%d" % (end + added) * 10, epoch=0)
            return end + number, synced
        case "sync":
            tried.disk.sync_all()
        case "checkpoint":
            tried.checkpoint()
        case "kill":
            tried.reopen()
            return end, synced
        case "truncate":
            shorter = number % (end + 1)
            tried.truncate(shorter)
            return (shorter, shorter) if shorter < end else (end, synced)
    return end, end


@pytest.mark.slow
@settings(max_examples=size(100, 1600))
@given(STEPS, st.sampled_from([120, 250, 100_000]))
def test_log_has_all_synced_records_and_no_others(steps, segment_bytes):
    tried = TryLog(segment_bytes=segment_bytes, index_interval_bytes=100)
    end = synced = 0
    values = []
    for step, number in [*steps, ("power cut", 7), ("power cut", 8)]:
        if step == "power cut":
            tried.disk.power_cut(Seeded(number))
            tried.reopen()
            assert synced <= tried.log.end_offset <= end
            end = synced = tried.log.end_offset
        else:
            end, synced = ends(tried, step, number, end, synced)
        values = values[:end] + [b"%d" % at * 10 for at in range(len(values), end)]
        assert [record.value for _, _, record in everything(tried.log)] == values
        assert (tried.log.start_offset, tried.log.end_offset) == (0, end)


@pytest.mark.slow
@settings(max_examples=size(75, 1200))
@given(
    st.integers(1, 14),
    st.integers(0, 14),
    st.sampled_from(["append", "checkpoint", "truncate", "delete", "retain", "close"]),
    st.integers(0, 14),
    st.integers(0, 25),
    st.integers(0, 2**16),
)
def test_power_cut_during_any_operation(count, synced, act, number, calls, seed):
    """The log is a prefix of the written records. It starts at its old or at its new start offset."""
    tried = TryLog(segment_bytes=250, retention_ms=100)
    for offset in range(count):
        tried.append(b"%d" % offset * 10, timestamp=offset * 20)
        if offset + 1 == synced:
            tried.checkpoint()
    number = min(number, count)
    acts = {
        "append": lambda: [tried.append(b"%d" % (count + at) * 10) for at in range(number)],
        "checkpoint": tried.checkpoint,
        "truncate": lambda: tried.truncate(number),
        "delete": lambda: (tried.delete_before(number), tried.storage.sync_all()),
        "retain": lambda: tried.retain(at(100 + number * 20)),
        "close": tried.close,
    }
    done = tried.cut_short(calls, seed, acts[act])
    start, end = tried.log.start_offset, tried.log.end_offset
    assert [record.value for _, _, record in everything(tried.log)] == [
        b"%d" % offset * 10 for offset in range(start, end)
    ]
    assert [record.offset for _, _, record in everything(tried.log)] == list(range(start, end))
    durable = count if done and act in {"checkpoint", "close"} else min(synced, count) if synced <= count else 0
    if act == "truncate":
        assert min(durable, number) <= end <= (number if done and number < count else count)
    else:
        assert durable <= max(end, start)
        assert end <= count + (number if act == "append" else 0)
    if act == "delete":
        assert start == number if done else start in {0, number}
    elif act != "retain":
        assert start == 0


@pytest.mark.slow
@settings(max_examples=size(50, 800))
@given(st.binary(max_size=300), st.integers(0, 12), st.booleans())
def test_invalid_bytes_after_the_last_batch_are_removed(junk, batches, checkpoint):
    tried = TryLog(segment_bytes=400)
    tried.fill(batches, size=40)
    known = everything(tried.log)
    if checkpoint:
        tried.checkpoint()
    path = tried.log.segments[-1].log_path if batches else tried.path(0)
    size = tried.disk.size(path)
    tried.disk.append(path, junk)
    tried.reopen()
    assert (everything(tried.log), tried.log.end_offset) == (known, batches)
    assert tried.disk.size(path) == size
    assert len(tried.reports) == (len(junk) > 0)


@pytest.mark.slow
@settings(max_examples=size(50, 800))
@given(st.integers(0, 2000), st.integers(1, 255), st.integers(1, 12))
def test_log_ends_before_a_damaged_byte(place, mask, batches):
    """The log has no checkpoint. The checksum does not cover the base offset, the length and the epoch of a batch."""
    tried = TryLog(segment_bytes=400)
    tried.fill(batches, size=40)
    known = everything(tried.log)
    one = tried.log.size_bytes // batches
    batch, position = place % batches, 16 + place % (one - 16)
    segment = next(segment for segment in reversed(tried.log.segments) if segment.base_offset <= batch)
    tried.disk.rot(segment.log_path, (batch - segment.base_offset) * one + position, mask)
    tried.reopen()
    assert everything(tried.log) == known[:batch]
    assert tried.log.end_offset == batch
