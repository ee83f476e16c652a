"""`sqlite3` in a simulated process. The databases are real, and each seed has its own (`Folder.database`).

- A kill closes the connections of its process, so SQLite rolls back their transactions.
- A statement that finds the database locked waits in simulated time. SQLite's own wait would stop the thread that has the lock.
- Each commit is an effect, at which a kill may aim.
"""

from __future__ import annotations

import os
import re
import sqlite3
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any, Final
from urllib.parse import quote, unquote, urlsplit
from weakref import WeakKeyDictionary

from tautolog.testing.simulation.runtime.folder import Folder
from tautolog.testing.simulation.runtime.stdlib import sql_functions
from tautolog.testing.simulation.runtime.stdlib.patching import put, replaces
from tautolog.testing.simulation.runtime.threads import SimThread, Threads, effect, running, sleep, switch_point

FIRST_RETRY_SECONDS: Final = 0.001
LAST_RETRY_SECONDS: Final = 0.1
"""SQLite's own waits grow between these."""
_FIRST_WORD: Final = re.compile(r"(?:\s+|--[^\n]*|/\*.*?\*/)*(\w*)", re.DOTALL)
_CHANGES: Final = frozenset({"INSERT", "UPDATE", "DELETE", "REPLACE"})
"""The statements before which `sqlite3` begins a transaction, unless `isolation_level` is None."""
_DEFINITIONS: Final = frozenset({"CREATE", "DROP", "ALTER"})
_ATTACH: Final = re.compile(
    r"""\s*ATTACH\s+(?:DATABASE\s+)?(?:'([^']*)'|"([^"]*)"|\?|:(\w+))(?=\s+AS\b)""", re.IGNORECASE
)
_ARGUMENTS: Final = ("database", "timeout", "detect_types", "isolation_level", "check_same_thread", "factory", "cached_statements", "uri")  # fmt: skip
_execute: Final = sqlite3.Cursor.execute
_close: Final = sqlite3.Connection.close
_get: Final = object.__getattribute__
"""A subclass of `Connection` may hide its attributes, as that of the worker does."""


class _Use:
    """What the simulator knows about a connection."""

    def __init__(self, thread: SimThread | None, timeout: float, *, one_thread: bool) -> None:
        self.thread = thread
        self.timeout = timeout
        self.one_thread = one_thread
        self.cursors: WeakKeyDictionary[sqlite3.Cursor, None] = WeakKeyDictionary()
        self.has_read = self.has_written = False
        """Whether the connection has read, and whether it has written, in the open transaction."""
        self.is_inside = False
        """Whether compiled code runs, which may call other methods, or functions of the program."""


_uses: Final[dict[sqlite3.Connection, _Use]] = {}


def _release(connection: sqlite3.Connection) -> None:
    """Close a connection. Its cursors come first, because an unfinished statement would keep its lock."""
    for cursor in list(_uses.pop(connection).cursors):
        with suppress(sqlite3.Error):
            cursor.close()
    _close(connection)


def _close_at_end(threads: Threads) -> None:
    def close() -> None:
        for connection, use in list(_uses.items()):
            if use.thread is not None and use.thread.threads is threads:
                _release(connection)

    threads.on_end.append(close)


def _references() -> list[int]:
    return [sys.getrefcount(connection) for connection in _uses]


def _close_forgotten(unused: int) -> None:
    """Close the connections to which the programs no longer refer. The garbage collector, which would do it, is off."""
    for references, connection in zip(_references(), list(_uses), strict=True):
        if references <= unused:
            _release(connection)


def _own_database(folder: Folder, database: Any, *, uri: bool) -> Any:
    name = os.fsdecode(database)
    if not (uri and name.startswith("file:")):
        return database if name in {"", ":memory:"} else folder.database(name)
    parts = urlsplit(name)
    if parts.path in {"", ":memory:"} or "mode=memory" in parts.query:
        return database
    return f"file:{quote(str(folder.database(unquote(parts.path))))}?{parts.query}"


def _own_attachment(folder: Folder, sql: Any, parameters: Any) -> tuple[Any, Any]:
    """Let `ATTACH` name this seed's copy of its database."""
    found = _ATTACH.match(sql) if isinstance(sql, str) and running.thread is not None else None
    if found is None:
        return sql, parameters
    name = found[1] if found[1] is not None else found[2]
    if name is None:
        name = parameters[found[3] if isinstance(parameters, dict) else 0]
    return f"ATTACH ?{sql[found.end() :]}", [str(_own_database(folder, name, uri=True))]


def _run(connection: sqlite3.Connection, sql: Any, action: Callable[[], Any]) -> Any:
    """Run one statement."""
    use, thread = _uses.get(connection), running.thread
    if use is None or thread is None or use.is_inside or not isinstance(sql, str):
        return action()
    if use.one_thread and use.thread is not None and use.thread is not thread and use.thread.threads is thread.threads:
        raise sqlite3.ProgrammingError(
            "SQLite objects created in a thread can only be used in that same thread. The object was created in "
            f"thread id {use.thread.ident} and this is thread id {thread.ident}."
        )
    switch_point()
    word = _FIRST_WORD.match(sql)[1].upper()  # type: ignore[index]  # it matches any text
    if word == "WITH":
        word = "UPDATE" if _CHANGES.intersection(re.findall(r"\w+", sql.upper())) else "SELECT"
    # Programs repeat `CREATE TABLE IF NOT EXISTS` often, and it would use up the aimed kills.
    writes = word in _CHANGES or (word in _DEFINITIONS and "IF NOT EXISTS" not in sql.upper())
    ends = word in {"COMMIT", "END"}
    if not _get(connection, "in_transaction"):
        use.has_read = use.has_written = False
    begins = word in _CHANGES and _get(connection, "isolation_level") is not None
    if use.has_written if ends else writes and not begins and not _get(connection, "in_transaction"):
        effect("before a commit of SQLite")
    result = _retried(use, thread, action, may_wait=ends or use.has_written or not use.has_read)
    use.has_written |= writes
    if word == "PRAGMA" and re.search(r"busy_timeout\s*[=(]", sql, re.IGNORECASE):
        use.timeout = _take_timeout(connection)
    if _get(connection, "in_transaction"):
        use.has_read |= word == "SELECT" and re.search(r"\bfrom\b", sql, re.IGNORECASE) is not None
    elif use.has_written and word != "ROLLBACK":
        effect("after a commit of SQLite")
    return result


