"""Asks a log in a drill what a broker asks it, and compares the answers with its `stored` batches and its history."""

from __future__ import annotations

from collections.abc import Mapping
from copy import copy
from typing import NamedTuple

from support.drills.storage.drill import fail
from support.drills.storage.history import History, newest_ms
from tautolog.core.log.log import Log
from tautolog.core.log.producers import ProducerBatch, ProducerStates
from tautolog.invariants.logs import Entries, Entry
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import MAX_SEQUENCE
from tautolog.protocol.records.control import ControlType, EndMarker
from tautolog.sim import probes
from tautolog.sim.guarantees import Guarantee

_IN_FLIGHT = 5


class Read(NamedTuple):
    """The arguments of `Log.read`."""

    offset: int
    max_bytes: int
    end_offset: int
    at_least_one: bool


def check_read(log: Log, stored: Entries, read: Read) -> Buffer:
    """A read gets the next whole batches within its limits, and at least one if that fits."""
    data = log.read(read.offset, read.max_bytes, read.end_offset, at_least_one=read.at_least_one)
    expected, sent, size = stored.between(read.offset, read.end_offset), 0, 0
    while sent < len(expected) and size < len(data):
        size += len(expected[sent].data)
        sent += 1
    if bytes(data) != b"".join(entry.data for entry in expected[:sent]):
        fail(f"{read} gets bytes that are not the next batches", Guarantee.READS)
    if size > read.max_bytes and not (read.at_least_one and sent == 1):
        fail(f"{read} gets {size} bytes", Guarantee.READS)
    if expected and not sent and (read.at_least_one or len(expected[0].data) <= read.max_bytes):
        fail(f"{read} gets nothing, although there are records", Guarantee.READS)
    following = stored.between(expected[sent - 1].end, log.end_offset) if sent else []
    if sent and not expected[sent - 1].end <= log.read_end <= (following[0].base if following else log.end_offset):
        fail(f"{read} ends at offset {expected[sent - 1].end}, but the log says {log.read_end}", Guarantee.READS)
    return data


def check_search(log: Log, stored: Entries, timestamp: int | None) -> None:
    """A search finds the first record at or after a time, or the first one with the largest timestamp."""
    records = [
        (record.timestamp, record.offset, entry.epoch)
        for entry in stored.entries
        for record in entry.records
        if record.offset >= log.start_offset
    ]
    least = max(records, default=(0,))[0] if timestamp is None else timestamp
    expected = next((record for record in records if record[0] >= least), None)
    found = log.max_timestamp() if timestamp is None else log.lookup_timestamp(timestamp)
    if found != expected:
        fail(f"a search for the timestamp {timestamp} finds {found}, and not {expected}", Guarantee.READS)


def check_indexes(log: Log, stored: Entries) -> None:
    """The indexes that are in memory describe the batches of their segments."""
    entries = iter(stored.entries)
    for segment in log.segments:
        places, peaks, size, largest = set(), set(), 0, (-1, segment.base_offset)
        while size < segment.size:
            entry = next(entries)
            if newest_ms(entry) > largest[0]:
                largest = newest_ms(entry), entry.end - 1
            places.add((entry.end - 1 - segment.base_offset, size))
            peaks.add((largest[0], largest[1] - segment.base_offset))
            size += len(entry.data)
        if probes.loaded_of(segment) and not (
            segment.largest == largest and places >= set(segment.index.entries) and peaks >= set(segment.times.entries)
        ):
            fail(f"the indexes of {segment.log_path} do not agree with its batches", Guarantee.READS)


def check_epochs(log: Log, stored: Entries) -> None:
    """The log knows the epoch of each batch, and an epoch ends between its last batch and the next one."""
    entries = stored.between(log.start_offset, log.end_offset)
    for entry in entries:
        if (epoch := log.epochs.epoch_at(max(entry.base, log.start_offset))) != entry.epoch:
            fail(f"offset {entry.base} has epoch {entry.epoch}, but the log says {epoch}", Guarantee.REPLICAS_AGREE)
    if any(start > log.end_offset for _, start in log.epochs.entries):
        fail(f"the log ends at {log.end_offset}, but has the epochs {log.epochs.entries}", Guarantee.REPLICAS_AGREE)
    for asked in range(entries[0].epoch, entries[-1].epoch + 1) if entries else ():
        last = [entry for entry in entries if entry.epoch <= asked][-1]
        highest = next((entry.base for entry in entries if entry.epoch > asked), log.end_offset)
        epoch, end = log.end_offset_for_epoch(asked)
        if not (last.end <= end <= highest and last.epoch <= epoch <= asked) or (
            epoch > last.epoch and epoch not in dict(log.epochs.entries)
        ):
            text = f"the log says that epoch {epoch} ends at {end}"
            fail(f"the last epoch up to {asked} is {last.epoch} until {last.end}, but {text}", Guarantee.REPLICAS_AGREE)


