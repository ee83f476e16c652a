"""The drill of the pipelines: each kind of producer, and each refusal, goes through the runs of Produce requests.

Two pairs of equal topics get the same requests, one of them one by one, and the other one in bursts. Their answers and their logs must be
the same. A quota must hold in a burst, and no answer may wait for a later request.
"""

from __future__ import annotations

import asyncio
import re
from contextlib import suppress
from typing import Any, Final, NamedTuple

from support.drills.expecting import expect, fail
from support.drills.servers.served import ServedCluster
from tautolog.core.metadata.acls import Operation, PatternType, Permission, ResourceType
from tautolog.core.metadata.image import Image
from tautolog.net.server.node import Fsync
from tautolog.protocol.codec import decode_response, encode_request
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import alter_client_quotas as quotas
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from tautolog.protocol.messages.api_keys import PRODUCE
from tautolog.protocol.messages.create_acls import AclCreation, CreateAclsRequest
from tautolog.protocol.messages.create_topics import CreateTopicsRequest
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.records.batch import MAX_SEQUENCE, parse
from tautolog.protocol.records.codecs import Codec, packed
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import Record, batch_records, build
from tautolog.sim import requests
from tautolog.sim.choices import Stream
from tautolog.sim.cluster import PORT
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.process import Process
from tautolog.sim.scheduler import EPOCH_WALL_MS

_KINDS: Final = ("idempotent", "transactional", "no acks", "quota", "slow replica", "ACLs", "plain")
_TOPICS: Final = ("orders", "others")
_ALONE, _IN_BURSTS = "alone", "bursts"
"""The client id of each way to send, and the prefix of its topics."""
_CONFIGS: Final[list[dict[str, str]]] = [
    {},
    {"internal.segment.bytes": "1500"},
    {"segment.index.bytes": "60", "index.interval.bytes": "100"},
    {"message.timestamp.type": "LogAppendTime"},
    {"cleanup.policy": "compact"},
    {"compression.type": "gzip"},
    {"flush.messages": "3"},
    {"max.message.bytes": "300"},
    {"message.timestamp.before.max.ms": "60000"},
]
_RATE: Final = 2000
_TIMEOUT_MS: Final = 200
_REQUESTS: Final = 60
_TIMES: Final = re.compile(r"\d{13}")


class _Request(NamedTuple):
    version: int
    body: ProduceRequest
    may_overtake: bool

    def frame(self, number: int, way: str, image: Image) -> bytes:
        body, topics = self.body, []
        for topic in body.topic_data:
            known = image.topics[f"{way}.{topic.name}"]
            topics.append(TopicProduceData(known.name, known.topic_id, topic.partition_data))
        body = ProduceRequest(body.transactional_id, body.acks, body.timeout_ms, topics)
        return b"".join(encode_request(PRODUCE, self.version, number, way, body))

    @property
    def size(self) -> int:
        return sum(len(part.records or b"") for topic in self.body.topic_data for part in topic.partition_data)


class _Producer:
    """Makes requests that are mostly right, and mostly like the one before."""

    def __init__(self, stream: Stream, kind: str, identity: tuple[int, int]) -> None:
        self._stream, self._kind = stream, kind
        self._identity = identity if kind in {"idempotent", "transactional"} or stream.below(2) else (-1, -1)
        first = stream.pick([0, MAX_SEQUENCE - 9]) if kind == "idempotent" else 0
        self._sequences = {(name, index): first for name in _TOPICS for index in range(4)}
        self._sent: list[tuple[tuple[str, int], bytes]] = []
        self._built: dict[object, bytearray] = {}
        self._mistakes_ppm = stream.pick([5000, 15_000] if kind == "no acks" else [20_000, 50_000])
        self._mixing_ppm, self._index = stream.pick([80_000, 500_000]), 0
        self._choose_header()

    def _choose_header(self) -> None:
        pick = self._stream.pick
        self._version, self._topic = pick([3, 5, 6, 7, 8, 9, 10, 12, 13]), pick([*_TOPICS, _TOPICS[0]])
        self._acks = 0 if self._kind == "no acks" else pick([1, 1, *[-1] * 8, 2])

    def _rarely(self) -> bool:
        return self._stream.happens(self._mistakes_ppm)

    def _batch(self, index: int) -> bytes | None:
        stream, key = self._stream, (self._topic, index)
        if self._rarely() and (earlier := [batch for place, batch in self._sent if place == key]):
            return stream.pick(earlier[-7:])
        count, size = stream.pick([1, 1, 1, 3]), stream.pick([0, 10, 10, 57, 200, 3000 if self._rarely() else 5])
        timestamp = EPOCH_WALL_MS + stream.below(50) - 10**6 * self._rarely()
        identity = stream.pick([(8, 0), (-1, -1), (self._identity[0], 1)]) if self._rarely() else self._identity
        batch = build(
            [
                Record(0, timestamp, None if self._rarely() else b"k", b"%d" % len(self._sent) * size)
                for _ in range(count)
            ],
            producer_id=identity[0],
            producer_epoch=identity[1],
            base_sequence=-1 if identity[0] < 0 else self._sequences[key] + self._rarely() & MAX_SEQUENCE,
            transactional=(self._kind == "transactional") != self._rarely(),
        )
        if identity[0] >= 0:  # no producer sends other records with a sequence number that it has used
            batch = self._built.setdefault((key, identity, parse(batch).base_sequence), batch)
            count = parse(batch).record_count
        if self._rarely() or self._rarely():
            batch = bytearray(packed(batch, parse(batch), stream.pick([Codec.gzip, Codec.zstd]))[0])
        if self._rarely():
            return stream.pick([None, b"", bytes(batch[:-1]), bytes(batch[:-1] + b"?"), bytes(batch + batch)])
        if identity == self._identity and not self._rarely():
            self._sequences[key] += count
        self._sent.append((key, bytes(batch)))
        return bytes(batch)

    def request(self) -> _Request:
        stream = self._stream
        if stream.happens(120_000):
            self._choose_header()
        if stream.happens(self._mixing_ppm):
            self._index = stream.below(3 if self._kind == "slow replica" else 2)
        indexes = stream.pick([[], [0, 1], [1, 0], [0, 0], [3]]) if self._rarely() or self._rarely() else [self._index]
        parts = [PartitionProduceData(index, self._batch(index)) for index in indexes]
        topics = [TopicProduceData(self._topic, partition_data=parts)] * (1 + self._rarely())
        body = ProduceRequest("t" if self._kind == "transactional" else None, self._acks, _TIMEOUT_MS, topics)
        is_foreign = self._kind == "transactional" and not all(self._is_own(part.records) for part in parts)
        return _Request(self._version, body, is_foreign)

    def _is_own(self, records: Buffer | None) -> bool:
        try:
            batch = parse(records or b"")
        except RecordsError:
            return True  # nothing of it is appended
        return batch.is_transactional and batch.producer_id == self._identity[0]


