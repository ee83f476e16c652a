"""Adds the examples of a run up to one row for each guarantee. A guarantee that no work has tested does not hold."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from typing import Final, Literal, NamedTuple

import attrs

from tautolog.testing.stateful.model.late_requests import FLAW_NAME
from tautolog.testing.stateful.model.violations import GUARANTEES, NEEDED_FEATURES
from tautolog.testing.stateful.report.examples import Example, Failure
from tautolog.testing.stateful.report.known import KnownFailure

ROWS: Final = [name for name in GUARANTEES if "accepted losses" not in NEEDED_FEATURES.get(name, ())]
"""The stock machine accepts no loss."""
MOST_WORDINGS: Final = 3
"""Two bugs can break one guarantee. So new failures are reported apart if their findings differ in more than numbers."""


@attrs.define
class Finding:
    """The first failure of a kind, and in how many `examples` such a failure has shown. Its files have the `name`."""

    name: str
    failure: Failure
    known: KnownFailure | None
    examples: int = 1


class Row(NamedTuple):
    """The verdict on a guarantee. `work` is by unit, and `detail` has that work, the finding or the reason in words."""

    name: str
    verdict: Literal["holds", "violated", "not tested"]
    detail: str
    work: dict[str, int]


class Totals:
    """The examples of a run. No broker can prevent the known flaw of the protocol, so it is always a known failure."""

    def __init__(self, known: Sequence[KnownFailure], *, is_real: bool) -> None:
        self.counts: Counter[str] = Counter(examples=0)
        self.findings: list[Finding] = []
        self.skipped = {"simulator": "only there can the test look into a broker"} if is_real else {}
        """The last reason why an example has not used a feature."""
        self._known = known
        self._shown: set[KnownFailure] = set()
        self._work: Counter[tuple[str, str]] = Counter()
        self._used: set[str] = set()
        self._broken_after: dict[str, str] = {}
        self._broken_by_flaw: set[str] = set()

    def add(self, example: Example) -> list[Finding]:
        """Return its findings, except those that are like earlier ones."""
        self.counts.update(example.counts, examples=1)
        self.skipped |= example.skipped
        self._work += example.work
        self._used |= example.used - example.skipped.keys()
        if (failure := example.failure) is None:
            return []
        self._broken_after |= {kind: failure.kind for kind, _ in example.also_broken}
        if failure.kind == FLAW_NAME:
            self._broken_by_flaw.add(failure.finding.partition(":")[0])
        before = len(self.findings)
        self._note(failure, known := self._excuse(failure.kind, failure.finding))
        if known is not None:  # nothing tells its consequences from a new bug, so each needs a line of its own
            later = [(kind, f"{text}; {_after(failure.kind)}") for kind, text in example.also_broken]
            for kind, text in [entry for entry in later if self._excuse(*entry) is None][:1]:
                report = f"{text}\nit follows this known failure:\n".encode() + failure.files["txt"]
                self._note(Failure(kind, text, {**failure.files, "txt": report}), None)
        return self.findings[before:]

    def _excuse(self, kind: str, finding: str) -> KnownFailure | None:
        entries = [entry for entry in (*self._known, KnownFailure(FLAW_NAME)) if entry.matches(kind, finding)]
        self._shown.update(entries)
        return next(iter(entries), None)

    def _note(self, failure: Failure, known: KnownFailure | None) -> None:
        earlier = self._of(failure.kind)
        alike = [finding for finding in earlier if finding.known == known]
        if known is None and len(alike) < MOST_WORDINGS:
            alike = [finding for finding in alike if _wording(finding.failure) == _wording(failure)]
        if alike:
            alike[0].examples += 1
            return
        self.findings.append(Finding(f"{failure.kind}-{len(earlier) + 1}" if earlier else failure.kind, failure, known))

    def _of(self, kind: str) -> list[Finding]:
        return [finding for finding in self.findings if finding.failure.kind == kind]

    @property
    def has_new_failure(self) -> bool:
        """Whether a failure is not a known one."""
        return any(finding.known is None for finding in self.findings)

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
            shown = min(findings, key=lambda finding: finding.known is not None)
            examples = f"{sum(finding.examples for finding in findings)} of {self.counts['examples']} examples"
            text = shown.failure.finding.removeprefix(f"{name}: ")
            return Row(name, "violated", f"{'new' if shown.known is None else 'known'}, in {examples}: {text}", work)
        after = self._broken_after.get(name)
        if work:
            detail = ", ".join(f"{unit}: {count}" for unit, count in work.items())
            detail += f"; apart from {FLAW_NAME}" * (name in self._broken_by_flaw)
            return Row(name, "holds", f"{detail}; it broke only {_after(after)}" if after else detail, work)
        if after:
            return Row(name, "not tested", f"it broke only {_after(after)}", work)
        for feature in NEEDED_FEATURES.get(name, ()):
            if feature in self.skipped:
                return Row(name, "not tested", f"{feature}: {self.skipped[feature]}", work)
        return Row(name, "not tested", "no example has exercised it", work)


def _after(kind: str) -> str:
    return f"after {kind}, perhaps as a consequence"


def _wording(failure: Failure) -> str:
    return re.sub(r"\d+", "", failure.finding.partition("; ")[0])  # the rest says who has seen it
