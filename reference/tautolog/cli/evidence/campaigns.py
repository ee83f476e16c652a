"""Follows the campaign of `tautolog simulate`: shows its progress, ends it, and prints its failures and its totals."""

from __future__ import annotations

import signal
import sys
import time
from collections import Counter
from collections.abc import Callable, Generator, Iterator
from concurrent.futures import BrokenExecutor
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import Any

import attrs

from tautolog.campaign import executor
from tautolog.campaign.coverage import Coverage, FileCoverage, counts_statements
from tautolog.campaign.profiles import Profile
from tautolog.campaign.run import Result
from tautolog.cli import printing
from tautolog.cli.errors import UNKNOWN, VIOLATED
from tautolog.cli.evidence import runs
from tautolog.cli.printing import count
from tautolog.common.extras import how_to_install
from tautolog.core.runtime.situations import Situation
from tautolog.invariants.model_reports import ModelReport, combined, reports_as_json
from tautolog_checkers import Outcome

VERDICTS = ("holds", "unknown", "violated")
"""The names of the outcomes, from the best to the worst."""
INTERRUPTED = 130
MOST_LINES = 100
"""A campaign with more seeds, or with a time limit, prints no line for a run that holds."""
MOST_FAILURES = 5
"""A long campaign prints only this many failures, because one bug can cause hundreds. It saves all failures."""
PROGRESS_SECONDS = 60
"""The time between two lines of progress, if there is no terminal for a bar."""
LEAST_COVERED = 10
LEAST_SHRINK_SECONDS = 10
"""A failure that is found at the end of `--minutes` still gets this time, because the first steps remove the most."""
LEAST_TIE_SECONDS = 10


@attrs.frozen
class Campaign:
    """The arguments that decide the runs. The time decides only how many of the seeds run."""

    profile: Profile
    seeds: range
    minutes: float | None
    fsync: str | None
    without: tuple[str, ...]

    @property
    def is_long(self) -> bool:
        """Whether one line for each seed would be too much."""
        return self.minutes is not None or len(self.seeds) > MOST_LINES

    def command(self, length: int) -> str | None:
        """The command that repeats the first `length` runs. None if there are none."""
        if not length:
            return None
        options = [f"--profile {self.profile.name}", f"--seeds {self.seeds[0]}..{self.seeds[length - 1]}"]
        options += [f"--fsync {self.fsync}"] if self.fsync else []
        return " ".join(["tautolog simulate", *options, *(f"--without {name}" for name in self.without)])


