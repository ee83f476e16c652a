"""A request that names a thing many times gets one answer for it. Otherwise a small request could ask for a huge answer."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterable
from copy import copy
from typing import Any, Final, NamedTuple, TypeVar

T = TypeVar("T")

MOST_ENTRIES: Final = 4
"""If each entry for a group gets an answer of its own, as in Kafka, so many of them may name the same group."""


def too_often(names: Iterable[str]) -> list[bool]:
    """Return for each name whether `MOST_ENTRIES` equal ones come before it."""
    counts: Counter[str] = Counter()
    found = []
    for name in names:
        found.append(counts[name] >= MOST_ENTRIES)
        counts[name] += 1
    return found


class Level(NamedTuple):
    """The entries of one list in a request: `key` returns what an entry names, and `inner` is its field with the next list."""

    key: Callable[[Any], Hashable]
    inner: str | None = None


def once(entries: Iterable[T], *levels: Level) -> list[T]:
    """Return the first entry for each name, with the inner lists of all entries for this name. A null list means all, so it wins.

    The entries below the last level are names themselves. The request does not change.

    >>> from types import SimpleNamespace as Topic
    >>> once([Topic(name="t", indexes=[0, 0]), Topic(name="t", indexes=[1, 0])], Level(lambda topic: topic.name, "indexes"))
    [namespace(name='t', indexes=[0, 1])]
    """
    if not levels:
        return list(dict.fromkeys(entries))
    (key, inner), *below = levels
    named: dict[Hashable, list[T]] = {}
    for entry in entries:
        named.setdefault(key(entry), []).append(entry)
    if inner is None:
        return [same[0] for same in named.values()]
    merged = []
    for same in named.values():
        lists = [getattr(entry, inner) for entry in same]
        first = copy(same[0])
        setattr(first, inner, None if None in lists else once((item for one in lists for item in one), *below))
        merged.append(first)
    return merged
