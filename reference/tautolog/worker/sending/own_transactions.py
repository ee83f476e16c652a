"""`worker.send(…, transaction=…)`: adds a record to the outbox, in a transaction that belongs to the application.

It is one INSERT through the caller's own connection. So it needs no thread and no Kafka, and the record shares the fate of the
transaction and of its savepoints. If the connection is that of the caller's attempt, the record joins the attempt's journal instead,
which keeps all its records in the order of the calls.
"""

from __future__ import annotations

import contextlib
import logging
import uuid
from collections.abc import Coroutine, Iterator
from typing import Any, NamedTuple

from tautolog.worker.errors import SendError
from tautolog.worker.handling.dead_letters import ID_HEADER, ID_TOPIC_HEADER, REDRIVEN_HEADER
from tautolog.worker.handling.django_connections import is_django_test
from tautolog.worker.message import CURRENT_ATTEMPT, CURRENT_BLOCK, Outbox, Record, names
from tautolog.worker.monitoring import tracing
from tautolog.worker.sending import own_stores
from tautolog.worker.sending.own_connections import (
    Link,
    Steps,
    check_django,
    django_database,
    engines_of,
    is_instance,
    link_of,
    sqlstate_of,
)
from tautolog.worker.sending.sending import Outgoing
from tautolog.worker.store.base import Revocable
from tautolog.worker.store.outbox import Entry, stored_headers
from tautolog.worker.store.postgresql.text import stored
from tautolog.worker.store.sqlite.outbox import INSERT

log = logging.getLogger("tautolog.worker")

OVERTAKES = (
    "%s: a record for %s may overtake an earlier one with the same key, because its transaction commits first, while the earlier "
    "record waits for the end of the handler; send both in the same transaction"
)
NO_ENGINE = (
    "this session does not tell which of its engines writes to the store: "
    'pass session.connection(bind_arguments={"mapper": MODEL}), with a model in the database of the store'
)
READ_ONLY, NO_SUCH_TABLE = "25006", "42P01"
NOT_IN_ATTEMPT = (
    "this transaction takes records only from the worker of its handler, and within its attempt: "
    "start a thread with asyncio.to_thread, or with contextvars.copy_context().run"
)


def entry_of(record: Record) -> Entry:
    """A record as the stores keep it."""
    fields = record.fields
    headers = stored_headers(fields["headers"], fields.get("partition"), fields.get("timestamp_ms"))
    return Entry(record.topic, fields["key"], fields["value"], headers)


def is_of_attempt(transaction: Any, outgoing: object) -> bool:
    """Whether this is `message.transaction` of the caller's attempt. Then the record must keep its turn among the others of the attempt.

    Raises `SendError` for that of another attempt, unless it is a connection that can insert the record.
    """
    if (outbox := CURRENT_ATTEMPT.get()) is not None and outbox.is_for(outgoing):
        connection = transaction.connection if django_database(transaction) else transaction
        attempt = getattr(connection, "attempt", connection)  # of PostgreSQL
        journal = None if getattr(attempt, "borrower", None) else getattr(attempt, "journal", None)
        if transaction is outbox or (journal and journal.entries is outbox.records):
            return True
    if isinstance(transaction, Revocable):
        raise SendError(NOT_IN_ATTEMPT)
    return False


def add(transaction: Any, outgoing: Outgoing, store: str, record: Record) -> Coroutine[Any, Any, None] | None:
    """Insert the record. If the library is async, return the coroutine that does it. Raises `TypeError` and `SendError`."""
    headers = record.fields["headers"]
    # Workers write these beside an id. So the id is that of a message, and a receiver would skip the record or ignore its id.
    if any(name in {ID_TOPIC_HEADER, REDRIVEN_HEADER} for name, _ in headers):
        headers[:] = [one for one in headers if one[0] not in {ID_HEADER, ID_TOPIC_HEADER, REDRIVEN_HEADER}]
    if not any(name == ID_HEADER for name, _ in headers):
        headers += [(ID_HEADER, uuid.uuid4().hex.encode()), (ID_TOPIC_HEADER, record.topic.encode())]
    if span := tracing.begin_record("create", record.topic, record.fields):
        span.end()
    insertion = _Insertion(outgoing, store, record)
    if is_instance(transaction, "sqlalchemy.orm", "scoped_session") or is_instance(
        transaction, "sqlalchemy.ext.asyncio", "async_scoped_session"
    ):
        transaction = transaction()
    if is_instance(transaction, "sqlalchemy.ext.asyncio", "AsyncSession", "AsyncConnection"):
        return transaction.run_sync(insertion.through)  # type: ignore[no-any-return]  # a coroutine
    return insertion.through(transaction)


