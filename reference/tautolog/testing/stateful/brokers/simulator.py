"""The transport to simulated brokers. The same seed and the same calls give the same run."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any, Final, Literal, NamedTuple

import attrs

from tautolog.campaign.swarm.operators.operator import ClusterUnderTest
from tautolog.campaign.swarm.settings import small_limits
from tautolog.common.garbage import rare_collections
from tautolog.core.broker import Broker
from tautolog.core.configs.broker import REPLICATION_FACTORS
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.runtime.protections import Protection
from tautolog.drawing.watching import Watch
from tautolog.invariants import steps
from tautolog.invariants.attaching import AttachedChecks, all_checks
from tautolog.invariants.models import OF_BROKERS, ModelCheck, chosen_models
from tautolog.net.server.answers import OpenRequest
from tautolog.net.server.node import Fsync
from tautolog.protocol.errors import ProtocolError
from tautolog.protocol.records.errors import RecordsError
from tautolog.sim import probes
from tautolog.sim.blame import SimulatorError
from tautolog.sim.choices import Seeded
from tautolog.sim.clients.link import ClientNode, Outcome
from tautolog.sim.clients.process import ClientProcess
from tautolog.sim.cluster import Cluster
from tautolog.sim.events import Occurrence
from tautolog.sim.faults import FAULTS, Fault
from tautolog.sim.network import Pipe
from tautolog.sim.process import NodeFailed
from tautolog.sim.roles import hosts
from tautolog.sim.scheduler import MICROSECOND
from tautolog.sim.server_process import ServerProcess
from tautolog.sim.triggers import Triggers
from tautolog.sim.world import World
from tautolog.testing.fixtures.brokers import as_text
from tautolog.testing.stateful.brokers.features import api_name
from tautolog.testing.stateful.brokers.placement import Placement
from tautolog.testing.stateful.brokers.targets import SimulatedKafka
from tautolog.testing.stateful.brokers.transport import (
    BROKERS,
    OBSERVERS,
    Part,
    UnreadableResponseError,
    WrongStepError,
)
from tautolog.testing.stateful.inside.compaction import CleanedLogs
from tautolog.testing.stateful.inside.health import BrokerHealth
from tautolog.testing.stateful.inside.redirects import Redirects
from tautolog.testing.stateful.inside.responses import Responses
from tautolog.testing.stateful.inside.timeouts import LagTime, Timeouts
from tautolog.testing.stateful.model.faults import CLOCK_JUMP_MS, CLOCK_STEP_MS, KnownSettings


class _Effect(NamedTuple):
    """A fault of `tautolog.sim.faults`. A fault of the network strikes the links from the broker to its `peers`."""

    kind: str
    amount: int = 0
    peers: Literal["", "brokers", "clients"] = ""


SLOW_DISK, SLOW_SYNC_MS = "disk-slow", 1000
EFFECTS: Final = {
    "stop": [_Effect("stop")],
    "kill": [_Effect("kill")],
    "power-off": [_Effect("power-off")],
    "pause": [_Effect("pause")],
    "isolate": [_Effect("cut", peers="brokers")],
    "isolate-one-way": [_Effect("cut-one-way", peers="brokers")],
    "cut-off": [_Effect("cut", peers="clients")],
    "lose-responses": [_Effect("cut-one-way", peers="clients")],
    "slow-down": [_Effect("latency", 200, "clients"), _Effect("disk-slow", 200)],
    "fill-disk": [_Effect("fill-disk", 40)],
    "fail-disk": [_Effect("write-error", 3), _Effect("read-error", 3)],
    "fail-sync": [_Effect("fail-sync", 1)],
    "clock-ahead": [_Effect("clock-jump", CLOCK_JUMP_MS)],
    "clock-behind": [_Effect("clock-jump", -CLOCK_JUMP_MS)],
    "clock-step-back": [_Effect("clock-jump", -CLOCK_STEP_MS)],
    "wipe": [_Effect("wipe")],
    SLOW_DISK: [_Effect("disk-slow", SLOW_SYNC_MS)],
}
SETTINGS: Final = {
    "clock.confirmed.ms": "-1",  # a test that waits for days with stopped brokers wants to see things expire
    "broker.session.timeout.ms": "3000",
    "replica.lag.time.max.ms": "3000",
    "group.initial.rebalance.delay.ms": "0",
    "group.consumer.min.session.timeout.ms": "6000",
    "group.consumer.session.timeout.ms": "6000",
    "group.consumer.min.heartbeat.interval.ms": "500",
    "group.consumer.heartbeat.interval.ms": "500",
    "group.share.min.heartbeat.interval.ms": "1000",
    "group.share.heartbeat.interval.ms": "1000",
    "group.share.min.record.lock.duration.ms": "4000",
    "group.share.record.lock.duration.ms": "4000",
    "share.coordinator.state.topic.num.partitions": "1",
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "log.initial.task.delay.ms": "0",
    "log.retention.check.interval.ms": "1000",
    "log.cleaner.backoff.ms": "1000",
    "log.flush.offset.checkpoint.interval.ms": "5000",
    "log.index.interval.bytes": "500",
    "metadata.log.max.record.bytes.between.snapshots": "8192",
    "replica.fetch.max.bytes": "4096",
    "replica.fetch.wait.max.ms": "1500",
}
"""A run lasts about a minute. With Kafka's defaults, it would see no expired session, no retention, no compaction, no checkpoint and no
snapshot, and each follower would catch up with one fetch. A third of the requests of an idle cluster would be empty fetches of followers."""
_LOADS_EVERY: Final = 5
"""The checks that load stored state get one look in so many, because they would otherwise take most of the time."""

_MIN_INSYNC_REPLICAS: Final = (
    "min.insync.replicas",
    "transaction.state.log.min.isr",
    "share.coordinator.state.topic.min.isr",
)
_SMALL_BUFFERS: Final = {
    "unbounded_read_bytes": 200,
    "cleaner_write_bytes": 200,
    "shared_buffer_bytes": 4096,
    "joined_bytes": 200,
    "requests_in_turn": 1,
}
"""The limits that the swarm reaches with its amounts of data, and the few records of an example do not."""


def _small_limits(choices: Seeded) -> NodeLimits:
    buffers = choices.stream("small buffers").some(list(_SMALL_BUFFERS), 500_000)
    return NodeLimits(**small_limits(choices) | {name: _SMALL_BUFFERS[name] for name in buffers})


def faults_in(target: SimulatedKafka) -> tuple[str, ...]:
    """The slow disk needs `check_invariants`, because a test that draws from all faults may not expect it otherwise."""
    return tuple(fault for fault in EFFECTS if fault != SLOW_DISK or target.check_invariants)


class BrokerFailure(NamedTuple):
    """A bug that has stopped a broker. `request` names the request that it was handling and its client, or is empty."""

    error: NodeFailed
    at_ms: float
    request: str


@attrs.define(eq=False)
class _HeldPipe:
    """A hold. It has a `pipe` from the moment at which its request is sent."""

    api: int
    part: Part
    client: str | None
    on_held: Callable[[str, None], None]
    pipe: Pipe | None = None
    fault: Fault | None = None


class SimulatorTransport:
    """One world with started brokers. See `Transport` for the methods."""

    prefix = ""
    starts_need_majority = False
    is_real = False
    time_scale = 1

    def __init__(
        self,
        target: SimulatedKafka,
        seed: int,
        timing: int,
        placement: Placement,
        watch: Watch | None,
        *,
        traced: bool = False,
    ) -> None:
        self.timing = timing
        """The number of a try, or 0. It changes the delays of the network and the disks, and the brokers' chance."""
        self.world = World(Seeded(seed + timing), _small_limits(Seeded(seed)) if target.small_limits else SHIPPED)
        self.struck: list[Fault] = []
        """The faults that have ended, each with its duration."""
        self.failures: list[BrokerFailure] = []
        """The bugs that have stopped a broker. Without `check_invariants` the run goes on, and shows what they mean for the clients."""
        least = str(min(2, target.brokers))
        settings = SETTINGS | dict.fromkeys(REPLICATION_FACTORS, str(min(3, target.brokers)))
        settings |= dict.fromkeys(_MIN_INSYNC_REPLICAS, least) | as_text(target.config)
        make = partial(
            Broker if watch is None else watch.make_broker, without=frozenset(map(Protection, target.without))
        )
        self.fsync = Fsync(target.fsync)
        self.failover_ms = int(settings["broker.session.timeout.ms"]) + int(settings["replica.lag.time.max.ms"])
        """How long the controller and the leaders wait for a broker."""
        racks = "replica.selector.class" in settings  # it chooses among the racks
        self._cluster = Cluster(self.world, target.brokers, settings, self.fsync, make, racks=racks)
        self._settings = settings
        self._checks: AttachedChecks | None = None
        self._health = BrokerHealth(self.world, self._cluster.brokers)
        rules = partial(Timeouts, health=self._health), LagTime, Redirects, Responses, CleanedLogs
        self._observer = steps.observer(self.fsync, self.world, *rules) if target.check_invariants else None
        self.faults: Collection[str] = faults_in(target)
        if self._observer is not None:
            brokers = self._cluster.brokers
            checks = all_checks(self.world, brokers, self._observer, loads_every=_LOADS_EVERY)
            self._checks = AttachedChecks(self.world, brokers, checks)
            self._checks.keep_looking()
        self.models = ModelCheck(self.now_ns, chosen_models(target.check_models), OF_BROKERS if traced else ())
        AttachedChecks(self.world, self._cluster.brokers, [self.models])
        self.bootstrap: Sequence[tuple[str, int]] = self._cluster.bootstrap
        self._nodes: dict[str, ClientNode] = {}
        self._clients: dict[str, ClientProcess] = {}
        self._effects: list[tuple[str, _Effect]] = []
        self._active: list[Fault] = []
        self.syncs_in_order = target.fsync != Fsync.NEVER
        self._holds: list[_HeldPipe] = []
        self._triggers = Triggers(self.world, (), self._triggered)
        self._armed: list[Callable[[Fault], None] | None] = []
        self.on_request: dict[str | None, dict[int, Callable[[Request, int], None]]] = defaultdict(dict)
        """For each name, the observer of each client that has had it. It gets the requests that reach a broker, with their correlation ids."""
        self.after_response: list[Callable[[Request, Outcome], None]] = []
        """These observe each client that starts later."""
        self.world.network.observers.append(self._sent)
        self.world.node_observers.append(lambda _, node: probes.BROKER_RECEIVE.before(node, self._received))
        self.world.node_observers.append(lambda _, node: placement.attach(node))
        if watch is not None:
            watch.attach(self.world)
        self._cluster.start()
        retention_minutes = self._cluster.brokers[0].node.config.get_int("offsets.retention.minutes")
        self.known_settings = KnownSettings(target.brokers, self.fsync is Fsync.ALWAYS, 60_000 * retention_minutes)

    def under_test(self, topics: Mapping[str, int], deletions: Collection[str]) -> ClusterUnderTest:
        """The cluster as the operators of `swarm` see it. `topics` has the partition counts of the workload."""
        return ClusterUnderTest(self.world, self._cluster.brokers, self._settings, topics, deletions)

    def now_ns(self) -> int:
        """Simulated time."""
        return self.world.now_ns

    def start_client(self, name: str, node: ClientNode) -> ClientProcess:
        """Each client has a machine of its own, so that it has a column in the picture."""
        self._nodes[name] = node
        node.after_response += self.after_response
        if name not in self._clients:
            self._clients[name] = self.world.add_client(name, lambda _: self._nodes[name])
            for host, effect in self._effects:
                if effect.peers == "clients":
                    self._begin(effect, host, name)
        self._clients[name].on_step = lambda _: None
        self._clients[name].start()
        return self._clients[name]

    def run(self, duration_ms: int, done: Callable[[], bool]) -> None:
        """Return early, too, if a broker fails. With `check_invariants`, raise `WrongStepError` then."""
        with self._noting_failures(), rare_collections():
            self.world.run_for(duration_ms, done)

    def check_stored_state(self) -> None:
        """With `check_invariants`, load all that the brokers have stored. During a run, the checks load only samples."""
        if self._checks is not None:
            with self._noting_failures():
                self._checks.before_restart()

    @contextmanager
    def _noting_failures(self) -> Iterator[None]:
        try:
            yield
        except NodeFailed as failure:
            if not isinstance(self.world.processes.get(failure.process), ServerProcess):
                if isinstance(failure.__cause__, ProtocolError | RecordsError):
                    raise UnreadableResponseError(failure.process, failure.__cause__) from failure
                raise SimulatorError.of(failure) from failure  # a client has failed
            self.failures.append(BrokerFailure(failure, self.world.now_ns / 1e6, self._request_of(failure.process)))
            if self._checks is not None:
                raise WrongStepError(str(failure)) from failure

    def _request_of(self, broker: str) -> str:
        """The request in whose step a broker has failed. Only the checks follow its steps."""
        node = self._observer and self._observer.nodes.get(int(broker.removeprefix("broker-")))
        asked = node.request if node else None
        # The client id of a broker has more words after its name.
        return "" if asked is None else f"{api_name(asked.key)} of {str(asked.client_id).partition(' ')[0]}"

    def _received(self, _now: Any, _sender: Peer, request: Request) -> None:
        for observe in self.on_request[request.client_id].values():
            if isinstance(request.token, OpenRequest):
                observe(request, request.token.correlation_id)

    def hold(
        self, api: int, part: Part, client: str | None, on_held: Callable[[str, None], None]
    ) -> Callable[[], None]:
        self._holds.append(hold := _HeldPipe(api, part, client, on_held))
        return partial(self._release, hold)

    def _sent(self, pipe: Pipe, data: bytes) -> None:
        for hold in self._holds if pipe.to_listener else ():
            sender = pipe.link.source if pipe.link.source in self._clients else BROKERS
            is_meant = sender not in {BROKERS, *OBSERVERS} if hold.client is None else sender == hold.client
            if hold.pipe is None and is_meant and data[4:6] == hold.api.to_bytes(2, "big"):
                hold.pipe = pipe if hold.part == "request" else pipe.connection.backward
                hold.pipe.stalled = True
                hold.fault = self._fault("stall", (hold.pipe.link.source, hold.pipe.link.target), 1)
                if sender == BROKERS:
                    self._health.held(hold.fault)
                hold.on_held(pipe.link.source, None)
                return

    def _release(self, hold: _HeldPipe) -> None:
        if hold in self._holds:
            self._holds.remove(hold)
            if hold.fault is not None:
                self._end(hold.fault)
                self._health.released(hold.fault)
            for other in self._holds:
                if other.pipe is not None:  # it may use the link that was just unblocked
                    other.pipe.stalled = True

    def trigger(
        self, target: str, event: str, delay_us: int, on_due: Callable[[Sequence[int]], None]
    ) -> Callable[[], None]:
        """After an event, call `on_due` with the brokers that have a role. Return the function that disarms it."""
        number, brokers = len(self._armed), list[int]()

        def found(fault: Fault) -> None:
            brokers.append(int(fault.target[0].removeprefix("broker-")))
            if len(brokers) == 1:  # the other brokers of the role follow at the same instant
                self.world.scheduler.after(0, lambda _: on_due(brokers) if self._armed[number] else None)

        self._armed.append(found)
        if event or hosts(self.world, target, Occurrence(), self.world.now_ms):
            self._triggers.add(Fault(self.world.now_ms, "", (target,), amount=number, on=event, delay_us=delay_us))
        else:
            on_due(())
        return partial(self._armed.__setitem__, number, None)

    def _triggered(self, fault: Fault) -> None:
        if (found := self._armed[fault.amount]) is not None:
            found(fault)

    def _fault(self, kind: str, machines: tuple[str, ...], amount: int) -> Fault:
        """Its time is rounded up to a microsecond, so that a picture shows it after the call that has just returned."""
        at_ms, delay_us = divmod(self.world.now_ns // MICROSECOND, 1000)
        return Fault(at_ms, kind, machines, amount=amount, delay_us=delay_us + 1)

    def _end(self, fault: Fault) -> None:
        FAULTS[fault.kind].end(self.world, fault)
        self.struck.append(attrs.evolve(fault, for_ms=self.world.now_ms - fault.at_ms))

    def strike(self, fault: str, broker: int) -> None:
        host = f"broker-{broker}"
        self._health.struck(broker, fault)
        others = [process.name for process in self._cluster.brokers if process.name != host]
        for effect in EFFECTS[fault]:
            self._effects.append((host, effect))
            if not effect.peers:
                self._begin(effect, host)
            for peer in {"": (), "brokers": others, "clients": self._clients}[effect.peers]:
                self._begin(effect, host, peer)

    def _begin(self, effect: _Effect, *machines: str) -> None:
        fault = self._fault(effect.kind, machines, effect.amount)
        self._active.append(fault)
        FAULTS[fault.kind].begin(self.world, fault)

    def repair(self, faults: Mapping[int, Collection[str]]) -> None:
        self._health.repaired(faults)
        repaired = [f"broker-{broker}" for broker in faults]
        self._effects = [(host, effect) for host, effect in self._effects if host not in repaired]
        for fault in [fault for fault in self._active if fault.target[0] in repaired]:
            self._active.remove(fault)
            self._end(fault)
        for fault in self._active:
            if fault.kind in {"cut", "cut-one-way"}:  # two isolated brokers share a link, which was just healed
                FAULTS[fault.kind].begin(self.world, fault)

    def agrees_on_coordinators(self) -> bool:
        epochs = set()
        for process in self._cluster.brokers:
            if process.node is None or (topic := process.node.image.topics.get(OFFSETS_TOPIC)) is None:
                return False
            epochs.add(tuple(partition.leader_epoch for partition in topic.partitions))
        return len(epochs) == 1

    def stopping_brokers(self) -> list[int]:
        return [node_id for node_id, process in enumerate(self._cluster.brokers, 1) if process.is_stopping]

    def why_unreachable(self) -> str:
        return ""

    def disks(self) -> str:
        """A digest of the disks of all brokers."""
        return "".join(process.disk.digest() for process in self._cluster.brokers)

    def close(self) -> None:
        self.world.close()
