"""Two replicas roll and compact the same batches, each by itself, and one repairs its damage from the other.

* After a repair, a consumer gets the newest committed value of each key, and no deleted key returns. Without compaction, all is as before.
* A replica that is silent, behind, of another history, without these records or sends wrong bytes repairs nothing, and the damage stays reported.
* An operator gives up only the damaged offsets, and each transaction keeps its outcome.
"""

from functools import partial

import pytest

from support.broker.runtime import FakeRuntime
from support.broker.whole_broker import WholeBroker
from support.draws import drawn
from support.sizes import size
from support.storage.log_history import History
from support.storage.logs import compact_some
from support.storage.memory_disk import MemoryDisk
from tautolog.common.steps import finish
from tautolog.core.log.checkpoints import checkpoint
from tautolog.core.log.config import LogConfig
from tautolog.core.log.segments.segment import CLEANED
from tautolog.core.log.watch import Watch
from tautolog.core.partition.partition import Partition
from tautolog.core.repair import copies, repairs, scrubber
from tautolog.core.runtime.node import Answer, Failure, FailureKind
from tautolog.invariants.logs import Entry
from tautolog.protocol.records.batch import HEADER_SIZE, assign, batches, parse
from tautolog.protocol.records.control import ControlType, EndMarker, build_end_marker
from tautolog.protocol.records.record import build

BATCHES = 10
REPAIRED_MS = repairs.PAUSE_MS[1] + 5000


class RepairingNode(FakeRuntime):
    """The repairs of broker 1. Broker 2 answers from `source`, or not at all without one. Broker 3 never answers."""

    def __init__(self, draws, settings):
        super().__init__(draws, settings, storage=MemoryDisk())
        self.draws, self.disk, self.watch, self.partitions = draws, self.storage, Watch(), {}
        self.source, self.spoils_answers, self.callee, self.sync_ms = None, False, self.give_copy, 2
        self.register(2)
        self.register(3)
        self.repairs = repairs.Repairs(self, self.metadata, self.config, self.partitions, self.watch)

    def add(self, log, index=0):
        partition = self.partitions["events", index] = Partition(
            "events", bytes(16), index, log, node_id=1, report=self.report
        )
        partition.isr = partition.replicas = self.draws.pick([[1, 2], [3, 1, 2]])

    def give_copy(self, call):
        if self.source is None or call.to[1] != 2:
            return Failure(FailureKind.UNREACHABLE)
        partition = Partition("events", bytes(16), 0, self.source, node_id=2, report=self.report)
        answer = finish(copies.answering(self.disk, call.body, lambda *_: partition))
        part = answer.responses[0].partitions[0]
        if self.spoils_answers and part.records:
            part.records = bytes(byte ^ (at == 20) for at, byte in enumerate(part.records))
        return Answer(17, answer)


