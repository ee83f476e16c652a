"""The SQLite connection as one attempt of a handler gets it: it works during this attempt, and never afterwards.

A thread cannot be cancelled. With the store's own connection, a handler that has lost its partition would later write without a
transaction, or into the transaction of another message. So its calls go through a proxy, and so do those of its cursors and blobs.
Each call of a proxy checks that the attempt and its transaction still exist.

`sqlite3.Cursor(connection)` accepts no proxy. So the handler gets the real object, whose methods lead to the proxy of the current
attempt. If anything still refers to this object after the attempt, it becomes read-only for ever, and the store opens another connection.
"""

from __future__ import annotations

import contextlib
import sqlite3
import sys
import threading
import weakref
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

from tautolog.worker.attempt import REVOKED, Journal, Revocable
from tautolog.worker.errors import StoreError

ROLLED_BACK = "the handler rolled its transaction back: it has to raise an exception instead"
_NOT_FOR_HANDLERS = ("set_authorizer", "deserialize", "setconfig")
"""The methods that a handler must not call, because it could end the transaction of the store with them."""
STAMPS = "CREATE TEMP TABLE tautolog_sent (one INTEGER PRIMARY KEY, total INTEGER) WITHOUT ROWID"
"""Creates the table that holds the number for the `Journal` of an attempt."""


class SqliteConnection(sqlite3.Connection):
    """The real connection, as handlers see it."""

    _proxy: Any

    def __getattribute__(self, name: str) -> Any:
        return super().__getattribute__(name) if name.startswith("_") else getattr(self._proxy, name)

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self._proxy, name, value)

    def __exit__(self, *error: object) -> Any:
        return self._proxy.__exit__(*error)


FULL_SYNC = "PRAGMA fullfsync = ON"
"""On macOS, a plain `fsync` leaves a commit in the cache of the drive. Other systems ignore this pragma."""


class Direct:
    """The real connection, as the store sees it. `defined` has the calls with which handlers have defined functions."""

    real: SqliteConnection
    row_factory: Any
    defined: dict[tuple[object, ...], tuple[tuple[Any, ...], dict[str, Any]]]
    has_foreign_keys: bool
    _pragmas: dict[str, str | int]
    _references: int

    def __init__(self, path: str, busy_seconds: float) -> None:
        vars(self).update(
            real=SqliteConnection(path, timeout=busy_seconds, isolation_level=None, check_same_thread=False), defined={}
        )
        vars(self)["_pragmas"] = {}
        sqlite3.Cursor(self.real).execute(FULL_SYNC)
        self.note_foreign_keys()
        vars(self)["_references"] = sys.getrefcount(self.real)

    def set_pragma(self, name: str, value: str | int) -> None:
        """Set a pragma, unless it has this value. SQLite compiles a pragma each time that it runs."""
        if self._pragmas.get(name) != value:
            self._pragmas.pop(name, None)  # an error may come after the change
            sqlite3.Cursor(self.real).execute(f"PRAGMA {name} = {value}")
            self._pragmas[name] = value

    def forget_pragmas(self) -> None:
        """A handler may have changed a value of `set_pragma`."""
        self._pragmas.clear()

    def note_foreign_keys(self) -> None:
        """Read the setting, whose default depends on the build of SQLite."""
        ((is_on,),) = sqlite3.Cursor(self.real).execute("PRAGMA foreign_keys").fetchall()
        vars(self)["has_foreign_keys"] = bool(is_on)

    @property
    def is_kept(self) -> bool:
        """Whether a handler still has the connection, or a cursor."""
        return sys.getrefcount(self.real) > self._references

    def take_over(self, old: Direct) -> None:
        """Define what handlers have defined in the connection that this one replaces."""
        self.row_factory = old.row_factory
        self.defined.update(old.defined)
        for (method, *_), (args, kwargs) in old.defined.items():
            getattr(self, str(method))(*args, **kwargs)

    def __getattr__(self, name: str) -> Any:
        return object.__getattribute__(self.real, name)

    def __setattr__(self, name: str, value: object) -> None:
        object.__setattr__(self.real, name, value)


