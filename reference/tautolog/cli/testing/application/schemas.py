"""The options of `tautolog test` for its schema registry."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import closing
from functools import wraps
from pathlib import Path
from typing import Any, Final

import click

from tautolog.cli import option_types
from tautolog.cli.errors import Usage
from tautolog.registry.levels import LEVELS

PLACEHOLDER: Final = "{schema_registry}"


def with_schema_registry(test: Callable[..., int]) -> Callable[..., int]:
    """Add the options, and serve a registry while the command runs. All runs of the program share it.

    The address goes into the environment of this process, so that the user's other commands get it, too.
    """

    @click.option(
        "--schema-registry",
        is_flag=True,
        help=f"Start a schema registry. Its address is passed in SCHEMA_REGISTRY_URL, and replaces {PLACEHOLDER}.",
    )
    @click.option(
        "--schemas",
        type=option_types.Path(dir_okay=False, path_type=Path),
        help="Start a schema registry with the schemas and ids in FILE, which contains your registry's response to GET /schemas.",
    )
    @click.option(
        "--schema-compatibility",
        type=click.Choice(LEVELS),
        help="Start a schema registry with this compatibility level. JSON Schema is not checked, so every level except "
        "NONE rejects its new versions.",
    )
    @wraps(test)
    def command(
        *, schema_registry: bool, schemas: Path | None, schema_compatibility: str | None, **options: Any
    ) -> int:
        words = options["command"]
        if not (schema_registry or schemas or schema_compatibility):
            if any(PLACEHOLDER in word for word in words):
                raise Usage(f"the command has {PLACEHOLDER}: add --schema-registry")
            return test(**options)
        from unittest.mock import patch

        from tautolog.testing.schema_registry.served import ServedRegistry

        with closing(ServedRegistry(schema_compatibility)) as registry, patch.dict(os.environ, registry.environment):
            if schemas is not None:
                try:
                    registry.load(schemas)
                except ValueError as error:
                    raise Usage(str(error)) from None
            return test(**options | {"command": tuple(word.replace(PLACEHOLDER, registry.url) for word in words)})

    return command
