"""Makes pytest-django's test database the database of the hosts.

pytest-django creates its database in memory, and tells only the test's copy of Django. A host has its own Django, which would open the
database of the project's settings: the test would not see its rows. So each seed begins with a file that has the content of the test
database, with the rows of the fixtures, and Django connects to this file in the test and in all hosts.
So the test really commits, as with `transaction=True`.
"""

from __future__ import annotations

import functools
import sqlite3
import sys
from collections.abc import Callable
from contextlib import closing
from typing import Any, Final

_BACKEND: Final = "django.db.backends.sqlite3.base"
_names: Final[dict[str, str]] = {}
"""The name of each database in the project's settings, by its alias."""


def remember_names() -> None:
    """Call this before pytest-django replaces the names."""
    if "django.conf" in sys.modules and sys.modules["django.conf"].settings.configured and not _names:
        databases = sys.modules["django.conf"].settings.DATABASES
        _names.update({alias: str(one.get("NAME", "")) for alias, one in databases.items()})


def with_test_databases(test: Callable[..., object]) -> Callable[..., object]:
    """Wrap a test so that each seed first gets the test databases on SQLite.

    Other databases are left out, because the simulator refuses their drivers.
    """
    if not _names or "django.db" not in sys.modules:
        return test
    files: dict[str, str] = {}
    contents: dict[str, bytes] = {}
    targets: dict[tuple[str, str], str] = {}
    for django in sys.modules["django.db"].connections.all():
        name, original = str(django.settings_dict["NAME"]), _names.get(django.alias)
        if django.vendor != "sqlite" or original is None or (name == original and django.connection is None):
            continue
        if name not in files:  # a mirror has the name of its primary
            in_memory = django.creation.is_in_memory_db(original) or not original
            files[name] = f"django-{django.alias}.sqlite3" if in_memory else original
            with closing(sqlite3.connect(name, uri=True)) as other:
                contents[files[name]] = (django.connection or other).serialize()  # it has the uncommitted rows, too
        targets[django.alias, name] = targets[django.alias, original] = files[name]

    @functools.wraps(test)
    def prepared(world: Any, /, **inputs: Any) -> object:
        for file, content in contents.items():
            _fill(file, content)
        _redirect(targets)
        return test(world, **inputs)

    return prepared if targets else test


def _fill(file: str, content: bytes) -> None:
    """The simulator's `sqlite3` opens this seed's copy of the file, so the project's own database stays as it is."""
    with closing(sqlite3.connect(":memory:")) as source, closing(sqlite3.connect(file, uri=True)) as target:
        source.deserialize(content[:18] + b"\1\1" + content[20:])  # a database in memory cannot be in the mode WAL
        source.backup(target)


def _redirect(targets: dict[tuple[str, str], str]) -> None:
    """Each host has its own Django, but they all have the same `sqlite3`. Only the caller knows for which alias it connects."""
    connect = sqlite3.dbapi2.connect

    def connect_django(*arguments: Any, **options: Any) -> Any:
        caller = sys._getframe(1)  # noqa: SLF001  # see above
        if caller.f_globals.get("__name__") == _BACKEND:
            name = options["database"]
            options["database"] = targets.get((caller.f_locals["self"].alias, str(name)), name)
        return connect(*arguments, **options)

    sqlite3.dbapi2.connect = connect_django
