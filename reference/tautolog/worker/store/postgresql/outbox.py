"""The outbox in PostgreSQL: the table `tautolog_outbox` of `postgresql.sql`.

While any transaction of the server has an old snapshot, deleted rows stay in the index, and each look from the lowest place would walk
through all of them. So each topic has a floor, up to which it has no row and can get none. That is known when the transactions have
ended that were writing to the table at the time when the counter of the places was read.
"""
# ruff: noqa: S608  # each value is a number, or comes from `text.py`

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Iterable, Sequence

from tautolog.worker.store.outbox import PAGE_BYTES, PAGE_RECORDS, Entry, OutboxQueue, Row, StoredOutbox
from tautolog.worker.store.postgresql.text import binary, literal, numbers, stored, texts

BY_INDEX = "SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL jit = off;"
"""The statistics of a table with short-lived rows are never right."""
FLOOR_SECONDS = 30.0
"""The floors are forgotten after this time, so that no record waits for ever if someone sets the counter back."""


class PostgresqlOutbox(StoredOutbox):
    """`rows` runs statements in one transaction. `group` is a literal."""

    def __init__(
        self, rows: Callable[[str], Awaitable[list[list[str]]]], schema: str, group: str, *, writable: bool
    ) -> None:
        self.writable = writable
        self._rows = rows
        self._table = f"{schema}.tautolog_outbox"
        self._group = group
        self._floors: dict[str, int] = {}
        self._floor_of_others = self._settled = self._drawn = 0
        self._writers: set[str] = set()  # the transactions that may still commit a place up to `_drawn`
        self._server = ""
        self._forget_at = 0.0
        self._turn = asyncio.Lock()

    def adding(self, entries: Iterable[Entry]) -> str:
        """The statement that adds the records of a handler, just before its commit."""
        rows = ",".join(
            f"({self._group},{literal(topic)},{binary(key)},{binary(value)},{literal(headers)},true)"
            for topic, key, value, headers in entries
        )
        return f"INSERT INTO {self._table} (grp, topic, key, value, headers, at_commit) VALUES {rows}"

    async def topics(self) -> list[str]:
        """Look above the floor of each known topic, and between these topics for new ones."""
        async with self._turn:
            if (now := asyncio.get_running_loop().time()) >= self._forget_at:
                self._forget_at = now + FLOOR_SECONDS
                self._forget_floors()
            while (found := await self._look()) is None:
                pass
            return found

    async def _look(self) -> list[str] | None:
        """Return None if it must look again."""
        settled, of_group = self._settled, f"FROM {self._table} WHERE grp = {self._group}"
        other = f"SELECT topic {of_group} AND place > {self._floor_of_others:d} AND topic > name"
        table = f"{literal(self._table)}::regclass"
        ((server, counter, firsts, new),) = await self._rows(f"""{BY_INDEX}
            WITH known (name, floor) AS (
                SELECT * FROM unnest({texts(self._floors)}::text[], {numbers(self._floors.values())}::bigint[])
            ), gaps (name, next) AS (
                SELECT name, lead(name) OVER (ORDER BY name) FROM (SELECT name FROM known UNION SELECT '') AS names
            )
            SELECT concat(pg_postmaster_start_time(), pg_relation_filenode({table})),
                (SELECT pg_sequence_last_value(id) FROM CAST(pg_get_serial_sequence({literal(self._table)}, 'place') AS regclass) id
                    WHERE has_sequence_privilege(id, 'SELECT')),
                (SELECT json_object_agg(name, (SELECT min(place) {of_group} AND topic = name AND place > floor)) FROM known),
                (SELECT json_agg(CASE WHEN next IS NULL THEN ({other} ORDER BY topic LIMIT 1)
                    ELSE ({other} AND topic < next ORDER BY topic LIMIT 1) END) FROM gaps)
        """)
        drawn = int(counter or 0)
        if server != self._server or drawn < self._drawn:  # a failover, or a new table, uses places again
            self._server, self._settled, self._drawn, self._writers = server, 0, 0, set()
            self._forget_floors()
            return None
        if names := [name for name in json.loads(new) if name and name not in self._floors]:
            self._floors |= dict.fromkeys(names, self._floor_of_others)
            return None
        found: dict[str, int | None] = json.loads(firsts or "{}")
        self._floor_of_others = settled
        self._floors = {name: settled if first is None else min(settled, first - 1) for name, first in found.items()}
        if drawn > self._settled:
            await self._settle(drawn, table)
        return sorted(name for name, first in found.items() if first is not None)

    async def _settle(self, drawn: int, table: str) -> None:
        """A prepared transaction has another name than before, so nothing is known while there is one."""
        rows = await self._rows(f"""
            SELECT virtualtransaction, pid FROM pg_locks WHERE relation = {table} AND mode = 'RowExclusiveLock'
                AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
        """)
        writers = {name for name, _ in rows}
        if all(pid for _, pid in rows) and not writers & self._writers:
            self._settled = self._drawn if writers else drawn
            self._drawn, self._writers = drawn, writers

    def _forget_floors(self) -> None:
        self._floors, self._floor_of_others = dict.fromkeys(self._floors, 0), 0

    async def ends(self, topic: str) -> tuple[int, int]:
        """Only `topics` learns which places are settled."""
        settled = self._settled
        ((last,),) = await self._rows(f"{BY_INDEX} SELECT max(place) FROM {self._table} WHERE {self._above(topic, 0)}")
        return settled, int(last or 0)

    async def page(self, topic: str, after: int = 0, most: int | None = None) -> list[Row]:
        """Read one page. The server knows the length of a large value without reading it."""
        rows = await self._rows(f"""{BY_INDEX}
            SELECT place, written, 'x' || encode(key, 'hex'), 'x' || encode(value, 'hex'), headers FROM (
                SELECT *, sum(coalesce(length(key), 0) + coalesce(length(value), 0) + octet_length(headers))
                    OVER (ORDER BY place ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS before
                FROM {self._table} WHERE {self._above(topic, after)} ORDER BY place LIMIT {most or PAGE_RECORDS:d}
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
        """Count the rows of the topics that have some, so that no deleted ones are read."""
        if not (topics := await self.topics()):
            return []
        floors = numbers(self._floors[topic] for topic in topics)
        rows = await self._rows(f"""
            SELECT topic, count(*), extract(epoch FROM clock_timestamp()) - min(written) / 1e6, count(refused),
                (array_agg(refused ORDER BY place) FILTER (WHERE refused IS NOT NULL))[1]
            FROM unnest({texts(topics)}::text[], {floors}::bigint[]) AS known (name, floor), LATERAL (
                SELECT topic, place, written, refused FROM {self._table}
                WHERE grp = {self._group} AND topic = name AND place > floor OFFSET 0
            ) AS waiting
            GROUP BY topic ORDER BY topic
        """)
        return [
            OutboxQueue(topic, int(count), float(age), int(refused), why) for topic, count, age, refused, why in rows
        ]

    def _above(self, topic: str, after: int) -> str:
        return f"{self._of(topic)} AND place > {max(after, self._floors.get(topic, 0)):d}"

    def _of(self, topic: str) -> str:
        return f"grp = {self._group} AND topic = {literal(stored(topic))}"


def _bytes(text: str) -> bytes | None:
    return bytes.fromhex(text[1:]) if text else None
