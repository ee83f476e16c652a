"""The drill of two replicas: each rolls and compacts the same batches by itself, and one repairs its damage from the other.

* After a repair, a consumer gets the newest committed value of each key, and no deleted key returns. Without compaction, all is as before.
* A replica that is silent, behind, of another history or sends wrong bytes repairs nothing, and the damage stays reported.
* An operator gives up only the damaged offsets, and an aborted transaction keeps its marker.
"""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, Final

from tautolog.campaign.swarm.drills.expecting import expect, fail
from tautolog.campaign.swarm.drills.parts.alone import Alone
from tautolog.campaign.swarm.drills.storage.history import History
from tautolog.common.steps import finish
from tautolog.core.log.config import LogConfig
from tautolog.core.log.integrity import Watch
from tautolog.core.log.log import Log
from tautolog.core.remote.segments import RemoteLog
from tautolog.core.repair import copies, repairs
from tautolog.core.runtime.node import Answer, Failure, FailureKind
from tautolog.core.runtime.timers import Action
from tautolog.invariants.logs import Entry
from tautolog.protocol.records.batch import HEADER_SIZE, assign, batches, parse
from tautolog.protocol.records.record import build
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_BATCHES: Final = 10
_REPAIRED_MS: Final = repairs.PAUSE_MS[1] + 5000


