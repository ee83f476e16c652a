"""Three brokers of `ClusterWorld` with real files and real encoding. A meter gets each of their steps.

A step is what a server does without a pause: it decodes a message, calls the broker, and encodes the answers and calls of the broker.
The clock is virtual, so a long step fences nobody, and each run takes the same steps.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

from benchmarks.growth_scenarios.meter import Meter
from support.broker.stepper import WALL_MS
from support.clusters.cluster_world import ClusterWorld, LateProcess
from support.storage.cached_files import cached_files
from tautolog.core.runtime.node import METADATA_FOLDER, Answer, Call, Contained, Effect, Peer, Reply, Request
from tautolog.core.runtime.ports import Instant
from tautolog.net.server.durability import RunningSync, Series
from tautolog.protocol import codec
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.api_keys import NAMES
from tautolog.protocol.messages.create_topics import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from tautolog.protocol.messages.delete_topics import DeleteTopicsRequest
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.produce import ProduceRequest
from tautolog.sim import requests
from tautolog.sim.clients.scripts import key_of

CLIENT = Peer(10**6, "/127.0.0.1")
DAY_MS = 86_400_000
CHECK_MS = 2000
"""The time between two runs of retention, compaction and expiry."""
TIMEOUT_MS = 120_000
AT_ONCE = 50
"""The number of requests that clients have open."""
RETRIED = {
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_COORDINATOR,
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.LEADER_NOT_AVAILABLE,
    ErrorCode.OFFSET_NOT_AVAILABLE,
    ErrorCode.CONCURRENT_TRANSACTIONS,
}
SETTINGS = {
    "broker.session.timeout.ms": 9000,
    "clock.max.difference.ms": 365 * DAY_MS,  # the scenarios let weeks pass by setting all clocks forward
    "transaction.state.log.num.partitions": 1,  # one coordinator has all, which is the hardest case
    "share.coordinator.state.topic.num.partitions": 1,
    "group.streams.num.standby.replicas": 2,
    "group.streams.rack.aware.assignment.tags": "zone",
    "offsets.retention.minutes": 30 * 24 * 60,
    "log.initial.task.delay.ms": CHECK_MS,
    "log.retention.check.interval.ms": CHECK_MS,
    "log.cleaner.backoff.ms": CHECK_MS,
    "offsets.retention.check.interval.ms": CHECK_MS,
    "transaction.remove.expired.transaction.cleanup.interval.ms": CHECK_MS,
}


class _Token(NamedTuple):
    """The token of a request, with the codec of its answer."""

    answer: Callable[[Any], None]
    codec: Any


def _encoded(compiled: Any, message: Message) -> memoryview:
    return memoryview(bytearray().join(compiled.write(message, bytearray())))


def errors(message: Any) -> Iterator[int]:
    """Yield the error codes in all parts of an answer."""
    for name in message.__slots__:
        value = getattr(message, name)
        if name.endswith("error_code") and value:
            yield value
        elif isinstance(value, list) and value and isinstance(value[0], Message):
            for part in value:
                yield from errors(part)


class MeteredProcess(LateProcess):
    def __init__(self, cluster: Cluster, node_id: int) -> None:
        super().__init__(cluster, node_id)
        self.folder = cluster.folder / str(node_id)
        self.folder.mkdir()

    def start(self) -> None:
        self.disk = cached_files(self.folder, descriptors=2000)
        self.cluster.meter.step("start", super().start, serving=False)

    def step(self, act: Callable[..., None], *arguments: Any) -> None:
        now, last = self.cluster.instant(), arguments[-1] if arguments else None
        name, decode = act.__name__, lambda: None
        if isinstance(last, Request):
            name, compiled = NAMES[last.key], codec.request_codec(last.key, last.version)
            token = _Token(last.token.answer, codec.response_codec(last.key, last.version))
            request = Request(last.key, last.version, last.client_id, last.body, token)
            data, arguments = _encoded(compiled, last.body), (*arguments[:-1], request)
            decode = lambda: setattr(request, "body", compiled.read(data, 0)[0])  # noqa: E731  # one of three
        elif isinstance(last, Answer) and isinstance(last.message, Message):
            name = f"answer to {NAMES[key_of(type(last.message))]}"
            compiled = codec.response_codec(key_of(type(last.message)), last.version)
            decode = partial(compiled.read, _encoded(compiled, last.message), 0)

        def whole() -> None:
            decode()
            act(now, *arguments)
            for effect in self.broker.outbox:
                if type(effect) is Reply and isinstance(effect.message, Message):
                    effect.token.codec.write(effect.message, bytearray())
                elif type(effect) is Call:
                    codec.request_codec(effect.key, effect.versions[1]).write(effect.body, bytearray())

        self.cluster.meter.step(name, whole)
        self.take_effects()

    def carry_out(self, effect: Effect) -> None:
        if type(effect) is Contained:
            raise effect.error
        super().carry_out(effect)

    def begin_sync(self, series: Series) -> RunningSync | None:
        return self._metered("begin of a sync", series.begin)

    def run_sync(self, sync: RunningSync) -> None:
        sync.run()
        while not self._metered("end of a sync", partial(self.disk.end_sync, sync)):
            pass

    def sync(self) -> None:
        """Sync the data, as the kernel would at some time."""
        self.run_sync(self._metered("begin of a sync", partial(self.disk.begin_sync, without=METADATA_FOLDER)))

    def _metered(self, name: str, act: Callable[[], Any]) -> Any:
        results = []
        self.cluster.meter.step(name, lambda: results.append(act()))
        return results[0]


class Cluster(ClusterWorld):
    """The cluster, with the actions of clients and operators that many scenarios need."""

    def __init__(self, folder: Path, meter: Meter) -> None:
        self.folder = folder
        self.meter = meter
        self.skipped_ms = 0
        super().__init__(0, synced=False, process=MeteredProcess, **SETTINGS)

    def close(self) -> None:
        for process in self.running():
            process.kill()

    def running(self) -> list[MeteredProcess]:
        return [process for process in self.processes.values() if process.up]

    # time

    def instant(self) -> Instant:
        return Instant(self.now_ms, WALL_MS + self.now_ms + self.skipped_ms)

    def skip(self, days: int) -> None:
        """Set the time of day forward."""
        self.skipped_ms += days * DAY_MS

    def wait(self, condition: Callable[[], object], pause_ms: int = 50) -> None:
        for _ in range(TIMEOUT_MS // pause_ms):
            if condition():
                return
            self.run(pause_ms)
        raise TimeoutError("\n".join(["the cluster did not get there:", *self.reports[-10:]]))

    def rest(self) -> None:
        """Wait until the brokers have done their long work, so that the phase that began it pays for it."""
        self.run(50)
        self.wait(lambda: not any(p.broker.slices.busy or p.broker.slices.urgent.busy for p in self.running()))
        for process in self.running():
            process.sync()

    # clients

    def post(self, node_id: int, version: int, body: Message, then: Callable[[Any], None], peer: Peer = CLIENT) -> None:
        """Send one request. `then` gets the answer."""
        process = self.processes[node_id]
        process.later(1, partial(process.request, body, version, then, peer=peer, client_id="growth"))

    def call_all(
        self,
        to: tuple[str, int] | None,
        version: int,
        bodies: Iterable[Message],
        peer: Peer = CLIENT,
        accepted: int = 0,
    ) -> list[Any]:
        """Send requests to the leader of a partition, or to any broker. Return the answers, which have no error but `accepted`."""
        bodies, answers = iter(bodies), []
        while wave := dict(enumerate(islice(bodies, AT_ONCE), len(answers))):
            answers += [None] * len(wave)
            deadline_ms = self.now_ms + TIMEOUT_MS
            while wave:
                got = self._exchange(to, version, wave, peer)
                for number, answer in got.items():
                    failed = set(errors(answer)) - {accepted}
                    if not failed:
                        answers[number] = answer
                        del wave[number]
                    elif not failed <= RETRIED or self.now_ms > deadline_ms:
                        raise AssertionError(f"{type(answer).__name__} has {[ErrorCode(code).name for code in failed]}")
                if wave:
                    self.run(100)
        return answers

    def _exchange(
        self, to: tuple[str, int] | None, version: int, wave: dict[int, Message], peer: Peer
    ) -> dict[int, Any]:
        got: dict[int, Any] = {}
        node_id = self.running()[0].node_id if to is None else self.leading(to).node_id
        for number, body in wave.items():
            self.post(node_id, version, body, partial(got.__setitem__, number), peer)
        if not self.run(TIMEOUT_MS, lambda: len(got) == len(wave)):
            raise TimeoutError("\n".join(["a request got no answer:", *self.reports[-10:]]))
        return got

    def call(self, to: tuple[str, int] | None, version: int, body: Message, **options: Any) -> Any:
        return self.call_all(to, version, [body], **options)[0]

    def leading(self, place: tuple[str, int]) -> MeteredProcess:
        """Wait until a running broker leads this partition, and return its process."""

        def found() -> list[MeteredProcess]:
            return [p for p in self.running() if p.ready and getattr(p.broker.replicas.get(*place), "leads", False)]

        self.wait(found)
        return found()[0]

    def create_topics(self, names: list[str], partitions: int = 1, configs: dict[str, str] | None = None) -> None:
        given = [CreatableTopicConfig(*item) for item in (configs or {}).items()]
        self.call(
            None, 7, CreateTopicsRequest([CreatableTopic(name, partitions, 3, [], given) for name in names], 30_000)
        )
        self.wait(self._complete)

    def delete_topics(self, names: list[str]) -> None:
        self.call(None, 5, DeleteTopicsRequest(topic_names=names, timeout_ms=30_000))
        kept = len(self.running()[0].broker.replicas.partitions)
        self.wait(self._complete)
        self.wait(
            lambda: all(sum(name[-1] == "/" for name in p.disk.list("")) <= kept + 1 for p in self.running()), 500
        )

    def find_coordinator(self, key_type: int, key: str = "any") -> None:
        """Let the cluster create the internal topic of a coordinator."""
        self.call(None, 6, FindCoordinatorRequest(key_type=key_type, coordinator_keys=[key]))

    def write(self, topic: str, batches: Iterable[bytes]) -> None:
        """Produce each batch to the first partition, with `acks=all`."""
        self.call_all((topic, 0), 9, (producing(topic, batch) for batch in batches))

    # operators

    def crash(self, place: tuple[str, int] | None = None) -> None:
        """Kill the leader of a partition, or the active controller. Wait until all its partitions have other leaders."""
        process = self.controller() if place is None else self.leading(place)
        process.kill()
        self.wait(lambda: all(p.broker.image.brokers[process.node_id].fenced for p in self.running()))
        self.wait(self._complete)

    def restart(self) -> None:
        """Start the killed broker, and wait until it is in sync."""
        for process in self.processes.values():
            if not process.up:
                process.start()
        self.wait(self._complete)

    def _complete(self) -> bool:
        """Whether each running broker has each partition, and knows that exactly the running brokers are in sync."""
        running = self.running()
        nodes = {process.node_id for process in running}
        return all(
            process.ready
            and process.broker.metadata.end_offset == running[0].broker.metadata.end_offset
            and len(process.broker.replicas.partitions) == process.broker.image.partition_count
            and all(set(one.isr) == nodes for topic in process.broker.image.topics.values() for one in topic.partitions)
            for process in running
        )


def producing(topic: str, batch: bytes, transactional_id: str | None = None) -> ProduceRequest:
    return requests.produce(topic, batch, transactional_id=transactional_id, timeout_ms=30_000)