def drill_pipelines(stream: Stream) -> None:
    """Raises `CheckFailed`, or the error that stops a broker."""
    kind, configs, seed = stream.pick(_KINDS), [stream.pick(_CONFIGS) for _ in _TOPICS], stream.below(1 << 30)
    settings: dict[str, object] = {"quota.window.num": 2, "broker.session.timeout.ms": 60_000}
    if kind == "ACLs":
        settings["authorizer.class.name"] = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
        settings["allow.everyone.if.no.acl.found"] = "true"
    # With acks=0, a refusal ends the connection only after its sync, and later requests are served meanwhile.
    fsync = Fsync.NEVER if kind == "no acks" else Fsync.ALWAYS
    # The rules of the steps cost more than the drill. They add something where a replica or a coordinator takes part.
    checked = kind in {"slow replica", "transactional"}
    cluster, results = ServedCluster(seed, 1 + (kind == "slow replica"), settings, fsync, checked=checked), []
    with cluster.running():
        producer = _Producer(stream, kind, _prepare(cluster, kind, configs))
        sent = [producer.request() for _ in range(_REQUESTS)]
        for way, sizes in ((_ALONE, [1] * len(sent)), (_IN_BURSTS, _bursts(stream, sent))):
            has_quota = kind == "quota" and way == _IN_BURSTS
            results.append((_send(cluster, way, sent, sizes, has_quota=has_quota), _logs(cluster, way)))
    (answers, logs), (answers_in_bursts, logs_in_bursts) = results
    for number, (found, expected) in enumerate(zip(answers_in_bursts, answers, strict=False)):
        expect(
            f"the answer to request {number} ({kind}, version {sent[number].version})", found, expected, Guarantee.RUNS
        )
    expect(f"the number of answers ({kind})", len(answers_in_bursts), len(answers), Guarantee.RUNS)
    expect(f"the difference of the logs ({kind})", sorted(logs_in_bursts ^ logs, key=repr), [], Guarantee.RUNS)


def _bursts(stream: Stream, sent: list[_Request]) -> list[int]:
    """Return their sizes. Only its own transactional batches keep their place behind a producer's question to its coordinator."""
    sizes, room = [], 0
    for request in sent:
        if not room or request.may_overtake:
            sizes.append(0)
            room = stream.pick([3, 12, _REQUESTS])
        sizes[-1] += 1
        room -= 1
    return sizes


