"""Tries mutants on the tests of `make test`, in a copy of the repository whose compiled files have their switches.

The tests are collected once. They all run without a mutant, which shows in which tests each mutant would differ. Then
each mutant gets a fork that runs those tests, the near and cheap ones first, until one fails. A failure or a hang
counts only if the same tests pass in the same order without the mutant. A changed digest does not count, because it
says only that a run has taken another course.

A mutant is off while modules are collected, so one that differs only then is never noticed.
"""

from __future__ import annotations

import ast
import json
import multiprocessing
import os
import re
import shutil
import subprocess
import sys
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import pytest

from benchmarks.bugs import switches
from benchmarks.bugs.forked_tests import HANGS, ForkedTests, Outcome
from benchmarks.bugs.forking import Fate, Result
from benchmarks.bugs.mutants import Mutant
from benchmarks.bugs.sets import ROOT

SELECTION = ("-m", "not slow and not apache_kafka", "--ignore=tests/project", "--hypothesis-profile=unshrunk")
"""The arguments of pytest. The tests of the project's rules check no behaviour."""
_FIRST_RUN_SECONDS = 600
_SOURCE_FOLDERS = ("reference", "spec", "checkers", "files", ".")
_ORDER_FILE, _RESULTS_FILE = "order.json", "results.json"


class Order(NamedTuple):
    """What the process in the copy must do. `files` has the file of each mutant, and `seconds` applies to each one."""

    files: Mapping[str, str]
    seconds: float
    jobs: int
    is_control: bool
    selection: Sequence[str] = SELECTION
    hang_seconds: float = 15
    """With a mutant, a test hangs if it needs this much more than five times its usual time."""


class Measurement(NamedTuple):
    """`left_out` has the tests that fail without a mutant."""

    results: dict[str, Result]
    tests: int
    left_out: list[str]


def measure(trees: Mapping[Path, ast.Module], mutants: Sequence[Mutant], order: Order) -> Measurement:
    """Measure in a new process. The user can edit the source meanwhile."""
    with TemporaryDirectory(prefix="mutants-") as name:
        folder = Path(name).resolve()
        copy = folder / "copy"
        _copy_repository(copy)
        changed = {copy / file: trees[ROOT / file] for file in set(order.files.values())}
        switches.write_compiled(changed, mutants)
        (folder / _ORDER_FILE).write_text(json.dumps(order), encoding="utf-8")
        variables = {
            "PYTHONPATH": os.pathsep.join(str(copy / source) for source in _SOURCE_FOLDERS),
            "PYTHONPYCACHEPREFIX": "",
            "PYTHONDONTWRITEBYTECODE": "",
            "TMPDIR": str(folder),
        }
        command = [sys.executable, "-m", __name__, str(folder)]
        ended = subprocess.run(
            command, cwd=copy, env=os.environ | variables, stdout=subprocess.PIPE, text=True, check=False
        )
        if not (folder / _RESULTS_FILE).exists():
            raise SystemExit(f"the tests could not run:\n{ended.stdout[-4000:]}")
        results, tests, left_out = json.loads((folder / _RESULTS_FILE).read_text(encoding="utf-8"))
    return Measurement({name: Result(Fate(fate), why) for name, (fate, why) in results.items()}, tests, left_out)


def _copy_repository(copy: Path) -> None:
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    for name in subprocess.check_output(command, cwd=ROOT, text=True).split("\0"):
        if (ROOT / name).is_file():
            (copy / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / name, copy / name)


