"""Lets Django's ORM write in the transaction of a message, with the guarantee "inbox" and a store in PostgreSQL."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from django.db import DEFAULT_DB_ALIAS, connections, transaction

from tautolog.worker.errors import UsageError
from tautolog.worker.message import Message
from tautolog.worker.store.postgresql_connection import Connection


@contextmanager
def atomic(message: Message[Any], using: str = DEFAULT_DB_ALIAS) -> Iterator[None]:
    """Like Django's `atomic`, but the database `using` is `message.transaction` in this block, so the worker commits it.

    The handler must be a plain function. `transaction.on_commit` is refused, because the commit comes after the handler.
    """
    connection = message.transaction
    if not isinstance(connection, Connection):
        raise UsageError("Django needs a plain handler (def), guarantee='inbox' and store='postgresql://...'")
    database = connections.create_connection(using)
    if database.vendor != "postgresql":
        raise UsageError(f"Django's database {using} is {database.display_name}, but the store is PostgreSQL")
    parameters = database.get_connection_params()
    # Django sets these for the session. They must end with the transaction, because the next run may not use Django.
    settings = {"role": database.settings_dict["OPTIONS"].get("assume_role")}
    if database.timezone_name != connection.info.parameter_status("TimeZone"):
        settings["TimeZone"] = database.timezone_name
    for name, value in settings.items():
        if value:
            connection.execute("SELECT set_config(%s, %s, true)", (name, value))
    database.connection, database.autocommit = connection, False
    usual, connections[using] = connections[using], database
    try:
        with connection.configured(parameters["context"], parameters["cursor_factory"]), transaction.atomic(using):
            yield
            if (
                database.needs_rollback
            ):  # Django would do so in silence, and the message would be finished without its writes
                raise transaction.TransactionManagementError(
                    "all writes of the block are rolled back, because it has caught an error or called set_rollback(): "
                    "put that part into a `with transaction.atomic():` of its own"
                )
            if database.run_on_commit:
                raise transaction.TransactionManagementError(
                    "on_commit() would never run, because the worker commits: use worker.send() for what follows"
                )
    finally:
        connections[using] = usual
