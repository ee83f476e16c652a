"""Measures how many injected bugs the simulator finds, and how fast: `python -m benchmarks.injected_bugs [--minutes N] [BUG ...]`.

For each bug, the seeds 0, 1, 2, … run with profiles of one broker and of a cluster, until a run is violated. Each profile gets the same time.
The exit code is 1 if less than 95 % of the bugs are found, or if the median needs more than 60 seconds of CPU time.
"""

from __future__ import annotations

import argparse
import sys
import time
from itertools import count
from statistics import median

import pytest
from tests.support.injected_bugs import Bug, brokers, clients, replicas, servers

from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import run_seed
from tautolog_checkers import Outcome

BUGS = (*servers.BUGS, *brokers.BUGS, *replicas.BUGS, *clients.BUGS)
CAMPAIGN = ("small", "small-cluster", "default", "power-cut", "cluster")


def seconds_to_find(bug: Bug, most: float) -> float | None:
    """Return the CPU time until a run is violated, or None if none is violated within `most` seconds."""
    spent = dict.fromkeys(CAMPAIGN, 0.0)
    seeds = {name: count() for name in CAMPAIGN}
    with pytest.MonkeyPatch.context() as patch:
        bug.inject(patch)
        while sum(spent.values()) <= most:
            name = min(spent, key=spent.get)
            began = time.process_time()
            outcome = run_seed(next(seeds[name]), PROFILES[name]).outcome
            spent[name] += time.process_time() - began
            if outcome is Outcome.VIOLATED:
                return sum(spent.values())
    return None


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.injected_bugs", description=__doc__)
    parser.add_argument("bugs", nargs="*", metavar="BUG", help="names of bugs (default: all)")
    parser.add_argument("--minutes", type=float, default=10, help="CPU time after which a bug counts as not found")
    options = parser.parse_args()
    chosen = [bug for bug in BUGS if not options.bugs or bug.name in options.bugs]
    if len(chosen) < len(set(options.bugs)):
        parser.error("unknown bug; the names are: " + ", ".join(bug.name for bug in BUGS))
    times = []
    for bug in chosen:
        spent = seconds_to_find(bug, options.minutes * 60)
        print(f"{bug.name:55}{'not found' if spent is None else f'{spent:7.1f} s'}", flush=True)
        times.append(float("inf") if spent is None else spent)
    found = sum(spent < float("inf") for spent in times)
    print(f"{found} of {len(times)} bugs found, median {median(times):.1f} s of CPU time")
    return 0 if found >= 0.95 * len(times) and median(times) <= 60 else 1


if __name__ == "__main__":
    sys.exit(main())
