"""The outbox for `TestClient` in a test of Django. A `TestCase` never commits, so only its own connection sees the records."""

from __future__ import annotations

from typing import Any

from tautolog.worker.django import tables
from tautolog.worker.sending.own_connections import link_of
from tautolog.worker.sending.own_stores import TABLE
from tautolog.worker.store.outbox import Row


class Watched:
    """The records that a test has sent through one database of Django."""

    def __init__(self, database: Any) -> None:
        self._database = database
        self._expected: set[str] = set()  # by their headers, because Django empties no table without a model

    def expect(self, headers: str) -> None:
        """A record is about to be inserted. A test that runs no migrations gets the tables until its rollback."""
        self._expected.add(headers)
        database = self._database
        if any(map(_is_of_test, database.atomic_blocks)) and not _has_outbox(database):
            tables.create(database)

    def take(self) -> list[tuple[str, Row]]:
        """Remove the records whose transactions the application has committed, and return them with their topics."""
        database = self._database
        is_open = not database.autocommit and not database.in_atomic_block  # the application commits by hand
        if database.connection is None or database.needs_rollback or is_open or not _has_ended(database):
            return []
        ask = link_of(database.connection).ask  # Django refuses its own cursor in an event loop
        if not _has_outbox(database):  # a rollback has taken the tables, too
            return []
        select = "SELECT topic, place, written, key, value, headers FROM tautolog_outbox ORDER BY place"
        taken = []
        for topic, place, written, *content, headers in ask(select, ()):
            if headers in self._expected:
                key, value = (None if one is None else bytes(one) for one in content)
                ask("DELETE FROM tautolog_outbox WHERE place = ?", (place,))
                taken.append((topic, Row(place, written, key, value, headers)))
        return taken


def _has_outbox(database: Any) -> bool:
    return bool(link_of(database.connection).ask(TABLE[database.vendor], ()))


def _has_ended(database: Any) -> bool:
    """Whether the only open blocks are those that `TestCase` has put around the test."""
    return all(map(_is_of_test, database.atomic_blocks))


def _is_of_test(block: Any) -> bool:
    return bool(block._from_testcase)  # noqa: SLF001  # no public way
