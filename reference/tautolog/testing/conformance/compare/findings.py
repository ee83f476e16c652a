"""The differences of a run, and which of them have the same cause."""

from __future__ import annotations

import re
from collections.abc import Iterable
from enum import IntEnum, auto
from typing import Final

import attrs

from tautolog.testing.conformance.compare.comparison import REPEATS, BrokerComparison
from tautolog.testing.conformance.compare.differences import FieldDifference, Kind
from tautolog.testing.conformance.compare.drawing.choices import by_site
from tautolog.testing.conformance.compare.drawing.draw import DrawnStep
from tautolog.testing.conformance.compare.playing import Observation, Played
from tautolog.testing.conformance.compare.requests import ERROR_FIELDS, errors_of, find

_OF_RECORDS: Final = re.compile(r"\.records(\.(?!\w+_epoch|max_timestamp)\w+)?$|\.aborted_transactions")
"""The fields that decide which records an application gets, and what is in them."""
_OF_ADMINS: Final = re.compile(r"describe|list_(?!offsets)|alter|create|delete|elect")
"""No producer and no consumer needs these APIs."""
_FENCING: Final = frozenset(
    [
        *("PRODUCER_FENCED", "INVALID_PRODUCER_EPOCH", "INVALID_PRODUCER_ID_MAPPING"),
        *("ILLEGAL_GENERATION", "UNKNOWN_MEMBER_ID", "FENCED_INSTANCE_ID", "FENCED_MEMBER_EPOCH", "STALE_MEMBER_EPOCH"),
    ]
)


class Harm(IntEnum):
    """From the worst to the mildest."""

    CORRUPT_RECORDS = auto()
    WRONG_RECORDS = auto()
    NO_RESPONSE = auto()
    REFUSED = auto()
    OTHER = auto()
    NONE = auto()


def harm_of(difference: FieldDifference) -> Harm:
    """What a difference does to applications."""
    if difference.is_corruption:
        return Harm.CORRUPT_RECORDS
    if _serves_fenced_client(difference):
        return Harm.WRONG_RECORDS
    if difference.kind == Kind.WRONG_DATA:
        has_records = any(find([difference.expected, difference.actual], "records"))
        return Harm.WRONG_RECORDS if has_records or _OF_RECORDS.search(difference.path) else Harm.OTHER
    harms = {Kind.NO_RESPONSE: Harm.NO_RESPONSE, Kind.REFUSED: Harm.REFUSED, Kind.MINOR: Harm.NONE}
    return harms.get(difference.kind, Harm.OTHER)


def _serves_fenced_client(difference: FieldDifference) -> bool:
    """A zombie can then write, or commit offsets, so records are doubled or skipped. That it can leave does no harm."""
    if difference.kind == Kind.MINOR or not difference.path.endswith(ERROR_FIELDS):
        return False
    is_accepted = not errors_of(difference.actual_entry)
    return is_accepted and difference.expected in _FENCING and difference.request.api != "leave_group"


@attrs.define(eq=False)
class RepeatedDifference:
    """A difference that has been repeated, or shows corruption. `played` is the smallest run that shows it."""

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
    def rank(self) -> tuple[int, ...]:
        """Lower is worse. With the same harm, the usual requests of producers and consumers come first."""
        difference = self.seen.difference
        request = difference.request
        is_of_admins = _OF_ADMINS.search(request.api) is not None
        return harm_of(difference), is_of_admins, bool(request.unusual), -self.examples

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
    """One finding for each cause, the worst first. The worst and shortest of a cause stands for its others."""
    distinct: list[RepeatedDifference] = []
    for finding in sorted(
        findings, key=lambda finding: (harm_of(finding.seen.difference), finding.seen.exchange, finding.name)
    ):
        first = next((other for other in distinct if _have_one_cause(other, finding)), None)
        if first is None:
            distinct.append(attrs.evolve(finding, others=[]))
        else:
            first.others.append(finding)
    return sorted(distinct, key=lambda finding: (finding.rank, finding.name))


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
