"""Finds the records that an application has given up, from its dead letters.

A dead letter has the value of its record: as it is, or inside of a JSON document, as an object, a text or base64.
"""

from __future__ import annotations

import json
from base64 import b64decode
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress

from tautolog.testing.last_read import Record


def _plain(value: bytes) -> bytes:
    """A program that parses a value and writes it again changes its spaces and the order of its fields."""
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


def given_up(letters: Iterable[Record], values: Sequence[bytes | None]) -> tuple[set[int], list[Record]]:
    """Return the positions of the `values` that a dead letter may stand for, and the dead letters that have none of them."""
    positions: dict[bytes, list[int]] = {}
    found: set[int] = set()
    strangers = []
    for letter in letters:
        if not positions:
            for position, value in enumerate(values):
                positions.setdefault(_plain(value or b""), []).append(position)
        matches = [position for part in _parts(letter.value or b"") for position in positions.get(part, ())]
        found.update(matches)
        if not matches:
            strangers.append(letter)
    return found, strangers