def _retried(use: _Use, thread: SimThread, action: Callable[[], Any], *, may_wait: bool) -> Any:
    """Repeat an action while the database is locked. As in SQLite, a transaction that has read does not wait to write."""
    waited, pause = 0.0, FIRST_RETRY_SECONDS
    while True:
        before, thread.uninterrupted, use.is_inside = thread.uninterrupted, True, True
        try:
            return action()
        except sqlite3.OperationalError as error:
            if getattr(error, "sqlite_errorcode", 0) != sqlite3.SQLITE_BUSY or not may_wait or waited >= use.timeout:
                raise
        finally:
            thread.uninterrupted, use.is_inside = before, False
        sleep(pause)
        waited, pause = waited + pause, min(2 * pause, LAST_RETRY_SECONDS)


def _take_timeout(connection: sqlite3.Connection) -> float:
    cursor = sqlite3.Cursor(connection)
    cursor.row_factory = None
    [(timeout_ms,)] = _execute(cursor, "PRAGMA busy_timeout")
    _execute(cursor, "PRAGMA busy_timeout = 0").close()
    return float(timeout_ms / 1000)


def _statements(script: str) -> Iterator[str]:
    statement = ""
    for part in script.split(";"):
        statement += part + ";"
        if sqlite3.complete_statement(statement):
            yield statement
            statement = ""
    if statement:
        yield statement[:-1]


def install(folder: Folder) -> None:
    """Replace the methods of connections and cursors."""
    kind: Any = sqlite3.Connection
    create, commit, leave = kind.__init__, kind.commit, kind.__exit__
    _uses[sqlite3.connect(":memory:")] = _Use(None, 0, one_thread=False)
    [unused] = _references()
    plain = sqlite3.connect(":memory:")

    @replaces(kind, "__init__")
    def connect(self: sqlite3.Connection, *arguments: Any, **options: Any) -> None:
        thread = running.thread
        if thread is None:
            create(self, *arguments, **options)
            return
        _close_forgotten(unused)
        options |= zip(_ARGUMENTS, arguments, strict=False)
        use = _Use(thread, options.get("timeout", 5.0), one_thread=options.get("check_same_thread", True))
        options |= {"database": _own_database(folder, options["database"], uri=options.get("uri", False)), "timeout": 0}
        create(self, **options)
        with suppress(sqlite3.Error):  # the real disk would only make the run slow
            _execute(sqlite3.Cursor(self), "PRAGMA synchronous = OFF")
        sql_functions.replace_in(self, plain)
        _uses[self] = use
        thread.threads.part(_close_at_end)

    @replaces(kind)
    def close(self: sqlite3.Connection) -> None:
        _uses.pop(self, None)
        _close(self)

    @replaces(kind, "__exit__")
    def end_block(self: sqlite3.Connection, error_type: Any, *details: Any) -> Any:
        if error_type is None:
            try:
                _run(self, "COMMIT", lambda: commit(self))
            except sqlite3.Error:
                kind.rollback(self)
                raise
        return leave(self, error_type, *details)

    put(kind, "commit", lambda self: _run(self, "COMMIT", lambda: commit(self)))
    for name in ("execute", "executemany", "executescript"):
        put(kind, name, lambda self, *arguments, name=name: getattr(kind.cursor(self), name)(*arguments))
    _install_cursor(folder)


def _install_cursor(folder: Folder) -> None:
    kind: Any = sqlite3.Cursor
    many, script = kind.executemany, kind.executescript

    @replaces(kind)
    def execute(self: sqlite3.Cursor, sql: Any, parameters: Any = (), /) -> Any:
        if self.connection in _uses:
            _uses[self.connection].cursors[self] = None
        sql, parameters = _own_attachment(folder, sql, parameters)
        return _run(self.connection, sql, lambda: _execute(self, sql, parameters))

    @replaces(kind)
    def executemany(self: sqlite3.Cursor, sql: Any, rows: Any, /) -> Any:
        rest = list(rows)[::-1]

        def remaining() -> Iterator[Any]:  # a new try begins with the row that found the database locked
            while rest:
                yield rest[-1]
                rest.pop()

        return _run(self.connection, sql, lambda: many(self, sql, remaining()))

    @replaces(kind)
    def executescript(self: sqlite3.Cursor, text: Any, /) -> Any:
        connection = self.connection
        if connection not in _uses or not isinstance(text, str):
            return script(self, text)
        level, is_legacy = (
            _get(connection, "isolation_level"),
            sys.version_info < (3, 12) or _get(connection, "autocommit") == -1,
        )
        if is_legacy:
            sqlite3.Connection.commit(connection)
            object.__setattr__(connection, "isolation_level", None)
        try:
            for statement in _statements(text):
                execute(self, statement).fetchall()
        finally:
            if level is not None:
                object.__setattr__(connection, "isolation_level", level)
        return self
