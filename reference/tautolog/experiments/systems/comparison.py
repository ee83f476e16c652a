"""Experiment `systems`: measures the message queues on this machine in turn, with the same load.

Each system runs as one process with its data in files. It confirms a message when the operating system has it, and does
not wait for the disk. `loads` has the loads, and `harness` the method. A figure is the median of `PLAN.rounds` turns.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final, NamedTuple

from tautolog.experiments.charts import Bars, draw_bars
from tautolog.experiments.experiment import Experiment, Row, Settings
from tautolog.experiments.systems import loads
from tautolog.experiments.systems.harness import Load, Plan, Series, Spread, compare
from tautolog.experiments.systems.kafka import FOR_MEASUREMENTS, ApacheKafka, Tautolog
from tautolog.experiments.systems.nats import Nats
from tautolog.experiments.systems.rabbitmq import RabbitMQ
from tautolog.experiments.systems.redis import Redis
from tautolog.experiments.systems.system import System

SYSTEM: Final = "system"
SYSTEMS: Final[dict[str, type[System]]] = {kind.name: kind for kind in (Tautolog, ApacheKafka, Redis, RabbitMQ, Nats)}
PLAN: Final = Plan(seconds=1.5, rounds=3, warm_s=45.0)
LOADS: Final[dict[str, tuple[Load, str]]] = {
    "requests_per_s": (loads.requests, "requests/s"),  # first, because many small requests warm Java fastest
    "latency_us": (loads.latency, "p50, µs"),
    "write_mb_per_s": (loads.write, "MB/s"),
    "read_mb_per_s": (loads.read, "MB/s"),
}
"""The load behind each column, and the name of its figure."""


class Figure(NamedTuple):
    """One column: its heading, and which system is the best."""

    title: str
    of_systems: Callable[..., Any]
    skill: str


FIGURES: Final = {
    "write_mb_per_s": Figure("write, MB/s", max, "writing"),
    "read_mb_per_s": Figure("read, MB/s", max, "reading"),
    "requests_per_s": Figure("requests/s", max, "requests with one message"),
    "latency_us": Figure("latency, µs", min, "latency"),
    "memory_mb": Figure("memory, MB", min, "memory"),
}
DETAILS: Final = ("spread_percent", "cpu_s_per_gb", "cpu_s_per_million_requests", "steady")


def run(combinations: Sequence[Settings]) -> Iterator[Row]:
    """Start the systems and measure them in turn. A missing or failing system gets a row with the reason."""
    names = [settings[SYSTEM] for settings in combinations]
    missing = {name: reason for name in names if (reason := SYSTEMS[name].missing())}
    found: dict[str, dict[str, Series]] = {name: {} for name in names}
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory(prefix="tautolog-systems-", ignore_cleanup_errors=True)))
        systems = {}
        for place, name in enumerate(names):
            if name not in missing:
                try:
                    systems[name] = stack.enter_context(_system(SYSTEMS[name], folder / str(place)))
                except OSError as error:
                    missing[name] = str(error)
        for key, (load, figure) in LOADS.items():
            working = {name: system for name, system in systems.items() if name not in missing}
            for name, series in compare(load, figure, working, PLAN).items():
                found[name][key] = series
                if series.error is not None:
                    missing[name] = series.error
    for name in names:
        row: Row = {SYSTEM: name, **dict.fromkeys(("version", *FIGURES, *DETAILS)), "missing": missing.get(name)}
        if name not in missing:
            row |= {"version": SYSTEMS[name].version(), **_summary(found[name])}
        yield row


def _system(kind: type[System], folder: Path) -> System:
    return ApacheKafka(folder, settings=FOR_MEASUREMENTS) if kind is ApacheKafka else kind(folder)


def _summary(found: Mapping[str, Series]) -> Row:
    """The medians of one system. `spread_percent` is the widest range of the turns of a figure, in percent of its median."""
    spreads = {key: found[key].spread(figure) for key, (_, figure) in LOADS.items()}
    per_gb = [1e9 * turn.server_s / turn.work.payload_bytes for turn in found["write_mb_per_s"].turns]
    per_million = [1e6 * turn.server_s / turn.work.requests for turn in found["requests_per_s"].turns]
    return {
        **{key: _rounded(spread.median) for key, spread in spreads.items()},
        "memory_mb": _rounded(max(turn.memory_mb for turn in found["read_mb_per_s"].turns)),
        "spread_percent": round(max(100 * (one.high - one.low) / one.median for one in spreads.values())),
        "cpu_s_per_gb": _rounded(Spread.of(per_gb).median),
        "cpu_s_per_million_requests": _rounded(Spread.of(per_million).median),
        "steady": all(series.steady is not False for series in found.values()),
    }


def _rounded(value: float) -> float | None:
    """Round to two digits, because the third one differs between runs."""
    short = float(f"{value:.2g}")
    return (int(short) if short >= 10 else short) or None


def advise(rows: Sequence[Row]) -> list[str]:
    """Explain whether speed matters for the choice, which system is the best, and what was not measured."""
    measured, shown = _measured(rows)
    advice = []
    if measured:
        slowest = min(measured, key=lambda row: row["write_mb_per_s"])
        advice.append(
            f"{slowest[SYSTEM]} wrote {1000 * slowest['write_mb_per_s']:,.0f} messages of 1 KB a second"
            + (", the others more" if len(measured) > 1 else "")
            + ". If you need less, choose by what a system can do, not by its speed."
        )
    if len(measured) > 1:
        best: dict[str, list[str]] = {}
        for key in shown:
            winner = FIGURES[key].of_systems(measured, key=lambda row, key=key: row[key])
            best.setdefault(winner[SYSTEM], []).append(FIGURES[key].skill)
        advice += [f"{name} had the best result for: {', '.join(skills)}." for name, skills in best.items()]
    advice += [
        f"{row[SYSTEM]} still became faster when its warm-up ended, so its figures may be too low."
        for row in measured
        if not row["steady"]
    ]
    return advice + [f"{row[SYSTEM]} was not measured: {row['missing']}" for row in rows if row["missing"]]


def draw(rows: Sequence[Row]) -> str:
    """Draw one line for each system, with one column for each figure."""
    measured, shown = _measured(rows)
    lines = [(f"{row[SYSTEM]} {row['version']}", [row[key] for key in shown]) for row in measured]
    columns = [FIGURES[key].title for key in shown]
    return draw_bars(
        Bars("Message queues under the same load", columns, {"Latency and memory: less is better": lines}, left=175)
    )


def _measured(rows: Sequence[Row]) -> tuple[list[Row], list[str]]:
    """Return the rows of the measured systems, and the figures that all of them have."""
    measured = [row for row in rows if row["missing"] is None]
    return measured, [key for key in FIGURES if all(row[key] is not None for row in measured)]


EXPERIMENT: Final = Experiment(
    name="systems",
    title="How fast are the message queues on this machine?",
    axes={SYSTEM: tuple(SYSTEMS)},
    measure_all=run,
    columns={
        "version": "version",
        **{key: figure.title for key, figure in FIGURES.items()},
        "spread_percent": "spread, %",
    },
    none="-",
    advise=advise,
    draw=draw,
)
