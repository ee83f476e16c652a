"""Measures how many bugs of a set the simulator finds, and how fast: `python -m benchmarks.bugs SET [NAME ...]`.

SET is the name of a file in benchmarks/bug_sets/, a path, or `known` for the known bugs, each with its protection switched off.

For each bug, a new process runs a copy of the source with one seed after the other, until a run is violated. The bug counts as found
only if the same seed holds without it. The exit code is 1 if too few bugs are found, if the median needs more than 60 seconds, or if
`--shrink` leaves more than three faults in more than a tenth of the failures.

The SET `models` counts the saved plans of known bugs that the formal models reject (`benchmarks/bugs/models.py`). Its
exit code is 1 if they reject fewer than 40, or a plan whose protection is on.

`python -m benchmarks.bugs.score` measures `KafkaMachine` with generated bugs instead.
"""

from __future__ import annotations

import argparse
import math
import sys
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from benchmarks.bugs import models, sets
from benchmarks.bugs.measuring import FOUND, MISSED, SKIPPED, Measurement, Source
from benchmarks.bugs.search import Order
from benchmarks.bugs.sets import Bug, BugSet, Runs
from tautolog.campaign.profiles import PROFILES
from tautolog.core.runtime.protections import Protection

KNOWN = BugSet({str(name): Bug(str(name)) for name in Protection}, least_found=0.88)
MEDIAN_SECONDS = 60
FEW_FAULTS = 3


def _plans(parser: argparse.ArgumentParser, options: argparse.Namespace) -> BugSet:
    given = {name for name, value in vars(options).items() if value != parser.get_default(name)}
    if given - {"set", "names", "jobs"} or options.jobs < 1:
        parser.error("the set models runs saved plans, so it takes only names and a positive --jobs")
    saved = models.plans()
    if unknown := set(options.names) - saved.keys():
        parser.error(f"there is no plan {min(unknown)}; the names are: {', '.join(saved)}")
    return KNOWN._replace(bugs={name: KNOWN.bugs[name] for name in options.names or saved})


def _options() -> tuple[argparse.Namespace, BugSet]:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.bugs",
        description=__doc__,
        epilog=sets.__doc__,
        formatter_class=argparse.RawTextHelpFormatter,
    )
    parser.add_argument("set", metavar="SET")
    parser.add_argument("names", nargs="*", metavar="NAME", help="bugs of the set (default: all)")
    parser.add_argument("--seconds", type=float, default=60, help="processor time for each bug (default: 60)")
    parser.add_argument("--jobs", type=int, default=1, help="bugs at the same time (default: 1)")
    parser.add_argument("--first-seed", type=int, metavar="SEED", help="instead of that of each bug, which is mostly 0")
    parser.add_argument("--profiles", metavar="A,B", help="these profiles take turns, instead of the runs of each bug")
    parser.add_argument(
        "--tests", action="store_true", help="the unit and property tests of its folder, instead of its runs"
    )
    parser.add_argument("--machine", action="store_true", help="examples of KafkaMachine, instead of its runs")
    parser.add_argument("--black-box", action="store_true", help="as --machine, but without check_invariants")
    parser.add_argument("--shrink", action="store_true", help="also make each failure of a profile smaller")
    options = parser.parse_intermixed_args()
    options.machine |= options.black_box
    if options.set == "models":
        return options, _plans(parser, options)
    if not 0 < options.seconds < math.inf or options.jobs < 1 or (options.first_seed or 0) < 0:
        parser.error("--seconds and --jobs must be positive, and --first-seed must not be negative")
    if options.tests and (options.profiles or options.shrink or options.first_seed or options.set == "known"):
        parser.error("--tests runs no seed, and needs bugs that edit the source")
    if options.machine and (options.profiles or options.shrink or options.tests):
        parser.error("--machine excludes --profiles, --tests and --shrink")
    options.profiles = [] if options.profiles is None else options.profiles.split(",")
    if unknown := set(options.profiles) - PROFILES.keys():
        parser.error(f"there is no profile {min(unknown)!r}; the names are: {', '.join(PROFILES)}")
    ours = {path.stem: path for path in sets.SETS.glob("*.toml")}
    try:
        found = KNOWN if options.set == "known" else sets.read_set(ours.get(options.set, Path(options.set)))
    except FileNotFoundError:
        parser.error(f"there is no set {options.set}; the names are: known, models, {', '.join(sorted(ours))}")
    except (OSError, ValueError) as error:
        parser.error(f"{options.set}: {error}")
    if unknown := set(options.names) - found.bugs.keys():
        parser.error(f"there is no bug {min(unknown)}; the names are: {', '.join(found.bugs)}")
    chosen = {name: bug for name, bug in found.bugs.items() if not options.names or name in options.names}
    return options, found._replace(bugs=chosen)


