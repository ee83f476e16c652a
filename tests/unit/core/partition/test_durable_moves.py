"""A move never turns records that were synced long ago into records that a power cut can take.

These brokers sync only when they ask for it, so a copy that nobody syncs stays in the page cache.
"""

import pytest

from support.broker.stepper import WALL_MS
from support.clusters.cluster_world import ClusterWorld
from tautolog.protocol.records.record import build
from tautolog.sim import requests


class Moving(ClusterWorld):
    """The partition `t-0` has five records, which are synced on its only replica, broker 1."""

    def __init__(self):
        super().__init__(1, synced=False, min_insync_replicas=1, log_scrub_bytes_per_second=0)
        self.start().create("t")
        self.move(1)
        assert self.run(2000, lambda: not self.has_folder(2) and not self.has_folder(3))
        for number in range(5):
            self.write(b"old %d" % number)
        self.processes[1].disk.sync_all()

    def write(self, value):
        body = requests.produce("t", bytearray(build([(None, value)], timestamp=WALL_MS)))
        assert self.ask(self.leader("t", 0), body, 9).responses[0].partition_responses[0].error_code == 0

    def move(self, *replicas):
        answer = self.ask(1, requests.reassign("t", 0, [*replicas], timeout_ms=5000), 0)
        assert answer.responses[0].partitions[0].error_code == 0

    def replicas(self):
        return self.image.topics["t"].partitions[0].replicas

    def has_folder(self, node_id):
        return any(name.startswith("t-0@") for name in self.processes[node_id].disk.files())

    def has_synced(self, node_id, value):
        return any(value in content for content in self.processes[node_id].disk.files(durable=True).values())


@pytest.mark.parametrize("target", [[2], [2, 3]])
def test_move_ends_only_when_each_new_replica_has_synced_its_copy(target):
    world = Moving()
    world.move(*target)
    assert world.run(5000, lambda: world.replicas() == target)
    assert all(world.has_synced(node_id, b"old 4") for node_id in target)


def test_former_replica_keeps_its_folder_until_the_leader_has_synced():
    world = Moving()
    world.move(1, 2, 3)
    assert world.run(5000, lambda: len(world.image.topics["t"].partitions[0].isr) == 3)
    world.write(b"recent")
    world.processes[1].disk.sync_all()
    assert not world.has_synced(2, b"recent")
    world.move(2, 3)
    assert world.run(5000, lambda: not world.has_folder(1))
    assert world.has_synced(2, b"recent")
