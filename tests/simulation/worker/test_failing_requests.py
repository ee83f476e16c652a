"""Each request of a worker fails for a while: with each error code that Kafka has for it, and in each other way.

The worker recovers, or stops with an error that names the cause. It loses nothing, and it does not spin. The broker
does not perform a request that it fails, so a failure that the worker took for a success would be a loss.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import re
from collections import Counter

import pytest
from aiokafka import TopicPartition
from aiokafka.errors import KafkaError

from support.sizes import size
from tautolog.core.broker import Broker
from tautolog.core.controller.creation import Refusal
from tautolog.core.permissions import refusals
from tautolog.core.runtime.node import Disconnect
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.metadata import MetadataResponseBroker
from tautolog.testing import simulated
from tautolog.worker import SendError, UsageError, Worker, WorkerError, settings
from tautolog.worker.connections.admin import Admin

pytestmark = pytest.mark.slow

UNKNOWN_CODE = 999
ANYWHERE = "unknown closed silence UNKNOWN_SERVER_ERROR ILLEGAL_SASL_STATE UNSUPPORTED_VERSION INVALID_REQUEST"
TOPIC = "UNKNOWN_TOPIC_OR_PARTITION TOPIC_AUTHORIZATION_FAILED"
LEADER = f"{TOPIC} NOT_LEADER_OR_FOLLOWER LEADER_NOT_AVAILABLE KAFKA_STORAGE_ERROR REQUEST_TIMED_OUT"
READ = f"{LEADER} FENCED_LEADER_EPOCH UNKNOWN_LEADER_EPOCH REPLICA_NOT_AVAILABLE OFFSET_NOT_AVAILABLE"
WRITE = f"""{LEADER} NOT_ENOUGH_REPLICAS NOT_ENOUGH_REPLICAS_AFTER_APPEND NETWORK_EXCEPTION CORRUPT_MESSAGE INVALID_RECORD
    INVALID_TIMESTAMP MESSAGE_TOO_LARGE RECORD_LIST_TOO_LARGE POLICY_VIOLATION INVALID_TOPIC_EXCEPTION
    INVALID_REQUIRED_ACKS UNSUPPORTED_FOR_MESSAGE_FORMAT UNSUPPORTED_COMPRESSION_TYPE CLUSTER_AUTHORIZATION_FAILED"""
SEQUENCE = "OUT_OF_ORDER_SEQUENCE_NUMBER UNKNOWN_PRODUCER_ID INVALID_PRODUCER_EPOCH INVALID_PRODUCER_ID_MAPPING"
COORDINATOR = "NOT_COORDINATOR COORDINATOR_NOT_AVAILABLE COORDINATOR_LOAD_IN_PROGRESS"
GROUP = f"{COORDINATOR} GROUP_AUTHORIZATION_FAILED INVALID_GROUP_ID GROUP_ID_NOT_FOUND"
MEMBER = f"{GROUP} UNKNOWN_MEMBER_ID ILLEGAL_GENERATION REBALANCE_IN_PROGRESS FENCED_INSTANCE_ID"
COMMIT = f"{MEMBER} {TOPIC} REQUEST_TIMED_OUT OFFSET_METADATA_TOO_LARGE INVALID_COMMIT_OFFSET_SIZE"
TRANSACTION = f"""{COORDINATOR} CONCURRENT_TRANSACTIONS INVALID_PRODUCER_EPOCH PRODUCER_FENCED INVALID_TXN_STATE
    INVALID_PRODUCER_ID_MAPPING TRANSACTIONAL_ID_AUTHORIZATION_FAILED"""
TABLE = {
    ("ApiVersions", "plain"): "",
    ("Metadata", "plain"): f"{TOPIC} LEADER_NOT_AVAILABLE INVALID_TOPIC_EXCEPTION",
    ("Metadata", "running"): f"{TOPIC} LEADER_NOT_AVAILABLE INVALID_TOPIC_EXCEPTION",
    ("CreateTopics", "plain"): """NOT_CONTROLLER REQUEST_TIMED_OUT THROTTLING_QUOTA_EXCEEDED POLICY_VIOLATION
        INVALID_CONFIG INVALID_PARTITIONS INVALID_REPLICATION_FACTOR INVALID_TOPIC_EXCEPTION TOPIC_ALREADY_EXISTS
        TOPIC_AUTHORIZATION_FAILED CLUSTER_AUTHORIZATION_FAILED""",
    ("InitProducerId", "plain"): f"{COORDINATOR} REQUEST_TIMED_OUT CLUSTER_AUTHORIZATION_FAILED",
    ("Produce", "plain"): f"{WRITE} {SEQUENCE}",
    ("Produce", "web"): f"{WRITE} {SEQUENCE}",
    ("Produce", "inbox"): WRITE,
    ("FindCoordinator", "plain"): "COORDINATOR_NOT_AVAILABLE GROUP_AUTHORIZATION_FAILED",
    ("JoinGroup", "plain"): f"""{MEMBER} MEMBER_ID_REQUIRED INCONSISTENT_GROUP_PROTOCOL INVALID_SESSION_TIMEOUT
        GROUP_MAX_SIZE_REACHED""",
    ("SyncGroup", "plain"): f"{MEMBER} INCONSISTENT_GROUP_PROTOCOL",
    ("Heartbeat", "plain"): MEMBER,
    ("LeaveGroup", "restarted"): f"{GROUP} UNKNOWN_MEMBER_ID",
    ("DescribeGroups", "static"): GROUP,
    ("OffsetFetch", "plain"): f"{GROUP} {TOPIC} UNSTABLE_OFFSET_COMMIT",
    ("OffsetCommit", "plain"): COMMIT,
    ("OffsetCommit", "running"): COMMIT,
    ("ListOffsets", "plain"): READ,
    ("OffsetForLeaderEpoch", "election"): READ,
    ("Fetch", "plain"): f"""{READ} OFFSET_OUT_OF_RANGE UNKNOWN_TOPIC_ID INCONSISTENT_TOPIC_ID CORRUPT_MESSAGE
        UNSUPPORTED_COMPRESSION_TYPE FETCH_SESSION_ID_NOT_FOUND""",
    ("DescribeConfigs", "delayed"): TOPIC,
    ("DeleteRecords", "delayed"): f"{LEADER} OFFSET_OUT_OF_RANGE POLICY_VIOLATION",
    ("AddPartitionsToTxn", "transactional"): f"{TRANSACTION} {TOPIC}",
    ("Produce", "transactional"): f"{WRITE} {SEQUENCE} INVALID_TXN_STATE",
    ("AddOffsetsToTxn", "transactional"): f"{TRANSACTION} GROUP_AUTHORIZATION_FAILED",
    ("TxnOffsetCommit", "transactional"): f"{COMMIT} INVALID_PRODUCER_EPOCH TRANSACTIONAL_ID_AUTHORIZATION_FAILED",
    ("EndTxn", "transactional"): TRANSACTION,
    ("InitProducerId", "transactional"): f"{TRANSACTION} INVALID_TRANSACTION_TIMEOUT",
}
"""A request, the situation in which the worker sends it, and its error codes.

