"""Asks a log what a broker asks it, and compares the answers with its `stored` batches and its history."""

from copy import copy
from typing import NamedTuple

import pytest

from tautolog.common.steps import finish
from tautolog.core.log.producers.states import ProducerBatch, ProducerStates
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.records.batch import MAX_SEQUENCE
from tautolog.protocol.records.control import ControlType, EndMarker

IN_FLIGHT = 5


class Read(NamedTuple):
    """The arguments of `LogReader.read`."""

    offset: int
    max_bytes: int
    end_offset: int
    at_least_one: bool


def check_read(log, stored, read):
    """A read gets the next whole batches within its limits, and at least one if that fits."""
    data = log.reader.read(read.offset, read.max_bytes, read.end_offset, at_least_one=read.at_least_one)
    expected, sent, size = stored.between(read.offset, read.end_offset), 0, 0
    while sent < len(expected) and size < len(data):
        size += len(expected[sent].data)
        sent += 1
    assert bytes(data) == b"".join(entry.data for entry in expected[:sent]), (
        f"{read} gets bytes that are not the next batches"
    )
    assert size <= read.max_bytes or (read.at_least_one and sent == 1), f"{read} gets {size} bytes"
    assert not expected or sent or (not read.at_least_one and len(expected[0].data) > read.max_bytes), (
        f"{read} gets nothing, although there are records"
    )
    following = stored.between(expected[sent - 1].end, log.end_offset) if sent else []
    assert not sent or expected[sent - 1].end <= log.reader.read_end <= (
        following[0].base if following else log.end_offset
    ), f"{read} ends at offset {expected[sent - 1].end}, but the log says {log.reader.read_end}"
    return data


def check_search(log, stored, timestamp):
    """A search finds the first record at or after a time, or the first one with the largest timestamp."""
    records = [
        (record.timestamp, record.offset, entry.epoch)
        for entry in stored.entries
        for record in entry.records
        if record.offset >= log.start_offset
    ]
    least = max(records, default=(0,))[0] if timestamp is None else timestamp
    expected = next((record for record in records if record[0] >= least), None)
    found = finish(log.reader.searching(None)) if timestamp is None else finish(log.reader.searching(timestamp))
    assert found == expected, f"a search for the timestamp {timestamp} finds {found}, and not {expected}"


def check_epochs(log, stored):
    """The log knows the epoch of each batch, and an epoch ends between its last batch and the next one."""
    entries = stored.between(log.start_offset, log.end_offset)
    for entry in entries:
        assert (epoch := log.epochs.epoch_at(max(entry.base, log.start_offset))) == entry.epoch, (
            f"offset {entry.base} has epoch {entry.epoch}, but the log says {epoch}"
        )
    assert not any(start > log.end_offset for _, start in log.epochs.entries), (
        f"the log ends at {log.end_offset}, but has the epochs {log.epochs.entries}"
    )
    for asked in range(entries[0].epoch, entries[-1].epoch + 1) if entries else ():
        last = [entry for entry in entries if entry.epoch <= asked][-1]
        highest = next((entry.base for entry in entries if entry.epoch > asked), log.end_offset)
        epoch, end = log.local.end_offset_for_epoch(asked)
        if not (last.end <= end <= highest and last.epoch <= epoch <= asked) or (
            epoch > last.epoch and epoch not in dict(log.epochs.entries)
        ):
            text = f"the log says that epoch {epoch} ends at {end}"
            pytest.fail(f"the last epoch up to {asked} is {last.epoch} until {last.end}, but {text}")


def check_transactions(log, stored, history, loaded_to):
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
            pytest.fail(f"the batch at offset {entry.base} {told}")
        if transaction.is_open(max(log.high_watermark, loaded_to)):
            highest = min(highest, entry.base)
    lowest, stable = history.stable_offset(log.high_watermark), states.last_stable_offset(log.high_watermark)
    assert lowest <= stable <= highest, f"the last stable offset is {stable}, and not {lowest} to {highest}"


def check_snapshot(log):
    """A snapshot of the producers has the aborted transactions that readers get now. Only a later restart would miss them."""
    loaded, span = ProducerStates(), (log.start_offset, log.end_offset)
    loaded.load(log.producers.encode())
    live, stored = (sorted(states.aborted_between(*span)) for states in (log.producers, loaded))
    assert live == stored, f"the aborted transactions are {live}, but {stored} after a load from a snapshot"


def check_producers(log, stored, history, expired):
    """The log recognises the last batches of each producer, takes its next one, and refuses gaps and old epochs.

    `expired` has the offsets below which the log may have forgotten some producers.
    """
    for known in log.producers.producers.values():
        for remembered in known.batches:
            entry = history.at(remembered.base_offset)
            assert entry is not None, f"the log remembers {remembered}, which it does not have"
            assert entry.batch.producer_id == known.producer_id, (
                f"the log remembers {remembered}, which it does not have"
            )
    for producer_id, last in history.last_of.items():
        known_from = max(history.known_from, expired.get(producer_id, 0))
        if last.base < known_from or (last.end > log.start_offset and not stored.has(last)):
            continue
        batches = history.batches_of(producer_id)[-IN_FLIGHT:]
        for entry in batches:
            if entry.base >= known_from and (entry is batches[-1] or stored.has(entry)):
                answer = log.producers.check(entry.batch)
                assert isinstance(answer, ProducerBatch), f"a retry of the batch at offset {entry.base} gets {answer!r}"
                assert answer.base_offset == entry.base, f"a retry of the batch at offset {entry.base} gets {answer!r}"
        if batches and batches[-1].base >= known_from:
            check_next_batches(log, batches[-1])
        check_markers(log, last)


def check_next_batches(log, last):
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
            pytest.fail(f"after the batch at offset {last.base}, {what} gets {answer!r}")


def check_markers(log, last):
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
            pytest.fail(f"after the batch at offset {last.base}, {what} gets {answer!r}")
