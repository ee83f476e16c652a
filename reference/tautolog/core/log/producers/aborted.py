"""Finds aborted transactions without a scan of all of them: those in a part of the log, and the one that contains a batch."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable
from operator import attrgetter
from typing import Final, NamedTuple


class Aborted(NamedTuple):
    """An aborted transaction in the log. `last_offset` is the offset of its marker."""

    producer_id: int
    first_offset: int
    last_offset: int


LAST_OFFSET: Final = attrgetter("last_offset")


class AbortedIndex:
    """Aborted transactions, which are added in the order of their markers.

    A transaction with records before some offset can end long after it, so a search by markers does not know where to stop. Therefore
    the transactions are grouped by their length: in a group of short ones the search stops early, and few long ones overlap.
    """

    __slots__ = ("_by_length", "_by_producer")

    def __init__(self, aborted: Iterable[Aborted] = ()) -> None:
        self._by_length: dict[int, list[Aborted]] = {}  # the transactions with fewer than 2^key offsets
        self._by_producer: dict[int, list[Aborted]] = {}
        for ended in aborted:
            self.add(ended)

    def add(self, ended: Aborted) -> None:
        """Add the transaction with the latest marker."""
        self._by_length.setdefault((ended.last_offset - ended.first_offset).bit_length() | 1, []).append(ended)
        self._by_producer.setdefault(ended.producer_id, []).append(ended)

    def forget_before(self, gone: Iterable[Aborted], start_offset: int) -> None:
        """Remove `gone`, which are all transactions with a marker below `start_offset`."""
        producer_ids = dict.fromkeys(ended.producer_id for ended in gone)
        for group in (*self._by_length.values(), *map(self._by_producer.__getitem__, producer_ids)):
            del group[: bisect_left(group, start_offset, key=LAST_OFFSET)]
        for producer_id in producer_ids:
            if not self._by_producer[producer_id]:
                del self._by_producer[producer_id]

    def between(self, start_offset: int, end_offset: int) -> list[Aborted]:
        """Return the transactions with records or a marker in a part of the log, in the order of their markers."""
        found: list[Aborted] = []
        for bits, group in self._by_length.items():
            first = bisect_left(group, start_offset, key=LAST_OFFSET)
            last = bisect_left(group, end_offset + (1 << bits), first, key=LAST_OFFSET)
            found += [ended for ended in group[first:last] if ended.first_offset < end_offset]
        return sorted(found, key=LAST_OFFSET)

    def covers(self, producer_id: int, offset: int) -> bool:
        """Whether a record or a marker of this producer at `offset` belongs to an aborted transaction."""
        group = self._by_producer.get(producer_id, ())
        index = bisect_left(group, offset, key=LAST_OFFSET)
        return index < len(group) and group[index].first_offset <= offset
