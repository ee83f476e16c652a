"""`tautolog experiment`: answer a question about message queues with measurements."""

from __future__ import annotations

import os
from collections.abc import Sequence
from html import escape
from pathlib import Path
from typing import TYPE_CHECKING

import click
from click.core import ParameterSource

from tautolog.cli import option_types, printing
from tautolog.cli.errors import BUG, Usage
from tautolog.cli.interrupts import sigterm_as_ctrl_c
from tautolog.client import library as client_library
from tautolog.common.extras import how_to_install
from tautolog_files.outputs import HTML

if TYPE_CHECKING:
    from tautolog.experiments.experiment import Experiment, Row, Settings

STYLE = """body { max-width: 900px; margin: 2rem auto; padding: 0 1rem; } h1 { margin-bottom: 1rem; } h2 { font-size: 17px; }
table { border-collapse: collapse; font-size: 13px; } .wide { overflow-x: auto; } td { white-space: nowrap; }
td, th { padding: 3px 14px 3px 0; text-align: left; vertical-align: bottom; border-bottom: 1px solid var(--line); }
.number { text-align: right; font-variant-numeric: tabular-nums; }"""
BODY = """<h1>{title}</h1>
{chart}
<h2>What follows</h2>
<ul>{advice}</ul>
<h2>All results</h2>
<div class="wide"><table>{table}</table></div>
<p>Made by <code>{command}</code></p>"""


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("name")
@click.option("--set", "chosen", multiple=True, metavar="SETTING=VALUE", help="Measure this value only.")
@click.option("--seed", type=click.IntRange(0, 2**63 - 1), default=0, show_default=True, help="Seed of the simulation.")
@click.option(
    "--tcp", is_flag=True, help="Use real processes on this machine, not the simulator. Takes up to two minutes."
)
@click.option("--html", type=option_types.Output(HTML), metavar="OUT", help="Write a page with a chart to this file.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
def experiment(*, name: str, chosen: tuple[str, ...], seed: int, tcp: bool, html: Path | None, as_json: bool) -> int:
    """Answer a question about message queues with measurements.

    \b
    broker-crash       A broker crashes under load: what is lost?
    burst              Producers send five times the normal volume: how long to catch up?
    cut-off-consumer   A consumer is cut off: when does another one take over?
    systems            How fast are the message queues that are installed on this machine?

    'systems' starts real servers. The others run in the simulator: the same seed and version give the same result. In the table, 'any'
    means that the setting does not affect the result.
    """  # noqa: D301  # click keeps the lines of a paragraph that begins with this character
    from tautolog.experiments.catalog import EXPERIMENTS
    from tautolog.experiments.experiment import Impossible

    if name not in EXPERIMENTS:
        raise Usage(f"{name}: there is no such experiment; choose one of {', '.join(EXPERIMENTS)}")
    found = EXPERIMENTS[name]
    if tcp and found.measure_all is None:
        client_library.require()
        try:
            from tautolog.experiments.catalog import WITH_PROCESSES
        except ModuleNotFoundError as error:
            raise Usage(f"--tcp needs {error.name}: {how_to_install('worker')}") from None
        found = WITH_PROCESSES[name]
    simulated = found.measure_all is None
    if not simulated and click.get_current_context().get_parameter_source("seed") is not ParameterSource.DEFAULT:
        raise Usage(f"--seed {seed}: real processes have no seed; leave out --seed{' or --tcp' if tcp else ''}")
    try:
        combinations = found.combinations(_pairs(chosen))
    except Impossible as error:
        raise Usage(f"--set {error}") from None
    if html is not None and not html.parent.is_dir():
        raise Usage(f"--html {html}: there is no folder {html.parent}")
    with sigterm_as_ctrl_c():  # the servers that it has started end with it
        rows = _measure(found, seed, combinations)
    if html is not None:
        how = [f"--seed {seed}"] * simulated + ["--tcp"] * tcp
        command = " ".join(["tautolog experiment", name, *how, *(f"--set '{one}'" for one in chosen)])
        _write(html, _page(found, rows, command))
    if as_json:
        printing.json_line({"rows": rows})
    else:
        _print(found, rows)
    return 0


def _measure(found: Experiment, seed: int, combinations: Sequence[Settings]) -> list[Row]:
    """Run the experiment, with a progress bar on a terminal."""
    from rich.progress import track

    from tautolog.local.process import StartError

    console = printing.console(stderr=True)
    rows = found.run(seed, combinations)
    try:
        return list(
            track(rows, "", len(combinations), console=console, transient=True, disable=not console.is_terminal)
        )
    except (StartError, TimeoutError) as error:
        printing.problem(str(error))
        raise click.exceptions.Exit(BUG) from None


def _pairs(chosen: tuple[str, ...]) -> dict[str, str]:
    pairs = {}
    for text in chosen:
        name, equals, value = text.partition("=")
        if not equals:
            raise Usage(f"--set {text}: expected SETTING=VALUE")
        pairs[name] = value
    return pairs


def _cells(found: Experiment, rows: Sequence[Row]) -> tuple[list[str], list[list[str]]]:
    """Return the header and the lines of the table. Lines with equal results are merged."""
    from tautolog.experiments.experiment import merged, spelled

    names = [*found.axes, *found.columns]
    lines = [
        [found.none if row[name] is None else spelled(row[name]) for name in names] for row in merged(rows, found.axes)
    ]
    return [found.columns.get(name, name) for name in names], lines


def _print(found: Experiment, rows: Sequence[Row]) -> None:
    from rich.table import Table

    console = printing.console()
    headline, lines = _cells(found, rows)
    if not console.is_terminal:
        console.width = 200
    table = Table(title=found.title, title_justify="left", title_style="bold", box=None, pad_edge=False)
    for number, column in enumerate(headline):
        table.add_column(column, justify="right" if number >= len(found.axes) else "left")
    for line in lines:
        table.add_row(*line)
    console.print(table)
    console.print()
    for sentence in found.advise(rows):
        console.print(f"- {sentence}", soft_wrap=True)


def _page(found: Experiment, rows: Sequence[Row], command: str) -> str:
    from tautolog_checkers.report.shell import document

    headline, lines = _cells(found, rows)

    def row(kind: str, texts: Sequence[str]) -> str:
        classes = [""] * len(found.axes) + [' class="number"'] * len(found.columns)
        cells = (f"<{kind}{name}>{escape(text)}</{kind}>" for name, text in zip(classes, texts, strict=True))
        return f"<tr>{''.join(cells)}</tr>"

    body = BODY.format(
        title=escape(found.title),
        chart=found.draw(rows),
        advice="".join(f"<li>{escape(sentence)}</li>" for sentence in found.advise(rows)),
        table="".join([row("th", headline), *(row("td", line) for line in lines)]),
        command=escape(command),
    )
    return document(found.title, body, STYLE)


def _write(path: Path, text: str) -> None:
    try:
        path.write_text(text, encoding="utf-8")
    except OSError as error:
        raise Usage(f"--html {path}: {os.strerror(error.errno or 0)}") from error
