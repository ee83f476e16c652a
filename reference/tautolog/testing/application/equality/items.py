"""The inputs of the comparison, and how a result or a dead letter shows which input it comes from.

Beside the value of its input, a dead letter may have any of these:

* a number of four or more digits that is unique to the input, such as a request's `{n}`;
* a `{uuid}`, or another word of at least eight characters with a digit, that is unique to the record;
* a generated id of at least eight characters from an ignored field of the input's result row.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import islice
from typing import Final, NamedTuple

from tautolog.testing.application.dead_letters import given_up, texts_in
from tautolog.testing.application.equality.difference import words_of
from tautolog.testing.fixtures.record import Record

DISTINCTIVE: Final = re.compile(r"\d{4}|.{8}")
"""Matches an id that a dead letter is unlikely to have by chance, as its offset or its number of attempts."""
_LONG_ID: Final = re.compile(r"(?<![\w-])(?=[\w-]*\d)[\w-]{8,}")
"""Matches a UUID, or another long word with a digit."""


class Item(NamedTuple):
    """One input: a record, or else the request with this number. Only the code that sends it needs to know which."""

    number: int
    record: Record | None = None

    @property
    def value(self) -> bytes:
        """What the test knows of its content."""
        return b"%d" % self.number if self.record is None else self.record.value or b""


class Source:
    """Returns the same items each time. `topics` has the topics of the records."""

    def __init__(self, items: Iterable[Item], topics: Sequence[str], size: int | None = None) -> None:
        self.topics = list(topics)
        self.size = size
        """The number of items, or None if the items have no end."""
        self.noun = "record" if topics else "request"
        self._items = iter(items)
        self._known: list[Item] = []

    def first(self, number: int) -> list[Item]:
        """Return the given number of items from the beginning, or all items."""
        self._known += islice(self._items, max(0, number - len(self._known)))
        return self._known[:number]


def marks(items: Sequence[Item]) -> dict[int, set[str]]:
    """Return the words of each item that no other has. A result with such a word probably comes from that item."""
    return _unique({item.number: words_of(item.value.decode(errors="replace")) for item in items})


def long_ids(items: Sequence[Item]) -> dict[int, set[str]]:
    """Return the UUIDs and the like in the key and the value of each record, unless another record has them too."""
    return _unique({item.number: _long_ids_in(item.record) if item.record else set() for item in items})


def _long_ids_in(record: Record) -> set[str]:
    return {word for text in texts_in(record) for word in _LONG_ID.findall(text)}


def _unique(words: Mapping[int, set[str]]) -> dict[int, set[str]]:
    counts = Counter(word for some in words.values() for word in some)
    return {number: {word for word in some if counts[word] == 1} for number, some in words.items()}


def origins(
    copies: Sequence[Record], items: Sequence[Item], generated: Mapping[str, int]
) -> tuple[set[int], list[Record]]:
    """Return the inputs that dead letters or retries stand for, and the copies that stand for none.

    A copy has the value of its input, a long number or id that only this input has, or an id that the service has
    `generated` for it.
    """
    positions, others = given_up(copies, [item.value for item in items])
    found, strangers = {items[position].number for position in positions}, []
    owners = dict(generated)
    for number, words in marks(items).items() if others else ():
        owners |= {word: number for word in words if word.isdigit() and DISTINCTIVE.match(word)}
    for number, words in long_ids(items).items() if others else ():
        owners |= dict.fromkeys(words, number)
    for copy in others:
        words = {word for text in texts_in(copy) for word in {text, *words_of(text)}} | _long_ids_in(copy)
        numbers = {owners[word] for word in words if word in owners}
        found |= numbers
        if not numbers:
            strangers.append(copy)
    return found, strangers
