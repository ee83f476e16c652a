"""Watches a run: all messages on the network, the logs of the brokers, and the ends of processes. The run does not know it."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, Final

import attrs

from tautolog.core.broker import Broker
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.core.quorum.leader import Leader
from tautolog.core.quorum.log import MetadataLog
from tautolog.sim.network import Connection, Pipe
from tautolog.sim.steps import after_each_step
from tautolog.sim.world import World

METADATA: Final = "metadata"
"""The name of the metadata log, whose leader is the active controller."""

Epochs = tuple[tuple[int, int], ...]
"""Each leader epoch of a log, and its first offset."""
State = tuple[bool, int, int, int]
"""Whether the broker leads, the epoch, the log end offset and the high watermark."""


@attrs.define(eq=False)
class Message:
    """A request, or the answer to `request`. `frame` is its content."""

    sent_ns: int
    pipe: Pipe
    frame: bytes
    request: Message | None = None
    arrived_ns: int | None = None
    is_kafka: bool = True
    """False for the bytes of one write in another protocol, such as Redis or HTTP."""

    @property
    def source(self) -> str:
        """The name of the sender."""
        return self.pipe.link.source

    @property
    def target(self) -> str:
        """The name of the receiver."""
        return self.pipe.link.target

    @property
    def lost(self) -> bool:
        """Whether it cannot arrive any more, because the connection has ended."""
        return self.arrived_ns is None and (self.pipe.dead or not all(self.pipe.connection.knows))


@attrs.frozen
class LogState:
    """A log of a broker after a change."""

    time_ns: int
    broker: str
    log: str
    leads: bool
    epoch: int
    start: int
    end: int
    high_watermark: int
    epochs: Epochs


@attrs.define
class _Stream:
    """The messages in one direction of a connection."""

    rest: bytes = b""
    written: int = 0
    arrived: int = 0
    under_way: deque[tuple[int, Message]] = attrs.field(factory=deque)
    """The messages that have not arrived, and their last bytes."""
    requests: dict[bytes, Message] = attrs.field(factory=dict)
    """The requests without an answer, by correlation id."""


class Watch:
    """Everything that a page needs to know of a run, except its history."""

    def __init__(self) -> None:
        self.messages: list[Message] = []
        self.logs: list[LogState] = []
        self.topics: dict[bytes, str] = {}
        """The name of each topic, by its id."""
        self.started: list[tuple[int, str]] = []
        """The starts of brokers: time and name."""
        self.ended: list[tuple[int, str]] = []
        """The ends of processes: time and name."""
        self.clients: Sequence[str] = ()
        """The client of each process in the history."""
        self._now_ns: Callable[[], int] = int
        self._streams: dict[Pipe, _Stream] = {}
        self._known: dict[tuple[str, str], State] = {}

    def attach(self, world: World, clients: Sequence[str] = ()) -> None:
        """Watch a run from its start on. Its brokers must come from `make_broker`."""
        self.clients = clients
        self._now_ns = lambda: world.now_ns
        world.network.on_sent, world.network.on_arrived = self._sent, self._arrived
        end = world.on_end

        def ended(process: str) -> None:
            self.ended.append((world.now_ns, process))
            end(process)

        world.on_end = ended

    def make_broker(self, *arguments: Any, **options: Any) -> Broker:
        """Create a broker, and watch its logs."""
        broker = Broker(*arguments, **options)
        name = options["endpoint"][0]
        self.started.append((self._now_ns(), name))
        self._known = {place: state for place, state in self._known.items() if place[0] != name}
        after_each_step(broker, lambda _: self._look(broker, name))
        return broker

    def _look(self, broker: Broker, name: str) -> None:
        quorum = broker.quorum
        state = isinstance(quorum.role, Leader), quorum.epoch, quorum.log.end_offset, quorum.high_watermark
        if self._known.get((name, METADATA)) != state:
            self._note(name, METADATA, state, quorum.log.start_offset, _epochs(quorum.log))
        for partition in broker.replicas.partitions.values():
            if partition.topic == OFFSETS_TOPIC:
                continue
            log, place = partition.log, f"{partition.topic}-{partition.index}"
            state = partition.leads, partition.leader_epoch, log.end_offset, log.high_watermark
            if self._known.get((name, place)) != state:
                self.topics[partition.topic_id] = partition.topic
                self._note(name, place, state, log.start_offset, tuple(log.epochs.entries))

    def _note(self, broker: str, log: str, state: State, start: int, epochs: Epochs) -> None:
        self._known[broker, log] = state
        leads, epoch, end, high_watermark = state
        self.logs.append(LogState(self._now_ns(), broker, log, leads, epoch, start, end, high_watermark, epochs))

    # the network

    def _sent(self, pipe: Pipe, data: bytes) -> None:
        stream = self._streams.setdefault(pipe, _Stream())
        stream.written += len(data)
        if all(name != pipe.connection.listener.host for _, name in self.started):
            self.messages.append(Message(self._now_ns(), pipe, data, is_kafka=False))
            stream.under_way.append((stream.written, self.messages[-1]))
            return
        data = stream.rest + data
        begin = 0
        while len(data) - begin >= 4:
            end = begin + 4 + int.from_bytes(data[begin : begin + 4], "big")
            if end > len(data):
                break
            message = Message(self._now_ns(), pipe, data[begin + 4 : end])
            self._pair(pipe.connection, stream, message, to_listener=pipe.to_listener)
            self.messages.append(message)
            stream.under_way.append((stream.written - len(data) + end, message))
            begin = end
        stream.rest = data[begin:]

    def _pair(self, connection: Connection, stream: _Stream, message: Message, *, to_listener: bool) -> None:
        """Find the request of an answer: both have the same correlation id."""
        if to_listener:
            stream.requests[message.frame[4:8]] = message
        else:
            message.request = self._streams[connection.forward].requests.pop(message.frame[:4])

    def _arrived(self, pipe: Pipe, data: bytes) -> None:
        stream = self._streams[pipe]
        stream.arrived += len(data)
        while stream.under_way and stream.under_way[0][0] <= stream.arrived:
            stream.under_way.popleft()[1].arrived_ns = self._now_ns()


def _epochs(log: MetadataLog) -> Epochs:
    found: list[tuple[int, int]] = []
    epoch = log.last_epoch
    while epoch >= 0 and log.end_offset:
        older, start = log.end_of_epoch(epoch - 1)
        found.append((epoch, max(start, 0)))
        epoch = older
    return tuple(reversed(found))
