"""Creates the tables of the store through a connection of Django, in its transaction."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from tautolog.worker import store
from tautolog.worker.store.sqlite import outbox as sqlite_outbox
from tautolog.worker.store.sqlite import store as sqlite


def create(database: Any) -> None:
    """Add what is missing. A database of another kind cannot be a store, and gets nothing."""
    with database.cursor() as cursor:
        if database.vendor == "sqlite":
            for statement in filter(str.strip, f"{sqlite.SCHEMA}{sqlite.NOTES};{sqlite_outbox.SCHEMA}".split(";")):
                cursor.execute(statement)  # a script would commit
        elif database.vendor == "postgresql":
            cursor.execute("SHOW search_path")  # the file narrows it for the rest of the transaction
            path = cursor.fetchone()
            cursor.execute(Path(store.__file__).with_name("postgresql.sql").read_text(encoding="utf-8"))
            cursor.execute("SELECT set_config('search_path', %s, true)", path)