class Totals:
    """Counts the results of a campaign."""

    def __init__(self) -> None:
        self._began = time.perf_counter()
        self.seconds = 0.0
        """The time up to the last result, or to the end of its shrinking."""
        self.worst = 0
        self.verdicts: Counter[int] = Counter()
        self.virtual_ms = 0
        self.faults: Counter[str] = Counter()
        self.reached: Counter[str] = Counter()
        self.models: dict[str, ModelReport] = {}
        """What each model has checked in the runs that are not violated."""

    def add_time(self) -> None:
        """Count the time up to now."""
        self.seconds = time.perf_counter() - self._began

    def add(self, result: Result) -> None:
        self.add_time()
        self.worst = max(self.worst, result.outcome)
        self.verdicts[result.outcome] += 1
        self.virtual_ms += result.virtual_ms
        self.faults.update(result.faults)
        self.reached.update(result.reached)
        if result.outcome is not Outcome.VIOLATED:
            for model, report in result.models.items():
                self.models[model] = combined([self.models.get(model, ModelReport()), report])

    @property
    def seeds(self) -> int:
        """The number of results."""
        return self.verdicts.total()

    @property
    def outcomes(self) -> str:
        """How many seeds have each verdict."""
        if not self.seeds:
            return "no seed has finished"
        if self.seeds == 1 and self.worst:
            return f"1 of 1 seed is {VERDICTS[self.worst]}"
        holding = self.verdicts[Outcome.HOLDS]
        others = [
            f", {number} {'is' if number == 1 else 'are'} {outcome}"
            for outcome in (Outcome.UNKNOWN, Outcome.VIOLATED)
            if (number := self.verdicts[outcome])
        ]
        return f"{holding} of {count(self.seeds, 'seed')} {'holds' if holding == 1 else 'hold'}{''.join(others)}"

    def __str__(self) -> str:
        speed = f"{self.seeds / max(self.seconds, 0.001):.2g} seeds/s"
        size = f"; {self.virtual_ms / 1000:.0f} simulated seconds in {self.seconds:.1f} s, {speed}"
        return self.outcomes + (size if self.seeds else "")

    def as_json(self) -> dict[str, Any]:
        """The totals for `--json`."""
        return {
            "verdict": VERDICTS[self.worst] if self.seeds else "unknown",
            **{name: self.verdicts[number] for number, name in enumerate(VERDICTS)},
            "seconds": round(self.seconds, 3),
            "virtual_ms": self.virtual_ms,
            "faults": dict(self.faults.most_common()),
            "situations": {name: self.reached[name] for name in Situation},
            "models": reports_as_json(self.models),
        }

    def print(self, *, missed: bool) -> None:
        """Print the totals. With `missed`, name the situations that no run has reached."""
        printing.line(str(self))
        runs.print_models(self.models)
        if self.seeds <= 1:  # its own line has the faults, and one run cannot reach much
            return
        for title, counts in (("faults", self.faults), ("rare situations", self.reached)):
            if counts:
                printing.line(f"{title}: {', '.join(f'{name} {number}' for name, number in counts.most_common())}")
        if missed and (names := [name for name in Situation if not self.reached[name]]):
            printing.line(f"not reached: {', '.join(names)}")


@contextmanager
def _sigterm_as_ctrl_c() -> Iterator[None]:
    """`timeout`, CI systems and containers end a command with SIGTERM, and their users need the totals, too."""
    before = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, before)


