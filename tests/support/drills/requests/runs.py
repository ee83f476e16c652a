"""The drill of the rules of runs: short runs in which several producers and their mistakes meet.

One topic gets the requests one by one, and an equal one gets them in the runs that the broker allows. The answers, the end of the
connection and the bytes of the logs must be the same. The drill of the pipelines has fewer mistakes, but the whole server.
"""

from __future__ import annotations

from collections import Counter
from typing import Any, Final, TypeAlias

from support.drills.expecting import expect, fail
from support.drills.requests.known import KnownCluster
from tautolog.core.runtime.node import Disconnect, Effect, Request
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from tautolog.protocol.messages.api_keys import PRODUCE
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.records.batch import parse, stamp
from tautolog.protocol.records.codecs import Codec, packed
from tautolog.protocol.records.record import build
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.scheduler import EPOCH_WALL_MS
from tautolog.sim.stepped.cluster import CLIENT, ReplyTo, SteppedProcess

_ALONE, _IN_RUNS = _TOPICS = "alone", "in-runs"
_KINDS: Final = ("idempotent", "no acks", "transactional", "after a refusal", "no acks", "shared")
_ODDITIES: Final = ("gap", "again", "damaged", "damaged", "other kind", "new epoch", "no time", "zstd", "padded")
_Batches: TypeAlias = list[tuple[int, bytes]]
"""One request: each batch with its partition."""


class RunDrill(KnownCluster):
    """One drill."""

    def __init__(self, stream: Stream) -> None:
        self._configs: Any = stream.pick([{}, {"internal.segment.bytes": 1024}, {"compression.type": "lz4"}])
        super().__init__(stream, {})
        self.synced = self._closed = False
        self._kind, self._version = "", 9
        self._sequences: Counter[tuple[int, int]] = Counter()

    def drill(self) -> None:
        """Raises `CheckFailed`, or the error that stops a broker."""
        self.start()
        for topic in _TOPICS:
            self.known(topic, 3, self._configs)
        own, added = self.begin("shop"), [AddPartitionsToTxnTopic(topic, [0, 1]) for topic in _TOPICS]
        self.ask(1, AddPartitionsToTxnRequest([], own.name, own.producer_id, own.epoch, added), 3)
        for number, kind in enumerate(_KINDS * 4, 1):
            self._kind, self._version = kind, self.stream.pick([6, 9])
            producers = [own.producer_id] * 5 if kind == "transactional" else [-1, 10 * number, 10 * number]
            self._compare([*producers, 10 * number + 1])
        expect(
            "the records in the queue of an idle broker", self.processes[1].node.kept_records.total, 0, Guarantee.LIMITS
        )

    def effect_left(self, process: SteppedProcess, effect: Effect) -> None:
        """See `SteppedCluster.effect_left`."""
        super().effect_left(process, effect)
        self._closed |= type(effect) is Disconnect

    def _compare(self, producers: list[int]) -> None:
        stream, broker = self.stream, self.processes[1].node
        logs = [[broker.replicas.get(topic, index).log for index in range(3)] for topic in _TOPICS]
        starts = [log.end_offset for log in logs[0]]
        indexes = [0] if self._kind == "shared" else stream.pick([[0], [0, 1], [0, 0, 1, 2]])
        broker.refused_batches.first.clear()
        if self._kind == "after a refusal":
            first = PartitionProduceData(0, self._batch(0, producers[1], ""))
            self._sequences[0, producers[1]] += 2
            for topic in _TOPICS:
                broker.refused_batches.add(TopicProduceData(topic), first, ErrorCode.NOT_ENOUGH_REPLICAS, self.now_ms)
        sent, alone, self._closed = list[_Batches](), list[Any](), False
        oddities = [stream.pick(_ODDITIES), "damaged" if self._kind == "no acks" else stream.pick(_ODDITIES), *[""] * 4]
        for _ in range(6):
            places = [stream.pick(indexes) for _ in range(1 if self._kind == "shared" or stream.below(5) else 2)]
            sent.append([(at, self._batch(at, stream.pick(producers), stream.pick(oddities))) for at in places])
            alone += self._send(_ALONE, sent[-1:])
        closed, self._closed = self._closed, False
        what = f"a run ({self._kind}, {oddities[0]}, {oddities[1]})"
        for number, (found, right) in enumerate(zip(self._send(_IN_RUNS, sent), alone, strict=True)):
            expect(f"the answer for batch {number} of {what}", found, right, Guarantee.RUNS)
        expect(f"whether {what} ends its connection", self._closed, closed, Guarantee.RUNS)
        for start, *pair in zip(starts, *logs, strict=True):
            right, found = (
                [bytes(data[one.position : one.position + one.size]) for one, data in log.batches(start)]
                for log in pair
            )
            expect(f"the log after {what}", found, right, Guarantee.RUNS)

    def _batch(self, index: int, producer_id: int, oddity: str) -> bytes:
        sequence = max(self._sequences[index, producer_id] + {"gap": 2, "again": -2}.get(oddity, 0), 0)
        is_transactional = (self._kind == "transactional") != (oddity == "other kind")
        identity: Any = {"producer_id": producer_id, "producer_epoch": 0, "base_sequence": sequence}
        if oddity == "new epoch":
            identity |= {"producer_epoch": 1, "base_sequence": self.stream.pick([0, sequence])}
        data: Any = build(
            [(None, b"%d" % self.stream.below(1000))] * 2,
            timestamp=EPOCH_WALL_MS,
            transactional=is_transactional,
            **identity if producer_id >= 0 else {},
        )
        if oddity == "no time":  # the broker corrects a copy
            stamp(data, parse(data), -1, log_append_time=False)
        elif oddity == "zstd":
            data = packed(data, parse(data), Codec.zstd)[0]
        elif oddity == "damaged":
            data[-1] ^= 1
        return bytes(data) + b"\0" * (oddity == "padded")

    def _request(self, topic: str, sent: list[_Batches], answers: list[Any]) -> Request:
        parts = [PartitionProduceData(index, memoryview(bytearray(data))) for one in sent for index, data in one]
        name, acks = "shop" if self._kind == "transactional" else None, 0 if self._kind == "no acks" else -1
        body = ProduceRequest(name, acks, 1000, [TopicProduceData(topic, partition_data=parts)])
        run = list(map(len, sent)) if len(sent) > 1 else ()
        return Request(PRODUCE, self._version, "app", body, ReplyTo(answers.append), run)

    def _send(self, topic: str, sent: list[_Batches]) -> list[Any]:
        """Send requests as a server does, until the broker ends the connection. Return the answer for each batch."""
        process, parts = self.processes[1], list[Any]()
        while sent and not self._closed:
            request, length = self._request(topic, sent, answers := list[Any]()), len(sent)
            if request.run and (self._kind != "shared" or process.node.sharers(CLIENT, request) is None):
                length = process.node.run_length(self.instant(), CLIENT, request)
                request = self._request(topic, sent[:length], answers)
            process.step(process.node.receive, CLIENT, request)
            if not answers and not self.run(1000, answers.__len__):
                fail("a Produce request has no answer", Guarantee.ANSWERED)
            own = answers[0].responses[0].partition_responses if answers[0] else []
            if topic == _ALONE:
                self._count_accepted(sent[0], own)
            parts, sent = parts + own, sent[length:]
        return parts

    def _count_accepted(self, batches: _Batches, parts: list[Any]) -> None:
        for number, (index, data) in enumerate(batches):
            if not parts or not parts[number].error_code:
                header = parse(data)
                self._sequences[index, header.producer_id] = header.base_sequence + 2
