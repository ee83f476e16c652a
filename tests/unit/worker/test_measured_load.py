"""The supervisor measures the load from the reports of its workers."""

from __future__ import annotations

from tautolog.client.scaling import Load, ServiceRate
from tautolog.worker.load import measure
from tautolog.worker.store import WorkerStatus


def report(worker, uptime, ends, lag, finished=0, busy=1.0):
    return WorkerStatus(worker, busy=busy, lag=lag, ends=ends, finished=finished, uptime=uptime)


def test_rates_use_the_uptime_of_the_workers():
    reads = [
        [report("a", 10, {"o-0": 100}, {"o-0": 50}, 1000), report("b", 3, {"o-1": 7}, {"o-1": 0}, 0, 0.0)],
        [report("a", 14, {"o-0": 180}, {"o-0": 40}, 1200), report("b", 8, {"o-1": 7}, {"o-1": 0}, 0, 0.0)],
    ]
    rate = ServiceRate()
    assert measure(reads, rate) == {"o-0": Load(20.0, 40), "o-1": Load(0.0, 0)}
    assert rate.value == 50.0


def test_nothing_is_measured_during_a_rebalance():
    one = [report("a", 10, {"o-0": 1, "o-1": 1}, {"o-0": 0, "o-1": 0})]
    other = [report("a", 11, {"o-0": 1}, {"o-0": 0}), report("b", 1, {"o-1": 1}, {"o-1": 0})]
    both = [report("a", 11, {"o-0": 1}, {"o-0": 0}), report("b", 1, {"o-0": 1}, {"o-0": 0})]
    for reads in ([one, other], [both, both], [[], []], [one, []]):
        assert measure(reads, ServiceRate()) is None


def test_no_rate_is_measured_across_a_worker_restart():
    reads = [[report("a", 10, {"o-0": 1}, {"o-0": 0}, 50)], [report("a", 2, {"o-0": 1}, {"o-0": 0}, 5)]]
    assert measure(reads, ServiceRate()) is None
