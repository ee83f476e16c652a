"""The drill of the acknowledgements: a broker gets small, long and wide Produce requests and runs, while the drill plays its follower.

* A batch is confirmed with its own offset when it is as safe as `acks` demands, in the epoch of its append: not earlier, and not later.
* Each request gets one answer, each error has its reason, and the batches of a connection keep their order.
* A search by time sees only committed records.
"""

from __future__ import annotations

from itertools import accumulate, takewhile
from typing import Any, Final

import attrs

from support.drills.expecting import expect, fail
from support.drills.requests.known import KnownCluster
from support.drills.requests.placed import place
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.node import Effect, FirstReplies, Peer, Request
from tautolog.core.runtime.ports import Instant
from tautolog.protocol import runs
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.api_keys import PRODUCE
from tautolog.protocol.messages.fetch import FetchPartition
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.records.batch import parse
from tautolog.protocol.records.codecs import Codec, packed
from tautolog.protocol.records.record import build
from tautolog.sim import requests
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.scheduler import EPOCH_WALL_MS
from tautolog.sim.stepped.cluster import SteppedProcess

_TOPIC: Final = "orders"
_TIMEOUT_MS: Final = 60
_WIDE: Final = 4
_LATEST: Final = -1


@attrs.define(eq=False)
class _Batch:
    """Its time is unique. It has `offsets` and an `epoch` when it is appended. `errors` are those that have a reason by now."""

    partition: Partition
    connection: int
    time_ms: int
    data: bytes
    offsets: range = range(0)
    epoch: int = -1
    is_safe: bool = False
    errors: set[int] = attrs.field(factory=set)


@attrs.define(eq=False)
class _Sent:
    """The token of a request or a run. `ends` has the number of batches up to the end of each request."""

    batches: list[_Batch]
    ends: list[int]
    acks: int
    sent_ms: int
    is_prompt: bool
    answered: int = 0

    def answer(self, message: Any, count: int = 0) -> None:
        count = count or len(self.ends)
        if count <= self.answered:
            fail("a Produce request is answered twice", Guarantee.ANSWERED)
        self.answered = count
        pairs = zip(self.batches, message.responses[0].partition_responses, strict=True)
        for batch, part in list(pairs)[: self.ends[count - 1]]:
            what = f"a batch with acks={self.acks} and the offsets {list(batch.offsets)}"
            if part.error_code:
                if part.error_code not in batch.errors:
                    fail(f"{what} gets {ErrorCode(part.error_code).name}", Guarantee.NO_FATAL_ERRORS)
            elif not batch.is_safe:
                fail(f"{what} is confirmed before it is safe", Guarantee.CONFIRMED_IS_COMMITTED)
            else:
                right = batch.partition.index, batch.offsets.start
                expect(f"the place of {what}", (part.index, part.base_offset), right, Guarantee.RUNS)


class _Session:
    """Of a follower that is always behind. `told` is the end of the log that it knows of."""

    epoch = 0

    def __init__(self, partition: Partition) -> None:
        self.positions, self.told = {partition: FetchPartition()}, 0

    def notify(self, partition: Partition) -> None:
        self.told = partition.log_end_offset

    def forget(self, partition: Partition) -> None:
        """It follows each leader at once."""

    def invalidate(self) -> None:
        """It has nothing to name again."""


