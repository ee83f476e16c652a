"""Measures how many bugs of a set the profile `swarm` finds: `python -m benchmarks.fresh_bugs SET.toml [NAME ...]`.

A set has one table `[[bug]]` for each bug, with its `name`, a `file` below reference/tautolog/, the `old` text that occurs there exactly
once, the `new` text, and the `harm`. With `--known`, the bugs are the known ones, each with its protection switched off.

For each bug, a new process runs a copy of the source with the seeds 0, 1, 2, … until a run is violated. The bug counts as found only if
the same seed holds without it. A crash of the simulator and an unknown verdict are reported, and the search continues.
The exit code is 1 if less than 90 % of a set, or less than 88 % of the known bugs, are found.
"""

from __future__ import annotations

import argparse
import json
import math
import os
import shutil
import subprocess
import sys
import tomllib
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from benchmarks.bug_search import CRASH, HOLDS, TIME_OVER, VIOLATED, rate
from tautolog.core.runtime.protections import Protection

ROOT = Path(__file__).parents[1]
FIELDS = ("name", "file", "old", "new", "harm")
FOUND, MISSED, SKIPPED = "found", "not found", "does not apply"
BASELINE_SECONDS = 60
"""The limit for one seed without a bug."""
MOST_STOPS = 10
"""A search gives up after this many runs that neither hold nor count, because each of them costs a new process."""
_SEARCH = "import sys; from benchmarks.bug_search import search_and_exit; search_and_exit(sys.argv[1])"


class Bug(NamedTuple):
    """An edit of the source. A known bug has no file, and its name is that of its protection."""

    name: str
    file: str = ""
    old: str = ""
    new: str = ""
    harm: str = ""


class Stop(NamedTuple):
    """Why a search has stopped. `seed` is None if the source does not load."""

    ending: str
    seed: int | None
    seconds: float
    reason: str


class Measurement(NamedTuple):
    """The result for one bug. `seconds` is infinite unless it was found, and `notes` describe other runs that did not hold."""

    status: str
    seconds: float
    text: str
    notes: Sequence[str] = ()


def read_set(path: Path) -> list[Bug]:
    """Read the bugs of a set. Raises `ValueError` and `OSError`."""
    tables = tomllib.loads(path.read_text(encoding="utf-8")).get("bug")
    if not isinstance(tables, list) or not tables:
        raise ValueError("it has no table [[bug]]")
    for number, table in enumerate(tables, 1):
        for name in FIELDS:
            if not isinstance(table, dict) or not isinstance(table.get(name), str):
                raise ValueError(f"bug {number} has no text {name!r}")  # noqa: TRY004  # the file is wrong, not the caller
        if not table["file"]:
            raise ValueError(f"bug {number} names no file")
    bugs = [Bug(*(table[name] for name in FIELDS)) for table in tables]
    ((name, times),) = Counter(bug.name for bug in bugs).most_common(1)
    if times > 1:
        raise ValueError(f"{times} bugs have the name {name}")
    return bugs


def inject(bug: Bug, package: Path) -> str | None:
    """Edit a copy of the package. Return the reason if the edit does not apply."""
    path = (package / bug.file).resolve()
    if not path.is_relative_to(package.resolve()) or not path.is_file():
        return f"there is no file {bug.file} below reference/tautolog/"
    text = path.read_text(encoding="utf-8")
    if text.count(bug.old) != 1:
        return f"the old text occurs {text.count(bug.old)} times in {bug.file}"
    path.write_text(text.replace(bug.old, bug.new), encoding="utf-8")
    return None


def search(source: Path, first: int, seconds: float, without: Sequence[str] = (), seeds: int | None = None) -> Stop:
    """Run seeds in a new process, with the package in the folder `source`, until one does not hold."""
    order = json.dumps({"first": first, "seeds": seeds, "seconds": seconds, "without": without})
    paths = os.pathsep.join(filter(None, [str(source), os.environ.get("PYTHONPATH")]))
    done = subprocess.run(  # the command is a constant
        [sys.executable, "-c", _SEARCH, order],
        cwd=ROOT, env=os.environ | {"PYTHONPATH": paths}, capture_output=True, text=True, check=False,
    )  # fmt: skip
    if done.returncode:
        return Stop(CRASH, None, 0, f"the process ends with code {done.returncode}: {done.stderr[-200:]}")
    return Stop(**json.loads(done.stdout.splitlines()[-1]))


