"""Many producers send while their broker stands still, so their requests arrive in one turn and can share a bundle.

Each producer knows the answer that it would get alone. Some make mistakes, send again, send two requests, lack a permission, or get a quota
in the middle. None of that may change the answer or the records of another one.
"""

import asyncio
from functools import partial
from typing import NamedTuple

import pytest

from support.clusters.served_cluster import ServedCluster
from support.draws import drawn
from support.sizes import size
from tautolog.core.metadata.acls import Operation, PatternType, Permission, ResourceType
from tautolog.core.runtime.limits import NodeLimits
from tautolog.net.server.node import Fsync
from tautolog.protocol.codec import decode_response, encode_request
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import alter_client_quotas as quotas
from tautolog.protocol.messages.api_keys import PRODUCE
from tautolog.protocol.messages.create_acls import AclCreation, CreateAclsRequest
from tautolog.protocol.records.batch import parse
from tautolog.protocol.records.codecs import Codec, packed
from tautolog.protocol.records.record import Record, batch_records, build
from tautolog.sim import requests
from tautolog.sim.cluster import PORT
from tautolog.sim.scheduler import EPOCH_WALL_MS

KINDS = ("plain", "ACLs", "quota", "replicas")
TOPIC = "orders"
PRODUCERS = 8
ROUNDS = 5
LONG_RECORDS = 150
SINGLED_OUT = "producer-5"
"""The host without a permission, and the client id with a quota."""


class Sent(NamedTuple):
    partition: int
    value: bytes
    error: ErrorCode


class Producer:
    """One connection. Two of three have a producer id."""

    def __init__(self, draws, number, version, topic_id, *, is_denied):
        self.name = f"producer-{number}"
        self.sent = []
        self.answers = []
        self.writer = None
        self.draws, self.version, self.topic_id, self.is_denied = draws, version, topic_id, is_denied
        self.id = 100 + number if number % 3 else -1
        self.accepted = {0: [], 1: []}

    async def run(self, _process, host):
        reader, self.writer = await asyncio.open_connection(host, PORT)
        while True:
            frame = await reader.readexactly(int.from_bytes(await reader.readexactly(4)))
            number, answer = decode_response(PRODUCE, self.version, memoryview(frame))
            assert number == len(self.answers), f"the next answer of {self.name}"
            self.answers.append(answer)

    def send_long(self):
        """Send a request that needs many steps for its check. It has no answer, so its connection seems to be idle."""
        value = f"{self.name} {len(self.sent)} before".encode()
        batch = build([Record(0, EPOCH_WALL_MS, None, value)] * LONG_RECORDS)
        self.write(requests.produce(TOPIC, packed(batch, parse(batch), Codec.gzip)[0], topic_id=self.topic_id, acks=0))

    def write(self, body):
        assert self.writer is not None
        self.writer.write(b"".join(encode_request(PRODUCE, self.version, len(self.sent), self.name, body)))

    def send(self):
        draws, index = self.draws, int(self.draws.happens(200_000))
        earlier, error = self.accepted[index], ErrorCode.NONE
        value = f"{self.name} {len(self.sent)}".encode().ljust(draws.pick([20, 20, 300]))
        oddity = draws.pick([*[""] * 14, "again", "gap", "damaged", "compressed"])
        draws.detail(f"{self.name} sends {len(value)} bytes to partition {index} {oddity}")
        is_known = self.id >= 0 and bool(earlier)
        sequence = -1 if self.id < 0 else len(earlier) + (is_known and oddity == "gap")
        record = Record(0, EPOCH_WALL_MS, None, value)
        batch = build([record], producer_id=self.id, producer_epoch=min(self.id, 0), base_sequence=sequence)
        if self.is_denied:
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
        self.write(requests.produce(TOPIC, batch, index, topic_id=self.topic_id, acks=-1, timeout_ms=5000))
        self.sent.append(Sent(index, value, error))


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
@drawn(size(2, 100))
def test_producer_gets_the_answer_that_it_would_get_alone(kind, draws):

    version, fsync = draws.choose("version", [9, 3, 7, 10, 13]), draws.choose("--fsync", [Fsync.NEVER, Fsync.ALWAYS])
    settings = {"quota.window.num": 1}
    if kind == "ACLs":
        settings["authorizer.class.name"] = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
        settings["allow.everyone.if.no.acl.found"] = "true"
    cluster = ServedCluster(
        draws.noise.below(1 << 30), 1 + (kind == "replicas"), settings, fsync, checked=kind == "replicas"
    )
    cluster.world.limits = NodeLimits(short_request_cost=20, slice_cost=60)
    with cluster.running():
        world, leader = cluster.world, cluster.brokers[0]
        cluster.ask(requests.place_topic(TOPIC, [[1, 2] if kind == "replicas" else [1]] * 2, {}, timeout_ms=5000), 7)
        world.run_for(100)
        topic_id, producers, processes = leader.node.image.topics[TOPIC].topic_id, [], []
        for number in range(PRODUCERS):
            is_denied = kind == "ACLs" and f"producer-{number}" == SINGLED_OUT
            producers.append(producer := Producer(draws, number, version, topic_id, is_denied=is_denied))
            processes.append(world.add_application(producer.name, partial(producer.run, host=leader.host)))
            processes[-1].start()
        if kind == "ACLs":
            deny_one_host(cluster)
        world.run_for(50)
        for number in range(ROUNDS):
            if kind == "quota" and number == ROUNDS - 1:
                draws.step(f"{SINGLED_OUT} gets a quota")
                limit_one_client(cluster)
            if number % 2:  # the broker is still busy with these when the others arrive
                draws.step("every second producer sends a long request with acks=0")
                for producer in producers[::2]:
                    producer.send_long()
                    world.run_for(2)
            for senders in (producers, producers if number % 2 else draws.some(producers, 150_000)):
                draws.step("in one turn")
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
        compare(cluster, producers, limited=SINGLED_OUT if kind == "quota" else "")