def check_transactions(log: Log, stored: Entries, history: History, loaded_to: int) -> None:
    """The log knows which batches are aborted, and which are not stable. Markers below `loaded_to` may count as committed."""
    states, highest = log.producers, log.high_watermark
    for entry in stored.between(max(log.start_offset, history.known_from), log.end_offset):
        transaction, batch = history.transaction_at.get(entry.base), entry.batch
        if transaction is None or batch.is_control or not batch.record_count:
            continue
        listed = any(
            ended.producer_id == batch.producer_id and ended.first_offset <= entry.base < ended.last_offset
            for ended in states.aborted_between(entry.end - 1, entry.end)
        )
        if not transaction.aborted == listed == states.was_aborted(batch):
            told = "is aborted, but counts as committed" if transaction.aborted else "counts as aborted"
            fail(f"the batch at offset {entry.base} {told}", Guarantee.ATOMIC_TRANSACTIONS)
        if transaction.is_open(max(log.high_watermark, loaded_to)):
            highest = min(highest, entry.base)
    lowest, stable = history.stable_offset(log.high_watermark), states.last_stable_offset(log.high_watermark)
    if not lowest <= stable <= highest:
        fail(f"the last stable offset is {stable}, and not {lowest} to {highest}", Guarantee.ATOMIC_TRANSACTIONS)


def check_snapshot(log: Log) -> None:
    """A snapshot of the producers has the aborted transactions that readers get now. Only a later restart would miss them."""
    loaded, span = ProducerStates(), (log.start_offset, log.end_offset)
    loaded.load(log.producers.encode())
    live, stored = (sorted(states.aborted_between(*span)) for states in (log.producers, loaded))
    if live != stored:
        fail(f"the aborted transactions are {live}, but {stored} after a load from a snapshot", Guarantee.RESTORED)


def check_producers(log: Log, stored: Entries, history: History, expired: Mapping[int, int]) -> None:
    """The log recognises the last batches of each producer, takes its next one, and refuses gaps and old epochs.

    `expired` has the offsets below which the log may have forgotten some producers.
    """
    for known in log.producers.producers.values():
        for remembered in known.batches:
            entry = history.at(remembered.base_offset)
            if entry is None or entry.batch.producer_id != known.producer_id:
                fail(f"the log remembers {remembered}, which it does not have", Guarantee.IDEMPOTENCE)
    for producer_id, last in history.last_of.items():
        known_from = max(history.known_from, expired.get(producer_id, 0))
        if last.base < known_from or (last.end > log.start_offset and not stored.has(last)):
            continue
        batches = history.batches_of(producer_id)[-_IN_FLIGHT:]
        for entry in batches:
            if entry.base >= known_from and (entry is batches[-1] or stored.has(entry)):
                answer = log.producers.check(entry.batch)
                if not isinstance(answer, ProducerBatch) or answer.base_offset != entry.base:
                    fail(f"a retry of the batch at offset {entry.base} gets {answer!r}", Guarantee.IDEMPOTENCE)
        if batches and batches[-1].base >= known_from:
            _check_next_batches(log, batches[-1])
        _check_markers(log, last)


def _check_next_batches(log: Log, last: Entry) -> None:
    following = last.batch.last_sequence + 1
    for more_epochs, sequence, expected in (
        (0, following, ErrorCode.NONE),
        (0, following + 1, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER),
        (-1, following, ErrorCode.INVALID_PRODUCER_EPOCH),
        (1, 0, ErrorCode.NONE),
        (1, max(following & MAX_SEQUENCE, 1), ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER),
    ):
        batch = copy(last.batch)
        batch.producer_epoch += more_epochs
        batch.base_sequence = sequence & MAX_SEQUENCE
        if (answer := log.producers.check(batch)) != expected:
            what = f"sequence {batch.base_sequence} of epoch {batch.producer_epoch}"
            fail(f"after the batch at offset {last.base}, {what} gets {answer!r}", Guarantee.IDEMPOTENCE)


def _check_markers(log: Log, last: Entry) -> None:
    """In a history, the epoch of a coordinator is the leader epoch of its marker."""
    batch = last.batch
    cases = [(-1, last.epoch, ErrorCode.INVALID_PRODUCER_EPOCH), (0, last.epoch, None), (1, last.epoch, None)]
    if batch.is_control and last.epoch:
        cases.append((0, last.epoch - 1, ErrorCode.TRANSACTION_COORDINATOR_FENCED))
    for more_epochs, coordinator_epoch, expected in cases:
        epoch, marker = batch.producer_epoch + more_epochs, EndMarker(ControlType.ABORT, coordinator_epoch)
        answer = log.producers.check_marker(batch.producer_id, epoch, marker, new_epoch=False, without=frozenset())
        if answer != expected:
            what = f"a marker of epoch {epoch} from coordinator {coordinator_epoch}"
            fail(f"after the batch at offset {last.base}, {what} gets {answer!r}", Guarantee.FENCED_PRODUCER)
