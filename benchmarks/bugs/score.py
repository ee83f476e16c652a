"""Measures a mutation score: how many generated mutants does the stock `KafkaMachine` notice, or `make test`?

    python -m benchmarks.bugs.score [--sample 1] [--count 240] [--seconds 60] [--seed 0] [--black-box]
    python -m benchmarks.bugs.score --quick-tests [--sample 1] [--count 200] [--seconds 10] [--jobs 1]
    python -m benchmarks.bugs.score [--quick-tests] NAME ...

A mutant switches off a guard, ignores an operand, moves a boundary by one, or leaves out a statement. The report lists
the survivors by cause and by file, each with a NAME that runs it alone. A sample has the same mutants in each commit
that has their statements. An exception of the simulator or of a check does not count as noticed.

The search runs once for all mutants, and forks wherever one would first differ (`forking.py`). 480 mutants need about
25 CPU minutes on shared cores. The exit code is 1 if an example fails without a mutant, or if `--control` notices
anything.

With `--quick-tests`, the mutants come from the core, the worker, `net` and the checkers, in fixed shares, and the
report has a score for each (`quick_tests.py`). 200 mutants need about 7 CPU minutes. A test that fails without a
mutant is listed and left out.
"""

from __future__ import annotations

import argparse
import ast
import math
import os
import sys
import warnings
from collections import Counter
from collections.abc import Mapping, Sequence
from functools import partial
from hashlib import sha256
from pathlib import Path
from random import Random

from benchmarks.bugs import quick_tests, switches
from benchmarks.bugs.edits import PACKAGE
from benchmarks.bugs.forking import Fate, ForkingSearch, Result
from benchmarks.bugs.mutants import Mutant, mutants_of
from benchmarks.bugs.sets import ROOT, Runs
from benchmarks.bugs.switching import Switches

FOLDERS = (
    *("groups", "transactions", "coordinator", "partition", "replication", "controller"),
    *("log/producers", "log/compaction", "log/retention", "log/truncation"),
)
"""The parts of the core that have the guarantees of the stateful test. It has no client for streams groups."""
PACKAGES = {
    "reference/tautolog/core": 0.6,
    "reference/tautolog/worker": 0.2,
    "reference/tautolog/net": 0.1,
    "checkers": 0.1,
}
"""The share of each package in a sample for the quick tests."""
_WIDTH = 200


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.bugs.score", description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("names", nargs="*", metavar="NAME", help="these mutants, instead of a sample")
    parser.add_argument("--sample", type=int, help="the number of the sample (default: 1)")
    parser.add_argument("--count", type=int, help="the mutants in the sample (default: 240, or 200)")
    parser.add_argument("--quick-tests", action="store_true", help="measure the tests of `make test`")
    parser.add_argument(
        "--seconds",
        type=float,
        help="CPU time of the right code (default: 60); with --quick-tests, the tests for each mutant (default: 10)",
    )
    parser.add_argument("--jobs", type=int, help="with --quick-tests, the number of processes (default: 1)")
    parser.add_argument("--seed", type=int, help="decides the examples (default: 0)")
    parser.add_argument("--black-box", action="store_true", help="without check_invariants")
    parser.add_argument("--control", action="store_true", help="fork as usual, but go on with the right code")
    return parser


def parse_core() -> dict[Path, ast.Module]:
    """The files that get mutants."""
    paths = [path for folder in FOLDERS for path in sorted((PACKAGE / "core" / folder).rglob("*.py"))]
    return {
        path: ast.parse(path.read_text(encoding="utf-8"))
        for path in paths
        if "streams" not in path.relative_to(PACKAGE).as_posix()
    }


def population(trees: Mapping[Path, ast.Module], root: Path = PACKAGE) -> dict[str, Mutant]:
    """All mutants by their names. A constructor that leaves out a statement would only crash."""
    return {
        mutant.name: mutant
        for path, tree in trees.items()
        for mutant in mutants_of(path.relative_to(root).as_posix(), tree)
        if mutant.kind in switches.KINDS and not mutant.function.endswith("__init__")
    }


def draw(names: Sequence[str], sample: int, count: int) -> list[str]:
    """Each name has its own rank, so a change of the source replaces only the mutants of the changed statements."""
    return sorted(names, key=lambda name: sha256(f"{sample} {name}".encode()).digest())[:count]


def _example(seed: int, *, black_box: bool) -> Result:
    from benchmarks.bugs.runs import run  # it imports the core, which must get its switches first

    finding = run(Runs(machine=True, check_invariants=not black_box), seed)
    return Result(Fate.NOTICED if finding.outcome else Fate.UNNOTICED, finding.reason)


