"""A start after a crash scans a bounded amount of data."""

from support.logs import START
from tautolog.core.log import log as log_module
from tautolog.core.log import work as work_module
from tautolog.core.log.config import LogConfig
from tautolog.core.log.log import Log
from tautolog.core.log.work import BATCH_COST, RecoveryWork
from tautolog.core.records.batch import assign, parse
from tautolog.core.records.record import build
from tautolog.sim.disk import SimDisk


def test_logs_with_the_most_data_to_scan_get_checkpoints(monkeypatch):
    limit = 20 * BATCH_COST
    monkeypatch.setattr(log_module, "LIMIT", limit)
    monkeypatch.setattr(work_module, "CHECKPOINTS_AT_ONCE", 2)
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
        log.high_watermark = log.end_offset
        if number % 10 == 9:
            disk.sync_all()
            actions = waiting.copy()
            waiting.clear()
            for action in actions:
                action()
        most = max(most, sum(log.unscanned for log in logs))
    assert limit < most < 5 * limit
    assert all(log.recovery_point > 50 for log in logs)
