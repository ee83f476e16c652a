"""Finds the records that an application has given up, from its dead letters.

A dead letter has the value of its record: as it is, or inside of a JSON document, as an object, a text or base64.
An object may have got more fields, such as the error.

A test may not name the place of the dead letters. Then each place that the program writes after an error could have them, but most
such places are logs. So an unnamed place never excuses a missing result: if it has the record, or cannot be read, the
verdict is unknown.
"""

from __future__ import annotations

import json
import re
from base64 import b64decode
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import Final

from tautolog.testing.fixtures.record import Record

MOST_BYTES: Final = 1 << 22
"""A longer file is not searched."""
_SEPARATORS: Final = re.compile(rb"[\t|,;]")
_OBJECT: Final = re.compile(rb"\{.*\}")


def _plain(value: bytes) -> bytes:
    """Return JSON in a canonical form, and any other value unchanged.

    A program that parses a value and writes it again changes its spaces and the order of its fields.
    """
    try:
        return json.dumps(json.loads(value), sort_keys=True).encode()
    except (ValueError, RecursionError):
        return value


def _parts(value: bytes) -> Iterator[bytes]:
    """Yield the value, and all that it may wrap."""
    yield _plain(value)
    try:
        nodes = [json.loads(value)]
    except (ValueError, RecursionError):
        return
    for node in nodes:  # it grows
        if isinstance(node, dict | list):
            nodes.extend(node.values() if isinstance(node, dict) else node)
            yield json.dumps(node, sort_keys=True).encode()
        elif isinstance(node, str):
            yield _plain(node.encode(errors="replace"))
            with suppress(ValueError):
                yield _plain(b64decode(node, validate=True))
        else:
            yield json.dumps(node).encode()


def _objects(parts: Iterable[bytes]) -> Iterator[dict[str, object]]:
    """Yield the parts that are JSON objects with at least one field."""
    for part in parts:
        with suppress(ValueError, RecursionError):
            if part.startswith(b'{"'):
                yield json.loads(part)


def _without_added_fields(parts: Iterable[bytes], shapes: Iterable[tuple[str, ...]]) -> list[bytes]:
    """Reduce the objects among the parts to each of these lists of fields. The longest value comes first."""
    reduced = (
        json.dumps({name: document[name] for name in shape}, sort_keys=True).encode()
        for document in _objects(parts)
        for shape in shapes
        if document.keys() > set(shape)
    )
    return sorted(reduced, key=len, reverse=True)


def given_up(letters: Iterable[Record], values: Sequence[bytes | None]) -> tuple[set[int], list[Record]]:
    """Return the positions of the `values` that a dead letter may stand for, and the dead letters that have none of them."""
    positions: dict[bytes, list[int]] = {}
    shapes: list[tuple[str, ...]] = []
    found: set[int] = set()
    strangers = []
    for letter in letters:
        if not positions:
            for position, value in enumerate(values):
                positions.setdefault(_plain(value or b""), []).append(position)
            shapes = sorted(set(map(tuple, _objects(positions))))
        parts = list(_parts(letter.value or b""))
        matches = [position for part in parts for position in positions.get(part, ())]
        if not matches:
            reduced = _without_added_fields(parts, shapes)
            matches = next((positions[part] for part in reduced if part in positions), [])
        found.update(matches)
        if not matches:
            strangers.append(letter)
    return found, strangers


def texts_in(letter: Record) -> set[str]:
    """Return the key and the value of a dead letter, and all that they may wrap."""
    return {part.decode(errors="replace") for data in (letter.key, letter.value) if data for part in _parts(data)}


def doubt_about(places: Sequence[str]) -> str:
    """Say why missing results are no verdict, and which option gives one."""
    return (
        f"That is a loss, unless there are dead letters in {' or '.join(places[:3])}. To get a verdict, name them with "
        "--dead-letters or --dead-letters-command, or give --dead-letters none."
    )


def doubt_about_topics(topics: Sequence[str]) -> str:
    """Do the same for topics that have the input whose results are missing."""
    return (
        f"The topic {' or '.join(topics)} has that input, but it may be only a log of errors. If it has the dead "
        f"letters, give --dead-letters {','.join(topics)}. Otherwise give --dead-letters none."
    )


def lines_in(place: str) -> list[bytes] | None:
    """Return the lines of a file, or None if the place is a server or cannot be read."""
    with suppress(OSError), Path(place).open("rb") as file:
        content = file.read(MOST_BYTES + 1)
        return content.splitlines() if len(content) <= MOST_BYTES else None
    return None


class Unnamed:
    """A place that may have dead letters, with its `entries` if they can be read: lines, or the values and headers of records.

    An entry stands for a record if it has its value, or if a whole field is its id, or its offset beside the name of its topic. A number
    in a sentence is not enough, because nobody can send the record again from that. Anything may be hidden in bytes that are no text.
    """

    def __init__(self, entries: Iterable[bytes] | None) -> None:
        self._text = b"\n".join(known := list(entries or ()))
        self._is_opaque = entries is None or b"\0" in self._text or not _is_text(self._text)
        self._fields = set(known)
        for entry in () if self._is_opaque else known:
            self._fields.update(_parts(entry), (one.strip(b' "') for one in _SEPARATORS.split(entry)))

    def may_have(self, record: Record | None, ids: Iterable[str]) -> bool:
        """Whether an input with one of these ids may have a dead letter here."""
        return self._is_opaque or self.has(record, ids)

    def has(self, record: Record | None, ids: Iterable[str]) -> bool:
        """Whether an entry stands for an input with one of these ids. A request has no `record`."""
        names = {name.encode(errors="replace") for name in ids}
        if record is None:
            return bool(names & self._fields or names & self._numbers)
        value = record.value or b""
        names.add(_plain(value))
        if record.topic.encode() in self._fields:
            names.add(b"%d" % record.offset)
        if names & self._fields or (not value.isalnum() and value in self._text):
            return True
        return any(own.items() <= other.items() for own in _objects([_plain(value)]) for other in self._documents)

    @cached_property
    def _documents(self) -> list[dict[str, object]]:
        return list(_objects(self._fields))

    @cached_property
    def _numbers(self) -> set[bytes]:
        """The test does not see the content of a request, so its number may be any part of a field, as in `order-1007`."""
        values = [*(field for field in self._fields if len(field.split()) == 1), *_OBJECT.findall(self._text)]
        return {number for value in values for number in re.findall(rb"\d+", value)}


def _is_text(content: bytes) -> bool:
    return content.decode(errors="ignore").encode() == content