def deny_one_host(cluster):
    def acl(host, permission):
        return AclCreation(ResourceType.TOPIC, TOPIC, PatternType.LITERAL, "User:*", host, Operation.WRITE, permission)

    cluster.ask(CreateAclsRequest([acl("*", Permission.ALLOW), acl(SINGLED_OUT, Permission.DENY)]), 3)


def limit_one_client(cluster):
    entity = [quotas.AlterClientQuotasRequestEntityData("client-id", SINGLED_OUT)]
    entry = quotas.AlterClientQuotasRequestEntryData(entity, [quotas.OpData("producer_byte_rate", 1000.0)])
    cluster.ask(quotas.AlterClientQuotasRequest([entry]), 1)
    cluster.world.run_for(50)


def compare(cluster, producers, *, limited):
    confirmed = {}
    for producer in producers:
        for sent, answer in zip(producer.sent, producer.answers, strict=True):
            (part,) = answer.responses[0].partition_responses
            what = f"the answer for {sent.value.strip()!r}"
            assert (part.index, part.error_code) == (sent.partition, sent.error), what
            assert sent.error or confirmed.setdefault((part.index, part.base_offset), sent.value) == sent.value, (
                f"{what} has the offset of another record"
            )
            assert not answer.throttle_time_ms or producer.name == limited, (
                f"{what} has the throttle time of another client"
            )
        assert producer.name != limited or producer.answers[-1].throttle_time_ms, (
            f"{limited} is above its quota, and is not throttled"
        )
    partitions = cluster.brokers[0].node.replicas.partitions
    stored = {
        (index, record.offset): bytes(record.value or b"")
        for index in (0, 1)
        for batch, data in partitions[TOPIC, index].log.reader.batches(0)
        for record in batch_records(data, batch)
    }
    answered = {place: value for place, value in stored.items() if not value.endswith(b"before")}
    assert answered == confirmed, "the records of a shared bundle"
    last = {}
    for (index, _), value in stored.items():
        name, number = value.split()[:2]
        assert int(number) >= last.get((index, name), 0), f"a request of {name.decode()} has overtaken an earlier one"
        last[index, name] = int(number)
