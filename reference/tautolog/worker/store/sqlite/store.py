"""`sqlite:///path`: a store in one file, for the workers of one machine. It survives kill -9 and power cuts.

The names of the store's tables begin with `tautolog_`, so the file may also have your own tables. With the guarantee `inbox`,
handlers write to them in the transaction that also saves the progress. The store uses SQLite's write-ahead log. SQLite has one
writer at a time, so these transactions run one after another.

A change of threads costs more than such a transaction. So the event loop itself begins one if no other process writes,
and commits that of a single message if this needs no sync. Whatever may wait for a lock or a sync runs in a thread.

Ids are stored as sorted chunks of 64-bit hashes, with 8 bytes for each. A process reads a chunk once. The column `run` numbers the chunks.
A row of `tautolog_places` has the offset and the hash of each id that one save has added for one partition, with the
first hash and the last offset. A merge keeps an id beyond its own time, so that row goes only when a chunk expires.
"""
# ruff: noqa: S608  # only constants are put into statements

from __future__ import annotations

import asyncio
import json
import sqlite3
import time
from array import array
from bisect import bisect_left
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Mapping
from contextlib import asynccontextmanager
from functools import lru_cache, partial
from itertools import filterfalse
from typing import Any, TypeVar

from tautolog.worker.attempt import REVOKED
from tautolog.worker.errors import StoreError
from tautolog.worker.message import DeadLetter
from tautolog.worker.store.base import (
    KEEP_IDS_SECONDS,
    Known,
    LeaseLost,
    Note,
    Partition,
    PlacedId,
    Progress,
    Store,
    StoreUnavailable,
    WorkerStatus,
    hash_of,
    refuse_later_version,
    token_at,
)
from tautolog.worker.store.layout import AttemptRow, inline_attempts, rows_of, with_rows
from tautolog.worker.store.ranges import contains, edited_text, singles, text_contains, union, without
from tautolog.worker.store.sqlite.authorizer import Authorizer
from tautolog.worker.store.sqlite.connection import ROLLED_BACK, STAMPS, Access, Direct, Transaction
from tautolog.worker.store.sqlite.outbox import SCHEMA as OUTBOX
from tautolog.worker.store.sqlite.outbox import SqliteOutbox
from tautolog.worker.store.sqlite.reports import Reports
from tautolog.worker.threads import HandlerThreads

