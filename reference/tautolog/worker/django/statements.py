"""What a handler has done on Django's own connection before its `atomic(message)` block, as far as PostgreSQL cannot be asked for it."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterator
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.db import connections

_WRITE = re.compile(
    r"(?:\A|[;()]|\*/|--.*\n)\s*(?:INSERT|UPDATE|DELETE|MERGE|TRUNCATE|CALL|CREATE|ALTER|DROP|COPY(?=[^;]*\bSTDIN\b))\s",
    re.IGNORECASE,
)
_SET = re.compile(r"(?:\A|;|\*/|--.*\n)\s*SET\s|\bset_config\b", re.IGNORECASE)
_RESET = re.compile(r"(?:\A|;|\*/|--.*\n)\s*(?:RESET\s|SET\s[^;']*\bDEFAULT\b)", re.IGNORECASE)
_CUSTOM_NAME = re.compile(r"\b[^\W\d]\w*(?:\.\w+)+")


def text_of(statement: Any) -> str:
    """The SQL of anything that psycopg executes."""
    if isinstance(statement, bytes):
        return statement.decode(errors="replace")
    return str(statement.as_string() if hasattr(statement, "as_string") else statement)


def is_write(text: str) -> bool:
    """Whether the text shows a write. It serves reports, and never decides where a statement runs.

    >>> is_write("WITH old AS (DELETE FROM jobs RETURNING id) SELECT 1"), is_write("SELECT 1 FOR UPDATE NOWAIT")
    (True, False)
    """
    return _WRITE.search(text) is not None


def is_reset(text: str) -> bool:
    """Whether the text gives a setting its default."""
    return _RESET.search(text) is not None


def tenant_settings(text: str) -> set[str]:
    """The settings with which this text may choose a tenant. It is empty if the text changes no setting.

    >>> sorted(tenant_settings("SET app.tenant = 7")), tenant_settings("UPDATE jobs SET state = 1")
    (['app.tenant', 'role', 'search_path'], set())
    """
    if not _SET.search(text) and not is_reset(text):
        return set()
    return {"role", "search_path", *_CUSTOM_NAME.findall(text.replace('"', "").lower())}


class Statements:
    """A permanent execute wrapper of one of Django's own connections.

    Attributes:
        has_written: The current handler has written.
        has_set: It has changed a setting.
        custom_names: The names that may be settings such as `app.tenant`. PostgreSQL does not list these.
        catalog_names: Such names in the functions and policies of the database, or None before they are read.

    """

    def __init__(self) -> None:
        self.has_written = self.has_set = False
        self.catalog_names: set[str] | None = None
        self.custom_names: set[str] = set()

    def __call__(self, execute: Callable[..., Any], statement: object, values: Any, *others: object) -> Any:
        """Note a statement, and run it."""
        text = text_of(statement)
        self.has_written = self.has_written or is_write(text)
        if _SET.search(text):
            self.has_set = True
            given = values if "set_config(%" in "".join(text.lower().split()) else ""  # the name is a parameter
            self.custom_names.update(_CUSTOM_NAME.findall(f"{text} {given}".replace('"', "").lower()))
        return execute(statement, values, *others)


def statements_of(database: Any) -> Statements:
    """The wrapper of this database. The first call installs it."""
    for wrapper in database.execute_wrappers:
        if isinstance(wrapper, Statements):
            return wrapper
    database.execute_wrappers.insert(0, statements := Statements())
    return statements


def begin_handler() -> None:
    """Watch the connections of this thread for a new handler."""
    for alias in connections:
        with contextlib.suppress(ImproperlyConfigured):  # the worker may lack the driver of an alias that it never uses
            if connections[alias].vendor == "postgresql":
                statements = statements_of(connections[alias])
                statements.has_written = statements.has_set = False


@contextlib.contextmanager
def wrapped(database: Any, wrapper: Callable[..., Any]) -> Iterator[None]:
    """Django's `execute_wrapper`, for a block that may outlast one of the application, whose end removes the last wrapper."""
    database.execute_wrappers.insert(0, wrapper)
    try:
        yield
    finally:
        database.execute_wrappers.remove(wrapper)
