"""The facts about commands and options, and about the names that users give them: models, fixes, profiles, configs and so on."""

from __future__ import annotations

import pkgutil
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import click

from tools.releases import checkout

TABLES = {
    "profile": ["tautolog.campaign.profiles:PROFILES"],
    "experiment": ["tautolog.experiments.catalog:EXPERIMENTS"],
    "defect": ["tautolog.demo.breaks:BREAKS", "tautolog.campaign.demo.breaks:BREAKS"],
    "protection": [
        "tautolog.core.runtime.protections:Protection.__members__",
        "tautolog.core.protections:Protection.__members__",
    ],
    "fix": ["tautolog_spec.fixes:Fix.__members__"],
    "rules": ["tautolog_checkers.kafka.rules:NAMED", "tautolog_checkers.kafka.profiles:NAMED"],
    "anomaly": ["tautolog_checkers.kafka.rules:CLASSES", "tautolog_checkers.kafka.profiles:CLASSES"],
    "setting": ["tautolog_checkers.kafka.rules:SETTINGS", "tautolog_checkers.kafka.profiles:SETTINGS"],
    "format": ["tautolog_checkers.history.formats:READERS"],
    "suffix": ["tautolog_checkers.history.formats:WRITERS"],
    "object": ["tautolog_checkers.linearizability.models:MODELS"],
}
"""A kind of name -> where its table is, or was in a release."""


def find(*paths: str) -> Any:
    """The first of these that exists, or nothing."""
    for path in paths:
        with suppress(ImportError, AttributeError):
            return pkgutil.resolve_name(path)
    return ()


def command_line() -> Iterator[str]:
    """All commands, also the hidden ones, with their arguments, options and choices."""
    from tautolog.cli.main import tautolog

    yield from _command("command tautolog", tautolog, tuple(find("tautolog.cli.old_names:COMMANDS")))


def _command(subject: str, command: click.Command, hidden: tuple[str, ...] = ()) -> Iterator[str]:
    yield subject
    arguments = [one for one in command.params if isinstance(one, click.Argument)]
    for one in command.params:
        if isinstance(one, click.Option):
            names = [name if one.is_flag else f"{name} VALUE" for name in one.opts + one.secondary_opts]
        else:
            names = [f"argument {arguments.index(one) + 1}"]  # type: ignore[arg-type]  # it is an argument
        for name in names:
            yield f"{subject} {name}"
            yield from (f"{subject} {name} = {choice}" for choice in getattr(one.type, "choices", ()))
            if one.multiple or one.nargs == -1:
                yield f"{subject} {name} repeats"
        if one.required:
            yield f"{subject} needs {names[0]}"
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in (*command.list_commands(context), *hidden):
            if inner := command.get_command(context, name):
                yield from _command(f"{subject} {name}", inner)


def names() -> Iterator[str]:
    """The names that commands, files and the environment can contain."""
    for kind, paths in TABLES.items():
        yield from (f"name {kind} {name}" for name in find(*paths))
    yield from _models()
    root = checkout()
    configs = (root / "docs" / "reference" / "configs.md").read_text(encoding="utf-8")  # generated from the code
    cells = " ".join(re.findall(r"^\| (`.+?`) \|", configs, re.MULTILINE))
    yield from (f"name config {name}" for name in re.findall(r"`([a-z][\w.]+)[`=]", cells))  # NAME or NAME=DEFAULT
    for file in (root / "reference").rglob("*.py"):
        found = re.findall(r'"(TAUTOLOG_[A-Z_]+)"', file.read_text(encoding="utf-8"))
        yield from (f"name environment {name}" for name in found)
    project = (root / "pyproject.toml").read_text(encoding="utf-8")
    extras = project.partition("[project.optional-dependencies]")[2].partition("\n[")[0]
    yield from (f"name extra {name}" for name in re.findall(r"^([\w-]+) =", extras, re.MULTILINE))


def _models() -> Iterator[str]:
    """What the trace of a model can name."""
    from tautolog_spec.models import MODULES, load

    old = find("tautolog_spec.old_names")

    def spellings(table: str, model: str, name: str) -> set[str]:
        return {name, old.old_name(getattr(old, table), model, name)} if old else {name}

    for name in MODULES:
        model = load(name)
        yield from (f"name model {name} bound {bound}" for bound in model.bound_names())
        for action in model.actions:
            parameters = ", ".join(one.name for one in action.parameters)
            yield from (
                f"name model {name} action {one}({parameters})" for one in spellings("ACTIONS", name, action.name)
            )
        for relation in model.relations:
            sorts = ", ".join(one.name for one in relation.sorts)
            yield from (
                f"name model {name} relation {one}({sorts})" for one in spellings("RELATIONS", name, relation.name)
            )
        for goal in [one.name for one in model.invariants] + [one.name for one in model.liveness]:
            yield from (f"name model {name} property {one}" for one in spellings("PROPERTIES", name, goal))
