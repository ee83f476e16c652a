"""`tautolog simulate`: run the broker and its clients in the simulator and check each run."""

from __future__ import annotations

import os
import re
import shlex
import sys
import time
from collections import Counter
from collections.abc import Callable, Generator, Iterator
from contextlib import closing, nullcontext
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from tautolog.cli import option_types, printing
from tautolog.cli.errors import Usage
from tautolog.cli.printing import count

if TYPE_CHECKING:
    from tautolog.campaign.run import Result

FALLBACK = "tautolog-simulation"
"""The folder for runs that do not hold, if the user gave none."""

VERDICTS = ("holds", "unknown", "violated")
"""The names of the outcomes, from the best to the worst."""

_RANGE = re.compile(r"([0-9]+)(?:\.\.([0-9]+))?", re.ASCII)
_DASK = re.compile(r"dask://.+:[0-9]+", re.ASCII)
_MOST = 2**63 - 1


class Totals:
    """Counts the results of a campaign."""

    def __init__(self) -> None:
        self._began = time.perf_counter()
        self.seconds = 0.0
        """The time up to the last result."""
        self.worst = 0
        self.verdicts: Counter[int] = Counter()
        self.virtual_ms = 0
        self.faults: Counter[str] = Counter()
        self.reached: Counter[str] = Counter()

    def add(self, result: Result) -> None:
        """Count one result."""
        self.seconds = time.perf_counter() - self._began
        self.worst = max(self.worst, result.outcome)
        self.verdicts[result.outcome] += 1
        self.virtual_ms += result.virtual_ms
        self.faults.update(result.faults)
        self.reached.update(result.reached)

    @property
    def speed(self) -> str:
        """How fast the campaign is."""
        seeds = self.verdicts.total() / max(self.seconds, 0.001)
        return f"{self.virtual_ms / 1000:.0f} simulated seconds in {self.seconds:.1f} s, {seeds:.2g} seeds/s"

    def as_json(self) -> dict[str, Any]:
        """The totals for `--json`."""
        from tautolog.core.situations import Situation

        return {
            "verdict": VERDICTS[self.worst],
            **{name: self.verdicts[number] for number, name in enumerate(VERDICTS)},
            "seconds": round(self.seconds, 3),
            "virtual_ms": self.virtual_ms,
            "faults": dict(self.faults.most_common()),
            "situations": {name: self.reached[name] for name in Situation},
        }

    def print(self) -> None:
        """Print the totals."""
        from tautolog.core.situations import Situation

        seeds = self.verdicts.total()
        found = [f"{self.verdicts[number]} {name}" for number, name in enumerate(VERDICTS) if self.verdicts[number]]
        printing.line(f"{count(seeds, 'seed')}: {', '.join(found)}; {self.speed}")
        if seeds == 1:  # its own line has the faults, and one run cannot reach much
            return
        if self.faults:
            printing.line(f"faults: {', '.join(f'{name} {number}' for name, number in self.faults.most_common())}")
        missed = [name for name in Situation if not self.reached[name]]
        if self.reached:
            printing.line(
                f"rare situations: {', '.join(f'{name} {number}' for name, number in self.reached.most_common())}"
            )
        if missed:
            printing.line(f"not reached: {', '.join(missed)}")


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.option(
    "--seeds",
    metavar="A..B",
    help="Seeds to run, from A to B; or one seed.  [default: 0..9; with --without: 0..9999]",
)
@click.option(
    "--out",
    metavar="DIR",
    type=option_types.Path(path_type=Path),
    help=f"Write each history to DIR/SEED.jsonl.  [default: only runs that do not hold, to {FALLBACK}]",
)
@click.option("--jobs", type=click.IntRange(1, 1024), default=1, show_default=True, help="Number of processes.")
@click.option("--executor", metavar="dask://HOST:PORT", help="Run the seeds on the workers of this Dask scheduler.")
@click.option(
    "--profile",
    metavar="NAME",
    help="Workload and faults. 'list' prints all profiles.  [default: default; with --without: one that can show the bug]",
)
@click.option(
    "--fsync",
    type=click.Choice(["always", "interval", "never"]),
    default="always",
    show_default=True,
    help="When the broker syncs data to its disk. Without 'always', only some profiles cut the power.",
)
@click.option(
    "--without",
    multiple=True,
    metavar="FIX",
    help="Switch off the broker's protection against a known bug, and stop when a run shows the bug. 'list' prints all.",
)
@click.option(
    "--trace",
    metavar="DIR",
    type=option_types.Path(path_type=Path),
    help="Write what happened as events of the models, to DIR/SEED-MODEL.jsonl. 'tautolog conform' checks these files.",
)
@click.option("--doublecheck", is_flag=True, help="Run each seed in two processes, and compare the runs.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
def simulate(
    *,
    seeds: str | None,
    out: Path | None,
    jobs: int,
    executor: str | None,
    profile: str | None,
    fsync: str,
    without: tuple[str, ...],
    trace: Path | None,
    doublecheck: bool,
    as_json: bool,
) -> int:
    """Run the broker in a simulator that adds faults, and check the result.

    The seed decides the clients, the settings and the faults. The same seed always gives the same run. At the end the faults
    stop, the clients finish, everything is read once more, and the checkers decide.

    Exit codes: 0 all seeds hold, 1 one is violated, 2 one is unknown.
    """
    from tautolog.campaign.profiles import PROFILES
    from tautolog.campaign.run import run_seed
    from tautolog.net.node import Fsync

    if "list" in without:
        _list_protections()
        return 0
    _check_protections(without)
    profile = profile or _default_profile(without)
    if profile == "list":
        for known in PROFILES.values():
            printing.line(f"{known.name}: {known.text}")
        return 0
    if profile not in PROFILES:
        raise Usage(f"--profile {profile}: there is no such profile; choose one of {', '.join(PROFILES)}")
    if executor is not None and (not _DASK.fullmatch(executor) or jobs > 1 or doublecheck):
        raise Usage(f"--executor {executor}: expected dask://HOST:PORT, without --jobs and --doublecheck")
    wanted = _range(seeds or ("0..9999" if without else "0..9"))
    if out is not None:
        _make(out)
    if trace is not None:
        if not PROFILES[profile].traceable:
            raise Usage(f"--trace: the profile {profile} has steps that traces cannot describe; choose another one")
        _make(trace, "--trace")
    run = partial(run_seed, profile=PROFILES[profile], fsync=Fsync(fsync), without=without, traced=trace is not None)
    with closing(_results(wanted, run, jobs, executor, twice=doublecheck)) as results:
        return _report(results, len(wanted), jobs=jobs, without=without, out=out, trace=trace, as_json=as_json)


def _report(
    results: Generator[Result, None, None],
    seeds: int,
    *,
    jobs: int,
    without: tuple[str, ...],
    out: Path | None,
    trace: Path | None,
    as_json: bool,
) -> int:
    """Save and print the results and their totals. Return the exit code."""
    from tautolog.campaign.executor import smaller
    from tautolog_checkers import Outcome

    totals = Totals()
    entries: list[dict[str, Any]] = []
    for found in _with_progress(results, seeds, totals):
        for model, content in found.traces.items():
            assert trace is not None
            _write(trace / f"{found.seed}-{model}.jsonl", content)
        first = found.outcome is Outcome.VIOLATED and totals.verdicts[Outcome.VIOLATED] == 1
        if first and without:
            results.close()  # the campaign ends here, and the shrinking needs the cores
            if not as_json:
                printing.line(f"found after {totals.seconds:.1f} s")
        if first and sys.stderr.isatty():
            printing.line(f"seed {found.seed} is violated; making its plan smaller takes at most two minutes", err=True)
        result = smaller(found, jobs) if first else found  # the others stay as they are, because this takes time
        files = _keep(result, out)
        entries.append(fields(result, files) | {"replay": result.replay})
        if not as_json:
            print_result(result, files)
    if as_json:
        printing.json_line({**totals.as_json(), "seeds": entries})
    else:
        totals.print()
        if not totals.verdicts[Outcome.VIOLATED]:
            for name in without:
                printing.line(f"no run shows the bug; `tautolog replay {name}` runs faults that show it")
    return (0, 2, 1)[totals.worst]


def _list_protections() -> None:
    from tautolog.core.protections import Protection
    from tautolog_spec.bugs import find_bug

    for name in Protection:
        bug = find_bug(name)
        assert bug is not None
        printing.line(f"{name}: {bug.title}")


def _check_protections(without: tuple[str, ...]) -> None:
    from tautolog.core.protections import Protection
    from tautolog_spec.bugs import find_bug

    for name in without:
        bug = find_bug(name)
        if name not in Protection.__members__:
            problem = "there is no such fix" if bug is None else "only the models can switch off this fix"
            raise Usage(f"--without {name}: {problem}; '--without list' prints those of the broker")


def _default_profile(without: tuple[str, ...]) -> str:
    """The profile whose clients can meet the bug. The plan of the known bug has such clients."""
    from tautolog.campaign.plans import known_bug

    for plan in map(known_bug, without):
        if plan is not None and plan.workload["profile"] not in {"default", "cluster"}:
            return str(plan.workload["profile"])
    return "cluster" if without else "default"


def _range(text: str) -> range:
    match = _RANGE.fullmatch(text)
    if match is None:
        raise Usage(f"--seeds {text}: expected A..B, as in 0..99")
    first = int(match[1])
    last = first if match[2] is None else int(match[2])
    if last < first:
        raise Usage(f"--seeds {text}: the last seed is smaller than the first")
    if last > _MOST:
        raise Usage(f"--seeds {text}: seeds go up to {_MOST}")
    if last - first >= sys.maxsize:
        raise Usage(f"--seeds {text}: a campaign has at most {sys.maxsize} seeds")
    return range(first, last + 1)


def _make(folder: Path, option: str = "--out") -> None:
    try:
        folder.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise Usage(f"{option} {folder}: {os.strerror(error.errno or 0)}") from error


def _keep(result: Result, out: Path | None) -> dict[str, Path]:
    """Write the history if the user gave `--out`. If the run does not hold, also write its plan and a page.

    Return the path of each kind of file.
    """
    if out is None and not result.outcome:
        return {}
    folder = out or Path(FALLBACK)
    if out is None:
        _make(folder)
    path = folder / f"{result.seed}.jsonl"
    _write(path, result.history)
    if not result.outcome:
        return {"history": path}
    from tautolog_checkers.history.jsonl import read_lines
    from tautolog_checkers.history.problems import Problems
    from tautolog_checkers.report.page import render_page

    picture, plan = path.with_suffix(".html"), path.with_suffix(".json")
    _write(plan, result.plan.text().encode())
    history = read_lines(result.history, Problems(str(path), lenient=True))
    _write(picture, render_page(history, result.verdict, f"seed {result.seed}, {result.profile}").encode())
    return {"history": path, "picture": picture, "plan": plan}


def _write(path: Path, content: bytes) -> None:
    try:
        path.write_bytes(content)
    except OSError as error:
        raise Usage(f"{path}: {os.strerror(error.errno or 0)}") from error


def _results(
    seeds: range, run: Callable[[int], Result], jobs: int, executor: str | None, *, twice: bool
) -> Generator[Result, None, None]:
    from tautolog.campaign.dask_cluster import ClusterError
    from tautolog.campaign.executor import run_seeds, run_seeds_twice

    if twice:
        yield from run_seeds_twice(seeds, run, jobs)
        return
    dask = None if executor is None else executor.removeprefix("dask://")
    try:
        yield from run_seeds(seeds, run, jobs, dask)
    except ClusterError as error:
        raise Usage(f"--executor {executor}: {error}") from error


def _with_progress(results: Iterator[Result], seeds: int, totals: Totals) -> Iterator[Result]:
    """Yield the results and count them, with a progress bar on a terminal."""
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn

    columns = (BarColumn(), MofNCompleteColumn(), TimeRemainingColumn(), TextColumn("{task.description}"))
    console = printing.console(stderr=True)
    shown = sys.stderr.isatty() and console.is_interactive and seeds > 1
    bar = Progress(*columns, console=console, transient=True, auto_refresh=False)
    task = bar.add_task("", total=seeds)
    while True:
        with bar if shown else nullcontext():  # the bar is erased before the caller prints
            result = next(results, None)
        if result is None:
            return
        totals.add(result)
        bar.update(task, advance=1, description=totals.speed)
        yield result


def fields(result: Result, files: dict[str, Path]) -> dict[str, Any]:
    """The result of a run for `--json`. `files` has the path of each kind of file."""
    return {
        "seed": result.seed,
        "verdict": str(result.outcome),
        "reason": result.verdict.reason,
        "digest": result.digest,
        "profile": result.profile,
        "fsync": result.fsync,
        "without": list(result.plan.without),
        "operations": result.verdict.operations,
        "events": result.events,
        "steps": result.steps,
        "virtual_ms": result.virtual_ms,
        "faults": result.faults,
        "situations": list(result.reached),
        "anomalies": result.verdict.anomalies,
        **{kind: str(files[kind]) if kind in files else None for kind in ("history", "picture", "plan")},
    }


def print_result(result: Result, files: dict[str, Path]) -> None:
    """Print the result of a run. `files` has the path of each kind of file."""
    from tautolog_checkers.guarantees import broken_guarantee

    faults = ", ".join(f"{name} {count}" for name, count in result.faults.items()) or "no faults"
    size = f"{result.verdict.operations} operations in {result.virtual_ms / 1000:.1f} simulated seconds"
    printing.line(f"seed {result.seed}: {result.outcome} {result.digest} ({size}; {faults})")
    if result.outcome:
        guarantee = broken_guarantee(result.verdict)
        if guarantee is not None:
            printing.line(f"  broken guarantee: {guarantee}")
        printing.line(f"  {'found' if result.outcome == 2 else 'unknown'}: {result.verdict.reason}")
        for kind, path in files.items():
            printing.line(f"  {kind}: {path}")
        if "plan" in files:
            printing.line(f"  replay: tautolog replay {shlex.quote(str(files['plan']))}")
