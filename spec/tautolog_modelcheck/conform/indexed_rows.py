"""The rows of a relation in a large instance: an immutable set whose next version costs only the rows that change.

All versions of a relation share one mutable table. The version that was read last owns it, and each other version has
its difference from a neighbour that is nearer to the owner. Reading a version moves the table to it (Baker's "shallow
binding"). A log with one possible state always reads the newest version, so the table moves by one step at a time.

>>> first = IndexedRows({(0, 7), (1, 7)})
>>> second = first.changed(removed={(0, 7)}, added={(2, 7)})
>>> sorted(second.select(0, (1,), (7,))), sorted(first.select(0, (1,), (7,)))
([1, 2], [0, 1])
"""

# ruff: noqa: SLF001  # the versions of a relation change each other's links

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from collections.abc import Set as AbstractSet
from functools import reduce
from itertools import chain
from operator import xor
from typing import Any, Final

Row = tuple[int, ...]
_Index = dict[Row, dict[Any, int]]
"""For each key, how many rows have each selected value."""

MAX_DISTANCE: Final = 64
"""A version that is farther from the table gets a copy. Two possible states would otherwise move it ever farther."""


class _Table:
    """A set of rows, with an index for each kind of `select` that it has been asked."""

    __slots__ = ("_indexes", "rows")

    def __init__(self, rows: set[Row]) -> None:
        self.rows = rows
        self._indexes: dict[tuple[int | None, tuple[int, ...]], _Index] = {}

    def index(self, column: int | None, key_columns: tuple[int, ...]) -> _Index:
        index = self._indexes.get((column, key_columns))
        if index is None:
            index = self._indexes[column, key_columns] = {}
            for row in self.rows:
                _count(index, column, key_columns, row, 1)
        return index

    def toggle(self, rows: Iterable[Row]) -> None:
        for row in rows:
            if row in self.rows:
                self.rows.remove(row)
                change = -1
            else:
                self.rows.add(row)
                change = 1
            for (column, key_columns), index in self._indexes.items():
                _count(index, column, key_columns, row, change)


def _count(index: _Index, column: int | None, key_columns: tuple[int, ...], row: Row, change: int) -> None:
    key = tuple([row[position] for position in key_columns])
    value = row if column is None else row[column]
    counts = index.setdefault(key, {})
    counts[value] = counts.get(value, 0) + change
    if not counts[value]:
        del counts[value]
    if not counts:
        del index[key]


class IndexedRows(AbstractSet[Row]):
    """One version of a relation. An equal `frozenset` has another hash, so an instance never mixes the two."""

    __slots__ = ("_difference", "_hash_code", "_size", "_source")

    def __init__(self, rows: Iterable[Row] = ()) -> None:
        table = _Table(set(rows))
        self._source: _Table | IndexedRows = table
        self._difference: tuple[Row, ...] = ()
        """The rows that are either in this version or in its source."""
        self._size = len(table.rows)
        self._hash_code: int = reduce(xor, map(hash, table.rows), 0)

    def changed(self, removed: AbstractSet[Row], added: AbstractSet[Row]) -> IndexedRows:
        """The next version, or this one if nothing changes. A row that is both removed and added stays."""
        rows = self._table().rows
        gone = [row for row in removed if row in rows and row not in added]
        new = [row for row in added if row not in rows]
        if not gone and not new:
            return self
        version = IndexedRows.__new__(IndexedRows)
        version._source = self
        version._difference = (*gone, *new)
        version._size = self._size + len(new) - len(gone)
        version._hash_code = reduce(xor, map(hash, version._difference), self._hash_code)
        return version

    def select(self, column: int | None, key_columns: tuple[int, ...], key: Row) -> Collection[Any]:
        """The distinct elements in `column` of the rows that have `key` in `key_columns`. None selects whole rows.

        The result is valid only until another version is read.
        """
        return self._table().index(column, key_columns).get(key, ())

    def _path(self) -> tuple[list[IndexedRows], _Table]:
        """The versions from this one to the owner of the table, and the table."""
        path = [self]
        while not isinstance(source := path[-1]._source, _Table):
            path.append(source)
        return path, source

    def _table(self) -> _Table:
        """Make this version the owner of a table."""
        if isinstance(self._source, _Table):
            return self._source
        path, table = self._path()
        if len(path) > MAX_DISTANCE:
            table = _Table(table.rows ^ _net_difference(path))
        else:
            owner = path.pop()
            for version in reversed(path):
                table.toggle(version._difference)
                owner._source = version
                owner._difference = version._difference
                owner = version
        self._source = table
        self._difference = ()
        return table

    def __contains__(self, row: object) -> bool:
        return row in self._table().rows

    def __iter__(self) -> Iterator[Row]:
        return iter(tuple(self._table().rows))

    def __len__(self) -> int:
        return self._size

    def __hash__(self) -> int:
        return self._hash_code

    def __xor__(self, other: AbstractSet[Any]) -> set[Any]:
        if isinstance(other, IndexedRows):
            own_path, own_table = self._path()
            other_path, other_table = other._path()
            if own_table is other_table:
                return _net_difference([*own_path, *other_path])
        return set(self) ^ set(other)

    def __eq__(self, other: object) -> bool:
        if isinstance(other, IndexedRows) and self._hash_code != other._hash_code:
            return False
        return isinstance(other, AbstractSet) and not self ^ other


def _net_difference(path: Iterable[IndexedRows]) -> set[Row]:
    rows: set[Row] = set()
    for version in path:
        rows.symmetric_difference_update(version._difference)
    return rows


class Joined:
    """The elements of several selections, which are not copied. An element may come more than once."""

    def __init__(self, *parts: Collection[int]) -> None:
        self._parts = parts

    def __len__(self) -> int:
        return sum(map(len, self._parts))

    def __iter__(self) -> Iterator[int]:
        return chain.from_iterable(self._parts)