class Report:
    """Saves and prints the results of one campaign. `jobs` processes make its first failure smaller."""

    def __init__(
        self, campaign: Campaign, *, jobs: int, out: Path | None, trace: Path | None, coverage: bool, as_json: bool
    ) -> None:
        self._campaign = campaign
        self._jobs = jobs
        self._out = out
        self._trace = trace
        self._coverage = Coverage(features=campaign.profile.swarm) if coverage else None
        self._as_json = as_json
        self._totals = Totals()
        self._entries: list[dict[str, Any]] = []
        self._interrupted = False
        self._running: list[int] = []
        self._error: str | None = None

    def follow(self, results: Generator[Result, None, None]) -> int:
        """Take results until the seeds or the time are over, until Ctrl-C, or until an error. Return the exit code."""
        totals, minutes = self._totals, self._campaign.minutes
        try:
            with _sigterm_as_ctrl_c():
                for result in self._with_progress(results):
                    self._take(result, results)
                    if minutes is not None and totals.seconds >= 60 * minutes:
                        break
        except KeyboardInterrupt:
            self._interrupted = True
            if running := self._running:
                seeds = f"{'seeds' if running[1:] else 'seed'} {', '.join(map(str, running))}"
                printing.line(f"interrupted while running {seeds}", err=True)
        except BrokenExecutor:
            self._error = "a worker process was killed, perhaps because it needed too much memory"
            if rest := self._campaign.seeds[totals.seeds :]:
                self._error += f"; seed {rest[0]} is the first without a result"
            self._print_end()
            printing.problem(self._error)
            return VIOLATED if totals.verdicts[Outcome.VIOLATED] else UNKNOWN
        except Exception as error:
            self._error = str(error)
            if totals.seeds:  # a full disk or a crash in one seed must not lose the results of the others
                self._print_end()
            raise
        results.close()
        self._print_end()
        return INTERRUPTED if self._interrupted and not totals.worst else (0, 2, 1)[self._worst]

    @property
    def _worst(self) -> int:
        """Brokers without a protection have a bug, so a campaign that has missed it does not hold."""
        is_in_doubt = self._error is not None or bool(self._campaign.without)
        return max(self._totals.worst, Outcome.UNKNOWN if is_in_doubt else Outcome.HOLDS)

    def _with_progress(self, results: Iterator[Result]) -> Iterator[Result]:
        """Yield the results and count them. A terminal gets a progress bar, and the log of a long campaign gets lines."""
        from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn

        totals, seeds, minutes = self._totals, len(self._campaign.seeds), self._campaign.minutes
        counted = [MofNCompleteColumn()] if minutes is None else []
        columns = (BarColumn(), *counted, TimeRemainingColumn(), TextColumn("{task.description}"))
        console = printing.console(stderr=True)
        shown = sys.stderr.isatty() and console.is_interactive and seeds > 1
        bar = Progress(*columns, console=console, transient=True, auto_refresh=False)
        task = bar.add_task("", total=seeds if minutes is None else 60 * minutes)
        printed = 0.0
        while True:
            if not shown and self._campaign.is_long and totals.seconds >= printed + PROGRESS_SECONDS:
                printed = totals.seconds
                printing.line(f"after {totals.seconds:.0f} s, {totals.outcomes}", err=True)
            with bar if shown else nullcontext():  # the bar is erased before the caller prints
                result = self._next(results)
            if result is None:
                return
            totals.add(result)
            bar.update(task, completed=totals.seeds if minutes is None else totals.seconds, description=totals.outcomes)
            yield result

    def _next(self, results: Iterator[Result]) -> Result | None:
        try:
            return next(results, None)
        except KeyboardInterrupt as error:
            awaited = list(self._campaign.seeds[self._totals.seeds :][:1])
            self._running = error.running if isinstance(error, executor.Interrupted) else awaited
            raise

    def _take(self, result: Result, results: Generator[Result, None, None]) -> None:
        if self._coverage is not None:
            self._coverage.add(result)
        files: dict[str, Path] = {}
        try:
            files = runs.keep(result, self._out)  # before the shrinking, so that even kill -9 does not lose a failure
            if self._trace is not None:
                runs.write_traces(result, self._trace)
            # only the first failure is made smaller, because this takes time
            if result.outcome is Outcome.VIOLATED and self._totals.verdicts[Outcome.VIOLATED] == 1:
                smaller: list[Result] = []
                try:
                    self._shrink(result, results, smaller.append)
                finally:  # Ctrl-C keeps the smallest plan so far
                    self._totals.add_time()
                    if smaller:
                        files, result = runs.keep(smaller[-1], self._out), smaller[-1]
        finally:  # if the files cannot be saved, the seed is all that the user has
            self._show(result, files)

    def _shrink(
        self, result: Result, results: Generator[Result, None, None], progress: Callable[[Result], None]
    ) -> None:
        if self._campaign.without:
            results.close()  # the campaign ends here, and the shrinking needs the cores
            if not self._as_json:
                printing.line(f"found after {self._totals.seconds:.1f} s")
        seconds = float(executor.SHRINK_SECONDS)
        if (minutes := self._campaign.minutes) is not None:
            seconds = min(seconds, max(60 * minutes - self._totals.seconds, LEAST_SHRINK_SECONDS))

        def found(smaller: Result) -> None:
            nonlocal result
            if smaller is result:
                printing.line("  still looking for a smaller plan", err=True)
                return
            result = smaller
            progress(smaller)
            printing.line(f"  smaller: {_size(smaller)}", err=True)

        printing.line(
            f"seed {result.seed} is violated with {_size(result)}; shrinking it for up to {seconds:.0f} s", err=True
        )
        end = time.monotonic() + seconds
        executor.smaller(result, self._jobs, found, seconds)
        if (tied := executor.tied(result, max(end - time.monotonic(), LEAST_TIE_SECONDS))) is not result:
            progress(tied)
            printing.line(
                "  the plan now injects its faults at events instead of fixed times, because more seeds fail that way",
                err=True,
            )

    def _failures(self) -> int:
        return self._totals.seeds - self._totals.verdicts[Outcome.HOLDS]

    def _show(self, result: Result, files: dict[str, Path]) -> None:
        if self._as_json:
            self._entries.append(runs.fields(result, files) | {"replay": result.replay})
        elif not self._campaign.is_long or (result.outcome and self._failures() <= MOST_FAILURES):
            runs.print_result(result, files)

    def _print_end(self) -> None:
        if self._as_json:
            printing.json_line(self._json())
        else:
            self._print_totals()

    def _json(self) -> dict[str, Any]:
        return {
            **self._totals.as_json(),
            **({"verdict": VERDICTS[self._worst]} if self._worst else {}),
            "interrupted": self._interrupted,
            "running": self._running,
            "error": self._error,
            "repeat": self._campaign.command(self._totals.seeds),
            **({} if self._coverage is None else {"coverage": _coverage_as_json(self._coverage)}),
            "seeds": self._entries,
        }

    def _print_totals(self) -> None:
        campaign, totals = self._campaign, self._totals
        if campaign.is_long and self._failures() > MOST_FAILURES:
            more = count(self._failures() - MOST_FAILURES, "more failure")
            printing.line(f"{more}: see {self._out or runs.FALLBACK}")
        totals.print(missed=self._coverage is None)
        if self._coverage is not None and totals.seeds:
            _print_coverage(self._coverage)
        if totals.seeds and (campaign.minutes is not None or self._interrupted or self._error is not None):
            printing.line(f"repeat: {campaign.command(totals.seeds)}")
        if not totals.verdicts[Outcome.VIOLATED]:
            for name in campaign.without:
                printing.line(f"no run reproduced the bug; `tautolog replay {name}` shows it, or names its test")


