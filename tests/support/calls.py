"""Measures work in calls, because tests do not measure time."""

import sys
from functools import lru_cache

from benchmarks.growth_scenarios.meter import Meter


def calls(act):
    """Count the calls of functions in `act()`, including those in C. The count does not depend on the machine."""
    events = lru_cache(maxsize=0)(slice)  # counts calls with three arguments, much faster than a function in Python
    sys.setprofile(events)
    try:
        act()
    finally:
        sys.setprofile(None)
    return events.cache_info().misses // 2  # a call and its return


def python_steps(function, *arguments, **options):
    """Count the calls and lines of Python that a function runs. Unlike `calls`, this sees a loop without calls."""
    steps = 0

    def trace(*_):
        nonlocal steps
        steps += 1
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        function(*arguments, **options)
    finally:
        sys.settrace(before)
    return steps


class CallCounter(Meter):
    def _measure(self, _name, act):
        return calls(act)
