"""A broker gets small, long and wide Produce requests and bundles, while the test plays its follower.

* A batch is confirmed with its own offset when it is as safe as `acks` demands, in the epoch of its append: not earlier, and not later.
* Each request gets one answer, each error has its reason, and the batches of a connection keep their order.
* A search by time sees only committed records.
"""

from itertools import accumulate, takewhile

import attrs
import pytest

from support.broker.placed_partitions import place
from support.draws import drawn
from support.sizes import size
from support.storage.known_logs import KnownCluster
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.node import FirstReplies, Request
from tautolog.protocol import bundles
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.api_keys import PRODUCE
from tautolog.protocol.messages.fetch import FetchPartition
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.records.batch import parse
from tautolog.protocol.records.codecs import Codec, packed
from tautolog.protocol.records.record import build
from tautolog.sim import requests
from tautolog.sim.scheduler import EPOCH_WALL_MS

TOPIC = "orders"
TIMEOUT_MS = 60
WIDE = 4
LATEST = -1


@attrs.define(eq=False)
class Batch:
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
class Sent:
    """The token of a request or a bundle. `ends` has the number of batches up to the end of each request."""

    batches: list[Batch]
    ends: list[int]
    acks: int
    sent_ms: int
    is_prompt: bool
    answered: int = 0

    def answer(self, message, count=0):
        count = count or len(self.ends)
        assert count > self.answered, "a Produce request is answered twice"
        self.answered = count
        pairs = zip(self.batches, message.responses[0].partition_responses, strict=True)
        for batch, part in list(pairs)[: self.ends[count - 1]]:
            what = f"a batch with acks={self.acks} and the offsets {list(batch.offsets)}"
            if part.error_code:
                assert part.error_code in batch.errors, f"{what} gets {ErrorCode(part.error_code).name}"
            elif not batch.is_safe:
                pytest.fail(f"{what} is confirmed before it is safe")
            else:
                right = batch.partition.index, batch.offsets.start
                assert (part.index, part.base_offset) == right, f"the place of {what}"


class Session:
    """Of a follower that is always behind. `told` is the end of the log that it knows of."""

    epoch = 0

    def __init__(self, partition):
        self.positions, self.told = {partition: FetchPartition()}, 0

    def notify(self, partition):
        self.told = partition.log_end_offset

    def forget(self, partition):
        """It follows each leader at once."""

    def invalidate(self):
        """It has nothing to name again."""


