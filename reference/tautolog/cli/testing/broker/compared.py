"""The results of `--compare`: its files, its lines, and its part of `--json`."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from tautolog.cli.evidence import runs
from tautolog.cli.printing import count
from tautolog.common.text import escaped
from tautolog.protocol import schema
from tautolog.testing.conformance.compare import report
from tautolog.testing.conformance.compare.differences import Kind
from tautolog.testing.conformance.compare.findings import RepeatedDifference, causes
from tautolog.testing.conformance.compare.search import Search
from tautolog.testing.conformance.report.known import KnownDifference
from tautolog.testing.stateful.brokers.features import api_name

_SHOWN_FAILURES: Final = 5
_SHOWN_REQUESTS: Final = 8
_SHOWN_NAMES: Final = 10
_LISTING: Final = "all-differences.txt"


class Cause(NamedTuple):
    """A finding with its files. It `is_known` if the file of `--known` has a line for each of its names."""

    finding: RepeatedDifference
    report: Path
    steps: Path
    repeat: str
    is_known: bool

    @property
    def fails(self) -> bool:
        """Whether it decides the exit code."""
        return self.finding.kind != Kind.MINOR and not self.is_known


def is_known(name: str, known: Sequence[KnownDifference]) -> bool:
    """Whether a line of `--known` excuses the difference with this name."""
    return any(line.matches(name) for line in known)


def save(finding: RepeatedDifference, stem: Path, command: str, known: Sequence[KnownDifference] = ()) -> Cause:
    """Write the report and the requests of a finding. `command` begins a line that tests the same Kafka."""
    text, steps = stem.with_name(f"{stem.name}.txt"), stem.with_name(f"{stem.name}.json")
    repeat = f"{command} {shlex.join(['--replay', str(steps)])}"
    runs.write(text, report.text_of(finding, repeat).encode())
    runs.write(steps, report.file_of(finding.name, finding.played.script.until(finding.seen.exchange)).encode())
    return Cause(finding, text, steps, repeat, all(is_known(name, known) for name in finding.names))


def progress_of(search: Search) -> str:
    """The state of a running search."""
    failing = sum(finding.kind != Kind.MINOR for finding in search.findings.values())
    return f"{search.phase}, {count(search.counts['requests'], 'request')}; differences that fail: {failing}"


class Compared:
    """A search that has ended. It writes the files of its findings to `out`."""

    def __init__(self, search: Search, out: Path, command: str, known: Sequence[KnownDifference]) -> None:
        self._search = search
        self._known = known
        # A known difference does not stand for a new one of the same cause, which would seem to ignore its line.
        new = [finding for finding in search.findings.values() if not is_known(finding.name, known)]
        listed = [finding for finding in search.findings.values() if is_known(finding.name, known)]
        self.causes = [
            save(finding, out / f"compare-{_file_name(finding.name)}", command, known)
            for finding in (*causes(new), *causes(listed))
        ]
        self._listing = out / _LISTING
        runs.write(self._listing, "".join(f"{escaped(line)}\n" for line in self._all_lines()).encode())
        self.exercised = {(schema.load(api).key, version) for api, version in search.exercised}

    @property
    def has_new_failure(self) -> bool:
        """Whether a difference fails the run."""
        return any(cause.fails for cause in self.causes)

    @property
    def has_known_failure(self) -> bool:
        """Whether only the file of `--known` keeps a difference from failing the run."""
        return any(cause.is_known and cause.finding.kind != Kind.MINOR for cause in self.causes)

    @property
    def has_compared(self) -> bool:
        """Whether the run could have failed. It could not if a known defect has ended each example, for instance."""
        counts = self._search.counts
        return counts["examples"] > counts["ended early"]

    def _unrepeated(self) -> dict[str, int]:
        return {
            name: times
            for name, times in self._search.sightings.most_common()
            if name not in self._search.findings and name not in self._search.repeating
        }

    def _known_but_not_shown(self) -> list[str]:
        return [line.text for line in self._known if not any(map(line.matches, self._search.sightings))]

    def _not_compared(self) -> dict[str, list[str]]:
        """The APIs by the reason why they were left out."""
        apis: dict[str, list[str]] = {}
        for api, reason in self._search.comparison.layout.not_compared.items():
            apis.setdefault(reason, []).append(api_name(schema.load(api).key))
        return apis

    def lines(self) -> Iterator[str]:
        """The worst first. What fails nothing is only counted, and the listing in `out` has its names."""
        failures = [cause for cause in self.causes if cause.fails]
        for cause in failures[:_SHOWN_FAILURES]:
            yield from (*_failure(cause), "")
        if others := failures[_SHOWN_FAILURES:]:
            yield f"more new failures, whose reports are in {self._listing.parent}:"
            yield from _first([f"  {_title(cause.finding)}" for cause in others])
        known = [cause.finding for cause in self.causes if cause.is_known and cause.finding.kind != Kind.MINOR]
        yield from _first([f"known difference: {finding.name}" for finding in known])
        yield from (f"a known difference did not show: {text}" for text in self._known_but_not_shown())
        yield from (f"not compared: {', '.join(apis)} ({reason})" for reason, apis in self._not_compared().items())
        if left := self._search.comparison.left:
            more = f" and {len(left) - _SHOWN_NAMES} more" if len(left) > _SHOWN_NAMES else ""
            yield f"the comparison could not delete these topics and groups: {', '.join(left[:_SHOWN_NAMES])}{more}"
        if self._search.sightings or self._search.allowed or self.causes:
            unrepeated = len(self._unrepeated())
            yield (
                f"all differences, also the minor ones, {len(self._search.allowed)} allowed ones, and {unrepeated} "
                f"that did not return: {self._listing}"
            )

    def _all_lines(self) -> Iterator[str]:
        """Each name has a line that the file of `--known` takes as it is. The other lines are comments there.

        So are the minor differences, because their lines would excuse a later failure with the same name.
        """
        failing = [cause for cause in self.causes if cause.finding.kind != Kind.MINOR]
        sections = {
            "new failures, the worst first": [cause for cause in failing if cause.fails],
            "known differences": [cause for cause in failing if not cause.fails],
            "minor differences, which fail nothing": [cause for cause in self.causes if cause not in failing],
        }
        for title, listed in sections.items():
            if listed:
                yield f"# {title}"
            for cause in listed:
                line = f"{_title(cause.finding)}  # {cause.report.name}"
                yield line if cause in failing else f"# {line}"
                yield from (f"  also shows as: {other.name}" for other in cause.finding.others)
        if unrepeated := self._unrepeated():
            yield "# differences that did not return when their requests were repeated, which fail nothing"
            yield from (f"{name} ({count(times, 'example')})" for name, times in unrepeated.items())
        for entry, examples in sorted(self._search.allowed.items(), key=lambda item: (item[0].status, item[0].name)):
            yield f"# {entry.status}, in {count(examples, 'example')}: {entry.reason}"

    def summary(self) -> str:
        """One line."""
        new = sum(cause.fails for cause in self.causes)
        minor = sum(cause.finding.kind == Kind.MINOR for cause in self.causes)
        work = ", ".join(f"{name}: {number}" for name, number in self._search.counts.items())
        if apis := self._search.not_permitted:
            work += f"; not permitted: {', '.join(apis)}"
        return f"comparison: new failures: {new}, known: {len(self.causes) - new - minor}, minor: {minor} ({work})"

    def as_json(self) -> dict[str, Any]:
        """The value of the key `comparison`."""
        allowed = [
            {"name": entry.name, "status": entry.status, "reason": entry.reason, "examples": examples}
            for entry, examples in self._search.allowed.items()
        ]
        return {
            "differences": [as_json(cause) for cause in self.causes],
            "allowed": allowed,
            "not_repeated": self._unrepeated(),
            "known_but_not_shown": self._known_but_not_shown(),
            "not_permitted": self._search.not_permitted,
            "not_compared": self._not_compared(),
            "not_deleted": self._search.comparison.left,
            "counts": dict(self._search.counts),
        }


def as_json(cause: Cause) -> dict[str, Any]:
    """One difference."""
    finding = cause.finding
    return {
        "name": finding.name,
        "kind": finding.kind,
        "fails": cause.fails,
        "known": cause.is_known,
        "also": finding.names[1:],
        "values": report.values_of(finding),
        "requests": report.steps_of(finding),
        "shrunk": finding.is_shrunk,
        "examples": finding.examples,
        "repeat": cause.repeat,
        "report": str(cause.report),
        "steps": str(cause.steps),
    }


def _file_name(name: str) -> str:
    return re.sub(r"\W+", "-", name.replace(" instead of ", " for "), flags=re.ASCII).strip("-").lower()[:200]


def _title(finding: RepeatedDifference) -> str:
    return f"{finding.kind}: {finding.name} ({count(finding.examples, 'example')})"


def _first(lines: Sequence[str]) -> Iterator[str]:
    yield from lines[:_SHOWN_NAMES]
    if len(lines) > _SHOWN_NAMES:
        yield f"  and {len(lines) - _SHOWN_NAMES} more"


def _failure(cause: Cause) -> Iterator[str]:
    finding = cause.finding
    yield f"new failure: {_title(finding)}"
    yield f"  {report.values_of(finding)}"
    yield from (f"  also shows as: {other.name}" for other in finding.others)
    steps = report.steps_of(finding, is_brief=True)
    yield from (f"  {step}" for step in steps if len(steps) <= _SHOWN_REQUESTS or step.startswith(">"))
    yield f"  report with {count(len(steps), 'request')} and both responses: {cause.report}"
    yield f"  repeat: {cause.repeat}"
