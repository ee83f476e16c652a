"""No checksum covers the leader epoch of a batch. One wrong bit in it must not decide an election."""

import pytest

from support.clusters.cluster_world import ClusterWorld
from tautolog.protocol.records.batch import batches
from tautolog.protocol.records.record import build
from tautolog.sim import requests


def write(world, value):
    data = bytearray(build([(None, value)], timestamp=world.instant().wall_ms))
    answer = world.ask(world.leader("ledger", 0), requests.produce("ledger", data), 9)
    assert not answer.responses[0].partition_responses[0].error_code
    world.run(1000)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("damaged", "byte", "mask"), [("shorter", 14, 1), ("longer", 15, 1)], ids=["raised", "lowered"]
)
def test_each_replica_gets_all_records(damaged, byte, mask):
    world = ClusterWorld(1, 3, default_replication_factor=3, min_insync_replicas=2)
    world.start()
    world.create("ledger")
    first = world.processes[world.leader("ledger", 0)]
    first.kill()
    world.run(6000)
    first.start()
    world.run(8000)
    write(world, b"a")
    write(world, b"b")
    longer = world.processes[world.leader("ledger", 0)]
    first.kill()
    world.run(6000)
    write(world, b"c")
    write(world, b"d")
    victim = longer if damaged == "longer" else first
    path = longer.broker.replicas.get("ledger", 0).log.segments[-1].log_path
    for process in world.processes.values():
        process.kill()
    *_, last = batches(bytes(victim.disk.read(path, 0, victim.disk.size(path))))
    assert last.leader_epoch == 1
    victim.disk.rot(path, last.position + byte, mask)
    for process in world.processes.values():
        process.start()
    world.run(20_000)
    for process in world.processes.values():
        log = process.broker.replicas.get("ledger", 0).log
        assert [record.value for record in log.reader.records(0)] == [b"a", b"b", b"c", b"d"]
        assert process is victim or not process.broker.problems.now()


def test_only_replica_keeps_the_records_behind_the_batch():
    world = ClusterWorld(1, 1, default_replication_factor=1, min_insync_replicas=1)
    world.start()
    world.create("ledger")
    for value in (b"a", b"b", b"c"):
        write(world, value)
    process = world.processes[1]
    path = process.broker.replicas.get("ledger", 0).log.segments[-1].log_path
    process.kill()
    process.disk.rot(path, process.disk.size(path) // 3 + 14)
    process.start()
    world.run(5000)
    assert process.broker.replicas.get("ledger", 0).log.end_offset == 3
