"""Django with a worker. As an app in `INSTALLED_APPS`, it creates the tables of the store. `atomic` is for handlers."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tautolog.worker.django.in_handlers import atomic

__all__ = ["atomic"]


def __getattr__(name: str) -> object:
    """`atomic` needs psycopg, which a project on SQLite does not have."""
    if name != "atomic":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from tautolog.worker.django.in_handlers import atomic  # noqa: PLC0415  # see above

    return atomic