class Leader(KnownCluster):
    def __init__(self, draws):
        self.flushes = draws.choose("configs", [{}, {"flush.messages": 4}, {"flush.messages": 7}])
        super().__init__(draws, {})
        self.synced = False  # so each answer leaves in the step that has decided it
        self.limits = NodeLimits(
            slice_cost=draws.choose("cost of a slice", [60, 60, 600]),
            short_request_cost=20,
            wide_produce_batches=WIDE,
            produce_batches_at_once=2,
        )
        self.logs = {}
        self.sessions = {}
        self.by_time = {}
        self.last_ms = {}
        self.open = []
        self.peers = [self.new_client(), self.new_client()]

    def beside_an_election(self, partition):
        """The epoch changes between two slices of a wide request, and then the offsets of its first batches are committed.

        A long request comes first, which the wide one must not overtake.
        """
        process, peer = self.processes[1], self.peers[0]
        self.draws.step("an election comes in the middle of a wide request")
        process.step(self.receive, peer, [self.batch(partition, peer, 9)], [1])
        process.step(self.receive, peer, [self.batch(partition, peer, 3) for _ in range(WIDE + 1)], [WIDE + 1])
        self.run(TIMEOUT_MS, lambda: self.logs[partition][1:])
        process.step(self._elect, partition)
        process.step(self.copy, partition)

    @staticmethod
    def due(sent):
        safe = len(list(takewhile(lambda batch: batch.is_safe, sent.batches)))
        return sum(end <= safe for end in sent.ends)

    # the producers

    def batch(self, partition, peer, count):
        number = len(self.by_time)
        producer = {"producer_id": number, "producer_epoch": 0, "base_sequence": 0} if number % 2 else {}
        data = build([(None, b"")] * count, timestamp=EPOCH_WALL_MS + number, **producer)
        if count > 2:  # its check takes several steps
            data = packed(data, parse(data), Codec.lz4)[0]
        batch = Batch(partition, peer.connection, EPOCH_WALL_MS + number, bytes(data))
        return self.by_time.setdefault(batch.time_ms, batch)

    def produce(self, now, partition):
        draws, peer = self.draws, self.draws.pick(self.peers)
        counts = draws.pick([[1], [2], [WIDE + 3], [1, 1, 1], [1, 2, 1], [1] * (WIDE + 1)])
        partitions, sizes = draws.pick([[partition], list(self.logs)]), draws.pick([[1, 2]] * 4 + [[1, 9]])
        batches = [self.batch(draws.noise.pick(partitions), peer, draws.noise.pick(sizes)) for _ in range(sum(counts))]
        self.receive(now, peer, batches, counts)

    def repeat(self, now, partition):
        """A batch that comes again waits like its first copy."""
        for batch in self.logs[partition][-2:]:
            if (header := parse(batch.data)).producer_id >= 0 and not header.compression:
                again = attrs.evolve(batch, epoch=partition.leader_epoch, is_safe=False, errors=set())
                self.receive(now, self.new_client(), [again], [1])

    def receive(self, now, peer, batches, counts):
        broker, buffers = self.processes[1].node, [memoryview(bytearray(one.data)) for one in batches]
        acks = self.draws.pick([-1, 1] if self.flushes else [-1, -1, -1, 1])
        self.draws.detail(f"connection {peer.connection}, acks={acks}: requests with {counts[:9]} batches")
        sent = Sent(batches, list(accumulate(counts)), acks, self.now_ms, is_prompt=len(batches) <= WIDE)
        parts = [PartitionProduceData(one.partition.index, data) for one, data in zip(batches, buffers, strict=True)]
        body = ProduceRequest(None, acks, TIMEOUT_MS, [TopicProduceData(TOPIC, partition_data=parts)])
        request = Request(PRODUCE, 9, "app", body, sent, counts if len(counts) > 1 else ())
        may_share = broker.sharers(peer, request) is not None
        unanswered = Request(PRODUCE, 9, "app", ProduceRequest(None, 0, 0, body.topic_data), None)
        assert broker.sharers(peer, unanswered) is None, (
            "with acks=0, a refusal in a shared bundle would close the wrong connection"
        )
        kept = broker.kept_records.total
        self.open.append(sent)
        broker.receive(now, peer, request)
        if broker.kept_records.total == kept:
            sent.is_prompt = True
        elif may_share:
            pytest.fail("other connections may share a bundle that has to wait, so they can overtake it")
        for buffer in buffers:  # a server reads the next request into it
            buffer[:] = bytes(len(buffer))

    # the follower and the controller

    def copy(self, now, partition):
        end = partition.log_end_offset
        offset = self.draws.pick([end, self.draws.between(partition.high_watermark, end)])
        self.draws.detail(f"the follower has reached offset {offset} of {end}")
        partition.acknowledged(2, 1, offset, now.monotonic_ms)

    def _elect(self, now, partition):
        for batch in (one for sent in self.open for one in sent.batches if one.partition is partition):
            batch.errors.add(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        place(partition, now, [1, 2], 1)

    def change_isr(self, now, partition):
        place(partition, now, [1] if len(partition.isr) > 1 and self.draws.below(2) else [1, 2])
        self.draws.detail(f"in sync: {partition.isr}")

    # checks

    def stepped(self, process):  # there is only one
        """Learn what is appended and what is safe, before the answers of this step leave."""
        for partition, known in self.logs.items():
            if (end := known[-1].offsets.stop if known else 0) < partition.log_end_offset:
                self.read_new(partition, end)
        self.open = [sent for sent in self.open if sent.answered < len(sent.ends)]
        for sent in self.open:
            is_late = self.now_ms >= sent.sent_ms + TIMEOUT_MS
            for batch in sent.batches:
                partition = batch.partition
                if is_late and not batch.is_safe:
                    batch.errors.add(ErrorCode.REQUEST_TIMED_OUT)
                if sent.acks < 0 and len(partition.isr) < 2:
                    batch.errors |= {ErrorCode.NOT_ENOUGH_REPLICAS, ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND}
                if not batch.is_safe and batch.epoch == partition.leader_epoch:
                    safe_to = partition.high_watermark if sent.acks < 0 else partition.flushed_offset
                    batch.is_safe = batch.offsets.stop <= safe_to

    def read_new(self, partition, offset):
        assert self.sessions[partition].told == partition.log_end_offset, "the end that a follower is told"
        for header, _ in partition.log.reader.batches(offset):
            batch = self.by_time[header.max_timestamp]
            assert batch.time_ms > self.last_ms.get((partition, batch.connection), 0), (
                "a batch is appended twice, or after a later one of its connection"
            )
            self.last_ms[partition, batch.connection] = batch.time_ms
            batch.offsets, batch.epoch = range(header.base_offset, header.next_offset), header.leader_epoch
            self.logs[partition].append(batch)

    def effect_left(self, process, effect):

        super().effect_left(process, effect)
        if type(effect) is FirstReplies:
            effect.token.answer(effect.message, effect.count)

    def search(self, partition):
        log = self.logs[partition]
        time_ms = self.draws.pick([LATEST, *(one.time_ms for one in log[-3:])])
        self.draws.step(f"search for the time {time_ms}")
        before = partition.high_watermark
        part = self.ask(1, requests.list_offsets(TOPIC, time_ms, partition.index), 7).topics[0].partitions[0]
        if before != partition.high_watermark:  # a sync has ended meanwhile
            return
        offset = next((one.offsets.start for one in log if one.time_ms >= time_ms > 0), before)
        right = 0, offset if offset < before or time_ms == LATEST else -1
        if offset >= before and any(one.epoch < partition.leader_epoch and one.offsets.stop > before for one in log):
            right = ErrorCode.OFFSET_NOT_AVAILABLE, -1  # an earlier leader may have committed more
        assert (part.error_code, part.offset) == right, f"the offset of the time {time_ms}"


@drawn(size(6, 300))
def test_batch_is_confirmed_when_it_is_safe(draws):
    leader = Leader(draws)

    process = leader.processes[1]
    leader.start()
    leader.known(TOPIC, 3, {"min.insync.replicas": 2} | leader.flushes)
    leader.logs = {process.node.replicas.get(TOPIC, index): [] for index in range(3)}
    partitions = list(leader.logs)
    for partition in partitions:
        partition.sessions[2] = leader.sessions[partition] = Session(partition)
        process.step(leader._elect, partition)
    leader.beside_an_election(partitions[0])
    steps = [leader.produce] * 5 + [leader.copy] * 10 + [leader.repeat, leader._elect, leader.change_isr]
    for step in draws.steps(100, steps):
        process.step(step, partition := partitions[draws.choose("partition", range(3))])
        if draws.below(12) == 11:
            leader.search(partition)
        due = [(sent, leader.due(sent)) for sent in leader.open if sent.is_prompt]
        leader.run(pause_ms := draws.pick([0, 1, 2, 5]))
        assert not pause_ms or not any(sent.answered < count for sent, count in due), (
            "a request has no answer, although its batches and all earlier ones are safe"
        )
    if not leader.flushes and draws.below(2):
        longest = [leader.batch(partitions[0], leader.peers[0], 1) for _ in range(bundles.MOST_BATCHES)]
        process.step(leader.receive, leader.peers[0], longest, [1] * len(longest))
    leader.wait(lambda: ["a Produce request has no answer" for one in leader.open if one.answered < len(one.ends)])
    assert process.node.kept_records.total == 0, "the records in the queue of an idle broker"
