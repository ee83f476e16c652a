"""Simulated brokers for the conversations of `conformance`, which expect blocking sockets.

A socket runs the world while it waits. So a conversation of seconds takes milliseconds, and a seed always gives the same run. The
world raises `NodeFailed` if a node stops, or if it contains an exception.
"""

from __future__ import annotations

import asyncio
import itertools
from random import Random

from conformance import batches, runner
from conformance.talk import CONVERSATIONS, Closed, Connection, Talk
from support.extremes import values
from tautolog.net.server.node import Fsync
from tautolog.protocol.errors import ProtocolError
from tautolog.sim.choices import Seeded
from tautolog.sim.cluster import PORT, Cluster
from tautolog.sim.process import NodeFailed
from tautolog.sim.world import World

DAY_MS = 86_400_000
SETTINGS = runner.SETTINGS | {
    "log.initial.task.delay.ms": "1000",
    "log.cleaner.backoff.ms": "1000",
    "log.retention.check.interval.ms": "5000",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "1000",
}
MOST_EVENTS_AT_ONCE = 100_000
MOST_EVENTS = 5_000
"""A wait ends after so many events, because a config may ask for a timer in each millisecond."""


class Socket(asyncio.Protocol):
    def __init__(self, lab, address):
        self.lab = lab
        self.data = bytearray()
        self.transport = None
        self.ended = False
        lab.client.loop.create_task(self._connect(address))
        lab.run(1000, lambda: self.transport is not None or self.ended)

    async def _connect(self, address):
        try:
            await asyncio.get_running_loop().create_connection(lambda: self, *address)
        except OSError:
            self.ended = True

    def connection_made(self, transport):
        self.transport = transport

    def data_received(self, data):
        self.data += data

    def connection_lost(self, exc):
        self.ended = True

    def sendall(self, data):
        if self.transport is not None:
            self.lab.client.loop.call_soon(self.transport.write, bytes(data))

    def readable(self, milliseconds):
        return bool(self.data) or self.ended or self.lab.run(milliseconds, lambda: self.data or self.ended)

    def recv(self, size):
        if not self.readable(10_000):
            raise TimeoutError
        taken = bytes(self.data[:size])
        del self.data[:size]
        return taken

    def close(self):
        if self.transport is not None:
            self.lab.client.loop.call_soon(self.transport.close)


class LabConnection(Connection):
    def __init__(self, lab, address, client_id):
        self.lab = lab
        super().__init__(address, client_id)

    def connect(self, address):
        return Socket(self.lab, address)

    def send(self, body, version):
        super().send(self.lab.edit(body, version), version)

    def ready(self, seconds):
        return self.socket.readable(int(seconds * 1000))


class LabTalk(Talk):
    def __init__(self, lab, name):
        super().__init__(name, f"{lab.brokers[0].host}:{PORT}")
        self.lab = lab

    def __getitem__(self, who):
        if who not in self.connections:
            self.connections[who] = LabConnection(self.lab, self.address, who)
        return self.connections[who]

    def topic(self, suffix="topic", partitions=1, **configs):
        """A conversation may run twice on the same brokers."""
        name = self.group(suffix)
        node = self.lab.brokers[0].node
        if node is None or name not in node.image.topics:
            return super().topic(suffix, partitions, **configs)
        self.ids[name] = node.image.topics[name].topic_id
        return name

    def until(self, ask, good, tries=30):
        return super().until(ask, good, tries)

    def pause(self, seconds):
        self.lab.run(int(seconds * 4000))


class Lab:
    """Use it in a `with` block, which adds the seed and the last extreme values to a failure."""

    def __init__(self, seed, settings=None, brokers=1):
        self.random = Random(seed)
        self.notes = [f"seed {seed!r}, settings {settings}"]
        self.edit = lambda body, version: body
        """Returns the request to send instead of each request of a conversation."""
        self.world = World(Seeded(self.random.getrandbits(32)))
        fsync = self.random.choice((Fsync.ALWAYS, Fsync.NEVER))
        self.cluster = Cluster(self.world, brokers, SETTINGS | (settings or {}), fsync)
        self.brokers = self.cluster.brokers
        self.client = self.world.add_application("client", lambda _: asyncio.Event().wait())
        for process in self.world.processes.values():
            clock = process.machine.clock
            clock.step(batches.NOW - process.instant().wall_ms)

    def __enter__(self):
        for process in self.world.processes.values():
            process.start()
        return self

    def __exit__(self, kind, error, trace):
        self.world.close()
        if error is not None:
            error.add_note("\n".join(dict.fromkeys([self.notes[0], *self.notes[-4:]])))

    def run(self, milliseconds, until=lambda: False):
        """Let time pass, until `until()` holds. Return whether it holds."""
        events, began_ns = itertools.count(), self.world.now_ns

        def stop():
            if until():
                return True
            count = next(events)
            stands_still = self.world.now_ns == began_ns
            if stands_still and count > MOST_EVENTS_AT_ONCE:
                raise NodeFailed("a broker", RuntimeError("it is busy for ever"))
            return count > MOST_EVENTS and not stands_still

        self.world.run_for(milliseconds, stop)
        return bool(until())

    def ready(self):
        """Wait until all brokers serve clients. Return whether they do."""
        return any(
            self.run(3000, lambda: all(one.is_serving for one in self.brokers) and self.cluster.has_all_brokers())
            for _ in range(10)
        )

    def converse(self, name):
        """Run a conversation as far as it gets. Return whether it has reached its end."""
        talk = LabTalk(self, name)
        try:
            CONVERSATIONS[name](talk)
        except NodeFailed:
            raise
        except Exception:  # noqa: BLE001  # the conversation expects the answers to honest requests
            return False
        finally:
            talk.close()
        return True

    def ask(self, body, version, broker=0, port=PORT):
        """Send a request on a new connection. Return the answer if it comes at once."""
        connection = LabConnection(self, (self.brokers[broker].host, port), "tests")
        try:
            Connection.send(connection, body, version)
            return connection.receive() if connection.ready(0.05) else None
        except Closed:
            return None
        finally:
            connection.socket.close()

    def vary(self, body, version, values_of_a_field, port=PORT):
        """Send a request again for each of its fields, with so many extreme values in this field. None means all."""
        for path, field in values.places(body, values.request_schema(body).fields, version):
            for changed, note in itertools.islice(
                values.variants(self.random, body, version, path, field), values_of_a_field
            ):
                self.notes.append(note)
                try:
                    self.ask(changed, version, port=port)
                except ProtocolError:  # this version cannot carry the value
                    continue

    def jump(self, milliseconds):
        """Let all timers of this time become due at once, as on a machine that wakes from its sleep."""
        for process in self.brokers:
            process.pause()
        self.world.run_for(milliseconds)
        for process in self.brokers:
            process.resume()
        self.run(3000)

    def age(self):
        """Let sessions end, logs be compacted, and data expire. Start the brokers again before and after the data has expired."""
        self.jump(20_000)
        for restart in ("kill", "stop"):
            for process in self.brokers:
                getattr(process, restart)()
                process.start()
            self.run(10_000, lambda: not any(process.is_serving for process in self.brokers))
            self.ready()
            self.jump(2 * DAY_MS)
            self.jump(40 * DAY_MS)
