"""The stepped cluster (`tautolog.sim.stepped`) for tests. Tests with many elections run fastest here.

`produce` sends a record as a client does and stores the acknowledgement. `check` tests the guarantees that hold at any time, `settled`
those that hold after all faults.
"""

from __future__ import annotations

import random
from functools import partial

from support.broker.stepper import WALL_MS
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.core.runtime.node import Left
from tautolog.invariants.samples import Invariants
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.records.record import build, records
from tautolog.sim import requests
from tautolog.sim.choices import Stream
from tautolog.sim.stepped.cluster import SteppedCluster, SteppedProcess
from tautolog.sim.stepped.networks import IndependentCalls


class RandomStream(Stream):
    """The decisions of a `random.Random`."""

    def __init__(self, rng):
        self._rng = rng

    def below(self, bound):
        return self._rng.randrange(bound)

    def uuid(self):
        return self._rng.randbytes(16)


class LateProcess(SteppedProcess):
    """Its effects leave in an event of their own. So a test can put a fault between a step and its effects."""

    def carry_out(self, effect):
        self.later(0, partial(super().carry_out, effect))


class SeededCluster(SteppedCluster):
    """The nodes 1 to `count`. They and the test draw from `rng`."""

    cluster_id = "cluster"

    def __init__(self, seed, count, *, process=LateProcess, **options):
        self.rng = random.Random(seed)
        super().__init__(
            RandomStream(self.rng), range(1, count + 1), network=IndependentCalls, process=process, **options
        )
        self.run(1000)  # so that no node starts at the time 0


class ClusterWorld(SeededCluster):
    """`synced` means `--fsync always`: a power cut loses no acknowledged record."""

    def __init__(self, seed, brokers=3, *, synced=True, without=frozenset(), process=LateProcess, **settings):
        super().__init__(seed, brokers, process=process, synced=synced, without=without)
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

    def make_node(self, process):
        process.settings = {"broker.rack": f"rack-{process.node_id}"} | process.settings
        return super().make_node(process)

    # clients

    def create(self, name, partitions=1, factor=-1):
        answer = self.ask(1, requests.create_topic(name, partitions, replication_factor=factor, timeout_ms=5000), 7)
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
        body = requests.produce(topic, data, index, acks=acks, timeout_ms=3000)

        def answered(answer):
            result = answer.responses[0].partition_responses[0]
            if acks == -1 and not result.error_code:
                known = self.acknowledged.setdefault((topic, index), {})
                assert known.get(result.base_offset, value) == value, (
                    f"two records acknowledged at {result.base_offset}"
                )
                known[result.base_offset] = value

        self.send(node_id, body, 9, answered)

    def create_groups(self):
        """Create the topic with the offsets of all groups."""
        self.ask(1, FindCoordinatorRequest(key_type=0, coordinator_keys=["readers"]), 4)
        assert self.run(2000, lambda: self.leader(OFFSETS_TOPIC, 0) > 0)
        self.run(100)

    def commit(self, offset):
        """Commit an offset of the group `readers` in `orders-0`, and store the acknowledgement."""

        def answered(answer):
            if not answer.topics[0].partitions[0].error_code:
                self.offset = max(self.offset, offset)

        coordinator = self.leader(OFFSETS_TOPIC, 0)
        if coordinator > 0:
            self.send(coordinator, requests.commit_offset("readers", "orders", offset), 9, answered)

    # brokers

    def act(self, node_id, action):
        """Call `action(broker)` as one step."""
        process = self.processes[node_id]
        process.step(lambda _: action(process.broker))

    def leave(self, node_id):
        """Begin a controlled shutdown. The returned list gets an item when the broker may stop."""
        process, left = self.processes[node_id], []
        process.on_step = lambda: left.extend(one for one in process.broker.outbox if isinstance(one, Left))
        process.step(process.broker.leave)
        return left

    # guarantees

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
            data = partition.log.reader.read(len(known), 1 << 30, partition.high_watermark, at_least_one=True)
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
                data = partition.log.reader.read(0, 1 << 30, partition.log.end_offset, at_least_one=True)
                logs.append([(record.offset, record.value) for record in records(data)])
            assert logs[0] == logs[1] == logs[2]
            held = dict(logs[0])
            assert [held.get(offset) for offset in range(len(self.committed[topic, index]))] == self.committed[
                topic, index
            ]
            lost = {offset: value for offset, value in values.items() if held.get(offset) != value}
            assert not lost, f"{topic}-{index} has lost {lost}"