class TwoReplicas(RepairingNode):
    def __init__(self, draws, trouble="", *, compacts):
        super().__init__(draws, {})
        self.trouble, self.compacts = trouble, compacts
        # Such a segment is written again in several pieces.
        self.is_large = trouble == "lost" and draws.choose("one large segment", [False, True])
        self.history = History(0, 0)
        self.own, self.other = self.open("own", self.watch), self.open("other", Watch())
        self.wrong = self.open("wrong", Watch())

    def open(self, folder, watch):
        config = LogConfig(
            cleanup_policy=("compact",) if self.compacts else ("delete",),
            segment_bytes=1 << 20
            if self.is_large
            else self.draws.choose(f"segment.bytes of {folder}", [400, 700, 1500]),
            index_interval_bytes=self.draws.pick([0, 4096]),
            delete_retention_ms=0,
            min_cleanable_dirty_ratio=0,
        )
        return self.open_log(folder, config, watch=watch)

    def prepare(self):
        self.fill()
        self.add(self.own)
        self.disk.sync_all()
        return _entries(self.own), dict(self.disk.files)

    def change_log(self, before):
        """A file loses its end. Then the start moves into damage, and a truncation takes damage away while its copy is on the way."""
        segment = self.own.segments[0]
        if self.own.repair.may_replace(segment):
            self.disk.truncate(segment.log_path, self.draws.below(segment.size))
            self.reopen()
            self.own.integrity.suspect(self.own.segments[1].base_offset - 1)
            self.repair(before)
        own, last = self.own, before[-1]
        self.disk.rot(own.segments[0].log_path, HEADER_SIZE)
        own.retention.delete_before(before[0].end - 1)
        own.integrity.suspect(own.start_offset)
        self.repair(before)
        self.disk.rot(own.segments[-1].log_path, own.segments[-1].size - 1)
        own.integrity.suspect(last.base)
        self.answer_ms = 50
        self.run(20)
        data = build([(b"z", b"?" * 400)], timestamp=self.now.wall_ms)
        assign(data, parse(data), last.base, last.epoch)
        own.truncate(last.base, partial(own.append, data, [parse(data)], self.now))
        self.repair([*before[:-1], Entry(parse(data), data, "", 0)])

    def refuse_copy(self):
        self.spoils_answers = self.trouble == "wrong bytes"
        self.source = None if self.trouble in {"silent", "lost"} else self.other if self.spoils_answers else self.wrong
        self.run(1000)
        assert len(self.problems.now()) == 1, f"the problems with a copy that is {self.trouble}"
        if self.trouble == "silent":
            self.reopen()
            self.run(4 * repairs.PAUSE_MS[1])
            assert len(self.problems.now()) == 1, "the problems of a damaged log that is opened again"

    def reopen(self):
        self.draws.step("open the log again")
        self.own.abandon()
        self.own = self.open("own", self.watch)
        self.add(self.own)
        assert self.own.end_offset == self.history.end, "the end after a start"

    def repair(self, before):
        self.draws.step("repair")
        self.run(REPAIRED_MS)
        self.disk.fails_in, own = 0, self.own
        assert [one.text for one in self.problems.now()] == [], "the problems after a repair"
        found = (
            own.repair.in_progress,
            self.next_wake(),
            [name for name in self.disk.list("own") if name.endswith(CLEANED)],
        )
        assert found == (False, None, []), "what a repair leaves (its lock, a timer, files)"
        assert self.compacts or [one.data for one in _entries(own)] == [one.data for one in before], (
            "a repair changes the batches of a log without compaction"
        )
        self.check_values()

    def fill(self):
        """The last batches have other keys, so that they do not hide a wrong value among the earlier ones."""
        draws, history, epoch = self.draws, self.history, 0
        producers = draws.choose("producers", [[-1], [-1, 1], [1, 2], [1, 2, 0]])
        while len(history.entries) < BATCHES or history.open:
            producer_id = draws.pick(producers if len(history.entries) < BATCHES else list(history.open))
            epoch += draws.below(8) == 7
            self.append(
                history.write(draws.noise, producer_id, offset=history.end, epoch=epoch, now_ms=self.now.wall_ms)
            )
        self.append_value(b"y", 270_000 if self.is_large else 400)
        self.append_value(b"z", 400)
        if self.trouble == "deleted":
            self.wrong.retention.delete_before(history.entries[-1].base)
        rounds = draws.choose(
            "rounds of the two cleaners", [(0, 4), (4, 0), (0, 4), (4, 0), (1, 4), (4, 1), (0, 1), (1, 1)]
        )
        for log, count in zip((self.own, self.other), rounds, strict=True):
            log.local.high_watermark = log.end_offset
            if self.compacts or self.trouble != "silent":  # otherwise the repair must protect the log from a start
                log.checkpoints.begin()
            self.run(5)
            for _ in range(count * self.compacts):
                self.clean(log)

    def append_value(self, key, size):
        self._add(build([(key, b"." * size)], timestamp=self.now.wall_ms))

    def _add(self, data):
        history = self.history
        assign(data, parse(data), history.end, max(self.own.epochs.latest, 0))
        history.add(entry := Entry(parse(data), data, "", 0))
        history.end = entry.end
        self.append(entry)

    def append(self, entry):
        keys = [(one.key, "deleted" if one.value is None else "set") for one in entry.records]
        self.draws.step(
            f"producer {entry.batch.producer_id} writes {'a marker' if entry.batch.is_control else keys} at {entry.base}"
        )
        for log in (self.own, self.other):
            log.append(entry.data, [entry.batch], self.now)
        if self.trouble in {"other history", "deleted"}:
            data = bytearray(entry.data)
            assign(data, parse(data), entry.base, entry.epoch + 100 * (self.trouble != "deleted"))
            self.wrong.append(data, [parse(data)], self.now)
            self.wrong.local.high_watermark = entry.end

    def clean(self, log):
        """The cleaner needs new records for a round, but old tombstones and markers go only in a later one."""
        log.compaction.clean_again_from(0)
        while compact_some(log, self.now):
            self.run(3)
        self.run(3)

    def stored(self):
        return [
            (segment.log_path, batch)
            for segment in self.own.segments
            for batch in batches(bytes(self.storage.read(segment.log_path, 0, segment.size)))
        ]

    def spoil(self):
        """Return the base offsets of the damaged batches."""
        draws, own = self.draws, self.own
        self.disk.sync_all()
        stored = self.stored()
        stored = stored[:-1] if self.trouble == "deleted" else stored
        places = {draws.below(len(stored)) for _ in range(draws.pick([1, 2, 4]))}
        if draws.below(3) == 2:  # several ranges in one segment, with intact batches between them
            places = set(range(len(stored))[draws.below(2) :: draws.between(2, 3)]) or places
        if self.trouble == "lost":
            places.update(at for at, (_, batch) in enumerate(stored) if batch.is_control)
        elif draws.below(3) == 2:  # the last tombstone of a key decides whether it is deleted
            newest = {record.key: (record, one.base) for one in _entries(own) for record in one.records}
            bases = {base for record, base in newest.values() if record.value is None}
            places = {at for at, (_, batch) in enumerate(stored) if batch.base_offset in bases} or places
        chosen = [stored[at] for at in sorted(places)]
        for path, batch in chosen:
            position = batch.position + draws.pick([16, 18, max(batch.size - 2, HEADER_SIZE - 1)])
            if not self.compacts and not self.trouble and draws.below(3) == 2:
                draws.step(f"the batch at offset {batch.base_offset} gets a bad sector")
                self.disk.bad_sectors.add((path, position))
            else:
                draws.step(f"byte {position - batch.position} of the batch at offset {batch.base_offset} changes")
                self.disk.rot(path, position, 8)
            self.after(
                0 if self.trouble else draws.pick([0, 0, 2, 5]), partial(own.integrity.suspect, batch.base_offset)
            )
        self.disk.sync_all()
        return [batch.base_offset for _, batch in chosen]

    def check_values(self):
        history, entries = self.history, _entries(self.own)
        found = values(entries, lambda one: self.own.producers.was_aborted(one.batch))
        expected = values(history.entries, lambda one: getattr(history.transaction_at.get(one.base), "aborted", False))
        assert found == expected, "the offset of the value of each key"
        clean = [
            one
            for entry in entries
            if entry.end <= self.own.local.cleaned_to and not entry.batch.is_control
            for one in entry.records
        ]
        assert len(clean) == len({one.key for one in clean}), "the number of cleaned records"
        bases = {one.base for one in entries}
        for entry in entries:
            marker = getattr(history.transaction_at.get(entry.base), "marker", None)
            assert marker is None or not entry.batch.record_count or marker.base in bases, (
                f"offset {entry.base} has returned without its marker"
            )

    def give_up(self, ranges):
        self.draws.step(f"the operator gives up {ranges}")
        self.config.change(for_all={}, for_this={repairs.DISCARD: ranges})

    def discard(self, before, damaged):
        lost = {offset for one in self.own.integrity.unrepaired for offset in range(one.start.offset, one.end.offset)}
        (problem,) = self.problems.now()
        self.give_up(",".join([*problem.advice.rpartition("=")[2].split(",")[1:], "events-0:0-1000"]))
        self.run(3000)
        assert self.problems.now() == [problem], "the problems after a wrong or incomplete order"
        for _ in damaged:
            for problem in self.problems.now():
                self.give_up(problem.advice.rpartition("=")[2])
                self.run(REPAIRED_MS)
        assert self.problems.now() == [], "the problems after the advice"
        left = [entry for entry in _entries(self.own) if entry.batch.record_count]
        found = [entry.base for entry in left if not (entry.base in lost and entry.batch.is_control and entry.commits)]
        expected = [one.base for one in before if one.base not in lost or (one.batch.is_control and not one.commits)]
        assert found == expected, "the batches that an operator has not given up"
        for entry in (entry for entry in left if entry.batch.is_transactional and not entry.batch.is_control):
            assert _next_outcome(left, entry) == _next_outcome(before, entry), f"the outcome of offset {entry.base}"
        self.disk.remove(f"own/{checkpoint.FILE}")  # a whole scan must not take the gaps for a loss
        self.reopen()


