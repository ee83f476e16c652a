"""What a worker knows of its cluster: the brokers, and the ids and leaders of its topics.

Only `is_created_for_producers` creates a topic. An error in an answer is never read as a fact: a topic is missing only if a broker says exactly
that, and an offset exists only without an error. A broker that is behind the others cannot bring back an old leader or an old topic.

If all brokers are behind, the cluster was restored from a backup. A writer then believes them, because it would
otherwise wait for ever for a leader or a partition that is gone. A reader does not, because its positions depend on
these ids and epochs.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import itertools
import logging
from collections.abc import Collection, Coroutine, Iterable, Mapping
from typing import Any, NamedTuple, TypeVar

from aiokafka import TopicPartition
from aiokafka.errors import KafkaError

from tautolog.client.hedging import AllFailed, first_response
from tautolog.client.protocol import LIST_OFFSETS, METADATA, Api, name_of_code
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import ZERO_UUID, Message
from tautolog.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic, MetadataResponseTopic
from tautolog.worker.connections.connection import Address, BrokerConnection
from tautolog.worker.connections.failover import until_fenced
from tautolog.worker.connections.refusals import AnswerError, NoAnswerError, RefusedError, describe, topic_error
from tautolog.worker.connections.retries import backoff_seconds
from tautolog.worker.connections.tokens import tokens_of

log = logging.getLogger("tautolog.worker")

RELIABLE_IDS = 12
"""The first version of Metadata whose topic ids are used. Stores have the names of the topics of older brokers."""
ASK_SECONDS = 10.0
"""By default, the longest wait for an answer without records."""
GRACE_SECONDS = 1.0
"""The response to a request in which the broker waits for `request_timeout_ms` may take this much longer."""
CREATE_SECONDS = 3.0
"""A broker that creates topics has done so within this time."""
SILENT_SECONDS = 1.0
"""A fenced broker counts as silent if it neither responds nor refuses the connection in this time."""
WARN_SECONDS = 60.0
ONLY_BROKERS = MetadataRequest([], allow_auto_topic_creation=False)

Item = TypeVar("Item")


class Leader(NamedTuple):
    """The leader of a partition. Each number is -1 if it is unknown."""

    node: int = -1
    epoch: int = -1


class Topic(NamedTuple):
    """A topic that exists. `id` is its id as Kafka's tools print it. If the broker has no ids, it is the name, and `uuid` is zero."""

    id: str
    uuid: bytes
    leaders: dict[int, Leader]
    replicas: int = 1


class _Lookup(NamedTuple):
    """A Metadata request that has not been sent yet, so that it can take more topics."""

    names: dict[str, None]
    task: asyncio.Task[None]