SCHEMA = """
CREATE TABLE IF NOT EXISTS tautolog_partitions (
    grp TEXT, topic_id TEXT, number INTEGER, finished TEXT, attempts TEXT, dead TEXT, PRIMARY KEY (grp, topic_id, number)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS tautolog_ids (run INTEGER PRIMARY KEY AUTOINCREMENT, grp TEXT, expires REAL, size INTEGER, hashes BLOB);
CREATE TABLE IF NOT EXISTS tautolog_leases (
    token INTEGER PRIMARY KEY AUTOINCREMENT, grp TEXT, name TEXT, owner TEXT, expires REAL, UNIQUE (grp, name)
);
CREATE TABLE IF NOT EXISTS tautolog_places (
    grp TEXT, expires REAL, log INTEGER, first INTEGER, last INTEGER, pairs BLOB, PRIMARY KEY (grp, expires, log, first)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS tautolog_facts (grp TEXT, name TEXT, value TEXT, PRIMARY KEY (grp, name));
"""
NOTES = """
CREATE TABLE IF NOT EXISTS tautolog_notes (
    grp TEXT, topic_id TEXT, number INTEGER, notes TEXT, open INTEGER, PRIMARY KEY (grp, topic_id, number)
) WITHOUT ROWID
"""
"""Whether a partition is open, and the inline notes of `layout.py`."""
EPOCHS = """
CREATE TABLE IF NOT EXISTS tautolog_epochs (
    grp TEXT, topic_id TEXT, number INTEGER, leader_epoch INTEGER, PRIMARY KEY (grp, topic_id, number)
) WITHOUT ROWID;
CREATE TRIGGER IF NOT EXISTS tautolog_epoch_unknown AFTER INSERT ON tautolog_partitions BEGIN
    DELETE FROM tautolog_epochs WHERE grp = new.grp AND topic_id = new.topic_id AND number = new.number;
END;
"""
"""The leader epochs. The trigger is part of the stored format: a new row of a partition has no epoch."""
ATTEMPTS = """
CREATE TABLE IF NOT EXISTS tautolog_attempts (
    grp TEXT, topic_id TEXT, number INTEGER, place INTEGER, attempts INTEGER, note TEXT,
    PRIMARY KEY (grp, topic_id, number, place)
) WITHOUT ROWID;
CREATE TRIGGER IF NOT EXISTS tautolog_attempts_forgotten AFTER DELETE ON tautolog_partitions BEGIN
    DELETE FROM tautolog_attempts WHERE grp = old.grp AND topic_id = old.topic_id AND number = old.number;
END;
"""
"""The rows of `layout.py`. `place` is the offset."""
OF_PARTITION = "grp = ?1 AND topic_id = ?2 AND number = ?3"
BEFORE_CHANGE = f"""
SELECT finished, coalesce(leader_epoch, -1), EXISTS (SELECT 1 FROM tautolog_attempts WHERE {OF_PARTITION})
FROM tautolog_partitions LEFT JOIN tautolog_epochs USING (grp, topic_id, number) WHERE {OF_PARTITION}
"""
"""The finished offsets of a partition, its epoch, and whether it has rows of attempts. Each message needs all three."""
VERSION = 1
"""The row of `tautolog_version`. A worker refuses a later version.

It is not SQLite's `user_version`, because that belongs to the application whose tables are in the file.
"""
DAY_SECONDS = 86_400
SIGN = 1 << 63
BUSY_SECONDS = 10.0
"""The time to wait for the transaction of another process."""
CHECKPOINT_PAGES = 1000
"""SQLite's default for the length of the log from which a commit copies it into the database, with two syncs."""
COMMITS_IN_LOOP = 100
"""The event loop makes no checkpoint. So after this many of its commits, a thread makes the next one."""
LARGEST_CHUNK = 1 << 18
"""A chunk with this number of ids is not merged with newer chunks. All its ids expire together."""

Result = TypeVar("Result")


