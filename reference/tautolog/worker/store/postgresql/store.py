"""`postgresql://user@host/database`: a store in PostgreSQL, for workers on any number of machines.

The names of its tables and functions begin with `tautolog_` (`postgresql.sql`), so the database may also have your own tables. With
the guarantee `inbox`, each attempt of a handler has a connection and a transaction of its own. The store adds the finished offsets to it,
and checks the leases in the same statement. Transactions of one partition do not wait for each other.

The commit checks the lease under a shared lock, and a new owner takes this lock alone. So a commit is either before the new owner's first
read, or refused. The transaction begins by adding its ids, so they need no lease and no lookup of their own. An attempt
whose id another worker is running waits for the end of that transaction.

If a `COMMIT` gets no response, the store ends that session, and then reads whether the transaction was committed.
"""
# ruff: noqa: S608  # a text with several statements takes no parameters: each value is a number, or comes from `literal`

from __future__ import annotations

import asyncio
import contextlib
import importlib
import itertools
import json
import logging
import math
import re
import secrets
import sys
import time
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Mapping
from functools import lru_cache, partial
from pathlib import Path
from typing import Any

import psycopg
from attrs import Factory, define
from psycopg import pq
from psycopg.pq.abc import PGresult

from tautolog.common.passwords import without_login
from tautolog.worker.attempt import REVOKED
from tautolog.worker.errors import StoreError
from tautolog.worker.message import DeadLetter
from tautolog.worker.store.base import (
    KEEP_IDS_SECONDS,
    IdsTaken,
    Known,
    LeaseLost,
    Note,
    Partition,
    PlacedId,
    Progress,
    RolledBack,
    Store,
    StoreUnavailable,
    WorkerStatus,
    hash_of,
    refuse_later_version,
)
from tautolog.worker.store.layout import AttemptRow, inline_attempts, rows_of, with_rows
from tautolog.worker.store.postgresql import closed
from tautolog.worker.store.postgresql.connection import ENDED, FIRST_STAMP, SESSION_TIMED_OUT, WAS_RESET, Attempt
from tautolog.worker.store.postgresql.expected import ExpectedOffsets
from tautolog.worker.store.postgresql.outbox import PostgresqlOutbox
from tautolog.worker.store.postgresql.pool import ConnectionPool, PooledConnection, checked, conninfo_of, described
from tautolog.worker.store.postgresql.settings import NOTE_ROLE, RESTORE_ROLE, is_direct
from tautolog.worker.store.postgresql.spares import Spare, Spares
from tautolog.worker.store.postgresql.text import literal, numbers, stored, texts
from tautolog.worker.store.ranges import singles, union

log = logging.getLogger("tautolog.worker")

SCHEMA = Path(__file__).parent.with_name("postgresql.sql")
VERSION, REVISION = 1, 9
"""The results of `tautolog_version()` and `tautolog_revision()` in `SCHEMA`. A worker refuses a later version.

A revision only adds to the tables, so workers of the last release can still run and start.
"""
MIN_REVISION = 6
"""The first revision with all tables and functions that a worker needs. Its user may lack the right to add a later one."""
TABLES = {
    **{f"tautolog_{name}": 1 for name in ("partitions", "commits", "ids", "leases", "workers")},
    "tautolog_outbox": 2,
    "tautolog_attempts": 6,
    "tautolog_places": 9,
}
"""The revision that has added each table."""
STATE = ("tautolog_partitions", "tautolog_commits", "tautolog_ids", "tautolog_outbox")
"""The tables that the guarantees need. If all are lost, the worker notices it by its progress (`group/resume.py`)."""
OLDEST_SERVER = 14
OWN_CONNECTIONS = 3
"""The most connections for the store's own calls. Handlers have others, so these calls never wait for a handler."""
ANSWER_SECONDS = 10.0
SERVER_SHARE = 0.8
"""The server gives a call up after this share of `ANSWER_SECONDS`. Otherwise sessions would pile up, because the
server would not notice that the worker has given up."""
SLOW_SECONDS = 1.0
"""If the connection of an attempt breaks after this time, its slowness may be the cause, for example for a proxy."""
COMMIT_SECONDS = 60.0
"""A commit gets more time, because it runs the deferred triggers of the handler."""
SERVER_COMMIT_SECONDS = 58.0
"""The server's limit for each statement of a commit. It does not apply to `COMMIT` itself, so it ends no wait for a standby."""
CHECKED_SECONDS = 0.1
"""For this time after a commit, the next attempt begins without a check of the leases. Only the check of its own commit must be exact."""
RETRY_SECONDS = 0.5
CLEAN_SECONDS, CLEAN_IDS = 60.0, 10_000
"""How often expired rows are deleted, and how many ids at once."""

UNLOCK = "SELECT pg_advisory_unlock_all()"
"""A lock of the session outlives a rollback, and a handler cannot release it in a transaction that has failed."""

LEASE_LOST, WRITES_LOST, READ_ONLY, NO_CURSOR = "TL001", "TL002", "25006", "34000"
PASSING = ("08", "40", "53", "57P", "58", READ_ONLY)
"""The SQLSTATEs that say nothing about the statement: connection, deadlock or serialisation, resources, shutdown, disk, standby."""
FACT = "fact:"
"""What the name of a fact begins with in `tautolog_leases`."""
ID_IS_BUSY = ("40001", "40P01", "55P03")
"""The error codes that say, at the beginning of a transaction, that another transaction has added one of its ids, and
is open or has just ended."""
TIMED_OUT = ("55P03", "57014")
REFUSED_LOGIN = re.compile(
    r"authentication failed|no password supplied|does not exist|pg_hba\.conf|permission denied|invalid .* value"
)
"""libpq gives no SQLSTATE for a refused connection. With another language, the worker ends after its timeout with the same text."""