class KnownCluster:
    """The connections of a worker, and the answers about the topics `names` and those of `look_up`.

    Attributes:
        id: The id of the cluster.
        controller: The broker that takes the requests for the controller, or -1.
        topics: The topics that exist.
        missing: The topics that do not exist.
        errors: The error for each topic that the last answer did not describe. Such a topic stays where it was.
        answering: The address that the next `refresh` asks first, if there is one.
        stale: Set by a caller that wants a `refresh` soon.

    """

    def __init__(
        self,
        bootstrap: str,
        settings: Mapping[str, Any],
        names: Iterable[str],
        ask_seconds: float = ASK_SECONDS,
        *,
        is_writer: bool = False,
    ) -> None:
        self.settings = settings
        self._ask_seconds = ask_seconds
        self.id = ""
        self.controller = -1
        self.topics: dict[str, Topic] = {}
        self.missing: set[str] = set()
        self.errors: dict[str, int] = {}
        self.stale = asyncio.Event()
        self.brokers: dict[int, Address] = {}
        self._names = dict.fromkeys(names)
        self._tasks: dict[asyncio.Task[Any], None] = {}
        self._lookups: dict[tuple[bool, bool], _Lookup] = {}  # by `may_create` and `is_retry`
        self._looking_up = asyncio.Lock()
        self._next_retry = 0.0
        parts = (address.strip().rpartition(":") for address in bootstrap.split(","))
        self._bootstrap = [Address(host.strip("[]"), int(port)) for host, _, port in parts]
        self.answering: list[Address] = []
        self._deleted: set[bytes] = set()
        self._is_writer = is_writer
        self._behind: dict[str, set[Address]] = {}  # the brokers that have described a topic's older state, in a row
        self._connections: dict[tuple[Address, int], BrokerConnection] = {}
        self._occupied: set[tuple[Address, int]] = set()  # by a request that waits at the broker
        self._warned: dict[str, float] = {}
        self._tokens = tokens_of(settings)
        self._renewing: asyncio.Task[None] | None = None

    def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        for connection in self._connections.values():
            connection.close()

    def forget_missing(self, name: str) -> None:
        """Forget a topic of `look_up` that does not exist."""
        self.missing.discard(name)

    def leader(self, partition: TopicPartition) -> Leader:
        topic = self.topics.get(partition.topic)
        return topic.leaders.get(partition.partition, Leader()) if topic else Leader()

    async def ask(
        self, node: int, api: Api, request: Message, wait_seconds: float | None = None, *, is_long_poll: bool = True
    ) -> tuple[int, Any]:
        """Return the version and the answer. A request that waits at the broker has its own connection, and delays no other.

        Such a request may take `wait_seconds` longer than `request_timeout_ms`. A long poll is not overdue before `wait_seconds`.
        """
        try:
            if node not in self.brokers:
                raise NoAnswerError("a partition has no leader" if node < 0 else f"the broker {node} is not known")
            async with until_fenced(lambda: self._if_fenced(node), (wait_seconds or 0.0) * is_long_poll):
                return await self._ask(self.brokers[node], api, request, wait_seconds)
        except KafkaError:
            self.stale.set()
            raise

    async def ask_any(self, first: Iterable[Address], api: Api, request: Message) -> tuple[Address, tuple[int, Any]]:
        """Send a hedged request, which begins with the addresses `first`. Return the address that responds, and the result of `ask`."""

        async def ask(address: Address) -> tuple[int, Any]:
            # A cancelled request closes its connection, so a broker with a slow login would always be too late.
            version, answer = await _result(self._begin(self._ask(address, api, request)))
            if api is METADATA:
                _check_brokers(answer)
            return version, answer

        try:
            addresses = dict.fromkeys([*first, *self.brokers.values(), *self._bootstrap])
            return await first_response(addresses, ask, (KafkaError,))
        except AllFailed as failed:
            errors = failed.errors
        raise next((error for error in errors if isinstance(error, RefusedError)), errors[-1])

    async def refresh(self, node: int | None = None) -> None:
        """Ask this broker about the topics, or the first one that answers."""
        if node not in self.brokers:
            await self.refresh_from_any()
        if node is not None:
            self._learn(self._names, *await self.ask(node, METADATA, _metadata_request(self._names)))

    async def refresh_from_any(self) -> Address:
        """Ask about the topics, and return the address that has responded first."""
        return await self._describe(self._names)

    async def look_up(self, name: str, *, may_create: bool = False, is_retry: bool = False) -> None:
        """Ask about one topic. Calls that wait at the same time share a request, which names only their topics.

        A retry goes to another broker. However many topics fail, there is one such request in `retry_backoff_ms`.
        """
        kind, now = (may_create, is_retry), asyncio.get_running_loop().time

        async def send() -> None:
            await asyncio.sleep(self._next_retry - now() if is_retry else 0)
            async with self._looking_up:
                if is_retry:
                    self._next_retry = now() + backoff_seconds(self.settings)
                    self.ask_another_broker_next()
                names = self._lookups.pop(kind).names
                if may_create:  # its errors are about the creation, and do not say whether a topic exists
                    await self.ask_any(self.answering, METADATA, _metadata_request(names, may_create=True))
                if is_retry:  # or else topics that retry in turn could each reach the same broker every time
                    names |= dict.fromkeys(self._behind)
                await self._describe(names)

        if kind not in self._lookups or self._lookups[kind].task.done():  # `close` cancels it
            self._lookups[kind] = _Lookup({}, self._begin(send()))
        self._lookups[kind].names[name] = None
        await _result(self._lookups[kind].task)

    async def is_created_for_producers(self, name: str) -> bool:
        """Let a broker that creates topics for producers do so. Return whether this missing topic then exists."""
        now = asyncio.get_running_loop().time
        until = now() + CREATE_SECONDS
        await self.look_up(name, may_create=True)
        while name in self.missing and now() < until:
            await asyncio.sleep(CREATE_SECONDS / 15)
            await self.look_up(name, may_create=True, is_retry=True)
        return name not in self.missing

    async def fenced_and_silent(self, brokers: Mapping[int, Address]) -> int | None:
        """Return one of these brokers that has left the cluster and is silent. A client notices any other departure by itself."""
        for node in sorted(brokers.keys() - await self._live_brokers(self.answering)):
            with contextlib.closing(BrokerConnection(brokers[node], self.settings)) as connection:
                try:
                    async with asyncio.timeout(SILENT_SECONDS):
                        await connection.ask(METADATA, ONLY_BROKERS, ASK_SECONDS)
                except TimeoutError:
                    return node
                except KafkaError:
                    continue
        return None

    def ask_another_broker_next(self) -> None:
        """A broker that is cut off from the controller still answers, with old facts. Let the next `refresh` ask the one after it."""
        addresses = [address for _, address in sorted(self.brokers.items())]
        if self.answering and self.answering[0] in addresses:
            self.answering = [addresses[(addresses.index(self.answering[0]) + 1) % len(addresses)]]
        else:
            self.answering = []

    async def offsets(
        self, partitions: Collection[TopicPartition], which: int, *, committed: bool = False
    ) -> dict[TopicPartition, int]:
        """The `EARLIEST` or `LATEST` offsets. A partition whose leader does not give one is absent: ask again later."""
        by_leader: dict[int, list[TopicPartition]] = {}
        for partition in partitions:
            by_leader.setdefault(self.leader(partition).node, []).append(partition)
        answers = await asyncio.gather(*(self._offsets(node, its, which, committed) for node, its in by_leader.items()))
        return {partition: offset for answer in answers for partition, offset in answer.items()}

    def report(self, error: BaseException) -> None:
        """Log an error that the worker waits out. A refusal needs an operator, and anything else usually passes."""
        if isinstance(error, RefusedError):
            self.warn(f"{error}; the worker keeps trying")
        else:
            log.info("waiting for Kafka: %s", describe(error))

    def warn(self, text: str) -> None:
        """Log a problem that lasts, once a minute."""
        now = asyncio.get_running_loop().time()
        self._warned = {old: at for old, at in self._warned.items() if now - at < WARN_SECONDS}
        if text not in self._warned:
            self._warned[text] = now
            log.warning("%s", text)

    async def _describe(self, names: Collection[str]) -> Address:
        address, response = await self.ask_any(self.answering, METADATA, _metadata_request(names))
        self._learn(names, *response, address)
        self.answering = [address]
        return address

    def _begin(self, request: Coroutine[Any, Any, Item]) -> asyncio.Task[Item]:
        """Start a request that outlasts a cancelled caller."""
        task = asyncio.create_task(request)
        self._tasks[task] = None
        task.add_done_callback(self._forget)
        return task

    def _forget(self, task: asyncio.Task[Any]) -> None:
        del self._tasks[task]
        if not task.cancelled():
            task.exception()  # or else asyncio logs the error of a request that another broker has served

    async def _if_fenced(self, node: int) -> int | None:
        """The broker itself is asked first, so that another one with old metadata cannot end the wait for a broker that responds."""
        first = [self.brokers[node]] if node in self.brokers else []
        return None if node in await self._live_brokers(first) else node

    async def _live_brokers(self, first: Iterable[Address]) -> list[int]:
        _, (_, answer) = await self.ask_any(first, METADATA, ONLY_BROKERS)
        return [broker.node_id for broker in answer.brokers]

    async def _ask(self, address: Address, api: Api, request: Message, wait: float | None = None) -> tuple[int, Any]:
        key = address, next(n for n in itertools.count(1) if (address, n) not in self._occupied) if wait else 0
        if self._tokens is not None and (self._renewing is None or self._renewing.done()):
            self._renewing = self._begin(self._tokens.keep_renewed())
        if key not in self._connections:
            self._connections[key] = BrokerConnection(address, self.settings)
        seconds = self.settings["request_timeout_ms"] / 1000
        if wait:
            self._occupied.add(key)
        try:
            return await self._connections[key].ask(
                api, request, min(seconds, self._ask_seconds) if wait is None else seconds + wait
            )
        finally:
            self._occupied.discard(key)

    async def _offsets(
        self,
        node: int,
        partitions: list[TopicPartition],
        which: int,
        committed: bool,  # noqa: FBT001  # one caller
    ) -> dict[TopicPartition, int]:
        asked = by_topic(
            (one, ListOffsetsPartition(one.partition, self.leader(one).epoch, which)) for one in partitions
        )
        request = ListOffsetsRequest(-1, int(committed), [ListOffsetsTopic(*topic) for topic in asked.items()])
        try:
            _, answer = await self.ask(node, LIST_OFFSETS, request)
        except KafkaError as error:
            self.report(error)
            return {}
        found = {}
        for topic in answer.topics:
            for partition in topic.partitions:
                if partition.error_code:
                    self.report(topic_error(partition.error_code, topic.name))
                    self.stale.set()
                elif partition.offset >= 0:
                    found[TopicPartition(topic.name, partition.partition_index)] = partition.offset
        return {topic_partition: found[topic_partition] for topic_partition in partitions if topic_partition in found}

    def _learn(self, names: Iterable[str], version: int, answer: Any, source: Address | None = None) -> None:
        _check_brokers(answer)
        self.id, self.controller = answer.cluster_id or "", answer.controller_id
        self.brokers = {broker.node_id: Address(broker.host, broker.port) for broker in answer.brokers}
        described = {topic.name: topic for topic in answer.topics}
        for name in names:
            self.errors.pop(name, None)
            behind = self._behind.pop(name, set())
            code = described[name].error_code if name in described else ErrorCode.UNKNOWN_SERVER_ERROR
            if code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                self.topics.pop(name, None)
                self.missing.add(name)
            elif code:
                log.info("the broker returned %s for topic %s", name_of_code(code), name)
                self.errors[name] = code
            else:
                uuid = described[name].topic_id if version >= RELIABLE_IDS else ZERO_UUID
                if self._learn_topic(name, described[name], uuid) or not self._is_writer or source is None:
                    continue
                behind.add(source)
                if behind.issuperset(self.brokers.values()):
                    self._deleted.discard(uuid)
                    self.topics.pop(name, None)
                    self._learn_topic(name, described[name], uuid)
                else:
                    self._behind[name] = behind

    def _learn_topic(self, name: str, topic: MetadataResponseTopic, uuid: bytes) -> bool:
        """Return False if a part of this description is older than the known one, and was ignored."""
        if uuid in self._deleted:
            return False
        leaders = {one.partition_index: Leader(one.leader_id, one.leader_epoch) for one in topic.partitions}
        old, newer = self.topics.get(name), {}
        if old and ZERO_UUID not in {old.uuid, uuid}:  # without ids, a lower epoch may belong to a new topic
            if old.uuid == uuid:
                newer = {n: one for n, one in old.leaders.items() if one.epoch > leaders.get(n, Leader()).epoch}
            else:
                self._deleted.add(old.uuid)
        printed = name if uuid == ZERO_UUID else base64.urlsafe_b64encode(uuid).decode().rstrip("=")
        # A partition that is being moved lists both its old and its new replicas.
        replicas = min((len(partition.replica_nodes) for partition in topic.partitions), default=1)
        self.topics[name] = Topic(printed, uuid, leaders | newer, replicas)
        self.missing.discard(name)
        return not newer


async def _result(task: asyncio.Task[Item]) -> Item:
    await asyncio.wait([task])
    if task.cancelled():
        raise NoAnswerError("the connection to the broker was closed")
    return task.result()


def _metadata_request(names: Iterable[str], *, may_create: bool = False) -> MetadataRequest:
    return MetadataRequest([MetadataRequestTopic(name=name) for name in names], allow_auto_topic_creation=may_create)


def _check_brokers(metadata: Any) -> None:
    if not metadata.brokers:
        raise AnswerError("the cluster's metadata lists no brokers yet")


def by_topic(items: Iterable[tuple[TopicPartition, Item]]) -> dict[str, list[Item]]:
    """Group the parts of a request by their topic, in the order of the first part of each."""
    found: dict[str, list[Item]] = {}
    for partition, item in items:
        found.setdefault(partition.topic, []).append(item)
    return found
