"""Saves and prints one simulated run, for `tautolog simulate` and `tautolog replay`."""

from __future__ import annotations

import os
import shlex
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tautolog.cli import printing
from tautolog.cli.errors import Usage
from tautolog.cli.printing import count

if TYPE_CHECKING:
    from tautolog.campaign.run import Result
    from tautolog.invariants.model_reports import ModelReport

FALLBACK = "tautolog-simulation"
"""The folder for runs that do not hold, if the user gave none."""


def make_folder(folder: Path, option: str = "--out") -> None:
    """Create the folder that an option names."""
    try:
        folder.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise Usage(f"{option} {folder}: {os.strerror(error.errno or 0)}") from error


def keep(result: Result, out: Path | None) -> dict[str, Path]:
    """Write the history if the user gave `--out`. If the run does not hold, also write its plan and a page.

    Return the path of each kind of file.
    """
    if out is None and not result.outcome:
        return {}
    folder = out or Path(FALLBACK)
    if out is None:
        make_folder(folder)
    path = folder / f"{result.seed}.jsonl"
    if not result.outcome:
        write(path, result.history)
        return {"history": path}
    from tautolog_checkers.history.jsonl import read_lines
    from tautolog_checkers.history.problems import Problems
    from tautolog_checkers.report.page import render_page

    picture, plan = path.with_suffix(".html"), path.with_suffix(".json")
    write(plan, result.plan.text().encode())  # first, because it is small and gives the other two again
    write(path, result.history)
    history = read_lines(result.history, Problems(str(path), lenient=True))
    write(picture, render_page(history, result.verdict, f"seed {result.seed}, {result.profile}").encode())
    return {"history": path, "picture": picture, "plan": plan}


def write_traces(result: Result, folder: Path) -> None:
    """Write the trace of each model."""
    for model, content in result.traces.items():
        write(folder / f"{result.seed}-{model}.jsonl", content)


def write(path: Path, content: bytes) -> None:
    """Write a whole file, or keep the old one and end the command with one sentence. Half of a history would get a wrong verdict."""
    partial = path.with_name(f".{path.name}.{os.getpid()}")
    try:
        if path.exists() and not path.is_file():  # a rename would remove a pipe, or /dev/null
            path.write_bytes(content)
        else:
            partial.write_bytes(content)
            partial.replace(path)
    except OSError as error:
        raise Usage(f"{path}: {os.strerror(error.errno or 0)}") from error
    finally:
        with suppress(OSError):
            partial.unlink()


def fields(result: Result, files: dict[str, Path]) -> dict[str, Any]:
    """The result of a run for `--json`. `files` has the path of each kind of file."""
    from tautolog.invariants.model_reports import reports_as_json

    return {
        "seed": result.seed,
        "verdict": str(result.outcome),
        "reason": result.verdict.reason,
        "digest": result.digest,
        "profile": result.profile,
        "fsync": result.fsync,
        "without": list(result.plan.without),
        "brokers": result.plan.workload.get("brokers"),
        "features": result.plan.workload.get("features", []),
        "operations": result.verdict.operations,
        "events": result.events,
        "steps": result.steps,
        "virtual_ms": result.virtual_ms,
        "faults": result.faults,
        "situations": list(result.reached),
        "anomalies": result.verdict.anomalies,
        "models": reports_as_json(result.models),
        **{kind: str(files[kind]) if kind in files else None for kind in ("history", "picture", "plan")},
    }


def print_result(result: Result, files: dict[str, Path]) -> None:
    """Print the result of a run. `files` has the path of each kind of file."""
    from tautolog.invariants.model_reports import other_rejections
    from tautolog_checkers.guarantees import broken_guarantee

    faults = ", ".join(f"{kind} {number}" for kind, number in result.faults.items()) or "no faults"
    size = f"{count(result.verdict.operations, 'operation')} in {result.virtual_ms / 1000:.1f} simulated seconds"
    printing.line(f"seed {result.seed}: {result.outcome} {result.digest} ({size}; {faults})")
    if result.outcome:
        guarantee = broken_guarantee(result.verdict)
        if guarantee is not None:
            printing.line(f"  broken guarantee: {guarantee}")
        printing.line(f"  {'found' if result.outcome == 2 else 'unknown'}: {result.verdict.reason}")
        for line in other_rejections(result.models, result.verdict.reason):
            printing.line(f"  {line}")
        work = result.plan.workload
        if "features" in work:
            features = ", ".join(work["features"]) or "none"
            printing.line(f"  features: {features} ({count(work['brokers'], 'broker')}, --fsync {result.fsync})")
        for kind, path in files.items():
            printing.line(f"  {kind}: {path}")
        if "plan" in files:
            printing.line(f"  replay: tautolog replay {shlex.quote(str(files['plan']))}")


def print_models(reports: Mapping[str, ModelReport], indent: str = "") -> None:
    """Print how much each model has checked."""
    for model, report in reports.items():
        printing.line(f"{indent}model {model}: {report}")