class _Insertion(NamedTuple):
    outgoing: Outgoing
    store: str
    record: Record

    def through(self, transaction: Any) -> Coroutine[Any, Any, None] | None:
        is_session = is_instance(transaction, "sqlalchemy.orm", "Session")
        link = self._link_in(transaction) if is_session else link_of(transaction)
        if link.kind not in own_stores.TABLE:
            raise TypeError(f"transaction= belongs to {link.kind}, but an outbox must be in PostgreSQL or SQLite")
        is_test = self.outgoing.in_test is not None and self.store == "memory:"
        if (block := CURRENT_BLOCK.get()) is not None:
            if link.driver is not block.driver:
                block.check_plain_send(self.record.topic)
            elif is_test:
                block.unrelayed.append(entry_of(self.record).headers)
        if database := django_database(transaction):
            check_django(database)
            is_test |= is_django_test()  # its runner replaces each database by one that is not the store
            if self.outgoing.in_test is not None and CURRENT_ATTEMPT.get() is None:
                self.outgoing.in_test(database, entry_of(self.record))
        if link.is_async:
            return _awaited(link, self._steps(link, is_test=is_test))
        with _explained(is_session=is_session):
            link.run(self._steps(link, is_test=is_test))
        return None

    def _steps(self, link: Link, *, is_test: bool) -> Steps[None]:
        group, outbox = self.outgoing.group, CURRENT_ATTEMPT.get()
        journal = getattr(getattr(link.driver, "attempt", link.driver), "journal", None)
        if outbox is not None and outbox.is_for(self.outgoing) and journal and journal.entries is outbox.records:
            yield "SELECT 1", ()  # SQLAlchemy begins a transaction only with a statement, and commits none without one
            assert outbox.transaction is not None
            journal.entries.append(self.record)
            outbox.transaction.note_entry(explicit=True)
            return
        if outbox is not None and outbox.is_for(self.outgoing):
            _warn_of_order(outbox, self.record)
        if not is_test:
            yield from own_stores.check(link, group, self.store)
        yield INSERT, (stored(group) if link.kind == "postgresql" else group, *entry_of(self.record))

    def _link_in(self, session: Any) -> Link:
        """The connection of the session that leads to the store."""
        engines = engines_of(session)
        if len(engines) == 1:
            return link_of(session.connection(bind_arguments={"bind": engines[0]}))
        with_outbox = []
        for engine in (engine for engine in engines if engine.dialect.name in own_stores.TABLE):
            link = link_of(session.connection(bind_arguments={"bind": engine}))
            if (table := link.run(own_stores.table_of(link))) is not None:
                if own_stores.may_be_store(link, table, self.outgoing.group, self.store):
                    return link
                with_outbox.append(link)
        if not with_outbox:
            raise SendError(own_stores.NO_TABLE if engines else NO_ENGINE)
        return with_outbox[0]


def _warn_of_order(outbox: Outbox, record: Record) -> None:
    """This record cannot wait for those of the attempt, because it must leave even if the attempt fails."""
    if (key := record.fields["key"]) is None or outbox._is_overtaken:  # noqa: SLF001  # handlers see the other members of `Outbox`
        return
    waiting = (entry for entry in outbox.records if isinstance(entry, Record))
    if any(earlier.topic == record.topic and earlier.fields["key"] == key for earlier in waiting):
        outbox._is_overtaken = True  # noqa: SLF001  # same
        log.warning(OVERTAKES, names(outbox._messages), record.topic)  # noqa: SLF001  # same


async def _awaited(link: Link, steps: Steps[None]) -> None:
    with _explained(is_session=False):
        await link.run_async(steps)


@contextlib.contextmanager
def _explained(*, is_session: bool) -> Iterator[None]:
    """Turn a missing outbox table or a read-only engine into a `SendError`.

    Other errors stay the library's own, because the application may repeat its transaction after them.
    """
    try:
        yield
    except Exception as error:
        code = sqlstate_of(error)
        if code == NO_SUCH_TABLE or "no such table: tautolog_outbox" in str(error.__cause__ or error):
            raise SendError(own_stores.NO_TABLE) from error
        if code == READ_ONLY and is_session:
            raise SendError(f"the engine that the session has chosen is read-only, so {NO_ENGINE}") from error
        raise
