"""Turns results into tables of Markdown, for the terminal and for the docs. A table has each of its rows, also one without a result."""

from __future__ import annotations

import statistics
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial

from tools.markdown import table

from benchmarks.brokers.columns import BARE_LOOP
from benchmarks.brokers.results import Result
from benchmarks.brokers.rows import QUEUES, Row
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


def _cell(all_series: Mapping[str, Series], name: str, figure: str) -> str:
    series = all_series.get(name)
    if series is None:
        return "" if all_series else NOT_MEASURED
    if series.error is not None:
        return "failed"
    median, low, high = map(shown, series.spread(figure))
    return f"{median} ({low}–{high}){COLD if series.steady is False else ''}"


def _spreads(measured: Mapping[str, Series], names: Sequence[str], figure: str) -> dict[str, Spread] | None:
    """None if one of these systems has no figure. A system that was not warm yet is compared with nothing."""
    if any(name not in measured or measured[name].steady is False for name in names):
        return None
    return {name: measured[name].spread(figure) for name in names}


def _ratio(measured: Mapping[str, Series], first: str, other: str, figure: str) -> str:
    """The median of one system divided by that of another. A lead needs ranges that part, and a tie narrow ones."""
    spreads = _spreads(measured, [first, other], figure)
    if spreads is None:
        return ""
    ratio = f"{spreads[first].median / spreads[other].median:.2f}"
    best = leaders(spreads, figure)
    if best is None:
        return f"{ratio}, unclear"
    return f"{ratio}, tie" if len(best) == 2 else ratio


def _best(measured: Mapping[str, Series], figure: str) -> str:
    spreads = _spreads(measured, list(measured), figure)
    if spreads is None or len(spreads) < 2:
        return ""
    best = leaders(spreads, figure)
    if best is None:
        return "unclear"
    return "tie" if len(best) == len(spreads) else "; ".join(best)


def figures(rows: Sequence[Row], results: Results) -> str:
    """The median and the range of each figure, and why a system failed.

    Each broker after the first has its ratio. The table of queues names the best system instead.
    """
    measured_results = [results[row.name] for row in rows if row.name in results]
    names = list(dict.fromkeys(name for result in measured_results for name in result.series)) or [OURS]
    names.sort(key=lambda name: name == BARE_LOOP)
    names_best = len(names) > 1 and all(row.table == QUEUES for row in rows)
    compared = [] if names_best else [name for name in names[1:] if name != BARE_LOOP]

    def line(cell: Callable[[str], str], ratio: Callable[[str], str], best: str) -> list[str]:
        cells = []
        for name in names:
            cells.append(cell(name))
            if name in compared:
                cells.append(ratio(name))
        return [*cells, best] if names_best else cells

    lines, failures = [], []
    for row in rows:
        result = results.get(row.name)
        series, measured = (result.series, result.measured) if result else ({}, {})
        for number, figure in enumerate(row.figures):
            cell = partial(_cell, series, figure=figure)
            ratio = partial(_ratio, measured, names[0], figure=figure)
            title = ("", "") if number else (f"`{row.name}`", row.title)
            lines.append([*title, figure, *line(cell, ratio, _best(measured, figure))])
        failures += [f"- `{row.name}`, {name}: {one.error}" for name, one in series.items() if one.error is not None]
    memory = {name: largest_memory_mb(rows, results, name) for name in names}
    if any(memory.values()):
        cells = line(lambda name: shown(memory[name]) if memory[name] else "", lambda _: "", "")
        lines.append(["", "largest memory of all processes in these rows", "MB", *cells])
    heads = ["row", "load", "unit", *line(str, lambda _: "ratio", "best")]
    return "\n\n".join(filter(None, [table(heads, lines), "\n".join(failures)]))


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
        sync_ms = statistics.median(results[row.name].sync_ms for row in members)
        which = "" if len(runs) == 1 else ", ".join(f"`{row.name}`" for row in members) + ": "
        lines.append(
            f"- {which}{date}, {machine}. {', '.join(f'{name} {version}' for name, version in versions.items())}. "
            f"Measured with `--rounds {rounds} --seconds {seconds}`. Other programs used {others:.2f} cores in the median turn. "
            f"The disk needed {sync_ms:.2f} ms to append a record and sync it."
        )
    return "\n".join(lines) or f"{NOT_MEASURED.capitalize()}."
