"""Power cuts in the middle of uneven syncs take no record that was acknowledged, or that a consumer has read.

The nodes have the default settings, and the server's own rule for syncs. If all have `--fsync always`, any of them lose
power at once. If each start draws its mode, one node at a time does, and the others then have its records.
"""

from random import Random

import pytest
from examples.test_own_network import Clock, Network

from support.sizes import seeds
from tautolog.embedded import Node, memory_disk
from tautolog.embedded.node import _TimedSyncs
from tautolog.sim.disk import SimDisk

CUTS = 3
SETTINGS = {"broker.session.timeout.ms": "3000"}


class DiskClock:
    """Gives each sync of a node a time of up to `slowest_ms`."""

    def __init__(self, clock, random):
        self.clock, self.random, self.slowest_ms = clock, random, 1

    def call_later(self, delay_ms, action):
        self.clock.call_later(delay_ms and self.random.randint(1, self.slowest_ms), action)


class Brokers:
    isolated = None

    def __init__(self, seed, count, modes):
        self.random, self.clock, self.modes = Random(seed), Clock(), modes
        self.ids = list(range(1, count + 1))
        # A power cut takes all unsynced writes of a plain `SimDisk`, and some of the other kind.
        self.disks = {node_id: memory_disk(seed + node_id) if seed % 2 else SimDisk() for node_id in self.ids}
        self.disk_clocks = {node_id: DiskClock(self.clock, self.random) for node_id in self.ids}
        self.nodes, self.sent, self.reads = {}, [], []
        for node_id in self.ids:
            self.start(node_id)
        self.run_until(lambda: all(node.ready for node in self.nodes.values()))
        self.nodes[1].create_topic("t")
        self.run_until(self.is_in_sync)

    def start(self, node_id):
        parts = {"clock": self.clock, "network": Network(self, node_id), "disk": self.disks[node_id]}
        node = Node(node_id, self.ids, **parts, settings=SETTINGS, fsync=self.random.choice(self.modes))
        self.nodes[node_id] = node
        node.start()
        node._driver._syncs._syncing = _TimedSyncs(self.disk_clocks[node_id], lambda: node._running)

    def run_until(self, condition):
        for _ in range(600):
            if condition():
                return
            self.clock.run(100)
        pytest.fail("\n".join(line for node in self.nodes.values() for line in node.log[-10:]))

    def is_in_sync(self):
        partitions = [node._driver._node.replicas.get("t", 0) for node in self.nodes.values()]
        if None in partitions or not all(node.ready for node in self.nodes.values()):
            return False
        leaders = [partition for partition in partitions if partition.leads]
        is_committed = all(leader.high_watermark == leader.log_end_offset for leader in leaders)
        return len(leaders) == 1 and is_committed and all(len(replica.isr) == len(self.ids) for replica in partitions)

    def send(self):
        """Each node gets a record and a fetch. All but the leader refuse the record."""
        for node in self.nodes.values():
            value = b"record %d" % len(self.sent)
            self.sent.append((value, node.produce("t", value)))
            self.reads.append(node.fetch("t"))

    def load(self, rounds):
        for _ in range(rounds):
            self.send()
            self.clock.run(self.random.randint(0, 12))

    def run_until_next_acknowledgement(self):
        """A response that has left too early shows only in the next milliseconds."""
        responses = []
        for _ in range(500):
            if len(responses) < 30:
                self.send()
                responses += [response for _, response in self.sent[-len(self.nodes) :]]
            if any(response.value is not None for response in responses):
                return
            self.clock.run(1)

    def cut_power(self, victims):
        choices_ms = self.random.choice([[60], [1, 8, 60]])
        for disk_clock in self.disk_clocks.values():
            disk_clock.slowest_ms = self.random.choice(choices_ms)
        self.load(self.random.randint(5, 15))
        self.run_until_next_acknowledgement()
        for node_id in victims:
            self.nodes[node_id].kill()
            self.disks[node_id].power_cut()
        for disk_clock in self.disk_clocks.values():
            disk_clock.slowest_ms = 1
        for node_id in victims:
            self.clock.run(self.random.choice([0, 0, 300, 3500]))
            self.start(node_id)
        self.run_until(self.is_in_sync)

    def check(self):
        self.load(1)  # new records would take the offsets of lost ones
        self.clock.run(100)
        last_reads = [node.fetch("t") for node in self.nodes.values()]
        self.clock.run(100)
        log = max((read.value or {} for read in last_reads), key=len)
        acknowledged = [(response.value, value) for value, response in self.sent if response.value is not None]
        read = [record for response in self.reads for record in (response.value or {}).items()]
        assert acknowledged
        assert read
        assert [(offset, value) for offset, value in acknowledged + read if log.get(offset) != value] == []
        assert len(set(log.values())) == len(log), "a record is doubled"


@pytest.mark.parametrize("seed", seeds(2, 100))
def test_sole_broker_that_always_syncs(seed):
    brokers = Brokers(seed, 1, ["always"])
    for _ in range(CUTS):
        brokers.cut_power([1])
    brokers.check()


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(3, 100))
def test_three_brokers_that_always_sync(seed):
    brokers = Brokers(seed, 3, ["always"])
    for _ in range(CUTS):
        brokers.cut_power(brokers.random.sample(brokers.ids, brokers.random.choice([1, 2, 3, 3])))
    brokers.check()


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(3, 100))
def test_three_brokers_with_mixed_modes(seed):
    brokers = Brokers(seed, 3, ["always", "interval"])
    for _ in range(CUTS):
        brokers.cut_power([brokers.random.choice(brokers.ids)])
    brokers.check()
