"""Prints the end of a search of `tautolog test-broker`, and decides its exit code."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import attrs

from tautolog.cli import printing
from tautolog.cli.errors import DONE, UNKNOWN, VIOLATED
from tautolog.cli.evidence.campaigns import INTERRUPTED
from tautolog.testing.stateful.model.late_requests import FLAW_NAME
from tautolog.testing.stateful.model.violations import GUARANTEES
from tautolog.testing.stateful.report.rows import Finding, Totals

FILES: Final = {"txt": "report", "json": "steps", "jsonl": "history", "html": "picture"}
_OPTIONS: Final = {
    r"ExternalKafka\(\.\.\., max_versions=\{'(\w+)': (\d+)\}\)": r"--max-version \1=\2",
    r"ExternalKafka\(\.\.\., time_scale=(\d+)\)": r"--time-scale \1",
    r"give ExternalKafka a client_config": "give --command-config",
    r"\bclient_config\b": "--command-config",
    r"^max_versions\b": "--max-version",
    r"^time_scale=": "--time-scale ",
    r"^prefix=": "--prefix ",
}


def in_options(message: str) -> str:
    """A message that names arguments of `ExternalKafka`, with the options of the command in their place.

    >>> in_options("ExternalKafka(..., max_versions={'Fetch': 11}) avoids this version")
    '--max-version Fetch=11 avoids this version'
    """
    for pattern, option in _OPTIONS.items():
        message = re.sub(pattern, option, message)
    return message


@attrs.define
class Ending:
    """Why a run has ended early: by a signal, or with the `problem` that the broker cannot be tested."""

    is_interrupted: bool = False
    problem: str | None = None
    last_steps: list[Path] = attrs.field(factory=list)
    """The reports with the steps that have led to the problem."""

    def exit_code(self, *, is_violated: bool, holds: bool) -> int:
        """A violation counts, however the run has ended."""
        if is_violated:
            return VIOLATED
        if self.problem is None and self.is_interrupted:
            return INTERRUPTED
        return DONE if holds and self.problem is None else UNKNOWN


@attrs.frozen
class Results:
    """A search that has ended. `saved` has the files and the line that repeats each finding, by its name."""

    totals: Totals
    saved: Mapping[str, tuple[Mapping[str, Path], str]]
    ending: Ending
    seed: int
    seconds: float

    @property
    def exit_code(self) -> int:
        """A run in which nothing holds has tested nothing, unless a fixed test has met a known failure."""
        holds = any(row.verdict == "holds" for row in self.totals.rows())
        holds |= any(test.verdict == "violated" for test in self.totals.tests)
        return self.ending.exit_code(is_violated=self.totals.has_new_failure, holds=holds)

    def print(self) -> None:
        """Print the rows, and then what they cannot say."""
        totals, rows = self.totals, self.totals.rows()
        printing.show(
            ("guarantee", "verdict", "detail"), [(row.name, row.verdict, in_options(row.detail)) for row in rows]
        )
        for name, verdict, detail in totals.tests:
            if verdict != "holds":
                printing.line(f"test {name}: {verdict}" + ("" if verdict == "violated" else f" ({in_options(detail)})"))
        for feature, reason in totals.never_used().items():
            printing.line(f"not used: {feature} ({reason})")
        for known in totals.known_but_not_shown():
            printing.line(f"a known failure did not show: {known}")
        for finding in totals.findings:
            files, repeat = self.saved[finding.name]
            printing.line(f"{_title(finding)}: {in_options(finding.failure.finding)}")
            printing.line(f"  report: {files['report']}")
            printing.line(f"  {'repeat' if finding.tests else 'repeat and shrink'}: {repeat}")
        if of_tests := Counter(test.verdict for test in totals.tests):
            printing.line(f"fixed tests: {', '.join(f'{verdict}: {count}' for verdict, count in of_tests.items())}")
        verdicts = [row.verdict for row in rows]
        summary = ", ".join(f"{verdict}: {verdicts.count(verdict)}" for verdict in ("holds", "violated", "not tested"))
        work = ", ".join(f"{name}: {count}" for name, count in totals.counts.items())
        printing.line(f"{summary}; {self.seconds:.0f} s with seed {self.seed} ({work})")

    def as_json(self) -> dict[str, Any]:
        """The document for `--json`."""
        totals = self.totals
        rows = [
            {**row._asdict(), "detail": in_options(row.detail), "guarantee": GUARANTEES[row.name]}
            for row in totals.rows()
        ]
        return {
            "verdict": {DONE: "holds", VIOLATED: "violated"}.get(self.exit_code, "unknown"),
            "guarantees": rows,
            "tests": [{**test._asdict(), "detail": in_options(test.detail)} for test in totals.tests],
            "failures": [self._failure(finding) for finding in totals.findings],
            "known_but_not_shown": list(map(str, totals.known_but_not_shown())),
            "not_used": totals.never_used(),
            "counts": dict(totals.counts),
            "seed": self.seed,
            "seconds": round(self.seconds, 3),
            "interrupted": self.ending.is_interrupted,
            "error": self.ending.problem,
            "last_steps": list(map(str, self.ending.last_steps)),
        } | (
            {"verdict": "known"} if self.exit_code == DONE and any(row["verdict"] == "violated" for row in rows) else {}
        )

    def _failure(self, finding: Finding) -> dict[str, Any]:
        files, repeat = self.saved[finding.name]
        return {
            "name": finding.failure.kind,
            "finding": in_options(finding.failure.finding),
            "known": finding.known is not None,
            "examples": finding.examples,
            "tests": finding.tests,
            "repeat": repeat,
            **{kind: str(path) for kind, path in files.items()},
        }


def _title(finding: Finding) -> str:
    if finding.failure.kind == FLAW_NAME:
        return "known flaw of the protocol"
    return "new failure" if finding.known is None else "known failure"
