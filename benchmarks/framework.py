"""What the benchmarks share: their options, the choice of rows, the rounds, the table, and the JSON file.

Servers are compared by `tautolog.experiments.systems.harness`; `Table` is for work in this process.

A figure is the median of its rounds. The systems of a comparison take turns in changing order, so that a machine whose speed changes
favours none. A ratio is Tautolog's figure divided by that of a peer in the same run.
"""

from __future__ import annotations

import argparse
import cProfile
import json
import os
import platform
import pstats
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

OURS = "Tautolog"
TITLE_WIDTH = 60


class Row(NamedTuple):
    """One load. `titles` has the name and the title, with the unit, of each line that it fills; most fill one."""

    titles: Mapping[str, str]
    measure: Callable[..., Any]


def positive(kind: type) -> Callable[[str], Any]:
    """The type of an option that must be more than 0."""

    def number(text: str) -> Any:
        if not (value := kind(text)) > 0:
            raise argparse.ArgumentTypeError(f"{text} is not more than 0")
        return value

    return number


class CommandLine(argparse.ArgumentParser):
    """The options of every benchmark. With `seconds`, it has a length of each load, too."""

    def __init__(self, module: str, description: str, *, rounds: int = 3, seconds: float | None = None) -> None:
        super().__init__(f"python -m {module}", None, description, formatter_class=argparse.RawDescriptionHelpFormatter)
        self.add_argument("--only", nargs="*", metavar="ROW", default=[], help="these rows: a name, or part of a title")
        self.add_argument("--rounds", type=positive(int), default=rounds, help="rounds of each row (%(default)s)")
        if seconds is not None:
            self.add_argument("--seconds", type=positive(float), default=seconds, help="of one load (%(default)s)")
        self.add_argument("--json", type=Path, metavar="FILE", help="write the figure of every round")

    def add_profile(self) -> None:
        """Add `--profile`, for a benchmark that calls `profile`."""
        self.add_argument("--profile", action="store_true", help="show where the time goes, once for each")

    def choose(self, rows: Sequence[Row], only: Sequence[str]) -> list[Row]:
        """Return the rows that `--only` names, by default all."""
        wanted = []
        for word in only:
            named = [row for row in rows if word in row.titles]
            found = named or [row for row in rows if any(word in title for title in row.titles.values())]
            if not found:
                names = ", ".join(name for row in rows for name in row.titles)
                self.error(f"--only {word}: there is no such row; the names are: {names}")
            wanted += found
        return [row for row in rows if row in wanted or not only]


class Table:
    """Prints each line as soon as it is measured. `peers` are the columns that get a ratio. `about` goes into the JSON file."""

    def __init__(
        self, options: argparse.Namespace, columns: Sequence[str], peers: Sequence[str] = (), **about: object
    ) -> None:
        self._options = options
        self._columns = columns
        self._peers = [peer for peer in peers if peer in columns]
        self._figures: dict[str, dict[str, Sequence[float]]] = {}
        machine = {"system": platform.platform(), "python": platform.python_version(), "processors": os.cpu_count()}
        self._document = {"machine": machine, **about, "figures": self._figures}
        self._heads = [*columns, *(f"ratio to {peer}" if len(self._peers) > 1 else "ratio" for peer in self._peers)]
        self._save()  # a wrong path must fail before the measurement
        self._print("", self._heads)

    def compare(self, rows: Sequence[Row], systems: Mapping[str, Any], *arguments: object) -> None:
        """Measure each row with the system of each column.

        `measure(system, *arguments)` returns a figure for each title, or None if the system cannot run the load.
        """
        for row in rows:
            rounds: dict[str, list[tuple[float, ...]]] = {column: [] for column in systems}
            for turn in range(self._options.rounds):
                for column in reversed(systems) if turn % 2 else systems:
                    if (found := row.measure(systems[column], *arguments)) is not None:
                        rounds[column].append(found if isinstance(found, tuple) else (found,))
            for index, (name, title) in enumerate(row.titles.items()):
                self.add(name, title, {column: [one[index] for one in found] for column, found in rounds.items()})

    def describe(self, rows: Sequence[Row], *arguments: object) -> None:
        """Measure rows of one line. `measure(*arguments)` returns a figure for each column."""
        for row in rows:
            found = [row.measure(*arguments) for _ in range(self._options.rounds)]
            rounds = [one if isinstance(one, tuple) else (one,) for one in found]
            ((name, title),) = row.titles.items()
            self.add(name, title, dict(zip(self._columns, zip(*rounds, strict=True), strict=True)))

    def add(self, name: str, title: str, rounds: Mapping[str, Sequence[float]]) -> None:
        """Add a line with the figure of each round, by column."""
        self._figures[name] = {column: found for column, found in rounds.items() if found}
        medians = {column: statistics.median(found) for column, found in self._figures[name].items()}
        cells = [_shown(medians[column]) if column in medians else "-" for column in self._columns]
        ratios = [f"{medians[OURS] / medians[peer]:.2f}x" if medians.get(peer) else "" for peer in self._peers]
        self._print(title, cells + ratios)
        self._save()

    def _print(self, title: str, cells: Sequence[str]) -> None:
        line = "".join(f"  {cell:>{max(12, len(head))}}" for cell, head in zip(cells, self._heads, strict=True))
        print(f"{title:{TITLE_WIDTH}}{line}".rstrip(), flush=True)

    def _save(self) -> None:
        if self._options.json is not None:
            self._options.json.write_text(json.dumps(self._document, indent=1) + "\n", encoding="utf-8")


def _shown(figure: float) -> str:
    return f"{figure:.0f}" if abs(figure) >= 100 else f"{figure:.3g}"


@contextmanager
def scratch(parent: Path | None = None) -> Iterator[Path]:
    """A folder for this block. SIGTERM leaves the block as Ctrl-C does, so that servers are stopped and their data is deleted."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(130))
    with tempfile.TemporaryDirectory(prefix="tautolog-bench-", dir=parent, ignore_cleanup_errors=True) as folder:
        yield Path(folder)


def profile(row: Row, work: Callable[[], object]) -> None:
    """Print the functions in which the work of a row spends most of its time."""
    print("", *row.titles.values(), sep="\n")
    with cProfile.Profile() as profiler:
        work()
    pstats.Stats(profiler).sort_stats("tottime").print_stats(30)


def calls_a_second(call: Callable[[], object], seconds: float) -> float:
    """Repeat a short call for `seconds` of CPU time."""
    count, began = 0, time.process_time()
    while (spent := time.process_time() - began) < seconds or not count:
        calls = min(20, count + 1)  # reading the clock takes as long as some calls
        for _ in range(calls):
            call()
        count += calls
    return count / spent
