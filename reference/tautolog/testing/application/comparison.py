"""Compares the results of an application with the records of a topic, at one point in time.

Records with the same id are one thing, such as an order that a producer has sent again, so they must give one result. The order of
a key is that of the first results of its records: a repetition is a duplicate, and not also a reordering.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from functools import lru_cache
from typing import Any, NamedTuple, Protocol

from tautolog.testing.application.passwords import short_repr
from tautolog.testing.fixtures.record import Record

Id = Callable[[Record], object] | str | None
"""A function that returns the id of a record, or the path of a field in its JSON value. None means the whole value."""


class Input(Protocol):
    """A record in a topic, or its entry in a history."""

    @property
    def topic(self) -> str: ...

    @property
    def partition(self) -> int: ...

    @property
    def offset(self) -> int: ...

    @property
    def key(self) -> bytes | None: ...

    @property
    def value(self) -> bytes | None: ...


def as_text(value: object) -> str:
    r"""Return the form in which ids are compared, because files, Redis and SQL return different types.

    >>> {as_text(one) for one in (7, "7", b"7", (7,), "7\n", b"\0\0\0\7")}
    {'7'}
    >>> {as_text(one) for one in ((7, b"kg"), ["7", "kg"])}
    {'7, kg'}
    """
    if isinstance(value, bytes | bytearray | memoryview):
        if len(value) in {4, 8} and value[0] == 0:  # an Integer or a Long of Kafka's serializers
            return str(int.from_bytes(value))
        return bytes(value).decode(errors="backslashreplace").strip()
    if isinstance(value, Sequence) and not isinstance(value, str):  # the rows of sqlite3 and SQLAlchemy are no tuples
        return ", ".join(map(as_text, value))
    return json.dumps(value) if isinstance(value, dict) else str(value).strip()


def id_of(record: Record, how: Id) -> str | None:
    """Return the id of a record, or None if the application need not process it."""
    __tracebackhide__ = True
    if how is None or (isinstance(how, str) and record.value is None):
        found: object = record.value
    elif isinstance(how, str):
        try:
            return _field(record.value, how)
        except (ValueError, KeyError, TypeError):
            value = short_repr(record.value)
            raise ValueError(
                f"id={how!r}: the value {value} in {record.topic} is no JSON object with this field"
            ) from None
    else:
        found = how(record)
    return None if found is None else as_text(found)


@lru_cache(1 << 14)
def _field(value: bytes | str, name: str) -> str | None:
    """Each look of a check asks for all records again."""
    found = _at(json.loads(value), name)
    return None if found is None else as_text(found)


def _at(document: Any, path: str) -> Any:
    """A dot leads into an object, unless a field has that dot in its name.

    >>> _at({"order": {"id": 7}}, "order.id"), _at({"order.id": 8, "order": {"id": 7}}, "order.id")
    (7, 8)
    """
    name, _, rest = path.partition(".")
    return document[path] if path in document or not rest else _at(document[name], rest)


def id_of_result(result: object, how: Id) -> str | None:
    """Return the id in a result. A line or a row is an id, unless it is a JSON object with the field `how`.

    >>> [id_of_result(result, "order.id") for result in (7, '{"order": {"id": 7}}', {"order": {"id": 7}}, '{"id": 7}')]
    ['7', '7', '7', '{"id": 7}']
    """
    __tracebackhide__ = True
    if isinstance(result, Record):
        return id_of(result, how)
    text = as_text(result)
    if isinstance(how, str) and text.startswith("{"):
        with suppress(ValueError, KeyError, TypeError):
            return _field(text, how)
    return text


def paths_in(document: Any) -> list[str]:
    """Return the fields of a JSON object, and then those of the objects inside of it."""
    if not isinstance(document, dict):
        return []
    return [*document, *(f"{name}.{path}" for name, value in document.items() for path in paths_in(value))]


def id_fields(records: Sequence[Input], ids: Iterable[str]) -> list[str]:
    """Return the JSON fields that tell these records apart, and that have all these ids."""
    try:
        documents = [json.loads(record.value or b"") for record in records]
        values = {path: {as_text(_at(document, path)) for document in documents} for path in paths_in(documents[0])}
    except (ValueError, LookupError, TypeError):
        return []
    return [name for name, texts in values.items() if len(texts) == len(records) and texts.issuperset(ids)]


def complete(results: Any) -> Any:
    """Read lazy results now, such as a cursor or a query of Django, because their errors come only then."""
    is_lazy = isinstance(results, Iterable) and not isinstance(results, str | bytes | AbstractSet | Mapping | Several)
    return list(results) if is_lazy else results


def ids_of(results: Any, how: Id) -> list[str]:
    """Return the ids in what the user's function has returned. A text has one in each line."""
    __tracebackhide__ = True
    if isinstance(results, Several):
        return [one for place in results.places for one in ids_of(place, how)]
    if isinstance(results, str | bytes):
        results = [line for line in results.splitlines() if line.strip()]
    if isinstance(results, Mapping):  # its keys would pass, although its values may count a record twice
        raise TypeError(
            f"the results are a {type(results).__name__}, which cannot show a duplicate: return a list with an id for each result"
        )
    if not isinstance(results, Iterable):
        raise TypeError(
            f"the function for the results returned {short_repr(results)}: expected a list of ids or values"
        )
    return [name for result in results if (name := id_of_result(result, how)) is not None]


class Several(NamedTuple):
    """The results of several places, between which there is no order, and the dead letters."""

    places: list[Any]
    dead_letters: list[Record]


class Reordering(NamedTuple):
    """`late` was processed after `early`, although its offset is lower."""

    late: str
    early: str


class Comparison:
    """`records` has the records of each id, in the order of their offsets. Each of `places` has ids, in the order of processing.

    A record that is `given_up` has a dead letter. It may have a result too, because an error does not say whether the work was done.
    """

    def __init__(
        self, records: Mapping[str, Sequence[Input]], *places: list[str], given_up: Iterable[str] = ()
    ) -> None:
        self.records = records
        self.counts = Counter(one for place in places for one in place)
        self.counts.update({one: 1 for one in given_up if one not in self.counts})
        self.unknown = [one for one in self.counts if one not in records]
        self.missing = [one for one in records if one not in self.counts]
        self.duplicates = [one for one, count in self.counts.items() if count > 1 and one in records]
        self.reorderings: list[Reordering] = []
        self._of_key: dict[tuple[int, bytes | None], tuple[int, str]] = {}
        self._of_partition: dict[int, int] = {}
        for place in places:
            self._of_key = {}
            for one in dict.fromkeys(place):
                if one in records:
                    self._add(one, records[one][0])
        if len(places) > 1:  # one place may be slower than another, so a later result proves nothing
            self._of_key = {}

    def _add(self, name: str, record: Input) -> None:
        self._of_partition[record.partition] = max(record.offset, self._of_partition.get(record.partition, -1))
        if record.key is not None:
            offset, other = self._of_key.get((record.partition, record.key), (-1, ""))
            if offset > record.offset:
                self.reorderings.append(Reordering(name, other))
            else:
                self._of_key[record.partition, record.key] = record.offset, name

    @property
    def processed(self) -> int:
        """How many ids have a result."""
        return len(self.records) - len(self.missing)

    def later_of_key(self, record: Input) -> bool:
        """Whether a later record with the same key has a result."""
        return self._of_key.get((record.partition, record.key), (-1, ""))[0] > record.offset

    def later_of_partition(self, record: Input) -> bool:
        """Whether a later record of the same partition has a result."""
        return self._of_partition.get(record.partition, -1) > record.offset
