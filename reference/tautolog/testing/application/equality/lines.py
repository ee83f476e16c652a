"""Turns results into lines with named fields, so that a field which varies can be named and left out.

The fields of JSON have their paths as names, such as `order.time`. The columns of other text have their numbers. A record has the
fields of its value, and `@key`; a value that is no JSON object is the field `@value`.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Any, Final, NamedTuple

import attrs

from tautolog.testing.application.comparison import as_text
from tautolog.testing.application.passwords import short_repr
from tautolog.testing.fixtures.record import Record

KEY, VALUE = "@key", "@value"
SEPARATORS: Final = "\t|,;"
"""The first of these that a line has separates its columns. Without any, spaces do."""
Fields = tuple[tuple[str, str], ...]


@attrs.frozen(cache_hash=True)
class Line:
    """One result. Two lines are equal if their places and their fields are."""

    place: str
    fields: Fields
    text: str = attrs.field(eq=False)
    """The result as a message shows it. This text is not compared."""

    def get(self, name: str) -> tuple[str, ...]:
        """Return the values of a field, and of the fields inside of it."""
        return tuple(value for path, value in self.fields if _is_in(path, name))


Lines = Counter[Line]


def name_of(path: str) -> str:
    """Return the name of a field. It stands for all elements of a list.

    >>> name_of("items[2].price")
    'items.price'
    """
    return re.sub(r"\[\d+\]", "", path).removeprefix(".")


def _is_in(path: str, name: str) -> bool:
    return f"{name_of(path)}.".startswith(f"{name}.")


def _flat(path: str, node: Any) -> Iterator[tuple[str, str]]:
    if isinstance(node, dict) and node:
        for name in sorted(node):
            yield from _flat(f"{path}.{name}" if path else name, node[name])
    elif isinstance(node, list) and node:
        for index, one in enumerate(node):
            yield from _flat(f"{path}[{index}]", one)
    else:
        yield path or VALUE, json.dumps(node)


def _document(path: str, text: str) -> Fields | None:
    if not text.startswith(("{", "[")):
        return None
    try:
        return tuple(_flat(path, json.loads(text, parse_float=str)))  # a float would lose digits
    except (ValueError, RecursionError):
        return None


def _columns(text: str) -> Iterator[tuple[str, str]]:
    separator = next((one for one in SEPARATORS if one in text), None)
    for number, column in enumerate(map(str.strip, text.split(separator)), 1):
        yield from _document(str(number), column) or [(str(number), column)]


@lru_cache(maxsize=50_000)  # each look reads all results again
def of_text(place: str, text: str) -> Line:
    """Return the line of a file or of a command.

    >>> of_text("db", '7 | {"at": 1.50}').fields
    (('1', '7'), ('2.at', '"1.50"'))
    """
    return Line(place, _document("", text) or tuple(_columns(text)), text.replace("\t", " | "))


@lru_cache(maxsize=50_000)
def of_record(place: str, key: bytes | None, value: bytes | None) -> Line:
    """Return the line of a record. A tombstone has no field but its key."""
    key_text, text = (None if data is None else data.decode(errors="backslashreplace") for data in (key, value))
    fields = () if text is None else _document("", text.strip()) or ((VALUE, text),)
    if key_text is None:
        return Line(place, fields, str(text))
    return Line(place, (*(_document(KEY, key_text) or [(KEY, key_text)]), *fields), f"{key_text}: {text}")


def lines_of(place: str, results: Any) -> list[Line]:
    """Return the lines in what a place has returned, in their order."""
    __tracebackhide__ = True
    if isinstance(results, str | bytes):
        results = [line for line in results.splitlines() if line.strip()]
    if isinstance(results, Mapping):
        results = results.items()
    if not isinstance(results, Iterable):
        raise TypeError(f"the function for the results returned {short_repr(results)}: expected a list or a dict")
    return [
        of_record(place, one.key, one.value) if isinstance(one, Record) else of_text(place, _text(one))
        for one in results
    ]


def _text(result: object) -> str:
    if isinstance(result, Mapping):
        return json.dumps(dict(result), default=str)
    if isinstance(result, Sequence) and not isinstance(result, str | bytes | bytearray | memoryview):
        return "\t".join(map(_text, result))
    return as_text(result)


class Field(NamedTuple):
    """A field of one place, or of all places if `place` is empty."""

    place: str
    name: str

    def __str__(self) -> str:
        return f"{self.place}:{self.name}" if self.place else self.name

    def covers(self, line: Line, path: str) -> bool:
        """Whether this field is the field of `line` at `path`, or contains that field."""
        return self.place in {"", line.place} and _is_in(path, self.name)


@attrs.frozen
class View:
    """What is compared. `keys` has the field that is the key, for each place of which only the last value of a key counts."""

    ignored: tuple[Field, ...] = ()
    keys: tuple[Field, ...] = ()
    as_set: bool = False

    @classmethod
    def parse(cls, places: Sequence[str], ignore: Iterable[str], last_value: Iterable[str], *, as_set: bool) -> View:
        """Read `[PLACE:]FIELD` and `PLACE[:FIELD]`, or raise `ValueError`."""
        ignored, keys = [], []
        for text in ignore:
            place, _, name = text.partition(":")
            ignored.append(Field(place, name) if name and place in places else Field("", text))
        for text in last_value:
            place, _, name = text.partition(":")
            if place not in places:
                raise ValueError(f"last value of {text}: there is no place {place!r}; choose from {', '.join(places)}")
            keys.append(Field(place, name or KEY))
        return cls(tuple(ignored), tuple(keys), as_set)

    def without(self, *fields: Field) -> View:
        """Return a view that leaves out these fields, too."""
        return attrs.evolve(self, ignored=self.ignored + fields)

    def of(self, lines: Iterable[Line]) -> Lines:
        """Return what is compared of these results."""
        keys = dict(self.keys)
        last: dict[object, Line] = {}
        found: list[Line] = []
        for line in lines:
            if line.place in keys and (key := line.get(keys[line.place])):
                last[line.place, key] = line
                if all(_is_in(path, KEY) for path, _ in line.fields):  # a tombstone deletes its key
                    del last[line.place, key]
            else:
                found.append(line)
        kept = [_reduced(line, line.text, self.ignored) if self.ignored else line for line in (*found, *last.values())]
        return Counter(dict.fromkeys(kept, 1) if self.as_set else kept)

    def unused(self, lines: Sequence[Line]) -> list[Field]:
        """Return the fields of this view that no line has, although their places have lines."""
        return [
            field
            for field in self.ignored + self.keys
            if any(field.place in {"", line.place} for line in lines)
            and not any(field.covers(line, path) for line in lines for path, _ in line.fields)
        ]


@lru_cache(maxsize=50_000)
def _reduced(line: Line, text: str, ignored: tuple[Field, ...]) -> Line:
    """The text of a line stands for all equal lines, so it must not show the generated id of one of them."""
    kept = tuple(pair for pair in line.fields if not any(field.covers(line, pair[0]) for field in ignored))
    for value in {value.strip('"') for _, value in line.fields} - {value.strip('"') for _, value in kept}:
        text = text.replace(value, "…") if len(value) >= 8 else text
    return Line(line.place, kept, text)
