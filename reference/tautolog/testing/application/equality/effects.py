"""Which results each input causes, as the runs without faults show it.

A refused request may or may not have taken effect, and so may any input with a dead letter. To check a run with such inputs, the test
must know whose results are missing. It compares a run with the whole input to a run without its first half, and finds three kinds:

* A *tied* result names its input in a field, as a row with the number of its request does.
* A *counted* result does not, but each input adds the same number of them, as with an event that has only a generated id.
* Any other result, such as a sum, is known only for the inputs that have had a run of their own.

This is inferred from two runs, so it only chooses the reference and saves runs and waits. A violation always needs a real reference.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

import attrs

from tautolog.testing.application.equality.difference import words_of
from tautolog.testing.application.equality.items import DISTINCTIVE, Item, marks
from tautolog.testing.application.equality.lines import Field, Line, Lines, View, name_of
from tautolog.testing.application.equality.links import Links

Group = Line | str
"""Results that are counted together: all copies of one line, or else the untied lines of a place."""


class Fates(NamedTuple):
    """The inputs that need not have all their results. A refused request with any tied result is not among them."""

    absent: frozenset[int]
    """The refused requests that have none of their tied results, and therefore must have no other result either."""
    unknown: frozenset[int]
    """The refused requests that have no tied result even without faults. Each must have all its results, or none."""
    given_up: frozenset[int]
    """The inputs with a dead letter. They may have any part of their results."""


@attrs.frozen(kw_only=True)
class Effects:
    """What each input causes. The defaults say that nothing is known."""

    owners: Mapping[str, int] = attrs.field(factory=dict)
    """The input of each word that only one input has."""
    fields: Collection[Field] = ()
    """The fields in which such a word names an input."""
    counts: Mapping[Group, int] = attrs.field(factory=dict)
    """How many results each input adds to a group."""
    untied: Collection[str] = ()
    """The places in which some results depend on the input, but do not name it."""
    is_additive: bool = False
    """Whether each result that depends on the input is tied or counted."""
    links: Links = attrs.field(factory=Links)

    @classmethod
    def learn(cls, items: Sequence[Item], whole: Lines, left_out: Collection[int], rest: Lines) -> Effects:
        """Compare the results of the `whole` input to the `rest` that remains without some inputs."""
        owners = _owners(items)
        in_rest = _named_by_field(owners, rest)
        fields = {  # a serial column or a constant may look like the number of an input, but it stays without that input
            field
            for field, numbers in _named_by_field(owners, whole).items()
            if not numbers.isdisjoint(left_out) and in_rest.get(field, set()).isdisjoint(left_out)
        }
        effects, sums = cls(owners=owners, fields=fields), {line.place for line in rest - whole}
        untied = {line: times for line, times in (whole - rest).items() if not effects.named(line)}
        totals: Counter[Group] = Counter()
        for line, times in untied.items():
            if line.place not in sums:
                totals[line if times > 1 and times % len(left_out) == 0 else line.place] += times
        counts = {group: total // len(left_out) for group, total in totals.items() if total % len(left_out) == 0}
        return attrs.evolve(
            effects,
            counts=counts,
            untied={line.place for line in untied},
            is_additive=not sums and len(counts) == len(totals),
        )

    def of(self, items: Sequence[Item]) -> Effects:
        """Return the same knowledge for a run with other inputs."""
        return attrs.evolve(self, owners=_owners(items))

    def named(self, *lines: Line) -> set[int]:
        """Return the inputs that these results name."""
        by_field = _named_by_field(self.owners, lines)
        return {number for field, numbers in by_field.items() if field in self.fields for number in numbers}

    def generated_ids(self, view: View, lines: Iterable[Line]) -> dict[str, int]:
        """Return the input of each ignored value in a tied result, because a dead letter may have nothing but such an id."""
        owners: dict[str, set[int]] = {}
        for line in lines:
            for path, value in line.fields:
                if any(field.covers(line, path) for field in view.ignored):
                    owners.setdefault(value.strip('"'), set()).update(self.named(line))
        return {text: min(numbers) for text, numbers in owners.items() if len(numbers) == 1 and DISTINCTIVE.match(text)}

    def fates(self, reference: Lines, actual: Lines, refused: set[int], given_up: set[int]) -> Fates:
        """Decide from the tied results which of the refused requests have taken effect."""
        unseen = frozenset(refused - given_up - self.named(*actual) if refused else ())
        absent = unseen and unseen & self.named(*reference)
        return Fates(absent, unseen - absent, frozenset(given_up))

    @property
    def can_predict(self) -> bool:
        """Whether `without` knows each line that an input adds, and not only their number."""
        return self.is_additive and all(isinstance(group, Line) for group in self.counts)

    def without(self, reference: Lines, numbers: Collection[int]) -> Lines:
        """Predict the results of a run without some inputs."""
        kept = (line for line in reference if self.named(line).isdisjoint(numbers))
        return +Counter({line: reference[line] - self.counts.get(line, 0) * len(numbers) for line in kept})

    def awaited(self, missing: Lines, fates: Fates) -> list[Line]:
        """Return the missing results that the uncertain inputs do not explain. A sum that differs may be late, too."""
        if not any(fates):
            return list(missing)
        lacking = self._lacking(missing)
        without_effect = min([len(fates.absent | fates.unknown), *map(int, lacking.values())]) * self.is_additive
        excused = without_effect + len(fates.given_up)
        # If an untied result may be that of a request that seems absent, its tied results may still come.
        absent = fates.absent if without_effect >= len(fates.absent) else frozenset()

        def is_awaited(line: Line) -> bool:
            if numbers := self.named(line):
                return numbers.isdisjoint(absent | fates.given_up)
            return line not in lacking or lacking[line] > excused

        return [line for line in missing if is_awaited(line)]

    def counts_agree(self, missing: Lines, fates: Fates, *, allows_duplicates: bool) -> bool:
        """Whether all groups lack the results of the same number of `unknown` inputs. Duplicates may fill a group of equal lines."""
        lacking = self._lacking(missing).items()
        return any(
            all(
                inputs <= number + len(fates.given_up)
                and (inputs >= number or (allows_duplicates and isinstance(group, Line)))
                for group, inputs in lacking
            )
            for number in range(len(fates.unknown) + 1)
        )

    def _group(self, line: Line) -> Group:
        return line if line in self.counts else line.place

    def _lacking(self, missing: Lines) -> dict[Group, float]:
        """Return for each counted group how many inputs it would take to add its missing results."""
        totals = Counter(self._group(line) for line in missing.elements() if not self.named(line))
        return {group: totals[group] / count for group, count in self.counts.items()}


def _owners(items: Sequence[Item]) -> dict[str, int]:
    return {word: number for number, words in marks(items).items() for word in words}


def _named_by_field(owners: Mapping[str, int], lines: Iterable[Line]) -> dict[Field, set[int]]:
    found: dict[Field, set[int]] = {}
    for line in lines:
        for path, value in line.fields:
            if numbers := {owners[word] for word in words_of(value) if word in owners}:
                found.setdefault(Field(line.place, name_of(path)), set()).update(numbers)
    return found
