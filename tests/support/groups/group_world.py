"""Runs only the group coordinator, with a log in memory and virtual time.

Partitions and topics are test doubles. So a test can restart the coordinator on the same log, fill the disk, and read all
written records.
"""

from __future__ import annotations

from types import SimpleNamespace

from support.broker.metadata import WrittenMetadata
from support.broker.stepper import NoDelays, PartOfBroker
from support.groups.share_states import ShareCoordinators
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.groups.coordinator import GroupCoordinator
from tautolog.core.log.config import LogConfig
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.runtime.node import Peer, Report
from tautolog.core.runtime.ports import Instant, StorageFull
from tautolog.core.runtime.slices import Slices
from tautolog.core.runtime.timers import Timers
from tautolog.protocol.records.batch import parse
from tautolog.protocol.records.record import Record, build
from tautolog.sim.disk import SimDisk


class MemoryPartition:
    """One partition of `__consumer_offsets`: a list of records that is kept when the broker restarts."""

    def __init__(self, world, index):
        self.world = world
        self.index = index
        self.written: list[Record] = []
        self.log = self.local = self.reader = self
        self.config = LogConfig()
        self.start_offset = self.leader_epoch = 0
        self.leads = True
        self.in_sync = None

    def has_min_isr(self):
        return True

    @property
    def high_watermark(self):
        return self.end_offset

    @property
    def end_offset(self):
        return len(self.written)

    def append_internal(self, records, now, producer=None, **_options):
        assert producer is None
        if self.world.disk_full:
            self.world.refused += 1
            raise StorageFull("no room")
        base = len(self.written)
        for delta, (key, value) in enumerate(records):
            self.written.append(Record(base + delta, now.wall_ms, key, value))
        return base

    def batches(self, from_offset):
        if self.world.unreadable:
            raise StorageFull("cannot be read")
        for record in self.written[from_offset:]:
            data = build([record], base_offset=record.offset)
            yield parse(data), data


class GroupWorld(PartOfBroker):
    """A broker with only the group coordinator. Only `wait` advances the time."""

    node_id = 1
    endpoint = ("127.0.0.1", 9092)

    def __init__(self, settings=(), topics=(("t", 2), ("u", 1)), without=()):
        super().__init__(SimDisk(), NoDelays(), Instant(0, 1_000_000), without)
        self.settings = dict(settings)
        self.config = BrokerConfig(self.settings)
        self.disk_full = self.unreadable = False
        self.refused = 0
        self.partitions: list[MemoryPartition] = []
        self.replicas = SimpleNamespace(get=self._replica)
        self.topic_creation = SimpleNamespace(create=self.create)
        self.others = ShareCoordinators(self)
        self.tokens = 0
        self.boot()
        for name, partitions in topics:
            self.controller.make(name, partitions)

    def _replica(self, topic, index):
        """This broker also leads each partition that a group reads, and has all its records."""
        if topic == OFFSETS_TOPIC:
            return self.partitions[index]
        return SimpleNamespace(node_id=self.node_id, leads=True, log_end_offset=2**63, high_watermark=2**63)

    def answer(self, request, message):
        self.reply(request.token, message)

    def boot(self, *topics):
        """Start the coordinator on the existing log."""
        self.timers = Timers()
        self.slices = Slices(self.timers, lambda: self.now, self.contain, self.recover)
        self.outbox = []
        self.reports = []
        self.metadata = Metadata()
        self.controller = WrittenMetadata(self.metadata, self.node_id, self.endpoint, self.chance.uuid)
        for topic in topics:
            self.controller.know(topic)
        self.groups = GroupCoordinator(
            self, self.metadata, self.config, self.replicas, self.others, self.topic_creation
        )
        self.metadata.subscribe(self.groups.changed)
        self.metadata.publish()

    def create(self, names, then):
        """Create internal topics as the controller would."""
        for name in names:
            if name not in self.image.topics and name != OFFSETS_TOPIC:
                self.controller.make(name, 1)
            elif name not in self.image.topics:
                count = self.config.get_int("offsets.topic.num.partitions")
                self.partitions = [MemoryPartition(self, index) for index in range(count)]
                self.controller.make(name, count)
        then(dict.fromkeys(names, 0))

    def report(self, level, text):
        self.reports.append(Report(level, text))

    def ask(self, api, version, body, client="client", host="/127.0.0.1"):
        """Send one request. Return its answer, or its token if the answer comes later."""
        self.tokens += 1
        token = self.tokens
        answer = self.handle(api, version, body, token, client, Peer(1, host))
        if answer is not None:
            return answer
        for effect in self.outbox:
            if effect.token == token:
                self.outbox.remove(effect)
                return effect.message
        return token

    wait = PartOfBroker.ticks

    def restart(self):
        """Restart: only the log is kept, and the monotonic clock starts at zero."""
        self.now = Instant(0, self.now.wall_ms)
        self.boot(*self.image.topics.values())

    def drain(self):
        """Return the late answers since the last call."""
        answers, self.outbox = self.outbox, []
        return answers

    def records(self):
        """All records written so far, in order, over all partitions."""
        return [record for partition in self.partitions for record in partition.written]

    def ready(self):
        """Create the topic `__consumer_offsets`."""
        self.create([OFFSETS_TOPIC], lambda _: None)
        return self
