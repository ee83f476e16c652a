"""A complete broker on a simulated disk, without a network. `ask` sends a request, `restart` starts a new broker.

Every request and every answer is encoded and decoded in its version, as over TCP. So fields that a version does not have
are lost, and a wrong answer raises an error.
"""

from __future__ import annotations

from support.broker.stepper import WALL_MS, Counting
from tautolog.core.broker import Broker
from tautolog.core.controller.creation import Refusal
from tautolog.core.runtime.node import Disconnect, Peer, Ready, Reply, Report, Request
from tautolog.core.runtime.ports import Instant, StorageError, StorageFull
from tautolog.protocol import codec
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.create_topics import CreatableTopic, CreatableTopicConfig
from tautolog.sim.clients.scripts import key_of
from tautolog.sim.disk import SimDisk
from tautolog.sim.stepper import Stepper

PEER = Peer(1, "/127.0.0.1")


class FailingDisk:
    """A disk whose writes fail while `failing` is set."""

    def __init__(self, disk):
        self._disk = disk
        self.failing = False
        self.full = False

    def __getattr__(self, name):
        method = getattr(self._disk, name)
        if name not in {"append", "replace", "truncate", "rename", "sync"}:
            return method

        def guarded(*arguments):
            if self.failing:
                raise StorageError(f"{name} failed")
            if self.full and name in {"append", "replace"}:
                raise StorageFull("no space left")
            return method(*arguments)

        return guarded


class WholeBroker:
    """One broker, its disk and its clock."""

    def __init__(self, disk=None, **settings):
        self.disk = FailingDisk(SimDisk() if disk is None else disk)
        self.chance = Counting(first=0)  # no topic may have the first two ids
        self.settings = {name.replace("_", "."): str(value) for name, value in settings.items()}
        self.monotonic_ms = 0
        self.reports = []
        self.controller = Admin(self)
        self.restart()

    def restart(self, **settings):
        """Start a new broker on the same disk, as after kill -9."""
        self.settings |= {name.replace("_", "."): str(value) for name, value in settings.items()}
        self.broker = Broker(
            self.disk, self.chance, cluster_id="dGF1dG9sb2ctb25lLWJyb2", settings=self.settings, endpoint=("here", 9092)
        )
        self._stepper = Stepper(self.broker, self.disk, self.now)
        self.broker.start(self.now())
        deadline_ms = self.monotonic_ms + 10_000
        while not any(isinstance(effect, Ready) for effect in self.settle()):  # many logs are opened in slices
            self.monotonic_ms = max(self.monotonic_ms, self.broker.next_wake())
            assert self.monotonic_ms < deadline_ms, "the broker does not become ready"
            self.broker.wake(self.now())

    def settle(self):
        """Sync until nothing waits for a sync. Return all other effects."""
        effects = self._stepper.settle()
        self.reports += [effect.text for effect in effects if isinstance(effect, Report)]
        return effects

    def now(self):
        self.monotonic_ms += 1
        return Instant(self.monotonic_ms, WALL_MS + self.monotonic_ms)

    def ask(self, body, version):
        """Return the answer to a request, or the `Disconnect` if the broker closes the connection.

        Time passes only while long work runs in slices.
        """
        key = key_of(type(body))
        body = round_trip(codec.request_codec(key, version), body)
        self.broker.receive(self.now(), PEER, Request(key, version, "tests", body, "token"))
        while not (answers := [effect for effect in self.settle() if isinstance(effect, Reply | Disconnect)]):
            assert self.broker.slices.busy or self.broker.slices.urgent.busy, "no answer"
            self.broker.wake(self.now())
        (answer,) = answers
        if isinstance(answer, Disconnect):
            return answer
        assert answer.token == "token"
        return round_trip(codec.response_codec(key, version), answer.message)


def round_trip(compiled, message):
    """Encode and decode a message."""
    data = b"".join(compiled.write(message, bytearray()))
    read, position = compiled.read(memoryview(bytearray(data)), 0)
    assert position == len(data)
    return read


class Admin:
    """The controller of a broker. When a call returns, its changes are committed and applied."""

    def __init__(self, world):
        self._world = world

    def __getattr__(self, name):
        command = getattr(self._world.broker.controller, name)

        def settled(*arguments, **options):
            outcome = command(*arguments, **options)
            self._world.settle()
            return outcome

        return settled

    @property
    def state(self):
        return self._world.broker.image

    @property
    def topics(self):
        return self.state.topics

    @property
    def by_id(self):
        return self.state.by_id

    def create_topic(self, name, partitions, configs):
        """Create a topic. Return it, or the error."""
        given = [CreatableTopicConfig(*item) for item in configs.items()]
        (outcome,) = self.create_topics([CreatableTopic(name, partitions, -1, [], given)])
        return outcome.error if isinstance(outcome, Refusal) else self.topics[name]

    def delete_topic(self, name):
        """Delete a topic by name and return the error."""
        topic = self.topics.get(name)
        if topic is None:
            return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        refusal = self.delete_topics([topic])
        return ErrorCode.NONE if refusal is None else refusal.error

    def ensure(self, name):
        """Create a topic as a broker does that needs it. Return it, or the error."""
        errors = {}
        self._world.broker.topic_creation.create([name], errors.update)
        self._world.settle()
        return errors[name] or self.topics[name]

    def next_producer_id(self):
        """Return a new producer id, or the error."""
        given = []
        self._world.broker.producer_ids.take(given.append)
        self._world.settle()
        return given[0]

    def topic_config(self, name):
        """The configuration of the logs of a topic."""
        return self._world.broker.replicas.logs.log_config(self.topics[name])
