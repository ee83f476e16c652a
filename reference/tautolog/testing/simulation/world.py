"""The `world` of a simulated test: it starts Kafka, other servers and the user's programs, and controls time and faults."""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from tautolog.common.extras import how_to_install
from tautolog.core.broker import Broker
from tautolog.core.configs.broker import REPLICATION_FACTORS, BrokerConfig
from tautolog.history.clients import History, Received
from tautolog.protocol.records.record import batch_records
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.clients.admin import Admin
from tautolog.sim.clients.errors import name_of_code
from tautolog.sim.cluster import PORT, Cluster
from tautolog.sim.faults import Fault
from tautolog.sim.machine import LOCAL, LOCAL_NAMES
from tautolog.sim.process import State
from tautolog.sim.scheduler import SECOND
from tautolog.sim.world import World
from tautolog.testing.application.check import require_seconds
from tautolog.testing.application.comparison import Id
from tautolog.testing.fixtures import recording
from tautolog.testing.fixtures.brokers import as_text
from tautolog.testing.simulation.blocking import blocks_plain_callers, pause
from tautolog.testing.simulation.hosts import POLL_SECONDS, Host
from tautolog.testing.simulation.observer import Observer
from tautolog.testing.simulation.programs import Launcher
from tautolog.testing.simulation.runtime.injector import Injector
from tautolog.testing.simulation.runtime.program import ProgramProcess
from tautolog.testing.simulation.runtime.unsupported import MissingExtra

if TYPE_CHECKING:
    from tautolog.testing.schema_registry.simulated import SimulatedRegistry
    from tautolog.testing.simulation.redis import Redis

TEST: Final = "test"
"""The host of the test's own code. No fault strikes it."""
START_SECONDS: Final = 60


class Kafka:
    """A Kafka cluster in the simulation. `bootstrap` is the value for `bootstrap_servers`."""

    def __init__(self, cluster: Cluster, faults: Sequence[Fault] = ()) -> None:
        self._observer = Observer(cluster, faults)
        self.brokers = [Host(cluster.world, process.name) for process in cluster.brokers]
        self.bootstrap = ",".join(f"{host}:{port}" for host, port in cluster.bootstrap)
        self._world = cluster.world
        self._cluster = cluster

    def leader(self, topic: str, partition: int = 0) -> Host:
        """The broker that leads a partition, according to the latest metadata of any broker."""
        return self.brokers[self._cluster.brokers.index(self._cluster.leader(topic, partition))]

    @property
    def is_ready(self) -> bool:
        """Whether all brokers serve clients, and each partition has a leader."""
        return self._cluster.is_ready()

    @blocks_plain_callers
    async def assert_processed(
        self,
        topic: str,
        results: Callable[[], Any],
        *,
        id: Id = None,  # noqa: A002  # the word that users look for
        allow: str | Iterable[str] = (),
        timeout: float = 120,  # noqa: ASYNC109  # it counts from the last progress
    ) -> None:
        """The same as `Kafka.assert_processed` with real brokers. `results` may be a coroutine function, and the time is simulated."""
        __tracebackhide__ = True
        await self._observer.assert_processed(topic, results, id, allow, timeout)

    def history(self) -> History:
        """Start recording what the Kafka clients send and receive, on all hosts. `assert_holds` checks the result."""
        recording.install()
        history = History(None, self.bootstrap.split(","), self._read_all, lambda: self._world.now_ns)
        recording.histories.add(history)
        return history

    def _read_all(self, partitions: Iterable[TopicPartition]) -> list[Received]:
        """The records of these partitions, from the logs of their leaders. No simulated time passes."""
        found = []
        for partition in partitions:
            process = self._cluster.serving(*partition)
            if process is None:
                raise RuntimeError(
                    f"{partition[0]}-{partition[1]} has no leader: call `await world.healed()` before the check"
                )
            with process.disk.without_faults():
                for batch, chunk in process.node.replicas.get(*partition).log.reader.batches(0):
                    for record in () if batch.is_control else batch_records(chunk, batch):
                        value = None if record.value is None else bytes(record.value)
                        found.append(Received(*partition, record.offset, record.headers, value))
        return found

    @blocks_plain_callers
    async def create_topic(self, name: str, partitions: int = 1, configs: Mapping[str, object] | None = None) -> None:
        """Create a topic, and wait until it can be used."""
        process = self._cluster.add_client(f"create-{name}", Admin, host=TEST, client_id="test")
        results: list[Any] = []

        def create(_: None) -> None:
            process.start()
            process.act(lambda now: process.node.create_topic(now, name, partitions, as_text(configs or {})))

        self._world.scheduler.after(0, create)
        await pause(POLL_SECONDS)
        while not results:
            await pause(POLL_SECONDS)
            results += process.node.take()
        process.kill()
        del self._world.processes[process.name]
        if results[0].error:
            raise RuntimeError(f"topic {name} cannot be created: {name_of_code(results[0].error)}")


