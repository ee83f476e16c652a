"""Divides the time of a run. Turns have a fixed length, so the time that they leave goes to the warm-ups."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from benchmarks.brokers.rows import Row
from tautolog.experiments.systems.harness import WARM_TURN_S, Plan

LEAST_WARM_TURNS = 3
"""Fewer turns cannot show that a rate is steady."""
CLUSTER_START_S = 25.0


def plan(rows: Sequence[Row], left_s: float, seconds: float, rounds: int, servers: Callable[[Row], int]) -> Plan | None:
    """Return the plan for the first of the remaining rows, or None if there is no time for it."""

    def least_warm_s(row: Row) -> float:
        return LEAST_WARM_TURNS * (min(WARM_TURN_S, row.length * seconds) + row.overhead_s) if row.warm_share else 0.0

    def least_s(row: Row) -> float:
        turns_s = servers(row) * rounds * (row.length * seconds + row.overhead_s)
        return turns_s + least_warm_s(row) * (1 + (servers(row) - 1) / LEAST_WARM_TURNS)

    row = rows[0]
    planned = [row, *(later for later in rows[1:] if not later.optional)]
    spare_s = left_s - sum(map(least_s, planned))
    if planned[-1].brokers != row.brokers:
        spare_s -= CLUSTER_START_S
    if left_s <= 0 or (row.optional and spare_s < 0):
        return None
    if not row.warm_share:
        return Plan(row.length * seconds, rounds, None)
    share = row.warm_share / sum(one.warm_share for one in planned)
    return Plan(row.length * seconds, rounds, least_warm_s(row) + share * max(0.0, spare_s))
