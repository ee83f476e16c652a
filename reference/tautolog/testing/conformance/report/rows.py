"""Adds the examples of a run up to one row for each guarantee. A guarantee that no work has tested does not hold."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import takewhile
from typing import Final, Literal, NamedTuple

import attrs

from tautolog.testing.conformance.fixed import TESTS, serving
from tautolog.testing.conformance.report.examples import Example, Failure, wording
from tautolog.testing.conformance.report.expected import Change, ExpectedVerdicts, Verdict
from tautolog.testing.conformance.report.known import KnownFailure
from tautolog.testing.stateful.model.late_requests import FLAW_NAME
from tautolog.testing.stateful.model.violations import GUARANTEES, NEEDED_FEATURES

ROWS: Final = [name for name in GUARANTEES if "accepted losses" not in NEEDED_FEATURES.get(name, ())]
"""The stock machine accepts no loss."""
MOST_WORDINGS: Final = 3
"""Two bugs can break one guarantee. So new failures are reported apart if their findings differ in more than numbers."""
_OF_ALL_VERSIONS: Final = {test.name for test in serving.TESTS.values()}
"""These tests can meet a known bug in a version that no other test sends."""


@attrs.define
class Finding:
    """The first failure of a kind, and the `examples` or fixed `tests` that show it. Its files have the `name`."""

    name: str
    failure: Failure
    known: KnownFailure | None
    examples: int = 0
    tests: list[str] = attrs.field(factory=list)


class FixedResult(NamedTuple):
    """The verdict of a fixed test. `detail` has the finding or the reason.

    A test that is not tested `is_by_chance` says nothing about the broker, so it is neither better nor worse.
    """

    name: str
    verdict: Verdict
    detail: str
    is_by_chance: bool = False


class Row(NamedTuple):
    """The verdict on a guarantee. `work` is by unit, and `detail` has that work, the finding or the reason in words."""

    name: str
    verdict: Literal["holds", "violated", "not tested"]
    detail: str
    work: dict[str, int]


class Totals:
    """The examples of a run. No broker can prevent the known flaw of the protocol, so it is always a known failure."""

    def __init__(
        self, known: Sequence[KnownFailure], expected: ExpectedVerdicts | None = None, *, is_real: bool
    ) -> None:
        self.expected = expected or ExpectedVerdicts("")
        self.advertised: dict[int, tuple[int, int]] = {}
        self.exercised: set[tuple[int, int]] = set()
        self.counts: Counter[str] = Counter(examples=0)
        self.findings: list[Finding] = []
        self.tests: list[FixedResult] = []
        self.skipped = {"simulator": "only there can the test look into a broker"} if is_real else {}
        """The last reason why an example has not used a feature."""
        self._known = known
        self._shown: set[KnownFailure] = set()
        self._work: Counter[tuple[str, str]] = Counter()
        self._used: set[str] = set()
        self._broken_after: dict[str, str] = {}
        self._broken_by_flaw: set[str] = set()
        self._shared_causes: dict[str, str] = {}
        """The first fixed test with each failure, by its wording."""

    def add(self, example: Example) -> list[Finding]:
        """Return its findings, except those that are like earlier ones."""
        example = self._without_repeated_cause(example)
        self.advertised |= example.advertised
        self.exercised |= example.exercised
        self.counts.update(example.counts, examples=int(example.test is None and not example.problem))
        self.skipped |= example.skipped
        self._work += example.work
        self._used |= example.used - example.skipped.keys()
        before, test = len(self.findings), example.test
        if test is not None:
            self.tests.append(_result(test, example))
        if (failure := example.failure) is not None:
            self._broken_after |= {kind: failure.kind for kind, _ in example.also_broken}
            if failure.kind == FLAW_NAME:
                self._broken_by_flaw.add(failure.finding.partition(":")[0])
            self._note(failure, known := self._excuse(failure.kind, failure.finding, test), test)
            if known is not None:
                self._note_consequence(example, failure)
        for deviation in example.deviations:
            self._note(deviation, self._excuse(deviation.kind, deviation.finding, test), test)
        return self.findings[before:]

    def _without_repeated_cause(self, example: Example) -> Example:
        """One defect in a step that most tests have is one violation, and says nothing about their subjects.

        If the first test with that step is skipped, and `--known` expects it to be violated, the others keep their
        recorded `not tested`. Only a whole pass shows whether the defect is still the same.
        """
        if example.failure is None or example.test is None:
            return example
        cause, sharing = wording(example.failure.finding), _tests_with_the_failed_step(example)
        left_out = sharing - {result.name for result in self.tests}
        is_explained = any("violated" in self.expected.of(name) for name in left_out)
        if self._shared_causes.get(cause) in sharing:
            reason = f"it needs a step that fails in the test {self._shared_causes[cause]}"
        elif is_explained and "not tested" in self.expected.of(example.test):
            # In a whole pass, an earlier test may get the verdict. A part of the pass must not be worse.
            reason = f"it needs a step that fails: {example.failure.finding}"
        else:
            self._shared_causes.setdefault(cause, example.test)
            return example
        return attrs.evolve(example, failure=None, also_broken=(), work=Counter(), not_tested=reason)

    def _note_consequence(self, example: Example, known: Failure) -> None:
        """Nothing tells the consequences of a known failure from a new bug, so each needs a line of its own.

        That does not apply to a fixed test, which is about one thing, and ends at the first wrong response.
        """
        later = [(kind, f"{text}; {_after(known.kind)}") for kind, text in example.also_broken]
        new = [entry for entry in later if self._excuse(*entry, example.test) is None]
        for kind, text in new[:1] if example.test is None else ():
            report = f"{text}\nit follows this known failure:\n{known.head}\n".encode() + known.files["txt"]
            head = f"expected: {GUARANTEES[kind]}\nfound: {text}"
            self._note(Failure(kind, text, {**known.files, "txt": report}, head), None, example.test)

    def _excuse(self, kind: str, finding: str, test: str | None) -> KnownFailure | None:
        kinds = {entry.kind for entry in self._known}
        entries = [
            entry
            for entry in (*self._known, KnownFailure(FLAW_NAME))
            if entry.matches(kind, finding)
            or (test and entry.matches_in_test(kind, finding, kinds, in_any_version=test in _OF_ALL_VERSIONS))
        ]
        self._shown.update(entries)
        return next(iter(entries), None)

    def _note(self, failure: Failure, known: KnownFailure | None, test: str | None) -> None:
        """The search keeps its own findings, because only their steps can be replayed and shrunk."""
        earlier = [finding for finding in self._of(failure.kind) if bool(finding.tests) == bool(test)]
        alike = [finding for finding in earlier if finding.known == known]
        if known is None and (test or len(alike) < MOST_WORDINGS):
            alike = [finding for finding in alike if wording(finding.failure.finding) == wording(failure.finding)]
        if not alike:
            name = failure.kind if test is None else f"test-{test}"
            number = len(earlier) if test is None else sum(finding.tests[:1] == [test] for finding in self.findings)
            alike = [Finding(f"{name}-{number + 1}" if number else name, failure, known)]
            self.findings += alike
        if test is None:
            alike[0].examples += 1
        else:
            alike[0].tests.append(test)

    def _of(self, kind: str) -> list[Finding]:
        return [finding for finding in self.findings if finding.failure.kind == kind]

    def change(self, test: FixedResult) -> Change | None:
        """How a result differs from its line in the file."""
        if test.is_by_chance and test.name in self.expected:
            return None
        return self.expected.compare(test.name, test.verdict)

    def is_expected(self, test: FixedResult) -> bool:
        """Whether the test has a line, and is no worse."""
        return self.change(test) not in {"worse", "new"}

    def is_new(self, finding: Finding) -> bool:
        """Whether it fails the run. If a fixed test has a line of its own, that line alone decides."""
        if finding.failure.kind == FLAW_NAME or not finding.tests:
            return finding.known is None
        return any(self.fails(test) for test in self.tests if test.name in finding.tests) and (
            finding.known is None or any(name in self.expected for name in finding.tests)
        )

    def fails(self, test: FixedResult) -> bool:
        """Whether a fixed test gives the exit code 1."""
        if test.name in self.expected:
            return self.change(test) == "worse"
        return any(finding.known is None and test.name in finding.tests for finding in self.findings)

    @property
    def has_new_failure(self) -> bool:
        """Whether a failure is not a known one, or a fixed test has become worse."""
        return any(map(self.is_new, self.findings)) or any(map(self.fails, self.tests))

    def known_but_not_shown(self) -> list[KnownFailure]:
        """The known failures that no example has met."""
        return [entry for entry in self._known if entry not in self._shown]

    def never_used(self) -> dict[str, str]:
        """The features that were skipped, and that no other example has used, each with its reason."""
        return {name: reason for name, reason in self.skipped.items() if name not in {*self._used, "simulator"}}

    def rows(self) -> list[Row]:
        """One row for each guarantee."""
        return [self._row(name) for name in ROWS]

    def _row(self, name: str) -> Row:
        work = {unit: int(count) for (guarantee, unit), count in self._work.items() if guarantee == name}
        if findings := self._of(name):
            shown = min(findings, key=lambda finding: not self.is_new(finding))
            places = [f"the test {test}" for test in shown.tests[:1]]
            if failed := sum(finding.examples for finding in findings):
                places.append(f"{min(failed, self.counts['examples'])} of {self.counts['examples']} examples")
            examples = " and in ".join(places)
            text = shown.failure.finding.removeprefix(f"{name}: ")
            return Row(name, "violated", f"{'new' if self.is_new(shown) else 'known'}, in {examples}: {text}", work)
        if after := self._broken_after.get(name):
            return Row(name, "violated", f"it broke only {_after(after)}", work)
        if work:
            detail = ", ".join(f"{unit}: {count}" for unit, count in work.items())
            detail += f"; apart from {FLAW_NAME}" * (name in self._broken_by_flaw)
            return Row(name, "holds", detail, work)
        for feature in NEEDED_FEATURES.get(name, ()):
            if feature in self.skipped:
                return Row(name, "not tested", f"{feature}: {self.skipped[feature]}", work)
        return Row(name, "not tested", "no example has exercised it", work)


def _tests_with_the_failed_step(example: Example) -> set[str]:
    """The earlier tests in which the same finding would have the same cause.

    The last read also checks what the subject of a test has left behind. So it is to blame only if it fails in the
    first test, which does nothing but write and read.
    """
    earlier = list(takewhile(lambda name: name != example.test, TESTS))
    if example.is_in_shared_step:
        return {*earlier}
    return {*earlier[:1]} if example.is_in_last_read else set()


def _after(kind: str) -> str:
    return f"after {kind}, perhaps as a consequence"


def _result(test: str, example: Example) -> FixedResult:
    """No broker can prevent the known flaw, but a test that it has ended has not done its work."""
    for failure in filter(None, (example.failure, *example.deviations)):
        if failure.kind == FLAW_NAME:
            return FixedResult(test, "not tested", failure.finding, is_by_chance=True)
        return FixedResult(test, "violated", failure.finding)
    if example.problem:
        return FixedResult(test, "unknown", example.problem)
    return FixedResult(test, "not tested" if example.not_tested else "holds", example.not_tested, example.is_by_chance)
