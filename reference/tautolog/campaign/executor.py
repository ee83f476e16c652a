"""Runs many seeds, on one or several cores, and makes a failure smaller. The results always have the order of the seeds."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from multiprocessing import get_context
from typing import Any, Final

from tautolog.campaign.dask_cluster import dask_workers
from tautolog.campaign.plans import run_plan
from tautolog.campaign.run import Result, RunFailed
from tautolog.sim.plan import Plan, PlanError
from tautolog.sim.shrinking import shrink

SHRINK_SECONDS: Final = 110
"""No run begins later than this after the shrinking began."""


@contextmanager
def _processes(jobs: int) -> Iterator[Callable[..., Iterator[Any]]]:
    """A function like `map` that uses `jobs` processes, which share no memory with this one."""
    if jobs == 1:
        yield map
    else:
        with _pool(jobs) as pool:
            yield pool.map


@contextmanager
def _pool(jobs: int) -> Iterator[ProcessPoolExecutor]:
    with ProcessPoolExecutor(jobs, mp_context=get_context("spawn")) as pool:
        try:
            yield pool
        finally:
            pool.shutdown(wait=False, cancel_futures=True)


def run_seeds(
    seeds: Sequence[int], run: Callable[[int], Result], jobs: int = 1, dask: str | None = None
) -> Iterator[Result]:
    """Run all seeds in `jobs` processes, or on the workers of the Dask scheduler at the address `dask`. Raises `ClusterError`."""
    with _processes(min(jobs, len(seeds))) if dask is None else dask_workers(dask) as run_all:
        yield from run_all(run, seeds)


def run_seeds_twice(seeds: Sequence[int], run: Callable[[int], Result], jobs: int = 1) -> Iterator[Result]:
    """Run each seed in two processes. Raises `RunFailed` if the runs are not the same."""
    half = (jobs + 1) // 2
    with _pool(half) as here, _pool(half) as there:
        for result, again in zip(here.map(run, seeds), there.map(run, seeds), strict=True):
            if result.digest != again.digest:
                digests = f"{result.digest} and {again.digest}"
                raise RunFailed(f"seed {result.seed}, profile {result.profile}: two runs have the digests {digests}")
            yield result


def _try_plan(plan: Plan) -> Result | None:
    """Run a smaller plan. None if it cannot run: with constant decisions, the workload may lack a client that has a fault."""
    try:
        return run_plan(plan)
    except PlanError:
        return None


def smaller(failure: Result, jobs: int = 1) -> Result:
    """Find the same violation with fewer faults, clients and random decisions. This takes at most about two minutes."""
    began, last = time.monotonic(), failure
    violation = failure.verdict.forbidden[0]

    with _processes(jobs) as run_all:

        def first_failing(plans: Sequence[Plan]) -> int | None:
            nonlocal last
            if time.monotonic() - began > SHRINK_SECONDS:
                return None
            for number, result in enumerate(run_all(_try_plan, plans)):
                if result is not None and violation in result.verdict.forbidden:
                    last = result
                    return number
                if time.monotonic() - began > SHRINK_SECONDS:
                    return None
            return None

        shrink(failure.plan, first_failing)
    return last
