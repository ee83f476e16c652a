"""A wrong clock deletes no remote segment, and holds back no upload."""

import pytest

from support.clusters.sim_lab import DAY_MS, Lab
from tautolog.core.runtime.protections import Protection
from tautolog.sim.object_store import URL

MONTH_MS = 30 * DAY_MS
SETTINGS = {"remote.storage.url": URL, "remote.log.manager.task.interval.ms": "500", "clock.settle.ms": "20000"}
TIERED = {"remote.storage.enable": "true", "segment.ms": "2000", "local.retention.bytes": "0"}


def uploaded(lab, count):
    lab.write(count)
    replica = lab.leader.node.replicas.get("orders", 0)
    assert lab.until(lambda: replica.remote.end_offset == min(lab.starts()) == replica.log.end_offset, 10_000)
    return replica


@pytest.mark.quick("1-without0-0", "1-without2-5")
@pytest.mark.parametrize(
    ("count", "without", "deleted"), [(1, [], 0), (3, [], 0), (1, [Protection.CLOCK_SUSPENDS_EXPIRY], 5)]
)
def test_leader_whose_clock_jumps_ahead_deletes_no_remote_segment(count, without, deleted):
    with Lab(count, SETTINGS, TIERED, without=without) as lab:
        replica = uploaded(lab, 5)
        lab.fault("clock-jump", lab.leader.name, for_ms=3000, amount=MONTH_MS)
        lab.run(5000)
        assert replica.log_start_offset == deleted
        assert any(key.endswith(".data") for key in lab.world.store.data) != bool(deleted)


def test_segment_that_began_at_a_wrong_time_still_ends_by_its_age():
    with Lab(1, SETTINGS, TIERED) as lab:
        lab.fault("clock-jump", lab.leader.name, for_ms=1500, amount=MONTH_MS)
        lab.run(100)
        uploaded(lab, 1)
