"""Prints the end of a search of `tautolog test-broker`, and decides its exit code."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

import attrs

from tautolog.cli import printing
from tautolog.cli.errors import DONE, UNKNOWN, VIOLATED
from tautolog.cli.evidence.campaigns import INTERRUPTED
from tautolog.cli.testing.broker.compared import Compared
from tautolog.protocol.messages import api_keys
from tautolog.testing.conformance.report.options import in_options
from tautolog.testing.conformance.report.rows import Finding, FixedResult, Totals
from tautolog.testing.stateful.brokers.features import api_name
from tautolog.testing.stateful.model.late_requests import FLAW_NAME
from tautolog.testing.stateful.model.violations import GUARANTEES

FILES: Final = {"txt": "report", "json": "steps", "jsonl": "history", "html": "picture"}
_OTHER_APIS: Final = {
    4: "LeaderAndIsr",
    5: "StopReplica",
    6: "UpdateMetadata",
    7: "ControlledShutdown",
    38: "CreateDelegationToken",
    39: "RenewDelegationToken",
    40: "ExpireDelegationToken",
    41: "DescribeDelegationToken",
    71: "GetTelemetrySubscriptions",
    72: "PushTelemetry",
}
"""Brokers advertise these APIs, and Tautolog has no schema of them."""


@attrs.define
class Ending:
    """Why a run has ended early: by a signal, or with the `problem` that the broker cannot be tested."""

    is_interrupted: bool = False
    problem: str | None = None
    has_dead_broker: bool = False
    last_steps: list[Path] = attrs.field(factory=list)
    """The reports with the steps that have led to the problem."""

    def exit_code(self, *, is_violated: bool, holds: bool) -> int:
        """A violation counts, however the run has ended."""
        if is_violated:
            return VIOLATED
        if self.problem is None and self.is_interrupted:
            return INTERRUPTED
        return DONE if holds and self.problem is None else UNKNOWN


class ApiUse(NamedTuple):
    """The versions of an API that the brokers advertise, and those in which the run has sent it."""

    name: str
    advertised: Sequence[int]
    exercised: Sequence[int]


@attrs.frozen
class Results:
    """A search that has ended. `saved` has the files and the line that repeats each finding, by its name.

    `updates` has the changes of the file of `--known`, or None if the run was not to write it.
    """

    totals: Totals
    saved: Mapping[str, tuple[Mapping[str, Path], str]]
    ending: Ending
    seed: int
    seconds: float
    updates: Sequence[str] | None = None
    compared: Compared | None = None

    @property
    def exit_code(self) -> int:
        """A run in which nothing holds has tested nothing, unless the file of `--known` has expected a result."""
        totals = self.totals
        holds = any(row.verdict == "holds" for row in totals.rows())
        holds |= any(test.verdict == "violated" or totals.is_expected(test) for test in totals.tests)
        is_violated = totals.has_new_failure
        if self.compared is not None:
            holds = self.compared.has_compared
            is_violated |= self.compared.has_new_failure
        return self.ending.exit_code(is_violated=is_violated, holds=holds)

    @property
    def verdict(self) -> str:
        """The exit code in a word. With `known`, not all holds, but the file of `--known` expects that."""
        verdicts = {row.verdict for row in self.totals.rows()} | {test.verdict for test in self.totals.tests}
        if self.compared is not None:
            verdicts.add("violated" if self.compared.has_known_failure else "holds")
        if self.exit_code == DONE:
            return "holds" if "holds" in verdicts and verdicts.isdisjoint({"violated", "unknown"}) else "known"
        return "violated" if self.exit_code == VIOLATED else "unknown"

    def _change(self, test: FixedResult) -> str | None:
        """A file without any line about a test has no new tests."""
        return self.totals.change(test) if self.totals.expected else None

    def verdict_of(self, test: FixedResult) -> str:
        """The verdict of a fixed test, and how it compares with its line."""
        expected = " or ".join(self.totals.expected.of(test.name))
        match self._change(test):
            case "worse":
                return f"{test.verdict}, worse than {expected}"
            case "improved":
                return f"{test.verdict}, better than {expected}"
            case "untested":
                return f"{test.verdict}, formerly {expected}"
            case "new":
                return f"{test.verdict}, new"
        is_known = test.verdict == "violated" and not self.totals.fails(test)
        return f"{test.verdict}, known" if is_known or (expected and test.verdict == "unknown") else test.verdict

    def apis(self) -> list[ApiUse]:
        """Each API that is advertised or was sent."""
        totals, uses = self.totals, []
        all_exercised = {*totals.exercised, *(self.compared.exercised if self.compared else ())}
        for key in sorted({*totals.advertised, *(key for key, _ in all_exercised)}):
            name = api_name(key) if key in api_keys.NAMES else _OTHER_APIS.get(key, f"API {key}")
            oldest, newest = totals.advertised.get(key, (0, -1))
            exercised = sorted(version for sent, version in all_exercised if sent == key)
            uses.append(ApiUse(name, range(oldest, newest + 1), exercised))
        return uses

    def summary(self) -> list[str]:
        """The last lines of a run."""
        totals, lines = self.totals, []
        for change in ("worse", "improved", "untested", "new"):
            names = [test.name for test in totals.tests if self._change(test) == change]
            if names:
                lines.append(f"{change} tests: {', '.join(names)}")
        if of_tests := Counter(test.verdict for test in totals.tests):
            lines.append(f"fixed tests: {', '.join(f'{verdict}: {count}' for verdict, count in of_tests.items())}")
        if self.compared is not None:
            return [*lines, f"{self.compared.summary()}; {self.seconds:.0f} s with seed {self.seed}"]
        verdicts = [row.verdict for row in totals.rows()]
        summary = ", ".join(f"{verdict}: {verdicts.count(verdict)}" for verdict in ("holds", "violated", "not tested"))
        work = ", ".join(f"{name}: {count}" for name, count in totals.counts.items())
        return [*lines, f"{summary}; {self.seconds:.0f} s with seed {self.seed} ({work})"]

    def print(self) -> None:
        """Print the rows, and then what they cannot say."""
        totals, rows = self.totals, self.totals.rows()
        if self.compared is None or totals.tests:
            printing.show(
                ("guarantee", "verdict", "detail"), [(row.name, row.verdict, in_options(row.detail)) for row in rows]
            )
        for test in totals.tests:
            if test.verdict != "holds":
                printing.line(f"test {test.name}: {test.verdict} ({in_options(test.detail)})")
        for feature, reason in totals.never_used().items():
            printing.line(f"not used: {feature} ({reason})")
        for known in totals.known_but_not_shown():
            printing.line(f"a known failure did not show: {known}")
        for finding in totals.findings:
            files, repeat = self.saved[finding.name]
            printing.line(f"{self._title(finding)}: {in_options(finding.failure.finding)}")
            printing.line(f"  report: {files['report']}")
            printing.line(f"  {'repeat' if finding.tests else 'repeat and shrink'}: {repeat}")
        for update in self.updates or ():
            printing.line(f"updated: {update}")
        if self.updates is not None and self.compared is not None and self.compared.has_new_failure:
            printing.line("--update-known writes only the fixed tests; a line 'difference NAME' accepts a difference")
        elif self.updates == []:
            printing.line("the file of --known is up to date")
        if self.compared is not None:
            for line in self.compared.lines():
                printing.line(line)
        elif totals.advertised:
            printing.line("--compare finds more wrong responses, with generated requests and a built-in reference")
        for line in self.summary():
            printing.line(line)

    def as_json(self) -> dict[str, Any]:
        """The document for `--json`."""
        totals = self.totals
        rows = [
            {**row._asdict(), "detail": in_options(row.detail), "guarantee": GUARANTEES[row.name]}
            for row in totals.rows()
        ]
        return {
            "verdict": self.verdict,
            "guarantees": rows,
            "tests": [self._test(test) for test in totals.tests],
            "updates": self.updates,
            "apis": [self._api(api) for api in self.apis()],
            "failures": [self._failure(finding) for finding in totals.findings],
            "comparison": self.compared and self.compared.as_json(),
            "known_but_not_shown": list(map(str, totals.known_but_not_shown())),
            "not_used": totals.never_used(),
            "counts": dict(totals.counts),
            "seed": self.seed,
            "seconds": round(self.seconds, 3),
            "interrupted": self.ending.is_interrupted,
            "error": self.ending.problem,
            "last_steps": list(map(str, self.ending.last_steps)),
        }

    def _test(self, test: FixedResult) -> dict[str, Any]:
        return {
            "name": test.name,
            "verdict": test.verdict,
            "detail": in_options(test.detail),
            "expected": self.totals.expected.of(test.name),
            "change": self._change(test),
        }

    def _api(self, api: ApiUse) -> dict[str, Any]:
        advertised = {"min": api.advertised[0], "max": api.advertised[-1]} if api.advertised else None
        return {"name": api.name, "advertised": advertised, "exercised": api.exercised}

    def _failure(self, finding: Finding) -> dict[str, Any]:
        files, repeat = self.saved[finding.name]
        return {
            "name": finding.failure.kind,
            "finding": in_options(finding.failure.finding),
            "known": not self.totals.is_new(finding),
            "examples": finding.examples,
            "tests": finding.tests,
            "repeat": repeat,
            **{kind: str(path) for kind, path in files.items()},
        }

    def _title(self, finding: Finding) -> str:
        if finding.failure.kind == FLAW_NAME:
            return "known flaw of the protocol"
        return "new failure" if self.totals.is_new(finding) else "known failure"