def _tests_of(bug: Bug) -> str:
    """The folders of tests that are named like the nearest folder of the bug."""
    for folder in Path(bug.edits[0].file).parents:
        names = [(kind / folder).as_posix() for kind in (Path("unit"), Path("properties"))]
        if found := [name for name in names if (sets.ROOT / "tests" / name).is_dir()]:
            break
    return " ".join(found)


def _order(bug: Bug, options: argparse.Namespace) -> Order:
    if options.tests:
        return Order([Runs(test=_tests_of(bug))], 0, options.seconds, most=1)
    usual = Runs(machine=True, check_invariants=not options.black_box) if options.machine else bug.run
    runs = [Runs(profile=name) for name in options.profiles] or [usual]
    seed = runs[0].seed if options.first_seed is None else options.first_seed
    return Order(runs, seed * len(runs), options.seconds, shrink=options.shrink)


def _show(bug: Bug, result: Measurement, width: int) -> None:
    status = f"{result.seconds:7.1f} s" if result.status == FOUND else result.status
    print(f"{bug.name:{width}}  {status}  {result.text}")
    harm = [f"harm: {bug.harm}"] if bug.harm and result.status not in {FOUND, SKIPPED} else []
    shrunk = ["from {} to {} faults".format(*result.faults)] if result.faults else []
    for note in (*result.notes, *harm, *shrunk):
        print(f"    {note}")
    sys.stdout.flush()


def _conclude(results: Sequence[Measurement], least_found: float) -> bool:
    """Print the totals, and return whether they are good enough."""
    times = [result.seconds for result in results if result.status != SKIPPED]
    found, middle = sum(spent < math.inf for spent in times), median(times or [math.inf])
    parts = [
        f"{found} of {len(times)} bugs found ({100 * found / len(times):.0f} %)" if times else "no bug was measured"
    ]
    if middle < math.inf:
        parts[0] += f", median {middle:.1f} s of processor time"
    others = Counter(result.status for result in results if result.status not in {FOUND, MISSED})
    parts += [f"{status}: {number}" for status, number in others.items()]
    small = [result.faults[1] <= FEW_FAULTS for result in results if result.faults]
    if small:
        parts.append(f"{sum(small)} of {len(small)} failures end with at most {FEW_FAULTS} faults")
    print("; ".join(parts))
    return found >= least_found * len(times) and middle <= MEDIAN_SECONDS and sum(small) >= 0.9 * len(small)


def main() -> int:
    options, (by_name, least_found) = _options()
    if options.set == "models":
        saved = models.plans()
        with ProcessPoolExecutor(options.jobs) as processes:
            measurements = processes.map(models.measure, by_name, [saved[name] for name in by_name])
            return 0 if models.report(measurements, is_complete=not options.names) else 1
    bugs, results = by_name.values(), []
    with TemporaryDirectory(prefix="tautolog-bugs-") as folder, ThreadPoolExecutor(options.jobs) as pool:
        measured = pool.map(Source(Path(folder)).measure, bugs, [_order(bug, options) for bug in bugs])
        for bug, result in zip(bugs, measured, strict=True):
            _show(bug, result, max(map(len, by_name)))
            results.append(result)
    return 0 if _conclude(results, least_found) else 1


if __name__ == "__main__":
    sys.exit(main())
