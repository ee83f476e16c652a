"""Creates the tables of the store. The way back keeps them, because they may have records that are not sent yet."""
# Django orders migrations by their names

from __future__ import annotations

from typing import Any

from django.db import migrations

from tautolog.worker.django import tables


def _create(_apps: object, editor: Any) -> None:
    tables.create(editor.connection)


class Migration(migrations.Migration):  # type: ignore[misc]  # Django has no types
    """It also works in a database where a worker has created the tables."""

    operations = (migrations.RunPython(_create, migrations.RunPython.noop),)
