"""Compares what the store says about a partition with the batches that were written to it."""

from __future__ import annotations

from functools import partial

from support.drills.expecting import expect
from support.log_history import History, newest_ms
from tautolog.common.steps import finish
from tautolog.core.log.aborted import Aborted
from tautolog.core.log.producers import ProducerStates
from tautolog.core.remote.objects import decode_index
from tautolog.core.remote.segments import RemoteSegment
from tautolog.invariants.logs import Entry
from tautolog.sim.guarantees import Guarantee


def check_segment(history: History, segment: RemoteSegment, contents: list[bytes], known_from: int) -> None:
    """`contents` are its parts and its index. It must know the producers of the batches from `known_from` on."""
    *parts, rest = contents
    base, end, what = segment.base_offset, segment.end_offset, f"the remote segment at offset {segment.base_offset}"
    entries, index = history.between(base, end), decode_index(segment, rest[: segment.index_bytes])
    same = partial(expect, guarantee=Guarantee.REMOTE_RECORDS)
    same(f"the content of {what}", b"".join(parts), b"".join(one.data for one in entries))
    sizes = segment.size_bytes, segment.index_bytes + segment.producers_bytes, end
    same(f"the size of {what}", sizes, (sum(map(len, parts)), len(rest), entries[-1].end))
    epochs = {one.epoch: max(one.base, base) for one in reversed(entries)} | {entries[0].epoch: base}
    same(f"the list of the epochs of {what}", segment.epochs, sorted(epochs.items()))
    same(f"the largest timestamp of {what}", segment.max_timestamp, max(map(newest_ms, entries)))
    for chunk in index.chunks:
        inside, base = history.between(base, chunk.end_offset), chunk.end_offset
        found = chunk.max_timestamp, parts[chunk.part][chunk.position :][: chunk.size]
        same(f"a chunk of {what}", found, (max(map(newest_ms, inside)), b"".join(one.data for one in inside)))
    check_aborted(history, entries, index.aborted)
    states = ProducerStates()
    finish(states.loading(rest[segment.index_bytes :]))
    check_producers(history.between(known_from, end), states, what)


def check_aborted(history: History, entries: list[Entry], aborted: list[Aborted]) -> None:
    """A consumer that gets these batches and this list skips exactly the aborted records."""
    ended = set[int]()
    for entry in entries:
        if entry.batch.is_control:
            ended.add(entry.base)
        elif entry.batch.is_transactional:
            own = (one for one in aborted if one.producer_id == entry.batch.producer_id)
            skips = any(one.first_offset <= entry.base and one.last_offset not in ended for one in own)
            what = f"whether the remote batch at offset {entry.base} is aborted"
            expect(what, skips, history.transaction_at[entry.base].aborted, Guarantee.ATOMIC_TRANSACTIONS)


def check_producers(entries: list[Entry], states: ProducerStates, whose: str) -> None:
    """The states know the last batch of each producer, and whether its transaction is open."""
    for producer_id, batch in {
        one.batch.producer_id: one.batch for one in entries if one.batch.producer_id >= 0
    }.items():
        known = states.producers.get(producer_id)
        found = known and (known.epoch, known.current_txn_first_offset >= 0, batch.is_control or known.last_sequence)
        is_open = batch.is_transactional and not batch.is_control
        expected = batch.producer_epoch, is_open, batch.is_control or batch.last_sequence
        expect(f"the state of producer {producer_id} in {whose}", found, expected, Guarantee.IDEMPOTENCE)