Two codes are no failures by themselves: DUPLICATE_SEQUENCE_NUMBER says that a batch is written, and
OPERATION_NOT_ATTEMPTED comes only beside the error of another partition.
"""
SHAPES = {"Metadata": (("topics", "topics"),), "Fetch": (("topics", "responses"), ("partitions", "partitions"))}
WORDS = {"silence": "may still be written|is not available", "INVALID_TOPIC_EXCEPTION": "is not a valid topic name"}
"""A pattern for what an error may say in place of the name of its cause."""
FAULT_SECONDS = 8
ROWS = [[(*request, failure) for failure in f"{ANYWHERE} {codes}".split()] for request, codes in TABLE.items()]
SAMPLE = [row[number % 5] for number, row in enumerate(ROWS)]
"""Each request once. The cells share a test, because its start costs as much as ten of them."""
SAMPLE += [
    ("CreateTopics", "plain", "NOT_CONTROLLER"),  # each attempt to start opens several connections
    ("DescribeConfigs", "delayed", "TOPIC_AUTHORIZATION_FAILED"),
]


class Fault:
    """Fails the requests of one API from the clients named `name`, for `FAULT_SECONDS` after the first one."""

    def __init__(self, world, name, api, failure):
        self.name, self.api, self.failure = name, api, failure
        self.code = int(ErrorCode[failure]) if failure.isupper() else UNKNOWN_CODE
        self.is_armed = self.only_transactions = False
        self.ends = math.inf
        self.connections = []
        self.late_requests = Counter()
        self._world = world

    def takes(self, broker, sender, request):
        api, now = type(request.body).__name__.removesuffix("Request"), self._world.now
        if api == "InitProducerId" and self.only_transactions and request.body.transactional_id is None:
            return False
        if not self.is_armed or request.client_id != self.name or now >= self.ends:
            return False
        if now >= self.ends - FAULT_SECONDS / 2:
            self.late_requests[api] += 1
        if api != self.api:
            return False
        self.ends = min(self.ends, now + FAULT_SECONDS)
        self.connections.append(sender.connection)
        if self.failure == "closed":
            broker.outbox.append(Disconnect(sender, ""))
        elif self.failure != "silence":
            broker.reply(request.token, self._refusal(broker, request))
        return True

    def _refusal(self, broker, request):
        response = refusals.empty_answer(request.body)
        shape = SHAPES.get(self.api) or refusals.shape_of(self.api, request.version)
        refusals.refuse(response, request.body, shape, Refusal(self.code, None))
        if self.api == "Metadata":
            response.brokers, response.controller_id = [MetadataResponseBroker(1, "kafka-1", 9092)], 1
            response.cluster_id = broker.cluster_id
        return response


class Shop:
    """A worker copies each order. It is started again if it stops, as by a supervisor."""

    def __init__(self, world, cluster, fault, situation):
        self.errors = []
        self._world, self._cluster, self._fault, self._situation = world, cluster, fault, situation
        self._topic, self._copies, self._dead = fault.name, f"{fault.name}-copies", f"{fault.name}.dead"
        self._acknowledged = []
        self._web = Worker(
            "web", bootstrap=cluster.bootstrap, kafka={"client_id": fault.name if situation == "web" else "web"}
        )
        self._worker = Worker(
            fault.name,
            bootstrap=cluster.bootstrap,
            store=f"sqlite:///{fault.name}.db" if situation == "inbox" else "memory:",
            guarantee=situation if situation in {"inbox", "transactional"} else "at-least-once",
            kafka={"client_id": fault.name, "group_instance_id": "first" if situation == "static" else None},
        )

        @self._worker.on(self._topic, delayed=situation == "delayed")
        async def copy(order):
            await self._worker.send(self._copies, order.value)

    async def run(self):
        for topic in (self._topic, self._copies):
            await self._cluster.create_topic(topic)
        self._fault.is_armed = self._situation != "running"
        self._fault.only_transactions = self._situation == "transactional"
        supervisor = asyncio.create_task(self._supervise())
        try:
            await self._order(b"before")
            if self._situation in {"running", "restarted", "static", "election"}:
                await self._wait_for_commit()
                self._fault.is_armed = True
            if self._situation in {"restarted", "static"}:
                self._worker.stop()
            if self._situation == "election":
                self._cluster.brokers[0].restart()
            await self._order(b"during")
            assert await self._world.until(lambda: self._world.now >= self._fault.ends, 90), "no request has failed"
            await self._order(b"after")
            assert b"after" in self._acknowledged
            await self._wait_for_commit()
            assert await self._world.until(self._has_all_results, 120), "an order is lost"
        finally:
            supervisor.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await supervisor

    async def _supervise(self):
        while True:
            try:
                await self._worker.run()
            except (WorkerError, UsageError) as error:
                self.errors.append(str(error))
                await asyncio.sleep(FAULT_SECONDS)

    async def _order(self, value):
        try:
            await self._web.send(self._topic, value, delay=2 if self._situation == "delayed" else None)
        except SendError as error:
            self.errors.append(str(error))
        else:
            self._acknowledged.append(value)

    async def _wait_for_commit(self):
        partition, until = TopicPartition(self._topic, 0), self._world.now + 240
        end = len(self._cluster._read_all([partition]))
        with contextlib.closing(Admin(self._cluster.bootstrap, settings.DEFAULTS)) as admin:
            while self._world.now < until:
                with contextlib.suppress(KafkaError, KeyError):
                    if (await admin.committed(self._fault.name, [partition]))[partition].offset == end:
                        return
                await asyncio.sleep(1)
        raise AssertionError("the worker has not recovered")

    def _has_all_results(self):
        """An order whose copy is refused becomes a dead letter, which may only name its offset."""
        orders, copies, letters = map(self._records, (self._topic, self._copies, self._dead))
        dead = {int(bytes(dict(letter.headers)["__dlq.errors.offset"])) for letter in letters}
        assert not dead or self._fault.api == "Produce"
        results = [*copies, *(order for order in orders if order.offset in dead)]
        return {record.value for record in results}.issuperset(self._acknowledged)

    def _records(self, topic):
        return self._cluster._read_all([(topic, 0)]) if self._cluster._cluster.serving(topic, 0) else []


async def check(world, cluster, fault, situation):
    shop = Shop(world, cluster, fault, situation)
    await shop.run()
    cause = rf"{fault.failure}|[Ee]rror {fault.code}\b|{WORDS.get(fault.failure, fault.failure)}"
    assert all(re.search(cause, error) for error in shop.errors), shop.errors
    per_second = {api: count / (FAULT_SECONDS / 2) for api, count in fault.late_requests.items()}
    if situation == "transactional":  # aiokafka's backoff does not grow, and is 20 ms while a transaction ends
        assert max(per_second.values(), default=0) <= (50 if fault.failure == "CONCURRENT_TRANSACTIONS" else 25), (
            per_second
        )
    else:  # several parts of a worker may each repeat a request once a second, and each needs others before it
        assert per_second.get(fault.api, 0) <= 4, per_second
        assert max(per_second.values(), default=0) < 8, per_second
        if fault.failure in {"unknown", "ILLEGAL_SASL_STATE"}:
            assert len(set(fault.connections)) == len(fault.connections)


@pytest.mark.parametrize("cells", size([SAMPLE], ROWS), ids=size(["sample"], map("-".join, TABLE)))
@simulated(seeds=1, faults=(), limit_seconds=10_000)
async def test_worker_recovers_or_names_the_cause(world, cells, monkeypatch):
    receive, fault, problems = Broker.receive, None, []

    def receive_or_fail(broker, now, sender, request):
        if fault is None or not fault.takes(broker, sender, request):
            receive(broker, now, sender, request)

    monkeypatch.setattr(Broker, "receive", receive_or_fail)
    cluster = await world.kafka(1, {}, {"transaction.state.log.num.partitions": 1})
    for number, (api, situation, failure) in enumerate(cells):
        fault = Fault(world, f"shop-{number}", api, failure)
        try:
            await check(world, cluster, fault, situation)
        except Exception as error:  # noqa: BLE001  # the report names each wrong cell
            problems.append(f"{api} ({situation}) with {failure}: {error!r}")
    assert not problems, "\n".join(problems)
