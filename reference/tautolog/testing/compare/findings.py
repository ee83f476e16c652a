"""The differences of a run, and which of them have the same cause."""

from __future__ import annotations

from collections.abc import Iterable

import attrs

from tautolog.testing.compare.comparison import REPEATS, BrokerComparison
from tautolog.testing.compare.differences import Kind
from tautolog.testing.compare.drawing.choices import by_site
from tautolog.testing.compare.drawing.draw import DrawnStep
from tautolog.testing.compare.playing import Observation, Played


@attrs.define(eq=False)
class RepeatedDifference:
    """A difference that has been repeated. `played` is the smallest run that shows it."""

    name: str
    played: Played
    examples: int = 1
    is_shrunk: bool = False
    others: list[RepeatedDifference] = attrs.field(factory=list)
    """The other differences that have the same cause."""

    @property
    def seen(self) -> Observation:
        """Where the run shows it first."""
        seen = self.played.first(self.name)
        assert seen is not None
        return seen

    @property
    def kind(self) -> Kind:
        """The kind of the difference."""
        return self.seen.difference.kind

    @property
    def names(self) -> list[str]:
        """The names of all differences with this cause."""
        return [self.name, *(other.name for other in self.others)]

    def shows(self, name: str) -> bool:
        """Whether the response with this difference also has that one."""
        other = self.played.first(name)
        return other is not None and other.exchange == self.seen.exchange

    def keep(self, comparison: BrokerComparison) -> None:
        """Play it once more, and leave its topics and groups. The report then has their names."""
        played = comparison.play(self.played.script.until(self.seen.exchange), REPEATS[0], {self.name}, keep=True)
        if played.first(self.name) is not None:
            self.played = played


def causes(findings: Iterable[RepeatedDifference]) -> list[RepeatedDifference]:
    """One finding for each cause, the worst first. Of those with one cause, the shortest stands for the others."""
    kinds = list(Kind)
    distinct: list[RepeatedDifference] = []
    for finding in sorted(
        findings, key=lambda finding: (finding.kind == Kind.MINOR, finding.seen.exchange, finding.name)
    ):
        first = next((other for other in distinct if _have_one_cause(other, finding)), None)
        if first is None:
            distinct.append(attrs.evolve(finding, others=[]))
        else:
            first.others.append(finding)
    return sorted(distinct, key=lambda finding: (kinds.index(finding.kind), finding.name))


def _have_one_cause(first: RepeatedDifference, second: RepeatedDifference) -> bool:
    """Two defects can show in one plain response. So one difference must never have been seen without the other."""
    if not first.is_shrunk or Kind.MINOR in {first.kind, second.kind}:
        return False
    if first.shows(second.name) and second.shows(first.name):
        return True
    return second.is_shrunk and bool(trigger := _trigger(first)) and trigger == _trigger(second)


def _trigger(finding: RepeatedDifference) -> set[object]:
    """The choices without which the changes before a read do no harm. Different reads can show the same harm."""
    script = finding.played.script.until(finding.seen.exchange)
    changes = {exchange.step for exchange in script.exchanges if exchange.request.is_change}
    if finding.seen.difference.request.is_change:
        return set()
    steps = [script.steps[number] for number in changes if number]
    return {
        (step.api, choice) for step in steps if isinstance(step, DrawnStep) for choice in by_site(step.choices or {})
    }
