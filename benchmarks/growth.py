"""Measures how the work of a broker grows with its data: `python -m benchmarks.growth [NAME…] [--profile PHASE]`.

Each scenario runs at a usual size and at ten times that size, with three brokers and real files. For each phase, the table has the
processor time of all brokers, its growth, and the longest step at the large size. A pause of the garbage collector counts as a step.
The goals: time grows at most 13 times, and no step takes more than 100 ms. The exit code is 1 if a phase misses one.

`tests/unit/core/test_growth.py` runs the same scenarios with counts of calls.

The large sizes include 2,000 topics, 5,000 groups, 500,000 compacted keys and 1,000 connections without real sockets. A broker serves no
requests during a step, and would be fenced after 9 s. The scenarios with many topics and many aborted transactions can slightly exceed the
factor. These operations are not split into shorter steps: applying a decoded metadata change, fencing a broker, placing
new partitions, encoding a response, and a full garbage collection, which happens after about 20 million new objects.
"""

from __future__ import annotations

import argparse
import gc
import sys
from collections.abc import Iterator
from statistics import fmean

from benchmarks.growth_scenarios import SCENARIOS, Scenario, run
from benchmarks.growth_scenarios.meter import Cost, Profiler, Stopwatch
from tautolog.net import collector

FACTOR = 10
MOST_GROWTH = 13
LONGEST_STEP_MS = 100
NOISE_MS = 20
"""A shorter time counts as this time, because its ratio to another time says nothing."""
ROW = "{:22} {:>9} {:10} {:>9} {:>9} {:>7} {:>8}  {:30} {}"


def main() -> int:
    options = _options()
    scenarios = [SCENARIOS[name] for name in options.names or SCENARIOS]
    if options.profile:
        for scenario in scenarios:
            profiler = Profiler(options.profile, options.step)
            run(scenario, options.size or FACTOR * scenario.usual, profiler)
            profiler.print_stats()
        return 0
    print(ROW.format("", "large", "phase", "usual ms", "large ms", "growth", "step ms", "longest step", ""))
    missed = False
    for scenario in scenarios:
        for row in _rows(scenario, options.size // FACTOR or scenario.usual):
            print(ROW.format(*row), flush=True)
            missed |= row[-1] != "ok"
    return int(missed)


def _rows(scenario: Scenario, size: int) -> Iterator[tuple[str, ...]]:
    # One short run may meet a fast or a slow moment of the machine, while the long run averages over many.
    usual = [_timed(scenario, size) for _ in range(2)]
    large = _timed(scenario, FACTOR * size)
    usual += [_timed(scenario, size) for _ in range(2)]
    for phase, cost in large.items():
        usual_ms = fmean(costs[phase].total for costs in usual)
        growth = cost.total / max(usual_ms, NOISE_MS)
        verdict = "ok" if growth <= MOST_GROWTH and cost.longest <= LONGEST_STEP_MS else "MISSED"
        figures = f"{usual_ms:.0f}", f"{cost.total:.0f}", f"{growth:.1f}x", f"{cost.longest:.0f}"
        yield scenario.name, f"{FACTOR * size:,}", phase, *figures, cost.longest_step, verdict


def _timed(scenario: Scenario, size: int) -> dict[str, Cost]:
    """Run a scenario with the garbage collector of a server."""
    gc.unfreeze()
    gc.collect()
    collector.start()
    meter = Stopwatch()
    gc.callbacks.append(meter.collecting)
    try:
        return run(scenario, size, meter)
    finally:
        gc.callbacks.remove(meter.collecting)


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.growth", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"these scenarios: {', '.join(SCENARIOS)}")
    parser.add_argument("--size", type=int, default=0, help="another large size")
    parser.add_argument("--profile", metavar="PHASE", help="show the functions of this phase at the large size")
    parser.add_argument("--step", default="", help="with --profile: only steps with this text in their name")
    options = parser.parse_args()
    if unknown := [name for name in options.names if name not in SCENARIOS]:
        parser.error(f"there is no scenario {unknown[0]}: choose from {', '.join(SCENARIOS)}")
    return options


if __name__ == "__main__":
    sys.exit(main())