class SimulatedWorld:
    """The first argument of a simulated test. A plain test calls the `async` methods without `await`."""

    def __init__(
        self, world: World, injector: Injector, make_broker: Callable[..., Broker], launcher: Launcher | None = None
    ) -> None:
        self._launcher = launcher
        self._world = world
        self._make_broker = make_broker
        self._injector = injector
        self._hosts: dict[str, Host] = {}
        self._kafka: Kafka | None = None

    @property
    def now(self) -> float:
        """Simulated seconds since the start of the run."""
        return self._world.now_ns / SECOND

    @property
    def folder(self) -> Path:
        """The working directory of the test and all hosts. Each seed gets its own, which starts with the project's files."""
        return Path.cwd() if self._launcher is None else self._launcher.folder.path

    def host(self, name: str) -> Host:
        """The host with this name. The first call creates it. Other hosts find it by its name: `http://NAME:8080/`."""
        if name == TEST:
            raise ValueError("the host 'test' runs the test itself: choose another name")
        if name not in self._hosts:
            self._world.machine(name)
            self._hosts[name] = Host(self._world, name, self._injector.begin, self._launcher)
        return self._hosts[name]

    @blocks_plain_callers
    async def kafka(
        self,
        brokers: int = 1,
        topics: Mapping[str, int] | None = None,
        settings: Mapping[str, object] | None = None,
        *,
        aliases: str | Iterable[str] = (),
    ) -> Kafka:
        """Start a cluster, and create topics: `{"orders": 3}` has three partitions. `settings` are Kafka's broker configs.

        `aliases` are addresses hard-coded in the application, such as `"localhost:9092"`. They are mapped to the brokers round-robin.
        """
        if self._kafka is not None:
            raise RuntimeError("a world has one Kafka cluster: call world.kafka() once")
        configs = as_text(settings or {})
        complaint = "a cluster needs at least one broker" if brokers < 1 else BrokerConfig.check(configs)
        if complaint is not None:
            raise ValueError(f"world.kafka(): {complaint}")
        defaults = {
            "group.initial.rebalance.delay.ms": "0",
            "offsets.topic.num.partitions": "1",
            **dict.fromkeys(REPLICATION_FACTORS, str(min(3, brokers))),
            "min.insync.replicas": str(min(2, brokers)),
            "replica.fetch.wait.max.ms": "2000",  # followers without new records send fewer requests
            "clock.settle.ms": "0",  # a test that sets the clocks of all brokers wants to see things expire
        }
        recording.prepare()
        names = [f"kafka-{number}" for number in range(1, brokers + 1)]
        self._add_aliases(aliases, [(name, PORT) for name in names])
        cluster = Cluster(self._world, names, defaults | configs, make_broker=self._make_broker)
        for process in cluster.brokers:
            process.start_soon()
        if not await self.until(cluster.has_all_brokers, START_SECONDS):
            raise RuntimeError(
                f"the Kafka cluster was not ready after {START_SECONDS} simulated seconds: check the configs given to world.kafka()"
            )
        kafka = self._kafka = Kafka(cluster, self._injector.struck)
        for topic, partitions in (topics or {}).items():
            await kafka.create_topic(topic, partitions)
        return kafka

    @blocks_plain_callers
    async def redis(self, *, keeps_data: bool = True, aliases: str | Iterable[str] = ()) -> Redis:
        """Start a Redis server. With `keeps_data=False` it starts empty after each crash. `aliases` are as for `kafka`."""
        try:
            from tautolog.testing.simulation.redis import Redis  # noqa: PLC0415  # same
            from tautolog.testing.simulation.runtime.redis import PORT  # noqa: PLC0415  # it needs fakeredis
        except ImportError as error:  # also if its version is too old
            advice = "run pip install lupa" if error.name == "lupa" else how_to_install("testing")
            raise MissingExtra(f"world.redis() needs fakeredis with Lua ({error}): {advice}.") from None

        self._add_aliases(aliases, [("redis", PORT)])
        server = Redis(self._world, "redis", keeps_data=keeps_data)
        server.restart()
        self._hosts[server.name] = server
        await pause(POLL_SECONDS)
        return server

    @blocks_plain_callers
    async def schema_registry(
        self, *, compatibility: str | None = None, aliases: str | Iterable[str] = ()
    ) -> SimulatedRegistry:
        """Start a schema registry. It is a host, and a `SchemaRegistry` like that of `Kafka.schema_registry`. `aliases` are as for `kafka`."""
        from tautolog.testing.schema_registry.simulated import NAME, PORT, SimulatedRegistry  # noqa: PLC0415  # few tests need it

        if NAME in self._hosts:
            raise RuntimeError("a world has one schema registry: call world.schema_registry() once")
        self._add_aliases(aliases, [(NAME, PORT)])
        server = self._hosts[NAME] = SimulatedRegistry(self._world, compatibility)
        server.restart()
        await pause(POLL_SECONDS)
        return server

    def _add_aliases(self, aliases: str | Iterable[str], servers: Sequence[tuple[str, int]]) -> None:
        """Let addresses lead to servers. A text can have several, with commas, as `bootstrap.servers` has."""
        addresses = aliases.split(",") if isinstance(aliases, str) else aliases
        for address, server in zip(addresses, itertools.cycle(servers)):
            name, _, port = str(address).strip().rpartition(":")
            if not name or "/" in name or not port.isdecimal() or not 0 < int(port) < 65536:
                raise ValueError(f"the alias {address!r} is not an address: expected HOST:PORT, as in 'localhost:9092'")
            name = name.strip("[]")
            ports = self._world.aliases.setdefault(LOCAL if name in LOCAL_NAMES else name, {})
            if ports.setdefault(int(port), server) not in servers:
                raise ValueError(
                    f"the alias {address!r} already leads to {ports[int(port)][0]}: give each server its own address"
                )

    @blocks_plain_callers
    async def until(self, condition: Callable[[], object], seconds: float = 300) -> bool:
        """Wait until `condition()` is true, for at most `seconds`. Return whether it became true."""
        deadline = self.now + seconds
        while not condition():
            if self.now >= deadline:
                return False
            await pause(POLL_SECONDS)
        return True

    @blocks_plain_callers
    async def healed(self) -> None:
        """Wait until the last fault has ended. Then wait up to five minutes until every program is running and Kafka is ready."""
        await self.until(lambda: self.now * 1000 > self._injector.ends_ms, math.inf)
        await self.until(
            lambda: all(map(_runs, self._world.processes.values())) and (self._kafka is None or self._kafka.is_ready)
        )

    @blocks_plain_callers
    async def settled(self, timeout: float = 300) -> None:  # noqa: ASYNC109  # it counts from the last progress
        """Wait as `healed` does, and then until each consumer group has committed all records, and is idle for 15 s.

        Raises `AssertionError` if a group makes no progress for `timeout` simulated seconds, or if there is no group.
        """
        __tracebackhide__ = True
        require_seconds("timeout", timeout)
        if self._kafka is None:
            raise RuntimeError("world.settled() waits for consumer groups: call world.kafka() first, or use healed()")
        await self.healed()
        await self._kafka._observer.settled(timeout)  # noqa: SLF001  # users need not see it


def _runs(process: Any) -> bool:
    if isinstance(process, ProgramProcess) and process.awaits_start:
        return False
    return process.state is State.RUNNING or (isinstance(process, ProgramProcess) and process.has_finished)
