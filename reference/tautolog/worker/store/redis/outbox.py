"""The outbox in Redis: a sorted set for each topic. `save.lua` adds to it, and `outbox.lua` does the rest."""

from __future__ import annotations

import json
from base64 import b64decode, b64encode
from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Any

from tautolog.worker.store.outbox import PAGE_BYTES, PAGE_RECORDS, Entry, OutboxQueue, Row, StoredOutbox


class RedisOutbox(StoredOutbox):
    """`run` calls `outbox.lua` with its arguments. `topics` reads the set of the topics."""

    def __init__(self, run: Callable[..., Awaitable[Any]], topics: Callable[[], Awaitable[Collection[str]]]) -> None:
        self._run = run
        self._topics = topics

    async def topics(self) -> list[str]:
        return sorted(await self._topics())

    async def page(self, topic: str, after: int = 0, most: int | None = None) -> list[Row]:
        members = await self._run("read", topic, after, most or PAGE_RECORDS, PAGE_BYTES)
        return [
            Row(int(place), int(written), _bytes(key), _bytes(value), headers)
            for place, written, key, value, headers in (member.split(" ", 4) for member in members)
        ]

    async def ends(self, topic: str) -> tuple[int, int]:
        """Read the counter of the places, or the place before the first one that is held."""
        last = await self._run("end", topic)
        return last, last

    async def remove(self, topic: str, rows: Sequence[Row]) -> None:
        await self._run("remove", topic, json.dumps([(str(row.place), str(row.written)) for row in rows]))

    async def refuse(self, topic: str, row: Row, reason: str) -> None:
        """Write the reason to a hash."""
        await self._run("refuse", topic, row.place, reason)

    async def backlog(self) -> list[OutboxQueue]:
        found = []
        for topic in await self.topics():
            records, seconds, refused, reason = await self._run("count", topic)
            if records:
                found.append(OutboxQueue(topic, records, seconds, refused, reason))
        return found


def member(entry: Entry) -> tuple[str, str]:
    """The topic, and the text for `save.lua`, which puts the place and the time before it. The client reads only text."""
    return entry.topic, f"{_text(entry.key)} {_text(entry.value)} {entry.headers}"


def _text(data: bytes | None) -> str:
    return "-" if data is None else b64encode(data).decode()


def _bytes(text: str) -> bytes | None:
    return None if text == "-" else b64decode(text)
