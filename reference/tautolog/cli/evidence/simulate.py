"""`tautolog simulate`: run the broker and its clients in the simulator and check each run."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Generator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from tautolog.cli import option_types, printing
from tautolog.cli.errors import Usage
from tautolog.cli.evidence.runs import FALLBACK, make_folder

if TYPE_CHECKING:
    from tautolog.campaign.run import Result

_RANGE = re.compile(r"([0-9]{1,99})(?:\.\.([0-9]{1,99}))?", re.ASCII)
_DASK = re.compile(r"dask://.+:[0-9]+", re.ASCII)
_MOST = 2**63 - 1


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.option(
    "--seeds",
    metavar="A..B",
    help="Seeds to run, from A to B; or one seed.  [default: 0..9; with --without: 0..9999; with --minutes: unlimited]",
)
@click.option(
    "--minutes",
    metavar="N",
    type=option_types.Amount("minutes", 0, min_open=True),
    help="Run seeds for this many minutes. The output shows how to reproduce the runs.",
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
    help="Workload and faults. 'list' prints the common profiles.  [default: default; with --minutes or --without: swarm]",
)
@click.option(
    "--fsync",
    type=click.Choice(["always", "interval", "never"]),
    help="When the broker syncs data to its disk. Without 'always', only some profiles inject power cuts.  [default: "
    "always; in swarm, each seed chooses]",
)
@click.option(
    "--without",
    multiple=True,
    metavar="FIX",
    help="Disable the broker's protection against a known bug, and stop when a run triggers the bug. 'list' prints all protections.",
)
@click.option(
    "--trace",
    metavar="DIR",
    type=option_types.Path(path_type=Path),
    help="Write each run as a trace of model events to DIR/SEED-MODEL.jsonl. 'tautolog conform' checks these files.",
)
@click.option("--coverage", is_flag=True, help="List the parts of the broker that no run reached.")
@click.option("--doublecheck", is_flag=True, help="Run each seed in two processes, and compare the runs.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
def simulate(
    *,
    seeds: str | None,
    minutes: float | None,
    out: Path | None,
    jobs: int,
    executor: str | None,
    profile: str | None,
    fsync: str | None,
    without: tuple[str, ...],
    trace: Path | None,
    coverage: bool,
    doublecheck: bool,
    as_json: bool,
) -> int:
    """Run the broker in the simulator, inject faults, and check the result.

    The seed determines the clients, settings and faults, so the same seed and Tautolog version give the same run. At the end of a run,
    the faults stop, the clients finish, all records are read again, and the checkers give a verdict.

    To look for bugs, use `--profile swarm --minutes 10`. Ctrl-C or SIGTERM ends a campaign early, and prints its totals.

    Exit codes: 0 all seeds hold, 1 one is violated, 2 one is unknown, a worker was killed, or no run has shown the bug
    of --without, 74 the disk is full, 130 interrupted, and all completed seeds hold.
    """
    from tautolog.campaign.coverage import measured
    from tautolog.campaign.profiles import PROFILES, RECOMMENDED
    from tautolog.campaign.run import run_seed
    from tautolog.cli.evidence.campaigns import Campaign, Report
    from tautolog.net.server.node import Fsync

    if "list" in without:
        _print_list(_protections(), as_json=as_json)
        return 0
    _check_protections(without)
    profile = profile or _default_profile(without, timed=minutes is not None, traced=trace is not None)
    if profile == "list":
        _print_list({name: PROFILES[name].text for name in (PROFILES if as_json else RECOMMENDED)}, as_json=as_json)
        return 0
    if profile not in PROFILES:
        usual = ", ".join(RECOMMENDED)
        raise Usage(
            f"--profile {profile}: there is no such profile; choose one of {usual}, or see '--profile list --json'"
        )
    if fsync is not None and PROFILES[profile].fsync not in {None, fsync}:
        raise Usage(f"--fsync {fsync}: the profile {profile} always runs with --fsync {PROFILES[profile].fsync}")
    dask = dask_address(executor, is_alone=jobs == 1 and not doublecheck, others="--jobs and --doublecheck")
    if seeds is not None:
        wanted = _range(seeds)
    else:
        wanted = range(sys.maxsize if minutes is not None else 10_000 if without else 10)
    if minutes is not None and len(wanted) == 1:
        raise Usage(f"--minutes: --seeds {seeds} is only one seed; give a range A..B, or leave out --seeds")
    if trace is not None:
        make_folder(trace, "--trace")
    if out is not None:
        make_folder(out)
    policy = None if fsync is None else Fsync(fsync)
    run = partial(run_seed, profile=PROFILES[profile], fsync=policy, without=without, traced=trace is not None)
    campaign = Campaign(PROFILES[profile], wanted, minutes, fsync, without)
    report = Report(campaign, jobs=jobs, out=out, trace=trace, coverage=coverage, as_json=as_json)
    results = _results(wanted, partial(measured, run) if coverage else run, jobs, dask, twice=doublecheck)
    with closing(results):
        return report.follow(results)


def dask_address(executor: str | None, *, is_alone: bool, others: str) -> str | None:
    """The address of the scheduler in `--executor`. It must be given without the `others`."""
    if executor is not None and not (_DASK.fullmatch(executor) and is_alone):
        raise Usage(f"--executor {executor}: expected dask://HOST:PORT, without {others}")
    return executor and executor.removeprefix("dask://")


def _print_list(texts: dict[str, str], *, as_json: bool) -> None:
    if as_json:
        printing.json_line(texts)
        return
    for name, text in texts.items():
        printing.line(f"{name}: {text}")


def _protections() -> dict[str, str]:
    from tautolog.core.runtime.protections import Protection
    from tautolog_spec.bugs import find_bug

    titles = {}
    for name in Protection:
        bug = find_bug(name)
        assert bug is not None
        titles[str(name)] = bug.title
    return titles


def _check_protections(without: tuple[str, ...]) -> None:
    from tautolog.core.runtime.protections import Protection
    from tautolog_spec.bugs import find_bug

    for name in without:
        bug = find_bug(name)
        if name not in Protection.__members__:
            problem = "there is no such fix" if bug is None else "this fix can be disabled only in the models"
            raise Usage(f"--without {name}: {problem}; '--without list' prints the broker's protections")


def _default_profile(without: tuple[str, ...], *, timed: bool, traced: bool) -> str:
    """A search for bugs uses `swarm`. Its traces follow only stored records, so a traced search uses the clients of the known bug's plan."""
    from tautolog.campaign.plans import known_bug

    if (without or timed) and not traced:
        return "swarm"
    for plan in map(known_bug, without):
        if plan is not None and plan.workload["profile"] not in {"default", "cluster", "swarm"}:
            return str(plan.workload["profile"])
    return "cluster" if without else "default"


def _range(text: str) -> range:
    match = _RANGE.fullmatch(text)
    if match is None:
        raise Usage(f"--seeds {text:.60}: expected A..B, as in 0..99")
    first = int(match[1])
    last = first if match[2] is None else int(match[2])
    if last < first:
        raise Usage(f"--seeds {text}: the last seed is smaller than the first")
    if last > _MOST:
        raise Usage(f"--seeds {text}: seeds go up to {_MOST}")
    if last - first >= sys.maxsize:
        raise Usage(f"--seeds {text}: a campaign has at most {sys.maxsize} seeds")
    return range(first, last + 1)


def _results(
    seeds: range, run: Callable[[int], Result], jobs: int, dask: str | None, *, twice: bool
) -> Generator[Result, None, None]:
    from tautolog.campaign.dask_cluster import ClusterError
    from tautolog.campaign.executor import run_seeds, run_seeds_twice

    if twice:
        yield from run_seeds_twice(seeds, run, jobs)
        return
    try:
        yield from run_seeds(seeds, run, jobs, dask)
    except ClusterError as error:
        raise Usage(f"--executor dask://{dask}: {error}") from error