def _prepare(cluster: ServedCluster, kind: str, configs: list[dict[str, str]]) -> tuple[int, int]:
    """Return the id and the epoch of the producer."""
    placements = [[[1], [1], [2]], [[1, 2], [1, 2], [2, 1]]] if kind == "slow replica" else [[[1], [1]]] * 2
    ways, topics = (_ALONE, _IN_BURSTS), []
    for name, replicas, its in zip(_TOPICS, placements, configs, strict=True):
        topics += [requests.place_topic(f"{way}.{name}", replicas, its).topics[0] for way in ways]
    cluster.ask(CreateTopicsRequest(topics, 5000), 7)
    cluster.world.run_for(100)
    identity = 7, 0
    if kind == "transactional":
        cluster.ask(FindCoordinatorRequest("t", 1), 3)
        cluster.world.run_for(100)
        while (answer := cluster.ask(InitProducerIdRequest("t", 600_000), 3)).error_code:
            cluster.world.run_for(100)
        identity = answer.producer_id, answer.producer_epoch
        added = [AddPartitionsToTxnTopic(f"{way}.{_TOPICS[0]}", [0, 1]) for way in ways]
        cluster.ask(AddPartitionsToTxnRequest([], "t", *identity, added), 3)
    elif kind == "quota":
        entity = [quotas.AlterClientQuotasRequestEntityData("client-id", _IN_BURSTS)]
        entry = quotas.AlterClientQuotasRequestEntryData(entity, [quotas.OpData("producer_byte_rate", float(_RATE))])
        cluster.ask(quotas.AlterClientQuotasRequest([entry]), 1)
    elif kind == "ACLs":
        rule = PatternType.LITERAL, "User:*", "*", Operation.READ, Permission.ALLOW
        cluster.ask(
            CreateAclsRequest([AclCreation(ResourceType.TOPIC, f"{way}.{_TOPICS[1]}", *rule) for way in ways]), 3
        )
    elif kind == "slow replica":
        cluster.brokers[1].pause()
    return identity


def _send(cluster: ServedCluster, way: str, sent: list[_Request], sizes: list[int], *, has_quota: bool) -> list[Any]:
    """Send bursts of these sizes, each after the answers to the one before. Return the answers without their times."""
    world, image, answers = cluster.world, cluster.brokers[0].node.image, list[Any]()

    async def client(_process: Process) -> None:
        reader, writer = await asyncio.open_connection(cluster.brokers[0].host, PORT)
        first, began_ms = 0, world.now_ms
        with suppress(asyncio.IncompleteReadError, ConnectionError):
            for size in sizes:
                burst, sent_ms, is_held = sent[first : first + size], world.now_ms, has_quota
                writer.write(b"".join(one.frame(number, way, image) for number, one in enumerate(burst, first)))
                for number, request in enumerate(burst, first):
                    if request.body.acks:
                        frame = await reader.readexactly(int.from_bytes(await reader.readexactly(4)))
                        is_held |= _note(answers, request, frame, has_quota=has_quota)
                        if not is_held and world.now_ms - sent_ms >= _TIMEOUT_MS:
                            fail(f"the answer to request {number} waits for a later request", Guarantee.RUNS)
                        allowed = _RATE * (1.01 + (world.now_ms - began_ms) / 1000)
                        if has_quota and (taken := sum(one.size for one in sent[:number])) > allowed:
                            fail(f"{taken} bytes are served, when the quota allows {allowed:.0f}", Guarantee.LIMITS)
                first += len(burst)
                await asyncio.sleep(0.01 * any(not one.body.acks for one in burst))
        writer.close()

    process = world.add_application(way, client)
    process.start()
    if not world.run_for(60_000, lambda: not process.is_alive):
        fail("a request has no answer after a minute", Guarantee.PROGRESS)
    assert process.main is not None
    process.main.result()
    world.run_for(50)
    expect(
        "the records in the queue of an idle broker", cluster.brokers[0].node.kept_records.total, 0, Guarantee.LIMITS
    )
    return answers


def _note(answers: list[Any], request: _Request, frame: bytes, *, has_quota: bool) -> bool:
    """Return whether the answer had to wait for its timeout."""
    answer: Any
    number, answer = decode_response(PRODUCE, request.version, memoryview(frame))
    if answer.throttle_time_ms and not has_quota:
        fail("a producer without a quota is throttled", Guarantee.LIMITS)
    parts = [part for topic in answer.responses for part in topic.partition_responses]
    for part in parts:
        part.log_append_time_ms = min(part.log_append_time_ms, 0)
        part.error_message = part.error_message and _TIMES.sub("", part.error_message)
        for error in part.record_errors:
            error.batch_index_error_message = _TIMES.sub("", error.batch_index_error_message or "")
    answers.append((number, parts, answer.node_endpoints))
    return any(part.error_code == ErrorCode.REQUEST_TIMED_OUT for part in parts)


def _logs(cluster: ServedCluster, way: str) -> set[tuple[Any, ...]]:
    process, found = cluster.brokers[0], set[tuple[Any, ...]]()
    with process.disk.without_faults():
        for key, partition in process.node.replicas.partitions.items():
            for batch, data in partition.log.batches(0) if key[0].startswith(way) else ():
                header = (
                    batch.base_offset,
                    batch.producer_id,
                    batch.base_sequence,
                    batch.leader_epoch,
                    batch.compression,
                )
                values = tuple((one.offset, bytes(one.value or b"")) for one in batch_records(data, batch))
                found.add(
                    (
                        key[0].removeprefix(way),
                        key[1],
                        header,
                        0 if batch.log_append_time else batch.max_timestamp,
                        values,
                    )
                )
    return found
