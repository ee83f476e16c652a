"""Several nodes without a network or a codec: a seed decides the order of calls, syncs and timers.

Each node has a simulated disk. It can be killed (its memory is lost), lose its power (unsynced data may be lost too), be paused, cut
off from others, and started again. `support.cluster_world` runs brokers here, and `support.quorum_world` only their quorum.
"""

from __future__ import annotations

import heapq
import random
from functools import partial

from support.stepper import WALL_MS
from tautolog.core.quorum.records import Voter, VoterEndpoint
from tautolog.core.runtime.node import (
    CONTROLLERS,
    ITSELF,
    Answer,
    Call,
    Failure,
    FailureKind,
    Peer,
    Ready,
    Reply,
    Report,
    Request,
    StoreCall,
)
from tautolog.core.runtime.ports import Instant
from tautolog.protocol.messages._base import Message
from tautolog.sim.disk import SimDisk
from tautolog.sim.object_store import Objects
from tautolog.sim.stepper import Stepper

CLIENTS = 9000
"""The port of node N for clients is this plus N. Its port for other nodes is N, and a multiple of `MOVE` more after `move`."""
MOVE = 100


class Chance:
    def __init__(self, rng):
        self._rng = rng

    def below(self, bound):
        return self._rng.randrange(bound)

    def uuid(self):
        return self._rng.randbytes(16)


def directory_id(node_id):
    return bytes(15) + bytes([node_id])


class NodeProcess(Stepper):
    """The process of one node, which `make_node` creates for each run. Events for an earlier `life` are dropped."""

    def __init__(self, world, node_id):
        self.world = world
        self.node_id = node_id
        self.node = None
        self.disk = SimDisk(Chance(world.rng))
        self.directory_id = directory_id(node_id)
        self.life = 0
        self.up = self.ready = self.paused = False
        self.held = []
        self.ended = {}
        """Callbacks for the end of this process, one for each open call to it and for each of its connections."""
        self.kept_data = True

    def start(self):
        self.life += 1
        self.up, self.ready, self.paused, self.held = True, False, False, []
        self._wake_ms = None
        super().__init__(self.make_node(), self.disk, self.world.instant, always=self.world.synced)
        self.on_step = partial(self.world.on_step, self)
        self.node.start(self.instant())
        self.take_effects()

    def kill(self):
        self.life += 1
        self.up = self.ready = False
        self.node = None
        self.disk.close()
        callbacks, self.ended = self.ended, {}
        for callback in callbacks.values():
            self.world.after(self.world.rng.randrange(1, 4), callback)

    def power_off(self):
        self.kill()
        self.disk.power_cut()
        self.kept_data = False

    def replace_disk(self, other=None):
        """End the process, and give it an empty disk or the result of an earlier call. Return the disk that it had."""
        self.kill()
        old = self.disk, self.directory_id
        self.disk, self.directory_id = other or (SimDisk(Chance(self.world.rng)), self.world.rng.randbytes(16))
        self.kept_data = other is not None
        return old

    def resume(self):
        self.paused, held, self.held = False, self.held, []
        for act in held:
            self.later(0, act)

    def take_effects(self):
        """As a server does, keep only one timer for the next wake."""
        super().take_effects()
        deadline_ms = self.node.next_wake()
        if deadline_ms is not None and (self._wake_ms is None or deadline_ms < self._wake_ms):
            self._wake_ms = deadline_ms
            self.later(max(0, deadline_ms - self.world.now_ms), partial(self._wake, deadline_ms))

    def _wake(self, deadline_ms):
        if deadline_ms == self._wake_ms:
            self._wake_ms = None
            self.step(self.node.wake)

    def later(self, delay_ms, act):
        self.world.after(delay_ms, act, self)

    def sync_ms(self):
        return self.world.rng.randint(1, self.world.slowest_sync_ms)

    def carry_out(self, effect):
        self.later(0, partial(self._deliver, effect))

    def _deliver(self, effect):
        match effect:
            case Reply():
                effect.token(effect.message)
            case Call():
                self.world.carry(self, effect)
            case StoreCall():
                outcome = self.world.store.execute(effect.request, self.instant().wall_ms)
                self.later(
                    self.world.rng.randint(1, 9) + self.world.store_delay_ms,
                    lambda: self.step(self.node.store_answered, effect.number, outcome),
                )
            case Ready():
                self.ready = self.kept_data = True
            case Report():
                self.world.reports.append(f"{self.world.now_ms} node {self.node_id}: {effect.text}")


