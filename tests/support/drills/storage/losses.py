"""Compares the batches in the files of a log with its history. Only the cleaner may change them, and only in some ways."""

from __future__ import annotations

from collections.abc import Mapping

from support.drills.storage.drill import fail
from support.drills.storage.history import History
from tautolog.core.log.log import Log
from tautolog.invariants.logs import Entries, Entry
from tautolog.protocol.records.batch import check
from tautolog.protocol.records.record import Record
from tautolog.sim.guarantees import Guarantee


class Losses:
    """Judges each missing record once, because the reason for its removal may be deleted later."""

    def __init__(self, expired: Mapping[int, int]) -> None:
        self.now_ms = 0
        self.began_ms = 0
        """The time at which the last round of the cleaner has begun."""
        self.committed = 0
        """The highest offset that the log has had as its high watermark."""
        self.in_sync = False
        """What the last round of the cleaner was told about the other replicas."""
        self._expired = expired
        self._allowed: set[tuple[Entry, int]] = set()
        """The offsets of the removed records of each batch, and -1 for the whole batch."""
        self._horizons: dict[Entry, int] = {}

    def check(self, log: Log, stored: Entries, history: History) -> None:
        """Raise `CheckFailed` unless the `stored` batches are a correct rest of the history."""
        start, changed = log.start_offset, False
        for entry in stored.between(start, log.end_offset):
            if not history.has(entry):
                fail(f"the log has a batch at offset {entry.base} that it should not have", Guarantee.REPLICAS_AGREE)
        for old in history.between(start, log.end_offset):
            new = stored.at(old.base)
            if new is None or new.data != old.data:
                if not log.config.compacts:
                    fail(f"the batch at offset {old.base} is missing or changed", Guarantee.RECORDS_SURVIVE)
                changed = True
                self._check_batch(log, old, new, history)
        if changed:
            self._check_remains(start, stored, history)

    def _check_batch(self, log: Log, old: Entry, new: Entry | None, history: History) -> None:
        kept = [] if new is None else new.records
        if new is None:
            self._check_removal(old, history)
        elif _identity(old) != _identity(new) or not check(new.data, 0, new.batch):
            fail(f"the cleaner changes the header of the batch at offset {old.base}", Guarantee.COMPACTION)
        elif any(record not in old.records for record in kept):
            fail(f"the cleaner changes a record of the batch at offset {old.base}", Guarantee.COMPACTION)
        for record in old.records:
            if record not in kept and record.offset >= log.start_offset and (old, record.offset) not in self._allowed:
                if why := self._why_needed(log, old, record, history):
                    fail(f"the cleaner removes offset {record.offset}, {why}", Guarantee.COMPACTION)
                self._allowed.add((old, record.offset))
        if new is not None and (horizon := new.batch.delete_horizon_ms) is not None:
            if old not in self._horizons and horizon < self.began_ms + log.config.delete_retention_ms:
                fail(f"the batch at offset {old.base} does not stay for delete.retention.ms", Guarantee.COMPACTION)
            self._horizons[old] = horizon

    def _check_removal(self, old: Entry, history: History) -> None:
        producer_id = old.batch.producer_id
        if producer_id >= 0 and (old, -1) not in self._allowed:
            last = (history.batches_of(producer_id) or [history.last_of[producer_id]])[-1]
            if old is last and old.base >= max(history.known_from, self._expired.get(producer_id, 0)):
                fail(f"the cleaner removes offset {old.base}, the last batch of its producer", Guarantee.IDEMPOTENCE)
            self._allowed.add((old, -1))

    def _why_needed(self, log: Log, old: Entry, record: Record, history: History) -> str:
        transaction, horizon = history.transaction_at.get(old.base), self._horizons.get(old)
        if old.end > self.committed or (transaction is not None and transaction.marker is None):
            return "which is not committed"
        if self.now_ms - record.timestamp < log.config.min_compaction_lag_ms:
            return "which is younger than min.compaction.lag.ms"
        if not old.batch.is_control:
            if record.key is None or (transaction is not None and transaction.aborted):
                return ""
            later = (entry for entry in history.between(old.base, self.committed) if _counts(entry, history))
            if any(one.key == record.key and one.offset > record.offset for entry in later for one in entry.records):
                return ""
            if record.value is not None:
                return "which has the newest committed value of its key"
        if horizon is None or horizon > self.now_ms:
            return "a tombstone or a marker, before delete.retention.ms has passed"
        return "" if self.in_sync else "a tombstone or a marker, while a replica is not in sync"

    def _check_remains(self, start: int, stored: Entries, history: History) -> None:
        """Nothing stays that a removed marker or a removed tombstone has cancelled."""
        kept = {record.offset for entry in stored.entries for record in entry.records if record.offset >= start}
        oldest: dict[bytes | None, int] = {}
        for entry in history.between(start, history.end):
            marker = getattr(history.transaction_at.get(entry.base), "marker", None)
            if marker is not None and marker.base not in kept and stored.has(entry):
                fail(f"the marker at offset {marker.base} is gone, but not offset {entry.base}", Guarantee.COMPACTION)
            for record in entry.records if _counts(entry, history) else ():
                if record.offset in kept:
                    oldest.setdefault(record.key, record.offset)
                elif record.value is None and record.key is not None and record.key in oldest:
                    later = (one for other in stored.between(entry.base, history.end) for one in other.records)
                    if not any(one.key == record.key and one.offset > record.offset for one in later):
                        text = f"the tombstone at offset {record.offset} is gone, but not offset {oldest[record.key]}"
                        fail(text, Guarantee.COMPACTION)


def check_clean_part(start: int, cleaned_to: int, stored: Entries, history: History) -> None:
    """Below the offset that the cleaner has reached, each key is there once, and no record is aborted."""
    keys: dict[bytes | None, int] = {}
    for entry in stored.between(start, cleaned_to):
        for record in () if entry.batch.is_control else entry.records:
            if record.offset >= max(start, history.known_from) and (
                keys.setdefault(record.key, record.offset) != record.offset or not _counts(entry, history, or_open=True)
            ):
                text = f"the cleaner has reached offset {cleaned_to}, but offset {record.offset} is aborted or repeats a key"
                fail(text, Guarantee.PROGRESS)


def _counts(entry: Entry, history: History, *, or_open: bool = False) -> bool:
    """Whether a consumer gets the records of a batch."""
    transaction = history.transaction_at.get(entry.base)
    if transaction is None:
        return True
    return not (entry.batch.is_control or transaction.aborted) and (or_open or transaction.marker is not None)


def _identity(entry: Entry) -> tuple[object, ...]:
    batch = entry.batch
    producer = batch.producer_id, batch.producer_epoch, batch.base_sequence
    return entry.end, entry.epoch, producer, batch.is_transactional, batch.is_control