def _entries(log):
    return [Entry(batch, chunk, "", 0) for batch, chunk in log.reader.batches(0)]


def _next_outcome(entries, entry):
    """Whether the next marker of this batch's producer commits. None if there is none."""
    own = (other for other in entries if other.batch.producer_id == entry.batch.producer_id)
    return next((other.commits for other in own if other.base > entry.base and other.batch.is_control), None)


def values(entries, is_aborted):
    visible = (entry for entry in entries if not (entry.batch.is_control or is_aborted(entry)))
    newest = {record.key: record for entry in visible for record in entry.records}
    return {key: record.offset for key, record in newest.items() if key is not None and record.value is not None}


MERGED = (
    (1, (b"replaced", b"1")),
    (2, (b"aborted", b"1")),
    (-1, (b"returns", b"1")),
    (-1, (b"deleted", b"1")),
    (1, ControlType.COMMIT),
    (2, ControlType.ABORT),
    (-1, (b"returns", None)),
    (-1, (b"deleted", None)),
    (-1, (b"returns", b"2")),
    (1, (b"replaced", b"2")),
    (2, (b"returns", None)),
    (1, ControlType.COMMIT),
    (2, ControlType.ABORT),
)
"""The producer and the content of the batch at each even offset. The odd ones have keys of their own, so the cleaner keeps them."""
DAMAGED = ({1}, {5, 16}, {7}, {14}, {8}, {0, 10}, {12, 17}, {2 * len(MERGED) + 2})
"""Sets of offsets. A damaged range also covers the removed offsets beside it."""


