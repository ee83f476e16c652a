"""Gives a session back the settings that it had before an attempt.

On a direct connection, `RESET ALL` does that. It is cheap, and it alone reaches the custom settings whose names are unknown.

Behind a pooler, it would also erase what the pooler has set, such as the schema in PgBouncer's `connect_query`, for all its clients. There
the settings are read before the handler's first statement, and those that differ after the commit are set again. A rollback restores
them by itself. This costs up to two reads of `pg_settings` for each attempt of a plain handler. A pooler shows by a process id that is not
the server's, or by a built-in setting that is already changed in a new session.

PostgreSQL does not list custom settings such as `app.tenant`. Their names come from the functions and policies of the database, and from
each statement before it runs.
"""
# ruff: noqa: S608  # each value comes from `literal`

from __future__ import annotations

import json
from binascii import unhexlify
from collections.abc import Callable, Iterable
from typing import Any
from weakref import WeakKeyDictionary

import psycopg
from psycopg.pq import TransactionStatus
from psycopg.rows import tuple_row

from tautolog.worker.store.postgresql.pool import PooledConnection
from tautolog.worker.store.postgresql.text import literal

NOTE_ROLE = "set_config('tautolog.role',current_setting('role'),true)"
RESTORE_ROLE = "SELECT set_config('role',nullif(current_setting('tautolog.role'),''),false)"
"""Each attempt restores its role before the commit, because the handler's role may not write to the tables of the store."""
CATALOG_NAMES = r"""
SELECT DISTINCT lower(found[1]) FROM (
    SELECT prosrc FROM pg_proc WHERE oid >= 16384
    UNION ALL SELECT concat(pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid)) FROM pg_policy
) AS sources (source), regexp_matches(
    source, '(?:(?:set_config|current_setting)\s*\(\s*''|\mSET\s+(?:LOCAL\s+|SESSION\s+)?)(\w+(?:\.\w+)+)', 'gi'
) AS found WHERE found[1] NOT ILIKE 'tautolog.%'"""
_LISTED = "SELECT name FROM pg_settings WHERE source = 'session' AND NOT starts_with(name, 'transaction_')"
_catalog_names: WeakKeyDictionary[PooledConnection, list[str]] = WeakKeyDictionary()


async def is_direct(link: PooledConnection, seconds: float) -> bool:
    """Ask this before any handler has used the session. A pooler announces its own process id, so that it can route cancel requests."""
    question = f"SELECT WHERE pg_backend_pid() = {link.pgconn.backend_pid:d} AND NOT EXISTS ({_LISTED})"
    return (await link.ask(question, seconds)).ntuples == 1


class EarlierSettings:
    """The settings of one session, from before the handler changed them. None stands for the default."""

    def __init__(self, link: PooledConnection, ask: Callable[[str], str]) -> None:
        if link not in _catalog_names:
            _catalog_names[link] = list(_parsed(ask(_reading(CATALOG_NAMES))))
        self._values = _parsed(ask(_reading(f"{_LISTED} UNION {_rows(_catalog_names[link])}")))

    def add(self, connection: psycopg.Connection[Any], names: Iterable[str]) -> None:
        """Read the custom settings among these names, because the next statement may change them."""
        new = [name for name in names if "." in name and name not in self._values]
        if new and connection.info.transaction_status != TransactionStatus.INERROR:
            cursor = psycopg.Cursor(connection, row_factory=tuple_row).execute(_reading(_rows(new)).encode())
            self._values |= _parsed(cursor.fetchall()[0][0])

    def restoring(self) -> str:
        """The statement for after the commit. It must be in the same text, or a pooler may give it to another session."""
        return (
            f"SELECT set_config(name, value, false) FROM json_each_text({literal(json.dumps(self._values))}) AS earlier (name, value) "
            f"FULL JOIN ({_LISTED}) AS listed USING (name) WHERE current_setting(name, true) IS DISTINCT FROM value"
        )


def _rows(names: list[str]) -> str:
    return f"SELECT json_array_elements_text({literal(json.dumps(names))})"


def _reading(names: str) -> str:
    """The result is hexadecimal, so that it does not depend on the encoding of the session."""
    values = "coalesce(json_object_agg(name, current_setting(name, true)), '{}')::text"
    return f"SELECT encode(convert_to({values}, 'UTF8'), 'hex') FROM ({names}) AS names (name)"


def _parsed(result: str | bytes) -> dict[str, str | None]:
    return dict(json.loads(unhexlify(result)))
