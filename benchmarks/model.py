"""Measures the validation of traces, in CPU time: `python -m benchmarks.model [--only ROW…]`.

`tautolog explore` and `tautolog prove` print their own speed.
"""

import time
from functools import partial

from benchmarks.framework import OURS, CommandLine, Row, Table
from tautolog_modelcheck.conform.trace_file import emit, parse_trace
from tautolog_modelcheck.conform.validate import Validator
from tautolog_modelcheck.explore.random_walk import random_walk
from tautolog_spec.models import MODULES, load

WALKS, STEPS = 20, 80


def events(name):
    """Events of random walks that are validated in a second."""
    model = load(name)
    known = sorted(model.configurations, key=lambda one: one.distinct)
    bounds = dict(known[0].bounds) if known else dict.fromkeys(model.bound_names(), 2)
    walks = [random_walk(model, bounds, steps=STEPS, seed=seed) for seed in range(WALKS)]
    traces = [parse_trace(emit(name, bounds, walk, states=True)) for walk in walks]
    began = time.process_time()
    verdicts = list(map(Validator(model, bounds).run, traces))
    assert all(verdict.verdict == "holds" for verdict in verdicts)
    return sum(verdict.events for verdict in verdicts) / (time.process_time() - began)


def main():
    parser = CommandLine("benchmarks.model", __doc__, rounds=1)
    options = parser.parse_args()
    rows = [Row({f"conform-{one}": f"conform {one}, events/s"}, partial(events, one)) for one in MODULES]
    chosen = parser.choose(rows, options.only)
    Table(options, [OURS]).describe(chosen)


if __name__ == "__main__":
    main()
