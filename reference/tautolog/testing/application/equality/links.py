"""The generated ids that two places share, as a row and its event do.

Such ids are ignored, because each run generates other ones. If duplicates are allowed too, counting is not enough: a duplicate of one
event would stand in for a lost one, and an event whose row was never written would look like a duplicate. But within one run, the ids
still show which result belongs to which.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from itertools import permutations
from typing import Final, NamedTuple

from tautolog.testing.application.equality.lines import Field, Line, View, name_of

_GENERATED: Final = re.compile(r'"?((?=.*[A-Za-z])[\w-]{12,})"?')
"""A UUID or the like. Two serial numbers or two times may be equal by chance."""


class Links(NamedTuple):
    """The pairs of ignored fields that have the same ids without faults, in both orders."""

    pairs: Sequence[tuple[Field, Field]] = ()

    @classmethod
    def learn(cls, view: View, lines: Sequence[Line]) -> Links:
        """Find them in the results of a run without faults."""
        fields = dict.fromkeys(
            Field(line.place, name_of(path))
            for line in lines
            for path, _ in line.fields
            if line.place not in dict(view.keys) and any(field.covers(line, path) for field in view.ignored)
        )
        ids = {field: _ids(field, lines) for field in fields}
        pairs = [
            (a, b) for a, b in permutations(fields, 2) if a.place != b.place and len(ids[a]) > 1 and ids[a] == ids[b]
        ]
        return cls(pairs if len(cls(pairs).distinct(view, lines)) == len(lines) else ())

    def distinct(self, view: View, lines: Sequence[Line]) -> list[Line]:
        """Leave out the duplicates of each result that has such an id."""
        found: dict[object, Line] = {}
        for position, line in enumerate(lines):
            ids = frozenset(text for field, _ in self.pairs for text in _ids(field, [line]))
            found.setdefault((ids, *view.of([line])) if ids else position, line)
        return list(found.values())

    def orphans(self, lines: Sequence[Line]) -> list[Line]:
        """Return the results whose id is missing in the other place."""
        known = [(field, _ids(other, lines)) for field, other in self.pairs]
        return [line for line in lines if any(_ids(field, [line]) - ids for field, ids in known)]


def _ids(field: Field, lines: Iterable[Line]) -> set[str]:
    values = (value for line in lines if line.place == field.place for value in line.get(field.name))
    return {found[1] for value in values if (found := _GENERATED.fullmatch(value))}
