"""Turns results into tables of Markdown, for the terminal and for the docs. A table has each of its rows, also one without a result."""

from __future__ import annotations

import statistics
from collections.abc import Callable, Iterator, Mapping, Sequence

from tools.markdown import table

from benchmarks.brokers.results import Result
from benchmarks.brokers.rows import Row
from benchmarks.framework import OURS
from tautolog.experiments.systems.harness import Sample, Series, Spread, leaders

NOT_MEASURED = "not measured"
COLD = " †"
Results = Mapping[str, Result]


def shown(figure: float) -> str:
    """Three digits, because the fourth differs between runs."""
    short = float(f"{figure:.3g}")
    return f"{short:,.0f}" if short >= 100 else f"{short:g}"


def _measured(rows: Sequence[Row], results: Results) -> Iterator[tuple[Row, str, Series]]:
    for row in rows:
        for name, series in results[row.name].measured.items() if row.name in results else ():
            yield row, name, series


def _cell(series: Series | None, figure: str) -> str:
    if series is None:
        return NOT_MEASURED
    if series.error is not None:
        return "failed"
    median, low, high = map(shown, series.spread(figure))
    return f"{median} ({low}–{high}){COLD if series.steady is False else ''}"


def _verdict(measured: Mapping[str, Series], columns: Sequence[str], figure: str) -> list[str]:
    """The ratio of the first column to the second, and the best system. A lead needs ranges that part, and a tie narrow ones.

    A system that was not warm yet is compared with nothing.
    """
    spreads = {name: series.spread(figure) for name, series in measured.items()}
    if len(spreads) < 2 or any(series.steady is False for series in measured.values()):
        return ["", ""]
    ratio = ""
    if all(name in spreads for name in columns[:2]):
        ratio = f"{spreads[columns[0]].median / spreads[columns[1]].median:.2f}"
    best = leaders(spreads, figure)
    return [ratio, "unclear" if best is None else "tie" if len(best) == len(spreads) else ", ".join(best)]


def figures(rows: Sequence[Row], results: Results) -> str:
    """The median and the range of each figure, and why a system failed."""
    found = [results[row.name] for row in rows if row.name in results]
    columns = list(dict.fromkeys(name for result in found for name in result.series)) or [OURS]
    heads = {1: [], 2: ["ratio", "better"]}.get(len(columns), ["best"])
    lines, failures = [], []
    for row in rows:
        result = results.get(row.name)
        series, measured = (result.series, result.measured) if result else ({}, {})
        for number, figure in enumerate(row.figures):
            cells = [_cell(series.get(name), figure) for name in columns]
            verdict = _verdict(measured, columns, figure)[2 - len(heads) :]
            lines.append([*(("", "") if number else (f"`{row.name}`", row.title)), figure, *cells, *verdict])
        failures += [f"- `{row.name}`, {name}: {one.error}" for name, one in series.items() if one.error is not None]
    memory = [largest_memory_mb(rows, results, name) for name in columns]
    if any(memory):
        cells = [shown(megabytes) if megabytes else NOT_MEASURED for megabytes in memory]
        lines.append(["", "largest memory of all processes in these rows", "MB", *cells, *[""] * len(heads)])
    return "\n\n".join(filter(None, [table(["row", "load", "unit", *columns, *heads], lines), "\n".join(failures)]))


def largest_memory_mb(rows: Sequence[Row], results: Results, system: str) -> float:
    found = (series for _, name, series in _measured(rows, results) if name == system)
    return max((turn.memory_mb for series in found for turn in series.turns), default=0.0)


def costs(rows: Sequence[Row], results: Results) -> str:
    """The medians of the processor time for an amount of work, and the largest memory."""

    def cost(series: Series, amount: Callable[[Sample], float]) -> list[str]:
        if not all(map(amount, series.turns)):
            return ["", ""]
        server = Spread.of([turn.server_s / amount(turn) for turn in series.turns])
        client = Spread.of([turn.client_s / amount(turn) for turn in series.turns])
        return [shown(server.median), shown(client.median)]

    lines = [
        [
            f"`{row.name}`",
            name,
            *cost(series, lambda turn: turn.work.payload_bytes / 1e9),
            *cost(series, lambda turn: turn.work.requests / 1e6),
            *(f"{cores:.2f}" for cores in (_cores(series, "server_s"), _cores(series, "client_s"))),
            shown(max(turn.memory_mb for turn in series.turns)),
        ]
        for row, name, series in _measured(rows, results)
        if series.turns[0].work.records
    ]
    heads = [f"{who}, {unit}" for unit in ("s/GB", "s/M requests", "cores") for who in ("broker", "client")]
    return table(["row", "system", *heads, "memory, MB"], lines) or f"{NOT_MEASURED.capitalize()}."


def _cores(series: Series, field: str) -> float:
    return sum(getattr(turn, field) for turn in series.turns) / sum(turn.seconds for turn in series.turns)


def warm_ups(rows: Sequence[Row], results: Results) -> str:
    """How each system with a compiler became warm, and how busy the compiler was in the measured turns."""
    lines = []
    for row, _, series in _measured(rows, results):
        if series.steady is not None:
            found = [shown(turn.figure(row.figures[0])) for turn in series.warm_up]
            course = [found[0], "…", *found[-3:]] if len(found) > 4 else found
            measured = [shown(turn.figure(row.figures[0])) for turn in series.turns]
            cells = [len(found), " → ".join(course), " → ".join(measured), f"{_cores(series, 'compiler_s'):.2f}"]
            lines.append([f"`{row.name}`", row.figures[0], *cells, "yes" if series.steady else "no"])
    heads = ["row", "unit", "warm-up turns", "their figures", "measured turns", "compiler, cores", "steady"]
    return table(heads, lines) or f"{NOT_MEASURED.capitalize()}."


def conditions(rows: Sequence[Row], results: Results) -> str:
    """When, where and how the rows were measured. Rows of one run share a line."""
    runs: dict[tuple[str, ...], list[Row]] = {}
    for row in rows:
        if result := results.get(row.name):
            key = result.date, result.machine_text, result.versions.get(OURS, "")
            runs.setdefault((*key, f"{result.seconds:g}"), []).append(row)
    lines = []
    for (date, machine, _, seconds), members in runs.items():
        versions = {name: version for row in members for name, version in results[row.name].versions.items()}
        turns = [turn for _, _, series in _measured(members, results) for turn in series.turns]
        rounds = min(max(len(one.turns) for one in results[row.name].series.values()) for row in members)
        others = statistics.median([turn.other_s / turn.seconds for turn in turns] or [0])
        which = "" if len(runs) == 1 else ", ".join(f"`{row.name}`" for row in members) + ": "
        lines.append(
            f"- {which}{date}, {machine}. {', '.join(f'{name} {version}' for name, version in versions.items())}. "
            f"Measured with `--rounds {rounds} --seconds {seconds}`. Other programs used {others:.2f} cores in the median turn."
        )
    return "\n".join(lines) or f"{NOT_MEASURED.capitalize()}."
