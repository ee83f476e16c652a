"""The finished offsets by which a worker notices that PostgreSQL has lost its transactions, as after a failover.

A check of all offsets would grow with the gaps between them. But a database only ever loses the end of its log. If a
transaction was sent after others were acknowledged, and one check has found all of them, it comes after them in that
log. From then on it stands for them.

A save may repeat old offsets, so it stands for nothing. Of the saved offsets only those from 0 on are checked, because
the committed offset relies on them. The others become part of these later.
"""

from __future__ import annotations

from collections.abc import Iterable

from tautolog.worker.store.ranges import insert, union


class ExpectedOffsets:
    """The offsets of one partition that the next check must find. Those of transactions have two generations.

    >>> expected = ExpectedOffsets()
    >>> for offset in (1, 3, 5):
    ...     expected.add_committed([range(offset, offset + 1)], sent_in=expected.generation)
    ...     expected.confirm(expected.witnessed)
    >>> expected.ranges()
    [range(5, 6)]

    Attributes:
        generation: The number of the recent generation.
        witnessed: The last generation in which a transaction was both sent and acknowledged.

    """

    def __init__(self) -> None:
        self.generation = 0
        self.witnessed = -1
        self._saved_end = 0
        self._older: list[range] = []
        self._recent: list[range] = []

    def __bool__(self) -> bool:
        return bool(self._saved_end or self._older or self._recent)

    def ranges(self) -> list[range]:
        """The offsets for the next check."""
        return union([range(self._saved_end), *self._older], self._recent)

    def add_saved(self, finished: Iterable[range]) -> None:
        """Note the offsets of an acknowledged save."""
        for offsets in finished:
            if offsets.start <= self._saved_end:
                self._saved_end = max(self._saved_end, offsets.stop)

    def add_committed(self, finished: Iterable[range], sent_in: int) -> None:
        """Note the offsets of an acknowledged transaction, which was sent in this generation."""
        insert(self._recent, finished)
        if sent_in == self.generation:
            self.witnessed = self.generation

    def confirm(self, witnessed: int) -> None:
        """A check has found all `ranges`. `witnessed` is the attribute from the time when these were read."""
        if witnessed == self.generation:
            self._older = self._recent
            self._recent = []
            self.generation += 1
