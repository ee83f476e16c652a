"""The files of `--junit-xml` and `--markdown`. A text that a broker has sent stays text in both.

A CI system takes any report that it finds. So a report without a verdict replaces the old one when the run begins, and
stays there if the run is killed.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from pathlib import Path
from typing import Final, Literal, NamedTuple
from xml.etree import ElementTree as ET

from tautolog import __version__
from tautolog.cli.errors import UNKNOWN, Usage
from tautolog.cli.testing.broker.compared import Compared
from tautolog.cli.testing.broker.results import Results
from tautolog.common.text import escaped
from tautolog.testing.conformance.compare.report import values_of
from tautolog.testing.conformance.fixed import TESTS
from tautolog.testing.conformance.report.options import in_options
from tautolog.testing.conformance.report.rows import FixedResult

_TITLE: Final = "tautolog test-broker"
_UNFINISHED: Final = "the run has not ended with a verdict"
_MARKUP: Final = re.compile(r"[\\`*\[\]|~$@#]|(?<![^\W_])_|_(?![^\W_])|:(?=\S)|(?<=www)\.", re.IGNORECASE)
"""Emphasis, code, links, cells, formulas, mentions and emojis. An underscore inside a word has no meaning."""
_ENTITIES: Final = str.maketrans({"&": "&amp;", "<": "&lt;", ">": "&gt;"})


class _Case(NamedTuple):
    """A test case of JUnit. Without an `outcome` it has passed."""

    group: str
    name: str
    outcome: Literal["failure", "error", "skipped"] | None
    message: str
    text: str = ""


class Pages(NamedTuple):
    """The paths of the two options."""

    junit_xml: Path | None = None
    markdown: Path | None = None

    def begin(self) -> None:
        """Write reports that pass no gate. A pipe gets only the final one, because it would keep both."""
        junit_xml, markdown = (path if path and (path.is_file() or not path.exists()) else None for path in self)
        _write("--junit-xml", junit_xml, _junit([_Case("run", "verdict", "error", _UNFINISHED)], 0))
        _write("--markdown", markdown, f"## {_TITLE}: unknown\n\n{_UNFINISHED.capitalize()}.\n")

    def end(self, results: Results) -> None:
        """Write the final reports."""
        _write("--junit-xml", self.junit_xml, _junit(list(_cases(results)), results.seconds))
        _write("--markdown", self.markdown, "\n".join(_markdown(results)))


def _write(option: str, path: Path | None, content: str) -> None:
    """It writes in place, because the path may be a pipe, or a file that a CI system has opened."""
    if path is None:
        return
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content.encode())
    except OSError as error:
        raise Usage(f"{option} {path}: {error.strerror}") from None


# JUnit


def _cases(results: Results) -> Iterator[_Case]:
    """A case fails, or is an error, just if it decides the exit code."""
    totals = results.totals
    for test in totals.tests:
        yield _case_of(test, results)
    for finding in (finding for finding in totals.findings if not finding.tests):
        message, repeat = in_options(finding.failure.finding), f"repeat: {results.saved[finding.name][1]}"
        yield _Case("search", finding.name, "failure" if totals.is_new(finding) else "skipped", message, repeat)
    if totals.counts["examples"]:
        yield from (_Case("search", row.name, None, "") for row in totals.rows() if row.verdict == "holds")
    if results.compared is not None:
        yield from _compared_cases(results.compared)
    if problem := _problem(results):
        yield _Case("run", "verdict", "error", problem)


def _compared_cases(compared: Compared) -> Iterator[_Case]:
    for cause in compared.causes:
        message = f"{cause.finding.kind}: {values_of(cause.finding)}"
        outcome: Literal["failure", "skipped"] = "failure" if cause.fails else "skipped"
        yield _Case("compare", escaped(cause.finding.name), outcome, message, f"repeat: {cause.repeat}")
    if compared.has_compared and not compared.has_new_failure:
        yield _Case("compare", "no new difference", None, "")


def _case_of(test: FixedResult, results: Results) -> _Case:
    totals = results.totals
    text = f"expected: {TESTS[test.name].expected}"
    case = _Case("fixed", test.name, None, f"{results.verdict_of(test)}: {in_options(test.detail)}", text)
    if totals.fails(test):
        return case._replace(outcome="failure")
    if test.verdict == "unknown" and not totals.is_expected(test):
        return case._replace(outcome="error")
    return case if test.verdict == "holds" else case._replace(outcome="skipped")


def _problem(results: Results) -> str:
    if results.ending.problem is not None:
        return results.ending.problem
    if results.ending.is_interrupted:
        return "the run was interrupted"
    return "nothing was tested" if results.exit_code == UNKNOWN else ""


def _junit(cases: Sequence[_Case], seconds: float) -> str:
    root = ET.Element("testsuites")
    suite = ET.SubElement(root, "testsuite", name=_TITLE, time=f"{seconds:.3f}", tests=str(len(cases)))
    for attribute, outcome in (("failures", "failure"), ("errors", "error"), ("skipped", "skipped")):
        suite.set(attribute, str(sum(case.outcome == outcome for case in cases)))
    for case in cases:
        element = ET.SubElement(suite, "testcase", classname=f"test-broker.{case.group}", name=case.name)
        if case.outcome is not None:
            # XML cannot hold control characters.
            ET.SubElement(element, case.outcome, message=escaped(case.message)).text = escaped(case.text)
    ET.indent(root)
    return f'<?xml version="1.0" encoding="utf-8"?>\n{ET.tostring(root, "unicode")}\n'


# Markdown


def _markdown(results: Results) -> Iterator[str]:
    totals = results.totals
    yield f"## {_TITLE}: {results.verdict}\n"
    summary = [f"Tautolog {__version__}", *results.summary(), _problem(results)]
    yield "".join(f"- {_text(line)}\n" for line in summary if line)
    tests = [(test.name, results.verdict_of(test), in_options(test.detail)) for test in totals.tests]
    yield from _table("Fixed tests", ("test", "verdict", "reason"), tests)
    if totals.counts["examples"]:
        rows = [(row.name, row.verdict, in_options(row.detail)) for row in totals.rows()]
        yield from _table("Guarantees", ("guarantee", "verdict", "detail"), rows)
    causes = results.compared.causes if results.compared else []
    differences = [
        (cause.finding.name, cause.finding.kind + (", known" if cause.is_known else ""), values_of(cause.finding))
        for cause in causes
    ]
    yield from _table("Differences from the reference", ("difference", "kind", "values"), differences)
    apis = [(api.name, _ranges(api.advertised), _ranges(api.exercised)) for api in results.apis()]
    yield from _table("APIs", ("API", "advertised versions", "exercised versions"), apis)


def _table(title: str, columns: Sequence[str], rows: Sequence[Sequence[str]]) -> Iterator[str]:
    if rows:
        yield f"### {title}\n"
        yield from (f"| {' | '.join(map(_text, row))} |" for row in (columns, ["---"] * len(columns), *rows))
        yield ""


def _text(text: str) -> str:
    r"""One line without markup.

    >>> print(_text("<b> a|b *c* INVALID_CONFIG\n"))
    &lt;b&gt; a\|b \*c\* INVALID_CONFIG\\n
    """
    return _MARKUP.sub(r"\\\g<0>", escaped(text)).translate(_ENTITIES)


def _ranges(versions: Iterable[int]) -> str:
    """Sorted versions in short.

    >>> _ranges([0, 1, 2, 5]), _ranges([])
    ('0-2, 5', 'none')
    """
    runs = [[version for _, version in run] for _, run in groupby(enumerate(versions), lambda pair: pair[1] - pair[0])]
    return ", ".join(f"{run[0]}-{run[-1]}" if run[1:] else str(run[0]) for run in runs) or "none"
