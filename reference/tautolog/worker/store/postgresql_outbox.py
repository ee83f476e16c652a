"""The outbox in PostgreSQL: the table `tautolog_outbox` of `postgresql.sql`."""
# ruff: noqa: S608  # each value is a number, or comes from `postgresql_text`

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence

from tautolog.worker.store.outbox import PAGE_BYTES, PAGE_RECORDS, Entry, OutboxQueue, Row, StoredOutbox
from tautolog.worker.store.postgresql_text import binary, literal, numbers, stored

BY_INDEX = "SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL jit = off;"
"""The statistics of a table with short-lived rows are never right."""


class PostgresqlOutbox(StoredOutbox):
    """`rows` runs statements in one transaction. `group` is a literal."""

    def __init__(
        self, rows: Callable[[str], Awaitable[list[list[str]]]], schema: str, group: str, *, writable: bool
    ) -> None:
        self.writable = writable
        self._rows = rows
        self._table = f"{schema}.tautolog_outbox"
        self._group = group

    def adding(self, entries: Iterable[Entry]) -> str:
        """The statement that adds the records of a handler, just before its commit."""
        rows = ",".join(
            f"({self._group},{literal(topic)},{binary(key)},{binary(value)},{literal(headers)},true)"
            for topic, key, value, headers in entries
        )
        return f"INSERT INTO {self._table} (grp, topic, key, value, headers, at_commit) VALUES {rows}"

    async def topics(self) -> list[str]:
        """Jump through the index from one topic to the next."""
        first = f"SELECT topic FROM {self._table} WHERE grp = {self._group} AND topic > {{}} ORDER BY topic LIMIT 1"
        before, _, after = first.rpartition("{}")
        rows = await self._rows(f"""{BY_INDEX}
            WITH RECURSIVE found (name) AS (
                ({before}''{after}) UNION ALL SELECT ({before}name{after}) FROM found WHERE name IS NOT NULL
            ) SELECT name FROM found WHERE name IS NOT NULL
        """)
        return [topic for (topic,) in rows]

    async def read(self, topic: str, keys: Collection[bytes] = (), places: Collection[int] = ()) -> list[Row]:
        """Read one page. The server knows the length of a large value without reading it."""
        others = f"AND (key IS NULL OR key NOT IN ({','.join(map(binary, keys))}))" if keys else ""
        rows = await self._rows(f"""{BY_INDEX}
            SELECT place, written, 'x' || encode(key, 'hex'), 'x' || encode(value, 'hex'), headers FROM (
                SELECT *, sum(coalesce(length(key), 0) + coalesce(length(value), 0) + octet_length(headers))
                    OVER (ORDER BY place ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS before
                FROM {self._table} WHERE {self._of(topic)} AND place <> ALL ({numbers(places)}) {others}
                ORDER BY place LIMIT {PAGE_RECORDS}
            ) AS page WHERE coalesce(before, 0) < {PAGE_BYTES} ORDER BY place
        """)
        return [
            Row(int(place), int(written), _bytes(key), _bytes(value), headers)
            for place, written, key, value, headers in rows
        ]

    async def remove(self, topic: str, rows: Sequence[Row]) -> None:
        """Delete the rows. Nothing waits for the disk."""
        places, times = numbers(row.place for row in rows), numbers(row.written for row in rows)
        await self._rows(f"""{BY_INDEX} SET LOCAL synchronous_commit = off;
            DELETE FROM {self._table} WHERE {self._of(topic)} AND place = ANY ({places}) AND written = ANY ({times})
        """)

    async def refuse(self, topic: str, row: Row, reason: str) -> None:
        """Set the column `refused`."""
        text = literal(reason.encode("ascii", "backslashreplace").decode().replace("\0", ""))
        await self._rows(f"""{BY_INDEX}
            UPDATE {self._table} SET refused = {text}
            WHERE {self._of(topic)} AND place = {row.place:d} AND refused IS DISTINCT FROM {text}
        """)

    async def backlog(self) -> list[OutboxQueue]:
        """Count the rows."""
        rows = await self._rows(f"""
            SELECT topic, count(*), extract(epoch FROM clock_timestamp()) - min(written) / 1e6, count(refused),
                (array_agg(refused ORDER BY place) FILTER (WHERE refused IS NOT NULL))[1]
            FROM (SELECT topic, place, written, refused FROM {self._table} WHERE grp = {self._group}) AS waiting
            GROUP BY topic ORDER BY topic
        """)
        return [
            OutboxQueue(topic, int(count), float(age), int(refused), why) for topic, count, age, refused, why in rows
        ]

    def _of(self, topic: str) -> str:
        return f"grp = {self._group} AND topic = {literal(stored(topic))}"


def _bytes(text: str) -> bytes | None:
    return bytes.fromhex(text[1:]) if text else None
