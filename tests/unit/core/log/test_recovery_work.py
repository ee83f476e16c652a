"""A start after a crash scans a bounded amount of data."""

import pytest

from support.clusters.cluster_world import ClusterWorld
from support.storage.logs import START, TryLog, everything
from tautolog.common.steps import FILE
from tautolog.core.log import log as log_module
from tautolog.core.log.checkpoints import recovery_work as work_module
from tautolog.core.log.checkpoints.recovery_work import BATCH_COST, RecoveryWork
from tautolog.core.log.config import LogConfig
from tautolog.core.log.log import Log
from tautolog.core.runtime.limits import NodeLimits
from tautolog.protocol.records.batch import assign, parse
from tautolog.protocol.records.record import build
from tautolog.sim.disk import SimDisk


def test_logs_with_the_most_data_to_scan_get_checkpoints(monkeypatch):
    limit = 20 * BATCH_COST
    monkeypatch.setattr(log_module, "LIMIT", limit)
    monkeypatch.setattr(NodeLimits, "checkpoints_at_once", 2)
    disk, work, waiting = SimDisk(), RecoveryWork(), []
    logs = [Log(disk, f"t-{index}", LogConfig(), print, waiting.append, work) for index in range(6)]
    for log in logs:
        log.open(START)
    most = 0
    for number in range(600):
        log = logs[number % 6]
        data = build([(None, b"v")])
        batch = parse(data)
        assign(data, batch, log.end_offset, 0)
        log.append(data, [batch], START)
        log.local.high_watermark = log.end_offset
        if number % 10 == 9:
            disk.sync_all()
            actions = waiting.copy()
            waiting.clear()
            for action in actions:
                action()
        most = max(most, sum(log.checkpoints.unscanned for log in logs))
    assert limit < most < 5 * limit
    assert all(log.checkpoints.recovery_point > 50 for log in logs)


class Counted:
    """A log without files, whose checkpoints take no time."""

    unscanned = checkpoints = 0

    def begin(self):
        self.unscanned = 0
        self.checkpoints += 1


def written_in_turns(count, rounds):
    """Spread `rounds` times the limit evenly over `count` logs. Return the most data to scan, and the number of checkpoints."""
    work, most = RecoveryWork(), 0
    work.logs = dict.fromkeys(Counted() for _ in range(count))
    for _ in range(rounds):
        for log in work.logs:
            log.unscanned += work_module.LIMIT // count
        most = max(most, sum(log.unscanned for log in work.logs))
        work.exceeded()
    return most, sum(log.checkpoints for log in work.logs)


@pytest.mark.parametrize("count", [1, 100, 1000])
def test_the_data_to_scan_does_not_grow_with_the_number_of_logs(count):
    most, _ = written_in_turns(count, 40)
    assert most <= work_module.MOST_LEFT + work_module.LIMIT


def test_logs_with_little_data_get_no_checkpoints_that_cost_more_than_their_scan():
    most, checkpoints = written_in_turns(5000, 40)
    assert most <= 5000 * work_module.WORTH_A_CHECKPOINT + work_module.LIMIT
    assert checkpoints <= 40 * work_module.LIMIT // work_module.WORTH_A_CHECKPOINT


def with_a_checkpoint_that_awaits_its_commit():
    tried = TryLog()
    tried.fill(10)
    tried.log.local.high_watermark = 6
    tried.log.checkpoints.begin()
    tried.settle()
    assert (tried.log.checkpoints.awaits_commit, tried.log.checkpoints.recovery_point) == (True, 0)
    return tried


def test_a_checkpoint_is_written_when_its_commit_comes_after_its_sync():
    tried = with_a_checkpoint_that_awaits_its_commit()
    tried.fill(3)
    tried.log.local.high_watermark = 9
    tried.log.checkpoints.begin()
    tried.settle()
    assert tried.log.checkpoints.recovery_point == 0
    tried.log.local.high_watermark = 11
    tried.log.checkpoints.begin()
    tried.settle()
    unscanned = tried.log.checkpoints.unscanned
    log = tried.reopen()
    assert (log.checkpoints.recovery_point, log.end_offset, log.checkpoints.unscanned) == (10, 13, unscanned)


def test_a_truncation_ends_a_checkpoint_that_awaits_its_commit():
    tried = with_a_checkpoint_that_awaits_its_commit()
    tried.truncate(7)
    tried.fill(5, size=30)
    expected = everything(tried.log)
    tried.log.local.high_watermark = 12
    tried.log.checkpoints.begin()
    assert tried.log.checkpoints.recovery_point == 0
    assert (everything(tried.reopen()), tried.reports) == (expected, [])


@pytest.mark.slow
def test_replicas_under_a_steady_load_get_checkpoints(monkeypatch):
    """With `--fsync always`, the sync of a checkpoint always ends before the commit of its last record."""
    monkeypatch.setattr(log_module, "LIMIT", 5 * BATCH_COST)
    world = ClusterWorld(0).start()
    world.create("orders")
    logs = [process.broker.replicas.get("orders", 0).log for process in world.processes.values()]
    for number in range(400):
        world.produce(world.leader("orders", 0), "orders", 0, b"%d" % number)
        world.run(1)
    assert [log.checkpoints.recovery_point > 200 for log in logs] == [True] * 3, [
        log.checkpoints.recovery_point for log in logs
    ]


def test_a_checkpoint_that_awaits_its_commit_is_charged_only_for_files_that_it_writes():
    log = with_a_checkpoint_that_awaits_its_commit().log
    assert sum(log.checkpoints.completing()) + sum(log.checkpoints.beginning()) < FILE
    log.local.high_watermark = 10
    assert sum(log.checkpoints.completing()) >= FILE
    assert log.checkpoints.recovery_point == 10