class _Trials:
    """The runs of one session. Each job has a fork of this object."""

    current: _Trials

    def __init__(self, items: Sequence[pytest.Item], order: Order) -> None:
        self.forks = ForkedTests(items, list(order.files))
        self.usual: dict[int, Outcome] = {}
        """The outcome of each test without a mutant."""
        self._ids = [item.nodeid for item in items]
        self._files = [item.nodeid.partition("::")[0] for item in items]
        self._order = order

    def measure(self) -> Measurement:
        _Trials.current = self
        jobs, context = self._order.jobs, multiprocessing.get_context("fork")
        numbers = {file: number for number, file in enumerate(dict.fromkeys(self._files))}
        shares = defaultdict(list)
        for test, file in enumerate(self._files):
            shares[numbers[file] % jobs].append(test)
        with ProcessPoolExecutor(jobs, context) as pool:
            for outcomes in pool.map(_record, shares.values()):
                self.usual |= outcomes
        results = {}
        with ProcessPoolExecutor(jobs, context) as pool:  # its forks know the usual outcomes
            for name, result in zip(self._order.files, pool.map(_try, self._order.files), strict=True):
                results[name] = result
                print(f"{len(results)} of {len(self._order.files)}: {name} {result.fate}", file=sys.stderr)
        left_out = [self._ids[test] for test, outcome in self.usual.items() if outcome.failure]
        return Measurement(results, len(self._ids), left_out)

    def record(self, tests: Sequence[int]) -> dict[int, Outcome]:
        outcomes: list[Outcome] = []
        while left := tests[len(outcomes) :]:
            outcomes += self.forks.run(dict.fromkeys(left, _FIRST_RUN_SECONDS))
        return dict(zip(tests, outcomes, strict=True))

    def try_mutant(self, name: str) -> Result:
        reaching = [test for test, usual in self.usual.items() if name in usual.reached and not usual.failure]
        differing = [test for test in reaching if self.usual[test].reached[name]]
        if not differing:
            return Result(Fate.NEVER_DIFFERS if reaching else Fate.NOT_REACHED)
        left = chosen = self._choose(differing, self._order.files[name])
        while left:
            limits = {test: self._order.hang_seconds + 5 * self.usual[test].seconds for test in left}
            outcomes = self.forks.run(limits, None if self._order.is_control else name)
            ran, left = left[: len(outcomes)], left[len(outcomes) :]
            failure, test_id = outcomes[-1].failure, self._ids[ran[-1]]
            if failure and "digest" not in test_id + failure:
                control = self.forks.run({test: limits[test] for test in ran})
                if not control[-1].failure:
                    return Result(Fate.NOTICED, f"{test_id} hangs" if failure == HANGS else test_id)
        return Result(Fate.UNNOTICED if len(chosen) == len(differing) else Fate.OUT_OF_TIME)

    def _choose(self, tests: Sequence[int], source: str) -> list[int]:
        """As many as fit into the time of a mutant. The tests of one file are alike, so its later ones rank lower."""
        earlier: Counter[str] = Counter()
        costs = {}
        for test in tests:
            file = self._files[test]
            shared_words = len(_words(file) & _words(source))
            costs[test] = max(self.usual[test].seconds, 0.02) * (1 + earlier[file] / 10) / 4**shared_words
            earlier[file] += 1
        chosen = []
        seconds = 0.0
        for test in sorted(tests, key=costs.__getitem__):
            if seconds < self._order.seconds:
                chosen.append(test)
                seconds += self.usual[test].seconds
        return chosen


def _record(tests: Sequence[int]) -> dict[int, Outcome]:
    return _Trials.current.record(tests)


def _try(name: str) -> Result:
    return _Trials.current.try_mutant(name)


def _words(path: str) -> set[str]:
    return {word.removesuffix("s") for word in re.findall(r"[a-z]{3,}", path)}


class _Plugin:
    """Replaces pytest's loop over the tests."""

    def __init__(self, order: Order, results: Path) -> None:
        self._order = order
        self._results = results

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed or not session.items:
            pytest.exit("the collection has failed, or has found no test", 2)
        trials = _Trials(session.items, self._order)
        session.config.pluginmanager.register(trials.forks)
        self._results.write_text(json.dumps(trials.measure()), encoding="utf-8")
        return True


def _main(folder: Path) -> int:
    order = Order(*json.loads((folder / _ORDER_FILE).read_text(encoding="utf-8")))
    return pytest.main(["--tb=short", *order.selection], [_Plugin(order, folder / _RESULTS_FILE)])


if __name__ == "__main__":
    sys.exit(_main(Path(sys.argv[1])))
