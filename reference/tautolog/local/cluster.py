"""The brokers of one cluster, behind a proxy that can cut off and slow down their clients."""

from __future__ import annotations

import asyncio
import re
import shutil
import signal
from base64 import b64decode, b64encode
from collections.abc import Awaitable, Callable, Iterable
from contextlib import ExitStack, suppress
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, Final

from tautolog.client import batches
from tautolog.client.backlog import Standing
from tautolog.client.fetch import FetchPosition, FetchStep
from tautolog.core.metadata.names import RULE as TOPIC_NAME_RULE
from tautolog.core.runtime.node import Call, Failure, Outcome
from tautolog.local import leftovers
from tautolog.local.broker_process import BrokerError, BrokerProcess
from tautolog.local.ports import reserve
from tautolog.local.programs.contacts import ContactLog
from tautolog.local.programs.taps import Programs
from tautolog.local.proxy import Proxy
from tautolog.local.settings import OWN_LISTENER, needs_login, of_brokers, replaced, unused_of_topic
from tautolog.net.disk.directory import fresh_id
from tautolog.net.run import ClientListener, Options
from tautolog.net.server.calls import Calls
from tautolog.net.server.node import Fsync
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.create_topics import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from tautolog.protocol.messages.delete_topics import DeleteTopicsRequest
from tautolog.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic, MetadataResponseTopic
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import Record, batch_records, build

PRODUCE: Final = (api_keys.PRODUCE, (8, 12))
FETCH: Final = (api_keys.FETCH, (4, 12))
LIST_OFFSETS: Final = (api_keys.LIST_OFFSETS, (5, 7))
METADATA: Final = (api_keys.METADATA, (4, 8))
CREATE_TOPICS: Final = (api_keys.CREATE_TOPICS, (5, 7))
DELETE_TOPICS: Final = (api_keys.DELETE_TOPICS, (1, 5))
"""API keys, and the versions that the requests here can have."""
CONSUMER, ANY_REPLICA = -1, -2
"""The replica ids in a request for offsets. The second one gets the end of the log."""
LATEST, EARLIEST = -1, -2
UNKNOWN_END: Final = 2**63 - 1
"""The end of a partition without a leader, which no consumer has reached."""
FETCH_BYTES: Final = 1 << 20
TIMEOUT_MS: Final = 30_000
LEADER_S: Final = 60.0
"""How long a partition may have no leader."""
POLL_S: Final = 0.005
NO_EFFECT: Final = re.compile(r" WARNING (these configs have no effect.*|\S+ has no effect.*)")
"""The lines in which a broker names the configs of its start that change nothing."""


