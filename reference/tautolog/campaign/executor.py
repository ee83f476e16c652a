"""Runs many seeds, on one or several cores, and makes a failure smaller. The results always have the order of the seeds."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Executor, Future
from contextlib import contextmanager
from functools import partial
from typing import Any, Final, TypeAlias

from tautolog.campaign import endless_steps
from tautolog.campaign.dask_cluster import dask_workers
from tautolog.campaign.plans import run_plan
from tautolog.campaign.run import Result, RunFailed
from tautolog.common.processes import process_pool
from tautolog.sim.plan import Plan
from tautolog.sim.shrinking import shrink
from tautolog.sim.tying import TimedEvent, tie
from tautolog_checkers.guarantees import broken_guarantee

SHRINK_SECONDS: Final = 110
SILENT_SECONDS: Final = 10
_CLOCK_STEP_SECONDS: Final = 0.01
"""The clock that stops a run is this coarse, and must not stop one whose result still counts."""
AHEAD: Final = 8
"""How many runs for each worker may wait or be finished behind the next result. Then one long run leaves no worker idle."""

Map: TypeAlias = Callable[[Callable[[Any], Any], Iterable[Any]], Iterator[Any]]


class Interrupted(KeyboardInterrupt):
    """Ctrl-C came while the workers had the items in `running`."""

    def __init__(self, running: list[Any]) -> None:
        super().__init__()
        self.running = running


def _in_order(pool: Executor, workers: int, function: Callable[[Any], Any], items: Iterable[Any]) -> Iterator[Any]:
    """Like `pool.map`, but it takes the items as it needs them, because a campaign with a time limit has no last seed."""
    futures: deque[tuple[Any, Future[Any]]] = deque()

    def take() -> Any:
        result = futures[0][1].result()
        futures.popleft()
        return result

    try:
        for item in items:
            futures.append((item, pool.submit(function, item)))
            if len(futures) > AHEAD * workers:
                yield take()
        while futures:
            yield take()
    except KeyboardInterrupt:
        # Workers take the items in their order. Ctrl-C also ends the workers, so their futures may have failed already.
        unfinished = [item for item, one in futures if not one.done() or one.cancelled() or one.exception()]
        raise Interrupted(unfinished[:workers]) from None
    finally:
        for _, future in futures:
            future.cancel()


@contextmanager
def _pool(jobs: int) -> Iterator[Map]:
    """A function like `map` that uses `jobs` processes, which share no memory with this one."""
    pool = process_pool(jobs)
    try:
        yield partial(_in_order, pool, jobs)
    finally:
        pool.shutdown(wait=False, cancel_futures=True)


@contextmanager
def workers(jobs: int, dask: str | None = None) -> Iterator[Map]:
    """A function like `map` that uses `jobs` processes, or the workers of the Dask scheduler at `dask`. Raises `ClusterError`."""
    if dask is not None:
        with dask_workers(dask) as (pool, count):
            yield partial(_in_order, pool, count)
    elif jobs == 1:
        yield map
    else:
        with _pool(jobs) as run_all:
            yield run_all


def run_seeds(
    seeds: Sequence[int], run: Callable[[int], Result], jobs: int = 1, dask: str | None = None
) -> Iterator[Result]:
    """Run all seeds in `jobs` processes, or on the workers of the Dask scheduler at the address `dask`. Raises `ClusterError`."""
    with workers(min(jobs, len(seeds)), dask) as run_all:
        yield from run_all(run, seeds)


def run_seeds_twice(seeds: Sequence[int], run: Callable[[int], Result], jobs: int = 1) -> Iterator[Result]:
    """Run each seed in two processes. Raises `RunFailed` if the runs are not the same."""
    half = (jobs + 1) // 2
    with _pool(half) as here, _pool(half) as there:
        for result, again in zip(here(run, seeds), there(run, seeds), strict=True):
            if result.digest != again.digest:
                digests = f"{result.digest} and {again.digest}"
                raise RunFailed(
                    f"seed {result.seed}, profile {result.profile}: two runs have the digests {digests}, so the simulation is not deterministic"
                )
            yield result


def _try_plan(end: float, plan: Plan, **options: Any) -> Result | None:
    """Run a smaller plan. None if it cannot run: with fewer features or constant decisions, the workload may lack a client that has a fault.

    None also if it has not ended at the time `end`.
    """
    if time.monotonic() > end:
        return None
    try:
        with endless_steps.watched(end - time.monotonic() + _CLOCK_STEP_SECONDS):
            result = run_plan(plan, **options)
    except Exception:  # noqa: BLE001  # no seed draws this plan, so even a crash of the simulator must not end the campaign
        return None
    return None if time.monotonic() > end else result


def _fails_alike(failure: Result, result: Result) -> bool:
    """Whether a run has the violation of a failure. All broken invariants have one class, so their guarantees must agree, too."""
    wanted, found = failure.verdict.forbidden[0], result.verdict.forbidden
    if wanted not in found:
        return False
    return wanted != found[0] or broken_guarantee(result.verdict) == broken_guarantee(failure.verdict)


def smaller(
    failure: Result, jobs: int = 1, progress: Callable[[Result], None] = lambda _: None, seconds: float | None = None
) -> Result:
    """Find the same violation with a smaller plan (`tautolog.sim.shrinking`). This takes at most about two minutes.

    `progress` gets each failure that is smaller than the one before, and the same one again if `SILENT_SECONDS` have given none.
    After `seconds`, the running plans are stopped.
    """
    last, end = failure, time.monotonic() + (SHRINK_SECONDS if seconds is None else seconds)
    reported = time.monotonic()

    with workers(jobs) as run_all:

        def first_failing(plans: Sequence[Plan]) -> int | None:
            nonlocal last, reported
            if time.monotonic() > end:
                return None
            for number, result in enumerate(run_all(partial(_try_plan, end), plans)):
                if result is not None and _fails_alike(failure, result):
                    last, reported = result, time.monotonic()
                    progress(result)
                    return number
                if time.monotonic() > end:
                    return None
                if time.monotonic() >= reported + SILENT_SECONDS:
                    reported = time.monotonic()
                    progress(last)
            return None

        shrink(failure.plan, first_failing)
    return last


def tied(failure: Result, seconds: float) -> Result:
    """The same failure with faults that wait for events, if more seeds then fail (`tautolog.sim.tying`). Gives up after `seconds`."""
    end = time.monotonic() + seconds
    events: list[TimedEvent] = []
    if not failure.plan.faults or _try_plan(end, failure.plan, events=events) is None:
        return failure
    failures = {failure.plan.text(): failure}

    def fails(plan: Plan) -> bool:
        result = _try_plan(end, plan)
        if result is None or broken_guarantee(result.verdict) != broken_guarantee(failure.verdict):
            return False
        failures[plan.text()] = result
        return True

    return failures[tie(failure.plan, events, fails).text()]