class ReplicaDrill(Alone):
    """One drill. It is the runtime of the damaged replica, and its network."""

    def __init__(self, stream: Stream) -> None:
        self._trouble = stream.pick(["", "silent", "", "behind", "", "other history", "", "wrong bytes", "lost"])
        super().__init__(stream, {})
        self._stream = stream
        self._disk: Any = self.storage
        self._compacts = self._trouble != "lost" and stream.below(5) > 0
        self._history, self._watch = History(0, 0), Watch()
        self._own, self._other = self._open("own", self._watch), self._open("other", Watch())
        self._wrong = self._open("wrong", Watch())
        self._discarded: list[str] = []

    def _open(self, folder: str, watch: Watch) -> Log:
        config = LogConfig(
            ("compact",) if self._compacts else ("delete",),
            segment_bytes=self._stream.pick([300, 700]),
            index_interval_bytes=self._stream.pick([0, 4096]),
            delete_retention_ms=0,
            min_cleanable_dirty_ratio=0,
        )
        log = Log(self.storage, folder, config, lambda *_: None, self.when_durable, watch=watch)
        log.open(self.now)
        return log

    def when_durable(self, action: Action, *_: Any, **_options: Any) -> None:
        """See `Runtime.when_durable`."""
        self.after(1, self._disk.sync_all)
        self.after(2, action)

    def call(self, *arguments: Any, **_options: Any) -> None:
        """See `Runtime.call`. The other replica answers."""
        body, then = arguments[-2:]
        if self._trouble in {"silent", "lost"}:
            self.after(10, lambda: then(Failure(FailureKind.UNREACHABLE)))
            return
        source = _partition(self._wrong if self._trouble in {"behind", "other history"} else self._other)
        answer = finish(copies.answering(self.storage, body, lambda *_: source))
        part = answer.responses[0].partitions[0]
        if self._trouble == "wrong bytes" and part.records:
            part.records = bytes(byte ^ (at == 20) for at, byte in enumerate(part.records))
        self.after(1, lambda: then(Answer(17, answer)))

    def drill(self) -> None:
        """Raises `CheckFailed`."""
        own = self._own
        self._fill()
        image = SimpleNamespace(brokers={2: SimpleNamespace(endpoint=lambda _: ("other", 1))})
        metadata: Any = SimpleNamespace(image=image)
        config: Any = SimpleNamespace(get_list=lambda _: self._discarded)
        repairs.Repairs(self, metadata, config, {("events", 0): _partition(own)}, self._watch)
        before, damaged = _entries(own), self._spoil()
        if self._trouble:
            self.run(1000)
            expect(
                f"the problems with a copy that is {self._trouble}", len(self.problems.now()), 1, Guarantee.LAST_COPY
            )
        if self._trouble == "lost":
            self._discard(before, damaged)
            return
        self._trouble = ""
        self.run(_REPAIRED_MS)
        expect("the problems after a repair", [one.text for one in self.problems.now()], [], Guarantee.PROGRESS)
        if not self._compacts and [one.data for one in _entries(own)] != [one.data for one in before]:
            fail("a repair changes the batches of a log without compaction", Guarantee.REPLICAS_AGREE)
        self._check_values()
        own.abandon()
        self._own = self._open("own", Watch())
        expect("the end after a repair and a start", self._own.end_offset, self._history.end, Guarantee.RESTORED)
        self._check_values()

    def _fill(self) -> None:
        """The last batches have other keys, so that they do not hide a wrong value among the earlier ones."""
        stream, history, epoch = self._stream, self._history, 0
        producers = stream.pick([[-1], [-1, 1], [1, 2], [1, 2, 0]])
        while len(history.entries) < _BATCHES or history.open:
            producer_id = stream.pick(producers if len(history.entries) < _BATCHES else list(history.open))
            epoch += stream.below(8) == 0
            self._append(history.write(stream, producer_id, offset=history.end, epoch=epoch, now_ms=self.now.wall_ms))
        for key in (b"y", b"z"):
            data = bytearray(build([(key, b"." * 400)], timestamp=self.now.wall_ms))
            assign(data, parse(data), history.end, epoch)
            history.add(entry := Entry(parse(data), data, "", 0))
            history.end = entry.end
            self._append(entry)
        rounds = stream.pick([(0, 4), (4, 0), (0, 4), (4, 0), (1, 4), (4, 1), (0, 1), (1, 1)])
        for log, count in zip((self._own, self._other), rounds, strict=True):
            log.high_watermark = log.end_offset
            log.checkpoint()
            self.run(5)
            for _ in range(count * self._compacts):
                self._clean(log)

    def _append(self, entry: Entry) -> None:
        for log in (self._own, self._other):
            log.append(entry.data, [entry.batch], self.now)
        if self._trouble == "other history":
            data = bytearray(entry.data)
            assign(data, parse(data), entry.base, entry.epoch + 100)
            self._wrong.append(data, [parse(data)], self.now)
            self._wrong.high_watermark = entry.end

    def _clean(self, log: Log) -> None:
        """The cleaner needs new records for a round, but old tombstones and markers go only in a later one."""
        log.clean_again_from(0)
        while log.compact(self.now):
            self.run(3)
        self.run(3)

    def _spoil(self) -> list[int]:
        """Return the base offsets of the damaged batches."""
        stream, own = self._stream, self._own
        self._disk.sync_all()
        stored = [
            (segment.log_path, batch)
            for segment in own.segments
            for batch in batches(bytes(self.storage.read(segment.log_path, 0, segment.size)))
        ]
        places = {stream.below(len(stored)) for _ in range(stream.pick([1, 2, 4]))}
        if self._trouble == "lost":
            places.update(at for at, (_, batch) in enumerate(stored) if batch.is_control)
        elif stream.below(2):  # the last tombstone of a key decides whether it is deleted
            newest = {record.key: (record, one.base) for one in _entries(own) for record in one.records}
            bases = {base for record, base in newest.values() if record.value is None}
            places = {at for at, (_, batch) in enumerate(stored) if batch.base_offset in bases} or places
        chosen = [stored[at] for at in sorted(places)]
        for path, batch in chosen:
            self._disk.rot(path, batch.position + stream.pick([16, 18, max(batch.size - 2, HEADER_SIZE - 1)]), 8)
            own.integrity.suspect(batch.base_offset)
        return [batch.base_offset for _, batch in chosen]

    def _check_values(self) -> None:
        history, entries = self._history, _entries(self._own)
        found = _values(entries, lambda one: self._own.producers.was_aborted(one.batch))
        expected = _values(history.entries, lambda one: getattr(history.transaction_at.get(one.base), "aborted", False))
        expect("the offset of the value of each key", found, expected, Guarantee.COMPACTION)
        bases = {one.base for one in entries}
        for entry in entries:
            marker = getattr(history.transaction_at.get(entry.base), "marker", None)
            if marker is not None and entry.batch.record_count and marker.base not in bases:
                fail(f"offset {entry.base} has returned without its marker", Guarantee.ATOMIC_TRANSACTIONS)

    def _discard(self, before: list[Entry], damaged: list[int]) -> None:
        lost = {offset for one in self._own.integrity.unrepaired for offset in range(one.start.offset, one.end.offset)}
        for _ in damaged:
            for problem in self.problems.now():
                self._discarded = problem.advice.rpartition("=")[2].split(",")
                self.run(_REPAIRED_MS)
        expect("the problems after the advice", self.problems.now(), [], Guarantee.PROGRESS)
        found = [one.base for one in _entries(self._own) if one.batch.record_count]
        expected = [one.base for one in before if one.base not in lost or (one.batch.is_control and not one.commits)]
        expect("the batches that an operator has not given up", found, expected, Guarantee.LAST_COPY)


def _partition(log: Log) -> Any:
    ids = {"topic": "events", "index": 0, "topic_id": bytes(16), "node_id": 1, "replicas": [1, 2], "isr": [1, 2]}
    end = log.end_offset
    return SimpleNamespace(log=log, high_watermark=end, last_stable_offset=end, remote=RemoteLog(), **ids)


def _entries(log: Log) -> list[Entry]:
    return [Entry(batch, chunk, "", 0) for batch, chunk in log.batches(0)]


def _values(entries: list[Entry], is_aborted: Callable[[Entry], bool]) -> dict[bytes, int]:
    visible = (entry for entry in entries if not (entry.batch.is_control or is_aborted(entry)))
    newest = {record.key: record for entry in visible for record in entry.records}
    return {key: record.offset for key, record in newest.items() if key is not None and record.value is not None}