class Cluster:
    """Brokers, numbered from 1. `settings` are their configs. `folder` gets their data, and the log `broker.log`.

    Clients reach them at free ports, or at those from `port` on.
    """

    def __init__(self, folder: Path, brokers: int, settings: dict[str, str], port: int | None = None) -> None:
        self._notices = replaced(settings)
        settings = of_brokers(brokers, settings)
        self.folder = folder
        self.programs = Programs(self._tell_all)
        self.contacts = ContactLog(self.programs.tap)
        try:
            self.proxy = Proxy(
                brokers, lambda number: ("127.0.0.1", ports[number - 1]), self.contacts.tap, first_port=port
            )
        except OSError as error:
            which = f"port {port}" if brokers == 1 else f"one of the {brokers} ports from {port} on"
            raise BrokerError(f"{which} cannot be used: {error.strerror}; choose another port") from None
        self._log = (folder / "broker.log").open("a", encoding="utf-8")
        self._stack = ExitStack()
        ports = reserve(2 * brokers, self._stack)
        own_ports = reserve(brokers, self._stack) if needs_login(settings) else []
        voters = tuple((number, "127.0.0.1", ports[-number]) for number in range(1, brokers + 1))
        cluster_id = fresh_id()
        self.brokers: dict[int, BrokerProcess] = {}
        for number, address in enumerate(self.proxy.addresses, 1):
            options = Options(
                folder / "data" / str(number),
                port=ports[number - 1],
                advertise=("127.0.0.1", int(address.rpartition(":")[2])),
                fsync=Fsync.NEVER,
                node_id=number,
                settings=settings,
                more_listeners=tuple(
                    ClientListener(OWN_LISTENER, ("127.0.0.1", own)) for own in own_ports[number - 1 : number]
                ),
                cluster_id=cluster_id,
                node_listen=("127.0.0.1", ports[-number]) if brokers > 1 else None,
                voters=voters if brokers > 1 else (),
            )
            self.brokers[number] = BrokerProcess(number, options, self._write, self.proxy.refuse)
        self._ports = own_ports or ports
        self._needed_until = 0.0
        """Members that were removed need the brokers until then: see `leftovers`."""
        self._numbers = count(1)
        self._outcomes: dict[int, asyncio.Future[Outcome]] = {}
        self._calls = Calls(lambda number, outcome: self._outcomes.pop(number).set_result(outcome))
        self._serving = asyncio.create_task(self.proxy.serve())

    async def start(self) -> None:
        """Start all brokers at the same time, because a broker is ready only when a majority of the brokers runs."""
        await self._each(self.brokers, self._start)

    async def stop(self) -> None:
        """End everything, and delete the data."""
        await asyncio.sleep(max(0, self._needed_until - asyncio.get_running_loop().time()))
        await self.programs.close()
        await self._each(self.brokers, lambda broker: broker.end(signal.SIGKILL))
        self._calls.close()
        self.proxy.heal()
        self._serving.cancel()
        await asyncio.wait([self._serving])
        self._log.close()
        self._stack.close()
        shutil.rmtree(self.folder / "data", ignore_errors=True)

    async def _start(self, broker: BrokerProcess) -> None:
        await broker.start()
        await self.proxy.accept(broker.number)

    def _write(self, line: str) -> None:
        self._log.write(f"{line}\n")
        self._log.flush()
        if notice := NO_EFFECT.search(line):
            self._notices.append(notice[1])

    async def take_notices(self) -> list[str]:
        """Return a sentence about the configs without an effect, each once."""
        notices, self._notices = list(dict.fromkeys(self._notices)), []
        return notices

    async def _each(self, numbers: Iterable[int], action: Callable[[BrokerProcess], Awaitable[None]]) -> None:
        await asyncio.gather(*(action(self.brokers[number]) for number in numbers))

    # faults

    async def kill(self, numbers: list[int]) -> None:
        """Kill brokers with kill -9."""
        await self._each(numbers, lambda broker: broker.end(signal.SIGKILL))

    async def restart(self, numbers: list[int]) -> None:
        """Stop brokers if they run, and start them again on the same data. No fault is left."""
        await self.resume(numbers)
        await self._each(numbers, lambda broker: broker.end(signal.SIGTERM))
        await self._each(numbers, self._start)

    async def pause(self, numbers: list[int]) -> None:
        """Freeze brokers. Their connections stay open."""
        for number in numbers:
            self.brokers[number].pause(paused=True)

    async def cut_off(self, numbers: list[int]) -> None:
        """Let nothing through between brokers and their clients."""
        for number in numbers:
            self.proxy.cut(None, number)

    async def slow_down(self, numbers: list[int], seconds: float) -> None:
        """Delay everything between brokers and their clients."""
        for number in numbers:
            self.proxy.slow_down(number, seconds)

    async def resume(self, numbers: list[int]) -> None:
        """End `pause`, `cut_off` and `slow_down`."""
        for number in numbers:
            self.brokers[number].pause(paused=False)
            self.proxy.heal(number)

    async def repair(self, numbers: list[int]) -> None:
        """Let all brokers run and answer."""
        await self.resume(numbers)
        await self._each(numbers, self._start)

    async def fill_disk(self, numbers: list[int]) -> None:
        """Let every write of brokers fail."""
        for number in numbers:
            self.brokers[number].fill_disk()

    # topics

    async def create_topic(self, name: str, partitions: int, configs: dict[str, str]) -> None:
        """Create a topic, and wait until every broker that runs can serve it. -1 partitions means the default of the brokers."""
        wanted = [CreatableTopicConfig(key, value) for key, value in configs.items()]
        topic = CreatableTopic(name=name, num_partitions=partitions, replication_factor=-1, configs=wanted)
        answer = await self._ask(CREATE_TOPICS, CreateTopicsRequest(topics=[topic], timeout_ms=TIMEOUT_MS))
        code, text = answer.topics[0].error_code, answer.topics[0].error_message
        if code:
            raise BrokerError(f"topic {name} cannot be created: {text or ErrorCode(code).name}")
        self._notices += unused_of_topic(name, configs)
        for number in self._answering():
            await self._until_led(name, 0, number)

    async def leader(self, topic: str, partition: int) -> int:
        """Return the broker that leads a partition. If it is down or paused, wait for the next leader."""
        return await self._until_led(topic, partition)

    async def partitions(self, topic: str) -> int:
        """Return how many partitions a topic has, or 0 if it does not exist. One broker may hear of a new topic before another."""
        found = [(await self._topics(topic, number, create=False))[0] for number in [None, *self._answering()[1:]]]
        if found[0].error_code == ErrorCode.INVALID_TOPIC_EXCEPTION:
            raise BrokerError(f"{topic!r} is not a valid topic name: {TOPIC_NAME_RULE}")
        return max(len(one.partitions) for one in found)

    async def offsets(self, topic: str, partition: int, committed: bool) -> list[int] | None:  # noqa: FBT001  # a command is a list
        """Return the first offset, the end that a consumer sees, and the end of the log. None means: ask again."""
        found = []
        for replica, timestamp in ((CONSUMER, EARLIEST), (CONSUMER, LATEST), (ANY_REPLICA, LATEST)):
            wanted = ListOffsetsTopic(topic, [ListOffsetsPartition(partition, -1, timestamp)])
            body = ListOffsetsRequest(replica, committed and replica == CONSUMER, [wanted])
            answer = await self._ask_leader(topic, partition, LIST_OFFSETS, body)
            if answer is None or answer.topics[0].partitions[0].error_code:
                return None
            found.append(answer.topics[0].partitions[0].offset)
        return found

    async def ends(self, topic: str) -> list[int | None]:
        """Return the end of the log of each partition, or None where its leader does not say it. One request serves all."""
        ends: list[int | None] = [None] * await self.partitions(topic)
        wanted = ListOffsetsTopic(topic, [ListOffsetsPartition(number, -1, LATEST) for number in range(len(ends))])
        if ends and len(self.brokers) == 1:  # with several, a follower would answer too
            for part in (
                (await self._ask(LIST_OFFSETS, ListOffsetsRequest(ANY_REPLICA, 0, [wanted]))).topics[0].partitions
            ):
                ends[part.partition_index] = None if part.error_code else part.offset
        return ends

    async def backlog(self, topics: list[str], actors: list[str]) -> list[Standing]:
        """Say how far the consumers are in `topics`, and in those of their groups. `actors` are the beginnings of their names."""
        traffic = self.programs.traffic

        def is_own(actor: str) -> bool:
            return actor.startswith(tuple(actors) or "")

        polled = traffic.backlog.polled_places(topics, is_own)
        ends = dict.fromkeys(sorted(polled.union(traffic.backlog.places(topics, is_own))), UNKNOWN_END)
        wanted: dict[str, list[ListOffsetsPartition]] = {}
        for topic, number in ends:
            wanted.setdefault(topic, []).append(ListOffsetsPartition(number, -1, LATEST))
        body = ListOffsetsRequest(CONSUMER, 0, [ListOffsetsTopic(*pair) for pair in wanted.items()])
        for broker in self._answering() if wanted else ():
            with suppress(BrokerError):  # a fault has just struck it
                for one in (await self._ask(LIST_OFFSETS, body, broker)).topics:
                    ends |= {
                        (one.name, part.partition_index): part.offset for part in one.partitions if not part.error_code
                    }
        return traffic.backlog.standings(ends, traffic.committed, is_own, polled)

    async def fetch(self, topic: str, partition: int, start: int, end: int, committed: bool) -> list[Any] | None:  # noqa: FBT001  # same
        """Return the offset for the next call, and some records between `start` and `end`. None means: ask again."""
        wanted = {partition: FetchPosition(topic, partition, start, FETCH_BYTES)}
        step = FetchStep(wanted, committed=committed, most_bytes=FETCH_BYTES)
        answer = await self._ask_leader(topic, partition, FETCH, step.request)
        if answer is None or (data := dict(step.results(answer))[partition]) is None:
            return None
        if (
            data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE
        ):  # retention has deleted records, or a new leader lacks some
            now = await self.offsets(topic, partition, committed)
            return now and [now[0] if start < now[0] else end, []]
        following, rows = start, []
        try:
            for batch, visible in batches.headers(data):
                following = batch.next_offset
                for record in batch_records(data.records or b"", batch) if visible else ():
                    if start <= record.offset < end:
                        times = record.timestamp, int(batch.log_append_time)
                        content = _text(record.key), _text(record.value), [(n, _text(v)) for n, v in record.headers]
                        rows.append([batch.leader_epoch, record.offset, *times, *content])
        except RecordsError as error:
            raise BrokerError(f"partition {partition} of {topic} cannot be read: {error}") from None
        return [following, rows] if following > start else None

    async def produce(self, topic: str, partition: int, rows: list[Any]) -> int:
        """Write one batch, and return its offset. A row has a timestamp, a key, a value and headers."""
        records = [
            Record(0, timestamp, _bytes(key), _bytes(value), [(name, _bytes(data)) for name, data in headers])
            for timestamp, key, value, headers in rows
        ]
        data = [TopicProduceData(topic, partition_data=[PartitionProduceData(partition, build(records))])]
        body = ProduceRequest(acks=-1, timeout_ms=TIMEOUT_MS, topic_data=data)
        answer = await self._ask(PRODUCE, body, await self._until_led(topic, partition))
        result = answer.responses[0].partition_responses[0]
        if result.error_code:
            raise BrokerError(
                f"{topic} refuses the records: {result.error_message or ErrorCode(result.error_code).name}"
            )
        return int(result.base_offset)

    async def _tell_all(self, key: int, version: int, body: Message) -> list[Any]:
        """Send a request to each broker that runs, and return the responses of those that respond."""
        asked = [self._ask((key, (version, version)), body, number) for number in self._answering()]
        responses = await asyncio.shield(asyncio.gather(*asked, return_exceptions=True))
        return [response for response in responses if not isinstance(response, BaseException)]

    async def _ask_leader(self, topic: str, partition: int, api: tuple[int, tuple[int, int]], body: Message) -> Any:
        """Return the answer of the leader of a partition, or None if no broker that runs is known to lead it."""
        if len(self.brokers) == 1:
            return await self._ask(api, body)
        (found,) = await self._topics(topic, create=False)
        leader = next((one.leader_id for one in found.partitions if one.partition_index == partition), None)
        return await self._ask(api, body, leader) if leader in self._answering() else None

    async def clean(self) -> bool:
        """Delete all topics of clients and all groups, and abort open transactions. Return False if something is left."""
        self.programs.forget()
        topics = await self._topics(None)
        names = [str(topic.name) for topic in topics if not topic.is_internal]
        if names:
            await self._ask(DELETE_TOPICS, DeleteTopicsRequest(topic_names=names, timeout_ms=TIMEOUT_MS))
        return all(
            [
                await leftovers.remove(partial(self._ask_one, number), self._removed_members)
                for number in self._answering()
            ]
        )

    def _removed_members(self) -> None:
        self._needed_until = asyncio.get_running_loop().time() + leftovers.NOTICE_S

    async def _ask_one(self, number: int, key: int, version: int, body: Message) -> Any:
        return await self._ask((key, (version, version)), body, number)

    async def _until_led(self, topic: str, partition: int, asked: int | None = None) -> int:
        deadline = asyncio.get_running_loop().time() + LEADER_S
        while asyncio.get_running_loop().time() < deadline:
            found = (await self._topics(topic, asked))[0]
            leaders = {known.partition_index: known.leader_id for known in found.partitions}
            if found.error_code == ErrorCode.INVALID_TOPIC_EXCEPTION:
                raise BrokerError(f"{topic!r} is not a valid topic name: {TOPIC_NAME_RULE}")
            if leaders and partition not in leaders:
                raise BrokerError(
                    f"topic {topic} has no partition {partition}: its partitions are 0 to {len(leaders) - 1}"
                )
            if leaders.get(partition) in self._answering():
                return leaders[partition]
            await asyncio.sleep(POLL_S)
        raise BrokerError(
            f"partition {partition} of {topic} had no leader for {LEADER_S:g} s: restart or resume the brokers that are down"
        )

    async def _topics(
        self, name: str | None, asked: int | None = None, *, create: bool = True
    ) -> list[MetadataResponseTopic]:
        """Describe one topic, or all. With `create`, a topic that does not exist is created, as for every client."""
        wanted = None if name is None else [MetadataRequestTopic(name=name)]
        body = MetadataRequest(wanted, allow_auto_topic_creation=create)
        topics: list[MetadataResponseTopic] = (await self._ask(METADATA, body, asked)).topics
        return topics

    def _answering(self) -> list[int]:
        return [number for number, broker in self.brokers.items() if broker.process and not broker.paused]

    async def _ask(self, api: tuple[int, tuple[int, int]], body: Message, asked: int | None = None) -> Any:
        """Send a request to one broker, past the proxy. Return the answer."""
        answering = self._answering()
        if not answering:
            raise BrokerError("no broker is running: call restart() or resume() first")
        number = next(self._numbers)
        outcome = self._outcomes[number] = asyncio.get_running_loop().create_future()
        to = ("127.0.0.1", self._ports[(asked or answering[0]) - 1])
        self._calls.send(Call(number, to, "test", *api, body, TIMEOUT_MS))
        result = await outcome
        if isinstance(result, Failure):
            raise BrokerError(f"broker {asked or answering[0]} is not responding: {result}")
        return result.message


def _bytes(text: str | None) -> bytes | None:
    return None if text is None else b64decode(text)


def _text(data: bytes | None) -> str | None:
    return None if data is None else b64encode(data).decode()
