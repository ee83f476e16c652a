"""Several complete brokers as `support.nodes`. Tests with many elections run fastest here.

`produce` sends a record as a client does and stores the acknowledgement. `check` tests the guarantees that hold at any time, `settled`
those that hold after all faults.
"""

from __future__ import annotations

from support.nodes import CLIENTS, Chance, NodeProcess, Nodes
from support.stepper import WALL_MS
from tautolog.core.broker import Broker
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.core.runtime.node import Peer, Request
from tautolog.invariants.samples import Invariants
from tautolog.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.records.record import build, records


class BrokerProcess(NodeProcess):
    """The process of one broker."""

    @property
    def broker(self):
        return self.node

    def make_node(self):
        world = self.world
        return Broker(
            self.disk,
            Chance(world.rng),
            node_id=self.node_id,
            cluster_id="cluster",
            endpoint=("host", CLIENTS + self.node_id),
            node_endpoint=("host", world.moved + self.node_id),
            voters=world.voters,
            directory_id=self.directory_id,
            kept_data=self.kept_data,
            syncs_always=world.synced,
            settings=world.settings | {"broker.rack": f"rack-{self.node_id}"},
            without=world.without,
        )


class ClusterWorld(Nodes):
    """`synced` means `--fsync always`: a power cut loses no acknowledged record."""

    def __init__(self, seed, brokers=3, *, synced=True, without=frozenset(), **settings):
        super().__init__(seed, BrokerProcess, brokers, synced=synced, without=without)
        defaults = {
            "default_replication_factor": 3,
            "min_insync_replicas": 2,
            "broker_session_timeout_ms": 3000,
            "offsets_topic_num_partitions": 1,
        }
        self.settings = {name.replace("_", "."): str(value) for name, value in (defaults | settings).items()}
        self.acknowledged = {}
        """Topic and partition -> offset -> value."""
        self.offset = -1
        """The largest acknowledged offset of the group `readers`."""
        self.committed = {}
        """Topic and partition -> all values that a consumer can have read so far."""
        self.invariants = Invariants()

    def start(self):
        for process in self.processes.values():
            process.start()
        assert self.run(20_000, lambda: all(process.ready for process in self.processes.values())), self.reports
        return self

    # clients

    def send(self, node_id, key, version, body, then):
        """Send a request of a client. `then` is called with the answer, if there is one."""
        process = self.processes[node_id]
        if process.up and process.ready:
            request = Request(key, version, "test", body, then)
            self.after(1, lambda: process.step(process.broker.receive, Peer(10**6, "/client"), request), process)

    def ask(self, node_id, key, version, body, milliseconds=10_000):
        answers = []
        self.send(node_id, key, version, body, answers.append)
        self.run(milliseconds, lambda: answers)
        return answers[0] if answers else None

    def create(self, name, partitions=1, factor=-1):
        answer = self.ask(1, 19, 7, CreateTopicsRequest([CreatableTopic(name, partitions, factor)], 5000))
        assert answer.topics[0].error_code == 0, answer
        copies = factor if factor > 0 else len(self.processes)

        def everywhere():
            brokers = [process.broker for process in self.processes.values()]
            known = all(name in broker.image.topics for broker in brokers)
            return known and sum(len(broker.replicas.of_topic(name)) for broker in brokers) == copies * partitions

        assert self.run(1000, everywhere)

    def produce(self, node_id, topic, index, value, acks=-1):
        """Send one record to a broker. With `acks=all`, store the acknowledgement, because only this one is a promise."""
        data = bytearray(build([(None, value)], timestamp=WALL_MS))
        body = ProduceRequest(
            None, acks, 3000, [TopicProduceData(topic, partition_data=[PartitionProduceData(index, data)])]
        )

        def answered(answer):
            result = answer.responses[0].partition_responses[0]
            if acks == -1 and not result.error_code:
                known = self.acknowledged.setdefault((topic, index), {})
                assert known.get(result.base_offset, value) == value, (
                    f"two records acknowledged at {result.base_offset}"
                )
                known[result.base_offset] = value

        self.send(node_id, 0, 9, body, answered)

    def create_groups(self):
        """Create the topic with the offsets of all groups."""
        self.ask(1, 10, 4, FindCoordinatorRequest(key_type=0, coordinator_keys=["readers"]))
        assert self.run(2000, lambda: self.leader(OFFSETS_TOPIC, 0) > 0)
        self.run(100)

    def commit(self, offset):
        """Commit an offset of the group `readers` in `orders-0`, and store the acknowledgement."""

        def answered(answer):
            if not answer.topics[0].partitions[0].error_code:
                self.offset = max(self.offset, offset)

        topic = OffsetCommitRequestTopic("orders", partitions=[OffsetCommitRequestPartition(0, offset)])
        coordinator = self.leader(OFFSETS_TOPIC, 0)
        if coordinator > 0:
            self.send(coordinator, 8, 9, OffsetCommitRequest("readers", topics=[topic]), answered)

    # guarantees

    def controller(self):
        """The image of the latest active controller."""
        leaders = [p for p in self.processes.values() if p.up and p.broker.quorum.leader is not None]
        return max(leaders, key=lambda p: p.broker.quorum.epoch, default=None)

    def leader(self, topic, index):
        """The leader of a partition according to the latest metadata of any broker."""
        up = [p for p in self.processes.values() if p.up]
        latest = max(up, key=lambda p: p.broker.metadata.end_offset, default=None)
        state = None if latest is None else latest.broker.image.partition(topic, index)
        return -1 if state is None else state.leader

    def check(self):
        """Check the invariants of the running brokers, and read what their leaders have committed."""
        running = [process for process in self.processes.values() if process.up]
        self.invariants.check((process.broker, process.disk) for process in running)
        for process in running:
            for place, partition in process.broker.replicas.partitions.items():
                if partition.leads:
                    self.read(place, partition)

    def read(self, place, partition):
        """Read the records that a leader has committed since the last call, as a consumer does."""
        known = self.committed.setdefault(place, [])
        if partition.high_watermark > len(known):
            data = partition.log.read(len(known), 1 << 30, partition.high_watermark, at_least_one=True)
            known += [record.value for record in records(data) if record.offset >= len(known)]

    def _all_committed(self):
        brokers = [process.broker for process in self.processes.values()]
        return all(
            one.high_watermark == one.log.end_offset
            for broker in brokers
            for one in broker.replicas.partitions.values()
        )

    def settled(self):
        """Wait until all replicas are in sync. Check that their logs are equal and have all acknowledged records."""
        self.cut.clear()
        for process in self.processes.values():
            process.resume()
            if not process.up:
                process.start()

        def in_sync():
            return all(
                len(partition.isr) == len(partition.replicas)
                for process in self.processes.values()
                for topic in process.broker.image.topics.values()
                for partition in topic.partitions
            ) and all(process.ready for process in self.processes.values())

        assert self.run(60_000, in_sync), "\n".join(self.reports[-30:])
        self.run(6000)  # a lost fetch is sent again after three seconds
        if not self._all_committed():  # and if that one is lost, too, after `replica.socket.timeout.ms`
            self.run(30_000, self._all_committed)
            self.run(1000)
        self.check()
        if self.offset >= 0:
            coordinator = self.processes[self.leader(OFFSETS_TOPIC, 0)].broker
            held = coordinator.groups.groups["readers"].offsets["orders"][0].offset
            assert held >= self.offset, f"offset {self.offset} was committed, but the group has {held}"
        for (topic, index), values in self.acknowledged.items():
            logs = []
            for process in self.processes.values():
                partition = process.broker.replicas.get(topic, index)
                assert partition.high_watermark == partition.log.end_offset
                data = partition.log.read(0, 1 << 30, partition.log.end_offset, at_least_one=True)
                logs.append([(record.offset, record.value) for record in records(data)])
            assert logs[0] == logs[1] == logs[2]
            held = dict(logs[0])
            assert [held.get(offset) for offset in range(len(self.committed[topic, index]))] == self.committed[
                topic, index
            ]
            lost = {offset: value for offset, value in values.items() if held.get(offset) != value}
            assert not lost, f"{topic}-{index} has lost {lost}"