@define
class Committed:
    """What this worker has seen of a partition.

    Attributes:
        opened: The number of opened connections when `finished` was last compared with the database.
        partition, finished: The offsets that the database must have. A save under this lease checks them.
        held, time: The leases of the last commit, and when it was sent.
        server: What `lease` knew of the server when it last compared `finished` with the database.
        epoch: The highest leader epoch that this worker has saved under this lease.

    """

    opened: int
    partition: Partition | None = None
    finished: ExpectedOffsets = Factory(ExpectedOffsets)
    held: Mapping[str, int] | None = None
    time: float = 0.0
    server: tuple[str, int] | None = None
    epoch: int = -1


class PostgresqlStore(Store):
    """A store in the primary server of a PostgreSQL database."""

    connections = OWN_CONNECTIONS
    claims_ids = True

    outbox: PostgresqlOutbox | None = None

    def __init__(self, group: str, url: str) -> None:
        super().__init__(group)
        self._name = f"the store {without_login(url)}"
        self._conninfo = conninfo_of(url)
        self._group = literal(stored(group))
        self._schema = ""
        self._fenced = ""  # the first arguments of the functions that lock the group
        self._commit_timeout = ""  # the statement that sets it, unless the sessions have a shorter one
        self._own: ConnectionPool
        self._handlers: ConnectionPool
        self._spares: Spares
        self._committed: dict[str, Committed] = {}
        self._last_begun: Committed | None = None
        self._ending: set[asyncio.Task[None]] = set()
        self._closed_connection = closed.NEVER_OPENED
        self._next_cleaning = 0.0
        self._tickets = itertools.count(secrets.randbits(62))

    async def open(self) -> None:
        """Connect, and create or complete the tables in the `search_path`."""
        self._own = ConnectionPool(self._conninfo, self._name, OWN_CONNECTIONS)
        self._handlers = ConnectionPool(
            self._conninfo, self._name, math.inf
        )  # the worker limits the number of attempts
        self._spares = Spares(self._handlers, ANSWER_SECONDS)
        try:
            await self._find_tables()
            if closed.NEEDS_ENCODING:
                link, _ = await self._ask(self._own, lambda: "SELECT")
                self._own.give_back(None)
                self._closed_connection = closed.broken(link)
        except BaseException as error:
            await self.close()
            if isinstance(error, StoreUnavailable) and REFUSED_LOGIN.search(reason := str(error.__cause__)):
                raise StoreError(f"{self._name} refused the worker's connection: {' '.join(reason.split())}") from None
            raise

    async def close(self) -> None:
        try:
            if self._ending:
                await asyncio.wait(self._ending, timeout=RETRY_SECONDS)
        finally:
            for task in self._ending:
                task.cancel()
            self._own.close()
            self._handlers.close()
            self._spares.close()

    async def load(self, partitions: Collection[Partition]) -> dict[Partition, Known]:
        """Read all tables in one statement, because a save moves offsets from one to another."""
        wanted = list(partitions)
        topics, places = texts(one.topic_id for one in wanted), numbers(one.number for one in wanted)
        rows = await self._rows(f"""
            SELECT (
                SELECT json_agg(json_build_array(place, attempts, note)) FROM {self._schema}.tautolog_attempts
                WHERE grp = known.grp AND topic_id = known.topic_id AND number = known.number
            ), coalesce(finished, '{{}}') + coalesce((
                SELECT range_agg(int8range(start, stop)) FROM {self._schema}.tautolog_commits
                WHERE grp = {self._group} AND topic_id = wanted.topic_id AND number = wanted.number
            ), '{{}}'), unfinished, open, leader_epoch
            FROM unnest({topics}::text[], {places}::integer[]) WITH ORDINALITY AS wanted (topic_id, number, place)
            LEFT JOIN {self._schema}.tautolog_partitions AS known
                ON grp = {self._group} AND known.topic_id = wanted.topic_id AND known.number = wanted.number
            ORDER BY place
        """)
        return {partition: _known(*row) for partition, row in zip(wanted, rows, strict=True)}

    async def is_finished(self, partition: Partition, offset: int) -> bool:
        where = self._of_partition(partition)
        ((is_finished,),) = await self._rows(f"""
            SELECT EXISTS (
                SELECT FROM {self._schema}.tautolog_partitions WHERE {where} AND finished @> {offset:d}::bigint
            ) OR EXISTS (
                SELECT FROM {self._schema}.tautolog_commits WHERE {where} AND start <= {offset:d} AND stop > {offset:d}
            )
        """)
        return is_finished == "t"

    async def has_ids_from(self, log: str, offset: int) -> bool:
        return self.keeps_places and bool(await self._rows(f"SELECT 1 FROM {self._places_from(log, offset)} LIMIT 1"))

    async def _forget_ids(self, name: str, offset: int, held: Mapping[str, int]) -> None:
        """Delete the ids of a log from an offset on, in steps that each end within the timeout."""
        fence = self._call("fence", self._fenced, texts(held), numbers(held.values()))
        while self.keeps_places:
            ((count, last),) = await self._rows(f"""{fence};
                WITH places AS (
                    DELETE FROM {self._schema}.tautolog_places WHERE ctid = ANY (ARRAY(
                        SELECT ctid FROM {self._places_from(name, offset)} ORDER BY place LIMIT {CLEAN_IDS}
                    )) RETURNING place, hash
                ), ids AS (
                    DELETE FROM {self._schema}.tautolog_ids
                    WHERE grp = {self._group} AND hash = ANY (ARRAY(SELECT hash FROM places))
                ) SELECT count(*), max(place) FROM places
            """)
            if int(count) < CLEAN_IDS:
                return
            offset = int(last)  # the deleted rows stay in the index until VACUUM

    def _expect_nothing(self, partitions: Iterable[Partition]) -> None:
        """The worker removes finished offsets of these partitions, so their absence is no loss."""
        for name in map(str, partitions):
            if name in self._committed:
                self._committed[name] = Committed(self._handlers.opened)

    def _expected(self, progress: Progress, held: Mapping[str, int]) -> dict[Partition, ExpectedOffsets]:
        """What a save checks. One that has only failures calls nothing finished, so it can hide no loss."""
        if (progress.attempts or progress.notes or progress.dead) and not progress.finished and not progress.reopened:
            return {}
        return {seen.partition: seen.finished for seen in map(self._committed.get, held) if seen and seen.partition}

    async def seen(self, ids: Collection[str]) -> set[str]:
        if not ids:
            return set()
        hashes = {_hash(one): one for one in ids}
        where = f"grp = {self._group} AND hash = ANY ({numbers(hashes)}) AND expires > now()"
        return {
            hashes[int(one)]
            for (one,) in await self._rows(f"SELECT hash FROM {self._schema}.tautolog_ids WHERE {where}")
        }

    async def save(self, progress: Progress, held: Mapping[str, int] | None = None) -> None:
        """Check the leases and save the progress in one transaction.

        Also raises `LeaseLost` if the database has lost transactions of this worker, as a standby may that became the primary. Then
        the worker opens the partition again, and continues at what the database has.
        """
        for name, offset in progress.forgotten.items():
            await self._forget_ids(name, offset, held or {})
        self._expect_nothing(progress.replaced)
        checks = [(expected, expected.witnessed) for expected in self._expected(progress, held or {}).values()]
        adding = [self._adding_ids(progress.ids), self._adding_places(progress.ids), self._setting(progress.facts)]
        if progress.sent:
            assert self.outbox is not None  # the caller has found it
            adding.append(self.outbox.adding(progress.sent))
        await self._rows(";".join(filter(None, [self._saving(progress, held or {}), *adding])))
        for expected, witnessed in checks:
            expected.confirm(witnessed)
        for partition, epoch in progress.epochs.items():
            if committed := self._committed.get(str(partition)):
                committed.epoch = max(committed.epoch, epoch)
        for partition, finished in progress.finished.items():
            if committed := self._committed.get(str(partition)):
                committed.finished.add_saved(finished)
        self._expect_nothing(progress.reopened)
        if (now := asyncio.get_running_loop().time()) >= self._next_cleaning:
            self._next_cleaning = now + CLEAN_SECONDS
            with contextlib.suppress(StoreUnavailable):
                ((deleted,),) = await self._rows(self._call("clean", self._group, str(CLEAN_IDS)))
                if int(deleted) == CLEAN_IDS:
                    self._next_cleaning = now

    @contextlib.asynccontextmanager
    async def transaction(self, progress: Progress, held: Mapping[str, int]) -> AsyncIterator[Attempt]:
        """Run a transaction on a connection of its own. It is durable when the block has ended.

        Raises `RolledBack` after a deadlock, a serialisation failure or a broken connection, whatever the block has made of it.
        The transaction begins by adding its ids, so their index keeps all other attempts from having them.
        """
        await self._save_new_epochs(progress, held)
        spare = await self._spares.take()
        ticket = spare.ticket if spare else next(self._tickets)
        leases = f"{texts(held)},{numbers(held.values())}"
        locks = [_lock(self._schema, self._group, str(partition)) for partition in progress.finished]
        committed = self._committed.get(str(next(iter(progress.finished)))) if len(progress.finished) == 1 else None
        recent = committed and committed.held == held and time.monotonic() < committed.time + CHECKED_SECONDS
        backlog = committed and progress.ready <= committed.time
        begin = self._beginning([ticket, *locks], None if recent else leases)
        self._last_begun = committed
        opened = 0

        def beginning() -> str:
            """A new connection may lead to another primary, which must have the earlier effects of a key before the next one."""
            nonlocal opened
            opened, statements = self._handlers.opened, ";".join(["BEGIN", *begin])
            if not committed or not committed.finished or committed.opened == opened:
                return statements
            comparing = self._saving(Progress(), held)
            return f"BEGIN ISOLATION LEVEL READ COMMITTED;{comparing};COMMIT;{statements}"

        ids = {_hash(one): one for one in progress.ids}
        link = await self._begin(beginning, spare, progress.ready, ids)
        if committed:
            committed.opened = opened
        again = [*begin, self._claiming(ids, again=True)] if ids else begin
        abandon = partial(self._abandon, ticket)
        attempt = Attempt(link, again, abandon, _watch_sqlalchemy, self._closed_connection, has_written=bool(ids))
        begun, spare = time.monotonic(), None
        try:
            try:
                yield attempt
            except Exception as error:
                attempt.seal()
                if (
                    not attempt.revoked
                    and not attempt.busy
                    and attempt.error
                    and (link.broken or _is_passing(attempt.error))
                ):
                    raise RolledBack(attempt.error) from error
                raise
            attempt.seal()
            _check_end(attempt)
            sent = time.monotonic()
            statements = self._committing(progress, held, leases)
            if attempt.restores_session:
                # In a transaction of its own, because it would otherwise be rolled back with a spare one.
                statements += f";BEGIN;{attempt.restoring()};{UNLOCK};COMMIT"
            if backlog and self._last_begun is committed and self._spares.allowed(link):
                following = next(self._tickets)  # the next attempt is probably of this partition, too
                spare = Spare(link, following, ";".join(["BEGIN", *self._beginning([following, *locks], None)]), sent)
                statements += f";{spare.statements}"
            generation = committed.finished.generation if committed else 0
            await self._commit(link, statements, ticket, progress)
            if committed:
                ((committed.partition, finished),) = progress.finished.items()
                committed.finished.add_committed(finished, sent_in=generation)
                committed.held, committed.time = held, sent
        except Exception as error:
            attempt.seal()
            spare = None
            if isinstance(error, RolledBack) and link.broken:
                error.repeats = _repeats(error.error, time.monotonic() - begun)
            if committed:
                committed.held = None
            if not attempt.revoked and not attempt.busy:
                with contextlib.suppress(psycopg.Error):
                    await link.ask(f"ROLLBACK;{UNLOCK}", ANSWER_SECONDS)
            raise
        finally:
            attempt.seal()
            if attempt.revoked or attempt.busy:
                attempt.revoke()
            else:
                attempt.revoked = True  # a late `revoke` must not close the connection of another attempt
                if spare and link.pgconn.transaction_status == pq.TransactionStatus.INTRANS:
                    self._spares.keep(spare)
                else:
                    self._handlers.give_back(link)

    async def _save_new_epochs(self, progress: Progress, held: Mapping[str, int]) -> None:
        """Save an epoch ahead of its first transaction. Transactions that changed the row of their partition would conflict."""
        for partition, epoch in progress.epochs.items():
            committed = self._committed.get(str(partition))
            if epoch > (committed.epoch if committed else -1):
                await self.save(Progress(epochs={partition: epoch}), held)

    async def lease(self, names: Iterable[str], owner: str, seconds: float, *, force: bool = False) -> dict[str, int]:
        """Take or renew leases. Also end the open transactions of an earlier owner.

        A lease is not renewed if the database has lost transactions under it. A quiet partition has no `save` that would notice.
        """
        names = sorted(set(names))  # all workers lock the rows in the same order
        if not names:
            return {}
        locks = numbers(_lock(self._schema, self._group, name) for name in names)
        arguments = self._fenced, texts(names), locks, literal(stored(owner)), repr(float(seconds)), str(force)
        rows = await self._rows(f"{self._call('lease', *arguments)}, pg_postmaster_start_time()")
        if force:  # the worker opens these partitions, and reads what the database has
            self._committed |= {name: Committed(self._handlers.opened) for name in names}
        granted = {name: int(token) for name, (token, _) in zip(names, rows, strict=True) if token}
        for name, token in list(granted.items()):
            if not await self._has_commits(name, token, (rows[0][1], self._own.opened)):
                del granted[name]
        return granted

    async def _has_commits(self, name: str, token: int, server: tuple[str, int]) -> bool:
        """Compare after each new connection, and after each start of a server, because a proxy may keep the connection."""
        if (committed := self._committed.get(name)) and committed.partition and committed.server != server:
            try:
                await self._rows(self._saving(Progress(), {name: token}))
            except LeaseLost:
                return False
            committed.server = server
        return True

    async def reserve(self, owners: Mapping[str, str], seconds: float) -> set[str]:
        """Write all rows in one statement."""
        names = sorted(owners)  # all workers lock the rows in the same order
        rows = await self._rows(f"""
            WITH wanted AS (
                SELECT * FROM unnest({texts(names)}::text[], {texts(map(owners.__getitem__, names))}::text[])
                WITH ORDINALITY AS one (name, owner, place)
            ), granted AS (
                INSERT INTO {self._schema}.tautolog_leases AS old
                SELECT {self._group}, name, owner, now() + make_interval(secs => {float(seconds)!r}) FROM wanted
                ON CONFLICT (grp, name) DO UPDATE SET owner = excluded.owner, expires = excluded.expires
                WHERE old.owner = excluded.owner OR old.expires <= now() RETURNING name
            ) SELECT place FROM wanted WHERE name NOT IN (SELECT name FROM granted)
        """)
        return {names[int(place) - 1] for (place,) in rows}

    async def release(self, held: Mapping[str, int]) -> None:
        """Delete the rows of the leases. If a crash undoes this, they expire.

        The rows are locked in the same order as in `lease`, or else the two calls could deadlock.
        """
        await self._rows(f"""
            SET LOCAL synchronous_commit = off;
            DELETE FROM {self._schema}.tautolog_leases WHERE token = ANY (ARRAY(
                SELECT token FROM {self._schema}.tautolog_leases WHERE grp = {self._group} AND token = ANY ({numbers(held.values())})
                ORDER BY name COLLATE "C" FOR UPDATE
            ))
        """)
        for name in held:
            self._committed.pop(name, None)

    async def record(self, name: str, value: str) -> None:
        """A fact is a lease on its name that never expires, and whose owner is its value."""
        row = self._fact_row(name, value)
        await self._rows(f"INSERT INTO {self._schema}.tautolog_leases VALUES ({row}) ON CONFLICT DO NOTHING")

    async def facts(self, names: Collection[str]) -> dict[str, str]:
        wanted = list(names)
        rows = await self._rows(f"""
            SELECT place, owner FROM {self._schema}.tautolog_leases
            JOIN unnest({texts(FACT + name for name in wanted)}::text[]) WITH ORDINALITY AS wanted (name, place)
            USING (name) WHERE grp = {self._group}
        """)
        return {wanted[int(place) - 1]: value for place, value in rows}

    async def report(self, status: WorkerStatus, seconds: float = 10.0) -> None:
        """Replace the row of this worker. A worker calls this regularly, so it also closes idle connections."""
        self._own.shrink()
        self._handlers.shrink()
        worker, text = literal(stored(status.worker)), literal(status.stored())
        await self._rows(f"""
            SET LOCAL synchronous_commit = off;
            INSERT INTO {self._schema}.tautolog_workers
            VALUES ({self._group}, {worker}, now() + make_interval(secs => {float(seconds)!r}), {text})
            ON CONFLICT (grp, worker) DO UPDATE SET expires = excluded.expires, status = excluded.status
        """)

    async def workers(self) -> list[WorkerStatus]:
        select = f"SELECT status FROM {self._schema}.tautolog_workers WHERE grp = {self._group} AND expires > now()"
        reports = [WorkerStatus.from_stored(status) for (status,) in await self._rows(select)]
        return sorted(reports, key=lambda report: report.worker)

    async def _find_tables(self) -> None:
        ((server, usual_ms),) = await self._rows(
            "SELECT current_setting('server_version_num'), reset_val FROM pg_settings WHERE name = 'statement_timeout'"
        )
        commit_ms = math.ceil(SERVER_COMMIT_SECONDS * 1000)
        if not 0 < int(usual_ms) <= commit_ms:
            self._commit_timeout = f"SET LOCAL statement_timeout = {commit_ms};"
        if (major := int(server) // 10_000) < OLDEST_SERVER:
            raise StoreError(f"{self._name} is PostgreSQL {major}: the worker needs {OLDEST_SERVER} or newer")
        revision, tables = await self._look()
        missing = TABLES.keys() - tables.keys()
        reason: BaseException | None = None
        if revision < REVISION or (missing and revision == REVISION):
            dropped = sorted(table for table in missing if revision >= TABLES[table])
            self._refuse_partial_loss(dropped, tables)
            try:
                await self._rows(SCHEMA.read_text(encoding="utf-8"))
            except StoreUnavailable as error:
                # A standby, or a long transaction that holds a lock: a later start adds the revision.
                is_postponed = getattr(error.__cause__, "sqlstate", None) in {READ_ONLY, *TIMED_OUT}
                if revision < MIN_REVISION or dropped or not is_postponed:
                    raise
            except StoreError as error:
                reason = error.__cause__
            revision, tables = await self._look()
            if dropped and tables.keys() >= set(dropped):
                log.warning(
                    "%s had lost its tables %s: they are empty now, so finished messages may be processed again; find out what dropped them",
                    self._name,
                    ", ".join(dropped),
                )
        needed = {table for table, added in TABLES.items() if added <= max(revision, MIN_REVISION)}
        self.keeps_places = "tautolog_places" in tables
        if revision < MIN_REVISION or needed - tables.keys():
            lack = "lacks tables of this release" if tables else "has no tables for workers"
            raise StoreError(
                f"{self._name} {lack}, and cannot create them ({reason and described(reason)}): "
                f"let an administrator run {SCHEMA}"
            )
        self._fenced = f"{self._group},'{_lock(self._schema, self._group, '')}'"
        if tables["tautolog_partitions"] == "rw":  # other users only read the state, or only relay the outbox
            await self._check_rights(tables)
        if (rights := tables["tautolog_outbox"]).startswith("r"):
            self.outbox = PostgresqlOutbox(self._rows, self._schema, self._group, writable=rights == "rw")

    def _refuse_partial_loss(self, dropped: Collection[str], tables: Collection[str]) -> None:
        """With a new, empty table beside the old ones, nothing would show the loss any more."""
        lost = [table for table in STATE if table in dropped]
        if lost and any(table in tables for table in STATE):
            raise StoreError(
                f"{self._name} has lost {', '.join(lost)}, so effects could be doubled or records lost: "
                f"restore a backup, or accept the loss by running {SCHEMA}"
            )

    async def _check_rights(self, tables: Mapping[str, str]) -> None:
        """A missing right must stop the worker at its start, because in a handler's commit it would make dead letters."""
        if denied := [table for table in TABLES if tables.get(table, "rw") != "rw"]:
            raise StoreError(
                f"{self._name} refuses writes of this user (permission denied): "
                f"grant it SELECT, INSERT, UPDATE and DELETE on {', '.join(denied)}"
            )
        function = literal(f"{self._schema}.tautolog_drop_attempts(text,text,integer,int8multirange)")
        ((is_allowed,),) = await self._rows(f"SELECT has_function_privilege(to_regprocedure({function}), 'EXECUTE')")
        if is_allowed != "t":
            raise StoreError(
                f"{self._name} does not let this user call tautolog_drop_attempts: let an administrator run {SCHEMA}"
            )

    async def _look(self) -> tuple[int, dict[str, str]]:
        """Find the schema. Return its revision or 0, and its tables with the rights of this user: "r", "rw" or none."""
        rows = await self._rows(
            "SELECT pronamespace::regnamespace, pronamespace FROM pg_proc WHERE oid = to_regprocedure('tautolog_version()')"
        )
        if not rows:
            return 0, {}
        ((self._schema, number),) = rows
        ((version, revised),) = await self._rows(f"""
            {self._call("version")},
                EXISTS (SELECT FROM pg_proc WHERE proname = 'tautolog_revision' AND pronamespace = {int(number)})
        """)
        refuse_later_version(self._name, int(version), VERSION)
        ((revision,),) = await self._rows(self._call("revision")) if revised == "t" else (("1",),)
        tables = await self._rows(f"""
            SELECT relname, concat(CASE WHEN has_table_privilege(oid, 'SELECT') THEN 'r' END, CASE WHEN
                has_table_privilege(oid, 'INSERT') AND has_table_privilege(oid, 'UPDATE') AND has_table_privilege(oid, 'DELETE')
            THEN 'w' END) FROM pg_class WHERE relnamespace = {int(number)} AND relkind = 'r' AND relname LIKE 'tautolog%'
        """)
        return int(revision), {name: rights for name, rights in tables}  # noqa: C416  # the rows are lists

    async def _begin(
        self, beginning: Callable[[], str], spare: Spare | None, ready: float, ids: Mapping[int, str]
    ) -> PooledConnection:
        """Return a connection in a new transaction, which has added the ids. Raises `IdsTaken`."""
        fits = spare is not None and ready <= spare.sent and spare.statements == beginning()
        if spare and fits and not ids:
            return spare.link
        claiming = self._claiming(ids, again=False) if ids else ""
        try:
            link, result = await self._ask(
                self._handlers,
                lambda: f"{beginning()};{claiming}",
                spare.link if spare else None,
                claiming if fits else None,
            )
        except StoreUnavailable as error:
            if ids and getattr(error.__cause__, "sqlstate", None) in ID_IS_BUSY:
                raise IdsTaken from None
            raise
        if ids and (taken := result.get_value(0, 0)):
            try:
                with contextlib.suppress(psycopg.Error):
                    await link.ask("ROLLBACK", ANSWER_SECONDS)
            finally:
                self._handlers.give_back(link)
            raise IdsTaken([ids[int(one)] for one in taken[1:-1].split(b",")])
        return link

    async def _rows(self, statements: str) -> list[list[str]]:
        """Run statements in one transaction, and return the rows of the last one. NULL is the empty text."""
        settings = f"SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL statement_timeout = {_server_ms()}"
        link, result = await self._ask(self._own, lambda: f"{settings}; {statements}")
        self._own.give_back(link)
        columns = range(result.nfields)
        return [
            [(result.get_value(row, column) or b"").decode() for column in columns] for row in range(result.ntuples)
        ]

    async def _ask(
        self,
        pool: ConnectionPool,
        statements: Callable[[], str],
        begun: PooledConnection | None = None,
        rest: str | None = None,
    ) -> tuple[PooledConnection, PGresult]:
        """Take a connection, and send statements that may be repeated. The caller gives the connection back.

        The first try uses `begun`, if there is one, and rolls its transaction back. With `rest`, it only adds this to it.
        """
        while True:
            try:
                link = begun or await pool.take()
            except psycopg.Error as error:
                raise self._unavailable(error) from error
            text, begun = (rest or f"ROLLBACK;{statements()}") if begun else statements(), None
            try:
                if link.is_direct is None and pool is self._handlers:
                    link.is_direct = await is_direct(link, ANSWER_SECONDS)
                return link, await link.ask(text, ANSWER_SECONDS)
            except psycopg.Error as error:
                broken = link.broken
                if error.sqlstate == READ_ONLY:  # a new connection may reach the new primary
                    link.close()
                pool.give_back(link)
                if broken and link.last_used is not None and not isinstance(error, psycopg.errors.ConnectionTimeout):
                    continue  # the connection has broken while it was idle, and the server may be fine
                if broken or _is_passing(error) or error.sqlstate in TIMED_OUT:
                    raise self._unavailable(error) from error
                raise self._lost(error) or StoreError(f"{self._name} refused a call: {described(error)}") from error
            except BaseException:
                pool.give_back(link)
                raise

    def _unavailable(self, error: psycopg.Error) -> StoreUnavailable:
        return StoreUnavailable(f"{self._name} cannot be used now: {described(error)}")

    def _lost(self, error: psycopg.Error) -> LeaseLost | None:
        if error.sqlstate == WRITES_LOST:
            log.warning("%s: %s; their messages are processed again", self._name, described(error))
        return LeaseLost(described(error)) if error.sqlstate in {LEASE_LOST, WRITES_LOST} else None

    async def _commit(self, link: PooledConnection, statements: str, ticket: int, progress: Progress) -> None:
        """Return if the transaction is committed. An error after its `COMMIT` only concerns the spare transaction."""
        try:
            results = await link.exchange(statements, COMMIT_SECONDS)
            if b"COMMIT" not in [result.command_status for result in results]:
                checked(results)
        except psycopg.Error as error:
            if not link.broken:
                raise self._refusal_of_commit(error) from None
            if not await self._was_committed(ticket, progress):
                raise RolledBack(error) from None
        except Exception as error:  # it is not the server's, which may still be committing
            link.close()
            if not await self._was_committed(ticket, progress):
                raise
            log.warning("%s has committed a transaction, but its response cannot be read: %r", self._name, error)

    def _refusal_of_commit(self, error: psycopg.Error) -> Exception:
        if _is_passing(error) or error.sqlstate in TIMED_OUT:
            return RolledBack(error)
        return self._lost(error) or (StoreError(ENDED) if error.sqlstate == NO_CURSOR else error)

    async def _was_committed(self, ticket: int, progress: Progress) -> bool:
        """Find out the result of a commit that got no answer. The server may still receive it, so its session is ended first."""
        while True:
            try:
                await self._rows(self._call("end", str(ticket)))
                return await self._has_transaction(progress)
            # Whatever the reason: without the result, the message can neither run again nor be finished.
            except StoreError:
                await asyncio.sleep(RETRY_SECONDS)

    def _abandon(self, ticket: int, attempt: Attempt) -> None:
        """Close the connection of an attempt. The server notices this only after a running statement, so that needs `tautolog_end`."""

        async def end() -> None:
            with contextlib.suppress(StoreError):
                await self._rows(self._call("end", str(ticket)))

        busy = attempt.busy
        attempt.abandon()
        with contextlib.suppress(RuntimeError):  # the event loop is gone
            self._handlers.give_back(None)
            if busy:
                task = asyncio.get_running_loop().create_task(end())
                self._ending.add(task)
                task.add_done_callback(self._ending.discard)

    # These methods return SQL.

    def _call(self, function: str, *arguments: str) -> str:
        return f"SELECT {self._schema}.tautolog_{function}({','.join(arguments)})"

    def _beginning(self, locks: list[int], leases: str | None) -> list[str]:
        """The statements after `BEGIN`. Without `leases`, they check nothing."""
        if leases is None:
            first = "SELECT " + ",".join([f"pg_advisory_xact_lock_shared('{lock}')" for lock in locks])
        else:
            first = (  # the timeout is only for this call, and not for the handler
                f"SELECT set_config('tautolog.usual',current_setting('lock_timeout'),true),set_config('lock_timeout','{_server_ms()}',true),"
                f"{self._schema}.tautolog_begin({self._group},{leases},{numbers(locks)}),"
                "set_config('lock_timeout',current_setting('tautolog.usual'),true)"
            )
        return [
            f"{first},{FIRST_STAMP},{NOTE_ROLE}",
            f"DECLARE tautolog CURSOR WITH HOLD FOR SELECT {self._schema}.tautolog_refuse_commit()",
        ]

    def _claiming(self, hashes: Iterable[int], *, again: bool) -> str:
        arguments = f"{self._group},{numbers(sorted(hashes))},{KEEP_IDS_SECONDS},{again},NULL"
        return f"CALL {self._schema}.tautolog_claim({arguments})"

    def _adding_ids(self, ids: Collection[str]) -> str:
        return self._call("add_ids", self._group, numbers(map(_hash, ids)), str(KEEP_IDS_SECONDS)) if ids else ""

    def _adding_places(self, ids: Collection[str]) -> str:
        places = {(self._log(key.log), key.offset, _hash(key)) for key in ids if isinstance(key, PlacedId)}
        if not (places and self.keeps_places):
            return ""
        rest = f"clock_timestamp()+'{KEEP_IDS_SECONDS}s',{self._group}"
        rows = ",".join([f"('{name}',{offset:d},'{number}',{rest})" for name, offset, number in sorted(places)])
        conflict = "ON CONFLICT(log,place,hash)DO UPDATE SET expires=excluded.expires"
        return f"INSERT INTO {self._schema}.tautolog_places VALUES{rows}{conflict}"

    def _places_from(self, name: str, offset: int) -> str:
        return f"{self._schema}.tautolog_places WHERE log = '{self._log(name)}' AND place >= {offset:d}"

    def _log(self, name: str) -> int:
        """Unlike a lock, it must not depend on the schema, which may be renamed."""
        return _lock("", self._group, name)

    def _setting(self, facts: Mapping[str, str]) -> str:
        if not facts:
            return ""
        rows = ",".join(f"({self._fact_row(*fact)})" for fact in sorted(facts.items()))
        conflict = "ON CONFLICT (grp, name) DO UPDATE SET owner = excluded.owner"
        return f"INSERT INTO {self._schema}.tautolog_leases VALUES {rows} {conflict}"

    def _fact_row(self, name: str, value: str) -> str:
        return f"{self._group}, {literal(stored(FACT + name))}, {literal(value)}, 'infinity'"

    def _of_partition(self, partition: Partition) -> str:
        topic_id = literal(stored(partition.topic_id))
        return f"grp = {self._group} AND topic_id = {topic_id} AND number = {partition.number:d}"

    def _deleting(self, partition: Partition) -> str:
        tables = "tautolog_partitions", "tautolog_commits", "tautolog_attempts"
        return ";".join(f"DELETE FROM {self._schema}.{table} WHERE {self._of_partition(partition)}" for table in tables)

    def _saving(self, progress: Progress, held: Mapping[str, int]) -> str:
        expected = {partition: offsets.ranges() for partition, offsets in self._expected(progress, held).items()}
        for partition, offsets in progress.expected.items():
            expected[partition] = union(expected.get(partition, ()), offsets)
        changes = [
            _change(progress, partition, expected.get(partition, []))
            for partition in progress.partitions().union(expected)
        ]
        saving = self._call("save", self._fenced, texts(held), numbers(held.values()), literal(json.dumps(changes)))
        return ";".join([*map(self._deleting, progress.replaced), saving])

    def _committing(self, progress: Progress, held: Mapping[str, int], leases: str) -> str:
        """Deferred triggers run first, because they may wait for other transactions, and a new owner waits for the rest."""
        others = progress.attempts or progress.dead or progress.notes or progress.open or progress.reopened
        if len(progress.finished) == 1 and not others:
            (((topic_id, number), finished),) = progress.finished.items()
            ends = numbers([end for one in finished if one for end in (one.start, one.stop)])
            arguments = f"{self._fenced},{leases},{literal(stored(topic_id))},{number:d},{ends}"
            adding = f"CALL {self._schema}.tautolog_finish({arguments})"
        else:
            adding = self._saving(progress, held)
        if progress.ids and (places := self._adding_places(progress.ids)):
            adding += f";{places}"
        if progress.sent:
            assert self.outbox is not None  # `_check_rights`
            adding += f";{self.outbox.adding(progress.sent)}"
        return f"{self._commit_timeout}CLOSE tautolog;SET CONSTRAINTS ALL IMMEDIATE;{RESTORE_ROLE};{adding};COMMIT"


def _watch_sqlalchemy() -> None:
    """An application may build its own engine on `borrow`, and import nothing of ours. Before 2.0, SQLAlchemy cannot use psycopg."""
    if not getattr(sys.modules.get("sqlalchemy"), "__version__", "0.").startswith(("0.", "1.")):
        importlib.import_module("tautolog.worker.store.postgresql.sqlalchemy_ends")


def _check_end(attempt: Attempt) -> None:
    """Raise an exception if the transaction of a handler that has returned cannot be committed."""
    if attempt.revoked:
        raise LeaseLost(REVOKED)
    if attempt.busy:
        raise StoreError(
            "the handler has returned before the end of one of its statements: wait for each statement before returning"
        )
    if attempt.was_reset:
        raise StoreError(WAS_RESET)
    status, error = attempt.link.pgconn.transaction_status, attempt.error
    if status == pq.TransactionStatus.INTRANS:
        return
    if attempt.link.broken or (error and _is_passing(error)):
        raise RolledBack(error or psycopg.OperationalError("the connection is closed"))
    if status == pq.TransactionStatus.IDLE:
        raise StoreError(ENDED)
    if error and error.sqlstate == LEASE_LOST:
        raise LeaseLost(described(error))
    raise StoreError(
        "the handler has caught an error of PostgreSQL, which has aborted the transaction; "
        f"put the statement into a `transaction()` block: {error and described(error)}"
    )


def _server_ms() -> int:
    return math.ceil(ANSWER_SECONDS * SERVER_SHARE * 1000)


def _repeats(error: Exception, seconds: float) -> int | None:
    """How often an attempt may be repeated whose session has ended after this time. Each repeat of a slow one would end the same way."""
    if getattr(error, "sqlstate", None) in SESSION_TIMED_OUT:
        return 0
    return 1 if seconds >= SLOW_SECONDS else None


def _is_passing(error: psycopg.Error) -> bool:
    return (error.sqlstate or "").startswith(PASSING)


@lru_cache(1024)
def _lock(schema: str, group: str, name: str) -> int:
    """The key of the advisory lock for a partition, or with the empty name for the group."""
    return _hash(json.dumps(["tautolog", schema, group, name]))


def _ranges(ranges: Iterable[range]) -> str:
    return "{" + ",".join(f"[{one.start},{one.stop})" for one in ranges if one) + "}"


def _hash(one: str) -> int:
    return hash_of(one) - (1 << 63)


def _change(progress: Progress, partition: Partition, expected: list[range]) -> dict[str, Any]:
    """An entry for `tautolog_save`. Dead letters are JSON in a text, because `jsonb` refuses NUL and infinity."""
    attempts = inline_attempts(progress, partition)
    unfinished: dict[str, object] = {f"attempts:{offset}": count for offset, count in attempts.items()}
    for offset, letter in progress.dead.get(partition, {}).items():
        unfinished[f"dead:{offset}"] = json.dumps(letter)
    return {
        "topic_id": stored(partition.topic_id),
        "number": partition.number,
        "finished": _ranges(progress.finished.get(partition, ())),
        "reopened": _ranges(singles(progress.reopened.get(partition, ()))),
        "expected": _ranges(expected),
        "unfinished": unfinished,
        "open": progress.open.get(partition),
        "leader_epoch": progress.epochs.get(partition, -1),
        "unfenced": progress.unfenced,
        "rows": rows_of(progress, partition),
        "is_moved": partition in progress.moved,
    }


def _known(rows: str, finished: str, unfinished: str, is_open: str, epoch: str) -> Known:
    ranges = [range(int(start), int(stop)) for start, stop in re.findall(r"(-?\d+),(-?\d+)", finished)]
    known = Known(ranges, open=is_open == "t", epoch=int(epoch or -1))
    for key, value in json.loads(unfinished or "{}").items():
        kind, _, text = key.partition(":")
        offset = int(text)
        if kind == "attempts":
            known.attempts[offset] = value
        elif kind == "dead":
            known.dead[offset] = DeadLetter(*json.loads(value))
        else:
            known.notes[offset] = Note(*json.loads(value))
    return with_rows(known, map(AttemptRow._make, json.loads(rows or "[]")))