class Access:
    """The right of one attempt to use the connection.

    `note_statement` gets each statement that has run. After an error, `may_repeat` says whether the store has removed
    its cause (`authorizer.py`).
    """

    def __init__(
        self, connection: Direct, note_statement: Callable[[str], None], may_repeat: Callable[[], bool]
    ) -> None:
        self._note_statement = note_statement
        self._may_repeat = may_repeat
        self.connection = connection
        self.journal = Journal()
        self._ended = False
        self._failed_at: int | None = None  # the number of entries when the last statement failed
        self.open = True
        self.handles: weakref.WeakSet[Any] = weakref.WeakSet()
        self._lock = threading.RLock()

    def call(self, function: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        """Call a method of the connection, a cursor or a blob."""
        with self._lock:
            if not self.open:
                raise StoreError(REVOKED)
            if not self.connection.in_transaction:  # SQLite ends it after some errors, such as of INSERT OR ROLLBACK
                raise StoreError(ROLLED_BACK)
            is_statement = getattr(function, "__name__", "").startswith("execute")
            try:
                result = function(*args, **kwargs)
            except sqlite3.Error:
                if self._may_repeat():
                    return self.call(function, *args, **kwargs)
                if is_statement and self._failed_at is None:
                    self._failed_at = len(self.journal.entries)
                raise
            if is_statement:
                self._note_statement(args[0])
            if is_statement and self._failed_at is not None:
                self._keep_reports(self._failed_at)
            if isinstance(result, (sqlite3.Cursor, sqlite3.Blob)):
                self.handles.add(result)
                return _Handle(self, result)
            return result

    @property
    def is_in_use(self) -> bool:
        """Whether another thread is in a call. Once `open` is false, no further call begins."""
        if not self._lock.acquire(blocking=False):
            return True
        self._lock.release()
        return False

    def stamp(self) -> None:
        """Tell the transaction about new entries at once, because no proxy sees the savepoints of `sqlite3.Cursor(connection)`."""
        with self._lock:
            if self.open and self.connection.in_transaction:
                self._stamp()

    def settle_journal(self) -> None:
        """Read the number that has survived, and leave none for the next attempt."""
        with self._lock:
            if not self._ended and self.connection.in_transaction:
                self._stamp()
                self.connection.execute("DELETE FROM temp.tautolog_sent")
                self.journal.entries[:] = [one for one in self.journal.entries if one is not None]

    def _keep_reports(self, failed_at: int) -> None:
        """If the statement after a failure was its rollback, that spares the entries which were added in between."""
        self._failed_at = None
        if self.journal.stamped > failed_at and self.connection.in_transaction:
            self.journal.stamped = failed_at
            found = self._stamp()
            for index in sorted(self.journal.explicit):
                if index >= max(found, failed_at):
                    self.journal.undo(index, index + 1)

    def _stamp(self) -> int:
        """Return the number that the transaction had."""
        cursor, number = sqlite3.Cursor(self.connection.real), len(self.journal.entries)
        ((found,),) = cursor.execute("SELECT coalesce(max(total), 0) FROM temp.tautolog_sent").fetchall()
        cursor.execute("REPLACE INTO temp.tautolog_sent VALUES (1, ?)", (number,))
        self.journal.stamp(found, number)
        return int(found)

    def end(self) -> None:
        """Stop the statement that runs, and close all cursors. Afterwards only the store uses the connection."""
        self.open = False
        while not self._lock.acquire(timeout=0.05):
            self.connection.interrupt()
        try:
            self._ended = True
            for handle in list(self.handles):
                with contextlib.suppress(sqlite3.Error):
                    handle.close()
            self.handles.clear()
        finally:
            self._lock.release()


class _Proxy:
    """Stands for an object of `sqlite3`, also in `isinstance`, which libraries such as pandas use."""

    _access: Access
    _target: Any

    def __init__(self, access: Access, target: Any) -> None:
        vars(self).update(_access=access, _target=target)

    @property  # type: ignore[misc]  # read-only on purpose
    def __class__(self) -> type:
        return sqlite3.Connection if self._target is self._access.connection else type(self._target)

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._target, name)
        real = self._access.connection.real
        if found is real:
            return real if self._access.open else _Proxy(self._access, self._access.connection)
        if name == "iterdump":
            return lambda **options: iter(self._access.call(lambda: list(found(**options))))
        if name == "executemany":  # a generator may block, and then nothing could take the connection back
            return lambda statement, rows: self._access.call(found, statement, list(rows))
        if getattr(found, "__self__", None) is self._target or getattr(found, "__self__", None) is real:
            return lambda *args, **kwargs: self._access.call(found, *args, **kwargs)
        return found

    def __setattr__(self, name: str, value: object) -> None:
        self._access.call(setattr, self._target, name, value)

    def __enter__(self) -> Any:
        return self


