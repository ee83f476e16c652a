"""`tautolog demo`: a run with a killed broker, its measurements, the verdict of the checkers and a picture."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import TYPE_CHECKING

import click

from tautolog.cli import option_types, printing
from tautolog.cli.errors import BUG, USAGE, Usage
from tautolog.cli.printing import count
from tautolog.client import library as client_library
from tautolog.demo.breaks import BREAKS

if TYPE_CHECKING:
    from rich.console import Console

    from tautolog.demo.run import Measurements
    from tautolog_checkers import Verdict

EPILOG = "Names for --break: " + "; ".join(f"{name} ({what})" for name, what in BREAKS.items()) + "."


@click.command(epilog=EPILOG)
@click.option(
    "--out",
    type=option_types.Path(path_type=Path),
    default=Path("tautolog-demo"),
    show_default=True,
    help="Output directory.",
)
@click.option("--brokers", type=click.IntRange(1, 9), help="Number of brokers.  [default: 3, or 1 with --break]")
@click.option("--break", "defect", metavar="NAME", help="Inject a bug into the broker. The verdict becomes 'violated'.")
def demo(*, out: Path, brokers: int | None, defect: str | None) -> int:
    """Kill a broker under load, then check that nothing is lost.

    A producer sends 6000 orders to a topic with six partitions on three brokers. Three workers process them. Halfway through, the demo
    kills the leader of the first partition with kill -9, and later restarts it. Finally, the checkers analyse the history of all client
    calls and give a verdict.

    Exit codes: 0 holds, 1 violated, 2 unknown.
    """
    if defect is not None and defect not in BREAKS:
        raise Usage(f"--break {defect}: there is no such defect; choose one of {', '.join(BREAKS)}")
    if defect is not None and brokers is not None and brokers > 1:
        raise Usage("--break adds a defect to a single broker: leave out --brokers")
    client_library.require()
    console = printing.console()
    measured = _run(out, brokers or (3 if defect is None else 1), defect, console)
    from tautolog_checkers import check_history
    from tautolog_checkers.history.jsonl import read_jsonl
    from tautolog_checkers.report.page import write_page

    history = read_jsonl(measured.history)
    verdict = check_history(history, ignore_times=True)  # the lines are in order, even if the clock was set back
    page = measured.history.with_suffix(".html")
    write_page(page, history, verdict, "tautolog demo")
    _print_table(console, measured, verdict)
    _print_verdict(console, verdict, _command(out, brokers, defect))
    console.print(f"history: {measured.history}", soft_wrap=True)
    console.print(f"picture: {page}", soft_wrap=True)
    return verdict.exit_code


def _command(out: Path, brokers: int | None, defect: str | None) -> str:
    """Return the command that runs the same demo again."""
    folder = "" if out == Path("tautolog-demo") else f" --out {shlex.quote(str(out))}"
    cluster = "" if brokers is None else f" --brokers {brokers}"
    return "tautolog demo" + folder + cluster + ("" if defect is None else f" --break {defect}")


def _run(out: Path, brokers: int, defect: str | None, console: Console) -> Measurements:
    from tautolog.local.process import StartError

    try:
        from tautolog.demo.run import ForeignFolderError, run
    except ImportError as error:
        raise Usage(str(error)) from None
    try:
        if not console.is_terminal:
            printed: list[str] = []

            def show(line: str, _: float) -> None:
                if not line[0].isdigit() and line not in printed:
                    printed.append(line)
                    console.print(line)

            return run(out, show, defect, brokers)
        from rich.progress import BarColumn, Progress, TextColumn

        with Progress(BarColumn(), TextColumn("{task.description}"), console=console, transient=True) as bar:
            task = bar.add_task("", total=1.0)
            return run(out, lambda line, done: bar.update(task, description=line, completed=done), defect, brokers)
    except StartError as error:
        printing.problem(str(error))
        raise click.exceptions.Exit(BUG) from None
    except ForeignFolderError as error:
        raise Usage(f"--out: {error}") from None
    except NotADirectoryError as error:
        printing.problem(f"--out {out}: {error.strerror}; name a folder")
        raise click.exceptions.Exit(USAGE) from None


def _print_table(console: Console, measured: Measurements, verdict: Verdict) -> None:
    from rich.table import Table

    from tautolog_checkers.guarantees import DAMAGE

    table = Table(show_header=False, box=None, pad_edge=False)
    unknown = f", {measured.unknown} unknown" if measured.unknown else ""
    table.add_row("acknowledged", count(measured.acknowledged, "order") + unknown)
    table.add_row("processed", count(measured.processed, "order"))
    for row, classes in DAMAGE.items():  # one record can show several classes, so the largest number is printed
        table.add_row(row, str(max(verdict.anomalies.get(name, 0) for name in classes)))
    restart = f"the restart took {measured.restart_seconds:.2f} s"
    table.add_row("unavailable", f"{measured.unavailable_seconds:.2f} s after kill -9 ({restart})")
    console.print(table)


def _print_verdict(console: Console, verdict: Verdict, command: str) -> None:
    from tautolog_checkers.guarantees import broken_guarantee

    color = {"holds": "green", "violated": "red"}.get(str(verdict.outcome), "yellow")
    console.print(
        printing.styled("verdict: ", (str(verdict.outcome), f"bold {color}"), f" ({verdict.reason})"), soft_wrap=True
    )
    guarantee = broken_guarantee(verdict)
    if guarantee is not None:
        console.print(f"broken guarantee: {guarantee}", soft_wrap=True)
        found = ", ".join(f"{name} {verdict.anomalies[name]}" for name in verdict.forbidden)
        console.print(f"anomalies: {found}", soft_wrap=True)
        console.print(f"run it again: {command}", soft_wrap=True)
