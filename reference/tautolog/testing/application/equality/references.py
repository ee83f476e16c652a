"""Keeps the runs without faults, and compares a run with faults to those that fit the fates of its inputs.

The rules are the same for records and for requests:

* An input that was accepted must have all its results.
* An input that was refused must have all its results, or none.
* An input with a dead letter may have any part of its results, because an error does not say which work was done.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from itertools import combinations
from typing import Final

import attrs

from tautolog.testing.application.equality.difference import Difference, between
from tautolog.testing.application.equality.effects import Effects, Fates
from tautolog.testing.application.equality.items import Item, Source
from tautolog.testing.application.equality.lines import Line, Lines, View
from tautolog.testing.application.equality.task import Baseline, Outcome, Task

MOST_UNCERTAIN: Final = 3
"""Up to this number of uncertain inputs, each combination of them can get a run of its own."""


class References:
    """The runs without faults of one program. `run` is called once for each input that is asked for."""

    def __init__(
        self, run: Callable[[Task], Outcome], baseline: Baseline, source: Source, view: View, allow: Collection[str]
    ) -> None:
        self.effects = Effects()
        self.unsteady: set[Line] = set()
        """The results whose number has varied without faults. If duplicates are allowed, each is needed only once."""
        self._run, self._baseline, self._source, self._view, self._allow = run, baseline, source, view, allow
        self._outcomes: dict[tuple[int, ...], Outcome] = {(): Outcome()}

    def add(self, items: Sequence[Item], outcome: Outcome) -> None:
        """Keep a run that someone else has made."""
        self._outcomes[_numbers(items)] = outcome

    def forget(self) -> None:
        """Drop all runs, because they have not waited long enough."""
        self._outcomes = {(): Outcome()}

    def _outcome(self, items: Sequence[Item]) -> Outcome:
        __tracebackhide__ = True
        if _numbers(items) not in self._outcomes:
            self.add(items, self._run(Task("a run without faults", items, effects=self.effects)))
        return self._outcomes[_numbers(items)]

    def usual(self, items: Sequence[Item]) -> Outcome:
        """Return a run that shows which inputs are refused or given up without any fault."""
        return Outcome() if self._baseline.batch else self._outcome(items)

    def bounds(self, items: Sequence[Item]) -> list[list[Line]]:
        """Return the results that must be there, and then those that may be.

        Which records stay behind in a batch that is not full differs between runs. But more records push each of them out.
        """
        __tracebackhide__ = True
        if not (batch := self._baseline.batch) or not items:
            return [self._outcome(items).lines]
        more = self._source.first(items[-1].number + 2 * batch)[items[-1].number :]
        return [self._outcome(items[: -2 * batch]).lines, self._outcome([*items, *more]).lines]

    def required(self, items: Sequence[Item], view: View | None = None) -> list[Lines]:
        """Return how often each result of the `bounds` must be there."""
        __tracebackhide__ = True
        return [
            Counter(
                {line: 1 if line in self.unsteady else times for line, times in (view or self._view).of(lines).items()}
            )
            for lines in self.bounds(items)
        ]

    def fates(self, items: Sequence[Item], outcome: Outcome) -> Fates:
        """Return the inputs that the faults of a run have made uncertain."""
        usual, actual = self.usual(items), self._view.of(outcome.lines)
        refused, given_up = outcome.refused - usual.refused, outcome.given_up - usual.given_up
        return self.effects.of(items).fates(self.required(items)[0], actual, refused, given_up)

    def difference(self, items: Sequence[Item], outcome: Outcome, view: View | None = None) -> Difference:
        """Return what no fate of the uncertain inputs explains."""
        __tracebackhide__ = True
        found = self._smallest(items, outcome, view)
        if (
            found or outcome.given_up or self._baseline.partitions
        ):  # a consumer generates new ids when it repeats its work
            return found
        # A tied result has passed already, so one with a new id is only a duplicate.
        effects = self.effects.of(items)
        return found._replace(
            extra=Counter(line for line in effects.links.orphans(outcome.lines) if not effects.named(line))
        )

    def _smallest(self, items: Sequence[Item], outcome: Outcome, view: View | None) -> Difference:
        __tracebackhide__ = True
        effects, whole = self.effects.of(items), self.required(items, view)
        search = _Search(
            actual=(view or self._view).of(outcome.lines),
            fates=self.fates(items, outcome),
            effects=effects,
            allow=self._allow,
            has_batches=bool(self._baseline.batch),
            has_one_fault=len(outcome.struck) == 1,
            without=lambda numbers: self.required(_without(items, numbers), view),
        )
        if not (found := search.compare(whole)):
            return found
        if effects.can_predict and view is None:
            predicted = attrs.evolve(search, without=lambda numbers: [effects.without(whole[0], numbers)])
            if not (found := predicted.smallest()):
                return found
        return search.smallest()

    def may_hide_a_loss(self, items: Sequence[Item], outcome: Outcome) -> bool:
        """Whether a run that has passed has duplicates of a result that several inputs have, so that they may fill a gap."""
        view, whole = self._view, self.required(items)[0]
        if "loss" in self._allow or "duplicates" not in self._allow:
            return False
        required = self.effects.of(items).without(whole, self.fates(items, outcome).absent)
        actual = view.of(outcome.lines)
        # If an ignored field tells the results apart, as a generated id does, it also shows which of them are duplicates.
        usual, distinct = (view.of(dict.fromkeys(lines)) for lines in (self.bounds(items)[0], outcome.lines))
        return any(
            (distinct if usual[line] == whole[line] else actual)[line] != times
            for line, times in required.items()
            if 1 < times <= actual[line]
        )


@attrs.frozen(kw_only=True)
class _Search:
    """Looks for the inputs `without` which a run has the `actual` results."""

    actual: Lines
    fates: Fates
    effects: Effects
    allow: Collection[str]
    has_batches: bool
    has_one_fault: bool
    """Otherwise a doubt costs less than a long search, because runs with fewer faults leave fewer inputs uncertain."""
    without: Callable[[frozenset[int]], list[Lines]]

    def compare(self, references: Sequence[Lines], *, is_complete: bool = True) -> Difference:
        found = between(
            self.actual,
            references,
            is_complete=is_complete and not self.has_batches,
            allows_duplicates="duplicates" in self.allow,
        )
        return found._replace(missing=Counter()) if "loss" in self.allow else found

    def smallest(self) -> Difference:
        """Return the difference to the best reference."""
        __tracebackhide__ = True
        absent, unknown, given_up = self.fates
        if not unknown:
            return self._if_absent(absent)
        most = self.without(absent)
        # This accepts each result by itself, so it does not notice a request that has only some of its results.
        loose = self.compare([*most, *self.without(absent | unknown | given_up)], is_complete=False)
        counts_agree = self.effects.counts_agree(
            most[0] - self.actual, self.fates, allows_duplicates="duplicates" in self.allow
        )
        can_try_all = len(unknown) <= MOST_UNCERTAIN
        is_enough = self.effects.is_additive or "loss" in self.allow or (self.has_one_fault and not can_try_all)
        if loose.is_certain or (not loose and counts_agree and is_enough):
            return loose
        tried = []
        for taken in _subsets(unknown) if can_try_all else [frozenset[int](), unknown]:
            tried.append(self._if_absent(absent | unknown - taken))
            if not tried[-1]:
                return tried[-1]
        best = min(tried, key=lambda found: (found.is_certain, found.extra.total(), found.missing.total()))
        return best if can_try_all else best._replace(is_open=True)

    def _if_absent(self, absent: frozenset[int]) -> Difference:
        __tracebackhide__ = True
        given_up = self.fates.given_up
        references = [*self.without(absent), *self.without(absent | given_up)]
        found = self.compare(references, is_complete=len(given_up) <= 1)
        if found.doubtful and self.has_one_fault and len(given_up) <= MOST_UNCERTAIN:
            for taken in _subsets(given_up):
                references += self.without(absent | given_up - taken)
                if not (found := self.compare(references)):
                    break
        return found


def _subsets(numbers: frozenset[int]) -> Iterator[frozenset[int]]:
    """Yield the likely ones first: the inputs after the one that was in flight usually meet a service that is down."""
    for size in range(len(numbers) + 1):
        yield from map(frozenset, combinations(sorted(numbers), size))


def _without(items: Sequence[Item], numbers: Collection[int]) -> list[Item]:
    return [item for item in items if item.number not in numbers]


def _numbers(items: Sequence[Item]) -> tuple[int, ...]:
    return tuple(item.number for item in items)