class SqliteStore(Store):
    """A store in an SQLite file, with one connection that runs one call at a time."""

    connections = 1

    outbox: SqliteOutbox

    def __init__(self, group: str, path: str, clock: Callable[[], float] = time.time) -> None:
        super().__init__(group)
        self.path = path
        self._clock = clock
        self.outbox = SqliteOutbox(group, self._do, self._cursor, clock)
        self._connection: Direct
        self._replace = False
        self._reports: Reports
        self._threads = HandlerThreads()  # handlers can occupy all threads of the event loop
        self._lock = asyncio.Lock()
        self._chunks: dict[int, array[int]] = {}
        self._in_handler = False
        self._ignored: set[str | None] = set()
        self._authorizer = Authorizer()
        self._leases_cleaned = 0.0
        self._commits_in_loop = 0
        self._may_restart_log = True  # the first commit after a checkpoint syncs the header of the log
        self._has_attached = False  # a commit then waits for the readers of that database

    async def open(self) -> None:
        """Open the file, or create it."""
        await self._in_thread(self._open)

    async def close(self) -> None:
        async with self._lock:
            await self._in_thread(self._connection.close)
        await self._in_thread(self._reports.close)
        self._threads.shutdown()

    async def load(self, partitions: Collection[Partition]) -> dict[Partition, Known]:
        return await self._do(lambda: {partition: self._known(partition) for partition in partitions}, "DEFERRED")

    async def is_finished(self, partition: Partition, offset: int) -> bool:
        return await self._do(lambda: text_contains(self._finished(partition), offset), "DEFERRED")

    async def has_ids_from(self, log: str, offset: int) -> bool:
        query = "SELECT 1 FROM tautolog_places WHERE grp = ? AND log = ? AND last >= ? LIMIT 1"
        return bool(await self._do(lambda: self._sql(query, _signed(log), offset), "DEFERRED"))

    async def seen(self, ids: Collection[str]) -> set[str]:
        return await self._do(lambda: self._seen(ids), "DEFERRED") if ids else set()

    async def save(self, progress: Progress, held: Mapping[str, int] | None = None) -> None:
        """Save the progress in one transaction, which is durable when this returns."""

        def add() -> None:
            self._check(held or {})
            self._add(progress, tidies=True)

        await self._do(add)

    @asynccontextmanager
    async def transaction(self, progress: Progress, held: Mapping[str, int]) -> AsyncIterator[Transaction]:
        """Run a transaction without a sync. The next `save` makes it durable.

        If the block calls `commit` or uses `with connection:`, this does nothing. The store commits when the block ends.
        """
        if not self._lock.locked():  # or else the statements of many async handlers in a row could delay a heartbeat
            await asyncio.sleep(0)
        await self._lock.acquire()
        rollback: asyncio.Future[None] | None = None

        def roll_back() -> asyncio.Future[None]:
            """Give the connection back. The block may still be running."""
            nonlocal rollback
            if rollback is None:
                access.open = False
                rollback = asyncio.get_running_loop().run_in_executor(self._threads, self._roll_back, access)
                rollback.add_done_callback(lambda _: self._lock.release())
            return rollback

        may_checkpoint = self._commits_in_loop >= COMMITS_IN_LOOP or not _is_single(progress)

        def begin(*, waits: bool = True) -> None:
            partition = next(iter(progress.finished), None)
            self._begin(synchronous="NORMAL", partition=partition, waits=waits, may_checkpoint=may_checkpoint)
            self._check(held)
            self._authorizer.begin_attempt(self._connection)
            self._in_handler = True

        def after_refusal() -> bool:
            if not self._authorizer.take_refusal(self._connection):
                return False
            self._in_handler = False
            self._connection.rollback()
            try:
                begin()
            except BaseException:
                self._connection.rollback()  # a handler that catches the error must not commit without its lease
                raise
            return True

        access = Access(self._connection, self._authorizer.note_statement, after_refusal)
        try:
            if not self._begin_in_loop(begin):
                await self._in_thread(begin)
            access.connection = self._connection  # `begin` may have replaced it
            yield Transaction(access, roll_back, partial(self._after_handler, access))
            if rollback is not None:
                raise LeaseLost(REVOKED)  # noqa: TRY301  # it must wait for the rollback, too
            await self._finish(access, progress, may_checkpoint=may_checkpoint)
        except GeneratorExit:  # the event loop is gone
            access.open = False
            raise
        except BaseException:
            await self._wait(roll_back())
            raise
        self._lock.release()

    async def lease(self, names: Iterable[str], owner: str, seconds: float, *, force: bool = False) -> dict[str, int]:
        """Take or renew leases. A new owner gets a new row, and its number is the token."""
        return await self._do(lambda: self._lease(names, owner, seconds, force=force))

    async def reserve(self, owners: Mapping[str, str], seconds: float) -> set[str]:
        """Write all rows in one transaction."""
        return await self._do(lambda: self._reserve(owners, seconds))

    async def release(self, held: Mapping[str, int]) -> None:
        def delete() -> None:
            for token in held.values():
                self._sql("DELETE FROM tautolog_leases WHERE grp = ? AND token = ?", token)

        await self._do(delete)

    async def record(self, name: str, value: str) -> None:
        await self._do(lambda: self._sql("INSERT OR IGNORE INTO tautolog_facts VALUES (?, ?, ?)", name, value))

    async def facts(self, names: Collection[str]) -> dict[str, str]:
        query = "SELECT name, value FROM tautolog_facts WHERE grp = ? AND name = ?"
        return await self._do(lambda: dict(row for name in names for row in self._sql(query, name)), "DEFERRED")

    async def report(self, status: WorkerStatus, seconds: float = 10.0) -> None:
        await self._in_thread(lambda: self._reports.write(status, self._clock(), seconds))

    async def workers(self) -> list[WorkerStatus]:
        return await self._in_thread(lambda: self._reports.read(self._clock()))

    async def _do(self, work: Callable[[], Result], kind: str = "IMMEDIATE") -> Result:
        """Run `work` in a transaction."""

        def transaction() -> Result:
            self._begin(kind)
            try:
                result = work()
                self._connection.commit()
            finally:
                self._connection.rollback()  # nothing to do after a commit
            return result

        async with self._lock:
            self._may_restart_log |= kind != "DEFERRED"
            return await self._in_thread(transaction)

    def _begin_in_loop(self, begin: Callable[..., None]) -> bool:
        """Return False if a thread must begin the transaction, because another process writes."""
        if self._replace:
            return False
        try:
            begin(waits=False)
        except sqlite3.OperationalError:  # the thread reports an error that lasts
            self._connection.rollback()
            return False
        return True

    async def _finish(self, access: Access, progress: Progress, *, may_checkpoint: bool) -> None:
        """Commit the transaction of a handler, in a thread if that may sync."""
        access.open = False
        commit = partial(self._commit, access, progress)
        may_sync = may_checkpoint or self._may_restart_log or self._has_attached
        self._may_restart_log = may_checkpoint
        if may_checkpoint:
            self._commits_in_loop = 0
        if may_sync:
            await self._in_thread(commit)
        else:
            self._commits_in_loop += 1
            await self._after_handler(access, commit)

    async def _after_handler(self, access: Access, work: Callable[[], None]) -> None:
        """Run `work` here, unless it must wait for a statement of a thread that the handler has left behind."""
        if access.is_in_use:
            await self._in_thread(work)
            return
        try:
            work()
        except sqlite3.OperationalError as error:
            raise self._unavailable(error) from error

    def _unavailable(self, error: sqlite3.OperationalError) -> StoreUnavailable:
        """The file is locked, full or unreadable."""
        return StoreUnavailable(f"the store {self.path} cannot be used now: {error}")

    async def _in_thread(self, work: Callable[[], Result]) -> Result:
        """Run `work` in a thread. A cancelled call waits for its thread, because no other call may use the connection before."""
        return await self._wait(asyncio.get_running_loop().run_in_executor(self._threads, work))

    async def _wait(self, working: asyncio.Future[Result]) -> Result:
        cancelled: asyncio.CancelledError | None = None
        while not working.done():
            try:
                await asyncio.wait([working])
            except asyncio.CancelledError as error:
                cancelled = error
        if cancelled:
            working.exception()  # it is of no use now
            raise cancelled
        try:
            return working.result()
        except sqlite3.OperationalError as error:
            raise self._unavailable(error) from error

    # The caller of these methods has begun a transaction.

    def _sql(self, statement: str, *values: object) -> list[Any]:
        """Execute a statement whose first parameter is the group."""
        return self._cursor().execute(statement, (self.group, *values)).fetchall()

    def _cursor(self) -> sqlite3.Cursor:
        """A cursor without the `row_factory` that a handler may have set."""
        return sqlite3.Cursor(self._connection.real)

    def _forget(self, partition: Partition) -> None:
        for table in ("tautolog_partitions", "tautolog_notes", "tautolog_epochs"):  # a trigger deletes the attempts
            self._sql(f"DELETE FROM {table} WHERE {OF_PARTITION}", *partition)

    def _known(self, partition: Partition) -> Known:
        rows = self._sql(f"SELECT finished, attempts, dead FROM tautolog_partitions WHERE {OF_PARTITION}", *partition)
        if not rows:
            return Known()
        finished, attempts, dead = map(json.loads, rows[0])
        known = Known(
            [range(*ends) for ends in finished],
            {int(offset): count for offset, count in attempts.items()},
            {int(offset): DeadLetter(*letter) for offset, letter in dead.items()},
            epoch=self._epoch(partition),
        )
        for notes, is_open in self._sql(f"SELECT notes, open FROM tautolog_notes WHERE {OF_PARTITION}", *partition):
            known.notes = {int(offset): Note(*note) for offset, note in json.loads(notes).items()}
            known.open = bool(is_open)
        rows = self._sql(f"SELECT place, attempts, note FROM tautolog_attempts WHERE {OF_PARTITION}", *partition)
        return with_rows(known, map(AttemptRow._make, rows))

    def _finished(self, partition: Partition) -> str:
        rows = self._sql(f"SELECT finished FROM tautolog_partitions WHERE {OF_PARTITION}", *partition)
        return str(rows[0][0]) if rows else "[]"

    def _epoch(self, partition: Partition) -> int:
        rows = self._sql(f"SELECT leader_epoch FROM tautolog_epochs WHERE {OF_PARTITION}", *partition)
        return int(rows[0][0]) if rows else -1

    def _before_change(self, partition: Partition) -> tuple[str, int, bool]:
        """Return the row of `BEFORE_CHANGE`. A new partition is added first."""
        if not (rows := self._sql(BEFORE_CHANGE, *partition)):
            self._sql("INSERT INTO tautolog_partitions VALUES (?, ?, ?, '[]', '{}', '{}')", *partition)
            rows = self._sql(BEFORE_CHANGE, *partition)
        ((finished, epoch, has_rows),) = rows
        return finished, epoch, bool(has_rows)

    def _change(self, progress: Progress, partition: Partition, *, tidies: bool) -> None:
        """The steps of `layout.py`. Only with `tidies` does the last one read the inline entries."""
        stored, stored_epoch, has_rows = self._before_change(partition)
        epoch = progress.epochs.get(partition, -1)
        if epoch > stored_epoch:
            self._sql("REPLACE INTO tautolog_epochs VALUES (?, ?, ?, ?)", *partition, epoch)
        reopened = progress.reopened.get(partition, ())
        finished = []
        if not (progress.unfenced and 0 <= epoch < stored_epoch):
            finished = without(union((), progress.finished.get(partition, ())), reopened)
        if finished or reopened:
            if outdated := singles(offset for offset in sorted(reopened) if text_contains(stored, offset)):
                self._drop_rows(partition, outdated)
                self._change_inline(partition, {}, {}, outdated)
            if (edited := edited_text(stored, finished, reopened)) != stored:
                self._sql(f"UPDATE tautolog_partitions SET finished = ?4 WHERE {OF_PARTITION}", *partition, edited)
        if partition in progress.moved:
            self._sql(f"UPDATE tautolog_partitions SET attempts = '{{}}' WHERE {OF_PARTITION}", *partition)
            self._sql(f"UPDATE tautolog_notes SET notes = '{{}}' WHERE {OF_PARTITION}", *partition)
        if partition in progress.attempts or partition in progress.notes:
            self._write_rows(partition, rows_of(progress, partition))
            has_rows = True
        if has_rows:
            self._drop_rows(partition, finished)
        attempts = inline_attempts(progress, partition)
        dead = progress.dead.get(partition, {})
        if attempts or dead or (tidies and finished):
            self._change_inline(partition, attempts, dead, finished)
        if partition in progress.open:
            self._sql(
                "INSERT INTO tautolog_notes VALUES (?1, ?2, ?3, '{}', ?4) "
                "ON CONFLICT (grp, topic_id, number) DO UPDATE SET open = ?4 WHERE open != ?4",
                *partition,
                progress.open[partition],
            )

    def _write_rows(self, partition: Partition, rows: Collection[AttemptRow]) -> None:
        if rows:
            self._cursor().executemany(
                "INSERT INTO tautolog_attempts VALUES (?1, ?2, ?3, ?4, ?5, ?6) "
                "ON CONFLICT (grp, topic_id, number, place) "
                "DO UPDATE SET attempts = coalesce(?5, attempts), note = coalesce(?6, note)",
                [(self.group, *partition, *row) for row in rows],
            )

    def _drop_rows(self, partition: Partition, ranges: Iterable[range]) -> None:
        delete = f"DELETE FROM tautolog_attempts WHERE {OF_PARTITION} AND place >= ?4 AND place < ?5"
        for offsets in ranges:
            self._sql(delete, *partition, offsets.start, offsets.stop)

    def _change_inline(
        self, partition: Partition, attempts: Mapping[int, int], dead: Mapping[int, object], dropped: list[range]
    ) -> None:
        (stored,) = self._sql(f"SELECT attempts, dead FROM tautolog_partitions WHERE {OF_PARTITION}", *partition)
        columns = []
        for text, new in zip(stored, (attempts, dead), strict=True):
            entries = json.loads(text) | {str(offset): entry for offset, entry in new.items()}
            columns.append(json.dumps({key: entries[key] for key in entries if not contains(dropped, int(key))}))
        if tuple(columns) != stored:
            update = f"UPDATE tautolog_partitions SET attempts = ?4, dead = ?5 WHERE {OF_PARTITION}"
            self._sql(update, *partition, *columns)

    def _add(self, progress: Progress, *, tidies: bool) -> None:
        if progress.forgotten:
            self._forget_ids(progress.forgotten)
        for fact in progress.facts.items():
            self._sql("REPLACE INTO tautolog_facts VALUES (?, ?, ?)", *fact)
        for partition in progress.replaced:
            self._forget(partition)
        for partition in progress.partitions():
            self._change(progress, partition, tidies=tidies)
        if progress.ids:
            self._add_ids(progress.ids)
        if progress.sent:
            self.outbox.add(progress.sent)

    def _add_ids(self, ids: Collection[str]) -> None:
        """Add a chunk of hashes, and merge it with earlier chunks that are not larger. This keeps the number of chunks small."""
        now = self._clock()
        expires = now + KEEP_IDS_SECONDS
        chunks = self._sql("SELECT run, size, expires FROM tautolog_ids WHERE grp = ? ORDER BY run DESC")
        if expired := [until for _, _, until in chunks if until <= now]:
            for table in ("tautolog_ids", "tautolog_places"):
                self._sql(f"DELETE FROM {table} WHERE grp = ? AND expires <= ?", max(expired))
        hashes = array("Q", map(hash_of, ids))
        places: dict[str, list[int]] = {}
        for key, number in zip(ids, hashes, strict=True):
            if type(key) is PlacedId:
                places.setdefault(key.log, []).extend((key.offset, number))
        for log, pairs in places.items():
            self._add_places(expires, _signed(log), pairs)
        for number, size, until in chunks:
            if until <= now or not len(hashes) >= size < LARGEST_CHUNK:
                break
            hashes.extend(self._chunk(number))
            self._sql("DELETE FROM tautolog_ids WHERE grp = ? AND run = ?", number)
        self._add_chunk(array("Q", sorted(hashes)), expires)

    def _add_chunk(self, hashes: array[int], expires: float) -> None:
        row = expires, len(hashes), hashes.tobytes()
        self._sql("INSERT INTO tautolog_ids (grp, expires, size, hashes) VALUES (?, ?, ?, ?)", *row)

    def _add_places(self, expires: float, log: int, pairs: list[int]) -> None:
        row = expires, log, pairs[1] - SIGN, max(pairs[::2]), array("Q", pairs).tobytes()
        self._sql("REPLACE INTO tautolog_places VALUES (?, ?, ?, ?, ?, ?)", *row)

    def _forget_ids(self, offsets: Mapping[str, int]) -> None:
        """Write all chunks anew, in their order, because other processes rely on a chunk to never change."""
        firsts = {_signed(log): offset for log, offset in offsets.items()}
        cases = " ".join(f"WHEN {log:d} THEN {offset:d}" for log, offset in firsts.items())
        places = f"FROM tautolog_places WHERE grp = ? AND last >= CASE log {cases} END"
        forgotten, rests = set(), []
        for expires, log, stored in self._cursor().execute(f"SELECT expires, log, pairs {places}", (self.group,)):
            pairs, rest = array("Q", stored), []
            for offset, number in zip(pairs[::2], pairs[1::2], strict=True):
                if offset < firsts[log]:
                    rest += [offset, number]
                else:
                    forgotten.add(number)
            if rest:
                rests.append((expires, log, rest))
        if not forgotten:
            return
        self._sql(f"DELETE {places}")
        for row in rests:
            self._add_places(*row)
        for number, expires in self._sql("SELECT run, expires FROM tautolog_ids WHERE grp = ? ORDER BY run"):
            kept = array("Q", filterfalse(forgotten.__contains__, self._chunk(number)))
            self._sql("DELETE FROM tautolog_ids WHERE grp = ? AND run = ?", number)
            self._add_chunk(kept, expires)

    def _seen(self, ids: Iterable[str]) -> set[str]:
        rows = self._sql("SELECT run FROM tautolog_ids WHERE grp = ? AND expires > ?", self._clock())
        self._chunks = {number: self._chunk(number) for (number,) in rows}
        hashes = {hash_of(one): one for one in ids}
        return {
            one for wanted, one in hashes.items() if any(_contains(chunk, wanted) for chunk in self._chunks.values())
        }

    def _chunk(self, number: int) -> array[int]:
        """The hashes of a chunk. They are read once, because a chunk never changes."""
        if number not in self._chunks:
            ((hashes,),) = self._sql("SELECT hashes FROM tautolog_ids WHERE grp = ? AND run = ?", number)
            self._chunks[number] = array("Q", hashes)
        return self._chunks[number]

    def _clean_leases(self, now: float) -> None:
        if now > self._leases_cleaned + DAY_SECONDS:  # nobody releases the names of `reserve`
            self._leases_cleaned = now
            self._sql("DELETE FROM tautolog_leases WHERE grp = ? AND expires < ?", now - DAY_SECONDS)

    def _reserve(self, owners: Mapping[str, str], seconds: float) -> set[str]:
        self._clean_leases(now := self._clock())
        written = self._cursor().executemany(
            "INSERT INTO tautolog_leases (grp, name, owner, expires) VALUES (?1, ?2, ?3, ?4 + ?5) ON CONFLICT (grp, name) "
            "DO UPDATE SET owner = ?3, expires = ?4 + ?5 WHERE owner = ?3 OR expires <= ?4",
            [(self.group, name, owner, now, seconds) for name, owner in owners.items()],
        )
        if written.rowcount == len(owners):
            return set()
        of_other = "SELECT 1 FROM tautolog_leases WHERE grp = ? AND name = ? AND owner != ?"
        return {name for name, owner in owners.items() if self._sql(of_other, name, owner)}

    def _lease(self, names: Iterable[str], owner: str, seconds: float, *, force: bool) -> dict[str, int]:
        self._clean_leases(now := self._clock())
        granted: dict[str, int] = {}
        for name in names:
            rows = self._sql("SELECT token, owner, expires FROM tautolog_leases WHERE grp = ? AND name = ?", name)
            token, holder, expires = rows[0] if rows else (0, None, 0.0)
            if holder == owner:
                self._sql("UPDATE tautolog_leases SET expires = ?3 WHERE grp = ?1 AND token = ?2", token, now + seconds)
            elif force or expires <= now:
                self._sql(
                    """REPLACE INTO tautolog_leases (grp, name, owner, expires, token) VALUES (?, ?, ?, ?, max(?, (
                        SELECT coalesce(max(seq), 0) + 1 FROM sqlite_sequence WHERE name = 'tautolog_leases'
                    )))""",
                    name,
                    owner,
                    now + seconds,
                    token_at(now),
                )
                ((token,),) = self._sql("SELECT token FROM tautolog_leases WHERE grp = ? AND name = ?", name)
            else:
                continue
            granted[name] = token
        return granted

    def _check(self, held: Mapping[str, int]) -> None:
        for name, token in held.items():
            if not self._sql("SELECT 1 FROM tautolog_leases WHERE grp = ? AND name = ? AND token = ?", name, token):
                raise LeaseLost(f"the lease on {name} is held by another worker")

    def _open(self) -> None:
        try:
            self._connection = Direct(self.path, BUSY_SECONDS)
            try:
                self._connection.execute("PRAGMA journal_mode = WAL")
                self._check_version()
                self._connection.executescript(f"{SCHEMA}{NOTES};{EPOCHS}{ATTEMPTS}{OUTBOX}{STAMPS}")
                self._reports = Reports(self.path, self.group, BUSY_SECONDS)
            except (sqlite3.Error, StoreError):
                self._connection.close()
                raise
        except sqlite3.Error as error:
            if error.sqlite_errorcode & 0xFF == sqlite3.SQLITE_BUSY:  # another worker creates the tables
                raise
            raise StoreError(f"the store {self.path} cannot be opened: {error}") from None
        self._connection.set_authorizer(self._authorize)

    def _check_version(self) -> None:
        cursor = self._cursor()
        cursor.execute("CREATE TABLE IF NOT EXISTS tautolog_version (version INTEGER PRIMARY KEY)")
        ((version,),) = cursor.execute("SELECT max(version) FROM tautolog_version").fetchall()
        if version is None:
            cursor.execute("REPLACE INTO tautolog_version VALUES (?)", (VERSION,))
        refuse_later_version(f"the store {self.path}", version or VERSION, VERSION)

    def _begin(
        self,
        kind: str = "IMMEDIATE",
        synchronous: str = "FULL",
        partition: Partition | None = None,
        *,
        waits: bool = True,
        may_checkpoint: bool = True,
    ) -> None:
        if self._replace:
            new = Direct(self.path, BUSY_SECONDS)
            new.execute(STAMPS)
            new.take_over(self._connection)
            new.set_authorizer(self._authorize)
            self._connection, self._replace = new, False
        if partition is not None:
            self._authorizer.apply(self._connection, partition)
        self._connection.set_pragma("synchronous", synchronous)
        self._connection.set_pragma("wal_autocheckpoint", CHECKPOINT_PAGES if may_checkpoint else 0)
        execute = self._cursor().execute
        if not waits:
            execute("PRAGMA busy_timeout = 0")
        try:
            execute(f"BEGIN {kind} TRANSACTION")
        finally:
            if not waits:
                execute(f"PRAGMA busy_timeout = {BUSY_SECONDS * 1000:.0f}").fetchall()

    def _commit(self, access: Access, progress: Progress) -> None:
        if "ROLLBACK" in self._take_back(access) or not self._connection.in_transaction:
            raise StoreError(ROLLED_BACK)
        self._add(progress, tidies=False)
        self._retire_if_kept()
        self._connection.commit()

    def _retire_if_kept(self) -> None:
        """Keep a handler that still has the connection from writing. To close it could crash a thread that uses it."""
        if self._connection.is_kept and self.path != ":memory:":
            self._connection.execute("PRAGMA query_only = ON")
            self._replace = True

    def _roll_back(self, access: Access) -> None:
        self._take_back(access)
        self._retire_if_kept()
        self._connection.rollback()

    def _take_back(self, access: Access) -> set[str | None]:
        """End the handler's use of the connection. Return the statements about transactions that it has tried."""
        access.end()
        self._in_handler = False
        self._connection.text_factory = str
        ignored, self._ignored = self._ignored, set()
        if ignored:  # this expires the prepared statements, for which SQLite would not ask again
            self._connection.set_authorizer(self._authorize)
        return ignored

    def _authorize(self, action: int, what: str | None, value: str | None, database: str | None, _: object) -> int:
        """Ignore a handler's own commit and rollback, but remember them."""
        self._has_attached |= action == sqlite3.SQLITE_ATTACH
        if not self._in_handler:
            return sqlite3.SQLITE_OK
        if action == sqlite3.SQLITE_PRAGMA:
            self._connection.forget_pragmas()
        if action != sqlite3.SQLITE_TRANSACTION:
            return self._authorizer.authorize(action, what, value, database)
        self._ignored.add(what)
        return sqlite3.SQLITE_IGNORE


def _is_single(progress: Progress) -> bool:
    """Whether this is the progress of one message."""
    return sum(len(offsets) for ranges in progress.finished.values() for offsets in ranges) == 1


@lru_cache(1024)
def _signed(text: str) -> int:
    """The hash of a text as an integer of SQLite."""
    return hash_of(text) - SIGN


def _contains(chunk: array[int], wanted: int) -> bool:
    place = bisect_left(chunk, wanted)
    return place < len(chunk) and chunk[place] == wanted
