"""Measures the model checker: `python -m benchmarks.model [--only ROW…]`. It uses one process, and the figures are for CPU time."""

import time

from benchmarks.framework import OURS, CommandLine, Row, Table, cpu_seconds
from tautolog_modelcheck.conform.trace_file import emit, parse_trace
from tautolog_modelcheck.conform.validate import Validator
from tautolog_modelcheck.explore.compiled import Compiled
from tautolog_modelcheck.explore.ground import Ground
from tautolog_modelcheck.explore.random_walk import random_walk
from tautolog_modelcheck.explore.search import explore
from tautolog_modelcheck.prove.obligations import prove
from tautolog_spec.models import MODULES, load

WALKS, STEPS = 20, 80


def proof(name):
    """The seconds of all obligations, and of the slowest one."""
    began = time.process_time()
    found = prove(load(name))
    assert not found.failed, f"{len(found.failed)} obligations of {name} failed"
    return time.process_time() - began, found.worst


def states(epochs):
    """States a second, without the time that compiles the model."""
    bounds = {"Replica": 3, "LogSize": 2, "MaxRecords": 2, "MaxLeaderEpoch": epochs - 1}
    model = load("kip-320")
    compiling = cpu_seconds(lambda: Compiled(Ground(model, model.sizes(bounds))))
    began = time.process_time()
    return explore(model, bounds).distinct / (time.process_time() - began - compiling)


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
    rows = [Row({f"explore-{n}": f"explore kip-320, {n} epochs, states/s"}, lambda _, n=n: states(n)) for n in (2, 3)]
    rows += [Row({f"conform-{one}": f"conform {one}, events/s"}, lambda _, one=one: events(one)) for one in MODULES]
    for one in (name for name in MODULES if load(name).proved):
        titles = {f"prove-{one}": f"prove {one}, s", f"worst-{one}": f"slowest obligation of {one}, s"}
        rows.append(Row(titles, lambda _, one=one: proof(one)))
    chosen = parser.choose(rows, options.only)
    Table(options, [OURS]).compare(chosen, {OURS: None})


if __name__ == "__main__":
    main()
