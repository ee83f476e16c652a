"""Keeps `TestClient` away from the real database in a test of Django.

Django's test runner renames the databases in its settings. The URL of a store still has the real name, and `atomic(message)` writes
through the store's connection.
"""

from __future__ import annotations

import contextlib
import os
import re
import sqlite3
from pathlib import Path
from typing import Any
from urllib.parse import quote

from django.db import connections

from tautolog.common import values
from tautolog.worker.errors import UsageError

REAL_NAMES: dict[str, str] = {}
"""By alias, the names from before the tests. Only the app `tautolog.worker.django` is loaded early enough to note them."""
REAL = "this is a test of Django, but the store of the test client is the real database {}: {}"
NO_TEST_DATABASE = (
    "use a TransactionTestCase or django_db(transaction=True), or else name it in DATABASES as the TEST NAME"
)


def store_for_test(url: str, of_worker: str) -> str:
    """Replace a real database by its test database. `of_worker` is the worker's own store. Raises `UsageError` if there is none."""
    if url.startswith("sqlite:///"):
        _check_file(Path(values.path(url.removeprefix("sqlite:///"))))
    if not (name := _name_in(url)):
        return url
    databases = {
        alias: database for alias, database in connections.settings.items() if "sqlite" not in database["ENGINE"]
    }
    tested = {alias: database for alias, database in databases.items() if _is_for_tests(database)}
    if any(database["NAME"] == name for database in tested.values()):
        return url
    for alias, database in tested.items():
        if alias in REAL_NAMES:
            is_real = name == REAL_NAMES[alias]
        elif database["TEST"].get("NAME"):
            is_real = name == _name_in(of_worker)
        else:  # parallel runs add a suffix
            is_real = re.fullmatch(rf"test_{re.escape(name)}(_(gw)?\d+)?", database["NAME"]) is not None
        if is_real:
            return f"{url}{'&' if '?' in url else '?'}dbname={quote(database['NAME'], safe='')}"
    if any(database["NAME"] == name for database in databases.values()):
        raise UsageError(REAL.format(name, NO_TEST_DATABASE))
    return url


def check_block(database: dict[str, Any], of_store: str) -> None:
    """Raise `UsageError` if a block for Django's test database would write to a database with another name."""
    if _is_for_tests(database) and database["NAME"] != of_store:
        raise UsageError(
            f"this test of Django has the database {database['NAME']}, but atomic(message) would write to {of_store}: "
            "name the test database in the URL of the store"
        )


def _is_for_tests(database: dict[str, Any]) -> bool:
    return str(database["NAME"]).startswith(str(database["TEST"].get("NAME") or "test_"))


def _name_in(url: str) -> str:
    """The database that a URL of PostgreSQL names, or the empty text. The store reports a wrong URL or a missing driver."""
    if url.startswith(("postgresql://", "postgres://")):
        with contextlib.suppress(ImportError):
            import psycopg  # noqa: PLC0415  # a project on SQLite lacks it

            with contextlib.suppress(psycopg.Error):
                given = psycopg.conninfo.conninfo_to_dict(url)
                return str(given.get("dbname") or os.environ.get("PGDATABASE") or given.get("user") or "")
    return ""


def _check_file(path: Path) -> None:
    """A test database of SQLite is usually in memory, where no store can follow it."""
    path = path.resolve()
    if any(_is_file_for_tests(database, path) for database in connections.settings.values()):
        return
    is_real = any(path == Path(name).resolve() for name in REAL_NAMES.values())
    with (
        contextlib.suppress(sqlite3.Error),
        contextlib.closing(sqlite3.connect(f"{path.as_uri()}?mode=ro", uri=True)) as file,
    ):
        is_real |= bool(file.execute("SELECT 1 FROM sqlite_master WHERE name = 'django_migrations'").fetchall())
    if is_real:
        raise UsageError(REAL.format(path, "leave store= out, or give it a temporary file"))


def _is_file_for_tests(database: dict[str, Any], path: Path) -> bool:
    """Parallel runs add a suffix to the name."""
    wanted = database["TEST"].get("NAME")
    return bool(wanted) and path.name.startswith(Path(wanted).stem) and path == Path(database["NAME"]).resolve()
