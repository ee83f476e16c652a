"""The SQLite connection as one run of a handler gets it: it works during this run, and never afterwards.

A thread cannot be cancelled. With the store's own connection, a handler that has lost its partition would later write without a
transaction, or into the transaction of another message. So a handler gets a proxy, and so do its cursors and blobs. Each call of a
proxy checks that the run and its transaction still exist.
"""

from __future__ import annotations

import contextlib
import sqlite3
import threading
import weakref
from collections.abc import Callable, Iterator
from typing import Any

from tautolog.worker.store.base import REVOKED, Revocable, StoreError

ROLLED_BACK = "the handler rolled its transaction back: it has to raise an exception instead"
_NOT_FOR_HANDLERS = ("set_authorizer", "deserialize", "setconfig")
"""With these, a handler could end the transaction of the store."""


class Access:
    """The right of one run to use the connection."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self.connection = connection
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
            result = function(*args, **kwargs)
            if isinstance(result, (sqlite3.Cursor, sqlite3.Blob)):
                self.handles.add(result)
                return _Handle(self, result)
            return result

    def end(self) -> None:
        """Stop the statement that runs, and close all cursors. Afterwards only the store uses the connection."""
        self.open = False
        while not self._lock.acquire(timeout=0.05):
            self.connection.interrupt()
        try:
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
        return type(self._target)

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._target, name)
        if found is self._access.connection:
            return Transaction(self._access, lambda: None)
        if name == "iterdump":
            return lambda **options: iter(self._access.call(lambda: list(found(**options))))
        if name == "executemany":  # a generator may block, and then nothing could take the connection back
            return lambda statement, rows: self._access.call(found, statement, list(rows))
        if getattr(found, "__self__", None) is self._target:
            return lambda *args, **kwargs: self._access.call(found, *args, **kwargs)
        return found

    def __setattr__(self, name: str, value: object) -> None:
        self._access.call(setattr, self._target, name, value)

    def __enter__(self) -> Any:
        return self


class _Handle(_Proxy):
    """A cursor or a blob."""

    def close(self) -> None:
        """Close it, unless the end of the run has done so."""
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

    def __init__(self, access: Access, roll_back: Callable[[], object]) -> None:
        super().__init__(access, access.connection)
        vars(self)["_roll_back"] = roll_back

    def seal(self) -> None:
        """Refuse all further calls."""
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
        return super().__getattr__(name)

    def __setattr__(self, name: str, value: object) -> None:
        if name not in {"isolation_level", "autocommit"}:  # both only say when to begin and to commit
            super().__setattr__(name, value)

    def __exit__(self, *error: object) -> None:
        self._access.call(self._target.__exit__, *error)
