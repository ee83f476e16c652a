"""The part of the producer states that two logs with the same batches must have in common.

Two things depend on the history of a replica. Each one forgets idle producers at its own time. And a follower that was behind the start of its
leader's log has never seen the deleted batches.
"""

from __future__ import annotations

from collections.abc import Collection
from copy import copy

from tautolog.core.log.log import Log
from tautolog.core.log.producers.aborted import AbortedIndex
from tautolog.core.log.producers.states import Producer, ProducerStates
from tautolog.sim import probes


def normal_states(
    live: Log, loaded: Log, start: int, expired: Collection[int], *, same_files: bool
) -> tuple[dict[str, object], dict[str, object]]:
    """Return the two values to compare, from the offset `start` on. `expired` are the producers that a replica may have forgotten.

    `same_files` says that `loaded` was recovered from all files of `live`. Then it must know the producers of deleted batches, too.
    """
    logs = live, loaded
    first = max((log.segments[0].base_offset if log.segments else log.start_offset) for log in logs)
    # As in Kafka, a snapshot does not say which of its markers were committed. Their outcome is final anyway.
    committed = max(offset for log in logs for offset in (log.high_watermark, *log.local.snapshots.offsets))
    one, other = (_normal(log.producers, expired, start, committed) for log in logs)
    if first and not same_files:
        _forget_deleted(one, other, start)
    return {"producers": one}, {"producers": other}


def through_a_snapshot(log: Log) -> tuple[dict[str, object], dict[str, object]]:
    """Return the live states, and what a snapshot that is written now would restore."""
    live, loaded = copy(log.producers), ProducerStates()
    live.producers = {key: copy(known) for key, known in live.producers.items()}  # encoding fills their caches
    loaded.load(live.encode())
    one, other = (_normal(states, (), log.start_offset, log.end_offset) for states in (live, loaded))
    return {"producers": one}, {"producers": other}


def _normal(states: ProducerStates, expired: Collection[int], start: int, committed: int) -> ProducerStates:
    normal = copy(states)
    normal.changed = False  # says whether the next checkpoint needs a snapshot
    normal.producers = {key: _producer(known) for key, known in states.producers.items() if key not in expired}
    # A recovery keeps the aborted transactions below the start offset until the next deletion. No fetch asks for them.
    normal.aborted = [ended for ended in states.aborted if ended.last_offset >= start]
    if len(normal.aborted) < len(states.aborted):
        index = AbortedIndex(normal.aborted)
    else:
        index = copy(probes.aborted_index_of(states))
        probes.aborted_by_length_of.set(
            index, {bits: group for bits, group in probes.aborted_by_length_of(index).items() if group}
        )
    probes.aborted_index_of.set(normal, index)
    # An ended transaction holds back the last stable offset only until its marker is committed.
    ends = probes.ended_transactions_of(states)
    probes.ended_transactions_of.set(normal, type(ends)(ended for ended in ends if ended[0] >= committed))
    return normal


def _producer(known: Producer) -> Producer:
    normal = copy(known)
    normal.encoded = None  # a cache
    if (
        known.coordinator_epoch >= 0
    ):  # Kafka's snapshot has one timestamp for the last batch and for the marker after it
        normal.batches = [batch._replace(timestamp=-1) for batch in known.batches]
    return normal


def _forget_deleted(one: ProducerStates, other: ProducerStates, start: int) -> None:
    """Remove all that only batches below `start` can tell."""
    pair = one, other
    old = {key for states in pair for key, offset in probes.open_transactions_of(states).items() if offset < start}
    for key in list(one.producers | other.producers):
        found = [states.producers[key] for states in pair if key in states.producers]
        for known in found:
            known.batches = [batch._replace(timestamp=-1) for batch in known.batches if batch.last_offset >= start]
            if known.earlier_end <= start:
                known.earlier_end = 0
            if key in old or any(each.coordinator_epoch < 0 for each in found):
                known.coordinator_epoch = -1
            if key in old:
                known.current_txn_first_offset = -1
        if len(found) == 1 and not found[0].batches:
            for states in pair:
                states.producers.pop(key, None)
    markers = {ended.last_offset for states in pair for ended in states.aborted if ended.first_offset < start}
    held = any(first < start for states in pair for _, first in probes.ended_transactions_of(states))
    for states in pair:
        begun = probes.open_transactions_of(states)
        probes.open_transactions_of.set(states, type(begun)(item for item in begun.items() if item[0] not in old))
        if markers:
            states.forget_aborted(markers)
        if held:
            probes.ended_transactions_of(states).clear()
