"""The drill of the stores in SQLite and Redis. Two workers call one in turn, and each answer is compared with plain sets and lists.

* Progress, ids and records are stored together or not at all, and only under leases that no other worker has taken.
* A handler's records share the fate of its transaction, of its savepoints, and of the commands that Redis refuses.
* So do the records in an application's own transaction. Each has one id.
* A page has the first rows of its topic that are not left out. Another group sees nothing of all this.
"""

from __future__ import annotations

import asyncio
import sqlite3
from collections.abc import Callable
from contextlib import closing
from importlib import import_module
from typing import Any, Final

from tautolog.campaign.swarm.drills.workers.alone import PartDrill
from tautolog.campaign.swarm.drills.workers.hosts import HAS_REDIS
from tautolog.campaign.swarm.drills.workers.kafka import GROUP, Kafka
from tautolog.sim.choices import Stream
from tautolog.worker.store import (
    DeadLetter,
    Form,
    Known,
    LeaseLost,
    Note,
    Partition,
    PartlyRefused,
    Progress,
    Store,
    StoreError,
    StoreUnavailable,
    open_store,
)
from tautolog.worker.store.outbox import Entry, Row, StoredOutbox, headers_of, stored_headers
from tautolog.worker.store.retrying import RetryingStore

_PARTITION: Final = Partition("topic", 0)
_TOPICS: Final = ("invoices", "mails")
_LEASE: Final = "partition"
_OFFSETS: Final = 8
_DAY_SECONDS: Final = 86_400
_HEADERS: Final = [("é", b"\xff a"), ("none", None), ("empty", b"")]


