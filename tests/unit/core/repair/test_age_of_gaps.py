"""Missing records may be new, although the records after them are old, as after a backfill."""

import pytest

from support.broker.stepper import WALL_MS
from support.clusters.damaged_cluster import DamagedCluster
from tautolog.protocol.records.record import build
from tautolog.sim import requests

pytestmark = pytest.mark.slow
MONTH_MS = 30 * 86_400_000


@pytest.mark.quick
def test_moved_segment_is_read_when_it_returns():
    world = DamagedCluster(brokers=1, log_retention_check_interval_ms=200)
    for age_ms in (0, MONTH_MS):
        batch = bytearray(build([(None, b"v")], timestamp=WALL_MS - age_ms))
        assert not world.ask(1, requests.produce("t", batch), 9).responses[0].partition_responses[0].error_code
        world.roll(1)
    world.write((None, b"v"))
    world.run(600)
    path, _, size = world.place(1, 0)
    disk = world.processes[1].disk
    content = bytes(disk.read(path, 0, size))
    world.restart(1, meanwhile=lambda: disk.remove(path))
    world.run(2000)
    assert "retention.ms keeps expired records" in world.problems(1)[0]
    world.restart(1, meanwhile=lambda: disk.append(path, content))
    world.run(2000)
    assert (world.fetch(0), world.problems(1)) == ((0, [0]), [])
