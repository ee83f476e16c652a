"""Turns the records of a topic and the results of a user's function into entries of a history, in both worlds.

The function that gives a record its id is the user's code, so it runs only here, and the history has the ids.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from collections.abc import Set as AbstractSet
from contextlib import suppress
from typing import Any

from tautolog.testing.application.check import ALLOWED, MISTAKES, chosen, require_seconds
from tautolog.testing.application.comparison import Id, Several, complete, id_of, id_of_result, ids_of
from tautolog.testing.application.dead_letters import given_up
from tautolog.testing.application.history import Change, CheckSettings, Copies, FoundId, IdsRead, Sent, Vanished
from tautolog.testing.application.ids.explanation import NAMED
from tautolog.testing.application.ids.rules import IdCheck
from tautolog.testing.fixtures.record import Record


def check_of(topic: str, allow: str | Iterable[str], timeout_s: float, settle_s: float) -> IdCheck:
    """Return the check for the arguments of `assert_processed`."""
    __tracebackhide__ = True
    require_seconds("timeout", timeout_s)
    allowed = chosen(allow, ALLOWED, "allow")
    return IdCheck(CheckSettings(topics=[topic], allow=allowed, timeout_s=timeout_s, settle_s=min(settle_s, timeout_s)))


class Reading:
    """Adds entries to a `check`. `how` gives a record its id."""

    def __init__(self, check: IdCheck, how: Id) -> None:
        __tracebackhide__ = True
        if not (how is None or isinstance(how, str) or callable(how)):
            raise TypeError(f"id={how!r}: expected a function of a record, or the name of a field in its JSON value")
        self.check = check
        self.how = how
        self.records: dict[str, Record] = {}
        """The first record of each id."""
        self._in_topic: dict[tuple[int, int], tuple[bytes | None, bytes | None]] = {}

    def sent(self, now: float, records: Iterable[Record], *, are_fillers: bool = False) -> None:
        """Record new input."""
        __tracebackhide__ = True
        for record in records:
            if (name := id_of(record, self.how)) is not None:
                self.records.setdefault(name, record)
                place = record.topic, record.partition, record.offset
                self.check.add(Sent(now, *place, record.key, record.value, name, is_filler=are_fillers))

    def topic_has(self, now: float, records: Iterable[Record]) -> None:
        """Record how the topic has changed, if others send its records. It must be read after the results."""
        __tracebackhide__ = True
        present = {(record.partition, record.offset): record for record in records}
        before, self._in_topic = (
            self._in_topic,
            {place: (record.key, record.value) for place, record in present.items()},
        )
        for place, content in before.items():
            if self._in_topic.get(place) != content:
                self.check.add(Vanished(now, *place))
        self.sent(now, (record for place, record in present.items() if before.get(place) != self._in_topic[place]))

    def results_are(self, now: float, results: Any) -> None:
        """Record what the function for the results has returned."""
        __tracebackhide__ = True
        facts = self.check.facts
        places, letters = results if isinstance(results, Several) else ([complete(results)], [])
        before = facts.results or [[]] * len(places)
        changes = [Change.between(old, self._results_in(place)) for old, place in zip(before, places, strict=True)]
        self.check.add(IdsRead(now, changes, Change.between(facts.dead_letters, self._given_up(letters))))

    def _results_in(self, place: Any) -> list[FoundId]:
        __tracebackhide__ = True
        if isinstance(place, AbstractSet):
            if "reordering" not in self.check.history.settings.allow:
                raise TypeError("the results are a set, which has no order: return a list, or give allow='reordering'")
            return sorted(map(FoundId, ids_of(place, self.how)))
        if not isinstance(place, list):
            return list(map(FoundId, ids_of(place, self.how)))
        return [
            FoundId(name, f"{row.topic}-{row.partition}" if isinstance(row, Record) else "")
            for row in place
            if (name := id_of_result(row, self.how)) is not None
        ]

    def _given_up(self, letters: list[Record]) -> list[str]:
        if not letters:
            return []
        names = [name for name in self.records if name not in self.check.facts.ignored]
        positions, strangers = given_up(letters, [self.records[name].value for name in names])
        others = set(map(self._id_if_any, strangers))
        return [name for position, name in enumerate(names) if position in positions or name in others]

    def _id_if_any(self, record: Record) -> str:
        """A dead letter or a copy may have another format than its record."""
        with suppress(Exception):  # the user's function may raise anything
            return id_of(record, self.how) or ""
        return id_of(record, None) or ""

    def failed(self, now: float, error: Exception) -> None:
        """Raise an error of the user's function, unless a later call may work."""
        __tracebackhide__ = True
        if isinstance(error, MISTAKES) or self.check.progress.has_timed_out(now):
            raise error

    def count_copies(self, now: float, read: Callable[[str], Iterable[Record]]) -> None:
        """Record how often the topics of a stuck service have its first missing records, because these may circle."""
        progress, missing = self.check.progress, self.check.facts.comparison.missing[:NAMED]
        if not missing or not progress.is_stuck(now) or progress.grown_at < now - progress.settings.timeout_s:
            return
        for topic in dict.fromkeys(standing.topic for standing in progress.backlog):
            records = [(record.value, self._id_if_any(record)) for record in read(topic)]
            for name in missing:
                count = sum(value == self.records[name].value or other == name for value, other in records)
                if count > 1:
                    self.check.add(Copies(now, topic, count, name))
