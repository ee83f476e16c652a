"""The scenarios of `benchmarks.growth`, and the function that runs one.

A scenario is a generator that gets a cluster and a size. It yields the name of a phase, and then does the work of this phase as a client
or an operator does. It checks each answer, because work that is not done is cheap. Work before the first phase is not measured.
"""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple
from unittest import mock

from benchmarks.growth_scenarios import clients, groups, logs, topics, transactions
from benchmarks.growth_scenarios.cluster import Cluster
from benchmarks.growth_scenarios.meter import Cost, Meter


class Scenario(NamedTuple):
    """`usual` is the number of things in a cluster that is busy, but not large."""

    name: str
    usual: int
    phases: Callable[[Cluster, int], Iterator[str]]


SCENARIOS = {
    phases.__name__.replace("_", "-"): Scenario(phases.__name__.replace("_", "-"), usual, phases)
    for phases, usual in [
        (topics.partitions, 200),
        (topics.topics, 200),
        (logs.segments, 100),
        (logs.remote_segments, 50),
        (groups.groups, 500),
        (groups.classic_members, 50),
        (groups.consumer_members, 50),
        (groups.streams_members, 50),
        (groups.offsets, 10_000),
        (logs.producer_ids, 2000),
        (transactions.open_transactions, 200),
        (transactions.aborted_transactions, 500),
        (logs.compacted_keys, 50_000),
        (clients.share_records, 1000),
        (clients.acls, 1000),
        (clients.connections, 100),
    ]
}


def run(scenario: Scenario, size: int, meter: Meter) -> dict[str, Cost]:
    """Return the cost of each phase. Syncs do nothing, because a server waits for them in other threads."""
    with (
        tempfile.TemporaryDirectory(prefix="tautolog-growth-") as folder,
        mock.patch.multiple("os", fsync=bool, fdatasync=bool, create=True),
    ):
        cluster = Cluster(Path(folder), meter)
        try:
            for phase in scenario.phases(cluster, size):
                cluster.rest()
                meter.begin(phase)
            cluster.rest()
        finally:
            cluster.close()
    return meter.costs
