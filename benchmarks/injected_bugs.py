"""Measures how many injected bugs the simulator finds, and how fast: `python -m benchmarks.injected_bugs [--minutes N] [--shrink] [BUG ...]`.

For each bug, the seeds 0, 1, 2, … run with profiles of one broker and of a cluster, until a run is violated. Each profile gets the same time.
The exit code is 1 if less than 95 % of the bugs are found, or if the median needs more than 60 seconds of CPU time.

`--shrink` also makes each failure smaller. Then nine of ten failures must end with at most three faults.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Iterator
from itertools import count
from statistics import median

import pytest
from tests.support.injected_bugs import brokers, clients, replicas, servers

from benchmarks.bug_search import rate, until_violated
from tautolog.campaign.executor import smaller
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import Result, run_seed

BUGS = (*servers.BUGS, *brokers.BUGS, *replicas.BUGS, *clients.BUGS)
CAMPAIGN = ("small", "small-cluster", "default", "power-cut", "cluster")


def campaign() -> Iterator[Result]:
    """The runs of all profiles. The next run belongs to the profile that has had the least processor time."""
    spent = dict.fromkeys(CAMPAIGN, 0.0)
    seeds = {name: count() for name in CAMPAIGN}
    while True:
        name = min(spent, key=spent.get)
        began = time.process_time()
        yield run_seed(next(seeds[name]), PROFILES[name])
        spent[name] += time.process_time() - began


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.injected_bugs", description=__doc__)
    parser.add_argument("bugs", nargs="*", metavar="BUG", help="names of bugs (default: all)")
    parser.add_argument("--minutes", type=float, default=10, help="CPU time after which a bug counts as not found")
    parser.add_argument("--shrink", action="store_true", help="also make each failure smaller")
    options = parser.parse_args()
    chosen = [bug for bug in BUGS if not options.bugs or bug.name in options.bugs]
    if len(chosen) < len(set(options.bugs)):
        parser.error("unknown bug; the names are: " + ", ".join(bug.name for bug in BUGS))
    times, faults = [], []
    for bug in chosen:
        with pytest.MonkeyPatch.context() as patch:
            bug.inject(patch)
            spent, failure = until_violated(campaign(), options.minutes * 60)
            text = "not found" if failure is None else f"{spent:7.1f} s"
            if failure is not None and options.shrink:
                began = time.monotonic()
                faults.append(len(smaller(failure).plan.faults))
                text += f"   from {len(failure.plan.faults)} to {faults[-1]} faults in {time.monotonic() - began:.0f} s"
        print(f"{bug.name:55}{text}", flush=True)
        times.append(spent)
    found = sum(spent < float("inf") for spent in times)
    print(rate(times))
    small = sum(left <= 3 for left in faults)
    if faults:
        print(f"{small} of {len(faults)} failures end with at most three faults")
    return 0 if found >= 0.95 * len(times) and median(times) <= 60 and small >= 0.9 * len(faults) else 1


if __name__ == "__main__":
    sys.exit(main())
