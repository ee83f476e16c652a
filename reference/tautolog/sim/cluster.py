"""Kafka in the simulated world. `Cluster` is the only place that creates the process of a simulated broker."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from tautolog.core.broker import Broker
from tautolog.core.quorum.discovery import Discovery
from tautolog.core.quorum.records import Voter, VoterEndpoint
from tautolog.core.runtime.node import CONTROLLERS
from tautolog.net.disk.directory import refuses_empty
from tautolog.net.server.node import Fsync
from tautolog.sim.clients.admin import Admin
from tautolog.sim.clients.process import ClientProcess
from tautolog.sim.disk import SimDisk
from tautolog.sim.server_process import ServerProcess
from tautolog.sim.world import World

PORT, NODE_PORT = 9092, 9093
CLUSTER_ID: Final = "c2ltdWxhdGVkLWNsdXN0ZXI"
CONTROLLER_ID: Final = 100
"""The node id of a separate controller."""
WAIT_MS: Final = 180_000
RACKS: Final = ("east", "west", "north")


class Topic(NamedTuple):
    """A topic to create."""

    name: str
    partitions: int = 1
    configs: Mapping[str, str] = {}


class Cluster:
    """The processes of a cluster, each on a machine of its own. They are not started.

    `brokers` are their names, or their number: `broker-1`, `broker-2`, and so on. Their node ids begin with 1. All brokers are
    controllers, too, unless `controller` names a separate one. `make_broker` creates the node of each run, with the arguments of
    `Broker`. It may add a defect, or an observer. With `discovery`, the nodes know only the addresses of the controllers, as with
    `controller.quorum.bootstrap.servers`. With `racks`, the nodes are spread over `RACKS`.
    """

    def __init__(
        self,
        world: World,
        brokers: int | Sequence[str],
        settings: Mapping[str, str] | None = None,
        fsync: Fsync = Fsync.ALWAYS,
        make_broker: Callable[..., Any] = Broker,
        *,
        controller: str | None = None,
        discovery: bool = False,
        racks: bool = False,
    ) -> None:
        self.world = world
        self.store = world.store
        self._make_broker = make_broker
        names = [f"broker-{number}" for number in range(1, brokers + 1)] if isinstance(brokers, int) else brokers
        ids = {name: node_id for node_id, name in enumerate(names, 1)}
        voters = ids if controller is None else {controller: CONTROLLER_ID}
        self._voters = [
            Voter(node_id, bytes(16), [VoterEndpoint(CONTROLLERS, name, NODE_PORT)]) for name, node_id in voters.items()
        ]
        self.processes: list[ServerProcess] = []
        """The separate controller, if there is one, and the brokers."""
        for name, node_id in (voters | ids).items():
            role = {} if controller is None else {"process.roles": "broker" if name in ids else "controller"}
            rack = {"broker.rack": RACKS[node_id % len(RACKS)]} if racks else {}
            make = partial(self._node, node_id, {**rack, **(settings or {}), **role})
            process = world.add_server(name, PORT, make, node_port=NODE_PORT, fsync=fsync)
            process.refuses_empty = refuses_empty(settings or {})
            if discovery:
                process.discovery = partial(
                    Discovery,
                    chance=world.choices.stream(f"{name}/discovery"),
                    servers=[(host, NODE_PORT) for host in voters],
                    node_id=node_id,
                    controller=name in voters,
                    cluster_id=None,
                    new_id=CLUSTER_ID,
                    limits=world.limits,
                )
            self.processes.append(process)
        self.brokers = [process for process in self.processes if process.name in ids]
        self.controllers = [process for process in self.processes if process.name in voters]
        self.bootstrap = [(name, PORT) for name in names]

    def _node(self, node_id: int, settings: Mapping[str, str], disk: SimDisk, process: ServerProcess) -> Any:
        found = [Voter(one, bytes(16), [VoterEndpoint(CONTROLLERS, *at)]) for one, at in process.found_voters.items()]
        return self._make_broker(
            disk,
            self.world.choices.stream(f"{process.host}/chance"),
            node_id=node_id,
            directory_id=bytes([*bytes(14), disk.number, node_id]),
            cluster_id=CLUSTER_ID,
            endpoint=(process.host, PORT),
            node_endpoint=(process.host, NODE_PORT),
            settings=settings,
            voters=found or list(self._voters),
            kept_data=process.kept_data,
            syncs_always=process.fsync is Fsync.ALWAYS,
            syncs_at_intervals=process.fsync is Fsync.INTERVAL,
            limits=self.world.limits,
        )

    # the state of the cluster

    def has_all_brokers(self) -> bool:
        """Whether every controller runs, and knows that all brokers serve clients."""
        return all(
            process.node is not None
            and sum(broker.active for broker in process.node.image.brokers.values()) == len(self.brokers)
            for process in self.controllers
        )

    def is_ready(self) -> bool:
        """Whether all brokers serve clients, and each partition has a leader."""
        return (
            all(process.is_serving for process in self.processes)
            and self.has_all_brokers()
            and all(self.serving(*one) for process in self.brokers for one in process.node.replicas.partitions)
        )

    def leader(self, topic: str, index: int = 0) -> ServerProcess:
        """The leader of a partition, according to the latest metadata of any node. Raises `LookupError` if it has none."""
        known = [process.node.metadata for process in self.processes if process.node is not None]
        latest = max(known, key=lambda metadata: metadata.end_offset, default=None)
        state = None if latest is None else latest.image.partition(topic, index)
        if state is None or state.leader < 1:
            raise LookupError(f"{topic}-{index} has no leader")
        return self.brokers[int(state.leader) - 1]

    def serving(self, topic: str, index: int) -> ServerProcess | None:
        """The leader of a partition, if it runs and has opened the log."""
        try:
            process = self.leader(topic, index)
        except LookupError:
            return None
        return None if process.node is None or process.node.replicas.get(topic, index) is None else process

    # clients

    def add_client(
        self, name: str, kind: Callable[..., Any], /, *, host: str | None = None, **options: Any
    ) -> ClientProcess:
        """Add a process with a client of this cluster. Each run calls `kind(chance, bootstrap=..., **options)`."""
        chance = self.world.choices.stream(name)
        return self.world.add_client(name, lambda _: kind(chance, bootstrap=self.bootstrap, **options), host=host)

    def start_client(self, name: str, kind: Callable[..., Any], /, **options: Any) -> ClientProcess:
        """Add a client, and start it."""
        process = self.add_client(name, kind, **options)
        process.start()
        return process

    # steps that let time pass; a program inside of the world cannot call them

    def start(self, topics: Iterable[Topic] = ()) -> None:
        """Start all nodes, wait until all have joined, and create topics."""
        for process in self.processes:
            process.start()
        self.wait(self.has_all_brokers, "all brokers are ready")
        if topics := list(topics):
            self.create(topics)

    def create(self, topics: Sequence[Topic]) -> None:
        """Create topics. This can be done once."""
        admin = self.start_client("admin", Admin, client_id="admin")
        for topic in topics:
            admin.act(admin.node.create_topic, *topic)
        results: list[Any] = []

        def answered() -> bool:
            results.extend(admin.node.take())
            return len(results) == len(topics)

        self.wait(answered, "the topics are created")
        admin.kill()
        if refused := [result for result in results if result.error]:
            raise RuntimeError(f"the topics were not created: {refused}")

    def wait(self, condition: Callable[[], bool], what: str) -> None:
        """Run until a condition holds. Raises `RuntimeError` if it does not hold in time."""
        if not condition() and not self.world.run_for(WAIT_MS, condition):
            raise RuntimeError(
                f"timed out after {WAIT_MS // 1000} simulated seconds, waiting until {what}; check whether a fault is still active"
            )