class _Handle(_Proxy):
    """A cursor or a blob."""

    def close(self) -> None:
        """Close it, unless the end of the attempt has done so."""
        with contextlib.suppress(StoreError):
            self._access.call(self._target.close)

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Iterator[Any]:
        return self

    def __next__(self) -> Any:
        return self._access.call(next, self._target)

    def __bool__(self) -> bool:
        return True

    def __len__(self) -> int:
        return int(self._access.call(len, self._target))

    def __getitem__(self, index: Any) -> Any:
        return self._access.call(self._target.__getitem__, index)

    def __setitem__(self, index: Any, value: Any) -> None:
        self._access.call(self._target.__setitem__, index, value)


class Transaction(_Proxy, Revocable):
    """The connection. The store begins and commits the transaction, so a handler's attempts to do this have no effect."""

    _roll_back: Callable[[], object]
    _after_handler: Callable[[Callable[[], None]], Awaitable[None]]

    def __init__(
        self, access: Access, roll_back: Callable[[], object], after_handler: Callable[..., Awaitable[None]]
    ) -> None:
        super().__init__(access, access.connection)
        vars(self).update(_roll_back=roll_back, _after_handler=after_handler, journal=access.journal)

    def for_message(self, index: int, *, awaited: bool = False) -> SqliteConnection:  # noqa: ARG002  # one for all
        """Return the real connection."""
        self._target._proxy = self  # noqa: SLF001  # a public name would lead to the proxy
        return self._access.connection.real

    def after_run(self, given: object) -> Transaction:  # noqa: ARG002  # the proxy does not keep the connection
        """Return the proxy, which refuses each call."""
        return self

    def note_entry(self, *, explicit: bool = False) -> None:
        """Tell the transaction."""
        if explicit:
            self.journal.explicit.add(len(self.journal.entries) - 1)
        self._access.stamp()

    async def settle_journal(self) -> None:
        """Ask the transaction, if it has been told about entries."""
        if self.journal.stamped:
            await self._after_handler(self._access.settle_journal)

    def seal(self) -> None:
        self._access.open = False

    def revoke(self) -> None:
        """Also roll back, because the open transaction keeps all other workers from writing."""
        self.seal()
        self._roll_back()

    def close(self) -> None:
        """Do nothing, because the connection belongs to the store."""

    def __getattr__(self, name: str) -> Any:
        if name in _NOT_FOR_HANDLERS:
            raise AttributeError(f"a handler cannot use {name}: the transaction belongs to the worker")
        found = super().__getattr__(name)
        if not name.startswith("create_"):
            return found

        def define(*args: Any, **kwargs: Any) -> None:
            found(*args, **kwargs)
            what = (name, *(one for one in (*args[:2], *kwargs.values()) if isinstance(one, str | int)))
            self._access.connection.defined[what] = args, kwargs

        return define

    def __setattr__(self, name: str, value: object) -> None:
        if name not in {"isolation_level", "autocommit"}:  # both only say when to begin and to commit
            super().__setattr__(name, value)

    def __exit__(self, *error: object) -> None:
        self._access.call(sqlite3.Connection.__exit__, self._access.connection.real, *error)
