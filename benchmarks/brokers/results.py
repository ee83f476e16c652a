"""The file with the results. Each row has all its turns and says how it was measured, so rows of several runs can share a file."""

from __future__ import annotations

import json
import os
import platform
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import attrs

from tautolog.experiments.systems.harness import Sample, Series, Work

SAVED = Path(__file__).parents[1] / "results" / "brokers.json"
"""Git ignores this folder."""


@attrs.frozen
class Result:
    """One row. `figure` is its first figure, and `versions` has those of the servers and of the client.

    `fsync` is Tautolog's option, and `sync_ms` the time that the disk needed for a sync before the row.
    """

    figure: str
    date: str
    machine: Mapping[str, Any]
    versions: Mapping[str, str]
    fsync: str
    seconds: float
    series: Mapping[str, Series]
    sync_ms: float

    @property
    def complete(self) -> bool:
        return all(one.error is None for one in self.series.values())

    @property
    def machine_text(self) -> str:
        return "{processors} cores of {processor}, {memory_gb} GB, {system}, Python {python}".format_map(self.machine)

    @property
    def measured(self) -> dict[str, Series]:
        """The series without a failure."""
        return {name: one for name, one in self.series.items() if one.error is None}


def machine() -> dict[str, Any]:
    model = None
    with suppress(OSError):
        model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text("utf-8"))
    return {
        "system": platform.system(),
        "python": platform.python_version(),
        "processors": os.cpu_count(),
        "processor": model[1] if model else platform.machine(),
        "memory_gb": round(os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30),
    }


def load(path: Path) -> dict[str, Result]:
    """Return the results by the name of their row. Raises `ValueError` if the file has something else."""

    def samples(found: list[dict[str, Any]]) -> list[Sample]:
        return [Sample(**one | {"work": Work(**one["work"])}) for one in found]

    def result(row: dict[str, Any]) -> Result:
        series = {
            name: Series(samples(one["warm_up"]), one["steady"], samples(one["turns"]), one["error"])
            for name, one in row["series"].items()
        }
        return Result(**row | {"series": series})

    try:
        return {name: result(row) for name, row in json.loads(path.read_text("utf-8"))["rows"].items()}
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise ValueError(f"{path} has no results of python -m benchmarks ({error!r})") from None


def save(path: Path, results: Mapping[str, Result]) -> None:
    """Replace the file in one step, so that a run that is killed leaves its finished rows."""
    figures = {  # in the shape that all benchmarks have
        name: {column: [turn.figure(row.figure) for turn in one.turns] for column, one in row.measured.items()}
        for name, row in results.items()
    }
    rows = ",\n".join(
        f"{json.dumps(name)}: {json.dumps(attrs.asdict(row, value_serializer=_short))}" for name, row in results.items()
    )
    text = f'{{"machine": {json.dumps(machine())},\n"figures": {json.dumps(figures)},\n"rows": {{\n{rows}\n}}}}\n'
    path.parent.mkdir(parents=True, exist_ok=True)
    unfinished = path.with_name(f"{path.name}.new")
    unfinished.write_text(text, "utf-8")
    unfinished.replace(path)


def _short(_owner: object, _field: object, value: object) -> object:
    return float(f"{value:.5g}") if isinstance(value, float) else value
