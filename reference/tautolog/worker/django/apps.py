"""The app `tautolog.worker.django`. It has no models, because its tables belong to the workers, which also upgrade them."""

from __future__ import annotations

from django.apps import AppConfig
from django.db import connections, router

from tautolog.worker.django.real_databases import REAL_NAMES
from tautolog.worker.sending.own_connections import write_first


class TautologConfig(AppConfig):  # type: ignore[misc]  # Django has no types
    """A router decides with the label `tautolog` which databases get the tables."""

    name = "tautolog.worker.django"
    label = "tautolog"

    def ready(self) -> None:
        """Keep the relay from making requests fail on SQLite, and note the names of the databases before a test changes them."""
        for database in connections.all():
            REAL_NAMES.setdefault(database.alias, str(database.settings_dict["NAME"]))
            if database.vendor == "sqlite" and router.allow_migrate(database.alias, self.label):
                write_first(database.settings_dict)