class UnequalReplicas(TwoReplicas):
    """One replica has removed all that it may, and the other one nothing."""

    def write_and_clean(self, cleaned, segment_bytes):
        logs, wall_ms = (self.own, self.other), self.now.wall_ms
        for log in logs:
            log.local.config = log.config._replace(cleanup_policy=("compact",), segment_bytes=segment_bytes)
        for sequence, (producer_id, content) in enumerate(MERGED):
            producer = {"producer_id": producer_id, "producer_epoch": min(producer_id, 0)}
            if isinstance(content, ControlType):
                self._add(build_end_marker(EndMarker(content, 0), timestamp=wall_ms, **producer))
            else:
                self._add(
                    build(
                        [content], timestamp=wall_ms, base_sequence=sequence, transactional=producer_id > 0, **producer
                    )
                )
            self.append_value(b"%d" % sequence, 1)
        self.append_value(b"beside", 1)
        self.append_value(b"before", 1)
        self._add(build([(b"beside", None), (b"stays", b"1")], timestamp=wall_ms))  # its batch outlives the tombstone
        self.append_value(b"last", 1)
        for log in logs:
            log.local.roll(self.now)
            log.local.high_watermark = log.end_offset
            log.checkpoints.begin()
        self.run(5)
        for _ in range(4):
            self.clean(self.own if cleaned == "own" else self.other)


