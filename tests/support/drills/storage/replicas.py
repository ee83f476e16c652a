"""The drill of two replicas: each rolls and compacts the same batches by itself, and one repairs its damage from the other.

* After a repair, a consumer gets the newest committed value of each key, and no deleted key returns. Without compaction, all is as before.
* A replica that is silent, behind, of another history, without these records or sends wrong bytes repairs nothing, and the damage stays reported.
* An operator gives up only the damaged offsets, and an aborted transaction keeps its marker.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from support.drills.expecting import expect, fail
from support.drills.storage.history import History
from support.drills.storage.repairing import RepairingNode
from tautolog.core.log import checkpoint
from tautolog.core.log.compaction import CLEANED
from tautolog.core.log.config import LogConfig
from tautolog.core.log.integrity import Watch
from tautolog.core.log.log import Log
from tautolog.core.repair import repairs
from tautolog.invariants.logs import Entry
from tautolog.protocol.records.batch import HEADER_SIZE, Batch, assign, batches, parse
from tautolog.protocol.records.record import build
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_BATCHES: Final = 10
_REPAIRED_MS: Final = repairs.PAUSE_MS[1] + 5000


class ReplicaDrill(RepairingNode):
    """One drill."""

    def __init__(self, stream: Stream) -> None:
        self._trouble = stream.pick(
            ["", "silent", "", "behind", "", "other history", "", "wrong bytes", "lost", "", "deleted"]
        )
        super().__init__(stream, {})
        self._compacts = self._trouble != "lost" and stream.below(2 if self._trouble == "silent" else 4) > 0
        self._is_large = self._trouble == "lost" and stream.below(2) == 0
        """Whether the log has one segment, which is written again in several pieces."""
        self._history = History(0, 0)
        self._own, self._other = self._open("own", self.watch), self._open("other", Watch())
        self._wrong = self._open("wrong", Watch())

    def _open(self, folder: str, watch: Watch) -> Log:
        config = LogConfig(
            ("compact",) if self._compacts else ("delete",),
            segment_bytes=1 << 20 if self._is_large else self.stream.pick([400, 700, 1500]),
            index_interval_bytes=self.stream.pick([0, 4096]),
            delete_retention_ms=0,
            min_cleanable_dirty_ratio=0,
        )
        return self.open(folder, config, watch)

    def drill(self) -> None:
        """Raises `CheckFailed`."""
        self._fill()
        self.add(self._own)
        self.disk.sync_all()
        before, files = _entries(self._own), dict(self.disk.files)
        damaged = self._spoil()
        if self._trouble:
            self._refuse_copy()
        if self._trouble == "lost":
            self._discard(before, damaged)
            return
        self.source, self.spoils_answers = self._other, False
        self._repair(before)
        self._spoil()
        self._repair(before)
        self.disk.power_cut()
        self._reopen()
        self._check_values()
        if not self._compacts:
            self._change_log(before)
        else:  # the logs cost more than their repair, so they are used again
            self.disk.files = dict(files)
            self._reopen()
            self._spoil()
            self.disk.fails_in = self.stream.below(8)
            self._repair(before)

    def _change_log(self, before: list[Entry]) -> None:
        """A file loses its end. Then the start moves into damage, and a truncation takes damage away while its copy is on the way."""
        segment = self._own.segments[0]
        if self._own.may_replace(segment):
            self.disk.truncate(segment.log_path, self.stream.below(segment.size))
            self._reopen()
            self._own.integrity.suspect(self._own.segments[1].base_offset - 1)
            self._repair(before)
        own, last = self._own, before[-1]
        self.disk.rot(own.segments[0].log_path, HEADER_SIZE)
        own.delete_before(before[0].end - 1)
        own.integrity.suspect(own.start_offset)
        self._repair(before)
        self.disk.rot(own.segments[-1].log_path, own.segments[-1].size - 1)
        own.integrity.suspect(last.base)
        self.delay_ms = 50
        self.run(20)
        data = build([(b"z", b"?" * 400)], timestamp=self.now.wall_ms)
        assign(data, parse(data), last.base, last.epoch)
        own.truncate(last.base, partial(own.append, data, [parse(data)], self.now))
        self._repair([*before[:-1], Entry(parse(data), data, "", 0)])

    def _refuse_copy(self) -> None:
        self.spoils_answers = self._trouble == "wrong bytes"
        self.source = (
            None if self._trouble in {"silent", "lost"} else self._other if self.spoils_answers else self._wrong
        )
        self.run(1000)
        expect(f"the problems with a copy that is {self._trouble}", len(self.problems.now()), 1, Guarantee.LAST_COPY)
        if self._trouble == "silent":
            self._reopen()
            self.run(4 * repairs.PAUSE_MS[1])
            expect(
                "the problems of a damaged log that is opened again",
                len(self.problems.now()),
                1,
                Guarantee.NO_SILENT_LOSS,
            )

    def _reopen(self) -> None:
        self._own.abandon()
        self._own = self._open("own", self.watch)
        self.add(self._own)
        expect("the end after a start", self._own.end_offset, self._history.end, Guarantee.RESTORED)

    def _repair(self, before: list[Entry]) -> None:
        self.run(_REPAIRED_MS)
        self.disk.fails_in, own = 0, self._own
        expect("the problems after a repair", [one.text for one in self.problems.now()], [], Guarantee.PROGRESS)
        found = own.repairing, self.next_wake(), [name for name in self.disk.list("own") if name.endswith(CLEANED)]
        expect("what a repair leaves (its lock, a timer, files)", found, (False, None, []), Guarantee.PROGRESS)
        if not self._compacts and [one.data for one in _entries(own)] != [one.data for one in before]:
            fail("a repair changes the batches of a log without compaction", Guarantee.REPLICAS_AGREE)
        self._check_values()

    def _fill(self) -> None:
        """The last batches have other keys, so that they do not hide a wrong value among the earlier ones."""
        stream, history, epoch = self.stream, self._history, 0
        producers = stream.pick([[-1], [-1, 1], [1, 2], [1, 2, 0]])
        while len(history.entries) < _BATCHES or history.open:
            producer_id = stream.pick(producers if len(history.entries) < _BATCHES else list(history.open))
            epoch += stream.below(8) == 0
            self._append(history.write(stream, producer_id, offset=history.end, epoch=epoch, now_ms=self.now.wall_ms))
        self._append_value(b"y", 270_000 if self._is_large else 400)
        self._append_value(b"z", 400)
        if self._trouble == "deleted":
            self._wrong.delete_before(history.entries[-1].base)
        rounds = stream.pick([(0, 4), (4, 0), (0, 4), (4, 0), (1, 4), (4, 1), (0, 1), (1, 1)])
        for log, count in zip((self._own, self._other), rounds, strict=True):
            log.high_watermark = log.end_offset
            if self._compacts or self._trouble != "silent":  # otherwise the repair must protect the log from a start
                log.checkpoint()
            self.run(5)
            for _ in range(count * self._compacts):
                self._clean(log)

    def _append_value(self, key: bytes, size: int) -> None:
        self._add(build([(key, b"." * size)], timestamp=self.now.wall_ms))

    def _add(self, data: bytearray) -> None:
        history = self._history
        assign(data, parse(data), history.end, max(self._own.epochs.latest, 0))
        history.add(entry := Entry(parse(data), data, "", 0))
        history.end = entry.end
        self._append(entry)

    def _append(self, entry: Entry) -> None:
        for log in (self._own, self._other):
            log.append(entry.data, [entry.batch], self.now)
        if self._trouble in {"other history", "deleted"}:
            data = bytearray(entry.data)
            assign(data, parse(data), entry.base, entry.epoch + 100 * (self._trouble != "deleted"))
            self._wrong.append(data, [parse(data)], self.now)
            self._wrong.high_watermark = entry.end

    def _clean(self, log: Log) -> None:
        """The cleaner needs new records for a round, but old tombstones and markers go only in a later one."""
        log.clean_again_from(0)
        while log.compact(self.now):
            self.run(3)
        self.run(3)

    def _stored(self) -> list[tuple[str, Batch]]:
        return [
            (segment.log_path, batch)
            for segment in self._own.segments
            for batch in batches(bytes(self.storage.read(segment.log_path, 0, segment.size)))
        ]

    def _spoil(self) -> list[int]:
        """Return the base offsets of the damaged batches."""
        stream, own = self.stream, self._own
        self.disk.sync_all()
        stored = self._stored()
        stored = stored[:-1] if self._trouble == "deleted" else stored
        places = {stream.below(len(stored)) for _ in range(stream.pick([1, 2, 4]))}
        if stream.below(3) == 0:  # several ranges in one segment, with intact batches between them
            places = set(range(len(stored))[stream.below(2) :: stream.between(2, 3)]) or places
        if self._trouble == "lost":
            places.update(at for at, (_, batch) in enumerate(stored) if batch.is_control)
        elif stream.below(3) == 0:  # the last tombstone of a key decides whether it is deleted
            newest = {record.key: (record, one.base) for one in _entries(own) for record in one.records}
            bases = {base for record, base in newest.values() if record.value is None}
            places = {at for at, (_, batch) in enumerate(stored) if batch.base_offset in bases} or places
        chosen = [stored[at] for at in sorted(places)]
        for path, batch in chosen:
            position = batch.position + stream.pick([16, 18, max(batch.size - 2, HEADER_SIZE - 1)])
            if not self._compacts and not self._trouble and stream.below(3) == 0:
                self.disk.bad_sectors.add((path, position))
            else:
                self.disk.rot(path, position, 8)
            self.after(
                0 if self._trouble else stream.pick([0, 0, 2, 5]), partial(own.integrity.suspect, batch.base_offset)
            )
        self.disk.sync_all()
        return [batch.base_offset for _, batch in chosen]

    def _check_values(self) -> None:
        history, entries = self._history, _entries(self._own)
        found = _values(entries, lambda one: self._own.producers.was_aborted(one.batch))
        expected = _values(history.entries, lambda one: getattr(history.transaction_at.get(one.base), "aborted", False))
        expect("the offset of the value of each key", found, expected, Guarantee.COMPACTION)
        clean = [
            one
            for entry in entries
            if entry.end <= self._own.cleaned_to and not entry.batch.is_control
            for one in entry.records
        ]
        expect("the number of cleaned records", len(clean), len({one.key for one in clean}), Guarantee.COMPACTION)
        bases = {one.base for one in entries}
        for entry in entries:
            marker = getattr(history.transaction_at.get(entry.base), "marker", None)
            if marker is not None and entry.batch.record_count and marker.base not in bases:
                fail(f"offset {entry.base} has returned without its marker", Guarantee.ATOMIC_TRANSACTIONS)

    def _discard(self, before: list[Entry], damaged: list[int]) -> None:
        lost = {offset for one in self._own.integrity.unrepaired for offset in range(one.start.offset, one.end.offset)}
        (problem,) = self.problems.now()
        self.discarded = [*problem.advice.rpartition("=")[2].split(",")[1:], "events-0:0-1000"]
        self.run(3000)
        expect("the problems after a wrong or incomplete order", self.problems.now(), [problem], Guarantee.LAST_COPY)
        for _ in damaged:
            for problem in self.problems.now():
                self.discarded = problem.advice.rpartition("=")[2].split(",")
                self.run(_REPAIRED_MS)
        expect("the problems after the advice", self.problems.now(), [], Guarantee.PROGRESS)
        found = [one.base for one in _entries(self._own) if one.batch.record_count]
        expected = [one.base for one in before if one.base not in lost or (one.batch.is_control and not one.commits)]
        expect("the batches that an operator has not given up", found, expected, Guarantee.LAST_COPY)
        self.disk.remove(f"own/{checkpoint.FILE}")  # a whole scan must not take the gaps for a loss
        self._reopen()


def _entries(log: Log) -> list[Entry]:
    return [Entry(batch, chunk, "", 0) for batch, chunk in log.batches(0)]


def _values(entries: list[Entry], is_aborted: Callable[[Entry], bool]) -> dict[bytes, int]:
    visible = (entry for entry in entries if not (entry.batch.is_control or is_aborted(entry)))
    newest = {record.key: record for entry in visible for record in entry.records}
    return {key: record.offset for key, record in newest.items() if key is not None and record.value is not None}
