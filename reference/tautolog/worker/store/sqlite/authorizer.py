"""Refuses the statements of an "inbox" handler that cannot work in the transaction of the store.

SQLite ignores `PRAGMA foreign_keys = ON` there without an error. A handler that deletes a customer would then leave
the orders that `ON DELETE CASCADE` should remove. So the authorizer refuses a pragma that would have no effect:

* If it sets `foreign_keys`, and the handler has not used the transaction yet, the store begins the transaction again
  with that setting, and repeats the statement. Later attempts of the partition begin with the setting, so they need no
  second beginning. Other handlers keep SQLite's default.
* In any other case, the handler gets an error that says why.

It also refuses a write to an attached database. With a write-ahead log, SQLite commits one file after the other, so a
crash or a full disk could finish the message without that write.
"""

from __future__ import annotations

import sqlite3

from tautolog.worker.store.base import Partition
from tautolog.worker.store.sqlite.connection import Direct

FOREIGN_KEYS = "foreign_keys"
TOO_LATE = (
    "SQLite cannot switch foreign keys within a transaction: "
    "run PRAGMA foreign_keys before the handler's first other statement, and before its first worker.send"
)
ATTACHED = (
    "a handler can only read the attached database {name}, because SQLite cannot commit two files atomically: "
    "move the table into the store's file"
)
_WRITES = (sqlite3.SQLITE_INSERT, sqlite3.SQLITE_UPDATE, sqlite3.SQLITE_DELETE)
"""A change of the schema also counts as one of these."""
_BOOLEANS = dict.fromkeys(("1", "on", "yes", "true"), True) | dict.fromkeys(("0", "off", "no", "false"), False)
_FIXED = {
    "fullfsync": {word for word, is_on in _BOOLEANS.items() if is_on},
    "journal_mode": {"wal"},
    "locking_mode": {"normal"},
    "query_only": {word for word, is_on in _BOOLEANS.items() if not is_on},
}
"""The only values with which the store can work. SQLite itself refuses a change of `synchronous`."""


class Authorizer:
    """Decides on the statements of the handlers of one store, whose attempts run one after another."""

    def __init__(self) -> None:
        self._default: bool | None = None
        self._foreign_keys: dict[Partition, bool] = {}
        self._partition: Partition | None = None
        self._is_on = False
        self._is_used = False
        self._changes = 0
        self._refused: tuple[str, str] | None = None
        self._refused_database: str | None = None

    def apply(self, connection: Direct, partition: Partition) -> None:
        """Before a transaction: give the connection the setting that the handler of this partition has chosen."""
        if self._default is None:
            self._default = connection.has_foreign_keys
        self._partition = partition
        is_wanted = self._foreign_keys.get(partition, self._default)
        if is_wanted != connection.has_foreign_keys:
            connection.execute(f"PRAGMA foreign_keys = {is_wanted:d}")
            connection.note_foreign_keys()

    def begin_attempt(self, connection: Direct) -> None:
        """The handler gets the transaction now."""
        self._is_on = connection.has_foreign_keys
        self._is_used = False
        self._changes = connection.total_changes
        self._refused = None
        self._refused_database = None

    def note_statement(self, statement: str) -> None:
        """The handler has run this statement. The authorizer does not see one that SQLite has prepared before."""
        self._is_used = self._is_used or not statement.lstrip().lower().startswith("pragma")

    def authorize(self, action: int, name: str | None, value: str | None, database: str | None) -> int:
        """The response of SQLite's authorizer to a handler."""
        if action in _WRITES and database not in {"main", "temp"}:
            self._refused_database = database
            return sqlite3.SQLITE_DENY
        if action != sqlite3.SQLITE_PRAGMA:
            self._is_used = True
        elif name is not None and value is not None and not self._works(name.lower(), value.lower()):
            self._refused = name.lower(), value.lower()
            return sqlite3.SQLITE_DENY
        return sqlite3.SQLITE_OK

    def take_refusal(self, connection: Direct) -> bool:
        """After an error: return whether a new transaction removes its cause. Raises the reason for a refusal."""
        if (database := self._refused_database) is not None:
            self._refused_database = None
            raise sqlite3.NotSupportedError(ATTACHED.format(name=database))
        if self._refused is None:
            return False
        name, value = self._refused
        self._refused = None
        if name != FOREIGN_KEYS:
            raise sqlite3.NotSupportedError(f"PRAGMA {name} = {value} cannot apply: the connection is the store's")
        if value not in _BOOLEANS:
            raise sqlite3.NotSupportedError(f"PRAGMA {name} = {value}: write ON or OFF")
        if self._is_used or connection.total_changes != self._changes or self._partition is None:
            raise sqlite3.NotSupportedError(TOO_LATE)
        self._foreign_keys[self._partition] = _BOOLEANS[value]
        return True

    def _works(self, name: str, value: str) -> bool:
        if name == FOREIGN_KEYS:
            return _BOOLEANS.get(value) == self._is_on
        return name not in _FIXED or value in _FIXED[name]
