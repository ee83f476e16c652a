"""The commands, options and `--json` keys of the first release. Scripts that use them keep working; help and docs leave them out."""

from __future__ import annotations

from collections.abc import Callable
from copy import copy
from typing import Any

import click

from tautolog.cli.errors import Usage

COMMANDS = {"museum": "bugs"}
"""Old command -> today's."""

OPTIONS = {"check": {"profile": "rules"}}
"""Command -> old option -> today's."""

Document = dict[str, Any]


def with_old_options(command: click.Command) -> click.Command:
    """The command, which also takes its old options."""
    renamed = OPTIONS.get(command.name or "")
    if renamed is None or command.callback is None:
        return command
    callback: Callable[..., Any] = command.callback

    def call(**values: Any) -> Any:
        for old, new in renamed.items():
            if value := values.pop(old):
                if values[new] is not None:
                    raise Usage(f"--{old} is an old name of --{new}; give only --{new}")
                values[new] = value
        return callback(**values)

    extended = copy(command)
    extended.params = [*command.params, *(click.Option([f"--{old}"], hidden=True) for old in renamed)]
    extended.callback = call
    return extended


def of_exploration(document: Document) -> Document:
    """The old keys of `explore`."""
    model, violated = document["model"], document["violated"]
    return {
        "broken": violated and _old_property(model, violated),
        "never": [_old_property(model, name) for name in document["unreached"]],
    }


def of_guarantee(document: Document) -> Document:
    """The old key of one guarantee of `prove --bounded`."""
    return {"promise": _old_property(document["model"], document["guarantee"])}


def of_bounded_proof(guarantees: list[Document]) -> Document:
    """The old key of `prove --bounded`."""
    return {"promises": guarantees}


def of_bug(document: Document) -> Document:
    """The keys of `museum`."""
    renamed = {"switch": "fix", "story": "description", "reported": "sources"}
    return {old: document[new] for old, new in renamed.items()} | of_guarantee(document)


def _old_property(model: str, name: str) -> str:
    from tautolog_spec.old_names import PROPERTIES, old_name

    return old_name(PROPERTIES, model, name)