def _size(result: Result) -> str:
    work = result.plan.workload
    parts = [count(len(result.plan.faults), "fault"), count(len(work.get("clients", ())), "client")]
    parts += [count(len(work["features"]), "feature")] if "features" in work else []
    return f"{', '.join(parts)} and {count(result.events, 'event')}"


def _statements(files: list[FileCoverage]) -> tuple[int, int]:
    """The number of statements that have run, and of all statements."""
    total = sum(one.statements for one in files)
    return total - sum(len(one.missing) for one in files), total


def _coverage_as_json(coverage: Coverage) -> dict[str, Any]:
    files, statements = coverage.files(), None
    if files is not None:
        run, total = _statements(files)
        statements = {"run": run, "total": total, "files": [one._asdict() for one in files if one.missing]}
    return {
        "not_reached": coverage.missed(),
        "preconditions": dict(coverage.preconditions),
        "paths": dict(coverage.paths),
        "statements": statements,
    }


def _print_checks(checks: list[str], missed: list[str]) -> None:
    """There are hundreds of checks, and their names are only places."""
    total, missing = (Counter(name.partition(":")[0] for name in names) for names in (checks, missed))
    reached = f"{len(checks) - len(missed)} of {len(checks)}"
    printing.line(f"  checks: {reached} (--json lists the others); the files that miss the most:")
    for file, number in missing.most_common(LEAST_COVERED):
        printing.line(f"    {file}: {total[file] - number} of {total[file]}")


def _print_coverage(coverage: Coverage) -> None:

    printing.line("coverage:")
    for kind, missed in coverage.missed().items():
        if kind == "checks" and len(missed) > LEAST_COVERED:
            _print_checks(coverage.all[kind], missed)
            continue
        total = len(coverage.all[kind])
        names = f"; not reached: {', '.join(missed)}" if missed else ""
        printing.line(f"  {kind}: {total - len(missed)} of {total}{names}")
    for request in ("fetch", "produce"):
        short, long = coverage.paths[f"short {request}"], coverage.paths[f"long {request}"]
        printing.line(f"  short path of {request}: {short} of {short + long} requests")
    files = coverage.files()
    if files is None:
        advice = "install it on the workers, too" if counts_statements() else how_to_install("coverage")
        printing.line(f"  statements: counting them needs coverage.py; {advice}")
        return
    run, total = _statements(files)
    printing.line(
        f"  statements of core: {run} of {total} ({1000 * run // total / 10} %); the files that miss the most:"
    )
    for one in files[:LEAST_COVERED]:
        printing.line(f"    {one.file}: {one.statements - len(one.missing)} of {one.statements}")