class StoreDrill(PartDrill):
    """One drill."""

    guarantee = "a store keeps exactly what the workers of its group have committed"
    variants = ("sqlite", "redis" if HAS_REDIS else "sqlite", "sqlite")
    longest_ms = 14_000 * _DAY_SECONDS

    def __init__(self, stream: Stream, kafka: Callable[[int], Kafka]) -> None:
        super().__init__(stream, kafka)
        self.store = self.variant
        self._finished: set[int] = set()
        self._known = Known()
        """All but the finished offsets."""
        self._ids: dict[str, bool] = {}
        self._entries: list[Entry] = []

    async def main(self) -> None:
        """See `PartDrill.main`."""
        self.shorten(
            import_module(f"tautolog.worker.store.{self.store}_outbox"),
            PAGE_RECORDS=3,
            PAGE_BYTES=self.stream.pick([1, 1000]),
        )
        await asyncio.sleep(0.01)  # Redis starts
        url = self.settings["store"]
        async with open_store(url, GROUP) as first, open_store(url, GROUP) as second, open_store(url, "other") as other:
            lost, held = await self._leases(first, second)
            with self.raising("a save without the lease", LeaseLost):
                await first.save(self._progress(), lost)
            with self.raising("a transaction without the lease", LeaseLost):
                async with first.transaction(self._progress(), lost):
                    self.broken("a transaction begins without its lease")
            own_ways = (
                ["commits", "revoked", "rolled back", "commits"]
                if self.store == "sqlite"
                else ["one refused", "all refused", "taken"]
            )
            for how in ["fails", "commits", *own_ways]:
                await self._transaction(second, first, held, how)
                await first.save(progress := self._progress())
                self._apply(progress)
                await self._compare(first)
            await first.forget(_PARTITION)
            self._finished, self._known = set(), Known()
            await (self._own_transactions(first) if self.store == "sqlite" else self._lost_answer(first))
            assert other.outbox is not None
            found = (
                await RetryingStore(other).seen(list(self._ids)),
                await other.outbox.topics(),
                await other.outbox.read(_TOPICS[0]),
            )
            self.expect("what another group sees", found, (set(), [], []))
            await asyncio.sleep(13.9 * _DAY_SECONDS)
            await first.save(progress := Progress({_PARTITION: [range(1)]}, ["late"]))
            self._apply(progress)
            await self._compare(first)

    async def _leases(self, first: Store, second: Store) -> tuple[dict[str, int], dict[str, int]]:
        """Return a lease that is lost, and the present one."""
        old = await first.lease([_LEASE], "first", 10)
        await asyncio.sleep(9)
        self.expect("a renewed lease", await first.lease([_LEASE], "first", 10), old)
        await asyncio.sleep(9)
        self.expect("the list of the free leases", list(await second.lease([_LEASE, "id"], "second", 10)), ["id"])
        for number, how in enumerate(["expired", "released", "forced"]):
            await (first.release(old) if how == "released" else asyncio.sleep(2))
            lost, old = old, await second.lease([_LEASE], f"owner {number}", 10, force=how == "forced")
            if old.get(_LEASE, 0) <= lost[_LEASE]:
                self.broken(f"a lease that is {how} gets no greater token")
        await first.release(lost)
        return lost, old

    def _progress(self) -> Progress:
        stream, progress = (
            self.stream,
            Progress(ids=[f"id {len(self._ids) + at}" for at in range(self.stream.below(3))]),
        )
        self._ids |= dict.fromkeys(progress.ids, False)
        start = stream.below(_OFFSETS)
        changes = {
            "finished": [range(start, start + stream.between(1, 2))],
            "reopened": [stream.pick([start, *sorted(self._finished)])],
            "attempts": {stream.below(_OFFSETS): stream.between(1, 9)},
            "dead": {stream.below(_OFFSETS): DeadLetter("dead", 2, "é", stream.pick(list(Form)))},
            "notes": {stream.below(3): stream.pick([Note(), Note(due=1.5), Note(crashes=2), Note(running=1)])},
            "open": not self._known.open,
        }
        for name in stream.some(list(changes), 500_000):
            getattr(progress, name)[_PARTITION] = changes[name]
        return progress

    def _apply(self, progress: Progress) -> None:
        self._finished.update(*progress.finished.get(_PARTITION, ()))
        self._finished.difference_update(progress.reopened.get(_PARTITION, ()))
        for name in ("attempts", "dead", "notes"):
            both = getattr(self._known, name) | getattr(progress, name).get(_PARTITION, {})
            setattr(
                self._known, name, {at: one for at, one in both.items() if at not in self._finished and one != Note()}
            )
        self._known.open = progress.open.get(_PARTITION, self._known.open)
        self._ids |= dict.fromkeys(progress.ids, True)
        self._entries += progress.sent

    async def _compare(self, store: Store) -> None:
        known = (await store.load([_PARTITION]))[_PARTITION]
        self.expect(
            "the list of the finished offsets", [at for one in known.finished for at in one], sorted(self._finished)
        )
        known.finished = []
        self.expect("the state of the unfinished messages", known, self._known)
        self.expect(
            "the list of the finished ids",
            sorted(await store.seen(list(self._ids))),
            sorted(filter(self._ids.get, self._ids)),
        )

    def _entry(self) -> Entry:
        key, value = self.stream.pick([None, b"", b"a", b"- "]), self.stream.pick([None, b"", b"\xff b"])
        return Entry(self.stream.pick(_TOPICS), key, value, stored_headers(_HEADERS))

    async def _transaction(self, store: Store, other: Store, held: dict[str, int], how: str) -> None:
        """Run a batch of two messages as the worker does."""
        first = _OFFSETS + 2 + 2 * len(self._ids)
        progress = Progress({_PARTITION: [range(first, first + 2)]}, [f"id {len(self._ids)}"])
        self._ids[progress.ids[0]] = False
        errors = {
            "commits": None,
            "fails": OSError,
            "revoked": LeaseLost,
            "taken": LeaseLost,
            "rolled back": StoreError,
        }
        with self.raising(f"a transaction ({how})", errors.get(how, PartlyRefused)):
            async with store.transaction(progress, held) as transaction:
                given = [transaction.for_message(index) for index in range(2)]
                if self.store == "sqlite":
                    progress.sent = await self._savepoints(transaction, given[0])
                    (given[0].rollback if how == "rolled back" else given[0].commit)()
                else:
                    progress.sent = [self._entry() for _ in range(4)]
                    if how == "commits":  # more rows of one key than a script looks at
                        progress.sent[:1] = [progress.sent[0]._replace(key=b"a")] * 21
                    given[0].incrby("count", "text" if "refused" in how else 1)
                    given[1].incrby("count", "text" if how == "all refused" else 1)
                if how == "fails":
                    raise OSError("the handler fails")
                if how == "taken":
                    await other.lease([_LEASE], "next", 10, force=True)
                (transaction.revoke if how == "revoked" else transaction.seal)()
                given = given if self.stream.below(3) == 0 else [transaction]  # a handler may keep the connection
        with self.raising("a write after the end of its run", StoreError):
            given[0].execute("SELECT 1") if self.store == "sqlite" else given[0].incr("count")
        if how in {"commits", "one refused", "all refused"}:
            progress.sent *= how != "all refused"
            self._apply(progress)

    async def _savepoints(self, transaction: Any, connection: sqlite3.Connection) -> list[Entry]:
        kept, savepoints = list[Entry](), list[int]()
        for fixed in [*self.stream.pick([[], ["SAVEPOINT", "send", "ROLLBACK TO"]]), *[None] * 10]:
            steps = ["send", "send", "send", "SAVEPOINT", *["ROLLBACK TO", "RELEASE"] * bool(savepoints)]
            step = fixed or self.stream.pick(steps)
            if step == "send":
                kept.append(self._entry())
                transaction.journal.entries.append(kept[-1])
                transaction.note_entry()
                continue
            connection.execute(f"{step} one")
            if step == "SAVEPOINT":
                savepoints.append(len(kept))
            elif step == "RELEASE":
                savepoints.pop()
            else:
                del kept[savepoints[-1] :]
        await transaction.settle_journal()
        self.expect("the list of the records after the savepoints", transaction.journal.entries, kept)
        return kept

    async def _empty(self, outbox: StoredOutbox) -> None:
        """Take all rows out as a relay does whose first row of each topic is refused."""
        self.expect(
            "the list of the topics",
            [one.topic for one in await outbox.backlog()],
            sorted({one.topic for one in self._entries}),
        )
        for topic in await outbox.topics():
            expected, page = [one[1:] for one in self._entries if one.topic == topic], await outbox.read(topic)
            if page:
                first = page[0]
                self.expect("the headers of a row", headers_of(first.headers), _HEADERS)
                await outbox.remove(topic, [first._replace(written=first.written - 1)])  # a lost row had its place
                await outbox.refuse(topic, first, "too large")
                queue = next(one for one in await outbox.backlog() if one.topic == topic)
                self.expect(
                    "the backlog", (queue.records, queue.refused, queue.reason), (len(expected), 1, "too large")
                )
                free = [one for one in expected[1:] if first.key is None or one[0] != first.key]
                rows = await _take(outbox, topic, [] if first.key is None else [first.key], [first.place])
                self.expect("the list of the rows behind a refused one", [row[2:] for row in rows], free)
                page = sorted(rows + await _take(outbox, topic, [], []))
            self.expect("the list of the rows", [row[2:] for row in page], expected)
        self.expect("the list of the topics of an empty outbox", await outbox.topics(), [])
        self._entries.clear()

    async def _own_transactions(self, store: Store) -> None:
        assert store.outbox is not None
        await self._empty(store.outbox)
        own = {"tautolog.id": "own"}
        given = [own, {}, {}, own | {"tautolog.id.topic": "orders"}, own | {"tautolog.redriven": "orders.dead:0:0"}]
        with closing(sqlite3.connect(self.settings["store"].removeprefix("sqlite:///"))) as connection:
            for end in (connection.rollback, connection.commit):
                for headers in given:
                    await self.worker().send(_TOPICS[0], b"value", key="key", headers=headers, transaction=connection)
                end()
        rows = await _take(store.outbox, _TOPICS[0], [], [], keep=1)
        self.expect("the list of the records of own transactions", [row[2:4] for row in rows], [(b"key", b"value")] * 5)
        found = [headers_of(row.headers) for row in rows]
        self.expect(
            "their headers beside the id",
            [one[1:] for one in found],
            [[], *[[("tautolog.id.topic", _TOPICS[0].encode())]] * 4],
        )
        self.expect("the first id and the number of ids", (found[0][0][1], len({one[0] for one in found})), (b"own", 5))

    async def _lost_answer(self, store: Store) -> None:
        """Redis restarts before it gets a transaction, or after it. The caller must learn which it was."""
        assert store.outbox is not None
        await self._empty(store.outbox)
        redis = self.world.processes["redis"]
        progress = Progress({_PARTITION: [range(3, 4)]}, sent=[self._entry()._replace(topic=_TOPICS[0])])
        try:
            async with store.transaction(progress, {}):
                self.cluster.after(self.stream.below(2), redis.kill)
                self.cluster.after(200, redis.start)
        except StoreUnavailable:
            pass
        else:
            self._apply(progress)
        await asyncio.sleep(1)
        await RetryingStore(store).load([_PARTITION])


async def _take(outbox: StoredOutbox, topic: str, keys: list[bytes], places: list[int], keep: int = 0) -> list[Row]:
    """Read page after page, and remove all rows but the first `keep` ones."""
    rows: list[Row] = []
    while len(rows) < 100 and (page := await outbox.read(topic, keys, [*places, *(row.place for row in rows[:keep])])):
        await outbox.remove(topic, page[0 if rows else keep :])
        rows += page
    return rows