@pytest.mark.slow
@pytest.mark.parametrize("policy", ["delete", "compact"])
@drawn(size(20, 800))
def test_repair_keeps_the_newest_value_of_each_key(policy, draws):
    trouble = draws.choose(
        "the first copy", ["", "silent", "", "behind", "", "other history", "", "wrong bytes", "deleted"]
    )
    node = TwoReplicas(draws, trouble, compacts=policy == "compact")
    before, files = node.prepare()
    node.spoil()
    if trouble:
        node.refuse_copy()
    node.source, node.spoils_answers = node.other, False
    node.repair(before)
    node.spoil()
    node.repair(before)
    draws.step("power cut")
    node.disk.power_cut()
    node.reopen()
    node.check_values()
    if policy == "delete":
        node.change_log(before)
    else:  # the logs cost more than their repair, so they are used again
        draws.step("the first files return")
        node.disk.files = files
        node.reopen()
        node.spoil()
        node.disk.fails_in = draws.choose("the write of the repair that fails (0: none)", range(8))
        node.repair(before)


@drawn(size(8, 500))
def test_operator_gives_up_only_the_damaged_offsets(draws):
    node = TwoReplicas(draws, "lost", compacts=False)
    before, _ = node.prepare()
    damaged = node.spoil()
    node.refuse_copy()
    node.discard(before, damaged)


@pytest.mark.parametrize("segment_bytes", [2000, 500])
@pytest.mark.parametrize("cleaned", ["own", "other"])
@drawn(size(1, 50))
def test_new_copy_neither_loses_a_value_nor_brings_a_deleted_key_back(cleaned, segment_bytes, draws):
    """This history has each kind of record that a mix of both logs would bring back or lose. Random ones rarely do."""
    node = UnequalReplicas(draws, compacts=True)
    node.write_and_clean(cleaned, segment_bytes)
    node.source, files = node.other, dict(node.disk.files)
    for offsets in DAMAGED:
        node.disk.files = dict(files)
        node.reopen()
        draws.step(f"the offsets {offsets} are damaged")
        for path, batch in node.stored():
            if batch.base_offset in offsets:
                node.disk.rot(path, batch.position + 18)
                node.own.integrity.suspect(batch.base_offset)
        node.repair([])


@drawn(size(2, 200))
def test_each_pass_of_the_background_check_repairs_all_logs(draws):
    """There are more partitions than repairs at once, and they are still being opened when the first pass is due."""
    interval_ms, history = 20_000, History(0, 0)
    settings = {scrubber.RATE: draws.choose("bytes per second", [100_000, 1 << 30]), scrubber.INTERVAL: interval_ms}
    node = RepairingNode(draws, settings | {"process.roles": "broker", "log.initial.task.delay.ms": 0})
    for _ in range(5):
        history.write(draws.noise, -1, offset=history.end, epoch=0, now_ms=node.now.wall_ms)

    def filled(folder, watch):
        log = node.open_log(folder, LogConfig(index_interval_bytes=0), watch=watch)
        for place, entry in enumerate(history.entries):
            log.append(entry.data, [entry.batch], node.now)
            if place == 2:
                log.local.roll(node.now)
        log.local.high_watermark = log.end_offset
        return log

    node.source, node.opening, node.metadata.loaded = filled("other", Watch()), True, True
    scrubber.Scrubber(node, node.metadata, node.config, node, WholeBroker().broker.quorum).start()
    node.run(1000)
    logs = [filled(f"own-{index}", node.watch) for index in range(repairs.AT_ONCE + 1)]
    for index, log in enumerate(logs):
        node.add(log, index)
    node.opening, before = False, dict(node.disk.files)
    for duration_ms in (interval_ms // 2, interval_ms, interval_ms):
        segments = [draws.pick(log.segments) for log in logs]
        for segment in segments:
            position = draws.pick([HEADER_SIZE, segment.size - 1])
            draws.step(f"byte {position} of {segment.log_path} changes")
            node.disk.rot(segment.log_path, position)
        draws.step(f"{duration_ms} ms pass")
        node.run(duration_ms)
        assert [one.log_path for one in segments if node.disk.files[one.log_path] != before[one.log_path]] == []
        assert node.problems.now() == []
    assert node.repairs.found == node.repairs.repaired == 3 * len(logs)
