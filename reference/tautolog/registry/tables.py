"""The tables of a registry. No operation reads or writes more than the rows that it concerns."""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Iterator, Mapping
from typing import Generic, TypeVar

Key = TypeVar("Key", bound=Hashable)
Row = TypeVar("Row")


class Table(Mapping[Key, Row], Generic[Key, Row]):
    """Rows by key, which remember their changes until these are stored.

    `terms` gives the terms under which `having` finds a row.

    >>> table = Table(lambda row: [len(row)])
    >>> table.put(1, "tea")
    >>> list(table.having(3)), table.changes()
    (['tea'], [(1, 'tea')])
    >>> table.roll_back()
    >>> list(table.having(3))
    []
    """

    def __init__(self, terms: Callable[[Row], Collection[Hashable]] = lambda _: ()) -> None:
        self._terms = terms
        self._rows: dict[Key, Row] = {}
        self._index: dict[Hashable, dict[Key, Row]] = {}
        self._committed: dict[Key, Row | None] = {}
        """The former row of each key that has changed."""

    def __getitem__(self, key: Key) -> Row:
        return self._rows[key]

    def __iter__(self) -> Iterator[Key]:
        return iter(self._rows)

    def __len__(self) -> int:
        return len(self._rows)

    def having(self, term: Hashable) -> Collection[Row]:
        """The rows with this term, from the oldest on."""
        return self._index.get(term, {}).values()

    def put(self, key: Key, row: Row | None) -> None:
        """Add or replace a row. None removes it."""
        former = self._rows.get(key)
        self._committed.setdefault(key, former)
        terms = () if row is None else self._terms(row)
        if former is not None:
            for term in {*self._terms(former)}.difference(terms):
                del self._index[term][key]
                if not self._index[term]:
                    del self._index[term]
        if row is None:
            self._rows.pop(key, None)
            return
        self._rows[key] = row
        for term in terms:
            self._index.setdefault(term, {})[key] = row

    def changes(self) -> list[tuple[Key, Row | None]]:
        """The rows that differ from those at the last `commit`."""
        return [(key, self._rows.get(key)) for key, former in self._committed.items() if self._rows.get(key) != former]

    def commit(self) -> None:
        self._committed.clear()

    def roll_back(self) -> None:
        """Undo the changes since the last `commit`."""
        for key, former in self._committed.items():
            self.put(key, former)
        self.commit()
