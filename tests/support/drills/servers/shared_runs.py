"""The drill of the shared runs: many producers send while their broker stands still, so their requests arrive in one turn.

Each producer knows the answer that it would get alone. Some make mistakes, send again, send two requests, lack a permission, or get a quota
in the middle. None of that may change the answer or the records of another one.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Any, Final, NamedTuple

from support.drills.expecting import expect, fail
from support.drills.servers.served import ServedCluster
from tautolog.core.metadata.acls import Operation, PatternType, Permission, ResourceType
from tautolog.core.runtime.limits import NodeLimits
from tautolog.net.server.node import Fsync
from tautolog.protocol.codec import decode_response, encode_request
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import alter_client_quotas as quotas
from tautolog.protocol.messages.api_keys import PRODUCE
from tautolog.protocol.messages.create_acls import AclCreation, CreateAclsRequest
from tautolog.protocol.messages.produce import ProduceRequest
from tautolog.protocol.records.batch import parse
from tautolog.protocol.records.codecs import Codec, packed
from tautolog.protocol.records.record import Record, batch_records, build
from tautolog.sim import requests
from tautolog.sim.choices import Stream
from tautolog.sim.cluster import PORT
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.process import Process
from tautolog.sim.scheduler import EPOCH_WALL_MS

_KINDS: Final = ("plain", "ACLs", "quota", "replicas")
_TOPIC: Final = "orders"
_PRODUCERS: Final = 8
_ROUNDS: Final = 5
_LONG_RECORDS: Final = 150
_SINGLED_OUT: Final = "producer-5"
"""The host without a permission, and the client id with a quota."""


class _Sent(NamedTuple):
    partition: int
    value: bytes
    error: ErrorCode


class _Producer:
    """One connection. Two of three have a producer id."""

    def __init__(self, stream: Stream, number: int, version: int, topic_id: bytes, *, is_denied: bool) -> None:
        self.name = f"producer-{number}"
        self.sent: list[_Sent] = []
        self.answers: list[Any] = []
        self.writer: asyncio.StreamWriter | None = None
        self._stream, self._version, self._topic_id, self._is_denied = stream, version, topic_id, is_denied
        self._id = 100 + number if number % 3 else -1
        self._accepted: dict[int, list[tuple[bytes, bytearray]]] = {0: [], 1: []}

    async def run(self, _process: Process, host: str) -> None:
        reader, self.writer = await asyncio.open_connection(host, PORT)
        while True:
            frame = await reader.readexactly(int.from_bytes(await reader.readexactly(4)))
            number, answer = decode_response(PRODUCE, self._version, memoryview(frame))
            expect(f"the next answer of {self.name}", number, len(self.answers), Guarantee.RUNS)
            self.answers.append(answer)

    def send_long(self) -> None:
        """Send a request that needs many steps for its check. It has no answer, so its connection seems to be idle."""
        value = f"{self.name} {len(self.sent)} before".encode()
        batch = build([Record(0, EPOCH_WALL_MS, None, value)] * _LONG_RECORDS)
        self._write(
            requests.produce(_TOPIC, packed(batch, parse(batch), Codec.gzip)[0], topic_id=self._topic_id, acks=0)
        )

    def _write(self, body: ProduceRequest) -> None:
        assert self.writer is not None
        self.writer.write(b"".join(encode_request(PRODUCE, self._version, len(self.sent), self.name, body)))

    def send(self) -> None:
        stream, index = self._stream, int(self._stream.happens(200_000))
        earlier, error = self._accepted[index], ErrorCode.NONE
        value = f"{self.name} {len(self.sent)}".encode().ljust(stream.pick([20, 20, 300]))
        oddity = stream.pick(["again", "gap", "damaged", "compressed", *[""] * 14])
        is_known = self._id >= 0 and bool(earlier)
        sequence = -1 if self._id < 0 else len(earlier) + (is_known and oddity == "gap")
        record = Record(0, EPOCH_WALL_MS, None, value)
        batch = build([record], producer_id=self._id, producer_epoch=min(self._id, 0), base_sequence=sequence)
        if self._is_denied:
            error = ErrorCode.TOPIC_AUTHORIZATION_FAILED
        elif oddity == "damaged":
            batch[-2] ^= 1
            error = ErrorCode.CORRUPT_MESSAGE
        elif is_known and oddity == "gap":
            error = ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
        elif is_known and oddity == "again":
            value, batch = earlier[-1]
        else:
            batch = bytearray(packed(batch, parse(batch), Codec.gzip)[0]) if oddity == "compressed" else batch
            earlier.append((value, batch))
        self._write(requests.produce(_TOPIC, batch, index, topic_id=self._topic_id, acks=-1, timeout_ms=5000))
        self.sent.append(_Sent(index, value, error))


def drill_shared_runs(stream: Stream) -> None:
    """Raises `CheckFailed`, or the error that stops a broker."""
    kind, version, fsync = stream.pick(_KINDS), stream.pick([3, 7, 9, 10, 13]), stream.pick([Fsync.NEVER, Fsync.ALWAYS])
    settings: dict[str, object] = {"quota.window.num": 1}
    if kind == "ACLs":
        settings["authorizer.class.name"] = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
        settings["allow.everyone.if.no.acl.found"] = "true"
    cluster = ServedCluster(
        stream.below(1 << 30), 1 + (kind == "replicas"), settings, fsync, checked=kind == "replicas"
    )
    cluster.world.limits = NodeLimits(short_request_cost=20, slice_cost=60)
    with cluster.running():
        world, leader = cluster.world, cluster.brokers[0]
        cluster.ask(requests.place_topic(_TOPIC, [[1, 2] if kind == "replicas" else [1]] * 2, {}, timeout_ms=5000), 7)
        world.run_for(100)
        topic_id, producers, processes = leader.node.image.topics[_TOPIC].topic_id, [], []
        for number in range(_PRODUCERS):
            is_denied = kind == "ACLs" and f"producer-{number}" == _SINGLED_OUT
            producers.append(producer := _Producer(stream, number, version, topic_id, is_denied=is_denied))
            processes.append(world.add_application(producer.name, partial(producer.run, host=leader.host)))
            processes[-1].start()
        if kind == "ACLs":
            _deny_one_host(cluster)
        world.run_for(50)
        for number in range(_ROUNDS):
            if kind == "quota" and number == _ROUNDS - 1:
                _limit_one_client(cluster)
            if number % 2:  # the broker is still busy with these when the others arrive
                for producer in producers[::2]:
                    producer.send_long()
                    world.run_for(2)
            for senders in (producers, producers if number % 2 else stream.some(producers, 150_000)):
                leader.pause()
                for producer in senders:
                    producer.send()
                world.run_for(5)
                if number % 2:
                    leader.resume()
                    world.run_for(0)
            leader.resume()
            cluster.expect_within(
                5000, lambda: all(len(one.answers) == len(one.sent) for one in producers), "a request has no answer"
            )
        _compare(cluster, producers, limited=_SINGLED_OUT if kind == "quota" else "")


def _deny_one_host(cluster: ServedCluster) -> None:
    def acl(host: str, permission: Permission) -> AclCreation:
        return AclCreation(ResourceType.TOPIC, _TOPIC, PatternType.LITERAL, "User:*", host, Operation.WRITE, permission)

    cluster.ask(CreateAclsRequest([acl("*", Permission.ALLOW), acl(_SINGLED_OUT, Permission.DENY)]), 3)


def _limit_one_client(cluster: ServedCluster) -> None:
    entity = [quotas.AlterClientQuotasRequestEntityData("client-id", _SINGLED_OUT)]
    entry = quotas.AlterClientQuotasRequestEntryData(entity, [quotas.OpData("producer_byte_rate", 1000.0)])
    cluster.ask(quotas.AlterClientQuotasRequest([entry]), 1)
    cluster.world.run_for(50)


def _compare(cluster: ServedCluster, producers: list[_Producer], *, limited: str) -> None:
    confirmed: dict[tuple[int, int], bytes] = {}
    for producer in producers:
        for sent, answer in zip(producer.sent, producer.answers, strict=True):
            (part,) = answer.responses[0].partition_responses
            what = f"the answer for {sent.value.strip()!r}"
            expect(what, (part.index, part.error_code), (sent.partition, sent.error), Guarantee.RUNS)
            if not sent.error and confirmed.setdefault((part.index, part.base_offset), sent.value) != sent.value:
                fail(f"{what} has the offset of another record", Guarantee.RUNS)
            if answer.throttle_time_ms and producer.name != limited:
                fail(f"{what} has the throttle time of another client", Guarantee.LIMITS)
        if producer.name == limited and not producer.answers[-1].throttle_time_ms:
            fail(f"{limited} is above its quota, and is not throttled", Guarantee.LIMITS)
    partitions = cluster.brokers[0].node.replicas.partitions
    stored = {
        (index, record.offset): bytes(record.value or b"")
        for index in (0, 1)
        for batch, data in partitions[_TOPIC, index].log.batches(0)
        for record in batch_records(data, batch)
    }
    answered = {place: value for place, value in stored.items() if not value.endswith(b"before")}
    expect("the records of a shared run", answered, confirmed, Guarantee.RUNS)
    last: dict[tuple[int, bytes], int] = {}
    for (index, _), value in stored.items():
        name, number = value.split()[:2]
        if int(number) < last.get((index, name), 0):
            fail(f"a request of {name.decode()} has overtaken an earlier one", Guarantee.RUNS)
        last[index, name] = int(number)
