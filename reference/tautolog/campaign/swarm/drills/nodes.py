"""The nodes of a drill: shipped brokers on simulated disks, without a server, a codec or a network.

The rules for the metadata look at a node after each of its steps. Calls keep the contract of `tautolog.core.runtime.node.Call`: those of one
channel get their answers in order, and a timeout ends all of them.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final, NoReturn

import attrs

from tautolog.core import api
from tautolog.core.broker import Broker
from tautolog.core.quorum.records import Voter, VoterEndpoint
from tautolog.core.runtime.node import (
    CONTROLLERS,
    ITSELF,
    Answer,
    Call,
    Contained,
    Effect,
    Failure,
    FailureKind,
    Left,
    Outcome,
    Peer,
    Reply,
    Request,
)
from tautolog.core.runtime.ports import Instant, StorageError
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.timers import Action
from tautolog.invariants import Running
from tautolog.invariants.cluster.controller import Decisions
from tautolog.invariants.cluster.membership import Lifecycles, Roles
from tautolog.invariants.cluster.metadata import Publishing, VoterSets
from tautolog.invariants.cluster.quorum import ControllerAnswers, Elections, MetadataLog
from tautolog.invariants.observer import Observer
from tautolog.net.disk.directory import sync_folder
from tautolog.net.server.node import Fsync
from tautolog.protocol.messages._base import Message
from tautolog.sim.choices import Stream
from tautolog.sim.clients.scripts import key_of
from tautolog.sim.cluster import CLUSTER_ID, NODE_PORT, PORT
from tautolog.sim.disk import ROOT, SimDisk
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.scheduler import EPOCH_WALL_MS, MILLISECOND, Scheduler
from tautolog.sim.stepper import Stepper
from tautolog.sim.steps import BrokenInvariant

_RULES: Final = (Decisions, Elections, MetadataLog, ControllerAnswers, VoterSets, Roles, Lifecycles, Publishing)
_PROGRESS_MS: Final = 200
"""An answer that takes longer than this arrives in parts."""


class _Token:
    """The token of one request."""

    __slots__ = ("answer",)

    def __init__(self, answer: Callable[[Any], None]) -> None:
        self.answer = answer


class Process(Stepper):
    """One run of a node. `node` is its broker."""

    node: Broker

    def __init__(self, nodes: Nodes, broker: Broker, disk: SimDisk) -> None:
        super().__init__(broker, disk, nodes.instant)
        self.nodes = nodes
        self.node_id = broker.node_id
        self.alive = True
        self.channels: dict[tuple[str, str], _Channel] = {}
        self._wake_ms: int | None = None

    def later(self, delay_ms: int, act: Action) -> None:
        """Call `act` after a delay, unless the process has ended."""
        self.nodes.scheduler.after(delay_ms * MILLISECOND, self.run, act)

    def run(self, act: Action) -> None:
        """As in a server, an error of the disk that leaves a step ends the process."""
        try:
            if self.alive:
                act()
        except StorageError:
            if self.node_id not in self.nodes.refusing:
                raise
            self.nodes.end(self.node_id)

    def take_effects(self) -> None:
        """Check the node, and set one timer for its next wake."""
        self.nodes.look(self.node_id)
        super().take_effects()
        deadline_ms = self.node.next_wake()
        if deadline_ms is not None and (self._wake_ms is None or deadline_ms < self._wake_ms):
            self._wake_ms = deadline_ms
            self.later(max(0, deadline_ms - self.nodes.now_ms), partial(self._wake, deadline_ms))

    def _wake(self, deadline_ms: int) -> None:
        if deadline_ms == self._wake_ms:
            self._wake_ms = None
            self.step(self.node.wake)

    def sync_ms(self) -> int:
        """See `Stepper.sync_ms`."""
        return 1 + self.nodes.stream.below(self.nodes.slowest_sync_ms[self.node_id])

    def carry_out(self, effect: Effect) -> None:
        """See `Stepper.carry_out`."""
        if type(effect) is Reply:
            effect.token.answer(effect.message)
        elif type(effect) is Call:
            key = effect.to[0], effect.channel
            if key not in self.channels:
                self.channels[key] = _Channel(self, key)
            self.channels[key].send(effect)
        elif type(effect) is Left:
            self.later(3, self._stop)
        elif type(effect) is Contained:
            raise effect.error

    def resign(self) -> None:
        """If this node leads, let another voter replace it."""
        self.run(partial(self.step, lambda _: self.node.quorum.end_epoch()))

    def _stop(self) -> None:
        self.node.stop(self.instant())
        self.nodes.end(self.node_id)


class _Channel:
    """One connection. The other node gets a request when it has answered the one before."""

    def __init__(self, sender: Process, key: tuple[str, str]) -> None:
        self._sender = sender
        self._nodes = sender.nodes
        self._key = key
        self._calls: deque[Call] = deque()
        self._to = int(key[0].rpartition("-")[2])
        self._peer = self._nodes.new_peer()
        self.target: Process | None = None

    def send(self, call: Call) -> None:
        self._calls.append(call)
        self._sender.later(call.timeout_ms, partial(self._time_out, call))
        if len(self._calls) == 1:
            self._transmit()

    def _time_out(self, call: Call) -> None:
        if call in self._calls:
            self.end(FailureKind.TIMED_OUT)

    def _transmit(self) -> None:
        self._nodes.carry(self._sender.node_id, self._to, partial(self._arrive, self._calls[0]))

    def _back(self, act: Action) -> int:
        return self._nodes.carry(self._to, self._sender.node_id, partial(self._sender.run, act))

    def _arrive(self, call: Call) -> None:
        """A request also arrives if its sender has given it up."""
        target = self.target = self.target or self._nodes.up.get(self._to)
        if target is None:
            self._back(partial(self.end, FailureKind.RESET if self._to in self._nodes.played else FailureKind.REFUSED))
        elif not target.alive:
            self._back(partial(self.end, FailureKind.RESET))
        else:
            request = Request(call.key, call.versions[1], call.channel, call.body, _Token(partial(self._reply, call)))
            target.run(partial(target.step, target.node.receive, self._peer, request))

    def _reply(self, call: Call, message: Any) -> None:
        delay_ms = self._back(partial(self._answered, call, Answer(call.versions[1], message)))
        if call.progress is not None and delay_ms > _PROGRESS_MS:
            self._sender.later(_PROGRESS_MS, partial(self._progress, call))

    def _progress(self, call: Call) -> None:
        if call in self._calls:
            self._sender.step(self._sender.node.durable, call.progress)

    def _answered(self, call: Call, outcome: Outcome) -> None:
        if self._calls and self._calls[0] is call:
            self._calls.popleft()
            if self._calls:
                self._transmit()
            self._sender.step(self._sender.node.answered, call.number, outcome)

    def reset(self) -> None:
        """The process of the other node has ended."""
        self._back(partial(self.end, FailureKind.RESET))

    def close(self) -> None:
        """Tell the other node that this connection has ended."""
        if (target := self.target) is not None:
            ended = partial(target.run, partial(target.step, target.node.disconnected, self._peer))
            self._nodes.carry(self._sender.node_id, self._to, ended)

    def end(self, kind: FailureKind) -> None:
        if self._sender.channels.get(self._key) is self:
            del self._sender.channels[self._key]
            self.close()
            calls, self._calls = self._calls, deque()
            for call in calls:
                self._sender.run(partial(self._sender.step, self._sender.node.answered, call.number, Failure(kind)))


class Nodes:
    """The nodes with these ids. All are voters at first, and none is started."""

    def __init__(
        self, stream: Stream, ids: list[int], settings: Mapping[str, str], without: frozenset[Protection]
    ) -> None:
        self.stream = stream
        self.ids = ids
        self.scheduler = Scheduler()
        self.disks = {node_id: SimDisk(stream) for node_id in ids}
        self.up: dict[int, Process] = {}
        self.cut: set[tuple[int, int]] = set()
        self.delays_ms: dict[tuple[int, int], int] = {}
        self.slowest_sync_ms = dict.fromkeys(ids, stream.pick([1, 3, 10]))
        self.refusing: set[int] = set()
        """The nodes whose disk was told to fail since their start."""
        self.silent: set[int] = set()
        """The machines without power. They do not even refuse connections."""
        self.played: set[int] = set()
        """The live brokers that the drill plays. They accept a connection, and close it."""
        self.on_step: Callable[[Process], None] = lambda _process: None
        self._observer = Observer(Fsync.NEVER, _RULES)
        self._settings = settings
        self._without = without
        self._kept_data: set[int] = set()
        self._connections = 0

    @property
    def now_ms(self) -> int:
        """The time of all nodes."""
        return self.scheduler.now_ns // MILLISECOND

    def instant(self) -> Instant:
        """The same, as a node gets it."""
        return Instant(self.now_ms, EPOCH_WALL_MS + self.now_ms)

    def run(self, milliseconds: int, until: Callable[[], Any] | None = None) -> bool:
        """Let time pass, or stop after the event that makes a condition true. Return whether it has."""
        return self.scheduler.run_until(self.scheduler.now_ns + milliseconds * MILLISECOND, until)

    @property
    def running(self) -> Running:
        """The brokers and their disks, for a check."""
        return [(process.node, self.disks[node_id]) for node_id, process in self.up.items()]

    def fail(self, text: str, guarantee: Guarantee) -> NoReturn:
        """Report a broken invariant of the cluster."""
        raise BrokenInvariant(self.ids[0], text, guarantee)

    def look(self, node_id: int) -> None:
        """A node has taken a step."""
        node = self._observer.nodes[node_id]
        for rule in self._observer.hooks["look"]:
            rule(node)
        self.on_step(self.up[node_id])

    # processes

    def voter(self, node_id: int) -> Voter:
        """A node with the disk that it has now."""
        directory_id = bytes([*bytes(14), self.disks[node_id].number, node_id])
        return Voter(node_id, directory_id, [VoterEndpoint(CONTROLLERS, host_of(node_id), NODE_PORT)])

    def start(self, node_id: int) -> None:
        """Start a node, unless it runs."""
        if node_id in self.up:
            return
        disk = self.disks[node_id]
        disk.heal()
        disk.capacity = None
        self.refusing.discard(node_id)
        self.silent.discard(node_id)
        disk.open()
        sync_folder(ROOT, disk.system)  # as each real start does, so the folders of a killed process keep their names
        broker = Broker(
            disk,
            self.stream,
            node_id=node_id,
            directory_id=self.voter(node_id).voter_directory_id,
            cluster_id=CLUSTER_ID,
            endpoint=(host_of(node_id), PORT),
            node_endpoint=(host_of(node_id), NODE_PORT),
            settings=self._settings,
            voters=[self.voter(one)._replace(voter_directory_id=bytes(16)) for one in self.ids],
            kept_data=node_id in self._kept_data,
            without=self._without,
        )
        self._observer.watch(broker, disk)
        process = self.up[node_id] = Process(self, broker, disk)
        process.step(broker.start)

    def end(self, node_id: int, *, power: bool = True) -> None:
        """End the process of a node. Without `power`, its unsynced writes may be lost, and the others notice nothing."""
        process = self.up.pop(node_id, None)
        self.disks[node_id].close()
        if process is not None:
            process.alive, self._observer.nodes[node_id].ended = False, True
            self._kept_data.add(node_id)
        if not power:
            self.disks[node_id].power_cut()
            self._kept_data.discard(node_id)
            self.silent.add(node_id)
        elif process is not None:
            for channel in process.channels.values():
                channel.close()
            for channel in [one for other in self.up.values() for one in other.channels.values()]:
                if channel.target is process:
                    channel.reset()

    # messages

    def carry(self, source: int, target: int, arrive: Action) -> int:
        """Let a message arrive, unless its link is cut. Return its delay."""
        if (source, target) in self.cut or source in self.silent:
            return 0
        delay_ms = 1 + self.stream.below(self.delays_ms.get((source, target), 2))
        self.scheduler.after(delay_ms * MILLISECOND, lambda _: arrive())
        return delay_ms

    def new_peer(self) -> Peer:
        """The sender on a new connection to the listener for nodes."""
        self._connections += 1
        return Peer(self._connections, "/drill", CONTROLLERS)

    def ask(
        self, process: Process, body: Message, then: Callable[[Any], None] = lambda _: None, peer: Peer | None = None
    ) -> None:
        """Give a request to a node now, in its highest version. It counts as forwarded, so the node does not send it on."""
        peer = attrs.evolve(peer or self.new_peer(), forwarder=ITSELF)
        key = key_of(type(body))
        handler = api.handlers(for_nodes=True).get(key) or api.handlers()[key]
        request = Request(key, handler.last, None, body, _Token(then))
        process.run(partial(process.step, process.node.receive, peer, request))

    def refuse_writes(self, node_id: int) -> None:
        """Let the disk of a node fail at its next append to the log."""
        self.refusing.add(node_id)
        self.disks[node_id].fail("append", "*.log")


def host_of(node_id: int) -> str:
    """The name of the machine of a node."""
    return f"node-{node_id}"
