"""A running node replaces its damaged metadata files from its memory, so that its next start finds all metadata."""

import pytest

from support.clusters.damaged_cluster import DamagedCluster
from tautolog.protocol.records.batch import batches


@pytest.mark.quick("log-1", "log below a snapshot-1", "snapshot-1")
@pytest.mark.parametrize("brokers", [1, 3])
@pytest.mark.parametrize("file", ["log", "log below a snapshot", "snapshot"])
def test_damage_is_repaired_before_the_next_start(brokers, file):
    world = DamagedCluster(brokers=brokers, log_scrub_bytes_per_second=1 << 30, log_scrub_interval_ms=500)
    node = world.processes[1]
    log = node.broker.quorum.log
    if file != "log":
        world.act(1, lambda broker: broker.quorum.write_snapshot_now())
        world.run(50)
    path = log.snapshot.path if file == "snapshot" else log.files.segments[0].log_path
    _, second, *_ = batches(node.disk.read(path, 0, node.disk.size(path)))
    node.disk.rot(path, second.position + second.size - 1)
    assert world.run(1000, lambda: world.problems(1))
    (problem,) = node.broker.problems.now()
    assert ("Keep this node running" if brokers == 1 else "move only the folder") in problem.advice
    assert world.run(4000, lambda: not world.problems(1))
    world.run(5)
    assert len(world.said("the metadata is damaged")) == len(world.said("the metadata is repaired")) == 1
    world.create("later")

    world.restart(1, cleanly=False)
    assert not world.said("truncated")
    assert {"t", "later"} <= node.broker.image.topics.keys()


def test_controller_sends_no_damage_to_a_node_that_is_behind():
    world = DamagedCluster()
    controller = world.controller()
    behind = next(one for one in world.processes.values() if one is not controller)
    behind.kill()
    segment = controller.broker.quorum.log.files.segments[0]
    position = segment.size
    assert world.run(5000, lambda: segment.size > position)  # it is fenced
    world.run(100)
    controller.disk.rot(segment.log_path, position + 14)  # the epoch, which the other node cannot check
    behind.start()
    assert world.run(10_000, lambda: behind.ready)
    assert world.said("the metadata is damaged")
    assert behind.broker.quorum.log.last_epoch == controller.broker.quorum.epoch