class Nodes:
    """`count` processes of one `kind`, which are all voters. `synced` means `--fsync always`."""

    def __init__(self, seed, kind, count, *, synced, without, slowest_sync_ms=3):
        self.rng = random.Random(seed)
        self.now_ms = 1000
        self.synced = synced
        self.without = without
        self.slowest_sync_ms = slowest_sync_ms
        self.moved = 0
        self.store = Objects()
        self.store_delay_ms = 0
        self.processes = {n: kind(self, n) for n in range(1, count + 1)}
        self.voters = self._voters(self.processes)
        self.cut = set()
        """Pairs (from, to) of nodes without a connection in this direction."""
        self.reports = []
        self.on_step = lambda _process: None
        """Called after each step of a process. Set it before the start."""
        self._events = []
        self._count = 0
        self._connections = {}

    def _voters(self, numbers):
        return [Voter(n, directory_id(n), [VoterEndpoint(CONTROLLERS, "host", self.moved + n)]) for n in numbers]

    def move(self):
        """Change the addresses of all nodes for each other. Each node uses the new ones after its next start."""
        self.moved += MOVE
        self.voters = self._voters(voter.voter_id for voter in self.voters)

    # time

    def instant(self):
        return Instant(self.now_ms, WALL_MS + self.now_ms)

    def after(self, delay_ms, act, process=None):
        """Call `act` after a delay. If it belongs to a process, only in the same run, and not while the process is paused."""
        self._count += 1
        life = None if process is None else process.life
        heapq.heappush(self._events, (self.now_ms + delay_ms, self._count, process, life, act))

    def run(self, milliseconds, until=lambda: False):
        """Advance the time, until `until()` holds. Return whether it holds."""
        end = self.now_ms + milliseconds
        while self._events and self._events[0][0] <= end:
            at, _, process, life, act = heapq.heappop(self._events)
            self.now_ms = max(self.now_ms, at)
            if process is None:
                act()
            elif process.life == life and process.paused:
                process.held.append(act)
            elif process.life == life:
                act()
            if until():
                return True
        self.now_ms = end
        return until()

    # calls between nodes

    def carry(self, sender, call):
        port = call.to[1]
        target = self.processes[port % CLIENTS % MOVE]
        life = sender.life
        done = []

        def outcome(result):
            target.ended.pop((sender.node_id, life, call.number), None)
            if not done and sender.life == life:
                done.append(result)
                self.after(
                    self.rng.randrange(1, 3), lambda: sender.step(sender.node.answered, call.number, result), sender
                )

        def answer(message):
            assert call.client is not None or isinstance(message, Message), "only an envelope can hold an error code"
            if (target.node_id, sender.node_id) not in self.cut:
                outcome(Answer(call.versions[1], message))

        def arrive():
            if (sender.node_id, target.node_id) in self.cut:
                return
            if not target.up or (port < CLIENTS and port != self.moved + target.node_id):
                outcome(Failure(FailureKind.REFUSED))
                return
            peer = Peer(
                self.connection(sender, target, call.channel), "/host", "PLAINTEXT" if port > CLIENTS else CONTROLLERS
            )
            if call.client not in {None, ITSELF}:
                peer = Peer(peer.connection, call.client.host, peer.listener, call.client.principal, peer)
            request = Request(call.key, call.versions[1], None, call.body, answer)
            self.after(0, lambda: target.step(target.node.receive, peer, request), target)
            target.ended[sender.node_id, life, call.number] = lambda: outcome(Failure(FailureKind.RESET))

        self.after(self.rng.randrange(1, 3), arrive, sender)
        self.after(call.timeout_ms, lambda: outcome(Failure(FailureKind.TIMED_OUT)), sender)

    def connection(self, sender, target, channel):
        """The number of a connection. If the process of the sender ends, the target gets a disconnect."""
        place = sender.node_id, sender.life, target.node_id, target.life, channel
        if place not in self._connections:
            number = self._connections[place] = len(self._connections) + 1
            peer = Peer(number, "/host", CONTROLLERS)

            def closed():
                if target.life == place[3]:
                    self.after(0, lambda: target.step(target.node.disconnected, peer), target)

            sender.ended[place] = closed
        return self._connections[place]