class Source:
    """A copy of the package without any bug. So the user can edit the source during a measurement."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._baseline: dict[int, Stop] = {}
        shutil.copytree(ROOT / "reference" / "tautolog", folder / "tautolog")

    def _without_bug(self, seed: int) -> Stop:
        if seed not in self._baseline:
            self._baseline[seed] = search(self._folder, seed, BASELINE_SECONDS, seeds=1)
        return self._baseline[seed]

    def measure(self, bug: Bug, first: int, seconds: float) -> Measurement:
        """Search for one bug from the seed `first` on."""
        if not bug.file:
            return self._find(self._folder, first, seconds, [bug.name])
        with TemporaryDirectory(prefix="tautolog-bug-") as folder:
            problem = inject(bug, shutil.copytree(self._folder / "tautolog", Path(folder, "tautolog")))
            if problem is not None:
                return Measurement(SKIPPED, math.inf, problem)
            return self._find(Path(folder), first, seconds, [])

    def _find(self, source: Path, first: int, seconds: float, without: Sequence[str]) -> Measurement:
        seed, spent, status = first, 0.0, MISSED
        notes: dict[str, str] = {}  # the first run of each kind is enough
        for _ in range(MOST_STOPS):
            stop = search(source, seed, seconds - spent, without)
            spent += stop.seconds
            if stop.seed is None:
                return Measurement(CRASH, math.inf, stop.reason, list(notes.values()))
            if stop.ending == TIME_OVER:
                seed = stop.seed
                break
            baseline = self._without_bug(stop.seed)
            if baseline.ending != HOLDS:
                notes[str(stop.seed)] = f"seed {stop.seed} does not hold without the bug either: {baseline.reason}"
            elif stop.ending == VIOLATED:
                return Measurement(FOUND, spent, f"seed {stop.seed}: {stop.reason}", list(notes.values()))
            else:
                status = stop.ending
                notes.setdefault(stop.ending, f"seed {stop.seed}, after {spent:.1f} s, {stop.ending}: {stop.reason}")
            seed = stop.seed + 1
        return Measurement(status, math.inf, f"no violation in {seed - first} seeds", list(notes.values()))


def _options() -> tuple[argparse.Namespace, list[Bug]]:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.fresh_bugs", description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument(
        "words", nargs="*", metavar="SET.toml | NAME", help="the set, then names of bugs (default: all)"
    )
    parser.add_argument("--known", action="store_true", help="measure the known bugs instead of a set")
    parser.add_argument("--seconds", type=float, help="processor time for each bug (default: 60; with --known: 120)")
    parser.add_argument("--jobs", type=int, default=1, help="bugs at the same time (default: 1)")
    parser.add_argument("--first-seed", type=int, default=0, metavar="SEED", help="the first seed (default: 0)")
    options = parser.parse_intermixed_args()
    if options.seconds is None:
        options.seconds = 120 if options.known else 60
    if not 0 < options.seconds < math.inf or options.jobs < 1 or options.first_seed < 0:
        parser.error("--seconds and --jobs must be positive, and --first-seed must not be negative")
    if options.known:
        bugs, names = [Bug(str(name)) for name in Protection], options.words
    elif not options.words:
        parser.error("name a set, or use --known")
    else:
        path, *names = options.words
        try:
            bugs = read_set(Path(path))
        except (OSError, ValueError) as error:
            parser.error(f"{path}: {error}")
    unknown = set(names) - {bug.name for bug in bugs}
    if unknown:
        parser.error(f"there is no bug {min(unknown)}; the names are: {', '.join(bug.name for bug in bugs)}")
    return options, [bug for bug in bugs if not names or bug.name in names]


def main() -> int:
    options, bugs = _options()
    width = max(len(bug.name) for bug in bugs)
    results = []
    with TemporaryDirectory(prefix="tautolog-bugs-") as folder, ThreadPoolExecutor(options.jobs) as pool:
        measure = partial(Source(Path(folder)).measure, first=options.first_seed, seconds=options.seconds)
        for bug, result in zip(bugs, pool.map(measure, bugs), strict=True):
            status = f"{result.seconds:7.1f} s" if result.status == FOUND else result.status
            print(f"{bug.name:{width}}  {status}  {result.text}")
            harm = [f"harm: {bug.harm}"] if bug.harm and result.status not in {FOUND, SKIPPED} else []
            for note in (*result.notes, *harm):
                print(f"    {note}")
            sys.stdout.flush()
            results.append(result)
    times = [result.seconds for result in results if result.status != SKIPPED]
    others = Counter(result.status for result in results if result.status not in {FOUND, MISSED})
    print("; ".join([rate(times), *(f"{status}: {number}" for status, number in others.items())]))
    found = sum(result.status == FOUND for result in results)
    return 0 if times and found >= (0.88 if options.known else 0.9) * len(times) else 1


if __name__ == "__main__":
    sys.exit(main())
