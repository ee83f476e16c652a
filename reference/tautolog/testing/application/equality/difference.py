"""Compares the results of runs, and says in which fields they differ."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from functools import reduce
from operator import and_, or_
from typing import Final, NamedTuple

import attrs

from tautolog.testing.application.equality.lines import KEY, Field, Line, Lines, View, name_of
from tautolog.testing.application.passwords import shortened

SHOWN: Final = 4
"""How many lines of each kind a message shows."""
_WORD: Final = re.compile(r"\d+|[^\W\d]+")


class Difference(NamedTuple):
    """The lines in which results differ, and true if there is such a line.

    A `doubtful` line is in no reference, but may be in a reference that has not run.
    """

    missing: Lines
    extra: Lines
    doubtful: Lines
    is_open: bool = False
    """Whether a reference that has not run may explain all of it."""

    def __bool__(self) -> bool:
        return bool(self.missing or self.extra or self.doubtful)

    @property
    def is_certain(self) -> bool:
        """Whether no other reference can explain it. Where sums are unknown, a line can be in all references by chance."""
        return bool(self) and not self.doubtful and not self.is_open

    def size(self) -> str:
        """Say how many results differ.

        >>> Difference(Counter("a"), Counter("bb"), Counter()).size()
        '1 missing, 2 too many'
        """
        numbers = {"missing": self.missing.total(), "too many": (self.extra + self.doubtful).total()}
        return ", ".join(f"{number} {title}" for title, number in numbers.items() if number)

    def words(self, missing: str = "missing", extra: str = "too many") -> str:
        """Return some of its lines."""
        found = []
        for title, lines in ((missing, self.missing), (extra, self.extra + self.doubtful)):
            for line, count in list(lines.items())[:SHOWN]:
                found.append(
                    f"  {title} in {line.place}: {shortened(line.text, 200)}{f' ({count} times)' * (count > 1)}"
                )
            if len(lines) > SHOWN:
                found.append(f"  … and {len(lines) - SHOWN} more")
        return "\n".join(found)


def between(
    actual: Lines, references: Sequence[Lines], *, is_complete: bool = True, allows_duplicates: bool = False
) -> Difference:
    """Each line must be there as often as in one of the references, or in between. With duplicates, it may be there more often.

    There are several references if it is not known whether some input took effect. They are not complete if a combination of that
    input has not run. Its sums and counts are then unknown.
    """
    most = reduce(or_, references)
    extra = Counter(
        {line: count for line, count in (actual - most).items() if not (allows_duplicates and line in most)}
    )
    is_known = is_complete or all(one == most for one in references)
    doubtful = Counter({line: count for line, count in extra.items() if line not in most and not is_known})
    return Difference(reduce(and_, references) - actual, extra - doubtful, doubtful)


def words_of(text: str) -> set[str]:
    """Return the numbers and the words in a text."""
    return set(_WORD.findall(text))


def _of_place(lines: Iterable[Line], place: str) -> list[Line]:
    return [line for line in lines if line.place == place]


def _fields(lines: Iterable[Line]) -> list[Field]:
    return list(dict.fromkeys(Field(line.place, name_of(path)) for line in lines for path, _ in line.fields))


def _values(lines: Iterable[Line], field: Field) -> Counter[tuple[str, ...]]:
    return Counter(line.get(field.name) for line in lines)


def _numbers_its_lines(lines: Lines, field: Field) -> bool:
    """Whether a field counts 1, 2, 3 from any start, as a serial column does."""
    texts = ["".join(line.get(field.name)) for line in _of_place(lines.elements(), field.place)]
    if len(texts) < 2 or not all(re.fullmatch(r"\d{1,18}", text) for text in texts):
        return False
    numbers = sorted(map(int, texts))
    return numbers == list(range(numbers[0], numbers[0] + len(numbers)))


def counting_fields(reference: Lines, actual: Lines) -> list[Field]:
    """Return the fields whose values are consecutive numbers without faults, and that no two different results share with faults."""
    return [
        field
        for field in _fields(reference)
        if _numbers_its_lines(reference, field)
        and max(_values(_of_place(actual, field.place), field).values(), default=1) == 1
    ]


def serial_fields(view: View, reference: Sequence[Line], actual: Sequence[Line]) -> Iterator[Field]:
    """Yield the fields that only number their lines. A rollback leaves a gap in such a field, which no run without faults has."""
    lines = view.of(reference)
    for field in counting_fields(lines, view.of(actual)):
        own = _of_place(view.of(actual).elements(), field.place)
        rest = _of_place(view.without(field).of(reference), field.place)
        if len(_values(own, field)) == len(own) and len(rest) == len(_of_place(lines, field.place)):
            yield field


class Variation(NamedTuple):
    """Why the results of two runs are not equal."""

    fields: list[Field]
    """The fields that vary between the runs. Without these fields, the results in their places are equal."""
    last_values: list[str]
    """The topics in which the last value of each key is the same."""
    others: list[str]
    """The places for which neither helps."""


def variation(view: View, first: Sequence[Line], second: Sequence[Line]) -> Variation:
    """Explain the difference of each place."""
    found = Variation([], [], [])
    for place in dict.fromkeys(line.place for line in (*first, *second)):
        ones, others = _of_place(first, place), _of_place(second, place)
        if view.of(ones) == view.of(others):
            continue
        by_key = attrs.evolve(view, keys=(*view.keys, Field(place, KEY)))
        fields = _varying(view, ones, others)
        if fields and len(ones) == len(others):
            found.fields.extend(fields)
        elif by_key.of(ones) == by_key.of(others):
            found.last_values.append(place)
        elif fields:
            found.fields.extend(fields)
        else:
            found.others.append(place)
    return found


def _varying(view: View, ones: list[Line], others: list[Line]) -> list[Field]:
    """A time has other values in each run. A serial column has the same ones, but in other lines."""
    first, second = view.of(ones), view.of(others)
    if first.total() != second.total():
        return []
    fields = _fields([*first, *second])
    changed = [one for one in fields if _values(first.elements(), one) != _values(second.elements(), one)]
    rest = [one for one in fields if one not in changed]
    rest.sort(key=lambda one: not (_ascends(ones, one) and _ascends(others, one)))
    for chosen in (changed, *([*changed, one] for one in rest)):
        if view.without(*chosen).of(ones) == view.without(*chosen).of(others):
            is_everything = len(chosen) == len(fields)  # then some results are missing, unless all are generated
            return [] if is_everything and first & second else chosen
    return []


def _ascends(lines: list[Line], field: Field) -> bool:
    values = [(len(text), text) for text in ("".join(line.get(field.name)) for line in lines)]
    return values == sorted(set(values))
