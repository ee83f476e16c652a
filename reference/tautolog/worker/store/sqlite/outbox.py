"""The outbox in SQLite. It has one writer at a time, so the order of the rows is that of the commits."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import closing
from sqlite3 import Cursor
from typing import Any

from tautolog.worker.store.outbox import PAGE_BYTES, PAGE_RECORDS, Entry, OutboxQueue, Row, StoredOutbox

SCHEMA = """
CREATE TABLE IF NOT EXISTS tautolog_outbox (
    place INTEGER PRIMARY KEY AUTOINCREMENT, grp TEXT NOT NULL, topic TEXT NOT NULL,
    written INTEGER NOT NULL DEFAULT (CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER) * 1000),
    refused TEXT, key BLOB, headers TEXT NOT NULL, value BLOB
);
CREATE INDEX IF NOT EXISTS tautolog_outbox_topics ON tautolog_outbox (grp, topic, place);
"""
INSERT = "INSERT INTO tautolog_outbox (grp, topic, key, value, headers) VALUES (?, ?, ?, ?, ?)"


class SqliteOutbox(StoredOutbox):
    """`do` runs a function in a transaction of the given kind. Within it, `cursor` returns a cursor."""

    def __init__(
        self,
        group: str,
        do: Callable[[Callable[[], Any], str], Awaitable[Any]],
        cursor: Callable[[], Cursor],
        clock: Callable[[], float],
    ) -> None:
        self._group = group
        self._do = do
        self._cursor = cursor
        self._clock = clock

    def add(self, entries: Iterable[Entry]) -> None:
        """Add records to the open transaction."""
        self._cursor().executemany(INSERT, [(self._group, *entry) for entry in entries])

    async def topics(self) -> list[str]:
        """Jump through the index from one topic to the next."""
        select = """
            WITH RECURSIVE found (name) AS (
                SELECT '' UNION ALL SELECT (SELECT min(topic) FROM tautolog_outbox WHERE grp = ? AND topic > name)
                FROM found WHERE name IS NOT NULL
            ) SELECT name FROM found WHERE name > ''
        """
        return [topic for (topic,) in await self._select(select)]

    async def page(self, topic: str, after: int = 0, most: int | None = None) -> list[Row]:
        select = """
            SELECT place, written, key, value, headers FROM tautolog_outbox
            WHERE grp = ? AND topic = ? AND place > ? ORDER BY place LIMIT ?
        """

        def fetch() -> list[Row]:
            rows, size = [], 0
            with closing(self._cursor()) as cursor:
                for row in map(Row._make, cursor.execute(select, (self._group, topic, after, most or PAGE_RECORDS))):
                    rows.append(row)
                    if (size := size + len(row.key or b"") + len(row.value or b"") + len(row.headers)) >= PAGE_BYTES:
                        break
            return rows

        return list(await self._do(fetch, "DEFERRED"))

    async def ends(self, topic: str) -> tuple[int, int]:  # noqa: ARG002  # all topics share the counter
        """Read the counter of the places."""
        select = "SELECT coalesce(max(seq), 0) FROM sqlite_sequence WHERE name = 'tautolog_outbox'"
        ((last,),) = await self._do(lambda: self._cursor().execute(select).fetchall(), "DEFERRED")
        return last, last

    async def remove(self, topic: str, rows: Sequence[Row]) -> None:  # noqa: ARG002  # a place is unique
        delete = "DELETE FROM tautolog_outbox WHERE place = ? AND written = ?"
        await self._do(lambda: self._cursor().executemany(delete, [row[:2] for row in rows]).close(), "IMMEDIATE")

    async def refuse(self, topic: str, row: Row, reason: str) -> None:  # noqa: ARG002  # same
        """Set the column `refused`."""
        update = "UPDATE tautolog_outbox SET refused = ?1 WHERE place = ?2 AND refused IS NOT ?1"
        await self._do(lambda: self._cursor().execute(update, (reason, row.place)).close(), "IMMEDIATE")

    async def backlog(self) -> list[OutboxQueue]:
        select = """
            SELECT topic, total, oldest, refusals, coalesce((SELECT refused FROM tautolog_outbox WHERE place = first), '')
            FROM (
                SELECT topic, count(*) AS total, min(written) AS oldest, count(refused) AS refusals,
                    min(CASE WHEN refused IS NOT NULL THEN place END) AS first
                FROM tautolog_outbox WHERE grp = ? GROUP BY topic
            ) ORDER BY topic
        """
        return [
            OutboxQueue(topic, total, max(0.0, self._clock() - oldest / 1e6), refused, reason)
            for topic, total, oldest, refused, reason in await self._select(select)
        ]

    async def _select(self, statement: str) -> list[Any]:
        return list(await self._do(lambda: self._cursor().execute(statement, (self._group,)).fetchall(), "DEFERRED"))
