"""Three replicas of one partition, with all orders of their messages and appends.

Broker 1 leads, and then the controller elects other leaders. Each broker learns of them at any time.
"""

from __future__ import annotations

from functools import partial
from operator import call
from typing import ClassVar

from support.broker.metadata import FEATURES
from support.broker.stepper import NoDelays
from support.searches.core_parts import Process, Search
from support.searches.core_search import Reordered, event, fingerprint
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.log.log import Log
from tautolog.core.metadata.image import Image
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.metadata.records import (
    ConfigRecord,
    Endpoint,
    PartitionChangeRecord,
    PartitionRecord,
    RegisterBrokerRecord,
    TopicRecord,
    encode,
)
from tautolog.core.partition.leader.isr_changes import IsrChanges
from tautolog.core.partition.replicas import Replicas
from tautolog.core.replication.commits import Progress
from tautolog.core.runtime.node import CONTROLLERS
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.timers import Timer
from tautolog.protocol.records.record import build
from tautolog.sim.disk import SimDisk

TOPIC_ID = bytes(15) + b"t"
BROKERS = 1, 2, 3
CREATION = [
    *(
        RegisterBrokerRecord(n, bytes(16), n, [Endpoint(CONTROLLERS, "host", n)], FEATURES, None, fenced=False)
        for n in BROKERS
    ),
    TopicRecord("orders", TOPIC_ID),
    ConfigRecord(2, "orders", "min.insync.replicas", "2"),
    PartitionRecord(0, TOPIC_ID, list(BROKERS), list(BROKERS), 1, 0, 0),
]

DESCRIBED = {
    Runtime: lambda runtime: set(runtime._calls.values()),
    Metadata: lambda metadata: metadata.end_offset,
    Log: lambda log: ([log.epochs.epoch_at(offset) for offset in range(log.end_offset)], log.high_watermark),
    Progress: lambda progress: progress.end_offset,
    **dict.fromkeys((BrokerConfig, SimDisk, IsrChanges, Image), lambda _: None),
    Timer: lambda timer: timer.action is not None,
}
IGNORED = {"InSync.began_ms", "FollowerSession.compared_ms", "Partition._report", "LeaderHealth.disconnected_ms"}
IGNORED |= {"LeaderHealth._quick_until_ms", "LeaderHealth._next_warning_ms", "LeaderHealth.stalled_since_ms"}


class BrokerProcess(Process):
    """The replica of one broker."""

    def __init__(self, messages, node_id, leaders, without):
        super().__init__(messages, node_id)
        self._metadata_log = CREATION, *([PartitionChangeRecord(0, TOPIC_ID, leader=leader)] for leader in leaders)
        self._run(Runtime(SimDisk(), NoDelays(), without))
        self._metadata = Metadata()
        self._replicas = Replicas(
            self._runtime, self._metadata, BrokerConfig({}), None, None, node_id=node_id, when_confirmed=call
        )
        self._metadata.subscribe(self._replicas.changed)
        self._metadata.publish()
        self._seen = -1, 0, 0, ()

    def key(self):
        root = self._replicas.partitions, self._replicas.replication, self._seen
        return fingerprint(root, DESCRIBED, IGNORED, lambda _: False)

    def start(self):
        """The broker has no partition yet."""

    def learn(self):
        """Apply the next metadata."""
        number = self._metadata.end_offset
        self._metadata.commit([encode(record) for record in self._metadata_log[number]], number + 1)

    def append(self):
        partition = self._replicas.get("orders", 0)
        if partition.leads:
            partition.append(build([(None, b"value")], timestamp=0, base_offset=0, leader_epoch=-1), self._now())
            partition.announce()

    def receive(self, sender, call):
        _, body = self._messages[call]
        message = self._replicas.replication.fetch(body, (sender, call))
        if message is not None:
            self._runtime.reply((sender, call), message)

    def _observe(self):
        """Note the events of the model."""
        partition = self._replicas.get("orders", 0)
        if partition is None:
            return
        epoch, end, committed, counted = self._seen
        replica, source, log = self._node_id - 1, partition.leader - 1, partition.log
        note = self._events.append
        if partition.leader_epoch > epoch:
            epoch, counted = partition.leader_epoch, ()
            if partition.leads:
                note(event("become_leader", replica=replica, epoch=epoch, number=epoch))
        progress = partition.in_sync.progress if partition.leads else {}
        for node_id in sorted(set(progress) - set(counted)):
            names = "become_follower", "become_follower_with_empty_log"
            note(event(*names, follower=node_id - 1, source=replica, epoch=epoch))
        for offset in range(end, log.end_offset):
            if partition.leads:
                note(event("append", replica=replica, epoch=epoch, offset=offset))
            else:
                written = log.epochs.epoch_at(offset)
                note(event("fetch", follower=replica, source=source, epoch=epoch, offset=offset, written=written))
        for offset in range(committed, log.high_watermark):
            fact = "below_hw", (replica, offset)
            if partition.leads:
                written = log.epochs.epoch_at(offset)
                values = {"replica": replica, "epoch": epoch, "offset": offset, "written": written}
                note(event("advance_high_watermark", fact=fact, **values))
            else:
                note(event("fetch_high_watermark", fact=fact, follower=replica, source=source, epoch=epoch))
        self._seen = epoch, log.end_offset, log.high_watermark, tuple(progress)


class PartitionSearch(Search):
    """The incidents are `append` and `learn`. After broker 1, the controller elects these `leaders`."""

    part = "broker"
    texts: ClassVar = {"append": "appends a record", "learn": "learns of the next leader"}

    def __init__(self, *incidents, leaders=(2,), without=frozenset()):
        records = sum(name == "append" for _, name in incidents)
        epochs = 1 + len(leaders)
        bounds = {"Replica": 3, "Epoch": epochs, "PartitionEpoch": epochs, "Offset": records, "BrokerEpoch": 1}
        elections = [
            event("elect_leader", epoch=n, number=n, chosen=leader - 1) for n, leader in enumerate((1, *leaders))
        ]
        model = Reordered("replication-elr", bounds, elections)
        created = [(broker, "learn") for broker in BROKERS]
        super().__init__(partial(BrokerProcess, leaders=leaders, without=without), model, created, incidents)
