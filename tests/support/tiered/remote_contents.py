"""Compares what the store says about a partition with the batches that were written to it."""

from support.storage.log_history import newest_ms
from tautolog.common.steps import finish
from tautolog.core.log.producers.states import ProducerStates
from tautolog.core.remote.objects import decode_index


def check_segment(history, segment, contents, known_from):
    """`contents` are its parts and its index. It must know the producers of the batches from `known_from` on."""
    *parts, rest = contents
    base, end, what = segment.base_offset, segment.end_offset, f"the remote segment at offset {segment.base_offset}"
    entries, index = history.between(base, end), decode_index(segment, rest[: segment.index_bytes])
    assert b"".join(parts) == b"".join(one.data for one in entries), f"the content of {what}"
    sizes = segment.size_bytes, segment.index_bytes + segment.producers_bytes, end
    assert sizes == (sum(map(len, parts)), len(rest), entries[-1].end), f"the size of {what}"
    epochs = {one.epoch: max(one.base, base) for one in reversed(entries)} | {entries[0].epoch: base}
    assert segment.epochs == sorted(epochs.items()), f"the list of the epochs of {what}"
    assert segment.max_timestamp == max(map(newest_ms, entries)), f"the largest timestamp of {what}"
    for chunk in index.chunks:
        inside, base = history.between(base, chunk.end_offset), chunk.end_offset
        found = chunk.max_timestamp, parts[chunk.part][chunk.position :][: chunk.size]
        assert found == (max(map(newest_ms, inside)), b"".join(one.data for one in inside)), f"a chunk of {what}"
    check_aborted(history, entries, index.aborted)
    states = ProducerStates()
    finish(states.loading(rest[segment.index_bytes :]))
    check_producers(history.between(known_from, end), states, what)


def check_aborted(history, entries, aborted):
    """A consumer that gets these batches and this list skips exactly the aborted records."""
    ended = set[int]()
    for entry in entries:
        if entry.batch.is_control:
            ended.add(entry.base)
        elif entry.batch.is_transactional:
            own = (one for one in aborted if one.producer_id == entry.batch.producer_id)
            skips = any(one.first_offset <= entry.base and one.last_offset not in ended for one in own)
            what = f"whether the remote batch at offset {entry.base} is aborted"
            assert skips == history.transaction_at[entry.base].aborted, what


def check_producers(entries, states, whose):
    """The states know the last batch of each producer, and whether its transaction is open."""
    for producer_id, batch in {
        one.batch.producer_id: one.batch for one in entries if one.batch.producer_id >= 0
    }.items():
        known = states.producers.get(producer_id)
        found = known and (known.epoch, known.current_txn_first_offset >= 0, batch.is_control or known.last_sequence)
        is_open = batch.is_transactional and not batch.is_control
        expected = batch.producer_epoch, is_open, batch.is_control or batch.last_sequence
        assert found == expected, f"the state of producer {producer_id} in {whose}"
