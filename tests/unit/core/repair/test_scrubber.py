"""The background check is slow, and also finds wrong indexes."""

import pytest

from support.clusters.damaged_cluster import DamagedCluster


def single(**settings):
    world = DamagedCluster(brokers=1, min_insync_replicas=1, **settings)
    world.fill(size=20_000)
    return world


def test_keeps_to_its_rate_and_its_interval():
    world = single(log_scrub_bytes_per_second=100_000, log_scrub_interval_ms=20_000, log_initial_task_delay_ms=2000)
    scrubber, size = world.processes[1].broker.scrubber, world.log(1).size_bytes
    assert world.run(3000, lambda: scrubber.checked_bytes)
    began_ms = world.now_ms
    assert world.run(20_000, lambda: scrubber.passes)
    assert size / 100 < world.now_ms - began_ms < 20_000
    assert scrubber.checked_bytes >= size
    checked = scrubber.checked_bytes
    assert world.run(20_000, lambda: scrubber.checked_bytes > checked)
    assert 19_000 < world.now_ms - began_ms < 21_000


def test_rate_of_zero_switches_it_off():
    world = single()
    world.run(6000)
    assert world.processes[1].broker.scrubber.checked_bytes == 0


@pytest.mark.parametrize(("suffix", "byte"), [(".index", 3), (".index", 7), (".timeindex", 7)])
def test_wrong_entry_of_an_index_is_built_again(suffix, byte):
    world = single(log_scrub_bytes_per_second=1 << 30, log_scrub_interval_ms=500)
    disk, path = world.processes[1].disk, world.log(1).segments[0].path(suffix)
    before = []

    def damage():
        before.append(disk.read(path, 0, 1000))
        disk.rot(path, byte)

    world.restart(1, meanwhile=damage)
    assert world.run(2000, lambda: world.processes[1].broker.scrubber.passes > 1)
    assert len(world.said("index damaged, rebuilt")) == 1
    assert [disk.read(path, 0, 1000)] == before
    assert not world.problems(1)
