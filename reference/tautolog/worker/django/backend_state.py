"""The attributes in which a database backend, such as that of django-tenants, keeps its tenant.

The backend sets the `search_path` by them when it opens a cursor. It may remember that it has done so, until its `close`.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache
from typing import Any

from django.db import Error, connections
from django.db.backends.postgresql.base import DatabaseWrapper

from tautolog.worker.django.session import discard


def apply(database: Any) -> None:
    """Let the backend set a new tenant now. Otherwise the block would inherit the schema of the last one, or of the options."""
    has_settings = database.connection is not None or "options" in database.settings_dict["OPTIONS"]
    if has_settings and of(database):
        with suppress(Error):  # `Session` decides whether a broken connection matters
            database.cursor().close()


def copy(source: Any, target: Any) -> None:
    """Give `target` the tenant of `source`."""
    for name, value in of(source).items():
        setattr(target, name, value)


def has_tenant(state: dict[str, object]) -> bool:
    """Whether these attributes may name a tenant. Django's own backend adds one attribute when it connects."""
    return bool(state.keys() - {"isolation_level"})


def unpooled(usual: Any, state: dict[str, object]) -> Any:
    """A new database like the `usual` one, without its pool, and with these attributes."""
    database = connections.create_connection(usual.alias)
    for name, value in state.items():
        setattr(database, name, value)
    database.settings_dict = {**usual.settings_dict, "OPTIONS": {**usual.settings_dict["OPTIONS"], "pool": None}}
    return database


@contextmanager
def shared(database: Any, own: Any) -> Iterator[None]:
    """Give the `database` of a block and Django's `own` one the same attributes.

    A context manager around the block has kept `own`, and restores the earlier tenant there, while Django goes on with `database`.
    """
    before = of(own)
    copy(database, own)
    if names := frozenset(of(own)):
        database.__class__ = _forwarding(database.__class__, names)
    try:
        yield
    finally:
        copy(database, own)
        if of(own) != before:  # it may remember a SET that went to the other connection
            discard(own)
            own.close()


def of(database: Any) -> dict[str, object]:
    """The attributes that the backend has added."""
    return {name: getattr(database, name) for name in vars(database).keys() - _usual_attributes()}


@cache
def _forwarding(backend: type, names: frozenset[str]) -> type:
    def forwarded(name: str) -> property:
        return property(
            lambda database: getattr(database.tautolog_session.own, name),
            lambda database, value: setattr(database.tautolog_session.own, name, value),
        )

    return type(backend.__name__, (backend,), {name: forwarded(name) for name in names})


@cache
def _usual_attributes() -> frozenset[str]:
    return frozenset({*dir(DatabaseWrapper({})), "tautolog_session"})