def _search(search: ForkingSearch, options: argparse.Namespace) -> tuple[int, list[str]]:
    """Return the number of examples, and the failures of the right code. The system time of forks does not count."""
    import benchmarks.bugs.runs  # noqa: F401  # before the time begins
    import tautolog.testing.stateful.machine  # noqa: F401  # same

    seeds, end = Random(options.seed or 0), os.times().user + options.seconds  # not for secrets
    examples, failures = 0, []
    while not examples or os.times().user < end:
        examples += 1
        seed = seeds.getrandbits(32)
        result = search.run_example(partial(_example, seed, black_box=options.black_box))
        if result.fate is not Fate.UNNOTICED:
            failures.append(f"without a mutant, the example with seed {seed} fails: {result.reason}")
        if all(known.fate is Fate.NOTICED for known in search.results.values()):
            break
    return examples, failures


def _show(texts: Mapping[str, str], results: Mapping[str, Result]) -> None:
    for fate in reversed(Fate):
        if names := [name for name in texts if results[name].fate is fate]:
            print(f"{fate}: {len(names)}")
        for name in names:
            print(f"  {name}  {texts[name]}"[:_WIDTH])
            if reason := results[name].reason:
                print(f"      {reason.splitlines()[0]}"[: 2 * _WIDTH])


def _score(results: Sequence[Result]) -> str:
    noticed = sum(result.fate is Fate.NOTICED for result in results)
    return f"{noticed} of {len(results)} mutants noticed ({100 * noticed / len(results):.1f} %)"


def _require_known(names: Sequence[str], everything: Mapping[str, Mutant]) -> None:
    if unknown := set(names) - everything.keys():
        _parser().error(f"there is no mutant {min(unknown)}; its statement may have changed")


def _score_machine(options: argparse.Namespace) -> int:
    trees = parse_core()
    everything = population(trees)
    _require_known(options.names, everything)
    names = set(options.names or draw(list(everything), options.sample, options.count))
    texts = {name: str(mutant) for name, mutant in everything.items() if name in names}  # in the order of the files
    search = ForkingSearch(texts, is_control=options.control)
    switches.install(trees, [everything[name] for name in texts], Switches(search.decide))
    warnings.simplefilter("ignore")  # each child would repeat those of its example
    examples, failures = _search(search, options)
    _show(texts, search.results)
    fates = Counter(result.fate for result in search.results.values())
    for failure in failures:
        print(failure)
    print(
        f"{_score(list(search.results.values()))}, "
        f"drawn from {len(everything)}; {examples} examples, and {search.child_seconds.total():.0f} CPU s in children"
    )
    return 1 if failures or (options.control and fates[Fate.NOTICED] + fates[Fate.TEST_CRASHED]) else 0


def _score_quick_tests(options: argparse.Namespace) -> int:
    trees, everything, drawn = {}, {}, set()
    for package, share in PACKAGES.items():
        parsed = {path: ast.parse(path.read_text(encoding="utf-8")) for path in sorted((ROOT / package).rglob("*.py"))}
        mutants = population(parsed, ROOT)
        trees |= parsed
        everything |= mutants
        drawn.update(draw(list(mutants), options.sample, max(1, round(share * options.count))))
    _require_known(options.names, everything)
    names = set(options.names) or drawn
    chosen = [mutant for name, mutant in everything.items() if name in names]
    texts = {mutant.name: str(mutant) for mutant in chosen}  # before they get their switches
    files = {mutant.name: mutant.file for mutant in chosen}
    order = quick_tests.Order(files, options.seconds, options.jobs or 1, options.control)
    results, tests, left_out = quick_tests.measure(trees, chosen, order)
    _show(texts, results)
    for test in left_out:
        print(f"left out, because it fails without a mutant: {test}")
    for package in PACKAGES:
        if of_package := [results[name] for name, file in files.items() if file.startswith(f"{package}/")]:
            print(f"{package}: {_score(of_package)}")
    print(f"{_score(list(results.values()))}, drawn from {len(everything)}; {tests} tests")
    return 1 if options.control and any(result.fate is Fate.NOTICED for result in results.values()) else 0


def main() -> int:
    parser = _parser()
    options = parser.parse_intermixed_args()
    if options.names and (options.sample, options.count) != (None, None):
        parser.error("--sample and --count draw mutants, so they exclude NAME")
    if options.quick_tests and (options.black_box or options.seed is not None):
        parser.error("--seed and --black-box apply to the stateful test, so they exclude --quick-tests")
    if options.jobs is not None and (options.jobs < 1 or not options.quick_tests):
        parser.error("--jobs must be positive, and needs --quick-tests")
    if options.sample is None:
        options.sample = 1
    if options.count is None:
        options.count = 200 if options.quick_tests else 240
    if options.seconds is None:
        options.seconds = 10 if options.quick_tests else 60
    if not 0 < options.seconds < math.inf or options.count < 1:
        parser.error("--seconds and --count must be positive")
    return _score_quick_tests(options) if options.quick_tests else _score_machine(options)


if __name__ == "__main__":
    sys.exit(main())
