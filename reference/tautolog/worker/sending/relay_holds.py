"""Which rows of a topic's outbox must wait, and behind what. It reads no store and no clock.

A refused record holds back the later ones of its key. A partition that has failed, or whose request is still under way, holds back its own
records. Any number of rows may wait, so they stay in the store: a hold remembers only the first one, and the relay reads past the others.

A hold that is over still counts until `lift`, which the relay calls only before it reads again from the beginning. Otherwise a later
row would overtake those that it has just read past.
"""

from __future__ import annotations

import math
from collections.abc import Container, Iterable

from attrs import define

from tautolog.worker.store.outbox import Row


@define(eq=False)
class Hold:
    """One reason to wait.

    Attributes:
        head: The row with which the relay tries whether the reason still holds.
        due: The time for that.
        is_unreachable: The leader has not answered this relay, but may answer another one.
        first: The lowest place that waits.
        is_over: See `Holds.lift`.

    """

    head: Row | None = None
    due: float = math.inf
    is_unreachable: bool = False
    first: float = math.inf
    is_over: bool = False


class Holds:
    """The holds of one topic.

    Attributes:
        refused: By the key of the record, or by its place if it has none. The one that was tried last is the last.
        failed, busy: By partition.
        passed: Each row up to this place is sent, under way or held, so a read may begin after it.
        has_news: Rows can be sent that the relay may have read past.

    """

    def __init__(self) -> None:
        self.refused: dict[bytes | int, Hold] = {}
        self.failed: dict[int, Hold] = {}
        self.busy: dict[int, Hold] = {}
        self.passed = 0
        self.has_news = False
        self._again = math.inf

    def __bool__(self) -> bool:
        return bool(self.refused or self.failed or self.busy)

    def is_free(self, partition: int) -> bool:
        """Whether this partition can take records."""
        return partition not in self.failed and partition not in self.busy

    def is_refused(self, row: Row) -> bool:
        """Whether Kafka has refused this row, or one with its key."""
        return _name(row) in self.refused

    def stop(self, row: Row, partition: int | None) -> bool:
        """Return whether the row must wait, and remember that it does."""
        hold = self.refused.get(_name(row))
        if hold is None and partition is not None:
            hold = self.failed.get(partition) or self.busy.get(partition)
        if hold is not None:
            hold.first = min(hold.first, row.place)
        return hold is not None

    def refuse(self, row: Row) -> None:
        """Kafka has refused this row."""
        old = self.refused.pop(_name(row), Hold())
        self.refused[_name(row)] = Hold(row, first=min(old.first, row.place))

    def fail(self, partition: int, hold: Hold) -> None:
        """A write to this partition has failed."""
        hold.first = min(hold.first, self.failed.get(partition, hold).first)
        self.failed[partition] = hold

    def read_again(self, place: int) -> None:
        """This row was not sent, and nothing holds it."""
        self._again, self.has_news = min(self._again, place), True

    def end(self, holds: Iterable[Hold]) -> None:
        """The reasons of these holds are gone, unless a newer hold has replaced them."""
        current = {*self.refused.values(), *self.failed.values(), *self.busy.values()}
        for hold in current.intersection(holds):
            hold.is_over = self.has_news = True

    def end_problems(self, under_way: Container[int]) -> None:
        """Let each row be tried again, unless its place is under way."""
        problems = (*self.refused.values(), *self.failed.values())
        self.end(one for one in problems if one.head is None or one.head.place not in under_way)

    def lift(self) -> None:
        """Forget the holds that are over, and go back to the first row that has waited for them."""
        if not self.has_news:
            return
        over = [one for its in (self.refused, self.failed, self.busy) for one in its.values() if one.is_over]
        self.passed = int(min(self.passed, self._again - 1, *(one.first - 1 for one in over)))
        self.refused = {name: one for name, one in self.refused.items() if not one.is_over}
        self.failed = {number: one for number, one in self.failed.items() if not one.is_over}
        self.busy = {number: one for number, one in self.busy.items() if not one.is_over}
        self._again, self.has_news = math.inf, False


def _name(row: Row) -> bytes | int:
    return row.place if row.key is None else row.key