class AckDrill(KnownCluster):
    """One drill."""

    def __init__(self, stream: Stream) -> None:
        self._flushes = stream.pick([{}, {"flush.messages": 4}, {"flush.messages": 7}])
        super().__init__(stream, {})
        self.synced = False  # so each answer leaves in the step that has decided it
        self.limits = NodeLimits(
            slice_cost=stream.pick([60, 60, 600]),
            short_request_cost=20,
            wide_produce_batches=_WIDE,
            produce_batches_at_once=2,
        )
        self._logs: dict[Partition, list[_Batch]] = {}
        self._sessions: dict[Partition, _Session] = {}
        self._by_time: dict[int, _Batch] = {}
        self._last_ms: dict[tuple[Partition, int], int] = {}
        self._open: list[_Sent] = []
        self._peers = [self.new_client(), self.new_client()]

    def drill(self) -> None:
        """Raises `CheckFailed`, or the error that stops a broker."""
        stream, process = self.stream, self.processes[1]
        self.start()
        self.known(_TOPIC, 3, {"min.insync.replicas": 2} | self._flushes)
        self._logs = {process.node.replicas.get(_TOPIC, index): [] for index in range(3)}
        partitions = list(self._logs)
        for partition in partitions:
            partition.sessions[2] = self._sessions[partition] = _Session(partition)
            process.step(self._elect, partition)
        self._beside_an_election(partitions[0])
        steps = [self._produce] * 5 + [self._copy] * 10 + [self._repeat, self._elect, self._change_isr]
        for _ in range(110):
            process.step(stream.pick(steps), partition := stream.pick(partitions))
            if stream.below(12) == 0:
                self._search(partition)
            due = [(sent, self._due(sent)) for sent in self._open if sent.is_prompt]
            self.run(pause_ms := stream.pick([0, 1, 2, 5]))
            if pause_ms and any(sent.answered < count for sent, count in due):
                fail("a request has no answer, although its batches and all earlier ones are safe", Guarantee.RUNS)
        if not self._flushes and stream.below(2):
            longest = [self._batch(partitions[0], self._peers[0], 1) for _ in range(runs.MOST_BATCHES)]
            process.step(self._receive, self._peers[0], longest, [1] * len(longest))
        self.wait(lambda: ["a Produce request has no answer" for one in self._open if one.answered < len(one.ends)])
        expect("the records in the queue of an idle broker", process.node.kept_records.total, 0, Guarantee.LIMITS)

    def _beside_an_election(self, partition: Partition) -> None:
        """The epoch changes between two slices of a wide request, and then the offsets of its first batches are committed.

        A long request comes first, which the wide one must not overtake.
        """
        process, peer = self.processes[1], self._peers[0]
        process.step(self._receive, peer, [self._batch(partition, peer, 9)], [1])
        process.step(self._receive, peer, [self._batch(partition, peer, 3) for _ in range(_WIDE + 1)], [_WIDE + 1])
        self.run(_TIMEOUT_MS, lambda: self._logs[partition][1:])
        process.step(self._elect, partition)
        process.step(self._copy, partition)

    @staticmethod
    def _due(sent: _Sent) -> int:
        safe = len(list(takewhile(lambda batch: batch.is_safe, sent.batches)))
        return sum(end <= safe for end in sent.ends)

    # the producers

    def _batch(self, partition: Partition, peer: Peer, count: int) -> _Batch:
        number = len(self._by_time)
        producer: Any = {"producer_id": number, "producer_epoch": 0, "base_sequence": 0} if number % 2 else {}
        data: Any = build([(None, b"")] * count, timestamp=EPOCH_WALL_MS + number, **producer)
        if count > 2:  # its check takes several steps
            data = packed(data, parse(data), Codec.lz4)[0]
        batch = _Batch(partition, peer.connection, EPOCH_WALL_MS + number, bytes(data))
        return self._by_time.setdefault(batch.time_ms, batch)

    def _produce(self, now: Instant, partition: Partition) -> None:
        stream, peer = self.stream, self.stream.pick(self._peers)
        counts = stream.pick([[1], [2], [_WIDE + 3], [1, 1, 1], [1, 2, 1], [1] * (_WIDE + 1)])
        partitions, sizes = stream.pick([[partition], list(self._logs)]), stream.pick([[1, 2]] * 4 + [[1, 9]])
        batches = [self._batch(stream.pick(partitions), peer, stream.pick(sizes)) for _ in range(sum(counts))]
        self._receive(now, peer, batches, counts)

    def _repeat(self, now: Instant, partition: Partition) -> None:
        """A batch that comes again waits like its first copy."""
        for batch in self._logs[partition][-2:]:
            if (header := parse(batch.data)).producer_id >= 0 and not header.compression:
                again = attrs.evolve(batch, epoch=partition.leader_epoch, is_safe=False, errors=set())
                self._receive(now, self.new_client(), [again], [1])

    def _receive(self, now: Instant, peer: Peer, batches: list[_Batch], counts: list[int]) -> None:
        broker, buffers = self.processes[1].node, [memoryview(bytearray(one.data)) for one in batches]
        acks = self.stream.pick([-1, 1] if self._flushes else [-1, -1, -1, 1])
        sent = _Sent(batches, list(accumulate(counts)), acks, self.now_ms, is_prompt=len(batches) <= _WIDE)
        parts = [PartitionProduceData(one.partition.index, data) for one, data in zip(batches, buffers, strict=True)]
        body = ProduceRequest(None, acks, _TIMEOUT_MS, [TopicProduceData(_TOPIC, partition_data=parts)])
        request = Request(PRODUCE, 9, "app", body, sent, counts if len(counts) > 1 else ())
        may_share = broker.sharers(peer, request) is not None
        unanswered = Request(PRODUCE, 9, "app", ProduceRequest(None, 0, 0, body.topic_data), None)
        if broker.sharers(peer, unanswered) is not None:
            fail("with acks=0, a refusal in a shared run would close the wrong connection", Guarantee.RUNS)
        kept = broker.kept_records.total
        self._open.append(sent)
        broker.receive(now, peer, request)
        if broker.kept_records.total == kept:
            sent.is_prompt = True
        elif may_share:
            fail("other connections may share a run that has to wait, so they can overtake it", Guarantee.RUNS)
        for buffer in buffers:  # a server reads the next request into it
            buffer[:] = bytes(len(buffer))

    # the follower and the controller

    def _copy(self, now: Instant, partition: Partition) -> None:
        end = partition.log_end_offset
        offset = self.stream.pick([end, self.stream.between(partition.high_watermark, end)])
        partition.acknowledged(2, 1, offset, now.monotonic_ms)

    def _elect(self, now: Instant, partition: Partition) -> None:
        for batch in (one for sent in self._open for one in sent.batches if one.partition is partition):
            batch.errors.add(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        place(partition, now, [1, 2], 1)

    def _change_isr(self, now: Instant, partition: Partition) -> None:
        place(partition, now, [1] if len(partition.isr) > 1 and self.stream.below(2) else [1, 2])

    # checks

    def stepped(self, process: SteppedProcess) -> None:  # there is only one
        """Learn what is appended and what is safe, before the answers of this step leave."""
        for partition, known in self._logs.items():
            if (end := known[-1].offsets.stop if known else 0) < partition.log_end_offset:
                self._read_new(partition, end)
        self._open = [sent for sent in self._open if sent.answered < len(sent.ends)]
        for sent in self._open:
            is_late = self.now_ms >= sent.sent_ms + _TIMEOUT_MS
            for batch in sent.batches:
                partition = batch.partition
                if is_late and not batch.is_safe:
                    batch.errors.add(ErrorCode.REQUEST_TIMED_OUT)
                if sent.acks < 0 and len(partition.isr) < 2:
                    batch.errors |= {ErrorCode.NOT_ENOUGH_REPLICAS, ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND}
                if not batch.is_safe and batch.epoch == partition.leader_epoch:
                    safe_to = partition.high_watermark if sent.acks < 0 else partition.flushed_offset
                    batch.is_safe = batch.offsets.stop <= safe_to

    def _read_new(self, partition: Partition, offset: int) -> None:
        expect(
            "the end that a follower is told",
            self._sessions[partition].told,
            partition.log_end_offset,
            Guarantee.PROGRESS,
        )
        for header, _ in partition.log.batches(offset):
            batch = self._by_time[header.max_timestamp]
            if batch.time_ms <= self._last_ms.get((partition, batch.connection), 0):
                fail("a batch is appended twice, or after a later one of its connection", Guarantee.RUNS)
            self._last_ms[partition, batch.connection] = batch.time_ms
            batch.offsets, batch.epoch = range(header.base_offset, header.next_offset), header.leader_epoch
            self._logs[partition].append(batch)

    def effect_left(self, process: SteppedProcess, effect: Effect) -> None:
        """See `SteppedCluster.effect_left`."""
        super().effect_left(process, effect)
        if type(effect) is FirstReplies:
            effect.token.answer(effect.message, effect.count)

    def _search(self, partition: Partition) -> None:
        log = self._logs[partition]
        time_ms = self.stream.pick([_LATEST, *(one.time_ms for one in log[-3:])])
        before = partition.high_watermark
        part = self.ask(1, requests.list_offsets(_TOPIC, time_ms, partition.index), 7).topics[0].partitions[0]
        if before != partition.high_watermark:  # a sync has ended meanwhile
            return
        offset = next((one.offsets.start for one in log if one.time_ms >= time_ms > 0), before)
        right = 0, offset if offset < before or time_ms == _LATEST else -1
        if offset >= before and any(one.epoch < partition.leader_epoch and one.offsets.stop > before for one in log):
            right = ErrorCode.OFFSET_NOT_AVAILABLE, -1  # an earlier leader may have committed more
        expect(f"the offset of the time {time_ms}", (part.error_code, part.offset), right, Guarantee.READS)
