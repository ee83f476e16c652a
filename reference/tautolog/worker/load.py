"""Turns the reports of workers into the load of their partitions, for the policy in `client/scaling.py`."""

from __future__ import annotations

from collections.abc import Sequence

from tautolog.client.scaling import Load, ServiceRate
from tautolog.worker.store import WorkerStatus


def measure(reads: Sequence[Sequence[WorkerStatus]], service_rate: ServiceRate) -> dict[str, Load] | None:
    """Compute the load of each partition from the reports of a group, and update the service rate.

    Return None if the workers or their partitions changed, as in a rebalance, or if there are no measurements yet.
    """
    first, last = ({report.worker: report for report in read} for read in (reads[0], reads[-1]))
    owned = [sorted((report.worker, name) for report in read for name in report.lag) for read in reads]
    partitions = {name for _, name in owned[0]}
    if not partitions or len(partitions) < len(owned[0]) or any(each != owned[0] for each in owned):
        return None
    loads = {}
    for worker, report in last.items():
        seconds = report.uptime - first[worker].uptime if worker in first else 0.0
        if seconds <= 0:
            return None
        busy = sum(one.busy for read in reads for one in read if one.worker == worker) / len(reads)
        behind = any(report.lag.values()) and any(first[worker].lag.values())
        service_rate.observe((report.finished - first[worker].finished) / seconds, busy, behind=behind)
        for name, lag in report.lag.items():
            loads[name] = Load((report.ends[name] - first[worker].ends[name]) / seconds, lag)
    return loads
